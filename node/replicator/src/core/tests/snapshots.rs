//! Snapshots that are sent to the node or restored, and compaction.

use std::sync::LazyLock;

use bytes::Bytes;
use raftlog_executors::ExecutorSnapshotState;
use raftlog_history::{LogStorageNotice, OperationFetchError, ReplicatorLogConfig};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::RetentionCap;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::rig::{NODE, ReplicatorFixture, cluster, fatal, follows, log, member};
use crate::core::{
    ExecutorSnapshotDescriptor, LogOperation, NodeStreamRejection, OperationFetchId, OperationPosition,
    OutgoingExecutorSnapshot, ReplicatorCoreConfig, ReplicatorCoreEffect, ReplicatorCoreEvent,
    ReplicatorNotice, ReplicatorReadiness, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

/// The state of the executor `log`.
const STATE: &[u8] = &[1, 1];

const POSITION_8: OperationPosition = OperationPosition {
    index: OperationIndex(8),
    term: Term(4),
    running_hash: 88,
    attributes_hash: 0,
};

fn restore(position: OperationPosition) -> ReplicatorStartAction {
    ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
        position,
        size: STATE.len() as u64,
    })
}

fn chunk(fixture: &mut ReplicatorFixture, stream: ReplicatorStreamId, offset: u64, data: &'static [u8]) {
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Restore {
            offset,
            data: Bytes::from_static(data),
        },
    });
}

fn snapshots(fixture: &mut ReplicatorFixture) -> Vec<OutgoingExecutorSnapshot> {
    let given = |effect| match effect {
        ReplicatorCoreEffect::Snapshot(_, snapshot) => Some(snapshot),
        _ => None,
    };
    fixture
        .take_other_effects()
        .into_iter()
        .filter_map(given)
        .collect()
}

fn rejected(fixture: &mut ReplicatorFixture) -> Option<String> {
    fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Close(_, rejection @ NodeStreamRejection::Protocol { .. }) => {
                Some(rejection.to_string())
            }
            _ => None,
        })
}

/// Last, commit and executed index, and the durable executed index.
fn indexes(fixture: &ReplicatorFixture) -> (u64, u64, u64, u64) {
    let progress = fixture.core.progress();
    (
        progress.last_index.0,
        progress.commit_index.0,
        progress.executed_index.0,
        progress.durable_executed_index.0,
    )
}

/// 60,000 bytes that do not compress.
pub(super) fn noise() -> Bytes {
    static NOISE: LazyLock<Bytes> = LazyLock::new(|| {
        let mut data = vec![0; 60_000];
        ChaCha8Rng::seed_from_u64(7).fill_bytes(&mut data);
        data.into()
    });
    NOISE.clone()
}

/// Operations of [`noise`], of which a segment holds 34.
pub(super) fn long_log(operations: u64) -> Vec<LogOperation> {
    let mut log: Vec<LogOperation> = Vec::new();
    for _ in 0..operations {
        let previous = log
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        log.push(follows(previous, 1, noise()));
    }
    log
}

fn small() -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 64 << 10,
            cap: Some(RetentionCap::default()),
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

/// A replicator with this log, committed, executed and on disk.
pub(super) fn filled(
    config: ReplicatorCoreConfig,
    log: &[LogOperation],
) -> (ReplicatorFixture, ReplicatorStreamId) {
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    for operation in log {
        fixture.feed(stream, std::slice::from_ref(operation));
        fixture.settle();
    }
    fixture.take_other_effects();
    (fixture, stream)
}

pub(super) fn fetch(
    fixture: &mut ReplicatorFixture,
    from: u64,
) -> Result<Vec<LogOperation>, OperationFetchError> {
    fixture.take_other_effects();
    fixture.handle(ReplicatorCoreEvent::Fetch {
        id: OperationFetchId(1),
        from: OperationIndex(from),
        to: OperationIndex::MAX,
        bytes_max: 1,
    });
    while fixture.disk_step() {}
    let response = |effect| match effect {
        ReplicatorCoreEffect::Fetched { result, .. } => Some(result),
        _ => None,
    };
    fixture
        .take_other_effects()
        .into_iter()
        .find_map(response)
        .unwrap()
}

