//! The trace contexts of recent operations. They are not part of the log: they travel in the same messages as their operations, and a
//! receiver stores them before it passes the operations to its core. So a context is there before its operation can be executed.

use raftlog_proto::v1::OperationTrace;

use crate::context::TraceContext;
pub use crate::contexts::Position;
use crate::tracer::tracer;

/// Stores the context of the operations of a term from `first` to `last_index`.
pub fn remember(first: Position, last_index: u64, context: TraceContext) {
    if let Some(tracer) = tracer() {
        tracer.contexts.insert(first, last_index, context);
    }
}

/// Stores the valid contexts of a message.
pub fn receive(traces: &[OperationTrace]) {
    let Some(tracer) = tracer() else { return };
    for trace in traces {
        if let Some(context) = TraceContext::parse(&trace.traceparent, &trace.tracestate) {
            tracer
                .contexts
                .insert((trace.term, trace.first_index), trace.last_index, context);
        }
    }
}

/// The contexts for a message with these consecutive operations.
pub fn to_send<T>(operations: &[T], position: impl Fn(&T) -> Position) -> Vec<OperationTrace> {
    match (tracer(), operations.first(), operations.last()) {
        (Some(tracer), Some(first), Some(last)) => tracer.contexts.between(position(first), position(last)),
        _ => Vec::new(),
    }
}

/// The context of an operation.
pub fn context_of(position: Position) -> Option<TraceContext> {
    tracer()?.contexts.get(position)
}
