//! Feature level 3: attributes, submissions, archivers of earlier versions, and clusters that retain all operations.

use raftlog_application::replicated_state::ReplicatedStateDecoder;
use raftlog_storage::{retain_all::RetainAllSetting, snapshots::SnapshotStore};

use super::{
    corruption::offered,
    faults::{HOUR, run, target},
    *,
};
use crate::{
    names::ArchiveLogObjectName,
    object::{ArchiveObjectFormat, HEAD_BYTES},
    operations,
    restore::RestoredRangeWithoutMetadata,
    retention,
};

/// The operations from `from` on have attributes.
pub(super) fn cluster(operations: u64, from: u64, executor: &'static str) -> MockArchiveSource {
    let mut cluster = MockArchiveSource::new(operations, 1, executor);
    segment::tests::add_attributes(&mut cluster.log, from);
    cluster
}

/// Continues the plain log up to `last`, as version 0.1.0 did at any feature level.
pub(super) async fn archive_as_released(store: &ArchiveStore, after: usize, last: u64) {
    let log = MockArchiveSource::new(last, 1, "log").log;
    let before = after.checked_sub(1).map_or_default(|at| log[at].position);
    let object = segment::encode(CLUSTER, before, &log[after..]).unwrap();
    let name = names::log(CLUSTER, before.index + 1);
    assert_eq!(
        store.create(&name, object.into()).await,
        Ok(CreateObjectOutcome::Created)
    );
}

pub(super) async fn read(
    store: &ArchiveStore,
    wanted: std::ops::RangeInclusive<u64>,
) -> Vec<LoggedOperation> {
    let contents = store.contents(CLUSTER).await.unwrap();
    let mut all = Vec::new();
    let mut take = |_: &ArchiveObjectHeader, operations: Vec<ArchivedOperation>| {
        all.extend(operations.into_iter().map(LoggedOperation::from));
        Ok::<_, ArchiveError>(())
    };
    operations::read(store, &contents, wanted, None, &mut take)
        .await
        .unwrap();
    all
}

fn logged(operations: &[ArchivedOperation]) -> Vec<LoggedOperation> {
    operations.iter().cloned().map(Into::into).collect()
}

/// Writes the directory and replays it as a node does. Returns the operation after which its log begins, and its final state.
pub(super) async fn replay(restore: &ArchiveRestore<'_>) -> (u64, ReplicatedState) {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let written = restore
        .write(&mut disk, member(), &mut rand::rng(), &mut |_| {})
        .await
        .unwrap();
    let options = WalOptions::new(written.member.get());
    assert_eq!(
        RetainAllSetting::load(&mut disk, None).unwrap().is_on(),
        restore.whole_history_after().is_some(),
        "a node that starts without the flag keeps a whole history"
    );
    let (snapshots, _) = SnapshotStore::open(&mut disk).unwrap();
    let compacted = Wal::<LogEntry>::compacted_through_of(&mut disk, written.member.get()).unwrap();
    // The state machine of a whole history can start from a snapshot within the log.
    let mut within = snapshots.newest().filter(|newest| newest.index > compacted);
    assert_eq!(
        within.is_some(),
        restore.is_replayed() && restore.whole_history_after().is_some()
    );
    let mut state = snapshots
        .manifests()
        .find(|manifest| manifest.index == compacted)
        .map_or_else(ReplicatedState::default, |manifest| {
            let metadata = NodeSnapshotMetadata::decode(&manifest.metadata).unwrap();
            let mut decoder = ReplicatedStateDecoder::new(manifest.index);
            decoder.push(
                snapshots
                    .read_now(&mut disk, manifest.index, metadata.state_bytes)
                    .unwrap(),
            );
            let state = decoder.finish().unwrap();
            assert_eq!(state.attributes_hash, metadata.position.attributes_hash);
            state
        });
    let after = state.operation_index.0;
    let mut visit = |visit: WalReplayItem<LogEntry>| {
        if let WalReplayItem::Record(entry) = visit {
            state.check(&entry).unwrap();
            state.apply(&entry);
            if let Some(manifest) = within.take_if(|manifest| manifest.index == entry.log_index) {
                let position = NodeSnapshotMetadata::decode(&manifest.metadata).unwrap().position;
                assert_eq!(
                    (
                        manifest.term,
                        position.index,
                        position.running_hash,
                        position.attributes_hash
                    ),
                    (
                        entry.term,
                        state.operation_index.0,
                        state.running_hash,
                        state.attributes_hash
                    )
                );
            }
        }
        Ok(())
    };
    Wal::open(&mut disk, options, &mut visit).unwrap();
    assert_eq!(within, None, "it ends with an entry of the log");
    assert_eq!(
        (state.operation_index.0, state.running_hash),
        (restore.target.index, written.running_hash)
    );
    assert_eq!(
        written.running_hash == restore.target.running_hash,
        restore.erased.is_none() && restore.enforced_erasures().next().is_none()
    );
    (after, state)
}

