//! The leader's table of subjects: the last operation of each subject among the operations above a floor. It decides conditions without
//! a read from disk.
//!
//! A table belongs to one term of one leader. A leader never truncates its log, so the table cannot refer to a truncated operation.
//!
//! The table also has the cutoffs of the `$expire` operations that it has covered. Any other cutoff is below the floor, so it matters only
//! to conditions that need a lookup, whose response has it.

use std::collections::HashMap;

use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::expiry::{EXPIRE_SUBJECT, ExpiryCutoffs, ExpiryRecord};
use raftlog_model::ids::OperationIndex;
use xxhash_rust::xxh3::xxh3_128;

use crate::consensus::ReplicaLog;
use crate::entry::LogEntry;

/// Subjects are kept as hashes, so that their length does not matter. A collision would make a condition fail, never hold.
type SubjectTableGeneration = HashMap<[u8; 16], OperationIndex>;

/// The table has an older and a newer generation, and each gets an equal share of the limit.
const GENERATIONS: usize = 2;

/// Two generations of subjects. The older is dropped as a whole, so that eviction needs no order among subjects.
#[derive(Debug)]
pub(crate) struct SubjectLastIndexCache {
    /// The table covers every operation above this index. It is committed, so that the replicator can search through it.
    floor: OperationIndex,
    /// The subjects of the operations above `floor`, up to `middle`.
    older: SubjectTableGeneration,
    middle: OperationIndex,
    /// The subjects of the operations above `middle`.
    newer: SubjectTableGeneration,
    cutoffs: ExpiryCutoffs,
    /// The last `$expire` operation that has raised `cutoffs`, or 0.
    last_expiry: OperationIndex,
}

impl SubjectLastIndexCache {
    /// The table of the entries in memory, which include all uncommitted entries.
    pub(crate) fn of(log: &ReplicaLog) -> Self {
        let mut entries = log.recent().peekable();
        let first = entries.peek();
        let floor = first.map_or(log.replicated_state().operation_index, |first| {
            first.operation_index - first.operation_count()
        });
        let mut table = Self {
            floor,
            older: SubjectTableGeneration::new(),
            middle: floor,
            newer: SubjectTableGeneration::new(),
            cutoffs: ExpiryCutoffs::new(),
            last_expiry: OperationIndex(0),
        };
        entries.for_each(|entry| table.record(entry));
        table
    }

    pub(crate) fn floor(&self) -> OperationIndex {
        self.floor
    }

    pub(crate) fn cutoffs(&self) -> &ExpiryCutoffs {
        &self.cutoffs
    }

    pub(crate) fn last_expiry(&self) -> OperationIndex {
        self.last_expiry
    }

    /// Number of subjects. A subject that is in both generations counts twice.
    pub(crate) fn len(&self) -> usize {
        self.older.len() + self.newer.len()
    }

    /// Takes the next entry of the log.
    pub(crate) fn record(&mut self, entry: &LogEntry) {
        let Some(submission) = entry.payload.submission() else {
            return;
        };
        let before = entry.operation_index - entry.operation_count();
        for ((envelope, data), number) in submission.operations.parts().zip(1..) {
            let subject = EncodedSubjectAndHeaders::subject_of(envelope);
            if subject == EXPIRE_SUBJECT.as_bytes()
                && let Some(record) = ExpiryRecord::decode(before + number, data)
                && self.cutoffs.merge(&record.cutoffs)
            {
                self.last_expiry = before + number;
            }
            if !subject.is_empty() {
                self.newer.insert(key(subject), before + number);
            }
        }
    }

    /// The last operation with that subject, if that is above the floor.
    pub(crate) fn last(&self, subject: &str) -> Option<OperationIndex> {
        let key = key(subject.as_bytes());
        self.newer.get(&key).or_else(|| self.older.get(&key)).copied()
    }

    /// Drops the older generation once the newer has half of `subjects_max`. It waits until the older is committed; the limit on
    /// uncommitted entries bounds the table meanwhile.
    pub(crate) fn evict(&mut self, log: &ReplicaLog, subjects_max: usize) {
        if self.newer.len() * GENERATIONS >= subjects_max && self.middle <= log.committed_operations() {
            self.floor = std::mem::replace(&mut self.middle, log.replicated_state().operation_index);
            std::mem::swap(&mut self.older, &mut self.newer);
            self.newer.clear();
        }
    }
}

fn key(subject: &[u8]) -> [u8; 16] {
    xxh3_128(subject).to_le_bytes()
}
