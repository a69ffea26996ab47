//! Restores a member whose history has moved to its replicator, which gets all operations as chunks.
//!
//! The node gets a snapshot instead of their entries. For an executor without state, that snapshot is made at the target, and tombstones
//! keep their hashes. A state machine has only the snapshots of the archive, so its node also gets the entries after the newest.
//!
//! The node's record of the moved history is written before any chunk, and its identity last. So a directory with that record and without
//! an identity shows that a restore was interrupted, and no node starts before its replicator has everything.

use raftlog_application::restored;
use raftlog_core::RetainedHistoryStart;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_storage::DiskBackend;

use super::{
    ArchiveRestore, BufferedDisk, LARGEST_VOLUME, LogRebuilder, NodeDirectoryWriter, RestoredNodeIdentity,
    sealing::RestoredChunkWriter,
};
use crate::{error::ArchiveError, segment::ArchiveSegment};

impl ArchiveRestore<'_> {
    /// Whether [`ArchiveRestore::write_moved`] applies. The node of a state machine can discard no operation without a snapshot after it.
    pub fn can_move_history(&self) -> bool {
        self.keeps_history
            && self.level >= Some(FeatureLevel::CHUNKS)
            && (!self.is_replayed() || self.has_snapshot_within_log())
    }

    /// Like [`ArchiveRestore::write`], but the history goes into the empty data directory of the node's replicator.
    ///
    /// # Panics
    /// Unless [`ArchiveRestore::can_move_history`].
    pub async fn write_moved(
        &self,
        disk: &mut dyn DiskBackend,
        replicator: &mut dyn DiskBackend,
        node: RaftMember,
        random: &mut dyn rand::Rng,
        seen: &mut dyn FnMut(u64),
    ) -> Result<RestoredNodeIdentity, ArchiveError> {
        assert!(self.can_move_history(), "the cluster keeps its history in chunks");
        self.check_erasures()?;
        self.check_holes_after_move()?;
        let beginning = self.log_start(LARGEST_VOLUME, random).await?;
        let start = RetainedHistoryStart {
            entry: beginning.entry.index,
            position: beginning.operation,
        };
        let mut disk = BufferedDisk::new(disk);
        let mut directory = NodeDirectoryWriter::create(&mut disk, MemberId::random(random))?;
        directory.record_moved_history(start)?;
        let mut sealing = RestoredChunkWriter::new(replicator, MemberId::random(random), start.position);
        let snapshot = self
            .within_log()
            .map_or(self.target, |newest| newest.metadata.position);
        if let Some(expiry) = &self.expiry {
            sealing.apply_cutoffs(&expiry.cutoffs, OperationIndex(snapshot.index));
        }
        let needs_entries =
            self.is_replayed() || self.erased.is_some() || self.without_attributes().is_some();
        let mut entries = if needs_entries {
            let mut entries = self.entries_after(beginning);
            let mut take = |mut segment: ArchiveSegment| {
                seen(segment.head.object_bytes());
                if segment.head.has_holes {
                    entries.pass_over(&mut segment.operations)?;
                    return sealing.add_segment(segment);
                }
                entries.add(&segment.operations)?;
                sealing.add_entries(&entries.take(), &segment)
            };
            self.read_from_base(start.position.index.0, snapshot.index, &mut take)
                .await?;
            entries
        } else {
            self.seal_unchanged(&mut sealing, random, seen).await?
        };
        if self.expiry.is_some() || self.overdue_schedules.is_some() {
            entries.record_expiry_or_schedules()?;
            // The snapshot covers the entry that has raised the level.
            entries.take();
        }
        if self.is_replayed() {
            let state = entries.state().clone();
            self.copy_newest_state(&mut directory, entries.last(), state, seen)
                .await?
                .finish()?;
            let mut take = |segment: ArchiveSegment| {
                entries.add(&segment.operations)?;
                seen(segment.head.object_bytes());
                let new = entries.take();
                sealing.add_entries(&new, &segment)?;
                directory.append(new)
            };
            let rest = snapshot.index + 1..=self.target.index;
            self.read(rest, Some(snapshot), &mut take).await?;
            self.add_last_entries(&mut entries)?;
            directory.append(entries.take())?;
        } else {
            sealing.count_as_executed();
            self.add_last_entries(&mut entries)?;
            self.write_executed(&mut directory, entries.last(), sealing.last(), entries.state())
                .await?;
        }

        let restored = self.identity(directory.member(), &entries, random)?;
        sealing.finish(node.node, restored.cluster)?;
        directory.finish(restored, self.parent()?, node, &self.store.name())?;
        Ok(restored)
    }

    /// Seals the operations up to the target with their archived hashes. Returns an empty log that continues there.
    async fn seal_unchanged(
        &self,
        sealing: &mut RestoredChunkWriter<'_>,
        random: &mut dyn rand::Rng,
        seen: &mut dyn FnMut(u64),
    ) -> Result<LogRebuilder, ArchiveError> {
        let after = sealing.last().index;
        let mut end = self.executed_through(self.target.index, random).await?;
        // As the first entry would, this keeps new members from executing the history that they copy.
        let stamp = restored::stamp(end.operation.index);
        end.state
            .sessions
            .append(&stamp, end.entry.index, end.operation.index);
        let mut take = |segment: ArchiveSegment| {
            end.state.outputs += segment
                .operations
                .iter()
                .filter(|operation| operation.is_output())
                .count() as u64;
            seen(segment.head.object_bytes());
            sealing.add_segment(segment)
        };
        self.read_from_base(after.0, self.target.index, &mut take).await?;
        Ok(self.entries_after(end))
    }
}
