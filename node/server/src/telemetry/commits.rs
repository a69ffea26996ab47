//! The time from append to commit on the leader: a histogram, and spans for traced operations.

use std::collections::VecDeque;

use prometheus_client::metrics::histogram::Histogram;
use raftlog_core::{NodeCore, NodeRole, NodeStatusSummary};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_time::MonotonicTime;
use raftlog_trace::{Kind, Span, TraceContext, operations};

use super::timings::CommitLatencyTotals;

/// Follows operations from their append to their commit. The leader's limit on uncommitted operations also bounds the queues here.
#[derive(Default)]
pub(crate) struct CommitLatencyTracker {
    /// The last operation of each batch, and the time of its append.
    batches: VecDeque<(OperationIndex, MonotonicTime)>,
    /// The last operation of each traced request, and its span.
    spans: VecDeque<(Term, OperationIndex, Span)>,
    pub(crate) times: CommitLatencyTotals,
}

/// The index that the next operation in the log will have.
pub(crate) fn next_index(node: &NodeCore) -> OperationIndex {
    node.raft().map_or(OperationIndex(0), |raft| {
        raft.log().replicated_state().operation_index
    }) + 1
}

impl CommitLatencyTracker {
    /// Traces the operations from `first` on, which a request has just appended. Rejected and repeated requests append none. Call it
    /// before the node's outputs are carried out, so that every message with these operations has their context.
    pub(crate) fn trace(&mut self, node: &NodeCore, first: OperationIndex, parent: &TraceContext) {
        let next = next_index(node);
        if next > first
            && let Some(raft) = node.raft()
            && let Some(mut span) = Span::start("commit", Kind::Producer, Some(parent))
        {
            let term = raft.term();
            let last = next - 1;
            span.operation(term.0, first.0);
            span.number("raftlog.operations", next - first);
            operations::remember((term.0, first.0), last.0, span.context().clone());
            self.spans.push_back((term, last, span));
        }
    }

    /// Takes the status summaries before and after a batch of inputs, and the time of the batch.
    pub(crate) fn observe(
        &mut self,
        before: &NodeStatusSummary,
        after: &NodeStatusSummary,
        now: MonotonicTime,
        seconds: &Histogram,
    ) {
        let leads = after.soft_state.role == NodeRole::Leader;
        if !leads || after.soft_state.term != before.soft_state.term {
            self.batches.clear();
        } else if after.last_index > before.last_index {
            self.batches.push_back((after.last_index, now));
        }
        while let Some((_, appended)) = self.batches.pop_front_if(|(last, _)| *last <= after.commit_index) {
            seconds.observe((now - appended).as_secs_f64());
            self.times.batches += 1;
            self.times.total += now - appended;
        }
        let is_pending = |term, last| leads && term == after.soft_state.term && last > after.commit_index;
        while let Some((term, last, span)) = self
            .spans
            .pop_front_if(|(term, last, _)| !is_pending(*term, *last))
        {
            if term == after.soft_state.term && last <= after.commit_index {
                span.succeed();
            } else {
                span.fail("leadership was lost: the next leader may still commit the operation");
            }
        }
    }
}