pub(super) async fn prepare(store: &ArchiveStore, target: RestoreTarget) -> ArchiveRestore<'_> {
    ArchiveRestore::prepare(store, CLUSTER, target).await.unwrap()
}

#[tokio::test]
async fn restores_end_with_a_submission_and_have_the_hashes_and_time_of_the_cluster() {
    for (executor, omits_history) in [("state-machine", false), ("log", false), ("log", true)] {
        let (objects, store) = store();
        for operations in [6, 20, 30] {
            archive(&cluster(operations, 8, executor), &store).await;
        }
        let whole = cluster(30, 8, executor);
        assert_eq!(verified(&store).await, (30, 1, Vec::new()));
        assert_eq!(read(&store, 1..=30).await, logged(&whole.log));
        assert!(!objects.objects().contains_key(&names::log(CLUSTER, 8)));
        for (asked, index) in [
            (4, 4),
            (7, 7),
            (8, 8),
            (13, 12),
            (14, 12),
            (15, 15),
            (24, 22),
            (30, 30),
        ] {
            let mut restore = prepare(&store, RestoreTarget::Index(asked)).await;
            if omits_history {
                restore.omit_history();
            }
            assert_eq!(
                (restore.rounded_from, restore.without_attributes()),
                ((asked != index).then_some(asked), None)
            );
            let (_, state) = replay(&restore).await;
            let original = &whole.log[usize::try_from(index - 1).unwrap()];
            assert_eq!(
                (
                    state.operation_index.0,
                    state.attributes_hash,
                    state.time,
                    state.attributes_from.0
                ),
                (
                    index,
                    original.position.attributes_hash,
                    original.log_time().unwrap_or_default(),
                    if index < 8 { 0 } else { 8 }
                ),
                "{executor} at {asked}"
            );
            assert_eq!(
                state.executed_through.0,
                if executor == "log" { index } else { 0 }
            );
        }
        // All were received at 1 s.
        for (time, index) in [(1_000_007, 7), (1_000_012, 12), (1_000_013, 15), (1_000_021, 21)] {
            assert_eq!(target(&store, RestoreTarget::Time(time)).await, Ok(index));
        }
    }
}

#[tokio::test]
async fn history_after_a_gap_begins_after_a_whole_submission() {
    let (_, store) = store();
    archive(
        &MockArchiveSource {
            first: 14,
            dropped: Some(13),
            ..cluster(20, 1, "log")
        },
        &store,
    )
    .await;
    let (after, state) = replay(&prepare(&store, RestoreTarget::Last).await).await;
    assert_eq!(
        (after, state.attributes_hash),
        (15, cluster(20, 1, "log").last().position.attributes_hash)
    );
}

#[tokio::test]
async fn operations_of_a_released_archiver_are_archived_again_with_their_attributes() {
    let (objects, store) = store();
    archive(&cluster(6, 8, "log"), &store).await;
    archive_as_released(&store, 6, 14).await;
    archive_as_released(&store, 14, 20).await;
    let restore = prepare(&store, RestoreTarget::Last).await;
    let doubtful = RestoredRangeWithoutMetadata {
        first: 7,
        last: 20,
        is_certain: false,
    };
    assert_eq!(restore.without_attributes(), Some(doubtful));
    assert!(!replay(&restore).await.1.has_attributes());

    let whole = cluster(30, 8, "log");
    archive(&whole, &store).await;
    assert_eq!(read(&store, 1..=30).await, logged(&whole.log));
    assert_eq!(verified(&store).await, (30, 1, Vec::new()));
    assert_eq!(offered(&store).await, (vec![(1, 30)], String::new()));
    let restore = prepare(&store, RestoreTarget::Last).await;
    assert_eq!(restore.without_attributes(), None);
    assert_eq!(
        replay(&restore).await.1.attributes_hash,
        whole.last().position.attributes_hash
    );

    store_snapshot(&whole, &store).await;
    retention::apply(&store, CLUSTER, HOUR).await.unwrap();
    let left: Vec<_> = objects
        .objects()
        .keys()
        .filter(|name| name.contains("/log/"))
        .cloned()
        .collect();
    assert_eq!(
        left,
        [ArchiveLogObjectName {
            format: ArchiveObjectFormat::Attributes,
            first: 8
        }
        .path(CLUSTER)]
    );
    assert_eq!(verified(&store).await, (23, 1, Vec::new()));
}

