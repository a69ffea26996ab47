//! Delayed writing, full and failing disks, and shutdown.

use raftlog_history::{LogStorageNotice, ReplicatorLogConfig};
use raftlog_model::ids::OperationIndex;
use raftlog_storage::DiskErrorKind;

use super::rig::{NODE, ReplicatorFixture, fatal, follows, log};
use crate::core::{
    LogOperation, NodeStreamRejection, OperationPosition, ReplicatorCoreConfig, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorNotice, ReplicatorStartAction,
};

#[test]
fn execution_and_progress_do_not_wait_for_the_disk() {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.settle();
    let before = fixture.disk.fsyncs();
    fixture.feed(stream, &log(&[1, 1, 1]));
    while fixture.execute_step() {}
    assert_eq!(
        (
            fixture.progress.last_index,
            fixture.progress.commit_index,
            fixture.progress.executed_index
        ),
        (OperationIndex(3), OperationIndex(3), OperationIndex(3))
    );
    assert_eq!(
        (fixture.progress.durable_executed_index, fixture.disk.fsyncs()),
        (OperationIndex(0), before)
    );
    // After the delay, everything is written at once.
    fixture.settle();
    assert_eq!(
        (fixture.progress.durable_executed_index, fixture.disk.fsyncs()),
        (OperationIndex(3), before + 1)
    );
    assert!(!fixture.wake, "nothing is left to do: idle costs nothing");
}

#[test]
fn large_amounts_are_written_without_delay() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            write_bytes: 10_000,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.settle();
    fixture.feed(
        stream,
        &[follows(OperationPosition::default(), 1, vec![0; 20_000])],
    );
    while fixture.disk_step() {}
    assert_eq!(fixture.core.status().persisted, OperationIndex(1));
}

#[test]
fn executed_index_on_disk_is_never_ahead_of_the_executor() {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &log(&[1, 1, 1]));
    while fixture.disk_step() || fixture.wake_step() {}
    assert_eq!(fixture.core.status().persisted, OperationIndex(3));
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(0));
    fixture.restart_after_kill();
    assert_eq!(fixture.core.position().executed.index, OperationIndex(0));
    assert_eq!(fixture.core.position().commit.index, OperationIndex(3));
}

#[test]
fn full_disk_stops_the_feed_until_there_is_room() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cap: Some(raftlog_replicate_log::RetentionCap::default()),
            unpersisted_bytes_max: 4 << 20,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.settle();
    fixture.disk.limit_to(fixture.disk.used_bytes());
    let mut previous = OperationPosition::default();
    let mut fed = Vec::new();
    while fixture.core.accepts_feed() {
        let operation = follows(previous, 1, vec![7; 100_000]);
        previous = operation.position();
        fed.push(previous.index.0);
        fixture.feed(stream, &[operation]);
        while fixture.disk_step() || fixture.execute_step() {}
        assert!(fed.len() < 1_000, "the feed is held up");
    }
    assert!(fixture.core.status().disk_full);
    assert!(fixture.other_effects.iter().any(|e| matches!(
        e,
        ReplicatorCoreEffect::Notice(ReplicatorNotice::Log(LogStorageNotice::DiskFull {
            full: true,
            ..
        }))
    )));
    assert_eq!(
        fixture.progress.executed_index, previous.index,
        "execution goes on"
    );
    // While the disk is full, the replicator retries from time to time.
    for _ in 0..3 {
        assert!(fixture.wake_step());
        while fixture.disk_step() {}
        assert!(fixture.core.status().disk_full);
    }
    fixture.disk.limit_to(64 << 20);
    fixture.settle();
    assert!(!fixture.core.status().disk_full && fixture.core.accepts_feed());
    assert_eq!(fixture.progress.durable_executed_index, previous.index);
    fixture.restart_after_power_failure();
    assert_eq!(fixture.core.position().executed, previous);
    assert_eq!(fixture.executed_indexes, fed);
}

