//! Ended spans that wait for their export. A full queue drops new spans, so that operations never wait for a collector.
//!
//! The `BatchSpanProcessor` of the SDK reports neither the length of its queue nor the spans that it drops, and it runs no runtime, which
//! the connection to the collector needs.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

/// Maximum number of spans in a request.
const BATCH_SPANS_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct SpanQueue {
    spans: Mutex<VecDeque<SpanData>>,
    spans_max: usize,
    /// Notified when the exporter should not wait for more spans.
    pub(crate) due: Notify,
    is_stopping: AtomicBool,
    pub(crate) metrics: SpanQueueMetrics,
}

raftlog_metrics::declare! {
    pub(crate) struct SpanQueueMetrics {
        /// Spans that wait for their export
        pub(crate) queued: Gauge = "raftlog_trace_spans_queued",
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

    /// Tells the exporter to send the remaining spans, and then to end.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.due.notify_one();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    fn push(&self, span: SpanData) {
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
    pub(crate) fn take(&self) -> Vec<SpanData> {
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

    fn spans(&self) -> MutexGuard<'_, VecDeque<SpanData>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receives the ended spans from the SDK. The provider lives as long as the process, so nothing flushes it or shuts it down.
pub(crate) struct QueueingSpanProcessor(pub(crate) Arc<SpanQueue>);

impl fmt::Debug for QueueingSpanProcessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Enqueue")
    }
}

impl SpanProcessor for QueueingSpanProcessor {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        // The clock may have been set back.
        span.end_time = span.end_time.max(span.start_time);
        self.0.push(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}
