//! Schedules in a restore.

use raftlog_application::feature_gate::FeatureGateState;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_replicate_log::expiry::{ExpiryRecord, expire_operation};
use raftlog_time::UnixMicros;

use super::expiry::{history, outline, planned};
use super::level_5::{empty_disk, read_node};
use super::*;
use crate::restore::RestoreErasureSelection;
use crate::restore::RestoreExpiryPolicy::{Apply, Ignore};

const NOW: UnixMicros = UnixMicros(100);

/// The schedule of `j` has fired and expired, that of `o` is overdue, and that of `o#x` is not due.
async fn archived_schedules() -> ArchiveStore {
    let (_, store) = store();
    let mut cluster = MockArchiveSource::keeping_history("p");
    for (subject, data) in [
        ("$schedule/j#n", "{\"after_micros\":1}\nx"),
        ("$schedule/o#n", "{\"at_micros\":100}\nx"),
        ("$schedule/o#x#n", "{\"after_micros\":100}\nx"),
        ("$schedule/j#n", "{\"fired\":2}"),
        ("j", "x"),
    ] {
        cluster.append_record((EncodedSubjectAndHeaders::new(subject, []).unwrap(), data.into()));
    }
    let mut record = ExpiryRecord::default();
    record.cutoffs.raise("j", OperationIndex(6));
    record.cutoffs.raise("$schedule/j", OperationIndex(5));
    cluster.append_record(expire_operation(&record));
    archive(&cluster, &store).await;
    store
}

#[tokio::test]
async fn a_restore_counts_the_overdue_schedules_at_its_target_and_keeps_old_archivers_out() {
    let store = archived_schedules().await;
    for (target, expected) in [(4, 2), (6, 1)] {
        let mut restore = planned(&store, RestoreTarget::Index(target), Apply).await;
        restore.plan_schedules(NOW).await.unwrap();
        assert_eq!(restore.overdue_schedules.unwrap().count, expected);
        assert_eq!(history(&restore).await.len() as u64, target);
        let (_directory, mut alone) = empty_disk();
        restore
            .write(&mut alone, member(), &mut rand::rng(), &mut |_| {})
            .await
            .unwrap();
        let (_, state) = read_node(&mut alone);
        assert_eq!(state.feature_gate, FeatureGateState::Used);
    }
    let mut restore = planned(&store, RestoreTarget::Last, Apply).await;
    assert!(!restore.may_lose_schedules());
    restore.omit_history();
    assert!(restore.may_lose_schedules());
}

#[tokio::test]
async fn a_restore_erases_the_schedules_of_a_subject_and_of_a_fired_operation() {
    let store = archived_schedules().await;
    let mut restore = planned(&store, RestoreTarget::Index(6), Apply).await;
    let erasure = RestoreErasureSelection {
        subjects: ["o".to_owned()].into(),
        indexes: [6].into(),
        tags: None,
    };
    restore.erase(erasure).await.unwrap();
    restore.plan_schedules(NOW).await.unwrap();
    assert_eq!(restore.overdue_schedules.unwrap().count, 0);
    let history = history(&restore).await;
    let erased = history.iter().filter(|it| it.data == "erased");
    assert_eq!(erased.map(|it| it.index.0).collect::<Vec<_>>(), [2, 3, 6]);
}

#[tokio::test]
async fn a_restore_that_ignores_expiry_keeps_the_cutoffs_of_schedules() {
    let store = archived_schedules().await;
    let mut restore = planned(&store, RestoreTarget::Last, Ignore).await;
    restore.keep_schedules_expired();
    assert_eq!(outline(&history(&restore).await), "p1$$1j-");
}
