//! A replicator that keeps all operations.

use raftlog_history::ReplicatorLogConfig;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;

use super::rig::{NODE, ReplicatorFixture, fatal};
use super::snapshots::{fetch, filled, long_log};
use crate::core::{
    ExecutorSnapshotDescriptor, NodeStreamRejection, ReplicatorCoreConfig, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorStartAction, ToReplicator,
};

/// With a cap, hardly anything would be kept.
fn config() -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 64 << 10,
            trailing_bytes: Some(0),
            unexecuted_bytes_max: Some(0),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

#[test]
fn nothing_is_dropped_even_on_a_full_disk() {
    let ours = long_log(150);
    let (mut fixture, stream) = filled(config(), &ours[..100]);
    let index = OperationIndex::MAX;
    let message = ToReplicator::SnapshotKept { index };
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    fixture.disk.limit_to(fixture.disk.used_bytes());
    fixture.feed(stream, &ours[100..]);
    fixture.wake_step();
    while fixture.disk_step() {}
    assert!(fixture.progress.disk_full);
    fixture.disk.limit_to(u64::MAX);
    fixture.settle();
    assert!(!fixture.progress.disk_full);
    assert_eq!(fixture.core.status().persisted.0, 150);
    assert_eq!(fetch(&mut fixture, 1), Ok(ours[..1].to_vec()));
}

#[test]
fn log_does_not_wait_for_the_executor() {
    let ours = long_log(150);
    let mut fixture = ReplicatorFixture::with(config(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &ours);
    while fixture.disk_step() {}
    assert!(fixture.core.accepts_feed() && fixture.executed_indexes.is_empty());
}

#[test]
fn start_skips_the_history_and_checks_it_later() {
    let ours = long_log(150);
    let (mut fixture, _) = filled(config(), &ours[..100]);
    for last in [100, 101, 150] {
        let next = fixture.core.status().commit.index + 1;
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(next), 0);
        for operation in &ours[usize::try_from(next.0).unwrap() - 1..last] {
            fixture.feed(stream, std::slice::from_ref(operation));
            fixture.settle();
        }
        fixture.restart_after_power_failure();
        let status = fixture.core.status();
        assert_eq!(status.commit, ours[last - 1].position());
        assert!(
            status.unverified_bytes > (last as u64 - 10) * 60_000,
            "{status:?}"
        );
        assert_eq!(fetch(&mut fixture, 40), Ok(ours[39..40].to_vec()));
        assert_eq!(fixture.core.status().unverified_bytes, 0);
    }
    let mut names = fixture.disk.names().into_iter();
    let first = names.find(|name| name.to_string().starts_with("log-")).unwrap();
    assert!(fixture.disk.corrupt_byte(first, 100_000));
    fixture.restart_after_kill();
    while fixture.disk_step() {}
    let why = fatal(&fixture.other_effects).unwrap();
    assert!(why.contains(&format!("{first} is corrupt at offset")), "{why}");
}

#[test]
fn snapshot_that_would_leave_a_gap_is_refused() {
    let ours = long_log(8);
    let position = ours[7].position();
    for held in [0, 3] {
        let (mut fixture, _) = filled(config(), &ours[..held]);
        fixture.started(
            ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 2 }),
            8,
        );
        let is_rejection = |effect: &ReplicatorCoreEffect| {
            matches!(
                effect,
                ReplicatorCoreEffect::Close(_, NodeStreamRejection::Protocol { .. })
            )
        };
        assert_eq!(fixture.other_effects.iter().any(is_rejection), held > 0);
    }
}

#[test]
fn directory_keeps_the_level_of_its_formats() {
    let (mut fixture, stream) = filled(config(), &long_log(3));
    assert_eq!(fixture.core.position().directory_level, FeatureLevel::ATTRIBUTES);
    let message = ToReplicator::SealHistory { retain_all: true };
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    fixture.settle();
    fixture.restart_after_kill();
    assert_eq!(fixture.core.position().directory_level, FeatureLevel::CHUNKS);
}
