//! The trace contexts of recent operations, by their positions in the log. Their number is bounded.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use prost::Message as _;
use raftlog_proto::v1::OperationTrace;

use crate::context::TraceContext;

/// Maximum number of contexts in memory. The oldest are dropped first.
const CONTEXTS_MAX: usize = 16_384;
/// Maximum bytes of contexts in a message. Further operations of the message are not traced.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Term and index of an operation. Positions grow along a log, and an operation that replaces another has a different term.
pub type Position = (u64, u64);

/// Consecutive operations of a request.
struct TracedOperationRange {
    first: Position,
    last: Position,
    context: TraceContext,
}

#[derive(Default)]
pub(crate) struct TraceContextCache {
    /// Ordered by position.
    all: Mutex<VecDeque<TracedOperationRange>>,
    metrics: TraceContextMetrics,
}

raftlog_metrics::declare! {
    struct TraceContextMetrics {
        /// Trace contexts of recent submissions in memory
        count: Gauge = "raftlog_trace_contexts",
    }
}

impl TraceContextCache {
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    pub(crate) fn insert(&self, first: Position, last_index: u64, context: TraceContext) {
        let mut all = self.all();
        let last = (first.0, last_index);
        if let Err(at) = all.binary_search_by_key(&last, |traced| traced.last) {
            all.insert(at, TracedOperationRange { first, last, context });
            if all.len() > CONTEXTS_MAX {
                all.pop_front();
            } else {
                self.metrics.count.inc();
            }
        }
    }

    pub(crate) fn get(&self, position: Position) -> Option<TraceContext> {
        let all = self.all();
        let traced = all.get(all.partition_point(|traced| traced.last < position))?;
        (traced.first <= position).then(|| traced.context.clone())
    }

    pub(crate) fn between(&self, first: Position, last: Position) -> Vec<OperationTrace> {
        let all = self.all();
        let mut traces = Vec::new();
        let mut bytes = 0;
        for traced in all.range(all.partition_point(|traced| traced.last < first)..) {
            if traced.first > last {
                break;
            }
            let trace = OperationTrace {
                term: traced.first.0,
                first_index: traced.first.1,
                last_index: traced.last.1,
                traceparent: traced.context.traceparent(),
                tracestate: traced.context.tracestate().unwrap_or_default().to_owned(),
            };
            bytes += trace.encoded_len();
            if bytes > MESSAGE_BYTES_MAX {
                break;
            }
            traces.push(trace);
        }
        traces
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<TracedOperationRange>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(span: u64) -> TraceContext {
        TraceContext::parse(&format!("00-{:032}-{span:016x}-01", 1), "a=b").unwrap()
    }

    #[test]
    fn operations_do_not_inherit_contexts_of_neighbors_or_replaced_operations() {
        let contexts = TraceContextCache::default();
        contexts.insert((2, 6), 6, context(2));
        contexts.insert((1, 3), 6, context(1));
        contexts.insert((1, 3), 6, context(1));
        let spans = [(1, 2), (1, 3), (1, 6), (2, 5), (2, 6), (2, 7)].map(|at| Some(contexts.get(at)?.span));
        assert_eq!(spans, [None, Some(1), Some(1), None, Some(2), None]);
        for (first, last, count) in [
            ((1, 1), (1, 2), 0),
            ((1, 4), (1, 4), 1),
            ((1, 4), (2, 6), 2),
            ((2, 7), (2, 9), 0),
        ] {
            assert_eq!(
                contexts.between(first, last).len(),
                count,
                "{first:?} to {last:?}"
            );
        }
    }

    #[test]
    fn memory_and_messages_are_bounded() {
        let contexts = TraceContextCache::default();
        let last = CONTEXTS_MAX as u64 + 1;
        (1..=last).for_each(|index| contexts.insert((1, index), index, context(index)));
        assert_eq!(usize::try_from(contexts.metrics.count.get()), Ok(CONTEXTS_MAX));
        assert_eq!(
            (contexts.get((1, 1)), contexts.get((1, 2))),
            (None, Some(context(2)))
        );
        let bytes: usize = contexts
            .between((1, 1), (1, last))
            .iter()
            .map(OperationTrace::encoded_len)
            .sum();
        assert!(
            (MESSAGE_BYTES_MAX - 100..=MESSAGE_BYTES_MAX).contains(&bytes),
            "{bytes}"
        );
    }
}
