//! W3C Trace Context, and the context of the current task.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, TraceContextExt as _, TraceFlags};

/// The header of a request or of an operation that identifies a span.
pub const TRACEPARENT: &str = "traceparent";
/// The header with the data of vendors about that span's trace.
pub const TRACESTATE: &str = "tracestate";
/// A longer `tracestate` is truncated.
const STATE_BYTES_MAX: usize = 512;
/// Longer entries are the first that a truncated `tracestate` loses.
const LONG_ENTRY_BYTES: usize = 128;
const SAMPLED: u8 = 1;
/// The flag which says that the ID of the trace is random. Samplers downstream rely on it.
const RANDOM: u8 = 2;

tokio::task_local! {
    static CURRENT: Option<TraceContext>;
}

/// Identifies a span, so that it can be the parent of other spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext {
    pub(crate) trace: u128,
    pub(crate) span: u64,
    pub(crate) is_sampled: bool,
    /// The flags that stay the same throughout the trace.
    pub(crate) inherited_flags: u8,
    /// Whether the trace began in this process.
    pub(crate) is_local: bool,
    /// Whether the span belongs to another process.
    pub(crate) is_remote: bool,
    pub(crate) state: Option<Arc<str>>,
}

impl TraceContext {
    /// Whether the spans of this trace are recorded.
    pub fn is_sampled(&self) -> bool {
        self.is_sampled
    }

    /// Reads the values of `traceparent` and of `tracestate`, which may be empty. `None` if `traceparent` is invalid.
    pub fn parse(traceparent: &str, tracestate: &str) -> Option<Self> {
        // The propagator of the SDK accepts IDs of the wrong length, and has no limit for the state, which is kept for each operation.
        let mut fields = traceparent.trim().split('-');
        let mut next = |digits| hexadecimal(fields.next()?, digits);
        let version = next(2)?;
        let trace = next(32)?;
        let span = next(16)?;
        let flags = next(2)?;
        // Later versions may have more fields.
        if version == 0xff || version == 0 && fields.next().is_some() || trace == 0 || span == 0 {
            return None;
        }
        Some(Self {
            trace,
            span: u64::try_from(span).ok()?,
            is_sampled: flags & u128::from(SAMPLED) != 0,
            inherited_flags: u8::try_from(flags).ok()? & RANDOM,
            is_local: false,
            is_remote: true,
            state: bounded_state(tracestate),
        })
    }

    /// The context in the headers of a request.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let traceparent = headers.get(TRACEPARENT)?.to_str().ok()?;
        let states = headers.get_all(TRACESTATE).iter();
        let states: Vec<_> = states.filter_map(|state| state.to_str().ok()).collect();
        Self::parse(traceparent, &states.join(","))
    }

    /// The context in the variables `TRACEPARENT` and `TRACESTATE`.
    pub fn from_environment() -> Option<Self> {
        let state = std::env::var("TRACESTATE").unwrap_or_default();
        Self::parse(&std::env::var("TRACEPARENT").ok()?, &state)
    }

    /// The context of the enclosing [`scope`].
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// The ID of the trace, in 32 hexadecimal digits.
    pub fn trace_id(&self) -> String {
        format!("{:032x}", self.trace)
    }

    /// The value of the header `traceparent`.
    pub fn traceparent(&self) -> String {
        let sampled = if self.is_sampled { SAMPLED } else { 0 };
        let flags = sampled | self.inherited_flags;
        format!("00-{:032x}-{:016x}-{flags:02x}", self.trace, self.span)
    }

    /// The value of the header `tracestate`.
    pub fn tracestate(&self) -> Option<&str> {
        self.state.as_deref()
    }

    /// Whether the trace is recorded, or is known to another process.
    pub fn is_observed(&self) -> bool {
        self.is_sampled || !self.is_local
    }

    /// Sets the headers `traceparent` and `tracestate`.
    pub fn add_to(&self, headers: &mut HeaderMap) {
        let traceparent = self.traceparent();
        for (name, text) in [
            (TRACEPARENT, Some(&*traceparent)),
            (TRACESTATE, self.tracestate()),
        ] {
            if let Some(Ok(value)) = text.map(HeaderValue::from_str) {
                headers.insert(name, value);
            }
        }
    }

    pub(crate) fn to_parent(&self) -> Context {
        let state = self.tracestate().and_then(|state| state.parse().ok());
        Context::new().with_remote_span_context(SpanContext::new(
            self.trace.into(),
            self.span.into(),
            TraceFlags::default().with_sampled(self.is_sampled),
            self.is_remote,
            state.unwrap_or_default(),
        ))
    }
}