#[test]
fn snapshots_contain_durably_executed_operations() {
    let mut fixture = ReplicatorFixture::with_cap();
    let ours = log(&[1, 1, 2]);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 3 },
    });
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 4 },
    });
    fixture.feed(stream, &ours[..2]);
    while fixture.execute_step() {}
    assert_eq!(indexes(&fixture), (2, 2, 2, 0));
    assert!(
        snapshots(&mut fixture).is_empty(),
        "a crash would undo the execution"
    );
    fixture.settle();
    let expected = OutgoingExecutorSnapshot {
        id: 4,
        position: ours[1].position(),
        state: ExecutorSnapshotState::Whole(Bytes::from_static(STATE)),
    };
    assert_eq!(
        snapshots(&mut fixture),
        std::slice::from_ref(&expected),
        "the last request is answered once"
    );
    // Operations that are not durably executed are not in the snapshot.
    fixture.feed(stream, &ours[2..]);
    while fixture.execute_step() {}
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 5 },
    });
    assert_eq!(
        snapshots(&mut fixture),
        [OutgoingExecutorSnapshot { id: 5, ..expected }]
    );
    fixture.handle(ReplicatorCoreEvent::Received {
        stream: ReplicatorStreamId(99),
        message: ToReplicator::TakeSnapshot { id: 6 },
    });
    fixture.settle();
    assert!(snapshots(&mut fixture).is_empty(), "of another stream");
}

#[test]
fn restored_snapshot_replaces_the_log() {
    for (terms, commit) in [(&[1, 1, 1][..], 3), (&[], 0)] {
        for power_failure in [false, true] {
            let ours = log(terms);
            let (mut fixture, _) = ReplicatorFixture::holding_with_cap(&ours);
            let stream = fixture.started(restore(POSITION_8), 20);
            chunk(&mut fixture, stream, 0, &STATE[..1]);
            fixture.settle();
            assert_eq!(
                fixture.core.progress().commit_index,
                OperationIndex(commit),
                "half a snapshot is none"
            );
            chunk(&mut fixture, stream, 1, &STATE[1..]);
            assert!(!fixture.core.accepts_feed(), "until it is on disk");
            fixture.settle();
            assert_eq!(indexes(&fixture), (8, 8, 8, 8));
            assert_eq!(
                fixture.progress,
                fixture.core.progress(),
                "and the node was informed"
            );
            let told = ReplicatorNotice::Log(LogStorageNotice::Restored {
                node: NODE,
                index: OperationIndex(8),
            });
            let restored = |effect: &ReplicatorCoreEffect| matches!(effect, ReplicatorCoreEffect::Notice(notice) if *notice == told);
            assert!(fixture.take_other_effects().iter().any(restored));
            let next = follows(POSITION_8, 4, "operation-9");
            assert!(fixture.core.accepts_feed());
            fixture.feed(stream, std::slice::from_ref(&next));
            fixture.settle();
            assert_eq!(fixture.executed_indexes.last(), Some(&9));
            assert_eq!(
                fetch(&mut fixture, 8),
                Err(OperationFetchError::Compacted {
                    first: OperationIndex(9)
                })
            );
            assert_eq!(fetch(&mut fixture, 9), Ok(vec![next.clone()]));
            fixture.restart(power_failure);
            assert_eq!(indexes(&fixture), (9, 9, 9, 9));
            let position = fixture.core.position();
            assert_eq!(
                (position.first_index, position.commit),
                (OperationIndex(9), next.position())
            );
            assert_eq!(
                (position.cluster_id, position.member_id),
                (Some(cluster(1)), Some(member(11)))
            );
            assert_eq!(
                fetch(&mut fixture, 8),
                Err(OperationFetchError::Compacted {
                    first: OperationIndex(9)
                })
            );
        }
    }
}

