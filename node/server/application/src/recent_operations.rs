//! The subjects and tags of a leader's latest operations, uncommitted ones included. It compares them with the filters of conditions.
//!
//! The entries in memory would not do: large operations push them out faster than a replicator responds, and a condition would wait for ever.

use std::ops::Range;

use raftlog_model::attributes::{EncodedSubjectAndHeaders, Tags};
use raftlog_model::ids::OperationIndex;

use crate::consensus::ReplicaLog;
use crate::entry::LogEntry;

/// A generation is full at this size, or at the number of operations that [`RecentOperations::evict`] is given.
const GENERATION_BYTES_MAX: usize = 8 << 20;

/// An operation that has a subject or a tag.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecentOperation<'a> {
    pub(crate) index: OperationIndex,
    pub(crate) subject: &'a [u8],
    pub(crate) tags: Tags<'a>,
}

/// Two generations of operations, as in the [table of subjects](crate::subjects).
#[derive(Debug)]
pub(crate) struct RecentOperations {
    /// It has every operation above this index, which is committed.
    floor: OperationIndex,
    older: RecentGeneration,
    middle: OperationIndex,
    newer: RecentGeneration,
}

#[derive(Debug, Default)]
struct RecentGeneration {
    /// Each with the places of its subject and its tags in `texts`.
    operations: Vec<(OperationIndex, Range<u32>, Range<u32>)>,
    texts: Vec<u8>,
}

impl RecentGeneration {
    fn add_text(&mut self, text: &[u8]) -> Range<u32> {
        let end = |texts: &[u8]| u32::try_from(texts.len()).expect("uncommitted entries are bounded");
        let start = end(&self.texts);
        self.texts.extend_from_slice(text);
        start..end(&self.texts)
    }

    fn after(&self, after: OperationIndex) -> impl Iterator<Item = RecentOperation<'_>> {
        let text = |place: &Range<u32>| &self.texts[place.start as usize..place.end as usize];
        let from = self.operations.partition_point(|(index, ..)| *index <= after);
        self.operations[from..]
            .iter()
            .map(move |(index, subject, tags)| RecentOperation {
                index: *index,
                subject: text(subject),
                tags: Tags::from_stored(text(tags)),
            })
    }
}

impl RecentOperations {
    /// Begins with the entries in memory.
    pub(crate) fn of(log: &ReplicaLog) -> Self {
        let floor = crate::subjects::before_recent_entries(log);
        let mut recent = Self {
            floor,
            older: RecentGeneration::default(),
            middle: floor,
            newer: RecentGeneration::default(),
        };
        log.recent().for_each(|entry| recent.record(entry));
        recent
    }

    pub(crate) fn floor(&self) -> OperationIndex {
        self.floor
    }

    /// Takes the next entry of the log.
    pub(crate) fn record(&mut self, entry: &LogEntry) {
        let Some(submission) = entry.payload.submission() else {
            return;
        };
        let before = entry.operation_index - entry.operation_count();
        for ((envelope, _), number) in submission.operations.parts().zip(1..) {
            let subject = self
                .newer
                .add_text(EncodedSubjectAndHeaders::subject_of(envelope));
            let tags = self
                .newer
                .add_text(EncodedSubjectAndHeaders::tags_of(envelope).as_bytes());
            if !subject.is_empty() || !tags.is_empty() {
                self.newer.operations.push((before + number, subject, tags));
            }
        }
    }

    /// The operations above an index, in order.
    pub(crate) fn after(&self, index: OperationIndex) -> impl Iterator<Item = RecentOperation<'_>> {
        self.older.after(index).chain(self.newer.after(index))
    }

    /// Drops the older generation once the newer is full, and the older is committed.
    pub(crate) fn evict(&mut self, log: &ReplicaLog, operations_max: usize) {
        let is_full =
            self.newer.operations.len() >= operations_max || self.newer.texts.len() >= GENERATION_BYTES_MAX;
        if is_full && self.middle <= log.committed_operations() {
            self.floor = std::mem::replace(&mut self.middle, log.replicated_state().operation_index);
            std::mem::swap(&mut self.older, &mut self.newer);
            self.newer.operations.clear();
            self.newer.texts.clear();
        }
    }
}
