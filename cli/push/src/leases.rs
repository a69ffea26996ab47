//! Delivers the operations of a lease, and says how the lease ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use raftlog_client::consumer::{Lease, Outcome, operation_id};
use raftlog_delivery::{
    BATCH_BYTES_MAX, DeliveryCall, DeliveryCaller, DeliveryEndpoint, DeliveryFailure, DeliveryFailureKind,
    DeliveryHeaders, DeliveryMetadata, OperationToDeliver, batch_bytes, rfc3339,
};
use raftlog_proto::v1::LoggedOperation;
use raftlog_trace::{TRACEPARENT, TRACESTATE, TraceContext};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use crate::circuit_breaker::{CircuitBreakerPermit, EndpointOutageCertainty, PushFailureAttribution};
use crate::gate::CircuitBreakerGate;
use crate::{PushWorkerConfig, PushWorkerMonitor};

/// After this time, a lease begins no further request, and its remaining operations are released. So other queues get a slot, and a crash
/// repeats little. A request in progress is not interrupted.
const LEASE_USE_MAX: Duration = Duration::from_secs(1);
/// After a signal has ended a command, this process waits so long for the same signal, before it counts a failed attempt.
const OWN_SIGNAL_WAIT: Duration = Duration::from_secs(2);
/// After this many postponements of an operation, a rate limit counts as a failure, so that one which never ends is reported.
const POSTPONEMENTS_MAX: u32 = 20;

pub(crate) struct PushLeaseHandler<E> {
    endpoints: Mutex<PushEndpointPool<E>>,
    settings: PushWorkerConfig,
    pub(crate) gate: CircuitBreakerGate,
    monitor: Arc<PushWorkerMonitor>,
    is_stopping: watch::Sender<bool>,
}

struct PushEndpointPool<E> {
    /// The template from which the other endpoints are made. No attempt uses it.
    template: E,
    /// The endpoints that no attempt uses now. Each keeps its connection. There are never more than the attempts that have run at one time.
    idle: Vec<E>,
}

/// Logs an attempt whose future is dropped during a stop, because the endpoint may get its operations twice.
struct AbortedAttemptLogger<'a> {
    /// The first operation of the attempt; none once the attempt has ended.
    index: Option<u64>,
    is_stopping: &'a watch::Sender<bool>,
}

impl AbortedAttemptLogger<'_> {
    fn cancel(mut self) {
        self.index = None;
    }
}

impl Drop for AbortedAttemptLogger<'_> {
    fn drop(&mut self) {
        if let Some(index) = self.index.filter(|_| *self.is_stopping.borrow()) {
            warn!(
                index,
                "an attempt at operation {index} is aborted by the stop, and will be repeated: raise --drain to let it finish"
            );
        }
    }
}

/// The action that follows a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailedAttemptAction {
    /// Retry after this delay, or else after the backoff.
    Retry(Option<Duration>),
    /// Retry after this delay, and count no attempt.
    Postpone(Duration),
    Park,
    Release,
}

impl FailedAttemptAction {
    /// `backoff` is the wait that the queue would get by itself. `Retry-After` can only lengthen it.
    fn after(
        kind: DeliveryFailureKind,
        operations: usize,
        blame: PushFailureAttribution,
        backoff: Duration,
    ) -> Self {
        match (blame, kind) {
            (PushFailureAttribution::Endpoint, _) => Self::Release,
            (PushFailureAttribution::Queue, DeliveryFailureKind::Permanent) if operations == 1 => Self::Park,
            // It is unknown which operation of the batch was rejected. The next leases have one operation each, so the right one is parked
            // then. They come at once, because waiting would not change the response.
            (PushFailureAttribution::Queue, DeliveryFailureKind::Permanent) => {
                Self::Retry(Some(Duration::ZERO))
            }
            (PushFailureAttribution::Queue, _) if kind.retry_after().is_zero() => Self::Retry(None),
            (PushFailureAttribution::Queue, _) => Self::Retry(Some(kind.retry_after().max(backoff))),
        }
    }

    fn at_rate_limit(self, postponements: u32) -> Self {
        match self {
            Self::Retry(Some(wait)) if postponements < POSTPONEMENTS_MAX => Self::Postpone(wait),
            other => other,
        }
    }

    fn outcome(self, why: &str) -> Outcome {
        match self {
            Self::Retry(None) => Outcome::nack(why),
            Self::Retry(Some(wait)) => Outcome::nack(why).delay(wait),
            Self::Postpone(wait) => Outcome::postpone_because(wait, why),
            Self::Park => Outcome::park(why),
            Self::Release => Outcome::release_because(why),
        }
    }
}

