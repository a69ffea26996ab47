//! Spans that a collector rejects in a request that succeeds ("partial success"). The library reports them only as an event of `tracing`.
//!
//! While this subscriber is the default, it also keeps the other events of the library out of the log. They quote the responses of
//! collectors.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

const COUNT_FIELD: &str = "rejected_spans";

#[derive(Default)]
pub(crate) struct SpanRejection {
    pub(crate) spans: u64,
    pub(crate) why: String,
}

impl Visit for SpanRejection {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == COUNT_FIELD {
            self.spans = u64::try_from(value).unwrap_or(0);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "error_message" {
            value.clone_into(&mut self.why);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

#[derive(Default)]
pub(crate) struct SpanRejectionSubscriber(Mutex<SpanRejection>);

impl SpanRejectionSubscriber {
    pub(crate) fn take(&self) -> SpanRejection {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Subscriber for SpanRejectionSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.fields().field(COUNT_FIELD).is_some()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
