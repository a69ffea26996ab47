//! Full stores, jumping clocks and corrupt objects.

use super::*;
use crate::{object::HEAD_BYTES, retention};

pub(super) const HOUR: i64 = 3_600_000;

pub(super) async fn run(
    cluster: &MockArchiveSource,
    store: &ArchiveStore,
    settings: ArchiverConfig,
    wall: impl Fn() -> i64,
) -> Vec<ArchiverEvent> {
    let archiver = ClusterArchiver {
        source: cluster,
        store,
        settings,
        wall,
    };
    let stop = sleep(Duration::from_hours(3));
    let mut events = Vec::new();
    archiver.run(stop, &mut |event| events.push(event)).await.unwrap();
    events
}

/// Ten operations and a snapshot at each of the hours 1, 2 and 3.
pub(super) async fn three_hours() -> (Arc<InMemoryObjectStore>, ArchiveStore) {
    let (objects, store) = store();
    for hour in 1..=3_i64 {
        let cluster = MockArchiveSource::new(10 * hour.unsigned_abs(), 1, "log");
        run(&cluster, &store, settings(true), || hour * HOUR).await;
    }
    (objects, store)
}

pub(super) fn live(operations: u64) -> MockArchiveSource {
    MockArchiveSource {
        is_live: true,
        ..MockArchiveSource::new(operations, 1, "log")
    }
}

