//! A replicator that seals its history into chunks.

use std::num::NonZeroU64;

use raftlog_history::{OperationFetchError, ReplicatorLogConfig};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{CopiedOperations, RetainedHistory, RetentionCap};
use raftlog_storage::{DataFileName, DiskBackend as _, DiskErrorKind, DiskIoOp};
use rand::RngExt as _;

use super::rig::{NODE, ReplicatorFixture, fatal, follows, follows_at};
use super::scrubs::tick;
use super::snapshots::{fetch, filled, long_log};
use crate::core::{
    LogOperation, OperationFetchId, OperationPosition, ReplicatorCore, ReplicatorCoreConfig,
    ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

pub(super) const NODE_RETAINS: ToReplicator = ToReplicator::SealHistory { retain_all: true };
pub(super) const NODE_DROPS: ToReplicator = ToReplicator::SealHistory { retain_all: false };

pub(super) fn config(chunk_operations: u64) -> ReplicatorCoreConfig {
    let log = ReplicatorLogConfig {
        cache_bytes: 0,
        segment_bytes: Some(2 << 20),
        chunk_operations: NonZeroU64::new(chunk_operations).unwrap(),
        ..ReplicatorLogConfig::new(NODE)
    };
    ReplicatorCoreConfig {
        log,
        ..ReplicatorCoreConfig::new(NODE)
    }
}

pub(super) fn events(word: &str, count: u64) -> Vec<LogOperation> {
    let mut previous = OperationPosition::default();
    let next = |number| {
        let operation = follows_at(previous, number, format!("{word} {number}"));
        previous = operation.position();
        operation
    };
    (1..=count).map(next).collect()
}

pub(super) fn connect(fixture: &mut ReplicatorFixture, message: ToReplicator) -> ReplicatorStreamId {
    let stream = fixture.started(
        ReplicatorStartAction::ResumeFrom(fixture.core.status().commit.index + 1),
        0,
    );
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    stream
}

/// A replicator with chunks of ten operations. The seed decides the ID of its directory.
pub(super) fn sealed(log: &[LogOperation], seed: u64) -> ReplicatorFixture {
    let mut fixture = ReplicatorFixture::with(config(10), seed);
    let stream = connect(&mut fixture, NODE_RETAINS);
    for ten in log.chunks(10) {
        fixture.feed(stream, ten);
        fixture.settle();
    }
    fixture
}

pub(super) fn kept(fixture: &ReplicatorFixture) -> RetainedHistory {
    fixture.core.progress().history.unwrap_or_default()
}

pub(super) fn chunk(first: u64, last: u64) -> DataFileName {
    DataFileName::chunk(OperationIndex(first), OperationIndex(last))
}

pub(super) fn put(fixture: &mut ReplicatorFixture, file: DataFileName, content: &[u8]) {
    fixture
        .disk
        .execute(&DiskIoOp::Replace {
            file,
            data: content.to_vec().into(),
        })
        .unwrap();
}

#[track_caller]
pub(super) fn assert_readable(fixture: &mut ReplicatorFixture, log: &[LogOperation]) {
    for operation in log {
        assert!(
            fetch(fixture, operation.index.0) == Ok(vec![operation.clone()]),
            "operation {}",
            operation.index
        );
    }
}

#[test]
fn no_crash_loses_an_operation_that_was_reported_as_kept() {
    let log = events("order", 60);
    for seed in 0..6 {
        let mut fixture = ReplicatorFixture::with(config(4), seed);
        for _ in 0..15 {
            let stream = connect(&mut fixture, NODE_RETAINS);
            let held = usize::try_from(fixture.core.status().commit.index.0).unwrap();
            let end = log.len().min(held + 7);
            fixture.feed(stream, &log[held..end]);
            for _ in 0..fixture.random.random_range(0..24) {
                let _ = fixture.disk_step() || fixture.wake_step();
            }
            let promised = kept(&fixture).kept_through;
            assert_eq!(fatal(&fixture.other_effects), None);
            fixture.restart_after_power_failure();
            assert!(kept(&fixture).kept_through >= promised, "seed {seed}");
        }
        let promised = usize::try_from(kept(&fixture).kept_through.0).unwrap();
        assert!(kept(&fixture).sealed_through.0 > 0, "seed {seed}");
        assert_readable(&mut fixture, &log[..promised]);
        assert_eq!(kept(&fixture).damaged, None);
    }
}

#[test]
fn an_old_history_moves_into_chunks_with_little_free_space_and_under_reads() {
    let mut log: Vec<LogOperation> = Vec::new();
    for _ in 0..300 {
        let previous = log.last().map_or_default(LogOperation::position);
        log.push(follows(previous, 1, vec![7; 60_000]));
    }
    let (mut fixture, _) = filled(config(u64::MAX), &log);
    fixture.restart_after_kill();
    let before = fixture.disk.used_bytes();
    fixture.disk.limit_to(before + (1 << 20));
    connect(&mut fixture, NODE_RETAINS);
    // One read is always in progress, at the operations that are about to leave the segments.
    let mut is_reading = false;
    while kept(&fixture).sealed_through.0 < 260 {
        if !std::mem::replace(&mut is_reading, true) {
            let from = kept(&fixture).sealed_through + 1;
            fixture.handle(ReplicatorCoreEvent::Fetch {
                id: OperationFetchId(1),
                from,
                to: from,
                bytes_max: 1,
            });
        }
        fixture.disk_step();
        fixture.compression_step();
        fixture.wake_step();
        for effect in fixture.take_other_effects() {
            if let ReplicatorCoreEffect::Fetched { result, .. } = effect {
                assert!(log.contains(&result.unwrap()[0]));
                is_reading = false;
            }
        }
    }
    fixture.settle();
    assert!(
        fixture.disk.used_bytes() < before - (8 << 20),
        "{} of {before}",
        fixture.disk.used_bytes()
    );
    fixture.restart_after_power_failure();
    assert_readable(&mut fixture, &log);
}

#[test]
fn a_damaged_missing_or_foreign_chunk_fails_only_its_reads_and_is_named() {
    let log = events("order", 35);
    let file = chunk(11, 20);
    let content = |fixture: ReplicatorFixture, file| fixture.disk.content(file).unwrap().to_vec();
    let intact = content(sealed(&log, 1), file);
    let mut rotten = intact.clone();
    *rotten.last_mut().unwrap() ^= 1;
    for (replacement, problem) in [
        (None, "it is missing"),
        (Some(rotten), "does not match its CRC"),
        (Some(intact[..intact.len() - 1].to_vec()), "cut short"),
        (Some(content(sealed(&log, 2), file)), "another data directory"),
        (
            Some(content(sealed(&log, 1), chunk(1, 10))),
            "other operations than its name",
        ),
        (
            Some(content(sealed(&events("other", 35), 1), file)),
            "another history",
        ),
    ] {
        let mut fixture = sealed(&log, 1);
        match replacement {
            Some(content) => put(&mut fixture, file, &content),
            None => fixture.disk.remove(file),
        }
        fixture.restart_after_kill();
        fixture.settle();
        assert_eq!(
            kept(&fixture).damaged.map(|chunk| chunk.first.0),
            Some(11),
            "{problem}"
        );
        let error = fetch(&mut fixture, 15).unwrap_err().to_string();
        assert!(
            error.contains(&file.to_string()) && error.contains(problem),
            "{error}"
        );
        assert_readable(&mut fixture, &log[..10]);
        assert_readable(&mut fixture, &log[20..]);
    }
}

#[test]
fn an_executor_waits_at_a_damaged_chunk() {
    let log = events("order", 10);
    let mut fixture = ReplicatorFixture::with(config(10), 1);
    let stream = connect(&mut fixture, NODE_RETAINS);
    fixture.feed(stream, &log);
    while fixture.disk_step() || fixture.wake_step() {}
    let intact = fixture.disk.content(chunk(1, 10)).unwrap().to_vec();
    fixture.disk.remove(chunk(1, 10));
    fixture.restart_after_kill();
    for _ in 0..50 {
        assert!(fixture.disk_step() || fixture.wake_step());
    }
    assert!(fixture.runs.is_empty());
    put(&mut fixture, chunk(1, 10), &intact);
    fixture.settle();
    assert_eq!(fixture.executed_indexes, (1..=10).collect::<Vec<_>>());
}

#[test]
fn chunks_without_their_log_are_refused_and_stay() {
    let mut fixture = sealed(&events("order", 10), 1);
    let content = fixture.disk.content(chunk(1, 10)).unwrap().to_vec();
    fixture.disk.wipe();
    put(&mut fixture, chunk(1, 10), &content);
    let error = ReplicatorCore::open(config(10), &mut fixture.disk, &mut fixture.random).unwrap_err();
    assert!(error.to_string().contains(&chunk(1, 10).to_string()), "{error}");
    assert_eq!(fixture.disk.content(chunk(1, 10)), Some(&content[..]));
}

#[test]
fn a_chunk_waits_for_space_and_the_node_learns_of_it() {
    let log = events("order", 20);
    let mut fixture = sealed(&log[..10], 1);
    let stream = connect(&mut fixture, NODE_RETAINS);
    fixture.disk.limit_to(fixture.disk.used_bytes());
    fixture.feed(stream, &log[10..]);
    for _ in 0..50 {
        assert!(fixture.disk_step() || fixture.wake_step());
    }
    assert!(fixture.progress.disk_full);
    assert_eq!(kept(&fixture).sealed_through.0, 10);
    fixture.disk.limit_to(u64::MAX);
    fixture.settle();
    assert!(!fixture.progress.disk_full);
    assert_eq!(kept(&fixture).sealed_through.0, 20);
    assert_readable(&mut fixture, &log);
}

#[test]
fn whole_chunks_are_dropped_only_while_the_node_does_not_overrule_the_cap() {
    let log = events("order", 45);
    let mut fixture = sealed(&log, 1);
    fixture.config.log.cap = Some(RetentionCap {
        operations: Some(20),
        ..RetentionCap::default()
    });
    for (of_node, first) in [(NODE_RETAINS, 1), (NODE_DROPS, 21), (NODE_RETAINS, 21)] {
        fixture.restart_after_power_failure();
        let is_overruled = of_node == NODE_RETAINS;
        let stream = connect(&mut fixture, of_node);
        let message = ToReplicator::SnapshotKept {
            index: OperationIndex(45),
        };
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
        fixture.settle();
        assert_eq!(fixture.core.status().first_index.0, first);
        assert_eq!(fixture.progress.history.is_some(), is_overruled);
        assert_eq!(fixture.disk.content(chunk(11, 20)).is_some(), first == 1);
    }
    assert_eq!(
        fetch(&mut fixture, 20),
        Err(OperationFetchError::Compacted {
            first: OperationIndex(21)
        })
    );
    assert_readable(&mut fixture, &log[20..]);
}

#[test]
fn a_copy_may_begin_after_the_first_operation() {
    let log = events("order", 30);
    let mut fixture = sealed(&[], 1);
    let stream = fixture.started(ReplicatorStartAction::BeginAfter(log[9].position()), 30);
    fixture.settle();
    fixture.feed(stream, &log[10..]);
    fixture.settle();
    fixture.restart_after_power_failure();
    assert_eq!(kept(&fixture).sealed_through.0, 30);
    assert_eq!(fixture.executed_indexes, (11..=30).collect::<Vec<_>>());
    assert_readable(&mut fixture, &log[10..]);
}

#[test]
fn a_deleted_chunk_is_noticed_and_reported_until_a_check_has_passed() {
    let mut fixture = sealed(&events("order", 30), 1);
    let intact = fixture.disk.content(chunk(21, 30)).unwrap().to_vec();
    fixture.disk.remove(chunk(21, 30));
    tick(&mut fixture, 0);
    assert!(kept(&fixture).damaged.is_some());
    put(&mut fixture, chunk(21, 30), &intact);
    fixture.restart_after_power_failure();
    assert!(kept(&fixture).damaged.is_some());
    fixture.settle();
    assert_eq!(kept(&fixture).damaged, None);
}

#[test]
fn a_passing_error_of_the_disk_does_not_condemn_a_chunk() {
    let log = events("order", 10);
    let mut fixture = sealed(&log, 1);
    fixture.handle(ReplicatorCoreEvent::Fetch {
        id: OperationFetchId(1),
        from: OperationIndex(1),
        to: OperationIndex(1),
        bytes_max: 1,
    });
    let (id, _) = fixture.disk_queue.pop_front().unwrap();
    let error = raftlog_storage::DiskError {
        kind: DiskErrorKind::Failed,
        message: "too many open files".to_owned(),
    };
    fixture.handle(ReplicatorCoreEvent::Disk(id, Err(error)));
    assert!(kept(&fixture).damaged.is_some());
    assert_readable(&mut fixture, &log);
    assert_eq!(kept(&fixture).damaged, None);
}

#[test]
fn a_start_does_not_remove_the_chunk_of_another_directory() {
    let log = events("order", 20);
    let mut fixture = sealed(&log[..10], 1);
    put(
        &mut fixture,
        chunk(11, 20),
        sealed(&log, 2).disk.content(chunk(11, 20)).unwrap(),
    );
    assert!(ReplicatorCore::open(config(10), &mut fixture.disk, &mut fixture.random).is_err());
    assert!(fixture.disk.content(chunk(11, 20)).is_some());
}

#[test]
fn writers_wait_while_compression_is_behind() {
    let mut config = config(u64::MAX);
    config.log.unpersisted_bytes_max = 1 << 20;
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = connect(&mut fixture, NODE_RETAINS);
    let waits = long_log(200).iter().any(|operation| {
        fixture.feed(stream, std::slice::from_ref(operation));
        // Everything goes on but the compression.
        while !fixture.disk_queue.is_empty() && fixture.disk_step()
            || fixture.execute_step()
            || fixture.wake_step()
        {}
        !fixture.core.accepts_feed()
    });
    assert!(waits);
    fixture.settle();
    assert!(fixture.core.accepts_feed());
}

#[test]
fn a_copy_that_leaves_out_an_operation_is_refused() {
    let mut log = events("order", 3);
    log.remove(1);
    let mut fixture = ReplicatorFixture::with(config(10), 1);
    connect(
        &mut fixture,
        ToReplicator::Copied(CopiedOperations::new(&log, OperationIndex(3))),
    );
    assert!(
        fixture
            .other_effects
            .iter()
            .any(|effect| matches!(effect, ReplicatorCoreEffect::Close(..)))
    );
    assert_eq!(fixture.core.status().commit.index, OperationIndex(0));
}
