//! The pass that removes erased data from chunks. The simulator adds crashes and full disks.

use raftlog_model::ids::OperationIndex;
use raftlog_model::lineage::id_after_erasure;
use raftlog_replicate_log::CopiedOperations;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_storage::{DataFileName, DiskIoOp};

use super::rig::{NODE, ReplicatorFixture, cluster, follows_at, member};
use super::sealing::{assert_readable, chunk, events, put, sealed};
use crate::core::{
    LogOperation, RecoverySourceCluster, ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStartAction,
    ToReplicator,
};

/// Appends an erasure of the operation with this index, and turns that into a tombstone.
fn append_erasure(log: &mut Vec<LogOperation>, index: u64) {
    let last = log.last().unwrap().position();
    let erasure = ErasureSelection {
        indexes: [index].into(),
        from: index,
        through: last.index.0,
        ..ErasureSelection::default()
    };
    let (envelope, data) = erasure.encode();
    let mut operation = follows_at(last, 1000, data);
    let attributes = operation.attributes.as_mut().unwrap();
    attributes.envelope = envelope;
    attributes.hash = attributes.expected_hash(last.attributes_hash);
    log[usize::try_from(index - 1).unwrap()].erase();
    log.push(operation);
}

/// Commits an erasure of the operation with this index, and turns that into a tombstone in `log`.
pub(super) fn erase(fixture: &mut ReplicatorFixture, log: &mut Vec<LogOperation>, index: u64) {
    append_erasure(log, index);
    let erasure = log.last().unwrap();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(erasure.index), 0);
    fixture.feed(stream, std::slice::from_ref(erasure));
    fixture.settle();
}

/// Runs a pass, and returns the chunks that it replaces.
pub(super) fn pass(fixture: &mut ReplicatorFixture) -> Vec<DataFileName> {
    fixture.handle(ReplicatorCoreEvent::EraseNow(fixture.core.erasure().last));
    let mut written = Vec::new();
    loop {
        if let Some((_, DiskIoOp::Replace { file, .. })) = fixture.disk_queue.front()
            && DataFileName::parse_chunk(&file.to_string()).is_some()
        {
            written.push(*file);
        }
        if !fixture.disk_step() && !fixture.wake_step() {
            return written;
        }
    }
}

#[test]
fn one_pass_writes_each_affected_chunk_once_and_none_that_obeys() {
    let mut log = events("order", 30);
    let mut fixture = sealed(&log, 1);
    for index in [12, 13, 25] {
        erase(&mut fixture, &mut log, index);
    }
    assert_readable(&mut fixture, &log);
    assert_eq!(fixture.core.erasure().erased_through, OperationIndex(0));
    assert_eq!(pass(&mut fixture), [chunk(11, 20), chunk(21, 30)]);

    erase(&mut fixture, &mut log, 12);
    assert_eq!(pass(&mut fixture), []);
    fixture.restart_after_power_failure();
    assert_eq!(fixture.core.erasure().erased_through, OperationIndex(34));
    assert_readable(&mut fixture, &log);
}

#[test]
fn a_copy_of_an_erased_history_needs_a_pass_only_if_a_segment_has_operations_that_were_cut_off() {
    for (cut_off, pending) in [(0, 0), (3, 1)] {
        let mut log = events("order", 3);
        let mut fixture = ReplicatorFixture::new();
        if cut_off > 0 {
            fixture.restart_with_uncommitted(&log[..cut_off]);
        }
        append_erasure(&mut log, 2);
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 4);
        let mut copied = CopiedOperations::new(&log, OperationIndex(4));
        copied.is_audited = true;
        let message = ToReplicator::Copied(copied);
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
        fixture.settle();
        assert_eq!(fixture.core.erasure().last, OperationIndex(4));
        assert_eq!(fixture.core.erasure().pending, pending);
    }
}

#[test]
fn a_damaged_chunk_blocks_a_pass_until_it_is_put_back() {
    let mut log = events("order", 30);
    let mut fixture = sealed(&log, 1);
    let intact = fixture.disk.content(chunk(11, 20)).unwrap().to_vec();
    put(&mut fixture, chunk(11, 20), &intact[..intact.len() - 1]);
    erase(&mut fixture, &mut log, 12);
    pass(&mut fixture);
    let segments = fixture.core.status().wal_segments;
    pass(&mut fixture);
    assert_eq!(
        fixture.core.status().wal_segments,
        segments,
        "another attempt takes no space"
    );
    assert!(fixture.core.erasure().is_blocked);
    assert_eq!(fixture.core.erasure().erased_through, OperationIndex(0));

    put(&mut fixture, chunk(11, 20), &intact);
    pass(&mut fixture);
    assert_eq!(fixture.core.erasure().erased_through, OperationIndex(31));
    assert_readable(&mut fixture, &log);
}

#[test]
fn a_history_with_the_same_hashes_does_not_join_a_restore_with_other_stubs() {
    let log = events("order", 10);
    let mut fixture = sealed(&log, 1);
    fixture.restart_after_kill();
    let parent = RecoverySourceCluster {
        cluster: cluster(1),
        operation_index: log[9].index,
        running_hash: log[9].running_hash,
    };
    fixture.opened_with(
        id_after_erasure(cluster(1), cluster(2)),
        member(12),
        NODE,
        Some(parent),
    );
    assert!(
        fixture
            .other_effects
            .iter()
            .any(|effect| matches!(effect, ReplicatorCoreEffect::Quarantine { fork: None, .. }))
    );
}
