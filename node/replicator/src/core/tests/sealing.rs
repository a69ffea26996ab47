//! A replicator that seals its history into chunks.

use std::num::NonZeroU64;

use raftlog_history::{FetchError, LogConfig};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::{CopiedOperations, RetainedHistory};
use raftlog_storage::{Disk as _, DiskErrorKind, FileName, Op};
use rand::RngExt as _;

use super::rig::{NODE, Rig, fatal, follows_at};
use super::scrubs::tick;
use super::snapshots::{fetch, filled, long_log};
use crate::core::{
    Config, Effect, Event, FetchId, LogOperation, OperationPosition, Replicator, ReplicatorStartAction,
    ReplicatorStreamId, ToReplicator,
};

const NODE_RETAINS: ToReplicator = ToReplicator::SealHistory { retain_all: true };
const NODE_DROPS: ToReplicator = ToReplicator::SealHistory { retain_all: false };

fn config(chunk_operations: u64) -> Config {
    let log = LogConfig {
        retain_all: true,
        cache_bytes: 0,
        segment_bytes: Some(2 << 20),
        chunk_operations: NonZeroU64::new(chunk_operations).unwrap(),
        ..LogConfig::new(NODE)
    };
    Config {
        log,
        ..Config::new(NODE)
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

fn connect(rig: &mut Rig, message: ToReplicator) -> ReplicatorStreamId {
    let stream = rig.started(
        ReplicatorStartAction::TruncateTo(rig.core.status().commit.index),
        0,
    );
    rig.handle(Event::Received { stream, message });
    stream
}

/// A replicator with chunks of ten operations. The seed decides the ID of its directory.
pub(super) fn sealed(log: &[LogOperation], seed: u64) -> Rig {
    let mut rig = Rig::with(config(10), seed);
    let stream = connect(&mut rig, NODE_RETAINS);
    for ten in log.chunks(10) {
        rig.feed(stream, ten, ten.last().unwrap().index.0);
        rig.settle();
    }
    rig
}

pub(super) fn kept(rig: &Rig) -> RetainedHistory {
    rig.core.progress().history.unwrap_or_default()
}

pub(super) fn chunk(first: u64, last: u64) -> FileName {
    FileName::chunk(OperationIndex(first), OperationIndex(last))
}

pub(super) fn put(rig: &mut Rig, file: FileName, content: &[u8]) {
    rig.disk
        .execute(&Op::Replace {
            file,
            data: content.to_vec().into(),
        })
        .unwrap();
}

#[track_caller]
pub(super) fn assert_readable(rig: &mut Rig, log: &[LogOperation]) {
    for operation in log {
        assert!(
            fetch(rig, operation.index.0) == Ok(vec![operation.clone()]),
            "operation {}",
            operation.index
        );
    }
}

#[test]
fn no_crash_loses_an_operation_that_was_reported_as_kept() {
    let log = events("order", 60);
    for seed in 0..6 {
        let mut rig = Rig::with(config(4), seed);
        for _ in 0..15 {
            let stream = connect(&mut rig, NODE_RETAINS);
            let held = usize::try_from(rig.core.status().commit.index.0).unwrap();
            let end = log.len().min(held + 7);
            rig.feed(stream, &log[held..end], end as u64);
            for _ in 0..rig.random.random_range(0..24) {
                let _ = rig.disk_step() || rig.wake_step();
            }
            let promised = kept(&rig).kept_through;
            assert_eq!(fatal(&rig.others), None);
            rig.restart_after_power_failure();
            assert!(kept(&rig).kept_through >= promised, "seed {seed}");
        }
        let promised = usize::try_from(kept(&rig).kept_through.0).unwrap();
        assert!(kept(&rig).sealed_through.0 > 0, "seed {seed}");
        assert_readable(&mut rig, &log[..promised]);
        assert_eq!(kept(&rig).damaged, None);
    }
}

#[test]
fn an_old_history_moves_into_chunks_with_little_free_space_and_under_reads() {
    let log = long_log(300);
    let (mut rig, _) = filled(config(u64::MAX), &log);
    rig.restart_after_kill();
    let before = rig.disk.used_bytes();
    rig.disk.limit_to(before + (1 << 20));
    connect(&mut rig, NODE_RETAINS);
    // One read is always in progress, at the operations that are about to leave the segments.
    let mut is_reading = false;
    while kept(&rig).sealed_through.0 < 260 {
        if !std::mem::replace(&mut is_reading, true) {
            let from = kept(&rig).sealed_through + 1;
            rig.handle(Event::Fetch {
                id: FetchId(1),
                from,
                to: from,
                bytes_max: 1,
            });
        }
        rig.disk_step();
        rig.compression_step();
        rig.wake_step();
        for effect in rig.take_others() {
            if let Effect::Fetched { result, .. } = effect {
                assert!(log.contains(&result.unwrap()[0]));
                is_reading = false;
            }
        }
    }
    rig.settle();
    assert!(
        rig.disk.used_bytes() < before - (8 << 20),
        "{} of {before}",
        rig.disk.used_bytes()
    );
    rig.restart_after_power_failure();
    assert_readable(&mut rig, &log);
}

#[test]
fn a_damaged_missing_or_foreign_chunk_fails_only_its_reads_and_is_named() {
    let log = events("order", 35);
    let file = chunk(11, 20);
    let content = |rig: Rig, file| rig.disk.content(file).unwrap().to_vec();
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
        let mut rig = sealed(&log, 1);
        match replacement {
            Some(content) => put(&mut rig, file, &content),
            None => rig.disk.remove(file),
        }
        rig.restart_after_kill();
        rig.settle();
        assert_eq!(
            kept(&rig).damaged.map(|chunk| chunk.first.0),
            Some(11),
            "{problem}"
        );
        let error = fetch(&mut rig, 15).unwrap_err().to_string();
        assert!(
            error.contains(&file.to_string()) && error.contains(problem),
            "{error}"
        );
        assert_readable(&mut rig, &log[..10]);
        assert_readable(&mut rig, &log[20..]);
    }
}

#[test]
fn an_executor_waits_at_a_damaged_chunk() {
    let log = events("order", 10);
    let mut rig = Rig::with(config(10), 1);
    let stream = connect(&mut rig, NODE_RETAINS);
    rig.feed(stream, &log, 10);
    while rig.disk_step() || rig.wake_step() {}
    let intact = rig.disk.content(chunk(1, 10)).unwrap().to_vec();
    rig.disk.remove(chunk(1, 10));
    rig.restart_after_kill();
    for _ in 0..50 {
        assert!(rig.disk_step() || rig.wake_step());
    }
    assert!(rig.runs.is_empty());
    put(&mut rig, chunk(1, 10), &intact);
    rig.settle();
    assert_eq!(rig.printed, (1..=10).collect::<Vec<_>>());
}

#[test]
fn chunks_without_their_log_are_refused_and_stay() {
    let mut rig = sealed(&events("order", 10), 1);
    let content = rig.disk.content(chunk(1, 10)).unwrap().to_vec();
    rig.disk.wipe();
    put(&mut rig, chunk(1, 10), &content);
    let error = Replicator::open(config(10), &mut rig.disk, &mut rig.random).unwrap_err();
    assert!(error.to_string().contains(&chunk(1, 10).to_string()), "{error}");
    assert_eq!(rig.disk.content(chunk(1, 10)), Some(&content[..]));
}

#[test]
fn a_chunk_waits_for_space_and_the_node_learns_of_it() {
    let log = events("order", 20);
    let mut rig = sealed(&log[..10], 1);
    let stream = connect(&mut rig, NODE_RETAINS);
    rig.disk.limit_to(rig.disk.used_bytes());
    rig.feed(stream, &log[10..], 20);
    for _ in 0..50 {
        assert!(rig.disk_step() || rig.wake_step());
    }
    assert!(rig.progress.disk_full);
    assert_eq!(kept(&rig).sealed_through.0, 10);
    rig.disk.limit_to(u64::MAX);
    rig.settle();
    assert!(!rig.progress.disk_full);
    assert_eq!(kept(&rig).sealed_through.0, 20);
    assert_readable(&mut rig, &log);
}

#[test]
fn whole_chunks_are_dropped_only_once_neither_process_retains_all() {
    let log = events("order", 45);
    let mut rig = sealed(&log, 1);
    rig.config.log.retain_all = false;
    rig.config.log.retention.operations = Some(20);
    for (of_node, first) in [(NODE_RETAINS, 1), (NODE_DROPS, 21), (NODE_RETAINS, 21)] {
        rig.restart_after_power_failure();
        let stream = connect(&mut rig, of_node);
        let message = ToReplicator::SnapshotKept {
            index: OperationIndex(45),
        };
        rig.handle(Event::Received { stream, message });
        rig.settle();
        assert_eq!(rig.core.status().first_index.0, first);
        assert_eq!(rig.progress.history.is_some(), first == 1);
        assert_eq!(rig.disk.content(chunk(11, 20)).is_some(), first == 1);
    }
    assert_eq!(
        fetch(&mut rig, 20),
        Err(FetchError::Compacted {
            first: OperationIndex(21)
        })
    );
    assert_readable(&mut rig, &log[20..]);
}

#[test]
fn a_copy_may_begin_after_the_first_operation() {
    let log = events("order", 30);
    let mut rig = sealed(&[], 1);
    let stream = rig.started(ReplicatorStartAction::BeginAfter(log[9].position()), 30);
    rig.settle();
    rig.feed(stream, &log[10..], 30);
    rig.settle();
    rig.restart_after_power_failure();
    assert_eq!(kept(&rig).sealed_through.0, 30);
    assert_eq!(rig.printed, (11..=30).collect::<Vec<_>>());
    assert_readable(&mut rig, &log[10..]);
}

#[test]
fn a_deleted_chunk_is_noticed_and_reported_until_a_check_has_passed() {
    let mut rig = sealed(&events("order", 30), 1);
    let intact = rig.disk.content(chunk(21, 30)).unwrap().to_vec();
    rig.disk.remove(chunk(21, 30));
    tick(&mut rig, 0);
    assert!(kept(&rig).damaged.is_some());
    put(&mut rig, chunk(21, 30), &intact);
    rig.restart_after_power_failure();
    assert!(kept(&rig).damaged.is_some());
    rig.settle();
    assert_eq!(kept(&rig).damaged, None);
}

#[test]
fn a_passing_error_of_the_disk_does_not_condemn_a_chunk() {
    let log = events("order", 10);
    let mut rig = sealed(&log, 1);
    rig.handle(Event::Fetch {
        id: FetchId(1),
        from: OperationIndex(1),
        to: OperationIndex(1),
        bytes_max: 1,
    });
    let (id, _) = rig.disk_queue.pop_front().unwrap();
    let error = raftlog_storage::DiskError {
        kind: DiskErrorKind::Failed,
        message: "too many open files".to_owned(),
    };
    rig.handle(Event::Disk(id, Err(error)));
    assert!(kept(&rig).damaged.is_some());
    assert_readable(&mut rig, &log);
    assert_eq!(kept(&rig).damaged, None);
}

#[test]
fn a_start_does_not_remove_the_chunk_of_another_directory() {
    let log = events("order", 20);
    let mut rig = sealed(&log[..10], 1);
    put(
        &mut rig,
        chunk(11, 20),
        sealed(&log, 2).disk.content(chunk(11, 20)).unwrap(),
    );
    assert!(Replicator::open(config(10), &mut rig.disk, &mut rig.random).is_err());
    assert!(rig.disk.content(chunk(11, 20)).is_some());
}

#[test]
fn writers_wait_while_compression_is_behind() {
    let mut config = config(u64::MAX);
    config.log.unpersisted_bytes_max = 1 << 20;
    let mut rig = Rig::with(config, 1);
    let stream = connect(&mut rig, NODE_RETAINS);
    let waits = long_log(200).iter().any(|operation| {
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        // Everything goes on but the compression.
        while !rig.disk_queue.is_empty() && rig.disk_step() || rig.execute_step() || rig.wake_step() {}
        !rig.core.takes_feed()
    });
    assert!(waits);
    rig.settle();
    assert!(rig.core.takes_feed());
}

#[test]
fn a_copy_that_leaves_out_an_operation_is_refused() {
    let mut log = events("order", 3);
    log.remove(1);
    let mut rig = Rig::with(config(10), 1);
    connect(
        &mut rig,
        ToReplicator::Copied(CopiedOperations::new(&log, OperationIndex(3))),
    );
    assert!(
        rig.others
            .iter()
            .any(|effect| matches!(effect, Effect::Close(..)))
    );
    assert_eq!(rig.core.status().last.index, OperationIndex(0));
}
