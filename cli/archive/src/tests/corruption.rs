//! Lists, checks and restores of archives with missing and corrupt objects.

use super::{
    faults::{HOUR, run, target, three_hours},
    *,
};
use crate::operations;

/// The ranges that `list` offers, and its problems. Restores each operation in them.
pub(super) async fn offered(store: &ArchiveStore) -> (Vec<(u64, u64)>, String) {
    let view = inventory::view(store, CLUSTER).await.unwrap();
    let ranges = view
        .chains
        .iter()
        .filter_map(|chain| Some((chain.restorable_from?, chain.last)));
    let ranges: Vec<_> = ranges.collect();
    for index in ranges
        .iter()
        .flat_map(|(from, to)| [*from, from.midpoint(*to), *to])
    {
        assert!(
            restored(store, RestoreTarget::Index(index)).await.0.is_some(),
            "{index}"
        );
    }
    (ranges, view.problems.join("\n"))
}

#[tokio::test]
async fn corrupt_head_of_the_newest_segment_leaves_earlier_operations_restorable() {
    let (objects, store) = three_hours().await;
    let cluster = MockArchiveSource::new(40, 1, "log");
    run(&cluster, &store, settings(true), || 3 * HOUR + 1).await;
    let name = names::log(CLUSTER, 31);
    objects.flip(&name, 30);
    let (ranges, problems) = offered(&store).await;
    assert_eq!(ranges, [(1, 30)]);
    assert!(problems.contains(&name), "{problems}");
    assert_eq!(target(&store, at_millis(2 * HOUR)).await, Ok(20));
    for rejected in [RestoreTarget::Last, RestoreTarget::Index(35), at_millis(4 * HOUR)] {
        let why = target(&store, rejected).await.unwrap_err();
        assert!(why.contains(&name) && why.contains("--at 30"), "{why}");
    }
    let why = failure(&cluster, &store).await;
    assert!(why.contains(&name) && why.contains("move it out"), "{why}");
    objects.objects().remove(&name);
    archive(&cluster, &store).await;
    assert_eq!(offered(&store).await, (vec![(1, 40)], String::new()));
}

#[tokio::test]
async fn older_snapshot_replaces_a_snapshot_without_manifest_or_part() {
    for loses_part in [false, true] {
        let (objects, store) = three_hours().await;
        let newest = store.contents(CLUSTER).await.unwrap().snapshots[2];
        let mut name = names::manifest(CLUSTER, newest);
        if loses_part {
            name = names::data(CLUSTER, newest, 0);
            objects.objects().remove(&name);
        } else {
            objects.flip(&name, 100);
        }
        let (ranges, problems) = offered(&store).await;
        assert_eq!(ranges, [(1, 30)]);
        assert!(
            problems.contains(&name) && problems.contains("whole directory"),
            "{problems}"
        );
        assert_eq!(target(&store, RestoreTarget::Last).await, Ok(30));
    }
}

#[tokio::test]
async fn operations_across_a_missing_segment_are_not_offered() {
    let (objects, store) = three_hours().await;
    let name = names::log(CLUSTER, 11);
    objects.objects().remove(&name);
    let (ranges, problems) = offered(&store).await;
    assert_eq!(ranges, [(1, 10), (20, 30)]);
    assert!(problems.starts_with(&name), "{problems}");
    let problems = verified(&store).await.2;
    assert!(
        matches!(&problems[..], [only] if only.starts_with(&name)),
        "{problems:?}"
    );
    let why = target(&store, RestoreTarget::Index(15)).await.unwrap_err();
    assert!(why.contains(&name) && why.contains("--at 10 or --at 20"), "{why}");
}

#[tokio::test]
async fn archive_without_snapshots_is_intact_and_cannot_be_restored() {
    let (objects, store) = three_hours().await;
    objects.objects().retain(|name, _| !name.contains("/snapshots/"));
    let found = verify::verify(&store, CLUSTER, &mut |_| {}).await.unwrap();
    assert_eq!((found.restorable, found.problems), (false, Vec::new()));
}

/// Earlier archivers wrote such snapshots, and so does an archiver that is killed before it writes a gap.
#[tokio::test]
async fn snapshot_after_the_end_of_the_log_is_offered() {
    let (_, store) = store();
    store_snapshot(&MockArchiveSource::new(15, 1, "state-machine"), &store).await;
    assert_eq!(offered(&store).await, (vec![(15, 15)], String::new()));
    assert_eq!(verified(&store).await, (0, 1, Vec::new()));
    for last in [RestoreTarget::Last, at_millis(1000)] {
        assert_eq!(target(&store, last).await, Ok(15));
    }
}

#[tokio::test]
async fn restore_knows_that_its_time_is_after_the_end() {
    let (_, store) = three_hours().await;
    for (time, is_after_end) in [(2 * HOUR + 1, false), (3 * HOUR, false), (3 * HOUR + 1, true)] {
        let restore = ArchiveRestore::prepare(&store, CLUSTER, at_millis(time)).await;
        assert_eq!(restore.unwrap().is_after_end, is_after_end, "{time}");
    }
}

#[tokio::test]
async fn read_across_a_gap_says_where_to_continue() {
    let (_, store) = three_hours().await;
    archive(&MockArchiveSource::new(50, 51, "log"), &store).await;
    let log = &store.contents(CLUSTER).await.unwrap();
    let read = operations::read::<ArchiveError>(&store, log, 1..=50, None, &mut |_, _| Ok(())).await;
    let why = read.unwrap_err().to_string();
    assert!(
        why.contains("gap from operation 31 to 50") && why.contains("--first 51"),
        "{why}"
    );
}
