//! Sends committed operations to the replicator, with a limit on the bytes in flight.

use std::collections::VecDeque;

use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_replicate_log::PackedOperations;

use super::read_back::ReadBack;
use super::{BATCH_BYTES_MAX, FeedStep, FeedView};
use crate::api::ToReplicator;

/// Operations that were sent and that the replicator has not reported as received, in bytes of [`LogEntry::weight`].
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct FeedWindow {
    /// The next operation to send.
    next: OperationIndex,
    /// The entry from which to search for `next`; no earlier entry has it. The search is needed only before the base of the log, where the
    /// log does not know which entry has an operation.
    from: LogIndex,
    /// The last operation and the size of each message that the replicator has not reported as received.
    in_flight: VecDeque<(OperationIndex, usize)>,
    in_flight_bytes: usize,
}

/// The next operation was compacted.
pub(super) struct OperationCompactedError;

impl FeedWindow {
    /// Continues after the replicator's last operation. No entry before `from` has a later operation.
    pub(super) fn after(last: OperationIndex, from: LogIndex) -> Self {
        Self {
            next: last + 1,
            from,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
        }
    }

    /// The last operation that the replicator has or was sent.
    pub(super) fn sent(&self) -> OperationIndex {
        self.next - 1
    }

    /// The replicator has received the operations up to this operation.
    pub(super) fn received(&mut self, last: OperationIndex) {
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(end, _)| *end <= last) {
            self.in_flight_bytes -= bytes;
        }
    }

    /// Feeds one message. Returns whether there may be another.
    pub(super) fn feed_next(
        &mut self,
        view: FeedView<'_>,
        read_back: &mut ReadBack,
        steps: &mut Vec<FeedStep>,
    ) -> Result<bool, OperationCompactedError> {
        if self.next > view.committed() || self.in_flight_bytes >= IN_FLIGHT_BYTES_MAX {
            return Ok(false);
        }
        let first = match view.log.log_index_of(self.next) {
            Some(first) => first,
            None if self.next > view.start.operation_index => self.from.max(view.start.position.index + 1),
            None => return Err(OperationCompactedError),
        };
        self.from = first;
        let last = view.commit.min(view.persisted);
        let (operations, bytes) = if let Some(entries) = read_back.take_from(first) {
            self.from += entries.len() as u64;
            self.pack(entries.iter())
        } else if let Some(entries) = view.log.cached(first, last, BATCH_BYTES_MAX) {
            self.pack(entries)
        } else {
            steps.extend(read_back.request(first, last));
            return Ok(false);
        };
        // Entries before the base may have no new operation.
        if let Some([_, (_, last)]) = operations.ends() {
            debug_assert!(
                last <= view.committed(),
                "operation {last} is fed before its commit"
            );
            self.next = last + 1;
            self.in_flight.push_back((last, bytes));
            self.in_flight_bytes += bytes;
            let restored_through = view.log.replicated_state().executed_by_parent();
            let message = ToReplicator::Feed(operations.restored_through(restored_through));
            steps.push(FeedStep::Send(message));
        }
        Ok(true)
    }

    /// The operations among these entries that were not sent, and the weight of all entries.
    fn pack<'a>(&self, entries: impl Iterator<Item = &'a LogEntry> + Clone) -> (PackedOperations, usize) {
        let bytes = entries.clone().map(LogEntry::weight).sum();
        (
            PackedOperations::new(entries.map(LogEntry::operations), self.next),
            bytes,
        )
    }
}
