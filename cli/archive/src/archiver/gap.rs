//! Decides whether operations are lost, and where their gap ends. A gap is permanent.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

use super::ArchiverSession;
use crate::{
    error::ArchiveError,
    object::ArchivePosition,
    snapshot::{SnapshotPlacementInArchive, UnarchivedSnapshot},
    source::ArchiveSource,
};

/// The time for which the archiver waits, before it writes a gap, for a replicator that may hold the missing operations. Nothing is
/// archived meanwhile.
const GRACE_PERIOD: Duration = Duration::from_mins(5);

/// The cluster and the operation that the archiver waits for, and since when. It outlasts sessions.
#[derive(Default)]
pub(super) struct ArchiveGapGraceTimer(Cell<Option<((u64, u64), Instant)>>);

impl ArchiveGapGraceTimer {
    fn is_over(&self, cluster: u64, next: u64) -> bool {
        let awaited = (cluster, next);
        let known = self.0.get().filter(|(known, _)| *known == awaited);
        let since = known.map_or_else(Instant::now, |(_, since)| since);
        self.0.set(Some((awaited, since)));
        since.elapsed() >= GRACE_PERIOD
    }
}

/// A gap that may be written.
pub(super) struct PendingArchiveGap {
    /// The last operation that all replicators have dropped, if that is known and before the snapshot.
    pub(super) dropped: Option<ArchivePosition>,
    /// The snapshot in the archive from which the cluster can be restored again.
    pub(super) snapshot: ArchivePosition,
}

impl<S: ArchiveSource> ArchiverSession<'_, S> {
    /// Makes sure that the operation `next` is lost, and archives a snapshot after it.
    pub(super) async fn prepare_gap(&self, next: u64) -> Result<PendingArchiveGap, ArchiveError> {
        self.last_dropped(next).await?;
        let now = (self.wall)();
        let pending = UnarchivedSnapshot::take(self.source, self.cluster).await?;
        let snapshot = pending.position();
        if snapshot.index < next {
            return Err(ArchiveError::temporary(format!(
                "no replicator holds operation {next}, and the node's snapshot ends with operation {}: waiting for a newer snapshot",
                snapshot.index
            )));
        }
        pending
            .archive(self.store, now, SnapshotPlacementInArchive::AfterGap)
            .await?;
        // The replicators may have dropped more during the upload.
        let dropped = self.last_dropped(next).await?;
        let dropped = dropped.filter(|last| (next..snapshot.index).contains(&last.index));
        Ok(PendingArchiveGap { dropped, snapshot })
    }

    /// Fails while a replicator may hold the operation `next`.
    async fn last_dropped(&self, next: u64) -> Result<Option<ArchivePosition>, ArchiveError> {
        let dropped = self.source.dropped(self.cluster, next).await;
        let Some(doubt) = dropped.may_be_held else {
            return Ok(dropped.last);
        };
        let advice = if self.settings.once {
            "start it, or name only the other replicators in --replicators to accept a gap".to_owned()
        } else if self.gap_timer.is_over(self.cluster, next) {
            return Ok(dropped.last);
        } else {
            format!(
                "start it; after {} minutes the archive gets a gap",
                GRACE_PERIOD.as_secs() / 60
            )
        };
        Err(ArchiveError::temporary(format!(
            "no replicator has sent operation {next}, and {doubt}: {advice}"
        )))
    }
}
