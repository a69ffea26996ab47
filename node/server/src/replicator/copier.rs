//! Carries out the core's requests for operations of other members. The core bounds their number, and chooses the member.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use raftlog_core::{HistoryCopyRequest, NodeInput};
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_replicate_log::CopiedOperations;
use raftlog_replicate_log::history_requests::{CopyOperationsRequest, HistoryRpc as _};
use tokio::time::timeout;
use tonic::Status;

use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;
use crate::replicator::member_history::{COPY_RESPONSE_TIMEOUT, response_to};

/// The time after which a member counts as dead if it responds to neither a connection attempt nor a ping.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The failures of one member are logged at most this often.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub(crate) struct HistoryCopyClient {
    core: NodeCoreHandle,
    /// These are not the connections of consensus, whose heartbeats would wait behind the responses.
    connections: Arc<PeerConnectionPool>,
    warned: Arc<Mutex<BTreeMap<MemberId, Instant>>>,
}

impl HistoryCopyClient {
    pub(crate) fn new(core: NodeCoreHandle, dialer: PeerDialer) -> Self {
        Self {
            core,
            connections: Arc::new(PeerConnectionPool::new(dialer, CONNECT_TIMEOUT)),
            warned: Arc::default(),
        }
    }

    /// Starts a task that passes the response to the core.
    pub(crate) fn request(&self, request: HistoryCopyRequest) {
        let copier = self.clone();
        tokio::spawn(async move {
            let operations = copier.fetch(&request).await.unwrap_or_else(|error| {
                copier.failed(&request, &error);
                let status = error.downcast_ref::<Status>();
                match status.and_then(raftlog_proto::error::first_index_of) {
                    Some(_) => CopiedOperations::refused(None),
                    None => CopiedOperations::default(),
                }
            });
            copier
                .core
                .input(NodeInput::HistoryCopied {
                    id: request.id,
                    operations,
                })
                .await;
        });
    }

    fn failed(&self, request: &HistoryCopyRequest, error: &anyhow::Error) {
        let HistoryCopyRequest { source, first, .. } = request;
        // Another node may listen at the member's old address, and only a new connection resolves the name again.
        self.connections.forget(source.id);
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        warned.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
        if let Entry::Vacant(entry) = warned.entry(source.id) {
            entry.insert(Instant::now());
            let node = self.core.published().node;
            let peer = source.node;
            let why = error
                .downcast_ref::<Status>()
                .map_or_else(|| error.to_string(), |status| status.message().to_owned());
            tracing::warn!(
                peer,
                "Node {node} cannot copy operation {first} from Node {peer}, and asks the next member: {why}"
            );
        }
    }

    async fn fetch(&self, request: &HistoryCopyRequest) -> anyhow::Result<CopiedOperations> {
        let call = self.connections.for_call(&self.core.published(), &request.source);
        let (channel, header) = call.context("its address is invalid")?;
        let copy = CopyOperationsRequest {
            from: request.first,
            to: request.last,
        };
        let mut client = RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let asking = client.read_history(v1::ReadHistoryRequest {
            header: Some(header),
            question: Some(copy.encode()),
        });
        let response = timeout(COPY_RESPONSE_TIMEOUT, asking).await??.into_inner();
        let copied = response_to(&copy, response.outcome).context("its answer has no operations")?;
        let ends_earlier = copied.first == OperationIndex(0) && copied.refusal.is_none();
        Ok(if ends_earlier {
            CopiedOperations::refused(None)
        } else {
            copied
        })
    }
}
