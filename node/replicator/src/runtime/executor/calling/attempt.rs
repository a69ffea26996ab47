//! A single attempt, with its spans and metrics.

use std::time::Duration;

use raftlog_raft::ids::{ClusterId, NodeNumber, Term};
use tokio::time::Instant;

use super::{Answer, Call, CallMetrics, Endpoint, Failed};
use crate::core::Operation;
use crate::runtime::telemetry::spans;

/// A [`Call`] that owns its operations.
pub(super) struct Attempt {
    pub(super) node: NodeNumber,
    pub(super) cluster: Option<ClusterId>,
    pub(super) operations: Vec<Operation>,
    /// 1 for the first attempt.
    pub(super) number: u64,
    pub(super) is_batch: bool,
    pub(super) leader_term: Option<Term>,
    pub(super) timeout: Duration,
}

impl Attempt {
    pub(super) async fn make(&self, endpoint: &mut impl Endpoint, metrics: &CallMetrics) -> Answer {
        let Some(cluster) = self.cluster else {
            return Answer::Whole(Err(Failed::unsent("the replicator has not met its node yet")));
        };
        metrics.attempt_begins(self.number > 1);
        let traced = if raftlog_trace::is_on() {
            &self.operations[..]
        } else {
            &[]
        };
        let spans: Vec<_> = traced.iter().map(spans::execution).collect();
        let traces = spans.iter().map(|span| Some(span.as_ref()?.context().clone()));
        let traces: Vec<_> = traces.collect();
        let call = Call {
            node: self.node,
            cluster,
            operations: &self.operations,
            is_batch: self.is_batch,
            leader_term: self.leader_term,
            timeout: self.timeout,
            traces: &traces,
        };
        let begin = Instant::now();
        let answer = endpoint.attempt(&call).await;
        metrics.attempt_took(begin.elapsed(), answer.has_failure());
        for (position, span) in spans.into_iter().enumerate() {
            let Some(mut span) = span else { continue };
            span.number("raftlog.attempt", self.number);
            match answer.of(position) {
                Some(Ok(_)) => span.succeed(),
                Some(Err(failed)) => span.fail(&failed.why),
                None => span.fail("the attempt ended before this operation"),
            }
        }
        answer
    }
}
