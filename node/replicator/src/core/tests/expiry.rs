//! Cutoffs, the pass that makes holes, and copies of holes.

use raftlog_executors::ExecutorKind;
use raftlog_history::{ErasureAuditStatus, HistoryForkPoint, TruncateAtForkOutcome};
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::CopiedOperations;
use raftlog_replicate_log::expiry::{EXPIRE_SUBJECT, ExpiryCutoffs, ExpiryRecord, ExpiryRules};
use raftlog_storage::{DataFileName, DiskErrorKind, DiskIoOp};
use raftlog_time::UnixMicros;

use super::erasure::{erase, pass};
use super::recovery::{continue_after, fork_at};
use super::rig::{ReplicatorFixture, fatal, follows_at};
use super::scrubs::{backup, corrupt, damaged, tick};
use super::sealing::{NODE_RETAINS, assert_readable, chunk, config, connect, kept, put, sealed};
use super::snapshots::fetch;
use crate::core::{
    LogOperation, OperationFetchId, OperationPosition, ReplicatorCore, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorStreamId, ToReplicator,
};

pub(super) fn append(log: &mut Vec<LogOperation>, subject: &str, data: Vec<u8>) {
    let last = log.last().map_or_default(LogOperation::position);
    let mut operation = follows_at(last, 1_000, data);
    let attributes = operation.attributes.as_mut().unwrap();
    attributes.envelope = EncodedSubjectAndHeaders::new(subject, []).unwrap();
    attributes.hash = attributes.expected_hash(last.attributes_hash);
    log.push(operation);
}

/// Four chunks of jobs, with orders at 5, 20 and 35.
pub(super) fn jobs_and_orders() -> (ReplicatorFixture, Vec<LogOperation>) {
    let mut log = Vec::new();
    for index in 1..=40_u64 {
        let kind = if index % 15 == 5 { "orders" } else { "jobs" };
        let noise = (1..9).flat_map(|power| (!index).wrapping_pow(power * 31).to_le_bytes());
        append(&mut log, &format!("{kind}/{index}"), noise.collect());
    }
    (sealed(&log, 1), log)
}

fn jobs_through(cutoff: u64) -> ExpiryCutoffs {
    ExpiryCutoffs::from_iter([("jobs/", OperationIndex(cutoff))])
}

fn append_cutoff(log: &mut Vec<LogOperation>, cutoff: u64) {
    let record = ExpiryRecord {
        cutoffs: jobs_through(cutoff),
        ..ExpiryRecord::default()
    };
    append(log, EXPIRE_SUBJECT, record.encode());
}

pub(super) fn commit_cutoff(fixture: &mut ReplicatorFixture, log: &mut Vec<LogOperation>, cutoff: u64) {
    append_cutoff(log, cutoff);
    let stream = connect(fixture, NODE_RETAINS);
    fixture.feed(stream, &log[log.len() - 1..]);
}

fn files(fixture: &ReplicatorFixture) -> Vec<DataFileName> {
    let mut names = fixture.disk.names();
    names.retain(|name| DataFileName::parse_chunk(&name.to_string()).is_some());
    names
}

/// Checks every committed operation against the original, and returns how many are in holes.
#[track_caller]
pub(super) fn count_holes(fixture: &mut ReplicatorFixture, log: &[LogOperation]) -> usize {
    let commit = fixture.core.status().commit.index;
    let mut count = 0;
    for original in log.iter().take_while(|it| it.index <= commit) {
        let found = fetch(fixture, original.index.0).unwrap().remove(0);
        if found.is_hole() {
            assert!(
                fixture
                    .core
                    .cutoffs()
                    .has_expired(original.index, original.subject())
            );
            assert_eq!(found.first_index(), original.index);
            assert!(log.iter().any(|it| it.position() == found.position()));
            count += 1;
        } else {
            assert_eq!(found, *original);
        }
    }
    count
}

fn run_steps(fixture: &mut ReplicatorFixture, steps: usize) -> bool {
    (0..steps).all(|_| fixture.disk_step() || fixture.wake_step())
}

#[test]
fn every_member_warns_of_unfinished_operations_when_their_cutoff_is_committed() {
    let (mut fixture, mut log) = jobs_and_orders();
    let mut record = ExpiryRecord {
        cutoffs: jobs_through(3),
        ..ExpiryRecord::default()
    };
    record.note_unfinished("jobs/", "mail", 2);
    append(&mut log, EXPIRE_SUBJECT, record.encode());
    let stream = connect(&mut fixture, NODE_RETAINS);
    fixture.feed(stream, &log[40..]);
    assert!(fixture.take_other_effects().iter().any(|effect| {
        matches!(effect, ReplicatorCoreEffect::Notice(notice)
            if notice.to_string().contains("2 unfinished operations of consumer mail, through index 3"))
    }));
}

