//! The spans of submissions.

use raftlog_trace::{Kind, Span, TraceContext};

/// Whether a submission of this task has a trace context.
pub(crate) fn has_context() -> bool {
    raftlog_trace::is_on() || TraceContext::current().is_some()
}

/// Whether the trace of this task is recorded. Its submission cannot share a message then, as a message has a single context.
pub(crate) fn is_sampled() -> bool {
    TraceContext::current().is_some_and(|context| context.is_sampled())
}

/// Runs a submission with all its attempts in a span. Without a tracer, it runs in the context of the caller. `position` gives the
/// term and the index of a response.
pub(crate) async fn submit<T, E: std::fmt::Display>(
    submission: impl Future<Output = Result<T, E>>,
    position: fn(&T) -> (u64, u64),
) -> Result<T, E> {
    let Some(mut span) = Span::start("submit", Kind::Client, TraceContext::current().as_ref()) else {
        return submission.await;
    };
    let result = raftlog_trace::scope(Some(span.context().clone()), submission).await;
    match &result {
        Ok(response) => {
            let (term, index) = position(response);
            span.operation(term, index);
            span.succeed();
        }
        Err(error) => span.fail(&error.to_string()),
    }
    result
}
