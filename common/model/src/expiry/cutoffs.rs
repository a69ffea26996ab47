//! The cutoffs, which say which operations have expired.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::prefixes_overlap;
use crate::ids::OperationIndex;

/// A leader gives no further prefix a cutoff once there are this many.
pub const CUTOFFS_MAX: usize = 256;

/// For each prefix, the index of its last expired operation. A cutoff never decreases. Where prefixes overlap, the higher cutoff counts.
/// The methods return index 0 for "no cutoff".
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, u64>")]
pub struct ExpiryCutoffs(BTreeMap<String, u64>);

impl ExpiryCutoffs {
    /// No cutoffs.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Whether nothing has expired.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of prefixes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The prefixes in ascending order, with their cutoffs.
    pub fn iter(&self) -> impl Iterator<Item = (&str, OperationIndex)> {
        self.0
            .iter()
            .map(|(prefix, cutoff)| (prefix.as_str(), OperationIndex(*cutoff)))
    }

    /// The cutoff of exactly this prefix.
    pub fn get(&self, prefix: &str) -> OperationIndex {
        OperationIndex(self.0.get(prefix).copied().unwrap_or(0))
    }

    /// The index through which the operations of this subject have expired. For a prefix, that holds for all of its subjects.
    pub fn of_subject(&self, subject: &str) -> OperationIndex {
        let cutoffs = self.matching(subject).map(|(_, cutoff)| cutoff);
        cutoffs.max().unwrap_or(OperationIndex(0))
    }

    /// The prefixes of this subject that have a cutoff, the longest first.
    pub fn matching<'a>(&'a self, subject: &str) -> impl Iterator<Item = (&'a str, OperationIndex)> {
        let earlier = self
            .0
            .range::<str, _>((Bound::Unbounded, Bound::Included(subject)));
        let candidates = earlier
            .rev()
            .take_while(move |(prefix, _)| prefix.bytes().next() == subject.bytes().next());
        let matching = candidates.filter(move |(prefix, _)| subject.starts_with(prefix.as_str()));
        matching.map(|(prefix, cutoff)| (prefix.as_str(), OperationIndex(*cutoff)))
    }

    /// Whether this operation has expired.
    pub fn has_expired(&self, index: OperationIndex, subject: &str) -> bool {
        index <= self.of_subject(subject)
    }

    /// The highest cutoff of any subject that begins with `prefix`.
    pub fn highest_overlapping(&self, prefix: &str) -> OperationIndex {
        let overlapping = self.iter().filter(|(own, _)| prefixes_overlap(own, prefix));
        overlapping
            .map(|(_, cutoff)| cutoff)
            .max()
            .unwrap_or(OperationIndex(0))
    }

    /// The highest cutoff.
    pub fn highest(&self) -> OperationIndex {
        self.highest_overlapping("")
    }

    /// Raises the cutoff of a prefix, and returns whether it was lower. The empty prefix never gets a cutoff.
    pub fn raise(&mut self, prefix: &str, cutoff: OperationIndex) -> bool {
        let is_higher = !prefix.is_empty() && cutoff > self.get(prefix);
        if is_higher {
            self.0.insert(prefix.to_owned(), cutoff.0);
        }
        is_higher
    }

    /// Takes the maximum for each prefix, and returns whether any cutoff has risen.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut has_risen = false;
        for (prefix, cutoff) in other.iter() {
            has_risen |= self.raise(prefix, cutoff);
        }
        has_risen
    }

    /// The cutoffs as far as they concern the operations up to `last`.
    #[must_use]
    pub fn limited_to(&self, last: OperationIndex) -> Self {
        self.iter()
            .map(|(prefix, cutoff)| (prefix, cutoff.min(last)))
            .collect()
    }

    /// Whether [`Self::merge`] would change nothing.
    pub fn includes(&self, other: &Self) -> bool {
        other.iter().all(|(prefix, cutoff)| cutoff <= self.get(prefix))
    }

    /// The form in files and messages: a JSON object, or no bytes if there are no cutoffs.
    pub fn encode(&self) -> Vec<u8> {
        if self.is_empty() {
            return Vec::new();
        }
        serde_json::to_vec(self).expect("it has only texts and numbers")
    }

    /// Reverses [`Self::encode`]; `None` for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::new());
        }
        serde_json::from_slice(bytes).ok()
    }
}

impl<P: AsRef<str>> FromIterator<(P, OperationIndex)> for ExpiryCutoffs {
    fn from_iter<I: IntoIterator<Item = (P, OperationIndex)>>(pairs: I) -> Self {
        let mut cutoffs = Self::new();
        for (prefix, cutoff) in pairs {
            cutoffs.raise(prefix.as_ref(), cutoff);
        }
        cutoffs
    }
}

impl From<BTreeMap<String, u64>> for ExpiryCutoffs {
    fn from(pairs: BTreeMap<String, u64>) -> Self {
        pairs
            .into_iter()
            .map(|(prefix, cutoff)| (prefix, OperationIndex(cutoff)))
            .collect()
    }
}
