//! `GetStatus` for another member, so that a client that reaches one node sees the whole cluster.
//!
//! The call needs no permission. So it goes only to members of the configuration, one hop, on one connection for each.

use std::time::Duration;

use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::{self, operations_client::OperationsClient};
use raftlog_proto::{STATUS_OF_MEMBER, error, reason};
use raftlog_text::root_cause;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::grpc::{deadline, forward, rejection};
use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;
use crate::telemetry::metrics::{InFlightCallGuard, NodeMetrics, UnsignedGauge};

/// Maximum number of calls that wait for other members.
const CALLS_MAX: u64 = 64;
/// The longest wait for a member.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A member gets half of the caller's time. So even over a slow link, the caller learns in time that the member is unresponsive, and not
/// this node.
const TIMEOUT_DIVISOR: u32 = 2;

/// Requests the status of other members for clients.
pub(crate) struct MemberStatusClient {
    core: NodeCoreHandle,
    /// The number of calls in progress, which is at most [`CALLS_MAX`].
    calls: UnsignedGauge,
    connections: PeerConnectionPool,
}

impl MemberStatusClient {
    pub(crate) fn new(core: NodeCoreHandle, dialer: PeerDialer, metrics: &NodeMetrics) -> Self {
        Self {
            core,
            calls: metrics.member_statuses_in_flight.clone(),
            connections: PeerConnectionPool::new(dialer, WAIT_MAX),
        }
    }

    /// The status of the member that the metadata name. `None` if they name no other member: this node then returns
    /// its own status.
    pub(crate) async fn requested(&self, metadata: &MetadataMap) -> Result<Option<v1::NodeStatus>, Status> {
        let own = self.core.published();
        let wanted = metadata.get(STATUS_OF_MEMBER).and_then(|id| id.to_str().ok());
        let wanted = wanted.and_then(|id| MemberId::new(u64::from_str_radix(id, 16).ok()?));
        let wanted = wanted.filter(|id| *id != own.member_id);
        let Some(member) = wanted.and_then(|id| own.configuration.member(id)) else {
            return Ok(None);
        };
        let _call =
            InFlightCallGuard::try_acquire(&self.calls, CALLS_MAX).ok_or_else(rejection::backpressure)?;
        let limit =
            deadline::of(metadata).map_or(WAIT_MAX, |timeout| WAIT_MAX.min(timeout / TIMEOUT_DIVISOR));
        self.fetch(member, limit).await.map(Some)
    }

    /// The status of another member.
    pub(crate) async fn fetch(&self, member: &RaftMember, limit: Duration) -> Result<v1::NodeStatus, Status> {
        let own = self.core.published();
        let request = forward::request(v1::GetStatusRequest {}, own.node, member.id, None);
        let failed = |why: &str| {
            let message = format!(
                "node {} gets no status from it at {}: {why}",
                own.node, member.peer_address
            );
            error::status(Code::Unavailable, reason::FORWARD_BROKEN, message)
        };
        let address = &member.peer_address;
        let is_listed = |id| own.configuration.member(id).is_some();
        let connection = self
            .connections
            .get_or_connect(member.id, address, is_listed)
            .map_err(|why| {
                let message = format!("cannot connect to node {} at {address}: {why}", member.node);
                error::status(Code::Unavailable, reason::FORWARD_BROKEN, message)
            })?;
        let mut client = OperationsClient::new(connection.channel);
        match tokio::time::timeout(limit, client.get_status(request)).await {
            Ok(Ok(response)) => match response.into_inner().status {
                Some(status) if status.member_id == member.id.get() => Ok(status),
                _ => {
                    // Only a new connection resolves the name again. A broken connection is replaced by its channel.
                    self.connections.forget(member.id);
                    Err(failed("another node answers there"))
                }
            },
            Ok(Err(status)) => Err(failed(&root_cause(&status))),
            Err(_) => Err(failed(&format!("no answer within {} ms", limit.as_millis()))),
        }
    }
}