impl<E: DeliveryEndpoint> PushLeaseHandler<E> {
    pub(crate) fn new(
        template: E,
        settings: PushWorkerConfig,
        gate: CircuitBreakerGate,
        monitor: Arc<PushWorkerMonitor>,
    ) -> Self {
        let idle = Vec::new();
        Self {
            endpoints: Mutex::new(PushEndpointPool { template, idle }),
            settings,
            gate,
            monitor,
            is_stopping: watch::Sender::new(false),
        }
    }

    /// From now on, no further request begins.
    pub(crate) fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Delivers the operations of a lease in order. If the future is dropped, so is the endpoint of its attempt, which closes the
    /// connection or kills the command.
    pub(crate) async fn deliver(self: Arc<Self>, lease: Lease) -> Outcome {
        let began = Instant::now();
        let mut attempt = lease.attempt;
        let mut postponements = lease.postponements;
        let mut rest = lease.operations.as_slice();
        while let Some(template) = rest.first() {
            if *self.is_stopping.borrow() || began.elapsed() >= LEASE_USE_MAX {
                return Outcome::release();
            }
            let turn = self
                .gate
                .with_breaker(|probing, now| probing.acquire_permit(now, template.index));
            let Some(turn) = turn else {
                return self.release_blocked(attempt);
            };
            let count = self.settings.batch.map_or(1, |_| batch_length(rest));
            let (operations, later) = rest.split_at(count);
            if let Err(failed) = self.attempt(operations).await {
                if self.is_due_to_stop(&failed).await {
                    return Outcome::release();
                }
                return self.fail(turn, &failed, count, attempt, postponements);
            }
            self.gate.with_breaker(|probing, now| probing.accepted(now, turn));
            self.monitor.metrics.delivered.inc_by(count as u64);
            lease.done_through(operations.last().unwrap_or(template).index);
            attempt = 1;
            postponements = 0;
            rest = later;
        }
        Outcome::ack()
    }

    /// Releases a lease without a request, because the endpoint is down. A queue that has failed keeps its own error.
    fn release_blocked(&self, attempt: u32) -> Outcome {
        if attempt > 1 {
            return Outcome::release();
        }
        Outcome::release_because(self.monitor.blocked_reason())
    }

    /// Whether the stop of this process may have caused the failure: an init system stops the command or a local endpoint with it.
    async fn is_due_to_stop(&self, failed: &DeliveryFailure) -> bool {
        if failed.kind == DeliveryFailureKind::Permanent || !failed.kind.retry_after().is_zero() {
            return false;
        }
        if failed.is_interrupted() {
            let mut is_stopping = self.is_stopping.subscribe();
            let stop = async { drop(is_stopping.wait_for(|is_stopping| *is_stopping).await) };
            let _ = timeout(OWN_SIGNAL_WAIT, stop).await;
        }
        *self.is_stopping.borrow()
    }

    /// Ends a lease after the failure of a request with this many operations.
    fn fail(
        &self,
        turn: CircuitBreakerPermit,
        failed: &DeliveryFailure,
        operations: usize,
        attempt: u32,
        postponements: u32,
    ) -> Outcome {
        let sign = if failed.is_about_endpoint() {
            EndpointOutageCertainty::Clear
        } else {
            EndpointOutageCertainty::Ambiguous
        };
        let next = self.gate.with_breaker(|probing, now| {
            let blame = if failed.kind == DeliveryFailureKind::Permanent {
                probing.rejected(now, turn);
                PushFailureAttribution::Queue
            } else {
                probing.failed(now, turn, sign, failed.kind.retry_after())
            };
            let backoff = probing.backoff_after(attempt.saturating_add(postponements));
            FailedAttemptAction::after(failed.kind, operations, blame, backoff)
        });
        let next = if failed.is_rate_limit() {
            next.at_rate_limit(postponements)
        } else {
            next
        };
        self.monitor.attempt_failed(turn.index, failed, next);
        next.outcome(&failed.why)
    }

    async fn attempt(&self, operations: &[LoggedOperation]) -> Result<(), DeliveryFailure> {
        let contexts: Vec<_> = operations.iter().map(stored_context).collect();
        let operations: Vec<_> = operations
            .iter()
            .zip(&contexts)
            .map(|(operation, context)| to_delivery(operation, context.as_ref()))
            .collect();
        let call = DeliveryCall {
            caller: DeliveryCaller::Consumer(&self.settings.declaration.name),
            operations: &operations,
            is_batch: self.settings.batch.is_some(),
            leader_term: None,
            timeout: self.settings.timeout,
        };
        let mut endpoint = {
            let mut endpoints = self.endpoints();
            endpoints
                .idle
                .pop()
                .unwrap_or_else(|| endpoints.template.new_instance())
        };
        let began = Instant::now();
        let logger = AbortedAttemptLogger {
            index: operations.first().map(|operation| operation.index),
            is_stopping: &self.is_stopping,
        };
        let response = endpoint.attempt(&call).await;
        logger.cancel();
        self.monitor
            .metrics
            .seconds
            .observe(began.elapsed().as_secs_f64());
        self.endpoints().idle.push(endpoint);
        let outcome = response.of(0).expect("an answer has at least one outcome");
        outcome.as_ref().map(drop).map_err(Clone::clone)
    }

