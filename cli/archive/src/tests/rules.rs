//! The erasures of a running cluster.

use raftlog_model::attributes::OperationAttributes;
use raftlog_proto::v1::ErasurePredecessor;
use raftlog_replicate_log::erasure::ErasureSelection;

use super::attributes::{archive_as_released, cluster, prepare, read, replay};
use super::*;
use crate::erasures::{self, ArchiveErasureProgress, apply, progress, progress_of_predecessor};
use crate::restore::UndoneErasureCounts;

const DAY: i64 = 86_400_000;

/// It has 30 operations, with attributes from 8 on.
fn keeping_history() -> MockArchiveSource {
    MockArchiveSource {
        keeps_history: Mutex::new(Some(true)),
        level: Some(FeatureLevel::CHUNKS),
        ..cluster(30, 8, "none")
    }
}

fn erasure(subjects: &[&str], indexes: &[u64]) -> ErasureSelection {
    ErasureSelection {
        subjects: subjects.iter().map(ToString::to_string).collect(),
        indexes: indexes.iter().copied().collect(),
        from: 1,
        through: 30,
        ..ErasureSelection::default()
    }
}

fn erase(cluster: &mut MockArchiveSource, erasure: &ErasureSelection) {
    for operation in &mut cluster.log {
        if erasure.selects(
            OperationIndex(operation.position.index),
            operation.subject(),
            operation.tags(),
        ) {
            operation.erase();
        }
    }
    let (envelope, data) = erasure.encode();
    let last = cluster.last().clone();
    let attributes = Some(OperationAttributes {
        envelope,
        ..last.attributes.unwrap()
    });
    let mut next = ArchivedOperation {
        data,
        attributes,
        is_erased: false,
        ..last
    };
    next.position = next.position_after(last.position);
    next.attributes.as_mut().unwrap().hash = next.position.attributes_hash;
    cluster.log.push(next);
}

pub(super) async fn archive_on(
    day: i64,
    cluster: &MockArchiveSource,
    store: &ArchiveStore,
) -> Result<(), ArchiveError> {
    let archiver = ClusterArchiver {
        source: cluster,
        store,
        settings: settings(true),
        wall: || day * DAY,
    };
    Box::pin(archiver.run(pending(), &mut |_| {})).await
}

/// The operations that are tombstones in the objects themselves.
pub(super) async fn stored_tombstones(store: &ArchiveStore) -> Vec<u64> {
    let mut tombstones = Vec::new();
    for listed in store.contents(CLUSTER).await.unwrap().log {
        let (_, operations) = store.read_segment(CLUSTER, listed).await.unwrap();
        tombstones.extend(
            operations
                .iter()
                .filter(|it| it.is_erased)
                .map(|it| it.position.index),
        );
    }
    tombstones
}

async fn assert_reads_like(cluster: &MockArchiveSource, store: &ArchiveStore) {
    let expected: Vec<LoggedOperation> = cluster.log.iter().cloned().map(Into::into).collect();
    assert_eq!(read(store, 1..=cluster.last().position.index).await, expected);
    assert_eq!(verified(store).await.2, [""; 0]);
}

