//! The nodes of the tree.

use std::ops::{Range, RangeInclusive};

use prost::encoding::{decode_varint, encode_varint};
use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

use super::times::BTreeLeafTimestamps;
use super::{IndexBlockExtent, IndexFileReadError};
use crate::subjects::schedule_keys::KEY_BYTES_MAX;
use raftlog_model::attributes::SubjectPattern;

/// A node is full once it, or its block of times, reaches this size.
const FULL_BYTES: usize = 4 << 10;
/// No node is longer, because no entry is as long as a full node.
pub(super) const NODE_BYTES_MAX: u64 = 2 * FULL_BYTES as u64;

/// No block of times is longer: a varint has at most 10 bytes.
pub(super) const TIMES_BYTES_MAX: usize = FULL_BYTES + 10;

const INVALID: IndexFileReadError = IndexFileReadError::Invalid("node");

/// A node, as its parent describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BTreeChildRef {
    pub(super) lowest: OperationIndex,
    pub(super) highest: OperationIndex,
    pub(super) at: IndexBlockExtent,
}

/// A node that is being written.
#[derive(Debug, Default)]
pub(super) struct BTreeNodeBuilder {
    pub(super) bytes: Vec<u8>,
    /// Empty unless it is a leaf.
    pub(super) times: BTreeLeafTimestamps,
    /// The subject of the last entry.
    pub(super) subject: Vec<u8>,
    /// The lowest and the highest index; `None` while there is no entry.
    pub(super) indexes: Option<(OperationIndex, OperationIndex)>,
}

impl BTreeNodeBuilder {
    pub(super) fn add_operation(&mut self, subject: &[u8], index: OperationIndex, time: Option<UnixMicros>) {
        self.add(subject, index..=index, &[index.0]);
        self.times.add(time);
    }

    pub(super) fn add_child(&mut self, subject: &[u8], BTreeChildRef { lowest, highest, at }: BTreeChildRef) {
        let numbers = [lowest.0, highest.0, at.offset, at.length];
        self.add(subject, lowest..=highest, &numbers);
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len().max(self.times.bytes.len()) >= FULL_BYTES
    }

    fn add(&mut self, subject: &[u8], indexes: RangeInclusive<OperationIndex>, numbers: &[u64]) {
        let shared = shared_length(&self.subject, subject);
        let rest = &subject[shared..];
        encode_varint(shared as u64, &mut self.bytes);
        encode_varint(rest.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(rest);
        for number in numbers {
            encode_varint(*number, &mut self.bytes);
        }
        self.subject.truncate(shared);
        self.subject.extend_from_slice(rest);
        let (lowest, highest) = indexes.into_inner();
        let before = self.indexes.unwrap_or((lowest, highest));
        self.indexes = Some((before.0.min(lowest), before.1.max(highest)));
    }
}

/// A node that is being read.
#[derive(Debug)]
pub(super) struct BTreeNodeReader {
    bytes: Vec<u8>,
    /// The number of bytes that were read.
    consumed: usize,
    /// The subject of the entry that was read last.
    pub(super) subject: Vec<u8>,
}

impl BTreeNodeReader {
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            consumed: 0,
            subject: Vec::new(),
        }
    }

    /// Passes the first entries of a leaf, as far as they are below a key. This is faster than reading them, because an entry
    /// that shares more with the previous one than that shares with the key is below the key too.
    pub(super) fn skip_below(&mut self, key: &[u8]) -> Result<(), IndexFileReadError> {
        assert_eq!(self.consumed, 0, "no entry was read");
        // The number of bytes that the last passed entry shares with the key.
        let mut matched = 0;
        let mut rest = &self.bytes[..];
        while !rest.is_empty() {
            let (shared, text, _) = take_entry::<1>(&mut rest)?;
            if shared <= matched {
                let wanted = &key[shared..];
                let same = shared_length(text, wanted);
                if text.get(same) >= wanted.get(same) {
                    break;
                }
                matched = shared + same;
            }
            self.consumed = self.bytes.len() - rest.len();
        }
        // The next entry needs no more of the previous one.
        self.subject.extend_from_slice(&key[..matched]);
        Ok(())
    }

    /// The next entry of a leaf.
    pub(super) fn next_operation(&mut self) -> Result<Option<OperationIndex>, IndexFileReadError> {
        Ok(self.next_entry()?.map(|[index]| OperationIndex(index)))
    }

    /// The next entry of any other node.
    pub(super) fn next_child(&mut self) -> Result<Option<BTreeChildRef>, IndexFileReadError> {
        Ok(self
            .next_entry()?
            .map(|[lowest, highest, offset, length]| BTreeChildRef {
                lowest: OperationIndex(lowest),
                highest: OperationIndex(highest),
                at: IndexBlockExtent { offset, length },
            }))
    }

    fn next_entry<const N: usize>(&mut self) -> Result<Option<[u64; N]>, IndexFileReadError> {
        let mut rest = &self.bytes[self.consumed..];
        if rest.is_empty() {
            return Ok(None);
        }
        let (shared, text, numbers) = take_entry(&mut rest)?;
        if shared > self.subject.len() || shared + text.len() > KEY_BYTES_MAX {
            return Err(INVALID);
        }
        self.subject.truncate(shared);
        self.subject.extend_from_slice(text);
        self.consumed = self.bytes.len() - rest.len();
        Ok(Some(numbers))
    }
}

