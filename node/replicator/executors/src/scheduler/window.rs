//! The operations after the executed index that the scheduler works on.

use std::collections::VecDeque;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;

use super::config::DeliverySchedulerConfig;

/// Admits operations as far as execution may run ahead, and moves the executed index.
#[derive(Debug, Default)]
pub(super) struct ExecutionWindow {
    /// The admitted operations after the executed index, done or not, with their weights.
    admitted: VecDeque<(OperationIndex, usize)>,
    /// The sum of those weights.
    bytes: usize,
    /// The last operation that was admitted.
    end: OperationIndex,
    /// Operations that follow `end`, and do not fit. The replicator's core limits them.
    outside: VecDeque<LogOperation>,
}

impl ExecutionWindow {
    pub(super) fn extend(&mut self, operations: Vec<LogOperation>) {
        self.outside.extend(operations);
    }

    /// The next operation, if it fits.
    pub(super) fn admit(&mut self, config: &DeliverySchedulerConfig) -> Option<LogOperation> {
        let weight = self.outside.front()?.weight();
        let fits = self.admitted.len() < config.window && self.bytes + weight <= config.window_bytes;
        plant!(WindowIgnored, let fits = true);
        if !fits && !self.admitted.is_empty() {
            return None;
        }
        let operation = self.outside.pop_front()?;
        self.admitted.push_back((operation.index, weight));
        self.bytes += weight;
        self.end = operation.index;
        Some(operation)
    }

    /// Moves the executed index up to the first operation that is not done. Returns it if it has moved.
    pub(super) fn advance(&mut self, is_done: impl Fn(OperationIndex) -> bool) -> Option<OperationIndex> {
        let mut executed = None;
        while let Some((index, weight)) = self.admitted.pop_front_if(|(index, _)| is_done(*index)) {
            self.bytes -= weight;
            executed = Some(index);
        }
        executed
    }

    pub(super) fn end(&self) -> OperationIndex {
        self.end
    }

    /// Whether operations wait outside. A window that is exactly at its limit does not count as full until another operation arrives.
    pub(super) fn is_full(&self) -> bool {
        !self.outside.is_empty()
    }

    /// Whether operations wait outside because this operation is not done.
    pub(super) fn is_blocked_by(&self, index: OperationIndex) -> bool {
        self.is_full() && self.admitted.front().is_some_and(|(first, _)| *first == index)
    }
}