#[test]
fn restored_snapshot_without_later_operations_survives_a_restart() {
    let (mut fixture, _) = ReplicatorFixture::holding_with_cap(&log(&[1, 1]));
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, STATE);
    fixture.settle();
    fixture.restart_after_power_failure();
    let position = fixture.core.position();
    assert_eq!(
        (
            position.first_index,
            position.commit,
            position.commit,
            position.executed
        ),
        (OperationIndex(0), POSITION_8, POSITION_8, POSITION_8)
    );
    assert_eq!(fixture.core.status().compacted_through, OperationIndex(8));
    fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(9)), 8);
    assert!(fixture.core.readiness().ready);
}

#[test]
fn snapshot_that_waits_for_the_executor_does_not_affect_readiness() {
    let mut fixture = ReplicatorFixture::with_cap();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 20);
    fixture.feed(stream, &log(&[1, 1, 1]));
    let stream = fixture.started(restore(POSITION_8), 20);
    chunk(&mut fixture, stream, 0, &STATE[..1]);
    assert!(!fixture.core.readiness().ready, "the node has not sent all of it");
    chunk(&mut fixture, stream, 1, &STATE[1..]);
    while fixture.disk_step() || fixture.wake_step() {}
    let ReplicatorReadiness { ready, reason } = fixture.core.readiness();
    assert!(ready && reason.contains("a snapshot waits"), "{reason}");
    assert_eq!(fixture.core.progress().executed_index, OperationIndex(0));
    fixture.settle();
    assert_eq!(indexes(&fixture), (8, 8, 8, 8));
    assert!(!fixture.core.readiness().ready, "20 were committed");
}

#[test]
fn snapshot_waits_until_the_executor_has_finished() {
    let ours = log(&[1, 1, 1]);
    let mut fixture = ReplicatorFixture::with_cap();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &ours);
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, STATE);
    while fixture.disk_step() || fixture.wake_step() {}
    assert_eq!(
        fixture.core.progress().executed_index,
        OperationIndex(0),
        "the executor is slow"
    );
    fixture.settle();
    assert_eq!(
        (indexes(&fixture), fixture.executed_indexes.as_slice()),
        ((8, 8, 8, 8), &[1, 2, 3][..])
    );
}

#[test]
fn interrupted_restore_keeps_the_log_and_can_be_repeated() {
    let ours = log(&[1, 1, 1]);
    let (mut fixture, _) = ReplicatorFixture::holding_with_cap(&ours);
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, &STATE[..1]);
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    fixture.settle();
    assert_eq!(fixture.core.position().commit, ours[2].position());
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 1, &STATE[1..]);
    assert!(
        rejected(&mut fixture).is_some(),
        "it has to begin with the first chunk"
    );
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, STATE);
    fixture.settle();
    assert_eq!(fixture.core.position().commit, POSITION_8);
}

#[test]
fn stream_that_opens_during_a_restore_gets_the_position_afterwards() {
    let (mut fixture, _) = ReplicatorFixture::holding_with_cap(&log(&[1]));
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, STATE);
    fixture.take_other_effects();
    let stream = fixture.opened();
    let positions = |fixture: &mut ReplicatorFixture| -> Vec<(ReplicatorStreamId, u64)> {
        let told = |effect| match effect {
            ReplicatorCoreEffect::Position(stream, position) => Some((stream, position.commit.index.0)),
            _ => None,
        };
        fixture
            .take_other_effects()
            .into_iter()
            .filter_map(told)
            .collect()
    };
    assert_eq!(positions(&mut fixture), []);
    fixture.settle();
    assert_eq!(positions(&mut fixture), [(stream, 8)]);
    // A shutdown also completes the write.
    let (mut fixture, _) = ReplicatorFixture::holding_with_cap(&log(&[1]));
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, STATE);
    fixture.handle(ReplicatorCoreEvent::Stop);
    fixture.settle();
    assert!(matches!(
        fixture.other_effects.last(),
        Some(ReplicatorCoreEffect::Stopped)
    ));
    fixture.restart_after_power_failure();
    assert_eq!(fixture.core.position().executed, POSITION_8);
}

