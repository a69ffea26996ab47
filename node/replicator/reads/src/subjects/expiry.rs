//! The index forgets expired operations. Searches and lists pass over them at once, merges leave them out, and a file that no merge takes
//! is rewritten alone.

use std::sync::{Arc, PoisonError};

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::SubjectIndexInner;
use super::cutoffs::{IndexedPrefixExtent, cutoff_of};
use super::files::SubjectIndexFile;
use super::format::IndexFileReadError;
use super::range::{LogSearchDirection, SubjectMatchVisitor};
use crate::disk_wait::DiskWait;
use raftlog_model::attributes::SubjectPattern;

/// A file is rewritten when all of its operations of a prefix have expired. From this size on, it is also rewritten when half of them
/// have, because merges let a file span the whole age of a rule.
const LARGE_FILE_BYTES: u64 = 256 << 10;
/// That needs an operation of the prefix for this many bytes of the file. Otherwise it would free too little.
const FILE_BYTES_PER_OPERATION: u64 = 128;

/// Keeps the expired matches of a pattern from another visitor.
pub(super) struct KeptMatchVisitor<'a, V> {
    visitor: &'a mut V,
    /// All matches up to here have expired.
    common_cutoff: OperationIndex,
    /// Present if some subjects of the pattern have a higher cutoff.
    cutoffs: Option<&'a ExpiryCutoffs>,
}

impl<'a, V> KeptMatchVisitor<'a, V> {
    pub(super) fn new(visitor: &'a mut V, pattern: &SubjectPattern, cutoffs: &'a ExpiryCutoffs) -> Self {
        let differ = pattern.is_prefix
            && cutoffs
                .iter()
                .any(|(prefix, _)| prefix.len() > pattern.text.len() && pattern.matches(prefix.as_bytes()));
        Self {
            visitor,
            common_cutoff: cutoff_of(cutoffs, &pattern.text),
            cutoffs: differ.then_some(cutoffs),
        }
    }
}

impl<V: SubjectMatchVisitor> SubjectMatchVisitor for KeptMatchVisitor<'_, V> {
    fn direction(&self) -> LogSearchDirection {
        self.visitor.direction()
    }

    fn cutoff_of(&self, subject: &[u8]) -> OperationIndex {
        self.cutoffs
            .map_or(self.common_cutoff, |cutoffs| cutoff_of(cutoffs, subject))
    }

    fn wants(&mut self, first: OperationIndex, last: OperationIndex) -> bool {
        self.common_cutoff < last && self.visitor.wants(first.max(self.common_cutoff + 1), last)
    }

    fn offer(&mut self, subject: &[u8], ascending: &[OperationIndex]) {
        self.visitor.offer(subject, ascending);
    }
}

impl SubjectIndexFile {
    fn extent_of(&self, prefix: &str) -> Result<IndexedPrefixExtent, IndexFileReadError> {
        let mut known = self.extents.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(extent) = known.get(prefix) {
            return Ok(*extent);
        }
        let mut extent = IndexedPrefixExtent::default();
        self.reader
            .search(&SubjectPattern::prefix(prefix), &mut extent, DiskWait::Allowed)?;
        known.insert(prefix.to_owned(), extent);
        Ok(extent)
    }

    /// Whether it has an expired operation.
    pub(super) fn has_expired(&self, cutoffs: &ExpiryCutoffs) -> Result<bool, IndexFileReadError> {
        let first = self.reader.coverage().first;
        for (prefix, cutoff) in cutoffs.iter().filter(|(_, cutoff)| *cutoff >= first) {
            if self
                .extent_of(prefix)?
                .ends
                .is_some_and(|(lowest, _)| lowest <= cutoff)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_due_for_expiry(&self, cutoffs: &ExpiryCutoffs) -> Result<bool, IndexFileReadError> {
        let first = self.reader.coverage().first;
        for (prefix, cutoff) in cutoffs.iter().filter(|(_, cutoff)| *cutoff >= first) {
            let extent = self.extent_of(prefix)?;
            let Some((lowest, highest)) = extent.ends else {
                continue;
            };
            let is_half_expired = cutoff.since(lowest) > highest.since(cutoff);
            let frees_much = (LARGE_FILE_BYTES..=extent.operations * FILE_BYTES_PER_OPERATION)
                .contains(&self.reader.bytes());
            if highest <= cutoff || is_half_expired && frees_much {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl SubjectIndexInner {
    /// The oldest file that is to be rewritten without its expired operations. This blocks its thread.
    pub(super) fn file_to_expire(&self, cutoffs: &ExpiryCutoffs) -> Option<Arc<SubjectIndexFile>> {
        let files: Vec<_> = self.parts().files().cloned().collect();
        files.into_iter().find(|file| {
            let is_due = file.is_due_for_expiry(cutoffs);
            is_due
                .inspect_err(|damaged| self.remove_damaged(file, damaged))
                .unwrap_or(false)
        })
    }
}