#[tokio::test]
async fn reads_obey_a_rule_at_once_and_objects_when_it_is_due() {
    let (_, store) = store();
    let mut cluster = keeping_history();
    archive_on(0, &cluster, &store).await.unwrap();
    erase(&mut cluster, &erasure(&["orders/14"], &[3]));
    assert_eq!(
        progress(&store, CLUSTER, 31).await,
        Ok(ArchiveErasureProgress::NotStored)
    );
    archive_on(1, &cluster, &store).await.unwrap();
    erase(&mut cluster, &erasure(&["orders/16"], &[]));
    for (day, tombstones, first, second) in [
        (
            7,
            vec![],
            ArchiveErasureProgress::Stored(DAY),
            ArchiveErasureProgress::Stored(7 * DAY),
        ),
        (
            8,
            vec![3, 14],
            ArchiveErasureProgress::Applied,
            ArchiveErasureProgress::Stored(7 * DAY),
        ),
        (
            14,
            vec![3, 14, 16],
            ArchiveErasureProgress::Applied,
            ArchiveErasureProgress::Applied,
        ),
    ] {
        archive_on(day, &cluster, &store).await.unwrap();
        assert_reads_like(&cluster, &store).await;
        assert_eq!(stored_tombstones(&store).await, tombstones);
        assert_eq!(progress(&store, CLUSTER, 31).await, Ok(first));
        assert_eq!(progress(&store, CLUSTER, 32).await, Ok(second));
        for target in [RestoreTarget::Index(20), RestoreTarget::Last] {
            replay(&prepare(&store, target).await).await;
        }
    }
}

#[tokio::test]
async fn an_ignored_erasure_brings_back_what_was_archived_before_it() {
    let (_, store) = store();
    let mut earlier = keeping_history();
    earlier.log.truncate(20);
    archive_on(0, &earlier, &store).await.unwrap();
    let mut cluster = keeping_history();
    erase(&mut cluster, &erasure(&[], &[10, 11, 12, 27]));
    erase(&mut cluster, &erasure(&[], &[12]));
    archive_on(0, &cluster, &store).await.unwrap();
    let ignore = async |index| {
        let mut restore = prepare(&store, RestoreTarget::Last).await;
        restore
            .ignore_erasures([index].into())
            .await
            .map(|()| restore.undone)
    };
    assert_eq!(
        ignore(31).await,
        Ok(Some(UndoneErasureCounts {
            restored: 2,
            lost: 1,
            still_erased: 1
        }))
    );
    assert!(
        ignore(30)
            .await
            .unwrap_err()
            .to_string()
            .contains("there is none")
    );
    archive_on(7, &cluster, &store).await.unwrap();
    assert!(
        ignore(31)
            .await
            .unwrap_err()
            .to_string()
            .contains("its data are gone")
    );
}

#[tokio::test]
async fn two_archivers_with_different_rules_do_not_undo_each_other() {
    let (_, store) = store();
    archive_on(0, &keeping_history(), &store).await.unwrap();
    let apply = async |index| apply::to_log(&store, CLUSTER, &[(31, erasure(&[], &[index]))].into()).await;
    assert_eq!(join(apply(10), apply(11)).await, (Ok(()), Ok(())));
    assert_eq!(stored_tombstones(&store).await, [10, 11]);
}

#[tokio::test]
async fn an_erasure_is_not_done_while_an_object_cannot_be_replaced() {
    let (memory, store) = store();
    let mut cluster = keeping_history();
    archive_on(0, &cluster, &store).await.unwrap();
    erase(&mut cluster, &erasure(&[], &[3, 14]));
    archive_on(0, &cluster, &store).await.unwrap();
    memory.is_locked.store(true, Ordering::Relaxed);
    assert!(archive_on(7, &cluster, &store).await.is_err());
    memory.is_locked.store(false, Ordering::Relaxed);
    memory.cold.lock().unwrap().insert(names::log(CLUSTER, 1));
    assert!(archive_on(7, &cluster, &store).await.is_err());
    memory.cold.lock().unwrap().clear();
    assert_eq!(stored_tombstones(&store).await, [14]);
    assert_eq!(
        progress(&store, CLUSTER, 31).await,
        Ok(ArchiveErasureProgress::Stored(0))
    );
    archive_on(7, &cluster, &store).await.unwrap();
    assert_eq!(
        progress(&store, CLUSTER, 31).await,
        Ok(ArchiveErasureProgress::Applied)
    );
}