#[test]
fn a_chunk_is_written_once_when_the_cutoff_has_passed_its_last_job() {
    let (mut fixture, mut log) = jobs_and_orders();
    let mut uncommitted = log.clone();
    append_cutoff(&mut uncommitted, 40);
    fixture.restart_with_uncommitted(&uncommitted[40..]);
    assert_eq!(pass(&mut fixture), [], "it is not committed");
    assert_eq!(fixture.core.position().directory_level, FeatureLevel::CHUNKS);
    for (cutoff, written) in [
        (3, vec![]),
        (9, vec![]),
        (12, vec![chunk(1, 10)]),
        (18, vec![]),
        (19, vec![chunk(1, 20)]),
        (40, vec![chunk(1, 30), chunk(1, 40)]),
    ] {
        commit_cutoff(&mut fixture, &mut log, cutoff);
        assert_eq!(pass(&mut fixture), written, "cutoff {cutoff}");
    }
    let expiry = fixture.core.status().expiry;
    assert!(expiry.freed_bytes("jobs/") > 1_000, "{expiry:?}");
    fixture.restart_after_power_failure();
    assert_eq!(fixture.core.status().expiry, expiry);
    assert_eq!(fixture.core.position().directory_level, FeatureLevel::EXPIRY);
    assert_eq!(count_holes(&mut fixture, &log), 37);
    assert_eq!(fetch(&mut fixture, 6).unwrap()[0].index, OperationIndex(19));
    assert_eq!(files(&fixture), [chunk(1, 40)]);
}

#[test]
fn the_last_chunk_of_a_retired_prefix_loses_only_its_expired_jobs() {
    let (mut fixture, mut log) = jobs_and_orders();
    for (rule, cutoff, holes) in [
        (Some("jobs/=1d"), 13, 9),
        (None, 13, 12),
        (Some("jobs/=2d"), 15, 12),
        (Some("jobs/=2d"), 19, 18),
    ] {
        let mut record = ExpiryRecord::default().with_rules(&ExpiryRules::parse(rule.as_slice()).unwrap());
        record.cutoffs = jobs_through(cutoff);
        append(&mut log, EXPIRE_SUBJECT, record.encode());
        let stream = connect(&mut fixture, NODE_RETAINS);
        fixture.feed(stream, &log[log.len() - 1..]);
        for _ in 0..5 {
            tick(&mut fixture, 1);
        }
        assert_eq!(count_holes(&mut fixture, &log), holes, "{rule:?} at {cutoff}");
    }
}

#[test]
fn a_pass_survives_a_crash_a_read_and_a_scrub_at_each_step() {
    for steps in 0.. {
        let [mut crashed, mut busy] = [(); 2].map(|()| jobs_and_orders());
        let mut is_unfinished = false;
        for (fixture, log) in [&mut crashed, &mut busy] {
            commit_cutoff(fixture, log, 40);
            is_unfinished = run_steps(fixture, steps);
        }
        crashed.0.restart_after_power_failure();
        busy.0.handle(ReplicatorCoreEvent::Scrub);
        for index in [5, 20, 35].map(OperationIndex) {
            busy.0.handle(ReplicatorCoreEvent::Fetch {
                id: OperationFetchId(index.0),
                from: index,
                to: index,
                bytes_max: 1,
            });
        }
        busy.0.settle();
        let is_read =
            |it: &&ReplicatorCoreEffect| matches!(it, ReplicatorCoreEffect::Fetched { result: Ok(_), .. });
        assert_eq!(busy.0.other_effects.iter().filter(is_read).count(), 3);
        for (fixture, log) in [&mut crashed, &mut busy] {
            fixture.settle();
            assert_eq!(damaged(fixture), None, "step {steps}");
            let expected = if fixture.core.cutoffs().is_empty() {
                (0, 4)
            } else {
                (37, 1)
            };
            assert_eq!(
                (count_holes(fixture, log), files(fixture).len()),
                expected,
                "step {steps}"
            );
        }
        if !is_unfinished {
            break;
        }
    }
}

