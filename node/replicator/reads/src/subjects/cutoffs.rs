//! Compares the keys and the files of the index with the cutoffs of expiry.

use std::collections::BTreeMap;
use std::sync::Mutex;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::range::{LogSearchDirection, SubjectMatchVisitor};
use super::schedule_keys::IndexedScheduleSetting;
use super::tag_keys::IndexedTag;

/// The index through which the operations of a subject have expired. The second key of a setting or a tag counts as its subject.
pub(super) fn cutoff_of(cutoffs: &ExpiryCutoffs, subject: &[u8]) -> OperationIndex {
    if cutoffs.is_empty() {
        return OperationIndex(0);
    }
    let subject = IndexedScheduleSetting::decode(subject).map_or(subject, |setting| setting.subject);
    let subject = IndexedTag::decode(subject).map_or(subject, |tag| tag.subject);
    str::from_utf8(subject).map_or(OperationIndex(0), |subject| cutoffs.of_subject(subject))
}

/// The operations that a file has of each prefix whose cutoff has reached it.
#[derive(Debug, Default)]
pub(super) struct PrefixExtentCache(pub(super) Mutex<BTreeMap<String, IndexedPrefixExtent>>);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct IndexedPrefixExtent {
    pub(crate) operations: u64,
    /// The lowest and the highest index.
    pub(crate) ends: Option<(OperationIndex, OperationIndex)>,
}

impl SubjectMatchVisitor for IndexedPrefixExtent {
    fn direction(&self) -> LogSearchDirection {
        LogSearchDirection::Forward
    }

    fn wants(&mut self, _: OperationIndex, _: OperationIndex) -> bool {
        true
    }

    fn offer(&mut self, _: &[u8], ascending: &[OperationIndex]) {
        if let (Some(&first), Some(&last)) = (ascending.first(), ascending.last()) {
            let (lowest, highest) = self.ends.unwrap_or((first, last));
            self.ends = Some((lowest.min(first), highest.max(last)));
            self.operations += ascending.len() as u64;
        }
    }
}
