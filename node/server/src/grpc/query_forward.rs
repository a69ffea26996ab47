//! Passes a query to the other members, one after the other, until the state machine of one answers. They do not pass it on.
//!
//! A member is *sound* if its state machine may answer queries: see [`raftlog_core::Soundness`].

use std::time::Duration;

use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::raft_client::RaftClient;
use raftlog_proto::v1::{ForwardQueryRequest, QueryRequest, QueryResponse};
use raftlog_proto::{QUERIES_MAX, error, reason};
use raftlog_raft::membership::Member;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Status};

use crate::grpc::{forward, refusal};
use crate::handle::Handle;
use crate::peers::connect::Dialer;
use crate::peers::connections::Connections;
use crate::telemetry::metrics::Metrics;

/// A member that is not the last to be asked gets half of the remaining time, so that the others can still answer if it is silent.
const TIME_DIVISOR: u32 = 2;

pub(crate) struct QueryForwarder {
    core: Handle,
    connections: Connections,
    metrics: Metrics,
    /// One permit for each query that is being forwarded. A member forwards at most as many queries as it answers itself.
    slots: Semaphore,
}

/// The outcome of forwarding.
pub(super) enum Forwarded {
    /// A state machine has answered, or has refused the query itself.
    Answered(Result<QueryResponse, Status>),
    /// A sound member may exist, but it cannot answer now.
    Failed(Status),
    /// Too few members can be reached to tell whether one is sound.
    Unreachable,
    NoSoundMember,
}

impl QueryForwarder {
    /// `timeout` limits connection attempts, and the time until a dead member is detected.
    pub(crate) fn new(core: Handle, dialer: Dialer, timeout: Duration, metrics: Metrics) -> Self {
        Self {
            core,
            connections: Connections::new(dialer, timeout),
            metrics,
            slots: Semaphore::new(QUERIES_MAX),
        }
    }

    pub(super) async fn forward(&self, query: &QueryRequest, until: Instant) -> Forwarded {
        let Ok(_slot) = self.slots.try_acquire() else {
            return Forwarded::Failed(refusal::backpressure());
        };
        let own = self.core.published();
        let leader = own.leader.as_ref().map(|leader| leader.member_id);
        let mut others: Vec<&Member> = own
            .configuration
            .members()
            .iter()
            .filter(|member| member.id != own.member_id)
            .collect();
        // Members are taken from the end, so the leader is asked first: it is alive, and would hand over if it were not sound.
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
            let asked = timeout(limit, self.ask(&own, member, query, limit)).await;
            match asked.unwrap_or_else(|_| Forwarded::Failed(late(member))) {
                answered @ Forwarded::Answered(_) => {
                    self.metrics.queries_forwarded.inc();
                    return answered;
                }
                Forwarded::Failed(status) => failure = Some(status),
                Forwarded::Unreachable => {}
                Forwarded::NoSoundMember => unsound.push(member.id),
            }
        }
        match failure {
            Some(status) => Forwarded::Failed(status),
            None if own.configuration.is_quorum(|id| unsound.contains(&id)) => Forwarded::NoSoundMember,
            None => Forwarded::Unreachable,
        }
    }

    async fn ask(
        &self,
        own: &raftlog_core::Status,
        member: &Member,
        query: &QueryRequest,
        limit: Duration,
    ) -> Forwarded {
        let Some((channel, header)) = self.connections.for_call(own, member) else {
            return Forwarded::Unreachable;
        };
        let mut request = Request::new(ForwardQueryRequest {
            header: Some(header),
            query: Some(query.clone()),
        });
        request.set_timeout(limit);
        let mut answer = RaftClient::new(channel.clone()).forward_query(request).await;
        if answer
            .as_ref()
            .is_err_and(|status| status.code() == Code::Unimplemented)
        {
            // A member of version 0.3.0 answers as it would answer a client.
            let request = forward::request(query.clone(), own.node, member.id, Some(limit));
            answer = OperationsClient::new(channel).query(request).await;
        }
        let status = match answer {
            Ok(response) => return Forwarded::Answered(Ok(response.into_inner())),
            Err(status) => status,
        };
        let for_client = || forward::failure(&member.peer_address, &status);
        match error::reason_of(&status).as_deref() {
            Some(reason::INVALID_QUERY | reason::OUT_OF_RANGE | reason::RESULT_TOO_LONG) => {
                Forwarded::Answered(Err(for_client()))
            }
            Some(reason::BACKPRESSURE | reason::NO_LEADER | reason::NOT_EXECUTED) => {
                Forwarded::Failed(for_client())
            }
            Some(reason::NO_REPLICATOR) => Forwarded::NoSoundMember,
            _ => {
                // Another node may answer at its old address, and only a new connection resolves the name again.
                self.connections.forget(member.id);
                match status.code() {
                    Code::Cancelled | Code::DeadlineExceeded => Forwarded::Failed(late(member)),
                    _ => Forwarded::Unreachable,
                }
            }
        }
    }
}

fn late(member: &Member) -> Status {
    let message = format!(
        "this node's state machine cannot answer, and node {} did not answer for it in time; query another node",
        member.node
    );
    error::status(Code::DeadlineExceeded, reason::NOT_EXECUTED, message)
}