#[tokio::test]
async fn operations_that_stay_without_attributes_are_restored_with_a_warning() {
    for (executor, released_end, chains) in [
        ("log", 20, &[(1, 30)][..]),
        ("state-machine", 20, &[(1, 30)]),
        ("log", 11, &[(1, 11), (30, 30)]),
    ] {
        let (_, store) = store();
        archive(&cluster(6, 8, executor), &store).await;
        archive_as_released(&store, 6, released_end).await;
        let whole = MockArchiveSource {
            first: 14,
            dropped: Some(13),
            ..cluster(30, 8, executor)
        };
        let events = archive(&whole, &store).await;
        let last = released_end.min(13);
        assert!(
            events.contains(&ArchiverEvent::WithoutAttributes(8, last)),
            "{events:?}"
        );
        let missed = events
            .iter()
            .find(|event| matches!(event, ArchiverEvent::Missed(..)));
        assert_eq!(missed, (last < 13).then_some(&ArchiverEvent::Missed(12, 13)));
        let found = verify::verify(&store, CLUSTER, &mut |_| {}).await.unwrap();
        assert_eq!((found.without_attributes, found.problems), (last - 7, Vec::new()));
        assert_eq!(offered(&store).await, (chains.to_vec(), String::new()));
        assert_eq!(read(&store, 14..=30).await, logged(&whole.log[13..]));
        let restore = prepare(&store, RestoreTarget::Index(chains[0].1.min(22))).await;
        assert_eq!(
            restore.without_attributes(),
            Some(RestoredRangeWithoutMetadata {
                first: 8,
                last,
                is_certain: true
            })
        );
        assert!(replay(&restore).await.1.has_attributes());
    }
}

#[tokio::test]
async fn released_archiver_after_a_current_archiver_extends_the_archive() {
    let (_, store) = store();
    archive(&cluster(10, 1, "state-machine"), &store).await;
    archive_as_released(&store, 0, 20).await;
    assert_eq!(verified(&store).await, (20, 1, Vec::new()));
    let restore = prepare(&store, RestoreTarget::Last).await;
    assert_eq!(
        restore.without_attributes(),
        Some(RestoredRangeWithoutMetadata {
            first: 11,
            last: 20,
            is_certain: true
        })
    );
    assert_eq!(replay(&restore).await.1.time.0, 1_000_010);
    let whole = cluster(20, 1, "state-machine");
    archive(&whole, &store).await;
    assert_eq!(read(&store, 1..=20).await, logged(&whole.log));
}

#[tokio::test]
async fn lost_segment_with_attributes_is_named_and_archived_again() {
    let (objects, store) = store();
    for operations in [10, 20, 30] {
        archive(&cluster(operations, 1, "log"), &store).await;
    }
    let name = ArchiveLogObjectName {
        format: ArchiveObjectFormat::Attributes,
        first: 11,
    }
    .path(CLUSTER);
    objects.objects().remove(&name).unwrap();
    assert!(verified(&store).await.2[0].starts_with(&name));
    let whole = cluster(30, 1, "log");
    assert!(
        archive(&whole, &store)
            .await
            .contains(&ArchiverEvent::Repaired(11, 20))
    );
    assert_eq!(read(&store, 1..=30).await, logged(&whole.log));
}

