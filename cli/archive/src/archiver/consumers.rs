//! Archives the table of consumers, the executor's progress and the feature level, in each flush interval in which they have changed. They
//! change without new operations too. A table that draws on the pool of open queues is stored less often.

use std::{convert::Infallible, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::table_pause::ConsumerTablePause;
use super::{ArchiverEvent, ArchiverSession};
use crate::{
    consumers, delivery,
    error::ArchiveError,
    level,
    names::{self, ConsumerTableChangeWindow, ObservedConsumerTableRevision},
    source::ArchiveSource,
};

/// Minimum interval between requests for the table, however short the flush interval is.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Time limit for the table of an archiver that is stopped, so that a lost cluster does not delay it.
const FINAL_TABLE_TIMEOUT: Duration = Duration::from_secs(2);

impl<S: ArchiveSource> ArchiverSession<'_, S> {
    pub(super) async fn archive_consumers_regularly(&self) -> Infallible {
        loop {
            let _ = self.archive_due_state().await;
            sleep(self.settings.flush_interval.max(INTERVAL_MIN)).await;
        }
    }

    pub(super) async fn archive_last_consumers(&self) {
        let _ = timeout(FINAL_TABLE_TIMEOUT, self.archive_consumers()).await;
    }

    /// Archives the table of consumers now, however large it is.
    pub(super) async fn archive_consumers(&self) -> Result<(), ArchiveError> {
        self.table_pause.replace(None);
        self.archive_due_state().await
    }

    /// Archives the table of consumers if it is due. A failure does not stop the operations from being archived.
    ///
    /// A cluster can be archived from its replicators alone. So it is no error that no node responds, unless it is known to have consumers.
    async fn archive_due_state(&self) -> Result<(), ArchiveError> {
        let (archived, progress, level) = tokio::join!(
            self.archive_table(),
            self.archive_progress(),
            // A cluster without operations gets no objects, as nothing could be restored from them.
            self.archive_level(1)
        );
        let archived = progress.and(level).and(archived);
        // Only changes are reported, so that a permanent failure does not fill the output.
        if self.table_fails.replace(archived.is_err()) != archived.is_err() {
            (self.report)(ArchiverEvent::ConsumersProblem(archived.clone().err()));
        }
        match archived {
            Err(error) if error.is_unavailable() && self.table.get().revision == 0 => Ok(()),
            archived => archived,
        }
    }

    async fn archive_table(&self) -> Result<(), ArchiveError> {
        // Consumers need a feature level at which operations have attributes.
        if self.attributes_from.get() == 0
            || self
                .table_pause
                .borrow()
                .as_ref()
                .is_some_and(|pause| !pause.is_check_due(Instant::now()))
        {
            return Ok(());
        }
        let previous = self.table.get();
        let asked = (self.wall)();
        let table = self.source.consumers(self.cluster, previous.revision).await?;
        // A node that lags has an earlier revision.
        let Some(table) = table.filter(|table| table.revision >= previous.revision) else {
            return Ok(());
        };
        let observed = ObservedConsumerTableRevision {
            revision: table.revision,
            index: table.index,
            time: asked,
        };
        if table.revision > previous.revision {
            if self
                .table_pause
                .borrow_mut()
                .as_mut()
                .is_some_and(|pause| pause.defers(Instant::now(), &table.consumers))
            {
                return Ok(());
            }
            let sighting = ConsumerTableChangeWindow {
                time: (self.wall)(),
                previous,
            };
            let pause = ConsumerTablePause::after(Instant::now(), &table.consumers);
            let bytes = consumers::write(self.store, self.cluster, table, sighting).await?;
            self.table_pause.replace(Some(pause));
            self.set_size(self.bytes.get().saturating_add(bytes));
        }
        self.table.set(observed);
        Ok(())
    }

    /// Archives the progress of the executor. While no node reports it, the previous record stays, which is safe.
    async fn archive_progress(&self) -> Result<(), ArchiveError> {
        let is_new =
            |now: &delivery::ExecutorProgressRecord| now.executed > 0 && Some(*now) != self.progress.get();
        if let Some(now) = self.source.progress(self.cluster).await.filter(is_new) {
            self.store
                .create(&names::progress(self.cluster, now), delivery::TEXT.into())
                .await?;
            self.progress.set(Some(now));
            self.set_size(self.bytes.get().saturating_add(delivery::TEXT.len() as u64));
        }
        Ok(())
    }

    /// Records the feature level that the cluster has once the operation `committed` is committed.
    pub(super) async fn archive_level(&self, committed: u64) -> Result<(), ArchiveError> {
        let Some(reached) = self.source.level(self.cluster, committed).await else {
            return Ok(());
        };
        self.seen_level.update(|seen| seen.max(reached.level));
        if reached.level > self.level.get() {
            let time = (self.wall)();
            let record = level::FeatureLevelRecord { reached, time };
            self.store
                .create(&names::level(self.cluster, record), level::TEXT.into())
                .await?;
            self.level.update(|level| level.max(reached.level));
            self.set_size(self.bytes.get().saturating_add(level::TEXT.len() as u64));
        }
        Ok(())
    }
}
