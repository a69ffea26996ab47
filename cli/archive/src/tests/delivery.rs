//! Tests of the operations that the executors `http` and `exec` had not delivered.

use super::attributes::{cluster, prepare};
use super::{CLUSTER, archive, store, store_snapshot, verified};
use crate::delivery::{Delivery, Executor, Progress};
use crate::{Store, restore::Target, retention};

/// Archives a snapshot after the operations 12, 22 and 30, each with its executor, and with the executed and the first parked index.
async fn archived(rounds: [(&'static str, Option<(u64, u64)>); 3]) -> Store {
    let (_, store) = store();
    for (index, (kind, progress)) in [12, 22, 30].into_iter().zip(rounds) {
        let mut cluster = cluster(index, 8, kind);
        cluster.progress = progress.map(|(executed, first_parked)| Progress {
            executed,
            first_parked,
            executor: Executor::Http,
        });
        archive(&cluster, &store).await;
        store_snapshot(&cluster, &store).await;
    }
    store
}

async fn delivery(store: &Store, target: u64) -> Option<Delivery> {
    let restore = prepare(store, Target::Index(target)).await;
    restore.delivery.map(|(_, delivery)| delivery)
}

#[tokio::test]
async fn the_newest_record_counts_and_its_operations_are_restored() {
    let store = archived([(12, 9), (22, 9), (22, 17)].map(|progress| ("http", Some(progress)))).await;
    assert_eq!(verified(&store).await.2, [""; 0]);
    for (target, expected) in [
        (16, Delivery::Complete),
        (17, Delivery::Before(17)),
        (30, Delivery::Before(17)),
    ] {
        assert_eq!(delivery(&store, target).await, Some(expected));
    }
    // This is the history on the smallest volume.
    let mut restore = prepare(&store, Target::Last).await;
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
    assert_eq!(delivery(&store, 30).await, Some(Delivery::Before(17)));
}

#[tokio::test]
async fn an_archive_without_a_record_is_not_complete_and_the_executor_may_change() {
    let http = |progress| ("http", progress);
    let log = |progress| ("log", progress);
    for (rounds, expected) in [
        ([http(None); 3], Some(Delivery::Unknown)),
        ([log(None); 3], None),
        (
            [http(Some((12, 0))), http(None), http(None)],
            Some(Delivery::Before(13)),
        ),
        ([http(Some((12, 0))), log(None), log(None)], None),
        (
            [log(None), log(None), log(Some((30, 29)))],
            Some(Delivery::Before(29)),
        ),
    ] {
        assert_eq!(
            delivery(&archived(rounds).await, 30).await,
            expected,
            "{rounds:?}"
        );
    }
}
