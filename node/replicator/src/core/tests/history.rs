//! A replicator that keeps all operations.

use raftlog_history::LogConfig;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::OperationIndex;

use super::rig::{NODE, Rig, fatal};
use super::snapshots::{fetch, filled, long_log};
use crate::core::{Config, Effect, Event, Refusal, ReplicatorStartAction, StateSnapshot, ToReplicator};

/// Without `retain_all`, hardly anything would be kept.
fn config() -> Config {
    Config {
        log: LogConfig {
            retain_all: true,
            cache_bytes: 64 << 10,
            trailing_bytes: Some(0),
            unexecuted_bytes_max: Some(0),
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

#[test]
fn nothing_is_dropped_even_on_a_full_disk() {
    let ours = long_log(150);
    let (mut rig, stream) = filled(config(), &ours[..100]);
    let index = OperationIndex::MAX;
    let message = ToReplicator::SnapshotKept { index };
    rig.handle(Event::Received { stream, message });
    rig.disk.limit_to(rig.disk.used_bytes());
    rig.feed(stream, &ours[100..], 150);
    rig.wake_step();
    while rig.disk_step() {}
    assert!(rig.progress.disk_full);
    rig.disk.limit_to(u64::MAX);
    rig.settle();
    assert!(!rig.progress.disk_full);
    assert_eq!(rig.core.status().persisted.0, 150);
    assert_eq!(fetch(&mut rig, 1), Ok(ours[..1].to_vec()));
}

#[test]
fn log_does_not_wait_for_the_executor() {
    let ours = long_log(150);
    let mut rig = Rig::with(config(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &ours, 150);
    while rig.disk_step() {}
    assert!(rig.core.takes_feed() && rig.printed.is_empty());
}

#[test]
fn start_skips_the_history_and_checks_it_later() {
    let ours = long_log(150);
    let (mut rig, _) = filled(config(), &ours[..100]);
    for last in [100, 101, 150] {
        let next = rig.core.status().last.index + 1;
        let stream = rig.started(ReplicatorStartAction::ResumeFrom(next), 0);
        for operation in &ours[usize::try_from(next.0).unwrap() - 1..last] {
            rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
            rig.settle();
        }
        rig.restart_after_power_failure();
        let status = rig.core.status();
        assert_eq!(status.commit, ours[last - 1].position());
        assert!(
            status.unverified_bytes > (last as u64 - 10) * 60_000,
            "{status:?}"
        );
        assert_eq!(fetch(&mut rig, 40), Ok(ours[39..40].to_vec()));
        assert_eq!(rig.core.status().unverified_bytes, 0);
    }
    let mut names = rig.disk.names().into_iter();
    let first = names.find(|name| name.to_string().starts_with("log-")).unwrap();
    assert!(rig.disk.rot(first, 100_000));
    rig.restart_after_kill();
    while rig.disk_step() {}
    let why = fatal(&rig.others).unwrap();
    assert!(why.contains(&format!("{first} is corrupt at offset")), "{why}");
}

#[test]
fn snapshot_that_would_leave_a_gap_is_refused() {
    let ours = long_log(8);
    let position = ours[7].position();
    for held in [0, 3] {
        let (mut rig, _) = filled(config(), &ours[..held]);
        rig.started(
            ReplicatorStartAction::Restore(StateSnapshot { position, size: 2 }),
            8,
        );
        let is_refusal = |effect: &Effect| matches!(effect, Effect::Close(_, Refusal::Protocol { .. }));
        assert_eq!(rig.others.iter().any(is_refusal), held > 0);
    }
}

#[test]
fn directory_keeps_the_level_of_its_formats() {
    let (mut rig, stream) = filled(config(), &long_log(3));
    assert_eq!(rig.core.position().directory_level, Some(FeatureLevel::FIRST));
    let message = ToReplicator::SealHistory { retain_all: true };
    rig.handle(Event::Received { stream, message });
    rig.settle();
    rig.restart_after_kill();
    assert_eq!(rig.core.position().directory_level, Some(FeatureLevel::CHUNKS));
}
