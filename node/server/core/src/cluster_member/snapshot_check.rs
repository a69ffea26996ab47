//! Compares snapshots with the log. A snapshot may come from a corrupt member, and the entry that it ends with may have left memory here,
//! or may arrive later. So before the log is compacted up to a snapshot, that entry is read from disk and compared.

use raftlog_application::RaftReplica;
use raftlog_application::entry::LogEntry;
use raftlog_model::ids::LogIndex;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::message::LogPosition;
use raftlog_storage::snapshots::SnapshotStore;

use crate::recovery::REPLACE_MEMBER_ADVICE;
use crate::snapshot::contents;

#[derive(Debug, Default)]
pub(super) struct SnapshotConsistencyCheck {
    /// Snapshots up to this entry agree with the log.
    checked_through: LogIndex,
    is_reading: bool,
    contradiction: Option<String>,
}

impl SnapshotConsistencyCheck {
    pub(super) fn checked_through(&self) -> LogIndex {
        self.checked_through
    }

    /// How a snapshot contradicts the log. The node must stop.
    pub(super) fn contradiction(&self) -> Option<&str> {
        self.contradiction.as_deref()
    }

    /// The end of the next snapshot to compare. The caller reads that entry and passes it to [`SnapshotConsistencyCheck::finish`].
    pub(super) fn begin(
        &mut self,
        raft: &RaftReplica,
        snapshots: &SnapshotStore,
    ) -> Option<LastCompactedEntryInfo> {
        if self.is_reading {
            return None;
        }
        let held = raft.commit().min(raft.persisted_index());
        let checked = raft.log().base().position.index.max(self.checked_through);
        let is_next = |base: &LastCompactedEntryInfo| (checked + 1..=held).contains(&base.position.index);
        let next = snapshots.manifests().flat_map(contents::base).find(is_next)?;
        self.is_reading = true;
        Some(next)
    }

    /// Compares the end of a snapshot with the entry on disk. There is no entry if the log was compacted beyond it meanwhile.
    pub(super) fn finish(&mut self, snapshot: LastCompactedEntryInfo, entry: Option<&LogEntry>) {
        self.is_reading = false;
        let Some(entry) = entry else { return };
        let LastCompactedEntryInfo {
            position: LogPosition { index, term },
            operation_index,
            running_hash,
        } = snapshot;
        if (entry.term, entry.operation_index, entry.running_hash) == (term, operation_index, running_hash) {
            self.checked_through = index;
            return;
        }
        self.contradiction = Some(format!(
            "the snapshot up to entry {index} contradicts the log: the snapshot has term {term}, operation {operation_index} \
             and running hash {running_hash:016x} there, the log has term {}, operation {} and running hash {:016x}: the \
             snapshot or the log is corrupt; {REPLACE_MEMBER_ADVICE}",
            entry.term, entry.operation_index, entry.running_hash
        ));
    }
}
