//! Spans in progress.

use std::time::SystemTime;

use crate::context::TraceContext;
use crate::otlp::{self, KeyValue};
use crate::tracer::tracer;

/// The status code of a failed span in OTLP.
const ERROR: i32 = 2;
/// Characters of an error that a span keeps.
const ERROR_CHARS_MAX: usize = 1_000;

/// The role of a span, with its number in OTLP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Work inside a process.
    Internal = 1,
    /// Serves a call.
    Server = 2,
    /// Makes a call.
    Client = 3,
    /// Creates work that is done later.
    Producer = 4,
    /// Does the work of a producer.
    Consumer = 5,
}

/// A span, which ends when it is dropped. Without a call of [`Span::succeed`] or [`Span::fail`], it fails as cancelled.
#[derive(Debug)]
pub struct Span {
    context: TraceContext,
    /// `None` if the span is not sampled.
    record: Option<Box<otlp::Span>>,
}

impl Span {
    /// Starts a span, in a new trace if it has no parent. `None` if tracing is off.
    pub fn start(name: &str, kind: Kind, parent: Option<&TraceContext>) -> Option<Self> {
        let sampler = tracer()?.sampler;
        let trace = parent.map_or_else(|| rand::random::<u128>().max(1), |parent| parent.trace);
        let context = TraceContext {
            trace,
            span: rand::random::<u64>().max(1),
            is_sampled: sampler.samples(trace, parent.map(|parent| parent.is_sampled)),
            is_local: parent.is_none_or(|parent| parent.is_local),
            state: parent.and_then(|parent| parent.state.clone()),
        };
        let record = context.is_sampled.then(|| {
            Box::new(otlp::Span {
                trace_id: trace.to_be_bytes().into(),
                span_id: context.span.to_be_bytes().into(),
                trace_state: context.tracestate().unwrap_or_default().to_owned(),
                parent_span_id: parent.map_or_else(Vec::new, |parent| parent.span.to_be_bytes().into()),
                name: name.to_owned(),
                kind: kind as i32,
                start_time_unix_nano: now(),
                status: Some(failure("cancelled")),
                ..otlp::Span::default()
            })
        });
        Some(Self { context, record })
    }

    /// The context for the children of this span.
    pub fn context(&self) -> &TraceContext {
        &self.context
    }

    /// Adds an attribute with a text.
    pub fn text(&mut self, key: &str, text: &str) {
        if let Some(record) = &mut self.record {
            record.attributes.push(KeyValue::text(key, text));
        }
    }

    /// Adds an attribute with a number.
    pub fn number(&mut self, key: &str, number: u64) {
        if let Some(record) = &mut self.record {
            record.attributes.push(KeyValue::number(key, number));
        }
    }

    /// Adds the position of an operation in the log.
    pub fn operation(&mut self, term: u64, index: u64) {
        self.number("raftlog.term", term);
        self.number("raftlog.index", index);
    }

    /// Ends the span without an error.
    pub fn succeed(mut self) {
        if let Some(record) = &mut self.record {
            record.status = None;
        }
    }

    /// Ends the span with an error.
    pub fn fail(mut self, why: &str) {
        if let Some(record) = &mut self.record {
            record.status = Some(failure(why));
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let (Some(mut record), Some(tracer)) = (self.record.take(), tracer()) {
            // The clock may have been set back.
            record.end_time_unix_nano = now().max(record.start_time_unix_nano);
            tracer.queue.push(*record);
        }
    }
}

fn failure(why: &str) -> otlp::Status {
    otlp::Status {
        message: why.chars().take(ERROR_CHARS_MAX).collect(),
        code: ERROR,
    }
}

/// Nanoseconds since 1970.
fn now() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
