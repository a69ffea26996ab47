//! Sends operations and the commit index to the replicator, with a limit on the bytes in flight.

use std::collections::VecDeque;

use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_replicate_log::PackedOperations;

use super::read_back::ReplicatorSenderWalBuffer;
use super::{BATCH_BYTES_MAX, ReplicatorSenderContext, ReplicatorSenderEffect};
use crate::api::ToReplicator;

/// Operations that were sent and that the replicator has not reported as received, in bytes of [`LogEntry::weight`].
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct ReplicatorSendWindow {
    /// The next operation to send.
    next: OperationIndex,
    /// The entry from which to search for `next`; no earlier entry has it. The search is needed only before the base of the log, where the
    /// log does not know which entry has an operation.
    from: LogIndex,
    commit_sent: OperationIndex,
    /// The last operation and the size of each message that the replicator has not reported as received.
    in_flight: VecDeque<(OperationIndex, usize)>,
    in_flight_bytes: usize,
}

/// The next operation was compacted.
pub(super) struct OperationCompactedError;

impl ReplicatorSendWindow {
    /// Continues after operation `agreed`, up to which both logs are equal. The replicator received `commit` at the start. No
    /// entry before `from` has a later operation.
    pub(super) fn after(agreed: OperationIndex, commit: OperationIndex, from: LogIndex) -> Self {
        Self {
            next: agreed + 1,
            from,
            commit_sent: commit.min(agreed),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
        }
    }

    pub(super) fn commit_sent(&self) -> OperationIndex {
        self.commit_sent
    }

    /// The replicator has received the operations up to this operation.
    pub(super) fn received(&mut self, last: OperationIndex) {
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(end, _)| *end <= last) {
            self.in_flight_bytes -= bytes;
        }
    }

    /// The log was truncated after this operation.
    pub(super) fn truncated(&mut self, last: OperationIndex) {
        self.next = self.next.min(last + 1);
        while let Some((_, bytes)) = self.in_flight.pop_back_if(|(end, _)| *end > last) {
            self.in_flight_bytes -= bytes;
        }
    }

    /// Feeds one message. Returns whether there may be another.
    pub(super) fn feed_next(
        &mut self,
        view: ReplicatorSenderContext<'_>,
        read_back: &mut ReplicatorSenderWalBuffer,
        steps: &mut Vec<ReplicatorSenderEffect>,
    ) -> Result<bool, OperationCompactedError> {
        let mut operations = PackedOperations::default();
        let mut bytes = 0;
        if self.next <= view.committed() && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX {
            let first = match view.log.log_index_of(self.next) {
                Some(first) => first,
                None if self.next > view.start.operation_index => {
                    self.from.max(view.start.position.index + 1)
                }
                None => return Err(OperationCompactedError),
            };
            self.from = first;
            (operations, bytes) = if let Some(entries) = read_back.take_from(first) {
                self.from += entries.len() as u64;
                self.pack(entries.iter())
            } else if let Some(entries) = view.log.cached(first, view.persisted, BATCH_BYTES_MAX) {
                self.pack(entries)
            } else {
                let last = view.log.committed().min(view.persisted);
                steps.extend(read_back.request(first, last));
                return Ok(false);
            };
            operations = operations.restored_through(view.log.replicated_state().executed_by_parent());
        }
        steps.extend(
            self.message(operations, bytes, view.committed())
                .map(ReplicatorSenderEffect::Send),
        );
        // Entries before the base may have had no new operation.
        Ok(bytes > 0)
    }

    /// The operations among these entries that were not sent, and the weight of all entries.
    fn pack<'a>(&self, entries: impl Iterator<Item = &'a LogEntry> + Clone) -> (PackedOperations, usize) {
        let bytes = entries.clone().map(LogEntry::weight).sum();
        (
            PackedOperations::new(entries.map(LogEntry::operations), self.next),
            bytes,
        )
    }

    /// The message with these operations; `None` if it would contain nothing new for the replicator.
    fn message(
        &mut self,
        operations: PackedOperations,
        bytes: usize,
        committed: OperationIndex,
    ) -> Option<ToReplicator> {
        let last = operations.ends().map(|[_, (_, last)]| last);
        let commit = committed.min(last.unwrap_or(self.next - 1));
        if last.is_none() && commit <= self.commit_sent {
            return None;
        }
        if let Some(last) = last {
            self.next = last + 1;
            self.in_flight.push_back((last, bytes));
            self.in_flight_bytes += bytes;
        }
        self.commit_sent = self.commit_sent.max(commit);
        Some(ToReplicator::Feed { operations, commit })
    }
}
