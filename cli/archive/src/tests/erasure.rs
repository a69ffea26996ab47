//! Restores that erase operations.

use super::attributes::{archive_as_released, cluster, prepare, replay};
use super::{CLUSTER, archive, store, store_snapshot};
use crate::restore::{RestoreErasureSelection, RestoreTarget};
use crate::{ArchiveStore, retention, segment};

fn erasure(subjects: &[&str], indexes: &[u64]) -> RestoreErasureSelection {
    RestoreErasureSelection {
        subjects: subjects.iter().map(ToString::to_string).collect(),
        indexes: indexes.iter().copied().collect(),
        tags: None,
    }
}

/// Operations from 8 on have attributes, and 13 to 15 are one submission.
async fn archived(executor: &'static str) -> ArchiveStore {
    let (_, store) = store();
    for index in [12, 22, 30] {
        archive(&cluster(index, 8, executor), &store).await;
        store_snapshot(&cluster(index, 8, executor), &store).await;
    }
    store
}

#[tokio::test]
async fn hashes_are_those_of_a_log_that_never_had_the_data() {
    let store = archived("log").await;
    let mut restore = prepare(&store, RestoreTarget::Last).await;
    restore
        .erase(erasure(&["orders/14"], &[3, 14, 18]))
        .await
        .unwrap();
    assert_eq!(restore.erased.as_ref().unwrap().operations, 3);
    let expected = cluster(30, 8, "log").log.iter().fold(
        crate::object::ArchivePosition::default(),
        |before, operation| {
            let is_erased = [3, 14, 18].contains(&operation.position.index);
            segment::next_position(
                before,
                operation.term,
                if is_erased { b"erased" } else { &operation.data },
            )
        },
    );
    let (after, state) = replay(&restore).await;
    assert_eq!((after, state.running_hash), (0, expected.running_hash));
}

#[tokio::test]
async fn hashes_of_operations_that_are_not_restored_are_replaced() {
    let store = archived("log").await;
    let hashes = async |erasure, omits_history| {
        let mut restore = prepare(&store, RestoreTarget::Last).await;
        if omits_history {
            restore.omit_history();
        }
        restore.erase(erasure).await.unwrap();
        let (after, state) = replay(&restore).await;
        assert!(after >= 14 && state.attributes_hash != restore.target.attributes_hash);
        restore.erased.unwrap().unmatched
    };
    assert_eq!(hashes(erasure(&["orders/14"], &[]), true).await, [""; 0]);
    retention::apply(&store, CLUSTER, i64::MAX).await.unwrap();
    assert_eq!(hashes(erasure(&[], &[14]), false).await, [""; 0]);
    assert_eq!(hashes(erasure(&["orders/14"], &[]), false).await, ["orders/14"]);
}

#[tokio::test]
async fn an_erasure_that_could_miss_its_data_is_refused() {
    let plain = archived("log").await;
    let log = archived("log").await;
    let machine = archived("state-machine").await;
    archive_as_released(&plain, 30, 33).await;
    for (store, erasure, part) in [
        (&machine, erasure(&[], &[14]), "state machine"),
        (&log, erasure(&[], &[14, 31]), "ends with operation 30"),
        (
            &log,
            erasure(&["orders/14", "orders/"], &[]),
            "\"orders/\": no operation",
        ),
        (
            &plain,
            erasure(&["orders/14"], &[]),
            "no subjects of the operations from 31 to 33",
        ),
    ] {
        let rejection = prepare(store, RestoreTarget::Last)
            .await
            .erase(erasure)
            .await
            .unwrap_err();
        assert!(rejection.to_string().contains(part), "{rejection}");
    }
}
