//! A replicator with a sealed history that is ahead of its recovered node.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use raftlog_history::{
    HistoryForkPoint, OfflineReplicatorLog, OfflineReplicatorLogError, RecoveryReexecutionPolicy,
    TruncateAtForkOutcome, fork, keep_shared,
};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_model::lineage::id_after_erasure;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome, FileSystemDiskBackend,
    quarantine,
};

use super::rig::{NODE, ReplicatorFixture, cluster, follows_at, member};
use super::sealing::{assert_readable, chunk, events, kept, sealed};
use super::snapshots::fetch;
use crate::core::{
    LogOperation, RecoverySourceCluster, ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStartAction,
    ToReplicator,
};

pub(super) fn fork_at(operation: &LogOperation) -> HistoryForkPoint {
    HistoryForkPoint {
        cluster: cluster(2),
        index: operation.index,
        running_hash: operation.running_hash,
        node_log_start: None,
    }
}

fn keep(
    old: &mut MemoryDisk,
    new: &mut dyn DiskBackend,
    fork: HistoryForkPoint,
) -> Result<TruncateAtForkOutcome, OfflineReplicatorLogError> {
    keep_shared(old, new, fork, RecoveryReexecutionPolicy::Kept, &mut |_| false)
}

fn empty_disk() -> MemoryDisk {
    MemoryDisk::new(64 << 20)
}

pub(super) fn continue_after(
    fixture: &mut ReplicatorFixture,
    fork: HistoryForkPoint,
) -> TruncateAtForkOutcome {
    let mut old = std::mem::replace(&mut fixture.disk, empty_disk());
    let fsyncs = old.fsyncs();
    let kept = keep(&mut old, &mut fixture.disk, fork).unwrap();
    assert_eq!(old.fsyncs(), fsyncs, "the old directory is unchanged");
    fixture.restart_after_power_failure();
    fixture.settle();
    kept
}

#[test]
fn only_a_sealed_history_is_kept_and_never_after_an_erasure() {
    let log = events("order", 15);
    let asked = |mut fixture: ReplicatorFixture, recovered: ClusterId| {
        let parent = RecoverySourceCluster {
            cluster: cluster(1),
            operation_index: log[13].index,
            running_hash: log[13].running_hash,
        };
        fixture.restart_after_kill();
        fixture.opened_with(recovered, member(12), NODE, Some(parent));
        match fixture.other_effects.pop() {
            Some(ReplicatorCoreEffect::Quarantine { fork, .. }) => fork,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(asked(sealed(&log, 1), cluster(2)), Some(fork_at(&log[13])));
    assert_eq!(
        asked(sealed(&log, 1), id_after_erasure(cluster(1), cluster(2))),
        None
    );
    assert_eq!(asked(ReplicatorFixture::holding(&log).0, cluster(2)), None);
}

#[test]
fn recovered_cluster_continues_the_shared_history_wherever_that_ends() {
    for shared in [1, 10, 17, 30, 34] {
        let mut log = events("order", 35);
        let mut fixture = sealed(&log, 1);
        fixture.executed_indexes.clear();
        log.truncate(shared);
        let last = log[shared - 1].position();
        assert_eq!(
            continue_after(&mut fixture, fork_at(&log[shared - 1])),
            TruncateAtForkOutcome::Through(last.index)
        );
        assert_eq!(kept(&fixture).kept_through, last.index);
        assert_eq!(fixture.core.status().attributes_from, OperationIndex(1));

        let stream = fixture.opened_by(cluster(2), member(12), NODE);
        let message = ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(last.index + 1),
            commit: last.index,
            attributes_from: OperationIndex(1),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        };
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
        log.push(follows_at(last, 99, "after the recovery"));
        fixture.feed(stream, &log[shared..]);
        fixture.settle();
        fixture.restart_after_power_failure();
        assert_readable(&mut fixture, &log);
        assert_eq!(fixture.executed_indexes, [last.index.0 + 1]);
    }
}

#[test]
fn nothing_is_kept_of_another_history() {
    let mut fixture = sealed(&events("order", 25), 1);
    assert_eq!(
        continue_after(&mut fixture, fork_at(&events("other", 25)[21])),
        TruncateAtForkOutcome::Nothing
    );
    assert_eq!(fixture.core.cluster(), None);
}

#[test]
fn history_that_cannot_be_compared_stays_with_the_old_cluster() {
    let log = events("order", 35);
    let unwritten = sealed(&log[..20], 1);
    let mut damaged = sealed(&log, 1);
    damaged.disk.truncate(chunk(21, 30), 50);
    for mut fixture in [Box::new(unwritten), Box::new(damaged)] {
        assert_eq!(
            continue_after(&mut fixture, fork_at(&log[24])),
            TruncateAtForkOutcome::Through(log[19].index)
        );
        assert_eq!(fixture.core.cluster(), Some(cluster(1)));
        assert_readable(&mut fixture, &log[..20]);
    }
}

#[test]
fn damaged_chunks_do_not_cost_the_others() {
    let log = events("order", 45);
    let mut fixture = sealed(&log, 1);
    fixture.disk.remove(chunk(1, 10));
    fixture.disk.corrupt_byte(chunk(21, 30), 20);
    assert_eq!(
        continue_after(&mut fixture, fork_at(&log[34])),
        TruncateAtForkOutcome::Through(log[34].index)
    );
    assert_readable(&mut fixture, &log[10..20]);
    assert_readable(&mut fixture, &log[30..35]);
    assert!(fetch(&mut fixture, 5).is_err());
    assert!(fetch(&mut fixture, 25).is_err());
}

#[test]
fn history_without_an_identity_file_is_not_taken_for_an_empty_directory() {
    assert!(OfflineReplicatorLog::open(&mut empty_disk()).unwrap().is_none());
    let mut fixture = sealed(&events("order", 15), 1);
    fixture.disk.remove(DataFileName::named("identity"));
    assert!(OfflineReplicatorLog::open(&mut fixture.disk).is_err());
}

/// A disk whose process dies during a change.
struct CrashMidWriteDisk<'a> {
    disk: &'a mut MemoryDisk,
    changes_left: usize,
    in_flight: Vec<DiskIoOp>,
}