#[test]
fn invalid_snapshots_are_refused_and_change_nothing() {
    type TestSnapshotChunks = &'static [(u64, &'static [u8])];
    let size = |size| {
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
            position: POSITION_8,
            size,
        })
    };
    let at = |index| {
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
            position: OperationPosition { index, ..POSITION_8 },
            size: 2,
        })
    };
    let cases: [(&str, ReplicatorStartAction, TestSnapshotChunks); 13] = [
        ("it is committed", at(OperationIndex(5)), &[]),
        ("it is below", at(OperationIndex(0)), &[]),
        ("it is too large", size(3), &[(0, STATE)]),
        ("it is far too large", size(u64::MAX), &[(0, STATE)]),
        (
            "it was not announced",
            ReplicatorStartAction::ResumeFrom(OperationIndex(6)),
            &[(0, STATE)],
        ),
        ("a gap", size(3), &[(0, &[1]), (2, &[1])]),
        ("a step back", size(3), &[(0, &[1]), (0, &[1])]),
        ("more than announced", size(2), &[(0, &[1]), (1, &[1, 1])]),
        ("an empty chunk", size(2), &[(0, &[])]),
        ("no state at all", size(0), &[(0, &[])]),
        ("another version", size(2), &[(0, &[9, 1])]),
        ("another executor", size(2), &[(0, &[1, 9])]),
        ("a longer state", size(3), &[(0, &[1, 1, 1])]),
    ];
    for (name, action, chunks) in cases {
        let ours = log(&[1, 1, 1, 1, 1]);
        let (mut fixture, _) = ReplicatorFixture::holding_with_cap(&ours);
        let stream = fixture.started(action, 3);
        for (offset, data) in chunks {
            chunk(&mut fixture, stream, *offset, data);
        }
        let why = rejected(&mut fixture).unwrap_or_else(|| panic!("{name} is refused"));
        assert!(
            why.starts_with("node 1 broke") && !why.contains('\n'),
            "{name}: {why}"
        );
        fixture.settle();
        assert_eq!(
            (indexes(&fixture), fatal(&fixture.other_effects)),
            ((5, 5, 5, 5), None),
            "{name}"
        );
        fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(6)), 3);
        assert_eq!(rejected(&mut fixture), None, "{name}: the node is welcome again");
    }
}

#[test]
fn start_during_a_restore_is_refused() {
    let mut fixture = ReplicatorFixture::with_cap();
    let stream = fixture.started(restore(POSITION_8), 8);
    chunk(&mut fixture, stream, 0, STATE);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
            commit: OperationIndex(0),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    assert!(rejected(&mut fixture).is_some());
    fixture.settle();
    assert_eq!(fixture.core.position().commit, POSITION_8, "it was under way");
}

#[test]
fn compaction_drops_only_whole_unneeded_chunks() {
    let ours = long_log(150);
    for (trailing_bytes, kept, least, most) in [
        (Some(0), 0, 0, 0),
        (Some(0), 10, 0, 0),
        (Some(0), 100, 66, 100),
        (Some(0), u64::MAX, 100, 149),
        (Some(3 << 20), 100, 60, 100),
        (Some(5 << 20), u64::MAX, 33, 66),
        (Some(1 << 30), u64::MAX, 0, 0),
        (None, u64::MAX, 0, 0),
    ] {
        let config = ReplicatorCoreConfig {
            log: ReplicatorLogConfig {
                trailing_bytes,
                ..small().log
            },
            ..small()
        };
        let (mut fixture, stream) = filled(config, &ours);
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::SnapshotKept {
                index: OperationIndex(kept),
            },
        });
        fixture.settle();
        let through = fixture.core.status().compacted_through;
        assert!(
            (least..=most).contains(&through.0),
            "{trailing_bytes:?}, kept {kept}: dropped through {through}"
        );
        let first = through + 1;
        assert_eq!(fixture.core.position().first_index, first);
        if through > OperationIndex(0) {
            for dropped in [1, through.0] {
                assert_eq!(
                    fetch(&mut fixture, dropped),
                    Err(OperationFetchError::Compacted { first })
                );
            }
        }
        let at = usize::try_from(through.0).unwrap();
        assert_eq!(fetch(&mut fixture, first.0), Ok(vec![ours[at].clone()]));
        fixture.restart_after_power_failure();
        let first_index = fixture.core.position().first_index;
        let last = fixture.core.position().commit;
        assert_eq!((first_index, last), (first, ours[149].position()));
    }
}

