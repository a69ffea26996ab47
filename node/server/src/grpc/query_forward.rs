//! Forwards a query to the other members, one after the other, until a state machine responds. They do not forward it again.
//!
//! A member is *healthy* if its state machine may serve queries: see [`raftlog_core::StateMachineHealth`].

use std::time::Duration;

use raftlog_model::member::RaftMember;
use raftlog_proto::v1::raft_client::RaftClient;
use raftlog_proto::v1::{ForwardQueryRequest, QueryRequest, QueryResponse};
use raftlog_proto::{QUERIES_MAX, error, reason};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Status};

use crate::grpc::{forward, rejection};
use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;
use crate::telemetry::metrics::NodeMetrics;

/// Each member but the last gets half of the remaining time, so that the others can still be queried if it is unresponsive.
const TIME_DIVISOR: u32 = 2;

pub(crate) struct StateMachineQueryForwarder {
    core: NodeCoreHandle,
    connections: PeerConnectionPool,
    metrics: NodeMetrics,
    /// One permit for each query that is being forwarded. A member forwards at most as many queries as it serves itself.
    slots: Semaphore,
}

/// The outcome of forwarding.
pub(super) enum QueryForwardOutcome {
    /// A state machine has returned a result, or has rejected the query itself.
    Responded(Result<QueryResponse, Status>),
    /// A healthy member may exist, but it cannot respond now.
    Failed(Status),
    /// Too few members can be reached to tell whether one is healthy.
    Unreachable,
    NoHealthyMember,
}

impl StateMachineQueryForwarder {
    /// `timeout` limits connection attempts, and the time until a dead member is detected.
    pub(crate) fn new(
        core: NodeCoreHandle,
        dialer: PeerDialer,
        timeout: Duration,
        metrics: NodeMetrics,
    ) -> Self {
        Self {
            core,
            connections: PeerConnectionPool::new(dialer, timeout),
            metrics,
            slots: Semaphore::new(QUERIES_MAX),
        }
    }

    pub(super) async fn forward(&self, query: &QueryRequest, until: Instant) -> QueryForwardOutcome {
        let Ok(_slot) = self.slots.try_acquire() else {
            return QueryForwardOutcome::Failed(rejection::backpressure());
        };
        let own = self.core.published();
        let leader = own.leader.as_ref().map(|leader| leader.member_id);
        let mut others: Vec<&RaftMember> = own
            .configuration
            .members()
            .iter()
            .filter(|member| member.id != own.member_id)
            .collect();
        // Members are taken from the end, so the leader is queried first: it is alive, and would transfer leadership if it were not
        // healthy.
        others.sort_by_key(|member| Some(member.id) == leader);
        let mut failure = None;
        let mut unsound = vec![own.member_id];
        while let Some(member) = others.pop() {
            let left = until.saturating_duration_since(Instant::now());
            let limit = if others.is_empty() {
                left
            } else {
                left / TIME_DIVISOR
            };
            let asked = timeout(limit, self.query_member(&own, member, query, limit)).await;
            match asked.unwrap_or_else(|_| QueryForwardOutcome::Failed(timed_out(member))) {
                answered @ QueryForwardOutcome::Responded(_) => {
                    self.metrics.queries_forwarded.inc();
                    return answered;
                }
                QueryForwardOutcome::Failed(status) => failure = Some(status),
                QueryForwardOutcome::Unreachable => {}
                QueryForwardOutcome::NoHealthyMember => unsound.push(member.id),
            }
        }
        match failure {
            Some(status) => QueryForwardOutcome::Failed(status),
            None if own.configuration.is_quorum(|id| unsound.contains(&id)) => {
                QueryForwardOutcome::NoHealthyMember
            }
            None => QueryForwardOutcome::Unreachable,
        }
    }

    async fn query_member(
        &self,
        own: &raftlog_core::NodeCoreStatus,
        member: &RaftMember,
        query: &QueryRequest,
        limit: Duration,
    ) -> QueryForwardOutcome {
        let Some((channel, header)) = self.connections.for_call(own, member) else {
            return QueryForwardOutcome::Unreachable;
        };
        let mut request = Request::new(ForwardQueryRequest {
            header: Some(header),
            query: Some(query.clone()),
        });
        request.set_timeout(limit);
        let answer = RaftClient::new(channel).forward_query(request).await;
        let status = match answer {
            Ok(response) => return QueryForwardOutcome::Responded(Ok(response.into_inner())),
            Err(status) => status,
        };
        let for_client = || forward::failure(&member.peer_address, &status);
        match error::reason_of(&status).as_deref() {
            Some(reason::INVALID_QUERY | reason::OUT_OF_RANGE | reason::RESULT_TOO_LONG) => {
                QueryForwardOutcome::Responded(Err(for_client()))
            }
            Some(reason::BACKPRESSURE | reason::NO_LEADER | reason::NOT_EXECUTED) => {
                QueryForwardOutcome::Failed(for_client())
            }
            Some(reason::NO_REPLICATOR) => QueryForwardOutcome::NoHealthyMember,
            _ => {
                // Another node may listen at the member's old address, and only a new connection resolves the name again.
                self.connections.forget(member.id);
                match status.code() {
                    Code::Cancelled | Code::DeadlineExceeded => {
                        QueryForwardOutcome::Failed(timed_out(member))
                    }
                    _ => QueryForwardOutcome::Unreachable,
                }
            }
        }
    }
}

fn timed_out(member: &RaftMember) -> Status {
    let message = format!(
        "this node's state machine cannot answer, and node {} did not answer for it in time; query another node",
        member.node
    );
    error::status(Code::DeadlineExceeded, reason::NOT_EXECUTED, message)
}