#[tokio::test]
async fn cluster_that_keeps_its_history_loses_only_snapshots_and_gets_its_history_back() {
    // The operations that replicators had dropped, the snapshots that stay, and the beginning of the restored log.
    for (executor, dropped, snapshots, begins_after) in [
        ("log", 0, 1, 0),
        ("state-machine", 0, 1, 0),
        ("state-machine", 6, 2, 10),
    ] {
        let (_, store) = store();
        for hour in 1..=4_i64 {
            let cluster = MockArchiveSource {
                keeps_history: Mutex::new(Some(true)),
                first: dropped + 1,
                dropped: Some(dropped),
                ..cluster(10 * hour.unsigned_abs(), 8, executor)
            };
            run(&cluster, &store, settings(true), || hour * HOUR).await;
        }
        retention::apply(&store, CLUSTER, 4 * HOUR).await.unwrap();
        assert_eq!(verified(&store).await, (40 - dropped, snapshots, Vec::new()));
        let mut restore = prepare(&store, RestoreTarget::Last).await;
        assert_eq!(restore.whole_history_after(), Some(begins_after));
        let (after, state) = replay(&restore).await;
        assert_eq!(
            (after, state.attributes_hash),
            (begins_after, restore.target.attributes_hash)
        );
        restore.omit_history();
        assert_eq!(replay(&restore).await.0, 40);
    }
}

#[tokio::test]
async fn kept_history_is_noted_at_the_start_of_a_session() {
    let (_, store) = store();
    archive(&MockArchiveSource::new(10, 1, "log"), &store).await;
    let lost = MockArchiveSource {
        keeps_history: Mutex::new(Some(true)),
        is_lost: true,
        ..MockArchiveSource::new(20, 1, "log")
    };
    assert!(failure(&lost, &store).await.contains("no replicator answers"));
    assert!(store.contents(CLUSTER).await.unwrap().keeps_history);
}

#[tokio::test(start_paused = true)]
async fn kept_history_is_noted_within_a_minute_of_a_change() {
    let (_, store) = store();
    let cluster = MockArchiveSource {
        is_live: true,
        ..MockArchiveSource::new(10, 1, "log")
    };
    archive(&cluster, &store).await;
    let change = async {
        sleep(Duration::from_secs(150)).await;
        assert!(!store.contents(CLUSTER).await.unwrap().keeps_history);
        *cluster.keeps_history.lock().unwrap() = Some(true);
        sleep(Duration::from_mins(1)).await;
        assert!(store.contents(CLUSTER).await.unwrap().keeps_history);
    };
    Box::pin(join(run(&cluster, &store, settings(false), || 1000), change)).await;
}

#[tokio::test]
async fn nothing_is_deleted_while_no_replicator_says_whether_it_keeps_history() {
    let (_, store) = faults::three_hours().await;
    let silent = MockArchiveSource {
        keeps_history: Mutex::new(None),
        ..MockArchiveSource::new(40, 1, "log")
    };
    let settings = ArchiverConfig {
        keep: Some(Duration::from_hours(1)),
        ..settings(true)
    };
    let events = run(&silent, &store, settings, || 4 * HOUR).await;
    let says_so = |event: &ArchiverEvent| matches!(event, ArchiverEvent::NotDeleted(why) if why.to_string().contains("has a cap"));
    assert!(events.iter().any(says_so), "{events:?}");
    assert_eq!(verified(&store).await, (40, 4, Vec::new()));
}

#[tokio::test]
async fn object_of_a_newer_format_is_not_corrupt_and_stops_retention() {
    let (objects, store) = faults::three_hours().await;
    let name = names::manifest(CLUSTER, store.contents(CLUSTER).await.unwrap().snapshots[0]);
    let mut object = objects.objects()[&name].to_vec();
    object[8] = 9;
    let crc = crc32fast::hash(&object[..HEAD_BYTES - 4]);
    object[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&crc.to_le_bytes());
    objects.objects().insert(name.clone(), object.into());
    let problems = offered(&store).await.1;
    assert!(
        problems.contains(&name) && problems.ends_with("use a newer binary"),
        "{problems}"
    );
    let found = verify::verify(&store, CLUSTER, &mut |_| {}).await.unwrap();
    assert_eq!((found.unavailable, found.problems.len()), (1, 1));
    let before = objects.objects().len();
    assert!(
        retention::apply(&store, CLUSTER, 3 * HOUR)
            .await
            .unwrap_err()
            .is_newer_format()
    );
    assert_eq!(objects.objects().len(), before);
}