#[test]
fn compaction_keeps_unexecuted_operations() {
    let ours = long_log(120);
    let mut fixture = ReplicatorFixture::with(small(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex::MAX,
        },
    });
    for operation in &ours {
        fixture.feed(stream, std::slice::from_ref(operation));
        while fixture.disk_step() || fixture.wake_step() {}
    }
    assert_eq!(fixture.core.status().compacted_through, OperationIndex(0));
    fixture.settle();
    assert!(fixture.core.status().compacted_through > OperationIndex(60));
    assert_eq!(fixture.executed_indexes, (1..=120).collect::<Vec<_>>());
}

#[test]
fn disk_usage_is_limited_under_constant_load() {
    let mut fixture = ReplicatorFixture::with(small(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    let mut most = 0;
    for round in 0..2_000_u64 {
        let operation = follows(previous, 1, noise());
        previous = operation.position();
        fixture.feed(stream, &[operation]);
        fixture.settle();
        if round % 20 == 19 {
            let index = previous.index - 10;
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::SnapshotKept { index },
            });
            fixture.settle();
        }
        most = most.max(fixture.disk.used_bytes());
    }
    // The needed operations, the segments that are being written and prepared, and two that will be reused.
    assert!(most < 7 * (2 << 20), "{most} bytes");
}

#[test]
fn full_disk_drops_the_log_that_is_kept_for_clients() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            trailing_bytes: Some(1 << 30),
            ..small().log
        },
        ..small()
    };
    let ours = long_log(300);
    let (mut fixture, stream) = filled(config, &ours[..150]);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(150),
        },
    });
    fixture.settle();
    assert_eq!(fixture.core.status().compacted_through, OperationIndex(0));
    // One block is free, for the small file that records where the log begins.
    fixture.disk.limit_to(fixture.disk.used_bytes() + 4096);
    for operation in &ours[150..] {
        fixture.feed(stream, std::slice::from_ref(operation));
        for _ in 0..20 {
            let _ = fixture.disk_step() || fixture.execute_step() || fixture.wake_step();
        }
        // The node's snapshots follow execution.
        let index = fixture.core.progress().durable_executed_index;
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::SnapshotKept { index },
        });
    }
    assert!(fixture.core.status().history_cut_short && !fixture.progress.disk_full);
    assert!(fixture.core.status().compacted_through > OperationIndex(100));
    assert_eq!(indexes(&fixture), (300, 300, 300, 300));
    fixture.restart_after_power_failure();
    assert_eq!(indexes(&fixture), (300, 300, 300, 300));
}

/// A step of the test below.
enum CrashScenarioStep {
    Feed(std::ops::Range<usize>),
    Kept(u64),
    Restart,
    Restore(usize),
}

/// Kills the process, or cuts the power, after each disk operation.
#[test]
fn crashes_during_compaction_and_restore_lose_nothing() {
    let ours = long_log(190);
    let story = [
        CrashScenarioStep::Feed(0..80),
        CrashScenarioStep::Kept(70),
        CrashScenarioStep::Feed(80..100),
        CrashScenarioStep::Restart,
        CrashScenarioStep::Kept(95),
        CrashScenarioStep::Feed(100..101),
        CrashScenarioStep::Restore(180),
        CrashScenarioStep::Feed(180..182),
        CrashScenarioStep::Restart,
        CrashScenarioStep::Feed(182..190),
        CrashScenarioStep::Kept(190),
    ];
    let mut operations = 0;
    for steps_to_live in (0..).step_by(3) {
        for power_failure in [false, true] {
            let mut life = CrashScenarioFixture {
                rig: ReplicatorFixture::with(small(), steps_to_live),
                steps_until_crash: Some(steps_to_live),
                power_failure,
                durable: 0,
                first: 1,
            };
            for step in &story {
                life.run_step(&ours, step);
            }
            assert_eq!(life.rig.core.position().commit, ours[189].position());
            assert_eq!(
                life.rig.core.progress().durable_executed_index,
                OperationIndex(190)
            );
            let first = life.rig.core.status().compacted_through;
            let at = usize::try_from(first.0).unwrap();
            if let Some(expected) = ours.get(at) {
                assert_eq!(fetch(&mut life.rig, (first + 1).0), Ok(vec![expected.clone()]));
            }
            if life.steps_until_crash.is_some() {
                operations = steps_to_live;
            }
        }
        if operations > 0 {
            break;
        }
    }
    assert!(operations > 150, "{operations} operations of the disk");
}