pub(super) async fn target(store: &ArchiveStore, target: RestoreTarget) -> Result<u64, String> {
    let restore = ArchiveRestore::prepare(store, CLUSTER, target).await;
    restore
        .map(|restore| restore.target.index)
        .map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn full_store_is_a_single_failure_and_changes_no_times() {
    let start = Instant::now();
    let (_, store) = store_with(InMemoryObjectStore {
        full_until: Some(start + Duration::from_mins(10)),
        ..InMemoryObjectStore::default()
    });
    let wall = || i64::try_from(start.elapsed().as_millis()).unwrap();
    let events = run(&live(20), &store, settings(false), wall).await;
    assert!(
        events
            .iter()
            .any(|event| matches!(event, ArchiverEvent::Failing(_)))
    );
    let sessions = events
        .iter()
        .filter(|event| matches!(event, ArchiverEvent::Begun(..)));
    assert_eq!(
        sessions.count(),
        1,
        "a new session ends the failure in the status"
    );
    assert_eq!(target(&store, at_millis(1000)).await, Ok(20));
}

#[tokio::test]
async fn size_grows_with_each_segment() {
    let (_, store) = store();
    archive(&MockArchiveSource::new(10, 1, "log"), &store).await;
    let events = archive(&MockArchiveSource::new(20, 1, "log"), &store).await;
    assert!(events.contains(&ArchiverEvent::Size(store.contents(CLUSTER).await.unwrap().bytes)));
}

#[tokio::test(start_paused = true)]
async fn jumps_of_the_clock_delete_nothing_and_leave_no_gap() {
    for jump in [10_000 * HOUR, -10_000 * HOUR] {
        let (_, store) = three_hours().await;
        let start = Instant::now();
        let wall = || 4 * HOUR + if start.elapsed().as_secs() < 30 { 0 } else { jump };
        let keeping = ArchiverConfig {
            keep: Some(Duration::from_hours(24)),
            ..settings(false)
        };
        run(&live(40), &store, keeping, wall).await;
        assert_eq!(verified(&store).await, (40, 4, Vec::new()), "{jump}");
    }
}

#[tokio::test]
async fn retention_does_not_rely_on_a_corrupt_snapshot() {
    let (objects, store) = three_hours().await;
    let part = names::data(CLUSTER, store.contents(CLUSTER).await.unwrap().snapshots[1], 0);
    objects.objects().insert(part.clone(), "corrupt".into());
    let rejected = retention::apply(&store, CLUSTER, 2 * HOUR).await.unwrap_err();
    assert!(rejected.to_string().contains(&part), "{rejected}");
    assert_eq!(verified(&store).await.0, 30);
}

#[tokio::test]
async fn corrupt_manifest_stops_neither_archiver_nor_retention() {
    let (objects, store) = three_hours().await;
    let newest = names::manifest(CLUSTER, store.contents(CLUSTER).await.unwrap().snapshots[2]);
    objects.objects().insert(newest, "corrupt".into());
    run(
        &MockArchiveSource::new(40, 1, "log"),
        &store,
        settings(true),
        || 4 * HOUR,
    )
    .await;
    retention::apply(&store, CLUSTER, 4 * HOUR).await.unwrap();
    assert_eq!(verified(&store).await, (10, 1, Vec::new()));
}

#[tokio::test]
async fn time_in_a_lost_segment_does_not_select_an_earlier_operation() {
    let (objects, store) = three_hours().await;
    let name = names::log(CLUSTER, 11);
    objects.objects().get_mut(&name).unwrap().truncate(HEAD_BYTES);
    assert!(
        target(&store, at_millis(2 * HOUR))
            .await
            .unwrap_err()
            .contains(&name)
    );
    objects.objects().remove(&name);
    assert!(
        target(&store, at_millis(2 * HOUR))
            .await
            .unwrap_err()
            .contains(&name)
    );
}

#[tokio::test]
async fn time_in_a_gap_is_refused_and_time_after_it_selects_its_snapshot() {
    let (_, store) = three_hours().await;
    run(
        &MockArchiveSource::new(50, 45, "log"),
        &store,
        settings(true),
        || 5 * HOUR,
    )
    .await;
    assert_eq!(target(&store, at_millis(3 * HOUR)).await, Ok(30));
    let why = target(&store, at_millis(4 * HOUR)).await.unwrap_err();
    assert!(
        why.contains("in the gap") && why.contains("--at 30 or --at 50"),
        "{why}"
    );
    assert_eq!(target(&store, at_millis(5 * HOUR)).await, Ok(50));
}

#[tokio::test]
async fn chains_without_snapshots_are_not_offered() {
    let (objects, store) = three_hours().await;
    archive(&MockArchiveSource::new(50, 45, "log"), &store).await;
    objects.objects().retain(|name, _| !name.ends_with("manifest"));
    let view = inventory::view(&store, CLUSTER).await.unwrap();
    let offered: Vec<_> = view.chains.iter().map(|chain| chain.restorable_from).collect();
    assert_eq!(offered, [None, None]);
    assert!(verified(&store).await.2[0].contains("from 51 on"));
}

#[tokio::test]
async fn corruption_between_snapshot_and_target_is_refused_for_every_executor() {
    for executor in ["log", "state-machine"] {
        let (objects, store) = store();
        for operations in [10, 20, 30] {
            archive(&MockArchiveSource::new(operations, 1, executor), &store).await;
        }
        let name = names::log(CLUSTER, 11);
        objects.flip(&name, 100);
        let directory = tempfile::tempdir().unwrap();
        let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
        let restore = ArchiveRestore::prepare(&store, CLUSTER, RestoreTarget::Last)
            .await
            .unwrap();
        let written = restore
            .write(&mut disk, member(), &mut rand::rng(), &mut |_| {})
            .await;
        assert!(written.unwrap_err().to_string().contains(&name), "{executor}");
        assert!(DataDirectoryIdentity::load(&mut disk).unwrap().is_none());
    }
}

#[tokio::test]
async fn corruption_before_the_snapshot_prevents_only_a_restore_with_history() {
    let (objects, store) = store();
    for operations in [10, 20] {
        archive(&MockArchiveSource::new(operations, 1, "log"), &store).await;
    }
    for omits_history in [false, true] {
        let mut restore = ArchiveRestore::prepare(&store, CLUSTER, RestoreTarget::Last)
            .await
            .unwrap();
        if omits_history {
            restore.omit_history();
        }
        let name = names::log(CLUSTER, 1);
        let whole = objects.objects().remove(&name).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
        let written = restore
            .write(&mut disk, member(), &mut rand::rng(), &mut |_| {})
            .await;
        assert_eq!(written.is_ok(), omits_history, "{written:?}");
        objects.objects().insert(name, whole);
    }
}

#[tokio::test]
async fn received_operations_are_archived_without_their_cluster() {
    let (_, store) = store();
    let cluster = MockArchiveSource {
        is_lost: true,
        ..MockArchiveSource::new(20, 1, "log")
    };
    assert_eq!(failure(&cluster, &store).await, "no replicator answers");
    assert_eq!(verified(&store).await.0, 20);
}
