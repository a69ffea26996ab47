//! The subjects and tags of consecutive operations, in memory. A full table is written to a file. If too many already wait for that, it is
//! discarded, and the gap is filled from the log later.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::{Bound, ControlFlow};

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::schedule::{ScheduleCursor, ScheduleKey};
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_time::UnixMicros;

use super::format::{BloomFilter, IndexFileWriter};
use super::page::{LatestSubjectOperation, SubjectListPage};
use super::range::SubjectMatchVisitor;
use super::schedule_keys::{IndexedScheduleSetting, PendingScheduleCandidate, encode_cursor};
use super::tag_table::TagMemtable;
use raftlog_model::attributes::SubjectPattern;

/// The memory for a subject, without its text.
const SUBJECT_BYTES: usize = 136;
/// The memory for a further operation of a subject, in a list that is half full.
const INDEX_BYTES: usize = 16;
/// The memory for a second key, without its bytes.
const SECOND_KEY_BYTES: usize = 64;
/// The filter of a table is for this many subjects, which fill a table of the default size. It takes 90 KiB.
const FILTER_SUBJECTS: u64 = 60_000;
/// The index skips operations that are known to have no subject. Their size is unknown, but a restart may have to read them, so each
/// counts as this many bytes of the log.
const SKIPPED_BYTES: u64 = 64;

/// A table is full as soon as it reaches one of these sizes.
#[derive(Debug, Clone, Copy)]
pub struct MemtableLimits {
    /// The size of the table in memory.
    pub bytes: usize,
    /// The size of its operations in the log. After a restart, they are read again.
    pub log_bytes: u64,
}

impl Default for MemtableLimits {
    fn default() -> Self {
        Self {
            bytes: 8 << 20,
            log_bytes: 32 << 20,
        }
    }
}

/// Has the subjects of all operations from `first` to `last`.
#[derive(Debug)]
pub(super) struct SubjectMemtable {
    pub(super) first: OperationIndex,
    /// Before `first` while the table has no operation.
    pub(super) last: OperationPosition,
    subjects: BTreeMap<Box<[u8]>, SubjectPostingList>,
    /// Most searches are for a subject that a table lacks. This answers them without a walk through `subjects`.
    filter: Option<BloomFilter>,
    pub(super) tags: TagMemtable,
    /// The second keys of the settings of schedules.
    settings: BTreeMap<Box<[u8]>, OperationIndex>,
    /// The second key of the last operation with a cursor. It is below those of settings.
    cursor: Option<(Box<[u8]>, OperationIndex)>,
    bytes: usize,
    log_bytes: u64,
}

/// The operations of a subject.
#[derive(Debug)]
struct SubjectPostingList {
    /// They ascend, and there is at least one.
    indexes: Vec<OperationIndex>,
    last_time: UnixMicros,
}

impl SubjectPostingList {
    fn at(&self, position: usize) -> LatestSubjectOperation {
        LatestSubjectOperation {
            index: self.indexes[position],
            time: (position + 1 == self.indexes.len()).then_some(self.last_time),
        }
    }
}

impl SubjectMemtable {
    pub(super) fn after(last: OperationPosition) -> Self {
        Self {
            first: last.index.saturating_add(1),
            last,
            subjects: BTreeMap::new(),
            filter: None,
            tags: TagMemtable::default(),
            settings: BTreeMap::new(),
            cursor: None,
            bytes: 0,
            log_bytes: 0,
        }
    }

    /// Adds a later operation. Those that it skips must have neither a subject nor a tag.
    pub(super) fn add(&mut self, operation: &LogOperation) {
        assert!(operation.index > self.last.index, "operations are added in order");
        let skipped = operation
            .first_index()
            .since(self.last.index + 1)
            .saturating_mul(SKIPPED_BYTES);
        let log_bytes = skipped.saturating_add(operation.weight() as u64);
        self.log_bytes = self.log_bytes.saturating_add(log_bytes);
        self.last = operation.position();
        let subject = operation.subject().as_bytes();
        let tags = operation.tags();
        if !tags.is_empty() {
            self.bytes += self.tags.add(operation.index, subject, tags);
        }
        let Some(attributes) = operation.attributes.as_ref().filter(|_| !subject.is_empty()) else {
            return;
        };
        if self.may_have(subject)
            && let Some(operations) = self.subjects.get_mut(subject)
        {
            operations.indexes.push(operation.index);
            operations.last_time = attributes.time;
            self.bytes += INDEX_BYTES;
        } else {
            let operations = SubjectPostingList {
                indexes: vec![operation.index],
                last_time: attributes.time,
            };
            self.subjects.insert(subject.into(), operations);
            self.filter
                .get_or_insert_with(|| BloomFilter::new(FILTER_SUBJECTS))
                .add(subject);
            self.bytes += SUBJECT_BYTES + subject.len();
        }
        if subject.starts_with(b"$") {
            self.add_second_key(operation, subject);
        }
    }