struct CrashScenarioFixture {
    rig: ReplicatorFixture,
    /// Number of disk operations until the process is killed, which happens once.
    steps_until_crash: Option<u64>,
    power_failure: bool,
    /// The durable executed index that the node knows.
    durable: u64,
    /// The first index of the log before the last restart.
    first: u64,
}

impl CrashScenarioFixture {
    fn run_step(&mut self, log: &[LogOperation], step: &CrashScenarioStep) {
        match step {
            CrashScenarioStep::Restart => self.crash(),
            CrashScenarioStep::Kept(index) => {
                let stream = self.stream(log, usize::try_from(*index).unwrap());
                self.rig.handle(ReplicatorCoreEvent::Received {
                    stream,
                    message: ToReplicator::SnapshotKept {
                        index: OperationIndex(*index),
                    },
                });
                self.settle();
            }
            CrashScenarioStep::Feed(range) => {
                // Continues after a crash on the way.
                while self.rig.core.progress().durable_executed_index < OperationIndex(range.end as u64) {
                    let stream = self.stream(log, range.start);
                    let last = usize::try_from(self.rig.core.progress().last_index.0).unwrap();
                    for operation in log.get(last..range.end).unwrap_or_default() {
                        self.rig.feed(stream, std::slice::from_ref(operation));
                        if !self.settle() {
                            break;
                        }
                    }
                    self.settle();
                }
            }
            CrashScenarioStep::Restore(to) => {
                while self.rig.core.progress().last_index < OperationIndex(*to as u64) {
                    self.stream(log, *to);
                }
            }
        }
    }

    /// Opens a stream of a node whose log begins after `base`, and restores a snapshot from there if
    /// necessary.
    fn stream(&mut self, log: &[LogOperation], base: usize) -> ReplicatorStreamId {
        loop {
            let stream = self.rig.opened();
            let last = self.rig.core.position().commit.index;
            let commit = self.rig.core.position().commit.index;
            let action = if last < OperationIndex(base as u64) {
                restore(log[base - 1].position())
            } else {
                ReplicatorStartAction::ResumeFrom(last + 1)
            };
            self.rig.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::Start {
                    action,
                    commit,
                    attributes_from: OperationIndex(0),
                    snapshot_follows: false,
                    new_member_after: OperationIndex(0),
                },
            });
            if last >= OperationIndex(base as u64) {
                return stream;
            }
            chunk(&mut self.rig, stream, 0, STATE);
            if self.settle() {
                return stream;
            }
        }
    }

    /// Proceeds until nothing is pending. Returns false if the process was killed before that.
    fn settle(&mut self) -> bool {
        loop {
            if self.steps_until_crash == Some(0) {
                self.steps_until_crash = None;
                self.crash();
                return false;
            }
            let disk = self.rig.disk_step();
            if disk {
                self.steps_until_crash = self.steps_until_crash.map(|left| left - 1);
            }
            if !disk && !self.rig.execute_step() && !self.rig.wake_step() {
                self.durable = self.rig.core.progress().durable_executed_index.0;
                return true;
            }
        }
    }

    fn crash(&mut self) {
        let before = self.rig.core.progress();
        self.rig.restart(self.power_failure);
        let now = self.rig.core.progress();
        let status = self.rig.core.status();
        assert!(
            now.durable_executed_index >= before.durable_executed_index.max(OperationIndex(self.durable))
        );
        assert!(status.compacted_through <= now.durable_executed_index);
        assert!(
            status.compacted_through + 1 >= OperationIndex(self.first),
            "dropped operations stay dropped"
        );
        self.first = (status.compacted_through + 1).0;
    }
}