/// Runs a future with this as [`TraceContext::current`]. Tasks that it spawns do not inherit the context.
pub fn scope<F: Future>(context: Option<TraceContext>, future: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(context, future)
}

/// Truncates as W3C Trace Context requires: whole entries, first the long ones, then from the end.
fn bounded_state(state: &str) -> Option<Arc<str>> {
    if state.is_empty() || !state.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) {
        return None;
    }
    if state.len() <= STATE_BYTES_MAX {
        return Some(state.into());
    }
    let entries = state.split(',').map(str::trim);
    let mut kept = String::new();
    for entry in entries.filter(|entry| (1..=LONG_ENTRY_BYTES).contains(&entry.len())) {
        if kept.len() + entry.len() > STATE_BYTES_MAX {
            break;
        }
        kept.extend([entry, ","]);
    }
    kept.strip_suffix(',').map(Arc::from)
}

fn hexadecimal(text: &str, digits: usize) -> Option<u128> {
    let is_valid = text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(text, 16).ok().filter(|_| is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "000102030405060708090a0b0c0d0e0f-00000000000000a7";

    #[test]
    fn valid_contexts_are_passed_on_in_version_0() {
        for (version, rest, flags) in [
            ("00", "01", "01"),
            ("00", "00", "00"),
            ("00", "03", "03"),
            ("07", "81-more", "01"),
        ] {
            let context = TraceContext::parse(&format!("{version}-{IDS}-{rest}"), "a=b").unwrap();
            assert_eq!(context.traceparent(), format!("00-{IDS}-{flags}"));
            let mut headers = HeaderMap::new();
            context.add_to(&mut headers);
            assert_eq!(TraceContext::from_headers(&headers), Some(context));
        }
    }

    #[test]
    fn long_state_loses_long_entries_and_then_the_last() {
        let entry = |number: usize, bytes: usize| format!("k{number}={}", "v".repeat(bytes - 3));
        let all = [100, 200, 100, 100, 100, 108, 4].into_iter().enumerate();
        let all: Vec<_> = all.map(|(number, bytes)| entry(number, bytes)).collect();
        let context = TraceContext::parse(&format!("00-{IDS}-01"), &all.join(", ")).unwrap();
        let expected = [&all[..1], &all[2..6]].concat().join(",");
        assert_eq!(expected.len(), STATE_BYTES_MAX);
        assert_eq!(context.tracestate(), Some(&*expected));
    }

    #[test]
    fn invalid_contexts_are_ignored() {
        for text in [
            String::new(),
            format!("00-{IDS}"),
            format!("ff-{IDS}-01"),
            format!("00-{IDS}-01-more"),
            format!("00-{IDS}-+1"),
            format!("00-{IDS}-é"),
            format!("00-{}-01", IDS.to_uppercase()),
            format!("00-{:032}-{:016}-01", 0, 1),
            format!("00-{:032}-{:016}-01", 1, 0),
        ] {
            assert_eq!(TraceContext::parse(&text, ""), None, "{text}");
        }
        for state in ["a=\n", "a=\0", &"a".repeat(STATE_BYTES_MAX + 1)] {
            let context = TraceContext::parse(&format!("00-{IDS}-01"), state).unwrap();
            assert_eq!(context.tracestate(), None);
        }
    }
}
