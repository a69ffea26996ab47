//! Ended spans that wait for their export. A full queue drops new spans, so that operations never wait for a collector.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

use crate::otlp::Span;

/// Maximum number of spans in a request.
const BATCH_SPANS_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct SpanQueue {
    spans: Mutex<VecDeque<Span>>,
    spans_max: usize,
    /// Notified when the exporter should not wait for more spans.
    pub(crate) due: Notify,
    pub(crate) metrics: Metrics,
}

raftlog_metrics::declare! {
    pub(crate) struct Metrics {
        /// Spans that wait for their export
        queued: Gauge = "raftlog_trace_spans_queued",
        /// Spans that the collector has accepted
        pub(crate) exported: Counter = "raftlog_trace_spans_exported",
        /// Spans that are lost, because the queue was full or the collector did not accept them
        pub(crate) dropped: Counter = "raftlog_trace_spans_dropped",
        /// Failed requests to the collector, including retries
        pub(crate) failures: Counter = "raftlog_trace_export_failures",
    }
}

impl SpanQueue {
    pub(crate) fn new(spans_max: usize) -> Self {
        Self {
            spans_max,
            ..Self::default()
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    pub(crate) fn push(&self, span: Span) {
        let mut spans = self.spans();
        if spans.len() >= self.spans_max {
            self.metrics.dropped.inc();
            return;
        }
        spans.push_back(span);
        self.metrics.queued.inc();
        if spans.len() == self.batch_spans() {
            self.due.notify_one();
        }
    }

    /// Takes the oldest spans for a request.
    pub(crate) fn take(&self) -> Vec<Span> {
        let mut spans = self.spans();
        let count = spans.len().min(self.batch_spans());
        let batch = spans.drain(..count).collect();
        self.metrics
            .queued
            .set(i64::try_from(spans.len()).unwrap_or(i64::MAX));
        if spans.len() >= self.batch_spans() {
            self.due.notify_one();
        }
        batch
    }

    fn batch_spans(&self) -> usize {
        BATCH_SPANS_MAX.min(self.spans_max)
    }

    fn spans(&self) -> MutexGuard<'_, VecDeque<Span>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_counts_spans() {
        let queue = SpanQueue::new(600);
        (0..700).for_each(|_| queue.push(Span::default()));
        assert_eq!(
            (queue.metrics.queued.get(), queue.metrics.dropped.get()),
            (600, 100)
        );
        assert_eq!([(); 3].map(|()| queue.take().len()), [512, 88, 0]);
        assert_eq!(queue.metrics.queued.get(), 0);
    }
}
