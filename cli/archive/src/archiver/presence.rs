//! Notices an archive that is emptied while the archiver runs. Writes go on succeeding then, and nothing can be restored.

use std::time::Duration;

use tokio::time::sleep;

use super::Session;
use crate::{error::Error, names, store::Contents};

/// Interval between checks, each of which sends two requests.
const INTERVAL: Duration = Duration::from_mins(1);

/// The first objects that a restore to the last operation needs: the newest manifest, and the log from there on.
pub(super) fn base(cluster: u64, contents: &Contents) -> Option<[String; 2]> {
    let newest = contents.snapshots.last()?;
    let log = contents.containing(newest.index.saturating_add(1))?;
    Some([names::manifest(cluster, *newest), names::log(cluster, log.first)])
}

impl<S> Session<'_, S> {
    /// Returns once the archive has lost its base, so that the next session fills it again. `contents` are those at the start.
    pub(super) async fn watch_presence(&self, contents: &Contents) -> Error {
        let mut known = base(self.cluster, contents);
        loop {
            sleep(INTERVAL).await;
            let is_in_doubt = match &known {
                Some([manifest, log]) => self.is_gone(manifest).await || self.is_gone(log).await,
                None => self.has_snapshot.get(),
            };
            // Retention may have deleted them. A failure of the store shows at the next write.
            if is_in_doubt && let Ok(contents) = self.store.contents(self.cluster).await {
                known = base(self.cluster, &contents);
                if known.is_none() {
                    return Error::temporary(format!(
                        "objects of cluster {:016x} have disappeared from {}, and are archived again as far as the cluster has them: \
                         check the lifecycle rules and the other users of the store",
                        self.cluster,
                        self.store.url()
                    ));
                }
            }
        }
    }

    async fn is_gone(&self, name: &str) -> bool {
        self.store.has(name).await == Ok(false)
    }
}
