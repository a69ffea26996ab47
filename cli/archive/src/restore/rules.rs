//! Makes a restore enforce the [erasures](crate::erasures) of the archived cluster, or undo some of them.

use std::collections::BTreeSet;

use raftlog_model::feature::FeatureLevel;
use raftlog_replicate_log::erasure::ErasureMask;

use super::ArchiveRestore;
use crate::{
    consumers,
    erasures::{ArchiveErasureRules, ErasuresByIndex},
    error::ArchiveError,
    operations,
    segment::{ArchiveSegment, ArchivedOperation},
};

/// The operations up to the target that ignored erasures had selected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct UndoneErasureCounts {
    /// The number of those that get their data back.
    pub restored: u64,
    /// The number of those that stay tombstones, because the archive has nothing else.
    pub lost: u64,
    /// The number of those that stay tombstones, because another erasure selects them too.
    pub still_erased: u64,
}

impl ArchiveRestore<'_> {
    pub(super) fn fit_to_erasures(&mut self) {
        let Some(first) = self.rules.enforced.keys().next() else {
            return;
        };
        // An archiver of version 0.3.0 does not record the level.
        if *first <= self.target.index {
            self.level = self.level.max(Some(FeatureLevel::CHUNKS));
        }
        self.consumers.iter_mut().for_each(consumers::clear_errors);
    }

    /// The indexes of the erasures that select restored operations.
    pub fn enforced_erasures(&self) -> impl Iterator<Item = u64> {
        let all = self.rules.enforced.iter();
        all.filter(|(_, it)| it.from <= it.through.min(self.target.index))
            .map(|(index, _)| *index)
    }

    /// Whether the restored operations have other tombstones than the archived cluster had at the target.
    pub fn has_other_tombstones(&self) -> bool {
        self.undone.is_some()
            || self.ignores_expiry()
            || self.enforced_erasures().any(|index| index > self.target.index)
    }

    /// Brings back the data of the erasures with these indexes. It reads their operations, to count them.
    pub async fn ignore_erasures(&mut self, indexes: BTreeSet<u64>) -> Result<(), ArchiveError> {
        let mut obeyed = self.rules.enforced.clone();
        let mut ignored = ErasuresByIndex::new();
        for &index in &indexes {
            let rejection = |why| {
                ArchiveError::permanent(format!(
                    "cannot ignore erasure {index} in {}: {why}",
                    self.store.url()
                ))
            };
            if self.contents.rules.applied.contains(&index) {
                return Err(rejection(
                    "its data are gone, because --erase-after has passed; restore an older copy of the archive",
                ));
            }
            let mut erasure = obeyed.remove(&index);
            if erasure.is_none() {
                let operations = operations::of_object(self.store, &self.contents, index).await?;
                erasure = operations
                    .iter()
                    .find(|it| it.position.index == index)
                    .and_then(ArchivedOperation::erasure);
            }
            let unknown =
                "there is none with that index; give the index of an operation with the subject $erase";
            ignored.insert(index, erasure.ok_or_else(|| rejection(unknown))?);
        }
        self.rules = ArchiveErasureRules::new(obeyed, indexes);
        self.undone = Some(self.count_undone(&ignored).await?);
        Ok(())
    }

    async fn count_undone(&self, ignored: &ErasuresByIndex) -> Result<UndoneErasureCounts, ArchiveError> {
        let mask: ErasureMask = ignored.values().collect();
        let first = ignored
            .values()
            .map(|it| it.from)
            .min()
            .unwrap_or(1)
            .max(self.first);
        let last = mask.through().0.min(self.target.index);
        let mut undone = UndoneErasureCounts::default();
        let mut take = |segment: ArchiveSegment| {
            for operation in &segment.operations {
                if !operation.is_selected_by(&mask) {
                    continue;
                }
                if self.rules.selects(operation) {
                    undone.still_erased += 1;
                } else if operation.is_erased {
                    undone.lost += 1;
                } else {
                    undone.restored += 1;
                }
            }
            Ok(())
        };
        if first <= last {
            self.read(first..=last, None, &mut take).await?;
        }
        Ok(undone)
    }

    /// Fails if the state of a state machine would bring erased data back.
    pub fn check_erasures(&self) -> Result<(), ArchiveError> {
        match self.enforced_erasures().next().filter(|_| self.is_replayed()) {
            None => Ok(()),
            Some(index) => Err(ArchiveError::permanent(format!(
                "cannot restore a state machine, because erasure {index} has erased operations that it applies: choose a target at which \
                 the executor was none, or give --ignore-erasure {index}"
            ))),
        }
    }

    /// Fails at an erasure whose rule was lost. Its operations were passed on with their data.
    pub(super) fn check_rules_of(&self, segment: &ArchiveSegment) -> Result<(), ArchiveError> {
        let erasures = segment.operations.iter().filter(|it| it.erasure().is_some());
        let is_obeyed = |index: &u64| {
            self.rules.enforced.contains_key(index) || self.contents.rules.applied.contains(index)
        };
        match erasures
            .map(|it| it.position.index)
            .find(|index| !is_obeyed(index))
        {
            None => Ok(()),
            Some(index) => Err(ArchiveError::permanent(format!(
                "the rule of erasure {index} is missing in {}: put back a copy of it, or give --ignore-erasure {index} and erase again in \
                 the new cluster",
                self.store.url()
            ))),
        }
    }
}
