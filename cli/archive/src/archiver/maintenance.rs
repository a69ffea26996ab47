//! Archives snapshots when they are due, and then deletes old objects.

use std::{convert::Infallible, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    ArchiveLogUploader, ArchiverEvent, ArchiverSession, ArchiverStartTime, ExponentialBackoff, RETRY_DELAYS,
};
use crate::{
    contents::ArchiveContents,
    error::ArchiveError,
    names::{self, SnapshotObjectName},
    object::ArchivePosition,
    retention,
    snapshot::{self, SnapshotPlacementInArchive, UnarchivedSnapshot},
    source::ArchiveSource,
};

/// The longest delay before a failed snapshot is tried again.
const RETRY_DELAY_MAX: Duration = Duration::from_mins(1);
/// A snapshot is abandoned if the log before it does not grow for this time.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// The delay before old objects are deleted after a failure. Each attempt may read a whole snapshot.
const RETENTION_RETRY_DELAY: Duration = Duration::from_hours(1);

impl<S: ArchiveSource> ArchiverSession<'_, S> {
    /// Archives snapshots and deletes old objects whenever that is due. `contents` are those at the start of the session.
    pub(super) async fn maintain_regularly(&self, contents: &ArchiveContents) -> Infallible {
        if contents.log.is_empty() {
            self.arrived.notified().await;
        }
        self.pause(self.until_next_snapshot(contents).await).await;
        loop {
            let mut backoff = ExponentialBackoff::new(RETRY_DELAYS.0, RETRY_DELAY_MAX);
            let mut is_tidy = loop {
                self.has_new_holes.set(false);
                let taken = self
                    .archive_snapshot(async |index| self.wait_for_log(index).await)
                    .await;
                self.needs_snapshot.send_replace(self.has_new_holes.get());
                self.snapshot_tried.notify_one();
                // Old objects are deleted also after a failed snapshot, because the store may be full.
                let is_tidy = self.apply_retention().await;
                let Err(error) = taken else { break is_tidy };
                (self.report)(ArchiverEvent::NoSnapshot(error));
                sleep(backoff.fail()).await;
            };
            let taken = Instant::now();
            let rest = || self.settings.snapshot_every.saturating_sub(taken.elapsed());
            while !is_tidy && rest() > RETENTION_RETRY_DELAY && self.pause(RETENTION_RETRY_DELAY).await {
                is_tidy = self.apply_retention().await;
            }
            self.pause(rest()).await;
        }
    }

    /// Waits for this time. Returns false as soon as a repair or a hole needs a snapshot.
    async fn pause(&self, time: Duration) -> bool {
        let mut needed = self.needs_snapshot.subscribe();
        timeout(time, needed.wait_for(|is_needed| *is_needed))
            .await
            .is_err()
    }

    /// Fails if the archive remains without any snapshot, because nothing could be restored from it.
    pub(super) async fn maintain_once(
        &self,
        contents: &ArchiveContents,
        copying: &mut ArchiveLogUploader<'_, S>,
    ) -> Result<(), ArchiveError> {
        if !self.has_new_holes.get() && !self.until_next_snapshot(contents).await.is_zero() {
            return Ok(());
        }
        let taken = self.snapshot_once(copying).await;
        self.apply_retention().await;
        if let Err(error) = taken {
            if contents.snapshots.is_empty() {
                return Err(ArchiveError::temporary(format!(
                    "the operations are archived, but cannot be restored without a first snapshot: {error}"
                )));
            }
            (self.report)(ArchiverEvent::NoSnapshot(error));
        }
        Ok(())
    }

    /// Archives a snapshot, and the operations up to it, while nothing else copies them.
    pub(super) async fn snapshot_once(
        &self,
        copying: &mut ArchiveLogUploader<'_, S>,
    ) -> Result<(), ArchiveError> {
        let reach = async |index| {
            if copying.end().index < index {
                copying.run().await?;
            }
            if copying.end().index < index {
                return Err(log_is_behind(index));
            }
            Ok(())
        };
        self.archive_snapshot(reach).await
    }

    /// Archives a snapshot, once `reach` has brought the archived log up to it, and if it belongs to that log.
    pub(super) async fn archive_snapshot(
        &self,
        reach: impl AsyncFnOnce(u64) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let _uploading = self.uploading.lock().await;
        let now = (self.wall)();
        let pending = UnarchivedSnapshot::take(self.source, self.cluster).await?;
        let position = pending.position();
        reach(position.index).await?;
        let contents = self.store.contents(self.cluster).await?;
        self.check_history(&contents, position).await?;
        self.store_missed_rules(&contents).await?;
        self.note_kept_history().await?;
        pending
            .archive(self.store, now, SnapshotPlacementInArchive::InLog)
            .await?;
        (self.report)(ArchiverEvent::Snapshot(position));
        Ok(())
    }

    /// Requests that the operations up to this index are written as soon as they are read, and waits for them.
    pub(super) async fn wait_for_log(&self, index: u64) -> Result<(), ArchiveError> {
        self.awaited.send_replace(index);
        let mut archived = self.archived.subscribe();
        while *archived.borrow_and_update() < index {
            if timeout(STALL_TIMEOUT, archived.changed()).await.is_err() {
                return Err(log_is_behind(index));
            }
        }
        Ok(())
    }

    async fn check_history(
        &self,
        contents: &ArchiveContents,
        snapshot: ArchivePosition,
    ) -> Result<(), ArchiveError> {
        if snapshot::matches_log(self.store, contents, snapshot).await? {
            return Ok(());
        }
        Err(ArchiveError::permanent(format!(
            "a node's snapshot after operation {} has other operations than {}: run 'raftctl verify', and if the whole cluster was set \
             back, archive it to another URL",
            snapshot.index,
            self.store.url()
        )))
    }

    /// Deletes old objects, and measures the rest. Returns false if old objects remain.
    async fn apply_retention(&self) -> bool {
        let mut is_tidy = true;
        if let Some(keep) = self.settings.keep {
            let deleted = self.delete_older_than(keep).await;
            is_tidy = deleted.is_ok();
            (self.report)(deleted.map_or_else(ArchiverEvent::NotDeleted, ArchiverEvent::Deleted));
        }
        // An error is ignored here, because a failure of the store shows at the next write.
        if let Ok(contents) = self.store.contents(self.cluster).await {
            self.set_size(contents.bytes);
        }
        is_tidy
    }

    /// Deletes nothing while it is unknown whether the cluster keeps its history: the archive may be their only copy by then.
    async fn delete_older_than(&self, keep: Duration) -> Result<u64, ArchiveError> {
        if self.note_kept_history().await?.is_none()
            && !self.store.has(&names::retain_all(self.cluster)).await?
        {
            return Err(ArchiveError::temporary(
                "no replicator answers, so it is unknown whether the cluster has a cap: see 'raftctl status'",
            ));
        }
        retention::apply(self.store, self.cluster, self.time_before(keep)).await
    }

    /// The start of a period that ends now. A wall clock that jumps ahead does not make objects older.
    pub(super) fn time_before(&self, period: Duration) -> i64 {
        let milliseconds = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let ArchiverStartTime { monotonic, wall } = self.started;
        let now = wall.saturating_add(milliseconds(monotonic.elapsed()));
        now.min((self.wall)()).saturating_sub(milliseconds(period))
    }

    /// The time until the next snapshot. It is due at once if the newest cannot be read, if the log after it is gone, or if the clock was
    /// set back.
    async fn until_next_snapshot(&self, contents: &ArchiveContents) -> Duration {
        let has_log =
            |newest: &&SnapshotObjectName| contents.containing(newest.index.saturating_add(1)).is_some();
        let Some(newest) = contents.snapshots.last().filter(has_log) else {
            return Duration::ZERO;
        };
        let Ok((head, _)) = snapshot::read_manifest(self.store, self.cluster, *newest).await else {
            return Duration::ZERO;
        };
        let age = u64::try_from((self.wall)().saturating_sub(head.times.latest)).unwrap_or(u64::MAX);
        self.settings
            .snapshot_every
            .saturating_sub(Duration::from_millis(age))
    }
}

fn log_is_behind(index: u64) -> ArchiveError {
    ArchiveError::temporary(format!(
        "the operations up to the snapshot after operation {index} are not archived yet: see 'raftctl status', and check the store"
    ))
}