    fn endpoints(&self) -> MutexGuard<'_, PushEndpointPool<E>> {
        self.endpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of these operations that fit into one request: at least one. A lease that fits into a pull can be too large in base64.
fn batch_length(operations: &[LoggedOperation]) -> usize {
    let mut bytes = 0;
    let fitting = operations.iter().take_while(|operation| {
        let headers = operation
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len());
        let tags = operation.tags.iter().map(|tag| tag.len() + ",".len());
        let fields = operation.subject.len() + operation.submitter.len() + headers.chain(tags).sum::<usize>();
        bytes += batch_bytes(operation.data.len(), fields);
        bytes <= BATCH_BYTES_MAX
    });
    fitting.count().max(1)
}

/// The trace context in the headers of an operation, if it is valid.
fn stored_context(operation: &LoggedOperation) -> Option<TraceContext> {
    let parent = operation.headers.get(TRACEPARENT)?;
    let state = operation.headers.get(TRACESTATE).map_or("", String::as_str);
    TraceContext::parse(parent, state)
}

fn to_delivery<'a>(
    operation: &'a LoggedOperation,
    trace: Option<&'a TraceContext>,
) -> OperationToDeliver<'a> {
    let headers = operation.headers.iter();
    // Operations from before feature level 3 have no time, and no other fields.
    let fields = (operation.time_micros > 0).then(|| DeliveryMetadata {
        subject: &operation.subject,
        time: rfc3339(operation.time_micros),
        submitter: &operation.submitter,
        headers: DeliveryHeaders(
            headers
                .map(|(name, value)| (name.as_str(), value.as_str()))
                .collect(),
        ),
        tags: operation.tags.iter().map(String::as_str).collect(),
    });
    OperationToDeliver {
        key: operation_id(operation),
        index: operation.index,
        term: operation.term,
        data: operation.data.clone(),
        fields,
        trace,
    }
}

#[cfg(test)]
mod tests {
    use raftlog_delivery::RETRY_AFTER_MAX;

    use super::*;

    #[test]
    fn only_a_single_operation_that_is_rejected_parks_its_queue() {
        let zero = Duration::ZERO;
        let seconds = Duration::from_secs(7);
        let backoff = Duration::from_secs(4);
        let shorter = Duration::from_secs(1);
        for (kind, operations, blame, expected) in [
            (
                DeliveryFailureKind::Permanent,
                1,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Park,
            ),
            (
                DeliveryFailureKind::Permanent,
                2,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Retry(Some(zero)),
            ),
            (
                DeliveryFailureKind::NoResponse,
                1,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Retry(None),
            ),
            (
                DeliveryFailureKind::Transient(zero),
                2,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Retry(None),
            ),
            (
                DeliveryFailureKind::Transient(seconds),
                1,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Retry(Some(seconds)),
            ),
            (
                DeliveryFailureKind::Transient(Duration::MAX),
                1,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Retry(Some(RETRY_AFTER_MAX)),
            ),
            (
                DeliveryFailureKind::Transient(shorter),
                1,
                PushFailureAttribution::Queue,
                FailedAttemptAction::Retry(Some(backoff)),
            ),
            (
                DeliveryFailureKind::Transient(seconds),
                1,
                PushFailureAttribution::Endpoint,
                FailedAttemptAction::Release,
            ),
        ] {
            assert_eq!(
                FailedAttemptAction::after(kind, operations, blame, backoff),
                expected,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn a_rate_limit_that_lasts_becomes_a_failure() {
        let retry = FailedAttemptAction::Retry(Some(RETRY_AFTER_MAX));
        assert_eq!(
            retry.at_rate_limit(19),
            FailedAttemptAction::Postpone(RETRY_AFTER_MAX)
        );
        assert_eq!(retry.at_rate_limit(20), retry);
    }

    #[test]
    fn a_batch_ends_before_it_is_too_large() {
        for (bytes, expected) in [(1, 4), (1_000_000, 3), (1 << 20, 2), (4 << 20, 1)] {
            let operation = LoggedOperation {
                data: vec![0; bytes].into(),
                ..LoggedOperation::default()
            };
            assert_eq!(batch_length(&vec![operation; 4]), expected, "{bytes}");
        }
    }
}
