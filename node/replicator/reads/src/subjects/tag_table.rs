//! The tags of the operations of a [table](super::table).

use std::collections::HashMap;
use std::ops::Range;

use raftlog_model::attributes::Tags;
use raftlog_model::ids::OperationIndex;
use smallvec::SmallVec;

use super::range::{LogSearchDirection, LogSearchRange};
use super::tag_keys::IndexedTag;

/// The memory for a tag, without its text, in a map that is half full.
const TAG_BYTES: usize = 96;
/// The memory for a further operation of a tag, in a list that is half full.
const POSTING_BYTES: usize = 8;
/// The memory for an operation without its subject, in a list that is half full.
const OPERATION_BYTES: usize = 48;
/// A block has this many operations, about as many as a leaf of a file.
const BLOCK_OPERATIONS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct TagMemtable {
    /// For each tag, ascending positions in `operations`.
    postings: HashMap<Box<[u8]>, SmallVec<u32, 4>>,
    /// Each with the place of its subject in `subjects`.
    operations: Vec<(OperationIndex, Range<usize>)>,
    subjects: Vec<u8>,
}

impl TagMemtable {
    /// Adds a later operation that has tags. Returns the memory that this takes.
    pub(super) fn add(&mut self, index: OperationIndex, subject: &[u8], tags: Tags<'_>) -> usize {
        let position = u32::try_from(self.operations.len()).expect("a table is bounded");
        let start = self.subjects.len();
        self.subjects.extend_from_slice(subject);
        self.operations.push((index, start..self.subjects.len()));
        let mut bytes = OPERATION_BYTES + subject.len();
        for tag in tags.keys() {
            if let Some(postings) = self.postings.get_mut(tag) {
                postings.push(position);
                bytes += POSTING_BYTES;
            } else {
                self.postings.insert(tag.into(), SmallVec::from([position]));
                bytes += TAG_BYTES + tag.len();
            }
        }
        bytes
    }

    /// The number of different tags.
    pub(super) fn len(&self) -> usize {
        self.postings.len()
    }

    pub(super) fn has(&self, tag: &[u8]) -> bool {
        self.postings.contains_key(tag)
    }

    /// In the order of their keys.
    pub(super) fn entries(&self) -> impl Iterator<Item = IndexedTag<'_>> {
        let mut tags: Vec<_> = self.postings.iter().collect();
        tags.sort_unstable_by_key(|(tag, _)| *tag);
        tags.into_iter().flat_map(move |(tag, postings)| {
            postings.iter().map(move |position| {
                let (index, subject) = self.at(*position);
                IndexedTag { tag, index, subject }
            })
        })
    }

    /// See [`SearchedPart::tag_block`](super::searched_part::SearchedPart::tag_block).
    pub(super) fn block(
        &self,
        tag: &[u8],
        range: LogSearchRange,
        mut take: impl FnMut(OperationIndex, &[u8]),
    ) -> OperationIndex {
        let postings = self.postings.get(tag).map_or(&[][..], |postings| postings);
        let from = postings.partition_point(|position| self.at(*position).0 < range.first);
        let to = postings.partition_point(|position| self.at(*position).0 <= range.last);
        let count = BLOCK_OPERATIONS.min(to - from);
        let block = match range.direction {
            LogSearchDirection::Forward => &postings[from..from + count],
            LogSearchDirection::Backward => &postings[to - count..to],
        };
        let mut furthest = 0;
        for position in block {
            let (index, subject) = self.at(*position);
            furthest = range.distance(index).max(furthest);
            take(index, subject);
        }
        range.at(if count == to - from { u64::MAX } else { furthest })
    }

    fn at(&self, position: u32) -> (OperationIndex, &[u8]) {
        let (index, subject) = &self.operations[position as usize];
        (*index, &self.subjects[subject.clone()])
    }
}
