//! Stores the rules of [erasures](crate::erasures), and applies them when they are due.

use std::{convert::Infallible, time::Duration};

use raftlog_model::feature::FeatureLevel;
use raftlog_replicate_log::erasure::ErasureSelection;
use tokio::time::sleep;

use super::{ArchiveLogUploader, ArchiverEvent, ArchiverSession, ExponentialBackoff, RETRY_DELAYS};
use crate::{
    contents::ArchiveContents,
    erasures::{self, ErasuresByIndex, apply},
    error::ArchiveError,
    source::ArchiveSource,
};

/// The backoff is long, because each attempt may read the whole archive.
const RETRIES: ExponentialBackoff = ExponentialBackoff::new(RETRY_DELAYS.0, Duration::from_hours(1));
/// For the same reason, rules are applied at most this often within `erase_after`: daily by default.
const PASSES_MAX: u32 = 7;
/// Minimum interval between two checks of the rules.
const PAUSE_MIN: Duration = Duration::from_millis(250);

impl<S: ArchiveSource> ArchiverSession<'_, S> {
    pub(super) async fn store_rule(
        &self,
        index: u64,
        erasure: &ErasureSelection,
    ) -> Result<(), ArchiveError> {
        erasures::write(self.store, self.cluster, index, erasure, (self.wall)()).await?;
        (self.report)(ArchiverEvent::ErasureStored(index));
        self.rule_stored.notify_one();
        Ok(())
    }

    /// Stores the rules that an archiver of an earlier version has missed.
    pub(super) async fn store_missed_rules(&self, contents: &ArchiveContents) -> Result<(), ArchiveError> {
        if !contents.keeps_history
            || self
                .source
                .level(self.cluster, 0)
                .await
                .is_some_and(|it| it.level < FeatureLevel::CHUNKS)
        {
            return Ok(());
        }
        for (index, erasure) in erasures::missed(self.store, contents, self.rules_searched.get()).await? {
            self.store_rule(index, &erasure).await?;
        }
        Ok(())
    }

    /// Warns of a bucket in which no erasure could finish. That is no failure, because the cluster may never erase.
    async fn check_bucket(&self, contents: &ArchiveContents) {
        if self.store.is_bucket()
            && (contents.keeps_history || self.source.keeps_history(self.cluster).await == Some(true))
            && let Err(error) = apply::check_store(self.store).await
        {
            (self.report)(ArchiverEvent::CannotErase(error));
        }
    }

    /// `contents` are those at the start of the session.
    pub(super) async fn erase_regularly(&self, contents: &ArchiveContents) -> Infallible {
        self.check_bucket(contents).await;
        self.retry_until_done(async || self.store_missed_rules(contents).await)
            .await;
        if contents.rules.pending().next().is_none() {
            self.rule_stored.notified().await;
        }
        let snapshot = async || {
            self.archive_snapshot(async |index| self.wait_for_log(index).await)
                .await
        };
        loop {
            match self
                .retry_until_done(async || self.apply_due_rules(&snapshot).await)
                .await
            {
                Some(pause) => sleep(pause.max(PAUSE_MIN)).await,
                None => self.rule_stored.notified().await,
            }
        }
    }

    pub(super) async fn erase_once(
        &self,
        contents: &ArchiveContents,
        copying: &mut ArchiveLogUploader<'_, S>,
    ) -> Result<(), ArchiveError> {
        self.check_bucket(contents).await;
        if contents.keeps_history {
            let current = self.store.contents(self.cluster).await?;
            self.store_missed_rules(&current).await?;
            // A due rule needs a snapshot, which then searches only the objects that are added meanwhile.
            self.rules_searched
                .set(current.log.last().map_or(0, |listed| listed.first));
        }
        self.apply_due_rules(async || self.snapshot_once(copying).await)
            .await
            .map(drop)
    }

    async fn retry_until_done<T>(&self, attempt: impl AsyncFn() -> Result<T, ArchiveError>) -> T {
        let mut backoff = RETRIES;
        let mut has_failed = false;
        let result = loop {
            match attempt().await {
                Ok(result) => break result,
                Err(error) => (self.report)(ArchiverEvent::ErasureProblem(Some(error))),
            }
            has_failed = true;
            sleep(backoff.fail()).await;
        };
        if has_failed {
            (self.report)(ArchiverEvent::ErasureProblem(None));
        }
        result
    }

    /// Returns the time until the next call; `None` if no rule is pending.
    async fn apply_due_rules(
        &self,
        snapshot: impl AsyncFnOnce() -> Result<(), ArchiveError>,
    ) -> Result<Option<Duration>, ArchiveError> {
        let rules = self.store.rule_names(self.cluster).await?;
        let limit = self.time_before(self.settings.erase_after);
        // Operations before a rule that the log has not reached may still wait in memory, with their data.
        let archived = *self.archived.borrow();
        let due = rules
            .pending()
            .filter(|name| name.time <= limit && name.index <= archived);
        let due = erasures::read(self.store, self.cluster, due).await?;
        if due.is_empty() {
            let waits = rules
                .pending()
                .map(|name| u64::try_from(name.time.saturating_sub(limit)).unwrap_or(0));
            let wait = waits.min().map(Duration::from_millis);
            // The alert has to fire while there is still time to repair the store.
            if !self.settings.once && wait > Some(PAUSE_MIN) {
                apply::check_store(self.store).await?;
            }
            return Ok(wait);
        }
        apply::to_log(self.store, self.cluster, &due).await?;
        self.renew_snapshots(&due, snapshot).await?;
        self.store.remove_incomplete(self.cluster).await?;
        for &index in due.keys() {
            erasures::note_applied(self.store, self.cluster, index).await?;
            (self.report)(ArchiverEvent::ErasureApplied(index));
        }
        Ok(Some(self.settings.erase_after / PASSES_MAX))
    }

    /// Deletes the snapshots that may have erased data, once there is a newer one without.
    async fn renew_snapshots(
        &self,
        due: &ErasuresByIndex,
        snapshot: impl AsyncFnOnce() -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let examine = async || {
            let _no_upload = self.uploading.lock().await;
            apply::SnapshotErasurePlan::examine(self.store, self.cluster, due).await
        };
        let mut snapshots = examine().await?;
        if !snapshots.is_renewed {
            snapshot().await?;
            snapshots = examine().await?;
        }
        if !snapshots.is_renewed {
            return Err(ArchiveError::temporary(
                "the node's snapshot may still have erased data: see 'raftctl erase status'",
            ));
        }
        for name in &snapshots.outdated {
            self.store.delete(name).await?;
        }
        Ok(())
    }
}
