//! Decides which operations have expired in a restored cluster.
//!
//! The archive keeps expired operations, so a restore can bring them back. Holes are the exception. A hole names no prefix, so all cutoffs
//! of its segment stay in force up to it, or readers would miss its operations without being told.

use futures::TryStreamExt as _;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;
use serde::Serialize;

use super::{ArchiveRestore, LARGEST_VOLUME};
use crate::{
    contents::ListedArchiveLogObject,
    error::ArchiveError,
    object::ArchiveObjectHeader,
    operations,
    segment::{ArchiveSegment, ArchivedOperation},
};

/// The treatment of the `$expire` operations up to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreExpiryPolicy {
    /// The last of them applies.
    Apply,
    /// They become tombstones.
    Ignore,
}

/// The effect of expiry on a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RestoredExpiry {
    /// The cutoffs of the new cluster.
    pub cutoffs: ExpiryCutoffs,
    /// The cutoffs of the last `$expire` operation, if there is one and it is ignored.
    pub ignored_cutoffs: Option<ExpiryCutoffs>,
    /// The number of operations for which the archive has only holes.
    pub unarchived_operations: u64,
    /// The end of the last of these holes, or 0.
    pub holes_through: u64,
}

impl RestoredExpiry {
    /// Turns the ignored `$expire` operations of a segment into tombstones.
    pub(super) fn mask(&self, segment: &mut ArchiveSegment) {
        if self.ignored_cutoffs.is_some() && segment.head.has_expiry_record {
            let records = segment
                .operations
                .iter_mut()
                .filter(|it| it.expiry_record().is_some());
            records.for_each(ArchivedOperation::erase);
            segment.blocks.clear();
        }
    }
}

impl ArchiveRestore<'_> {
    /// Finds the cutoffs. It reads the segments with holes, and that of the last `$expire` operation. The call has to follow
    /// [`ArchiveRestore::omit_history`].
    pub async fn plan_expiry(&mut self, policy: RestoreExpiryPolicy) -> Result<(), ArchiveError> {
        let mut expiry = self.expiry_of_holes().await?;
        let recorded = self.last_recorded_cutoffs().await?;
        if recorded.is_none() && expiry.holes_through == 0 {
            return Ok(());
        }
        match policy {
            RestoreExpiryPolicy::Apply => _ = expiry.cutoffs.merge(&recorded.unwrap_or_default()),
            RestoreExpiryPolicy::Ignore => expiry.ignored_cutoffs = recorded,
        }
        self.level = self.level.max(Some(FeatureLevel::EXPIRY));
        self.expiry = Some(expiry);
        Ok(())
    }

    /// Puts the ignored cutoffs of schedules back in force, for [`ArchiveRestore::write_moved`]. The log of a node has no place for them. It
    /// has no holes either, so each setting comes back together with its marker.
    pub fn keep_schedules_expired(&mut self) {
        if let Some(RestoredExpiry {
            cutoffs,
            ignored_cutoffs: Some(ignored),
            ..
        }) = &mut self.expiry
        {
            let (kept, others): (Vec<_>, Vec<_>) = ignored
                .iter()
                .partition(|(prefix, _)| prefix.starts_with(SCHEDULE_PREFIX));
            cutoffs.merge(&kept.into_iter().collect());
            *ignored = others.into_iter().collect();
        }
    }

    /// Whether the archived cluster has used expiry, also after the target. Its replicators then have cutoffs of their own.
    pub fn has_source_used_expiry(&self) -> bool {
        !self.expiry_heads.is_empty()
    }

    /// Whether `$expire` operations become tombstones.
    pub fn ignores_expiry(&self) -> bool {
        self.expiry
            .as_ref()
            .is_some_and(|it| it.ignored_cutoffs.is_some())
    }

    /// Whether the restore may bring back operations that have expired in the archived cluster after the target. A replicator that
    /// continued with its old directory would remove them again.
    pub(super) fn may_precede_expiry(&self) -> bool {
        let mut heads = self.expiry_heads.iter();
        heads.any(|head| head.has_expiry_record && head.after.index > self.target.index)
    }

    /// Fails if [`ArchiveRestore::write`] would have to put a hole into the node's log.
    pub fn check_holes_in_log(&self) -> Result<(), ArchiveError> {
        let advice = if self.can_move_history() {
            "give --replicator-data-dir"
        } else {
            "restore the whole history with --replicator-data-dir, or choose another target"
        };
        self.check_no_hole_after(0, advice)
    }

    /// The same for [`ArchiveRestore::write_moved`], where the node of a state machine gets the operations after its snapshot.
    pub fn check_holes_after_move(&self) -> Result<(), ArchiveError> {
        let moved = self.within_log().map_or(self.target, |it| it.metadata.position);
        self.check_no_hole_after(moved.index, "choose a target with a snapshot after it")
    }

    fn check_no_hole_after(&self, index: u64, advice: &str) -> Result<(), ArchiveError> {
        match self.expiry.as_ref().filter(|it| it.holes_through > index) {
            None => Ok(()),
            Some(RestoredExpiry { holes_through, .. }) => Err(ArchiveError::permanent(format!(
                "operation {holes_through} had expired before it was archived, so {} has a hole there, which the log of a node cannot \
                 have: {advice}",
                self.store.url()
            ))),
        }
    }

    /// The restored objects whose heads are wanted.
    fn expiry_objects(&self, is_wanted: fn(&ArchiveObjectHeader) -> bool) -> Vec<ListedArchiveLogObject> {
        let after = self.log_begins_after(LARGEST_VOLUME);
        self.expiry_heads
            .iter()
            .filter(|head| {
                is_wanted(head) && after.max(head.before.index) < head.after.index.min(self.target.index)
            })
            .filter_map(|head| self.contents.containing(head.first()))
            .collect()
    }

    async fn expiry_of_holes(&self) -> Result<RestoredExpiry, ArchiveError> {
        let mut expiry = RestoredExpiry::default();
        let restored = self.log_begins_after(LARGEST_VOLUME) + 1..=self.target.index;
        let objects = self.expiry_objects(|head| head.has_holes);
        let mut segments = operations::segments(self.store, self.cluster, &objects)
            .map_err(|error| error.with_advice(operations::REMEDY));
        while let Some(segment) = segments.try_next().await? {
            let all = segment.operations.iter();
            let holes = all.filter(|it| it.is_hole() && restored.contains(&it.position.index));
            if let Some(last) = holes.clone().next_back() {
                expiry.holes_through = last.position.index;
                expiry.unarchived_operations += holes.map(|hole| hole.expired_operations).sum::<u64>();
                let needed = segment.cutoffs.limited_to(OperationIndex(last.position.index));
                expiry.cutoffs.merge(&needed);
            }
        }
        Ok(expiry)
    }

    async fn last_recorded_cutoffs(&self) -> Result<Option<ExpiryCutoffs>, ArchiveError> {
        for listed in self.expiry_objects(|head| head.has_expiry_record).iter().rev() {
            let all = operations::of_object(self.store, &self.contents, listed.first).await?;
            let restored = all.iter().filter(|it| it.position.index <= self.target.index);
            if let Some(record) = restored.rev().find_map(ArchivedOperation::expiry_record) {
                return Ok(Some(record.cutoffs));
            }
        }
        Ok(None)
    }
}
