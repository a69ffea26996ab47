//! The spans of executions.

use std::collections::VecDeque;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_trace::{Kind, Span, operations};

use crate::snapshot_header::ExecutorKind;

/// Starts the span of an execution, if the operation is traced.
pub(crate) fn execution(operation: &LogOperation) -> Option<Span> {
    let parent = operations::context_of((operation.term.0, operation.index.0))?;
    let mut span = Span::start("execute", Kind::Consumer, Some(&parent))?;
    span.operation(operation.term.0, operation.index.0);
    Some(span)
}

/// The spans of executors that work on many operations at a time. The other executors make a span for each attempt themselves.
pub(crate) struct ExecutionTracingSpans {
    is_on: bool,
    /// Bounded by the operations that the core hands out.
    open: VecDeque<(OperationIndex, Span)>,
}

impl ExecutionTracingSpans {
    pub(crate) fn new(kind: ExecutorKind) -> Self {
        Self {
            is_on: raftlog_trace::is_on() && matches!(kind, ExecutorKind::Log | ExecutorKind::StateMachine),
            open: VecDeque::new(),
        }
    }

    /// The executor gets these operations.
    pub(crate) fn begin(&mut self, operations: &[LogOperation]) {
        if self.is_on {
            let spans = operations
                .iter()
                .filter_map(|operation| Some((operation.index, execution(operation)?)));
            self.open.extend(spans);
        }
    }

    pub(crate) fn executed(&mut self, through: OperationIndex) {
        while let Some((_, span)) = self.open.pop_front_if(|(index, _)| *index <= through) {
            span.succeed();
        }
    }

    /// The executor will not execute the operations that it has got.
    pub(crate) fn abandon(&mut self, why: &str) {
        self.open.drain(..).for_each(|(_, span)| span.fail(why));
    }
}
