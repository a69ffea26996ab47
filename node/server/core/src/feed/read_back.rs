//! Entries that have left memory and are read back from disk for the feed.

use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, OperationIndex};

use super::{BATCH_BYTES_MAX, FeedStep};

#[derive(Debug, Default)]
pub(super) struct ReadBack {
    is_reading: bool,
    /// Entries that were read and not used yet.
    entries: Vec<LogEntry>,
}

impl ReadBack {
    /// Starts a read, unless a read is pending.
    pub(super) fn request(&mut self, first: LogIndex, last: LogIndex) -> Option<FeedStep> {
        if self.is_reading {
            return None;
        }
        self.is_reading = true;
        Some(FeedStep::Read {
            first,
            last,
            bytes_max: BATCH_BYTES_MAX,
        })
    }

    /// Ends the pending read, and adds its entries to those of earlier reads.
    pub(super) fn finish(&mut self, entries: Vec<LogEntry>) {
        self.is_reading = false;
        self.entries.extend(entries);
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    pub(super) fn entry(&self, index: LogIndex) -> Option<&LogEntry> {
        self.entries.iter().find(|entry| entry.log_index == index)
    }

    /// The entry with that operation, which is after the entry `after` and at most `through`. The error is the entry to read next: a
    /// bisection by the entries that were read so far.
    pub(super) fn search(
        &self,
        operation: OperationIndex,
        mut after: LogIndex,
        mut through: LogIndex,
    ) -> Result<&LogEntry, LogIndex> {
        for entry in &self.entries {
            if entry.operation_index < operation {
                after = after.max(entry.log_index);
            } else if entry.operation_index - entry.operation_count() < operation {
                return Ok(entry);
            } else {
                through = through.min(entry.log_index - 1);
            }
        }
        Err(after + through.since(after).div_ceil(2))
    }

    /// Removes the entries for one message if they begin with this entry, and otherwise drops all. A read is limited by the bytes on disk,
    /// where the operations of a submission take much less space than in a message.
    pub(super) fn take_from(&mut self, first: LogIndex) -> Option<Vec<LogEntry>> {
        if self.entries.first().is_none_or(|entry| entry.log_index != first) {
            self.entries.clear();
            return None;
        }
        let mut bytes = 0;
        let fitting = self.entries.iter().take_while(|entry| {
            bytes += entry.weight();
            bytes <= BATCH_BYTES_MAX
        });
        let count = fitting.count().max(1);
        Some(self.entries.drain(..count).collect())
    }
}

#[cfg(test)]
mod tests {
    use raftlog_application::entry::Payload;
    use raftlog_application::replicated_state::ReplicatedState;
    use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
    use raftlog_model::ids::Term;
    use raftlog_model::submission::{Submission, SubmissionOperations};
    use raftlog_time::UnixMicros;

    use super::*;

    #[test]
    fn submissions_that_are_small_on_disk_take_several_messages() {
        let operations =
            SubmissionOperations::new(&vec![(EncodedSubjectAndHeaders::default(), "x".into()); 1_024])
                .unwrap();
        let submitter = SubmitterIdentity::new("c".repeat(400).into()).unwrap();
        let payload = Payload::Submission(Submission::new(operations, submitter, UnixMicros(1)));
        let entry = |at| ReplicatedState::default().next_entry(LogIndex(at), Term(1), payload.clone());
        let mut read_back = ReadBack::default();
        read_back.finish((1..=5).map(entry).collect());
        let counts =
            [1, 3, 5, 6].map(|first| read_back.take_from(LogIndex(first)).map(|entries| entries.len()));
        assert_eq!(counts, [Some(2), Some(2), Some(1), None]);
    }
}
