//! Files from before an erasure, which are put back from a backup.

use raftlog_history::ErasureAuditStatus;
use raftlog_model::ids::OperationIndex;
use raftlog_storage::DataFileName;

use super::erasure::{erase, pass};
use super::rig::ReplicatorFixture;
use super::scrubs::{backup, corrupt, damaged, tick};
use super::sealing::{assert_readable, chunk, events, put, sealed};
use super::snapshots::fetch;
use crate::core::{LogOperation, ReplicatorCore, ReplicatorCoreEvent};

const MANIFEST: DataFileName = DataFileName::named("erasure-manifest");

/// A replicator whose second chunk was replaced by two passes.
struct DoubleErasureFixture {
    rig: ReplicatorFixture,
    log: Vec<LogOperation>,
    /// The chunk before each pass.
    backups: [Vec<u8>; 2],
}

fn erased_twice() -> DoubleErasureFixture {
    let mut log = events("order", 30);
    let mut rig = sealed(&log, 1);
    let backups = [12, 13].map(|index| {
        let before = backup(&rig, chunk(11, 20));
        erase(&mut rig, &mut log, index);
        pass(&mut rig);
        before
    });
    DoubleErasureFixture { rig, log, backups }
}

#[track_caller]
fn assert_healed(rig: &mut ReplicatorFixture, log: &[LogOperation]) {
    tick(rig, 1);
    tick(rig, 1);
    assert_eq!(damaged(rig), None);
    assert_readable(rig, log);
    rig.restart_after_power_failure();
    assert_eq!(rig.core.status().audit, ErasureAuditStatus::Passed);
    assert_eq!(rig.core.erasure().erased_through, log.last().unwrap().index);
    assert_readable(rig, log);
}

#[test]
fn an_outdated_chunk_is_never_read_and_is_erased_again() {
    let DoubleErasureFixture {
        mut rig,
        log,
        backups,
    } = erased_twice();
    for old in &backups {
        put(&mut rig, chunk(11, 20), old);
        rig.restart_after_kill();
        assert_eq!(rig.core.status().audit, ErasureAuditStatus::Running);
        let error = fetch(&mut rig, 13).unwrap_err().to_string();
        assert!(error.contains("older than an erasure"), "{error}");
        assert_healed(&mut rig, &log);

        // Without a restart, and with the table of the current file in memory.
        put(&mut rig, chunk(11, 20), old);
        fetch(&mut rig, 13).unwrap_err();
        assert_healed(&mut rig, &log);

        // Without a reader.
        put(&mut rig, chunk(11, 20), old);
        rig.handle(ReplicatorCoreEvent::ListChunks);
        while rig.core.is_listing_chunks() {
            rig.disk_step();
        }
        assert_eq!(rig.core.status().audit, ErasureAuditStatus::Running);
        assert_healed(&mut rig, &log);
    }
}

#[test]
fn reads_wait_for_an_audit_if_the_manifest_is_missing_damaged_or_old() {
    let DoubleErasureFixture {
        mut rig,
        mut log,
        backups,
    } = erased_twice();
    let old_manifest = backup(&rig, MANIFEST);
    erase(&mut rig, &mut log, 14);
    pass(&mut rig);
    let faults: [&dyn Fn(&mut ReplicatorFixture); 3] = [
        &|rig| rig.disk.remove(MANIFEST),
        &|rig| corrupt(rig, MANIFEST),
        &|rig| put(rig, MANIFEST, &old_manifest),
    ];
    for fault in faults {
        // With the lower limit, each erasure needs a walk of its own.
        for selectors_max in [1, 100] {
            fault(&mut rig);
            put(&mut rig, chunk(11, 20), &backups[0]);
            rig.config.log.audit_selectors_max = selectors_max;
            rig.restart_after_kill();
            assert_eq!(rig.core.status().audit, ErasureAuditStatus::Running);
            assert_readable(&mut rig, &log[11..]);
            assert_healed(&mut rig, &log);
        }
    }
    put(&mut rig, chunk(11, 20), &backups[1]);
    rig.restart_after_kill();
    assert_eq!(damaged(&rig), Some((11, 20)), "the new manifest lists the chunk");
}

#[test]
fn an_audit_waits_for_a_damaged_erasure_and_for_space() {
    let DoubleErasureFixture {
        mut rig,
        log,
        backups,
    } = erased_twice();
    let with_erasure = backup(&rig, chunk(31, 31));
    corrupt(&mut rig, chunk(31, 31));
    put(&mut rig, chunk(11, 20), &backups[0]);
    tick(&mut rig, 1);
    assert_eq!(rig.core.status().audit, ErasureAuditStatus::Blocked);
    fetch(&mut rig, 12).unwrap_err();

    put(&mut rig, chunk(31, 31), &with_erasure);
    rig.disk.limit_to(rig.disk.used_bytes());
    rig.handle(ReplicatorCoreEvent::Scrub);
    while rig.disk_step() {}
    assert!(rig.core.status().disk_full);
    rig.disk.limit_to(u64::MAX);
    assert_healed(&mut rig, &log);
}

#[test]
fn a_chunk_that_returns_during_an_audit_obeys_at_once() {
    let DoubleErasureFixture {
        mut rig,
        log,
        backups,
    } = erased_twice();
    rig.disk.remove(MANIFEST);
    rig.disk.remove(chunk(11, 20));
    rig.restart_after_kill();
    rig.settle();
    put(&mut rig, chunk(11, 20), &backups[0]);
    assert_readable(&mut rig, &log);
    assert_healed(&mut rig, &log);
}

#[test]
fn a_chunk_of_another_directory_is_named() {
    let DoubleErasureFixture { mut rig, .. } = erased_twice();
    let stray = chunk(11, 17);
    put(
        &mut rig,
        stray,
        &backup(&sealed(&events("order", 20), 2), chunk(11, 20)),
    );
    rig.handle(ReplicatorCoreEvent::ListChunks);
    rig.settle();
    assert_eq!(rig.core.status().audit, ErasureAuditStatus::StrayFile(stray));
    let error = ReplicatorCore::open(rig.config.clone(), &mut rig.disk, &mut rig.random).unwrap_err();
    assert!(error.to_string().contains(&stray.to_string()), "{error}");
}

/// Begins a third pass, and interrupts it after each number of steps.
fn at_each_step_of_a_pass(interrupt: fn(&mut DoubleErasureFixture)) {
    for steps in 0.. {
        let mut erased = erased_twice();
        erase(&mut erased.rig, &mut erased.log, 14);
        erased
            .rig
            .handle(ReplicatorCoreEvent::EraseNow(OperationIndex(33)));
        let is_running = (0..steps).all(|_| erased.rig.disk_step() || erased.rig.wake_step());
        interrupt(&mut erased);
        assert_healed(&mut erased.rig, &erased.log);
        if !is_running {
            return;
        }
    }
}

#[test]
fn a_crash_in_a_pass_makes_no_chunk_look_outdated() {
    at_each_step_of_a_pass(|erased| {
        erased.rig.restart_after_power_failure();
        assert_eq!(erased.rig.core.status().audit, ErasureAuditStatus::Passed);
    });
}

#[test]
fn a_pass_does_not_make_an_outdated_chunk_look_current() {
    at_each_step_of_a_pass(|erased| put(&mut erased.rig, chunk(11, 20), &erased.backups[0]));
}
