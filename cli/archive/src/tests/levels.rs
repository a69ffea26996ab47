//! The feature level of a restored cluster. One from before the raise to the latest level is the way back to the previous version.

use super::{
    attributes::{cluster, prepare, replay},
    *,
};
use crate::level::{self, FeatureLevelRecord, ReachedFeatureLevel};

const PREVIOUS: FeatureLevel = FeatureLevel::SERVED_MIN;
const LATEST: FeatureLevel = FeatureLevel::LATEST;
/// When the archiver sees the raise, in milliseconds. All operations are earlier.
const RAISE_TIME: i64 = 9_000;

fn cluster_at(level: FeatureLevel, operations: u64, executor: &'static str) -> MockArchiveSource {
    MockArchiveSource {
        level: Some(level),
        snapshot_level: Some(level),
        ..cluster(operations, 1, executor)
    }
}

async fn record_raise(store: &ArchiveStore, index: u64, level: FeatureLevel) {
    let record = FeatureLevelRecord {
        reached: ReachedFeatureLevel { index, level },
        time: RAISE_TIME,
    };
    let name = names::level(CLUSTER, record);
    store.create(&name, level::TEXT.into()).await.unwrap();
}

async fn restored_level(store: &ArchiveStore, target: RestoreTarget) -> FeatureLevel {
    replay(&prepare(store, target).await).await.1.feature_level
}

#[tokio::test]
async fn restore_has_the_level_of_its_source() {
    for executor in ["log", "state-machine"] {
        for level in [PREVIOUS, LATEST] {
            let (_, store) = store();
            archive(&cluster_at(level, 15, executor), &store).await;
            assert_eq!(
                restored_level(&store, RestoreTarget::Last).await,
                level,
                "{executor}"
            );
        }
    }
}

#[tokio::test]
async fn snapshot_after_a_raise_does_not_raise_a_restore_to_the_moment_before_it() {
    for executor in ["log", "state-machine"] {
        let (_, store) = store();
        archive(&cluster_at(PREVIOUS, 15, executor), &store).await;
        archive(&cluster_at(PREVIOUS, 30, executor), &store).await;
        record_raise(&store, 30, LATEST).await;
        store_snapshot(&cluster_at(LATEST, 30, executor), &store).await;
        for (target, expected) in [
            (RestoreTarget::Index(30), PREVIOUS),
            (at_millis(RAISE_TIME - 1), PREVIOUS),
            (at_millis(RAISE_TIME), LATEST),
            (RestoreTarget::Last, LATEST),
        ] {
            assert_eq!(
                restored_level(&store, target).await,
                expected,
                "{executor} at {target:?}"
            );
        }
    }
}

#[tokio::test]
async fn operations_after_a_raise_are_not_archived_without_it() {
    for executor in ["log", "state-machine"] {
        let (_, store) = store();
        archive(&cluster_at(PREVIOUS, 15, executor), &store).await;
        let raised = MockArchiveSource {
            raised_after: Some(15),
            ..cluster_at(PREVIOUS, 30, executor)
        };
        archive(&raised, &store).await;
        for (index, expected) in [(15, PREVIOUS), (30, LATEST)] {
            let level = restored_level(&store, RestoreTarget::Index(index)).await;
            assert_eq!(level, expected, "{executor} at {index}");
        }
    }
}

#[tokio::test]
async fn level_of_a_later_version_is_not_restored() {
    let (_, store) = store();
    archive(&cluster_at(LATEST, 15, "log"), &store).await;
    record_raise(&store, 15, FeatureLevel::REHEARSED).await;
    let error = ArchiveRestore::prepare(&store, CLUSTER, RestoreTarget::Last)
        .await
        .err()
        .unwrap();
    assert!(error.to_string().contains("use a newer raftctl"), "{error}");
}