#[test]
fn a_failed_write_is_fatal() {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.settle();
    fixture.feed(stream, &log(&[1]));
    fixture.disk.fail_next(DiskErrorKind::Failed);
    fixture.settle();
    assert!(
        fatal(&fixture.other_effects).is_some(),
        "{:?}",
        fixture.other_effects
    );
}

#[test]
fn shutdown_writes_the_whole_state() {
    let ours = log(&[1, 1, 1]);
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &ours);
    fixture.take_other_effects();
    fixture.handle(ReplicatorCoreEvent::Stop);
    assert!(
        matches!(fixture.other_effects[..], [ReplicatorCoreEffect::Close(s, NodeStreamRejection::Stopping)] if s == stream),
        "{:?}",
        fixture.other_effects
    );
    // Another node is rejected, and the shutdown waits for the executor.
    fixture.opened();
    while fixture.disk_step() {}
    assert!(
        !fixture
            .other_effects
            .iter()
            .any(|effect| matches!(effect, ReplicatorCoreEffect::Stopped))
    );
    while fixture.execute_step() || fixture.disk_step() {}
    assert!(
        matches!(fixture.other_effects.last(), Some(ReplicatorCoreEffect::Stopped)),
        "{:?}",
        fixture.other_effects
    );
    fixture.restart_after_power_failure();
    let position = fixture.core.position();
    assert_eq!(
        (position.commit, position.executed),
        (ours[2].position(), ours[2].position())
    );
}

#[test]
fn uncommitted_operations_of_an_earlier_release_are_cut_off_also_across_crashes() {
    let ours = log(&[1, 1, 1, 1]);
    let theirs = log(&[1, 1, 2, 2, 2]);
    for steps in 0..6 {
        let (mut fixture, _) = ReplicatorFixture::holding(&ours[..2]);
        fixture.restart_with_uncommitted(&ours[2..]);
        for _ in 0..steps {
            fixture.disk_step();
        }
        fixture.restart_after_power_failure();
        assert_eq!(fixture.core.position().commit, ours[1].position());
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 5);
        fixture.feed(stream, &theirs[2..]);
        fixture.settle();
        fixture.restart_after_power_failure();
        assert_eq!(
            fixture.core.position().commit,
            theirs[4].position(),
            "{steps} steps"
        );
        assert_eq!(super::snapshots::fetch(&mut fixture, 3).unwrap(), theirs[2..3]);
    }
}

#[test]
fn directory_of_another_replicator_is_refused() {
    let (mut fixture, _) = ReplicatorFixture::holding(&log(&[1]));
    let error = crate::core::ReplicatorCore::open(
        ReplicatorCoreConfig::new(2),
        &mut fixture.disk,
        &mut fixture.random,
    )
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
    let (mut fixture, _) = ReplicatorFixture::holding(&log(&[1]));
    let names = fixture.disk.names();
    let identity = names.iter().find(|name| name.to_string() == "identity").unwrap();
    let remove = raftlog_storage::DiskIoOp::Remove { file: *identity };
    raftlog_storage::DiskBackend::execute(&mut fixture.disk, &remove).unwrap();
    assert!(
        crate::core::ReplicatorCore::open(
            ReplicatorCoreConfig::new(NODE),
            &mut fixture.disk,
            &mut fixture.random
        )
        .is_err()
    );
}

#[test]
fn operations_stay_in_memory_until_they_are_on_disk() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 0,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let ours = log(&[1, 1, 1]);
    fixture.feed(stream, &ours);
    let weight: usize = ours.iter().map(LogOperation::weight).sum();
    assert_eq!(fixture.core.status().cached_bytes, weight);
    assert_eq!(fixture.core.status().unpersisted_bytes, weight);
    fixture.settle();
    assert_eq!(
        (
            fixture.core.status().cached_bytes,
            fixture.core.status().unpersisted_bytes
        ),
        (0, 0)
    );
}
