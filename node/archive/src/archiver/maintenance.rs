//! Archives snapshots when they are due, and then deletes old objects.

use std::{convert::Infallible, time::Duration};

use tokio::time::sleep;

use super::{Backoff, Event, Session};
use crate::{error::Error, retention, snapshot, source::Source, store::Contents};

/// The longest delay before a failed snapshot is tried again.
const RETRY_DELAY_MAX: Duration = Duration::from_mins(1);

impl<S: Source> Session<'_, S> {
    /// `contents` are those at the start of the session.
    pub(super) async fn maintain_regularly(&self, contents: &Contents) -> Infallible {
        if contents.log.is_empty() {
            self.arrived.notified().await;
        }
        sleep(self.until_next_snapshot(contents).await).await;
        loop {
            let mut backoff = Backoff::new();
            while let Err(error) = self.maintain().await {
                (self.report)(Event::NoSnapshot(error));
                sleep(backoff.next(RETRY_DELAY_MAX)).await;
            }
            sleep(self.settings.snapshot_every).await;
        }
    }

    /// Fails if the archive remains without any snapshot, because nothing could be restored from it.
    pub(super) async fn maintain_once(&self, contents: &Contents) -> Result<(), Error> {
        if self.until_next_snapshot(contents).await.is_zero()
            && let Err(error) = self.maintain().await
        {
            if contents.snapshots.is_empty() {
                return Err(Error::temporary(format!(
                    "the operations are archived, but cannot be restored without a first snapshot: {error}"
                )));
            }
            (self.report)(Event::NoSnapshot(error));
        }
        Ok(())
    }

    /// Deletes old objects also after a failed snapshot, because the store may be full.
    async fn maintain(&self) -> Result<(), Error> {
        let taken = snapshot::archive(self.source, self.store, self.cluster, (self.wall)()).await;
        let taken = taken.map(|place| (self.report)(Event::Snapshot(place)));
        if let Some(keep) = self.settings.keep {
            match retention::apply(self.store, self.cluster, self.time_before(keep)).await {
                Ok(0) => {}
                Ok(deleted) => (self.report)(Event::Deleted(deleted)),
                Err(error) => (self.report)(Event::NotDeleted(error)),
            }
        }
        // Its failure will show soon, at the next write.
        if let Ok(contents) = self.store.contents(self.cluster).await {
            self.set_size(contents.bytes);
        }
        taken
    }

    /// The start of the retention period. A wall clock that jumps ahead does not make objects older.
    fn time_before(&self, keep: Duration) -> i64 {
        let milliseconds = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let (steady, wall) = self.started;
        let now = wall.saturating_add(milliseconds(steady.elapsed()));
        now.min((self.wall)()).saturating_sub(milliseconds(keep))
    }

    /// A snapshot is due at once if the newest cannot be read, or if the clock was set back.
    async fn until_next_snapshot(&self, contents: &Contents) -> Duration {
        let Some(newest) = contents.snapshots.last() else {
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