#[tokio::test]
async fn old_versions_and_the_erasures_of_a_predecessor_mean_not_done() {
    use ArchiveErasureProgress::{Applied, Forgotten, InOldVersions, Predecessor};
    let (memory, store) = store();
    let mut cluster = keeping_history();
    archive_on(0, &cluster, &store).await.unwrap();
    let hash = cluster.last().position.running_hash;
    let after_restore = async |restore_may_have_erased, running_hash| {
        let predecessor = ErasurePredecessor {
            cluster_id: CLUSTER,
            index: 30,
            running_hash,
            restore_may_have_erased,
        };
        progress_of_predecessor(&store, CLUSTER + 1, predecessor, 0)
            .await
            .unwrap()
    };
    assert_eq!(after_restore(true, hash).await, Applied);
    assert_eq!(after_restore(true, !hash).await, Predecessor(CLUSTER));

    erase(&mut cluster, &erasure(&[], &[14]));
    archive_on(0, &cluster, &store).await.unwrap();
    assert_eq!(after_restore(true, hash).await, Predecessor(CLUSTER));
    archive_on(7, &cluster, &store).await.unwrap();
    assert_eq!(after_restore(true, hash).await, Applied);
    assert_eq!(after_restore(false, hash).await, Forgotten(31));

    memory.is_versioned.store(true, Ordering::Relaxed);
    assert_eq!(after_restore(true, hash).await, InOldVersions);
    assert_eq!(progress(&store, CLUSTER, 31).await, Ok(InOldVersions));
}

#[tokio::test]
async fn only_its_repeat_makes_up_for_a_forgotten_erasure() {
    use ArchiveErasureProgress::{Applied, Forgotten, NotStored};
    let of_prefix = |prefix: &str| ErasureSelection {
        prefixes: [prefix.to_owned()].into(),
        ..erasure(&[], &[])
    };
    let ending_at = |through| ErasureSelection {
        through,
        ..of_prefix("orders/")
    };
    let by_time = ErasureSelection {
        before: Some(1),
        ..of_prefix("orders/")
    };
    let order = || erasure(&["orders/14"], &[]);
    let predecessor = ErasurePredecessor {
        cluster_id: CLUSTER,
        index: 20,
        ..ErasurePredecessor::default()
    };
    for (forgotten, repeat, expected) in [
        (order(), Some(of_prefix("visits/")), Forgotten(31)),
        (order(), Some(ending_at(19)), Forgotten(31)),
        (order(), Some(by_time), Forgotten(31)),
        (
            of_prefix("orders/"),
            Some(erasure(&["orders/"], &[])),
            Forgotten(31),
        ),
        (erasure(&[], &[14, 15]), Some(erasure(&[], &[14])), Forgotten(31)),
        (order(), None, NotStored),
        (order(), Some(order()), Applied),
        (order(), Some(ending_at(20)), Applied),
        (of_prefix("orders/1/"), Some(of_prefix("orders/")), Applied),
        (erasure(&[], &[14, 25]), Some(erasure(&[], &[14])), Applied),
    ] {
        let (_, store) = store();
        erasures::write(&store, CLUSTER, 31, &forgotten, 0).await.unwrap();
        erasures::note_applied(&store, CLUSTER, 31).await.unwrap();
        if let Some(repeat) = &repeat {
            erasures::write(&store, CLUSTER + 1, 40, repeat, 0).await.unwrap();
        }
        let found = progress_of_predecessor(&store, CLUSTER + 1, predecessor, 40).await;
        assert_eq!(found, Ok(expected), "{forgotten:?}, {repeat:?}");
    }
}