impl DiskBackend for CrashMidWriteDisk<'_> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        if !matches!(op, DiskIoOp::Read { .. } | DiskIoOp::List | DiskIoOp::Volume) {
            if self.changes_left == 0 {
                self.in_flight.push(op.clone());
                return Err(DiskError {
                    kind: DiskErrorKind::Failed,
                    message: "the process died".to_owned(),
                });
            }
            self.changes_left -= 1;
        }
        self.disk.execute(op)
    }
}

#[test]
fn no_crash_loses_shared_history() {
    let log = events("order", 35);
    let fork = fork_at(&log[24]);
    let mut fixture = sealed(&log, 1);
    let mut old = fixture.disk.clone();
    for round in 0..4 {
        for changes_left in 0.. {
            fixture.disk = empty_disk();
            let mut dying = CrashMidWriteDisk {
                disk: &mut fixture.disk,
                changes_left,
                in_flight: Vec::new(),
            };
            if keep(&mut old, &mut dying, fork).is_ok() {
                assert_eq!(
                    keep(&mut old, &mut fixture.disk, fork).unwrap(),
                    TruncateAtForkOutcome::AlreadyComplete
                );
                break;
            }
            if round == 0 {
                dying.disk.kill(&dying.in_flight, &mut fixture.random);
            } else {
                dying.disk.power_failure(&dying.in_flight, &mut fixture.random);
            }
            keep(&mut old, &mut fixture.disk, fork).unwrap();
            fixture.restart_after_kill();
            fixture.settle();
            assert_eq!(kept(&fixture).kept_through, fork.index);
            assert_readable(&mut fixture, &log[..25]);
        }
    }
}

#[test]
fn start_completes_an_interrupted_fork_and_links_the_chunks() {
    let log = events("order", 35);
    let fixture = sealed(&log, 1);
    let first = chunk(1, 10).to_string();
    for steps_done in 0..4 {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let aside = directory.join(format!("removed-{}", cluster(1)));
        for file in fixture.disk.names() {
            fs::write(
                directory.join(file.to_string()),
                fixture.disk.content(file).unwrap(),
            )
            .unwrap();
        }
        fork::record(directory, cluster(1), fork_at(&log[24])).unwrap();
        if steps_done >= 1 {
            let incomplete = quarantine::begin(directory, &cluster(1)).unwrap();
            fs::rename(directory.join(&first), incomplete.join(&first)).unwrap();
        }
        if steps_done >= 2 {
            fork::move_aside(directory).unwrap();
        }
        if steps_done >= 3 {
            fs::hard_link(aside.join(&first), directory.join(&first)).unwrap();
        }
        assert_eq!(fork::is_interrupted(directory).unwrap(), steps_done >= 1);

        for expected in [
            Some((aside.clone(), TruncateAtForkOutcome::Through(log[24].index))),
            None,
        ] {
            let mut disk = FileSystemDiskBackend::open(directory).unwrap();
            fork::move_aside(directory).unwrap();
            assert_eq!(
                fork::complete(directory, &mut disk, RecoveryReexecutionPolicy::Repeated).unwrap(),
                expected
            );
        }
        assert_eq!(fs::metadata(directory.join(&first)).unwrap().nlink(), 2);
        for (path, last) in [(directory, 25), (&aside, 35)] {
            let mut disk = FileSystemDiskBackend::open(path).unwrap();
            let mut history = OfflineReplicatorLog::open(&mut disk).unwrap().unwrap();
            assert_eq!(history.commit(), OperationIndex(last));
            assert_eq!(history.damaged_chunks().unwrap(), []);
        }
    }
}