/// A node above the leaves, decoded for a binary search.
#[derive(Debug, Default)]
pub(super) struct BTreeInnerNode {
    subjects: Vec<u8>,
    /// Each child, after the place of its last subject in `subjects`.
    children: Vec<(Range<usize>, BTreeChildRef)>,
    /// The number of bytes with which all these subjects begin.
    shared: usize,
    /// The [`abbreviation`] of each. A search among them touches far less memory.
    abbreviations: Vec<u32>,
}

impl BTreeInnerNode {
    pub(super) fn decode(mut reader: BTreeNodeReader) -> Result<Self, IndexFileReadError> {
        let mut node = Self::default();
        while let Some(child) = reader.next_child()? {
            let start = node.subjects.len();
            node.subjects.extend_from_slice(&reader.subject);
            node.children.push((start..node.subjects.len(), child));
        }
        let subject = |(place, _): &(Range<usize>, _)| &node.subjects[place.clone()];
        let [first, last] =
            [node.children.first(), node.children.last()].map(|child| child.map_or(&[][..], subject));
        node.shared = shared_length(first, last);
        node.abbreviations = node
            .children
            .iter()
            .map(|child| abbreviation(subject(child), node.shared))
            .collect();
        node.subjects.shrink_to_fit();
        node.children.shrink_to_fit();
        Ok(node)
    }

    /// The memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        self.subjects.len() + size_of_val(&self.children[..]) + size_of_val(&self.abbreviations[..])
    }

    /// The number of children that end before a key.
    fn children_before(&self, key: &[u8]) -> usize {
        let mut undecided = 0..self.children.len();
        if key.starts_with(&self.subjects[..self.shared]) {
            let own = abbreviation(key, self.shared);
            let start = self.abbreviations.partition_point(|other| *other < own);
            undecided = start..start + self.abbreviations[start..].partition_point(|other| *other == own);
        }
        undecided.start
            + self.children[undecided].partition_point(|(last, _)| self.subjects[last.clone()] < *key)
    }

    /// The child in which a key belongs, and the last key of the child before it.
    pub(super) fn child_for(&self, key: &[u8]) -> Option<(BTreeChildRef, Option<&[u8]>)> {
        let at = self.children_before(key).min(self.children.len().checked_sub(1)?);
        let before = self.children[..at].last();
        Some((
            self.children[at].1,
            before.map(|(last, _)| &self.subjects[last.clone()]),
        ))
    }

    /// The children that may have a match, in ascending order.
    pub(super) fn children_for(&self, pattern: &SubjectPattern) -> Vec<BTreeChildRef> {
        let subject = |place: &Range<usize>| &self.subjects[place.clone()];
        let rest = &self.children[self.children_before(&pattern.text)..];
        let ending_in_match = rest
            .iter()
            .take_while(|(last, _)| pattern.matches(subject(last)))
            .count();
        rest.iter()
            .take(ending_in_match + 1)
            .map(|(_, child)| *child)
            .collect()
    }
}

/// The four bytes after a shared beginning, as a number. If those of two subjects differ, they are ordered as the subjects are.
fn abbreviation(subject: &[u8], shared: usize) -> u32 {
    let rest = subject.get(shared..).unwrap_or_default();
    u32::from_be_bytes(std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)))
}

/// The number of bytes with which both begin.
fn shared_length(one: &[u8], other: &[u8]) -> usize {
    one.iter()
        .zip(other)
        .take_while(|(one, other)| one == other)
        .count()
}

/// Takes an entry: the number of bytes that its subject shares with the previous one, the further bytes, and its numbers.
#[inline]
fn take_entry<'a, const N: usize>(
    from: &mut &'a [u8],
) -> Result<(usize, &'a [u8], [u64; N]), IndexFileReadError> {
    let shared = length(from)?;
    let further = length(from)?;
    let text = from.split_off(..further).ok_or(INVALID)?;
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = decode_varint(from).map_err(|_| INVALID)?;
    }
    Ok((shared, text, numbers))
}

#[inline]
fn length(from: &mut &[u8]) -> Result<usize, IndexFileReadError> {
    let length = decode_varint(from).map_err(|_| INVALID)?;
    u16::try_from(length).map(usize::from).map_err(|_| INVALID)
}
