//! Notices a cluster that was started with old copies of its data, and so has lost archived operations while it kept its ID.

use std::cmp::Ordering;

use crate::{
    error::ArchiveError,
    object::ArchivePosition,
    source::{ArchiveSource, ArchiveSourceLogStream as _, ArchiveSourceReadEvent, ArchiveSourceReadLimit},
    store::ArchiveStore,
};

/// Fails if the cluster does not have the `end` of its archive. If the cluster has `committed` more than that, nothing is checked here: the
/// hash of the next operation would show a diverged history.
pub(super) async fn check(
    source: &impl ArchiveSource,
    store: &ArchiveStore,
    cluster: u64,
    committed: ArchivePosition,
    end: ArchivePosition,
) -> Result<(), ArchiveError> {
    let is_set_back = match committed.index.cmp(&end.index) {
        Ordering::Greater => false,
        Ordering::Equal => end.index > 0 && !committed.agrees_with(end),
        // The replicator may lag, so the leader has to confirm it. Without a leader, the reader of the log asks again later.
        Ordering::Less => {
            source
                .operations(cluster, end.index, ArchiveSourceReadLimit::Current)
                .next()
                .await
                == Ok(ArchiveSourceReadEvent::End)
        }
    };
    if !is_set_back {
        return Ok(());
    }
    Err(ArchiveError::permanent(format!(
        "cluster {cluster:016x} does not have operation {} as it is in {}: the cluster has lost operations that were archived; restore \
         it from the archive, or archive it to another URL",
        end.index,
        store.url()
    )))
}