#[test]
fn only_an_intact_merged_chunk_wins_and_its_parts_from_a_backup_expire_again() {
    let (mut fixture, mut log) = jobs_and_orders();
    let parts = [chunk(1, 10), chunk(11, 20)].map(|file| (file, backup(&fixture, file)));
    commit_cutoff(&mut fixture, &mut log, 19);
    erase(&mut fixture, &mut log, 5);
    pass(&mut fixture);
    corrupt(&mut fixture, chunk(1, 20));
    for (file, content) in &parts {
        put(&mut fixture, *file, content);
    }
    let opened = ReplicatorCore::open(fixture.config.clone(), &mut fixture.disk, &mut fixture.random);
    assert!(opened.unwrap_err().to_string().contains("does not fit"));

    fixture.disk.remove(chunk(1, 20));
    fixture.restart_after_kill();
    assert_eq!(fixture.core.status().audit, ErasureAuditStatus::Running);
    tick(&mut fixture, 1);
    assert_eq!(count_holes(&mut fixture, &log), 18);
    assert_eq!(files(&fixture)[0], chunk(1, 20));
}

#[test]
fn a_damaged_chunk_holds_back_no_other() {
    let (mut fixture, mut log) = jobs_and_orders();
    let intact = backup(&fixture, chunk(11, 20));
    corrupt(&mut fixture, chunk(11, 20));
    commit_cutoff(&mut fixture, &mut log, 40);
    assert_eq!(pass(&mut fixture), [chunk(1, 10), chunk(21, 30), chunk(21, 40)]);
    assert_eq!(fixture.core.status().chunks_to_expire, 2);
    put(&mut fixture, chunk(11, 20), &intact);
    tick(&mut fixture, 1);
    assert_eq!(count_holes(&mut fixture, &log), 37);
    assert_eq!(fixture.core.status().chunks_to_expire, 0);
}

#[test]
fn an_erasure_reaches_an_expired_operation_that_the_index_has_forgotten() {
    let (mut fixture, mut log) = jobs_and_orders();
    commit_cutoff(&mut fixture, &mut log, 13);
    erase(&mut fixture, &mut log, 12);
    fixture.handle(ReplicatorCoreEvent::EraseNow(OperationIndex(42)));
    while fixture.search.take().is_none() {
        assert!(run_steps(&mut fixture, 1));
    }
    fixture.handle(ReplicatorCoreEvent::Searched([].into()));
    assert_eq!(pass(&mut fixture), [chunk(11, 20)]);
    assert_eq!(count_holes(&mut fixture, &log), 9);
}

#[test]
fn on_a_full_disk_the_pass_borrows_the_reserves() {
    for reserve in ["reserve-chunk", "reserve-segment"].map(DataFileName::named) {
        let (mut fixture, mut log) = jobs_and_orders();
        commit_cutoff(&mut fixture, &mut log, 19);
        for _ in 0..200 {
            if let Some((_, DiskIoOp::Replace { file, .. })) = fixture.disk_queue.front()
                && DataFileName::parse_chunk(&file.to_string()).is_some()
                && fixture.disk.content(reserve).is_some()
            {
                fixture.disk.fail_next(DiskErrorKind::Full);
            }
            run_steps(&mut fixture, 1);
        }
        assert!(!fixture.core.status().disk_full);
        assert_eq!(count_holes(&mut fixture, &log), 18);
        assert!(fixture.disk.content(reserve).is_some());
    }
}

#[test]
fn cutoffs_overtake_the_operations_that_wait_for_a_full_disk() {
    let (mut fixture, mut log) = jobs_and_orders();
    fixture.config.execution.executor = ExecutorKind::None;
    fixture.config.log.unpersisted_bytes_max = 1 << 20;
    fixture.restart_after_kill();
    let stream = connect(&mut fixture, NODE_RETAINS);
    fixture.settle();
    fixture.disk.limit_to(0);
    while fixture.progress.last_index.0 + 3 > log.len() as u64 {
        assert!(fixture.core.accepts_feed() && log.len() < 200);
        append(&mut log, "orders/1", vec![7; 500_000]);
        fixture.feed(stream, &log[log.len() - 1..]);
        run_steps(&mut fixture, 100);
    }
    let commit = fixture.progress.commit_index;
    let message = ToReplicator::Cutoffs(jobs_through(log.len() as u64));
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    assert_eq!(**fixture.core.cutoffs(), jobs_through(commit.0));

    fixture.disk.limit_to(1 << 30);
    fixture.settle();
    assert_eq!(fixture.progress.commit_index.0, log.len() as u64);
    assert_eq!(count_holes(&mut fixture, &log), 37);
}

#[test]
fn an_erasure_without_space_for_its_manifest_does_not_block_expiry() {
    let (mut fixture, mut log) = jobs_and_orders();
    commit_cutoff(&mut fixture, &mut log, 3);
    erase(&mut fixture, &mut log, 35);
    fixture.handle(ReplicatorCoreEvent::EraseNow(OperationIndex(42)));
    for step in 0..400 {
        if step == 100 {
            commit_cutoff(&mut fixture, &mut log, 10);
        }
        if let Some((_, DiskIoOp::Replace { file, .. })) = fixture.disk_queue.front()
            && *file == DataFileName::named("erasure-manifest")
            && fixture
                .disk
                .content(DataFileName::named("reserve-chunk"))
                .is_some()
        {
            fixture.disk.fail_next(DiskErrorKind::Full);
        }
        run_steps(&mut fixture, 1);
    }
    assert_eq!(fixture.core.erasure().erased_through, OperationIndex(42));
    assert_eq!(count_holes(&mut fixture, &log), 9);
}

