//! Tracing of the commands that submit operations.

use raftlog_trace::{Kind, OtlpEndpoint, Service, Span, TraceContext, Tracing};

use crate::terminal::failure::CliError;

/// Turns tracing on if the flag or the variables name a collector.
pub(crate) fn start(endpoint: Option<&OtlpEndpoint>) -> Option<Tracing> {
    let service = Service {
        name: "raftctl",
        node: None,
        warn: |line| eprintln!("raftctl: {line}"),
    };
    raftlog_trace::start(service, endpoint)
}

/// Runs a command in a span, which continues the trace in `TRACEPARENT`.
pub(crate) async fn command(
    name: &str,
    command: impl Future<Output = Result<(), CliError>>,
) -> Result<(), CliError> {
    let parent = TraceContext::from_environment();
    let span = Span::start(name, Kind::Internal, parent.as_ref());
    let context = span.as_ref().map(Span::context).cloned().or(parent);
    let result = raftlog_trace::scope(context, command).await;
    match (span, &result) {
        (Some(span), Err(CliError::Exit { message, .. })) => span.fail(message),
        (Some(span), _) => span.succeed(),
        (None, _) => {}
    }
    result
}
