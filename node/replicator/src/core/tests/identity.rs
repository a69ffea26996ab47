//! When the identity file is written.

use raftlog_history::STORE_IDENTITY;
use raftlog_raft::ids::OperationIndex;
use raftlog_storage::DiskErrorKind;
use raftlog_storage::identity::Identity;

use super::rig::{Rig, cluster, log, member};
use crate::core::{Effect, Replicator, ReplicatorStartAction};

fn stored(rig: &mut Rig) -> Identity {
    Identity::load(&mut rig.disk).unwrap().unwrap()
}

/// A replicator whose first batch is on disk, and whose identity file is written next.
fn with_its_first_batch() -> Rig {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &log(&[1, 1, 1]), 3);
    while rig.disk_queue.front().is_none_or(|(id, _)| *id != STORE_IDENTITY) {
        assert_eq!(stored(&mut rig).cluster, None);
        assert!(rig.disk_step() || rig.execute_step() || rig.wake_step());
    }
    assert!(rig.core.status().persisted > OperationIndex(0));
    rig
}

#[test]
fn identity_is_stored_after_the_first_batch_and_a_missing_log_is_refused() {
    let mut rig = with_its_first_batch();
    rig.settle();
    let identity = stored(&mut rig);
    assert_eq!(
        (identity.cluster, identity.paired),
        (Some(cluster(1)), Some(member(11)))
    );
    rig.disk.wipe();
    rig.disk_queue.clear();
    raftlog_storage::Disk::execute(&mut rig.disk, &identity.store()).unwrap();
    let refused = Replicator::open(rig.config.clone(), &mut rig.disk, &mut rig.random).unwrap_err();
    assert!(refused.to_string().contains("but no log"), "{refused}");
}

#[test]
fn restart_stores_an_identity_that_a_crash_prevented() {
    for power_failure in [false, true] {
        let mut rig = with_its_first_batch();
        rig.restart(power_failure);
        rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(4)), 3);
        rig.settle();
        assert_eq!(rig.core.progress().executed_index, OperationIndex(3));
        assert_eq!(stored(&mut rig).cluster, Some(cluster(1)));
    }
}

#[test]
fn identity_is_stored_later_if_the_disk_is_full() {
    let mut rig = with_its_first_batch();
    rig.disk.fail_next(DiskErrorKind::Full);
    rig.settle();
    let failed = |effect: &Effect| matches!(effect, Effect::Fatal(_));
    assert!(!rig.take_others().iter().any(failed));
    rig.restart_after_kill();
    assert_eq!(stored(&mut rig).cluster, Some(cluster(1)));
}