#[test]
fn a_fork_inside_a_hole_ends_it_where_the_log_of_the_node_begins() {
    for (log_start, end) in [(None, 20), (Some(10), 20), (Some(25), 25), (Some(30), 30)] {
        let (mut fixture, mut log) = jobs_and_orders();
        commit_cutoff(&mut fixture, &mut log, 40);
        fixture.settle();
        let fork = HistoryForkPoint {
            node_log_start: log_start.map(|index: usize| log[index - 1].position()),
            ..fork_at(&log[29])
        };
        assert_eq!(
            continue_after(&mut fixture, fork),
            TruncateAtForkOutcome::Through(OperationIndex(end))
        );
        assert_eq!(**fixture.core.cutoffs(), jobs_through(end));
        assert_eq!(count_holes(&mut fixture, &log) as u64, end - 2);
    }
}

/// An order after each hole. The second hole is longer than the map of a segment can tell.
pub(super) fn sparse_history() -> Vec<LogOperation> {
    let mut log = Vec::<LogOperation>::new();
    for index in [100, 1 << 40, (1 << 40) + 2].map(OperationIndex) {
        let first = log.last().map_or(OperationIndex(1), |last| last.index + 1);
        let last = OperationPosition {
            index,
            attributes_hash: 7,
            ..OperationPosition::default()
        };
        log.push(LogOperation::hole(first, last, UnixMicros(1_000)));
        append(&mut log, "orders/1", b"paid".to_vec());
    }
    log
}

pub(super) fn copy(fixture: &mut ReplicatorFixture, stream: ReplicatorStreamId, operations: &[LogOperation]) {
    let copied = CopiedOperations::with_cutoffs(operations, OperationIndex(0), &jobs_through(1 << 50));
    let message = ToReplicator::decode(ToReplicator::Copied(copied).encode()).unwrap();
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
}

#[test]
fn copied_holes_are_stored_with_their_cutoffs_or_not_at_all() {
    let log = sparse_history();
    let mut overlapping = log[2..].to_vec();
    overlapping[0].trim_hole_before(OperationIndex(1 << 39));
    for (chunk_operations, sealed_through) in [(u64::MAX, OperationIndex(0)), (1, log[5].index)] {
        let mut config = config(chunk_operations);
        config.execution.executor = ExecutorKind::None;
        for steps in 0..16 {
            let mut fixture = ReplicatorFixture::with(config.clone(), steps as u64);
            let stream = connect(&mut fixture, NODE_RETAINS);
            copy(&mut fixture, stream, &log[..3]);
            run_steps(&mut fixture, steps);
            fixture.restart_after_power_failure();
            let reached = fixture.core.status().commit.index;
            assert_eq!(**fixture.core.cutoffs(), jobs_through(reached.0));

            let stream = connect(&mut fixture, NODE_RETAINS);
            copy(&mut fixture, stream, &log[..3]);
            copy(&mut fixture, stream, &overlapping);
            // From memory, from the disk, and after a start.
            for next in [
                ReplicatorFixture::settle,
                ReplicatorFixture::restart_after_kill,
                ReplicatorFixture::settle,
            ] {
                assert_eq!(fetch(&mut fixture, 1 << 39).unwrap(), overlapping[..1]);
                assert_eq!(fetch(&mut fixture, 1).unwrap(), log[..1]);
                assert_readable(&mut fixture, &log[3..]);
                next(&mut fixture);
            }
            assert_eq!(kept(&fixture).sealed_through, sealed_through);
            assert_eq!(fixture.core.status().attributes_from, OperationIndex(1));
        }
    }
}

#[test]
fn a_hole_needs_cutoffs_and_is_passed_over() {
    let log = sparse_history();
    let mut fixture = sealed(&[], 1);
    connect(
        &mut fixture,
        ToReplicator::Copied(CopiedOperations::new(&log, OperationIndex(0))),
    );
    assert_eq!(fixture.core.stream(), None);

    let stream = connect(&mut fixture, NODE_RETAINS);
    copy(&mut fixture, stream, &log);
    fixture.settle();
    assert_eq!(fatal(&fixture.other_effects), None);
    assert_eq!(fixture.progress.durable_executed_index, log[5].index);
}
