//! Spans in progress.

use std::panic::AssertUnwindSafe;

use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status, Tracer as _};
use opentelemetry::{Context, KeyValue};

use crate::context::TraceContext;
use crate::tracer::tracer;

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
    /// `None` if the span is not sampled. It ends when it is dropped. The wrapper keeps the auto traits of the released type.
    record: Option<Box<AssertUnwindSafe<opentelemetry_sdk::trace::Span>>>,
}

impl Span {
    /// Starts a span, in a new trace if it has no parent. `None` if tracing is off.
    pub fn start(name: &str, kind: Kind, parent: Option<&TraceContext>) -> Option<Self> {
        let sdk = &tracer()?.sdk;
        let builder = SpanBuilder::from_name(name.to_owned()).with_kind(match kind {
            Kind::Internal => SpanKind::Internal,
            Kind::Server => SpanKind::Server,
            Kind::Client => SpanKind::Client,
            Kind::Producer => SpanKind::Producer,
            Kind::Consumer => SpanKind::Consumer,
        });
        let span = sdk.build_with_context(
            builder,
            &parent.map_or_else(Context::new, TraceContext::to_parent),
        );
        let ids = span.span_context();
        let context = TraceContext {
            trace: u128::from_be_bytes(ids.trace_id().to_bytes()),
            span: u64::from_be_bytes(ids.span_id().to_bytes()),
            is_sampled: ids.is_sampled(),
            inherited_flags: parent.map_or(0, |parent| parent.inherited_flags),
            is_local: parent.is_none_or(|parent| parent.is_local),
            is_remote: false,
            state: parent.and_then(|parent| parent.state.clone()),
        };
        let record = context.is_sampled.then(|| Box::new(AssertUnwindSafe(span)));
        Some(Self { context, record })
    }

    /// The context for the children of this span.
    pub fn context(&self) -> &TraceContext {
        &self.context
    }

    /// Adds an attribute with a text.
    pub fn text(&mut self, key: &str, text: &str) {
        if let Some(record) = &mut self.record {
            record.set_attribute(KeyValue::new(key.to_owned(), text.to_owned()));
        }
    }

    /// Adds an attribute with a number.
    pub fn number(&mut self, key: &str, number: u64) {
        if let Some(record) = &mut self.record {
            record.set_attribute(KeyValue::new(
                key.to_owned(),
                i64::try_from(number).unwrap_or(i64::MAX),
            ));
        }
    }

    /// Adds the position of an operation in the log.
    pub fn operation(&mut self, term: u64, index: u64) {
        self.number("raftlog.term", term);
        self.number("raftlog.index", index);
    }

    /// Ends the span without an error.
    pub fn succeed(mut self) {
        self.record = None;
    }

    /// Ends the span with an error.
    pub fn fail(mut self, why: &str) {
        self.end_with_error(why);
    }

    fn end_with_error(&mut self, why: &str) {
        if let Some(mut record) = self.record.take() {
            record.set_status(Status::error(
                why.chars().take(ERROR_CHARS_MAX).collect::<String>(),
            ));
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.end_with_error("cancelled");
    }
}
