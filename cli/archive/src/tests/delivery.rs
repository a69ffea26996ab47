//! Tests of the operations that the executors `http` and `exec` had not delivered.

use super::attributes::{cluster, prepare};
use super::{CLUSTER, archive, store, store_snapshot, verified};
use crate::delivery::{ArchivedDeliveryState, DeliveryExecutorKind, ExecutorProgressRecord};
use crate::{ArchiveStore, restore::RestoreTarget, retention};

/// Archives a snapshot after the operations 12, 22 and 30, each with its executor, and with the executed and the first parked index.
async fn archived(rounds: [(&'static str, Option<(u64, u64)>); 3]) -> ArchiveStore {
    let (_, store) = store();
    for (index, (kind, progress)) in [12, 22, 30].into_iter().zip(rounds) {
        let mut cluster = cluster(index, 8, kind);
        cluster.progress = progress.map(|(executed, first_parked)| ExecutorProgressRecord {
            executed,
            first_parked,
            executor: DeliveryExecutorKind::Http,
        });
        archive(&cluster, &store).await;
        store_snapshot(&cluster, &store).await;
    }
    store
}

async fn delivery(store: &ArchiveStore, target: u64) -> Option<ArchivedDeliveryState> {
    let restore = prepare(store, RestoreTarget::Index(target)).await;
    restore.delivery.map(|(_, delivery)| delivery)
}

#[tokio::test]
async fn the_newest_record_counts_and_its_operations_are_restored() {
    let store = archived([(12, 9), (22, 9), (22, 17)].map(|progress| ("http", Some(progress)))).await;
    assert_eq!(verified(&store).await.2, [""; 0]);
    for (target, expected) in [
        (16, ArchivedDeliveryState::Complete),
        (17, ArchivedDeliveryState::Before(17)),
        (30, ArchivedDeliveryState::Before(17)),
    ] {
        assert_eq!(delivery(&store, target).await, Some(expected));
    }
    // This is the history on the smallest volume.
    let mut restore = prepare(&store, RestoreTarget::Last).await;
    assert_eq!(restore.history_after(), 12);
    restore.omit_history();
    assert_eq!(restore.history_after(), 30);

    retention::apply(&store, CLUSTER, i64::MAX).await.unwrap();
    let names = store.names(CLUSTER).await.unwrap();
    assert_eq!(
        names
            .iter()
            .filter(|(name, _)| name.contains("/executor/"))
            .count(),
        1
    );
    assert_eq!(
        delivery(&store, 30).await,
        Some(ArchivedDeliveryState::Before(17))
    );
}

#[tokio::test]
async fn an_archive_without_a_record_is_not_complete_and_the_executor_may_change() {
    let http = |progress| ("http", progress);
    let log = |progress| ("log", progress);
    for (rounds, expected) in [
        ([http(None); 3], Some(ArchivedDeliveryState::Unknown)),
        ([log(None); 3], None),
        (
            [http(Some((12, 0))), http(None), http(None)],
            Some(ArchivedDeliveryState::Before(13)),
        ),
        ([http(Some((12, 0))), log(None), log(None)], None),
        (
            [log(None), log(None), log(Some((30, 29)))],
            Some(ArchivedDeliveryState::Before(29)),
        ),
    ] {
        assert_eq!(
            delivery(&archived(rounds).await, 30).await,
            expected,
            "{rounds:?}"
        );
    }
}
