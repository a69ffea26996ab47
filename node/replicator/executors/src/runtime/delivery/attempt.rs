//! A single attempt, with its spans and metrics.

use std::time::Duration;

use raftlog_delivery::{
    DeliveryAttemptOutcomes, DeliveryCall, DeliveryCaller, DeliveryEndpoint, DeliveryFailure,
    DeliveryHeaders, DeliveryMetadata,
};
use raftlog_model::ids::{ClusterId, NodeNumber, Term};
use raftlog_replicate_log::LogOperation;
use raftlog_trace::TraceContext;
use tokio::time::Instant;

use super::DeliveryExecutorMetrics;
use crate::runtime::spans;

/// A [`DeliveryCall`] that owns its operations.
pub(super) struct ExecutionAttempt {
    pub(super) node: NodeNumber,
    pub(super) cluster: Option<ClusterId>,
    pub(super) operations: Vec<LogOperation>,
    /// 1 for the first attempt.
    pub(super) number: u64,
    pub(super) is_batch: bool,
    pub(super) leader_term: Option<Term>,
    pub(super) timeout: Duration,
}

impl ExecutionAttempt {
    pub(super) async fn make(
        &self,
        endpoint: &mut impl DeliveryEndpoint,
        metrics: &DeliveryExecutorMetrics,
    ) -> DeliveryAttemptOutcomes {
        let Some(cluster) = self.cluster else {
            return DeliveryAttemptOutcomes::Whole(Err(DeliveryFailure::unsent(
                "the replicator has not met its node yet",
            )));
        };
        metrics.attempts.inc();
        metrics.retries.inc_by(u64::from(self.number > 1));
        let traced = if raftlog_trace::is_on() {
            &self.operations[..]
        } else {
            &[]
        };
        let spans: Vec<_> = traced.iter().map(spans::execution).collect();
        let trace = |at: usize| Some(spans.get(at)?.as_ref()?.context());
        let operations = self.operations.iter().enumerate();
        let operations: Vec<_> = operations
            .map(|(at, operation)| delivered(cluster, operation, trace(at)))
            .collect();
        let call = DeliveryCall {
            caller: DeliveryCaller::Executor {
                node: self.node,
                cluster: &cluster.to_string(),
            },
            operations: &operations,
            is_batch: self.is_batch,
            leader_term: self.leader_term.map(u64::from),
            timeout: self.timeout,
        };
        let begin = Instant::now();
        let response = endpoint.attempt(&call).await;
        metrics.seconds.observe(begin.elapsed().as_secs_f64());
        metrics.failures.inc_by(u64::from(response.has_failure()));
        for (position, span) in spans.into_iter().enumerate() {
            let Some(mut span) = span else { continue };
            span.number("raftlog.attempt", self.number);
            match response.of(position) {
                Some(Ok(_)) => span.succeed(),
                Some(Err(failed)) => span.fail(failed.unquoted()),
                None => span.fail("the attempt ended before this operation"),
            }
        }
        response
    }
}

fn delivered<'a>(
    cluster: ClusterId,
    operation: &'a LogOperation,
    trace: Option<&'a TraceContext>,
) -> raftlog_delivery::OperationToDeliver<'a> {
    let fields = operation.attributes.as_ref().map(|attributes| DeliveryMetadata {
        subject: attributes.envelope.subject(),
        time: raftlog_delivery::rfc3339(attributes.time.0),
        submitter: attributes.submitter.as_str(),
        headers: DeliveryHeaders(attributes.envelope.headers().collect()),
        tags: attributes.envelope.tags().iter().collect(),
    });
    let derived_id = operation
        .attributes
        .as_ref()
        .and_then(|it| it.envelope.derived_id());
    raftlog_delivery::OperationToDeliver {
        key: derived_id.map_or_else(|| format!("{cluster}/{}", operation.index.0), str::to_owned),
        index: operation.index.0,
        term: operation.term.0,
        data: operation.data.clone(),
        fields,
        trace,
    }
}
