//! The latest `$expire` operations in a node's log, for a replicator that a full disk keeps from receiving them.
//!
//! Snapshots need no record. A node has a snapshot only of operations that its replicator has stored.

use std::collections::VecDeque;

use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::expiry::{EXPIRE_SUBJECT, ExpiryRecord};
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_time::UnixMicros;

use crate::entry::LogEntry;

/// The last committed record since the snapshot with which the log began, and the uncommitted records.
#[derive(Debug, Default)]
pub struct RecentExpiryRecords {
    snapshot: OperationIndex,
    committed: Option<LoggedExpiryRecord>,
    uncommitted: VecDeque<LoggedExpiryRecord>,
}

#[derive(Debug)]
struct LoggedExpiryRecord {
    entry: LogIndex,
    operation: OperationIndex,
    record: ExpiryRecord,
}

impl RecentExpiryRecords {
    pub(crate) fn after(snapshot: OperationIndex) -> Self {
        Self {
            snapshot,
            ..Self::default()
        }
    }

    /// The last committed record, if that is after this operation. Each of its rules has the time of its announcement.
    pub fn committed_after(&self, index: OperationIndex) -> Option<&ExpiryRecord> {
        let last = self.committed.as_ref()?;
        (last.operation > index).then_some(&last.record)
    }

    /// The lowest index for which [`Self::committed_after`] cannot miss the last record.
    pub fn known_after(&self) -> OperationIndex {
        if self.committed.is_some() {
            OperationIndex(0)
        } else {
            self.snapshot
        }
    }

    pub(crate) fn apply(&mut self, entry: &LogEntry, time: UnixMicros) {
        if let Some(submission) = entry.payload.submission()
            && let Some((envelope, data)) = submission.operations.parts().next()
            && EncodedSubjectAndHeaders::subject_of(envelope) == EXPIRE_SUBJECT.as_bytes()
        {
            // A tombstone counts as an empty record, as in the replicator's search.
            let record = ExpiryRecord::decode(entry.operation_index, data).unwrap_or_default();
            self.uncommitted.push_back(LoggedExpiryRecord {
                entry: entry.log_index,
                operation: entry.operation_index,
                record: record.appended_at(time.0),
            });
        }
    }

    pub(crate) fn truncate_after(&mut self, last: OperationIndex) {
        self.uncommitted.retain(|logged| logged.operation <= last);
    }

    pub(crate) fn commit(&mut self, through: LogIndex) {
        while let Some(logged) = self.uncommitted.pop_front_if(|logged| logged.entry <= through) {
            self.committed = Some(logged);
        }
    }
}
