//! When the identity file is written.

use raftlog_history::STORE_IDENTITY;
use raftlog_model::ids::OperationIndex;
use raftlog_storage::DiskErrorKind;
use raftlog_storage::identity::DataDirectoryIdentity;

use super::rig::{ReplicatorFixture, cluster, log, member};
use crate::core::{ReplicatorCore, ReplicatorCoreEffect, ReplicatorStartAction};

fn stored(fixture: &mut ReplicatorFixture) -> DataDirectoryIdentity {
    DataDirectoryIdentity::load(&mut fixture.disk).unwrap().unwrap()
}

/// A replicator whose first batch is on disk, and whose identity file is written next.
fn with_its_first_batch() -> ReplicatorFixture {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &log(&[1, 1, 1]));
    while fixture
        .disk_queue
        .front()
        .is_none_or(|(id, _)| *id != STORE_IDENTITY)
    {
        assert_eq!(stored(&mut fixture).cluster, None);
        assert!(fixture.disk_step() || fixture.execute_step() || fixture.wake_step());
    }
    assert!(fixture.core.status().persisted > OperationIndex(0));
    fixture
}

#[test]
fn identity_is_stored_after_the_first_batch_and_a_missing_log_is_refused() {
    let mut fixture = with_its_first_batch();
    fixture.settle();
    let identity = stored(&mut fixture);
    assert_eq!(
        (identity.cluster, identity.paired),
        (Some(cluster(1)), Some(member(11)))
    );
    fixture.disk.wipe();
    fixture.disk_queue.clear();
    raftlog_storage::DiskBackend::execute(&mut fixture.disk, &identity.store()).unwrap();
    let rejected =
        ReplicatorCore::open(fixture.config.clone(), &mut fixture.disk, &mut fixture.random).unwrap_err();
    assert!(rejected.to_string().contains("but no log"), "{rejected}");
}

#[test]
fn restart_stores_an_identity_that_a_crash_prevented() {
    for power_failure in [false, true] {
        let mut fixture = with_its_first_batch();
        fixture.restart(power_failure);
        fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(4)), 3);
        fixture.settle();
        assert_eq!(fixture.core.progress().executed_index, OperationIndex(3));
        assert_eq!(stored(&mut fixture).cluster, Some(cluster(1)));
    }
}

#[test]
fn identity_is_stored_later_if_the_disk_is_full() {
    let mut fixture = with_its_first_batch();
    fixture.disk.fail_next(DiskErrorKind::Full);
    fixture.settle();
    let failed = |effect: &ReplicatorCoreEffect| matches!(effect, ReplicatorCoreEffect::Fatal(_));
    assert!(!fixture.take_other_effects().iter().any(failed));
    fixture.restart_after_kill();
    assert_eq!(stored(&mut fixture).cluster, Some(cluster(1)));
}
