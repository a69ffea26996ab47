//! The leader's table of subjects: the last operation of each subject and each tag among the operations above a floor. It decides
//! conditions without a read from disk.
//!
//! A table belongs to one term of one leader. A leader never truncates its log, so the table cannot refer to a truncated operation.
//!
//! The table also has the cutoffs of the `$expire` operations that it has covered. Any other cutoff is below the floor, so it matters only
//! to conditions that need a lookup, whose response has it.

use std::collections::HashMap;

use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationFilter, Tags};
use raftlog_model::expiry::{EXPIRE_SUBJECT, ExpiryCutoffs, ExpiryRecord};
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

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
        let floor = before_recent_entries(log);
        let mut table = Self {
            floor,
            older: SubjectTableGeneration::new(),
            middle: floor,
            newer: SubjectTableGeneration::new(),
            cutoffs: ExpiryCutoffs::new(),
            last_expiry: OperationIndex(0),
        };
        log.recent().for_each(|entry| table.record(entry));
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

    /// Number of subjects and tags. One that is in both generations counts twice.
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
            let tags = EncodedSubjectAndHeaders::tags_of(envelope);
            plant!(TableLacksTagsWithoutSubject if subject.is_empty(), continue);
            for tag in tags.keys() {
                self.newer.insert(tag_key(tag), before + number);
            }
        }
    }

    /// The last operation with that subject, if that is above the floor.
    pub(crate) fn last(&self, subject: &str) -> Option<OperationIndex> {
        self.get(key(subject.as_bytes()))
    }

    fn get(&self, key: [u8; 16]) -> Option<OperationIndex> {
        self.newer.get(&key).or_else(|| self.older.get(&key)).copied()
    }

    /// No operation after this one matches the filter: a tag of each alternative, or every subject, has not occurred since. It is at least
    /// the floor.
    pub(crate) fn last_possible_match(&self, filter: &OperationFilter) -> OperationIndex {
        let unknown = self.floor;
        plant!(ForgottenTagIsUnused, let unknown = OperationIndex(0));
        let last = |key| self.get(key).unwrap_or(unknown);
        let of_alternative = |tags: Tags<'_>| tags.keys().map(|tag| last(tag_key(tag))).min();
        let by_tags = filter
            .tags()
            .and_then(|tags| tags.alternatives().filter_map(of_alternative).max());
        plant!(OnlyFirstAlternative, let by_tags = filter.tags().and_then(|tags| tags.alternatives().find_map(of_alternative)));
        let of_patterns = filter.patterns().iter().map(|pattern| {
            if pattern.is_prefix {
                OperationIndex::MAX
            } else {
                last(key(&pattern.text))
            }
        });
        by_tags
            .into_iter()
            .chain(of_patterns.max())
            .min()
            .unwrap_or(OperationIndex::MAX)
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

/// The last operation before the entries in memory. It is committed.
pub(crate) fn before_recent_entries(log: &ReplicaLog) -> OperationIndex {
    let first = log.recent().next();
    first.map_or(log.replicated_state().operation_index, |first| {
        first.operation_index - first.operation_count()
    })
}

fn tag_key(tag: &[u8]) -> [u8; 16] {
    xxh3_128_with_seed(tag, 1).to_le_bytes()
}

fn key(subject: &[u8]) -> [u8; 16] {
    xxh3_128(subject).to_le_bytes()
}
