//! Delayed writing, full and failing disks, and shutdown.

use raftlog_history::{LogConfig, LogNotice};
use raftlog_raft::ids::OperationIndex;
use raftlog_storage::DiskErrorKind;

use super::rig::{NODE, Rig, fatal, follows, log};
use crate::core::{
    Config, Effect, Event, LogOperation, Notice, OperationPosition, Refusal, ReplicatorStartAction,
};

#[test]
fn execution_and_progress_do_not_wait_for_the_disk() {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.settle();
    let before = rig.disk.fsyncs();
    rig.feed(stream, &log(&[1, 1, 1]), 3);
    while rig.execute_step() {}
    assert_eq!(
        (
            rig.progress.last_index,
            rig.progress.commit_index,
            rig.progress.executed_index
        ),
        (OperationIndex(3), OperationIndex(3), OperationIndex(3))
    );
    assert_eq!(
        (rig.progress.durable_executed_index, rig.disk.fsyncs()),
        (OperationIndex(0), before)
    );
    // After the delay, everything is written at once.
    rig.settle();
    assert_eq!(
        (rig.progress.durable_executed_index, rig.disk.fsyncs()),
        (OperationIndex(3), before + 1)
    );
    assert!(!rig.wake, "nothing is left to do: idle costs nothing");
}

#[test]
fn large_amounts_are_written_without_delay() {
    let config = Config {
        log: LogConfig {
            write_bytes: 10_000,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.settle();
    rig.feed(
        stream,
        &[follows(OperationPosition::default(), 1, vec![0; 20_000])],
        0,
    );
    while rig.disk_step() {}
    assert_eq!(rig.core.status().persisted, OperationIndex(1));
}

#[test]
fn executed_index_on_disk_is_never_ahead_of_the_executor() {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &log(&[1, 1, 1]), 3);
    while rig.disk_step() || rig.wake_step() {}
    assert_eq!(rig.core.status().persisted, OperationIndex(3));
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(0));
    rig.restart_after_kill();
    assert_eq!(rig.core.position().executed.index, OperationIndex(0));
    assert_eq!(rig.core.position().commit.index, OperationIndex(3));
}

#[test]
fn full_disk_stops_the_feed_until_there_is_room() {
    let config = Config {
        log: LogConfig {
            unpersisted_bytes_max: 4 << 20,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.settle();
    rig.disk.limit_to(rig.disk.used_bytes());
    let mut previous = OperationPosition::default();
    let mut fed = Vec::new();
    while rig.core.takes_feed() {
        let operation = follows(previous, 1, vec![7; 100_000]);
        previous = operation.position();
        fed.push(previous.index.0);
        rig.feed(stream, &[operation], previous.index.0);
        while rig.disk_step() || rig.execute_step() {}
        assert!(fed.len() < 1_000, "the feed is held up");
    }
    assert!(rig.core.status().disk_full);
    assert!(rig.others.iter().any(|e| matches!(
        e,
        Effect::Notice(Notice::Log(LogNotice::DiskFull { full: true, .. }))
    )));
    assert_eq!(rig.progress.executed_index, previous.index, "execution goes on");
    // While the disk is full, the replicator retries from time to time.
    for _ in 0..3 {
        assert!(rig.wake_step());
        while rig.disk_step() {}
        assert!(rig.core.status().disk_full);
    }
    rig.disk.limit_to(64 << 20);
    rig.settle();
    assert!(!rig.core.status().disk_full && rig.core.takes_feed());
    assert_eq!(rig.progress.durable_executed_index, previous.index);
    rig.restart_after_power_failure();
    assert_eq!(rig.core.position().executed, previous);
    assert_eq!(rig.printed, fed);
}

#[test]
fn a_failed_write_is_fatal() {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.settle();
    rig.feed(stream, &log(&[1]), 1);
    rig.disk.fail_next(DiskErrorKind::Failed);
    rig.settle();
    assert!(fatal(&rig.others).is_some(), "{:?}", rig.others);
}

#[test]
fn shutdown_writes_the_whole_state() {
    let ours = log(&[1, 1, 1]);
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &ours, 2);
    rig.take_others();
    rig.handle(Event::Stop);
    assert!(
        matches!(rig.others[..], [Effect::Close(s, Refusal::Stopping)] if s == stream),
        "{:?}",
        rig.others
    );
    // Another node is refused, and the shutdown waits for the executor.
    rig.opened();
    while rig.disk_step() {}
    assert!(!rig.others.iter().any(|effect| matches!(effect, Effect::Stopped)));
    while rig.execute_step() || rig.disk_step() {}
    assert!(
        matches!(rig.others.last(), Some(Effect::Stopped)),
        "{:?}",
        rig.others
    );
    rig.restart_after_power_failure();
    let position = rig.core.position();
    assert_eq!(
        (position.last, position.executed),
        (ours[2].position(), ours[1].position())
    );
}

#[test]
fn replaced_operations_stay_replaced_after_a_restart() {
    let ours = log(&[1, 1, 1, 1]);
    let theirs = log(&[1, 1, 2, 2, 2]);
    // The replacement arrives at each point while the old operations are written.
    for steps in 0..4 {
        let mut rig = Rig::new();
        let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
        rig.settle();
        rig.feed(stream, &ours, 2);
        for _ in 0..steps {
            let _ = rig.wake_step() || rig.disk_step();
        }
        rig.feed(stream, &theirs[2..], 2);
        rig.settle();
        rig.feed(stream, &[], 5);
        rig.settle();
        rig.restart_after_power_failure();
        assert_eq!(rig.core.position().last, theirs[4].position(), "{steps} steps");
        assert_eq!(rig.core.position().commit, theirs[4].position());
    }
}

#[test]
fn directory_of_another_replicator_is_refused() {
    let (mut rig, _) = Rig::holding(&log(&[1]), 1);
    let error = crate::core::Replicator::open(Config::new(2), &mut rig.disk, &mut rig.random)
        .err()
        .unwrap()
        .to_string();
    assert!(
        error.contains("belongs to node 1, not to node 2") && !error.contains('\n'),
        "{error}"
    );
}

#[test]
fn log_without_an_identity_is_refused() {
    let (mut rig, _) = Rig::holding(&log(&[1]), 1);
    let names = rig.disk.names();
    let identity = names.iter().find(|name| name.to_string() == "identity").unwrap();
    let remove = raftlog_storage::Op::Remove { file: *identity };
    raftlog_storage::Disk::execute(&mut rig.disk, &remove).unwrap();
    assert!(crate::core::Replicator::open(Config::new(NODE), &mut rig.disk, &mut rig.random).is_err());
}

#[test]
fn operations_stay_in_memory_until_they_are_on_disk() {
    let config = Config {
        log: LogConfig {
            cache_bytes: 0,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let ours = log(&[1, 1, 1]);
    rig.feed(stream, &ours, 0);
    let weight: usize = ours.iter().map(LogOperation::weight).sum();
    assert_eq!(rig.core.status().cached_bytes, weight);
    assert_eq!(rig.core.status().unpersisted_bytes, weight);
    rig.settle();
    assert_eq!(
        (
            rig.core.status().cached_bytes,
            rig.core.status().unpersisted_bytes
        ),
        (0, 0)
    );
}
