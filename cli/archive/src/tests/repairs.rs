//! Objects are lost, and the archiver makes the end restorable again, or says that it is not.

use super::{
    corruption::offered,
    faults::{HOUR, live, run, target, three_hours},
    *,
};

/// A snapshot after operation 10, and four objects of ten operations, which were received a second apart.
async fn four_objects() -> (Arc<InMemoryObjectStore>, ArchiveStore) {
    let (objects, store) = store();
    for second in 1..=4_i64 {
        let cluster = MockArchiveSource::new(10 * second.unsigned_abs(), 1, "log");
        run(&cluster, &store, settings(true), || 1000 * second).await;
    }
    (objects, store)
}

fn lose(objects: &InMemoryObjectStore, firsts: &[u64]) {
    for first in firsts {
        objects.objects().remove(&names::log(CLUSTER, *first)).unwrap();
    }
}

/// Returns the archiver's reports about repairs while `meanwhile` runs.
async fn reports(
    cluster: &MockArchiveSource,
    store: &ArchiveStore,
    meanwhile: impl Future<Output = ()>,
) -> Vec<String> {
    let archiver = ClusterArchiver {
        source: cluster,
        store,
        settings: settings(false),
        wall: || 5000,
    };
    let mut reports = Vec::new();
    let mut report = |event| match event {
        ArchiverEvent::Unrestorable(_) => reports.push("unrestorable".to_owned()),
        ArchiverEvent::Restorable => reports.push("restorable".to_owned()),
        ArchiverEvent::Repaired(first, last) => reports.push(format!("repaired {first} to {last}")),
        ArchiverEvent::Snapshot(position) => reports.push(format!("snapshot {}", position.index)),
        _ => {}
    };
    archiver.run(meanwhile, &mut report).await.unwrap();
    reports
}

#[tokio::test]
async fn single_run_fills_holes() {
    for (lost, repaired, restorable) in [
        (&[21][..], (21, 30), (1, 40)),
        (&[11, 21], (11, 30), (1, 40)),
        (&[1, 11], (11, 20), (10, 40)),
    ] {
        let (objects, store) = four_objects().await;
        lose(&objects, lost);
        // Its snapshots would not help.
        let mut cluster = MockArchiveSource::new(40, 1, "log");
        cluster.snapshot = Some(cluster.log[9].clone());
        let events = run(&cluster, &store, settings(true), || 5000).await;
        assert!(
            events.contains(&ArchiverEvent::Repaired(repaired.0, repaired.1)),
            "{events:?}"
        );
        assert_eq!(offered(&store).await, (vec![restorable], String::new()));
        assert_eq!(verified(&store).await.2, Vec::<String>::new());
    }
}

#[tokio::test]
async fn hole_before_the_newest_snapshot_is_filled_and_keeps_the_order_of_times() {
    let (objects, store) = three_hours().await;
    lose(&objects, &[11]);
    run(
        &MockArchiveSource::new(30, 1, "log"),
        &store,
        settings(true),
        || 3 * HOUR + 1,
    )
    .await;
    assert_eq!(offered(&store).await, (vec![(1, 30)], String::new()));
    assert_eq!(head_at(&store, 11).await.times.latest, 3 * HOUR);
}

#[tokio::test(start_paused = true)]
async fn a_failed_repair_before_the_newest_snapshot_is_repeated_at_the_next_check() {
    let (objects, _) = three_hours().await;
    lose(&objects, &[11]);
    let (_, store) = store_with(InMemoryObjectStore {
        objects: Mutex::new(objects.objects().clone()),
        full_until: Some(Instant::now() + Duration::from_secs(30)),
        ..InMemoryObjectStore::default()
    });
    let events = run(&live(30), &store, settings(false), || 3 * HOUR + 1).await;
    assert!(events.contains(&ArchiverEvent::Repaired(11, 20)), "{events:?}");
}

#[tokio::test]
async fn snapshot_bridges_what_cannot_be_filled() {
    let name = names::log(CLUSTER, 21);
    for case in ["dropped", "corrupt", "cold"] {
        let (objects, store) = four_objects().await;
        match case {
            "dropped" => lose(&objects, &[21]),
            "corrupt" => objects.flip(&name, 30),
            _ => drop(objects.cold.lock().unwrap().insert(name.clone())),
        }
        let mut cluster = MockArchiveSource::new(40, 35, "log");
        cluster.snapshot = Some(cluster.log[9].clone());
        let why = failure(&cluster, &store).await;
        assert!(
            why.contains("cannot be restored") && why.contains(&name),
            "{case}: {why}"
        );
        cluster.snapshot = None;
        archive(&cluster, &store).await;
        assert_eq!(target(&store, RestoreTarget::Last).await, Ok(40), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn running_archiver_reports_a_loss_within_a_minute_and_repairs_it() {
    for (first, lost, repair) in [
        (1, 21, Some("repaired 21 to 30")),
        (35, 21, Some("snapshot 40")),
        (1, 31, None),
    ] {
        let (objects, store) = four_objects().await;
        let cluster = MockArchiveSource { first, ..live(40) };
        let meanwhile = async {
            sleep(Duration::from_secs(61)).await;
            lose(&objects, &[lost]);
            sleep(Duration::from_secs(125)).await;
        };
        let found = reports(&cluster, &store, meanwhile).await;
        let expected = [
            Some("restorable"),
            Some("unrestorable"),
            repair,
            Some("restorable"),
        ];
        assert_eq!(found, expected.into_iter().flatten().collect::<Vec<_>>());
        assert_eq!(target(&store, RestoreTarget::Last).await, Ok(40));
    }
}

#[tokio::test(start_paused = true)]
async fn archiver_stays_unhealthy_while_nothing_helps() {
    let (objects, store) = four_objects().await;
    lose(&objects, &[21]);
    let mut cluster = MockArchiveSource {
        first: 35,
        ..live(40)
    };
    cluster.snapshot = Some(cluster.log[9].clone());
    let found = reports(&cluster, &store, sleep(Duration::from_mins(50))).await;
    let (verdict, snapshots) = found.split_first().unwrap();
    assert_eq!(verdict, "unrestorable");
    assert_eq!(snapshots, ["snapshot 10"; 6], "the delays double");
}

#[tokio::test(start_paused = true)]
async fn check_of_an_intact_archive_reads_each_head_once() {
    let (objects, store) = four_objects().await;
    let meanwhile = async {
        sleep(Duration::from_secs(1)).await;
        objects.reads.store(0, Ordering::Relaxed);
        sleep(Duration::from_mins(10)).await;
    };
    assert_eq!(reports(&live(40), &store, meanwhile).await, ["restorable"]);
    assert_eq!(
        objects.reads.load(Ordering::Relaxed),
        20,
        "the manifest and one byte of the snapshot, once a minute"
    );
}