    fn may_have(&self, subject: &[u8]) -> bool {
        self.filter
            .as_ref()
            .is_some_and(|filter| filter.may_have(subject))
    }

    fn add_second_key(&mut self, operation: &LogOperation, subject: &[u8]) {
        if let Some(key) = ScheduleKey::of(operation) {
            let weight = operation.weight();
            let encoded = IndexedScheduleSetting { key, weight, subject }.encode();
            self.bytes += SECOND_KEY_BYTES + encoded.len();
            self.settings.insert(encoded, operation.index);
        } else if let Some(cursor) = ScheduleCursor::of(operation) {
            self.cursor = Some((encode_cursor(cursor), operation.index));
        }
    }

    pub(super) fn has_settings(&self) -> bool {
        !self.settings.is_empty()
    }

    fn second_keys_from<'a>(&'a self, start: &'a [u8]) -> impl Iterator<Item = (&'a [u8], OperationIndex)> {
        let cursor = self.cursor.iter().map(|(key, index)| (&**key, *index));
        let settings = self
            .settings
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        cursor
            .filter(move |(key, _)| *key >= start)
            .chain(settings.map(|(key, index)| (&**key, *index)))
    }

    /// Goes through the second keys in ascending order, from `start` until the visitor breaks.
    pub(super) fn visit_second_keys(&self, start: &[u8], visit: &mut impl FnMut(&[u8]) -> ControlFlow<()>) {
        for (key, _) in self.second_keys_from(start) {
            if visit(key).is_break() {
                return;
            }
        }
    }

    /// Marks the candidates whose subject has a later operation here.
    pub(super) fn mark_superseded(&self, candidates: &mut [PendingScheduleCandidate]) {
        for candidate in candidates {
            let operations = self.subjects.get(&candidate.subject);
            if let Some(last) = operations.and_then(|operations| operations.indexes.last()) {
                candidate.compare_with(*last);
            }
        }
    }

    pub(super) fn is_full(&self, limits: MemtableLimits) -> bool {
        self.bytes >= limits.bytes || self.log_bytes >= limits.log_bytes
    }

    /// The memory that it takes, which is more than its file will.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it has a subject or a tag.
    pub(super) fn has_subjects(&self) -> bool {
        self.subjects() > 0
    }

    /// The number of different subjects and tags.
    pub(super) fn subjects(&self) -> u64 {
        (self.subjects.len() + self.tags.len()) as u64
    }

    /// Adds its keys to a file. Only the last operation of each subject has its time.
    pub(super) fn write_to(&self, writer: &mut IndexFileWriter<impl Write>) -> io::Result<()> {
        for (subject, operations) in &self.subjects {
            for position in 0..operations.indexes.len() {
                let entry = operations.at(position);
                writer.add(subject, entry.index, entry.time)?;
            }
        }
        let mut key = Vec::new();
        for entry in self.tags.entries() {
            entry.encode(&mut key);
            writer.add(&key, entry.index, None)?;
        }
        self.second_keys_from(&[])
            .try_for_each(|(key, index)| writer.add(key, index, None))
    }

    pub(super) fn list(&self, page: &mut SubjectListPage) {
        let from = (Bound::Included(page.start()), Bound::Unbounded);
        for (subject, operations) in self.subjects.range::<[u8], _>(from) {
            if page.begins_after(subject) {
                continue;
            }
            if page.ends_before(subject) {
                return;
            }
            let count = operations
                .indexes
                .partition_point(|index| index <= page.operations.end());
            if let Some(position) = count.checked_sub(1) {
                page.offer(subject, operations.at(position));
            }
        }
    }

    pub(super) fn search(&self, pattern: &SubjectPattern, visitor: &mut impl SubjectMatchVisitor) {
        if !pattern.is_prefix && !self.may_have(&pattern.text) {
            return;
        }
        let from = (Bound::Included(&*pattern.text), Bound::Unbounded);
        for (subject, operations) in self.subjects.range::<[u8], _>(from) {
            if !pattern.matches(subject) || !visitor.wants(self.first, self.last.index) {
                return;
            }
            let cutoff = visitor.cutoff_of(subject);
            let expired = operations.indexes.partition_point(|index| *index <= cutoff);
            visitor.offer(subject, &operations.indexes[expired..]);
        }
    }
}