#[tokio::test]
async fn a_copy_without_subjects_means_not_done() {
    let (_, store) = store();
    archive_as_released(&store, 0, 20).await;
    let mut cluster = keeping_history();
    erase(&mut cluster, &erasure(&["orders/14"], &[]));
    for day in [0, 7] {
        archive_on(day, &cluster, &store).await.unwrap();
        let name = names::log(CLUSTER, 1);
        assert_eq!(
            progress(&store, CLUSTER, 31).await,
            Ok(ArchiveErasureProgress::WithoutSubjects(name))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_replaces_nothing_is_reported_before_the_rule_is_due() {
    let (memory, store) = store();
    memory.is_locked.store(true, Ordering::Relaxed);
    let mut cluster = keeping_history();
    cluster.is_live = true;
    erase(&mut cluster, &erasure(&[], &[14]));
    archive_on(0, &cluster, &store).await.unwrap();
    let archiver = ClusterArchiver {
        source: &cluster,
        store: &store,
        settings: settings(false),
        wall: || 0,
    };
    let mut events = Vec::new();
    let stop = sleep(Duration::from_secs(1));
    Box::pin(archiver.run(stop, &mut |event| events.push(event)))
        .await
        .unwrap();
    let problem = ArchiverEvent::ErasureProblem(Some(ArchiveError::temporary("it is locked")));
    assert!(events.contains(&problem), "{events:?}");
}

#[tokio::test]
async fn the_snapshot_of_a_former_state_machine_is_not_restored_and_then_deleted() {
    let (_, store) = store();
    archive_on(
        0,
        &MockArchiveSource {
            executor: "state-machine",
            ..keeping_history()
        },
        &store,
    )
    .await
    .unwrap();
    let mut cluster = keeping_history();
    erase(&mut cluster, &erasure(&[], &[14]));
    archive_on(0, &cluster, &store).await.unwrap();
    assert!(
        prepare(&store, RestoreTarget::Index(30))
            .await
            .check_erasures()
            .is_err()
    );
    archive_on(7, &cluster, &store).await.unwrap();
    replay(&prepare(&store, RestoreTarget::Index(30)).await).await;
    assert_eq!(verified(&store).await, (31, 1, Vec::new()));
}

#[tokio::test]
async fn a_damaged_or_lost_rule_stops_a_restore() {
    let (memory, store) = store();
    let mut cluster = keeping_history();
    archive_on(0, &cluster, &store).await.unwrap();
    erase(&mut cluster, &erasure(&["orders/14"], &[]));
    archive_on(1, &cluster, &store).await.unwrap();
    let name = store.rule_names(CLUSTER).await.unwrap().stored[&31].path(CLUSTER);
    memory.flip(&name, 16);
    assert!(verified(&store).await.2[0].contains(&name));
    assert!(
        erasures::ArchiveErasureRules::read(&store, &store.contents(CLUSTER).await.unwrap())
            .await
            .is_err()
    );

    erase(&mut cluster, &erasure(&[], &[1]));
    archive_on(2, &cluster, &store).await.unwrap();
    memory.objects().remove(&name);
    let directory = tempfile::tempdir().unwrap();
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let restore = prepare(&store, RestoreTarget::Last).await;
    let written = restore
        .write(&mut disk, member(), &mut rand::rng(), &mut |_| {})
        .await;
    assert!(written.unwrap_err().to_string().contains("erasure 31 is missing"));
}

#[tokio::test]
async fn the_only_snapshot_that_restores_the_operations_after_a_gap_is_left_to_a_person() {
    let (_, store) = store();
    archive_on(
        0,
        &MockArchiveSource {
            executor: "http",
            first: 11,
            dropped: Some(10),
            ..keeping_history()
        },
        &store,
    )
    .await
    .unwrap();
    let mut cluster = keeping_history();
    erase(&mut cluster, &erasure(&[], &[14]));
    archive_on(0, &cluster, &store).await.unwrap();
    let rejection = archive_on(7, &cluster, &store).await.unwrap_err().to_string();
    assert!(rejection.contains("first snapshot after a gap"), "{rejection}");
    assert_eq!(prepare(&store, RestoreTarget::Index(30)).await.target.index, 30);
    assert_eq!(
        progress(&store, CLUSTER, 31).await,
        Ok(ArchiveErasureProgress::Stored(0))
    );
}
