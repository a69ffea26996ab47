//! Snapshots and the log belong together: the archiver writes no snapshot without its operations, and none of a diverged history.

use super::{
    corruption::offered,
    faults::{HOUR, live, run, target, three_hours},
    *,
};

fn no_snapshot(events: &[ArchiverEvent]) -> String {
    let failed = events
        .iter()
        .find(|event| matches!(event, ArchiverEvent::NoSnapshot(_)));
    format!("{:?}", failed.expect("a snapshot has failed"))
}

/// Runs an archiver concurrently with `meanwhile`, and then ends it like kill -9.
async fn kill_after(cluster: &MockArchiveSource, store: &ArchiveStore, meanwhile: impl Future<Output = ()>) {
    let archiver = ClusterArchiver {
        source: cluster,
        store,
        settings: settings(false),
        wall: || 1000,
    };
    let mut ignore = |_| {};
    tokio::select! {
        ended = archiver.run(pending(), &mut ignore) => panic!("{ended:?}"),
        () = meanwhile => {}
    }
}

#[tokio::test]
async fn cluster_that_was_set_back_is_refused() {
    let (_, store) = three_hours().await;
    let before = store.contents(CLUSTER).await.unwrap();
    let mut other = MockArchiveSource::new(30, 1, "log");
    other.log.last_mut().unwrap().position.running_hash ^= 1;
    for cluster in [MockArchiveSource::new(25, 1, "log"), other] {
        let why = failure(&cluster, &store).await;
        assert!(
            why.contains("operation 30") && why.contains("another URL"),
            "{why}"
        );
        assert_eq!(store.contents(CLUSTER).await.unwrap(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_of_another_history_is_not_archived() {
    let (_, store) = store();
    let mut cluster = live(20);
    let mut other = cluster.log[14].clone();
    other.position.running_hash ^= 1;
    cluster.snapshot = Some(other);
    let events = run(&cluster, &store, settings(false), || 1000).await;
    assert!(no_snapshot(&events).contains("other operations"));
    assert_eq!(verified(&store).await, (20, 0, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn operations_are_written_before_their_snapshot() {
    let (_, store) = store();
    kill_after(&live(20), &store, sleep(Duration::from_secs(1))).await;
    assert_eq!(offered(&store).await, (vec![(1, 20)], String::new()));
}

#[tokio::test]
async fn snapshot_shows_that_the_last_segments_are_missing() {
    for (lost, ranges) in [
        (&[21][..], &[(1, 20), (30, 30)][..]),
        (&[1, 11, 21], &[(10, 10), (20, 20), (30, 30)]),
    ] {
        let (objects, store) = three_hours().await;
        for first in lost {
            objects.objects().remove(&names::log(CLUSTER, *first));
        }
        let name = names::log(CLUSTER, lost[0]);
        assert!(verified(&store).await.2[0].starts_with(&name), "{lost:?}");
        assert_eq!(offered(&store).await.0, ranges);
        let why = target(&store, RestoreTarget::Last).await.unwrap_err();
        assert!(why.contains(&name) && why.contains("--at 30"), "{why}");
    }
}

#[tokio::test]
async fn corrupt_part_without_its_manifest_is_not_published_again() {
    let (objects, store) = three_hours().await;
    let newest = store.contents(CLUSTER).await.unwrap().snapshots[2];
    let part = names::data(CLUSTER, newest, 0);
    let manifest = names::manifest(CLUSTER, newest);
    objects.flip(&part, 3);
    objects.objects().remove(&manifest);
    let events = run(
        &MockArchiveSource::new(30, 1, "log"),
        &store,
        settings(true),
        || 9 * HOUR,
    )
    .await;
    let why = no_snapshot(&events);
    assert!(why.contains(&part) && why.contains("whole directory"), "{why}");
    assert!(!objects.objects().contains_key(&manifest));
}

#[tokio::test(start_paused = true)]
async fn emptied_archive_is_filled_again() {
    for directory in ["/", "/log/", "/snapshots/"] {
        let (objects, store) = store();
        let empty = async {
            sleep(Duration::from_secs(90)).await;
            objects.objects().retain(|name, _| !name.contains(directory));
            sleep(Duration::from_mins(1)).await;
        };
        kill_after(&live(20), &store, empty).await;
        assert_eq!(
            offered(&store).await,
            (vec![(1, 20)], String::new()),
            "{directory}"
        );
    }
}
