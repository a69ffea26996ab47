//! Snapshots that are sent to the node or restored, and compaction.

use bytes::Bytes;
use raftlog_executors::SnapshotState;
use raftlog_history::{FetchError, LogConfig, LogNotice};
use raftlog_raft::ids::{OperationIndex, Term};

use super::rig::{NODE, Rig, cluster, fatal, follows, log, member};
use crate::core::{
    Config, Effect, Event, FetchId, LogOperation, Notice, OperationPosition, Readiness, Refusal,
    ReplicatorStartAction, ReplicatorStreamId, Snapshot, StateSnapshot, ToReplicator,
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
    ReplicatorStartAction::Restore(StateSnapshot {
        position,
        size: STATE.len() as u64,
    })
}

fn chunk(rig: &mut Rig, stream: ReplicatorStreamId, offset: u64, data: &'static [u8]) {
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Restore {
            offset,
            data: Bytes::from_static(data),
        },
    });
}

fn snapshots(rig: &mut Rig) -> Vec<Snapshot> {
    let given = |effect| match effect {
        Effect::Snapshot(_, snapshot) => Some(snapshot),
        _ => None,
    };
    rig.take_others().into_iter().filter_map(given).collect()
}

fn refused(rig: &mut Rig) -> Option<String> {
    rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Close(_, refusal @ Refusal::Protocol { .. }) => Some(refusal.to_string()),
        _ => None,
    })
}

/// Last, commit and executed index, and the durable executed index.
fn indexes(rig: &Rig) -> (u64, u64, u64, u64) {
    let progress = rig.core.progress();
    (
        progress.last_index.0,
        progress.commit_index.0,
        progress.executed_index.0,
        progress.durable_executed_index.0,
    )
}

/// Operations of 60,000 bytes, of which a segment holds 34.
pub(super) fn long_log(operations: u64) -> Vec<LogOperation> {
    let mut log: Vec<LogOperation> = Vec::new();
    for _ in 0..operations {
        let previous = log
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        log.push(follows(previous, 1, vec![7; 60_000]));
    }
    log
}

fn small() -> Config {
    Config {
        log: LogConfig {
            cache_bytes: 64 << 10,
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

/// A replicator with this log, committed, executed and on disk.
pub(super) fn filled(config: Config, log: &[LogOperation]) -> (Rig, ReplicatorStreamId) {
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    for operation in log {
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        rig.settle();
    }
    rig.take_others();
    (rig, stream)
}

pub(super) fn fetch(rig: &mut Rig, from: u64) -> Result<Vec<LogOperation>, FetchError> {
    rig.take_others();
    rig.handle(Event::Fetch {
        id: FetchId(1),
        from: OperationIndex(from),
        to: OperationIndex::MAX,
        bytes_max: 1,
    });
    while rig.disk_step() {}
    let answer = |effect| match effect {
        Effect::Fetched { result, .. } => Some(result),
        _ => None,
    };
    rig.take_others().into_iter().find_map(answer).unwrap()
}

#[test]
fn snapshots_contain_durably_executed_operations() {
    let mut rig = Rig::new();
    let ours = log(&[1, 1, 2]);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 3 },
    });
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 4 },
    });
    rig.feed(stream, &ours, 2);
    while rig.execute_step() {}
    assert_eq!(indexes(&rig), (3, 2, 2, 0));
    assert!(snapshots(&mut rig).is_empty(), "a crash would undo the execution");
    rig.settle();
    let expected = Snapshot {
        id: 4,
        position: ours[1].position(),
        state: SnapshotState::Whole(Bytes::from_static(STATE)),
    };
    assert_eq!(
        snapshots(&mut rig),
        std::slice::from_ref(&expected),
        "the last request is answered once"
    );
    // Operations that are not durably executed are not in the snapshot.
    rig.feed(stream, &[], 3);
    while rig.execute_step() {}
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 5 },
    });
    assert_eq!(snapshots(&mut rig), [Snapshot { id: 5, ..expected }]);
    rig.handle(Event::Received {
        stream: ReplicatorStreamId(99),
        message: ToReplicator::TakeSnapshot { id: 6 },
    });
    rig.settle();
    assert!(snapshots(&mut rig).is_empty(), "of another stream");
}

#[test]
fn restored_snapshot_replaces_the_log() {
    // The log has 5 operations, of which 3 are committed; or none; or 5 with a different end.
    for (terms, commit) in [(&[1, 1, 1, 1, 1][..], 3), (&[], 0), (&[1, 1, 1, 2, 2], 3)] {
        for power_failure in [false, true] {
            let ours = log(terms);
            let (mut rig, _) = Rig::holding(&ours, commit);
            let stream = rig.started(restore(POSITION_8), 20);
            chunk(&mut rig, stream, 0, &STATE[..1]);
            rig.settle();
            assert_eq!(
                rig.core.progress().commit_index,
                OperationIndex(commit),
                "half a snapshot is none"
            );
            chunk(&mut rig, stream, 1, &STATE[1..]);
            assert!(!rig.core.takes_feed(), "until it is on disk");
            rig.settle();
            assert_eq!(indexes(&rig), (8, 8, 8, 8));
            assert_eq!(rig.progress, rig.core.progress(), "and the node was informed");
            let told = Notice::Log(LogNotice::Restored {
                node: NODE,
                index: OperationIndex(8),
            });
            let restored = |effect: &Effect| matches!(effect, Effect::Notice(notice) if *notice == told);
            assert!(rig.take_others().iter().any(restored));
            let next = follows(POSITION_8, 4, "operation-9");
            assert!(rig.core.takes_feed());
            rig.feed(stream, std::slice::from_ref(&next), 9);
            rig.settle();
            assert_eq!(rig.printed.last(), Some(&9));
            assert_eq!(
                fetch(&mut rig, 8),
                Err(FetchError::Compacted {
                    first: OperationIndex(9)
                })
            );
            assert_eq!(fetch(&mut rig, 9), Ok(vec![next.clone()]));
            rig.restart(power_failure);
            assert_eq!(indexes(&rig), (9, 9, 9, 9));
            let position = rig.core.position();
            assert_eq!(
                (position.first_index, position.last),
                (OperationIndex(9), next.position())
            );
            assert_eq!(
                (position.cluster_id, position.member_id),
                (Some(cluster(1)), Some(member(11)))
            );
            assert_eq!(
                fetch(&mut rig, 8),
                Err(FetchError::Compacted {
                    first: OperationIndex(9)
                })
            );
        }
    }
}

#[test]
fn restored_snapshot_without_later_operations_survives_a_restart() {
    let (mut rig, _) = Rig::holding(&log(&[1, 1]), 2);
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, STATE);
    rig.settle();
    rig.restart_after_power_failure();
    let position = rig.core.position();
    assert_eq!(
        (
            position.first_index,
            position.last,
            position.commit,
            position.executed
        ),
        (OperationIndex(0), POSITION_8, POSITION_8, POSITION_8)
    );
    assert_eq!(rig.core.status().compacted_through, OperationIndex(8));
    rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(9)), 8);
    assert!(rig.core.readiness().ready);
}

#[test]
fn snapshot_that_waits_for_the_executor_does_not_affect_readiness() {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 20);
    rig.feed(stream, &log(&[1, 1, 1]), 3);
    let stream = rig.started(restore(POSITION_8), 20);
    chunk(&mut rig, stream, 0, &STATE[..1]);
    assert!(!rig.core.readiness().ready, "the node has not sent all of it");
    chunk(&mut rig, stream, 1, &STATE[1..]);
    while rig.disk_step() || rig.wake_step() {}
    let Readiness { ready, reason } = rig.core.readiness();
    assert!(ready && reason.contains("a snapshot waits"), "{reason}");
    assert_eq!(rig.core.progress().executed_index, OperationIndex(0));
    rig.settle();
    assert_eq!(indexes(&rig), (8, 8, 8, 8));
    assert!(!rig.core.readiness().ready, "20 were committed");
}

#[test]
fn snapshot_waits_until_the_executor_has_finished() {
    let ours = log(&[1, 1, 1]);
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &ours, 3);
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, STATE);
    while rig.disk_step() || rig.wake_step() {}
    assert_eq!(
        rig.core.progress().executed_index,
        OperationIndex(0),
        "the executor is slow"
    );
    rig.settle();
    assert_eq!(
        (indexes(&rig), rig.printed.as_slice()),
        ((8, 8, 8, 8), &[1, 2, 3][..])
    );
}

#[test]
fn interrupted_restore_keeps_the_log_and_can_be_repeated() {
    let ours = log(&[1, 1, 1]);
    let (mut rig, _) = Rig::holding(&ours, 2);
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, &STATE[..1]);
    rig.handle(Event::NodeClosed { stream });
    rig.settle();
    assert_eq!(rig.core.position().last, ours[2].position());
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 1, &STATE[1..]);
    assert!(
        refused(&mut rig).is_some(),
        "it has to begin with the first chunk"
    );
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, STATE);
    rig.settle();
    assert_eq!(rig.core.position().last, POSITION_8);
}

#[test]
fn stream_that_opens_during_a_restore_gets_the_position_afterwards() {
    let (mut rig, _) = Rig::holding(&log(&[1]), 1);
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, STATE);
    rig.take_others();
    let stream = rig.opened();
    let positions = |rig: &mut Rig| -> Vec<(ReplicatorStreamId, u64)> {
        let told = |effect| match effect {
            Effect::Position(stream, position) => Some((stream, position.last.index.0)),
            _ => None,
        };
        rig.take_others().into_iter().filter_map(told).collect()
    };
    assert_eq!(positions(&mut rig), []);
    rig.settle();
    assert_eq!(positions(&mut rig), [(stream, 8)]);
    // A shutdown also completes the write.
    let (mut rig, _) = Rig::holding(&log(&[1]), 1);
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, STATE);
    rig.handle(Event::Stop);
    rig.settle();
    assert!(matches!(rig.others.last(), Some(Effect::Stopped)));
    rig.restart_after_power_failure();
    assert_eq!(rig.core.position().executed, POSITION_8);
}

#[test]
fn invalid_snapshots_are_refused_and_change_nothing() {
    type Chunks = &'static [(u64, &'static [u8])];
    let size = |size| {
        ReplicatorStartAction::Restore(StateSnapshot {
            position: POSITION_8,
            size,
        })
    };
    let at = |index| {
        ReplicatorStartAction::Restore(StateSnapshot {
            position: OperationPosition { index, ..POSITION_8 },
            size: 2,
        })
    };
    let cases: [(&str, ReplicatorStartAction, Chunks); 13] = [
        ("it is committed", at(OperationIndex(3)), &[]),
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
        let (mut rig, _) = Rig::holding(&ours, 3);
        let stream = rig.started(action, 3);
        for (offset, data) in chunks {
            chunk(&mut rig, stream, *offset, data);
        }
        let why = refused(&mut rig).unwrap_or_else(|| panic!("{name} is refused"));
        assert!(
            why.starts_with("node 1 broke") && !why.contains('\n'),
            "{name}: {why}"
        );
        rig.settle();
        assert_eq!(
            (indexes(&rig), fatal(&rig.others)),
            ((5, 3, 3, 3), None),
            "{name}"
        );
        rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(6)), 3);
        assert_eq!(refused(&mut rig), None, "{name}: the node is welcome again");
    }
}

#[test]
fn start_during_a_restore_is_refused() {
    let mut rig = Rig::new();
    let stream = rig.started(restore(POSITION_8), 8);
    chunk(&mut rig, stream, 0, STATE);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
            commit: OperationIndex(0),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
        },
    });
    assert!(refused(&mut rig).is_some());
    rig.settle();
    assert_eq!(rig.core.position().last, POSITION_8, "it was under way");
}

#[test]
fn compaction_drops_only_whole_unneeded_segments() {
    let ours = long_log(150);
    for (trailing_bytes, kept, least, most) in [
        (Some(0), 0, 0, 0),
        (Some(0), 20, 0, 0),
        (Some(0), 100, 66, 100),
        (Some(0), u64::MAX, 100, 149),
        (Some(3 << 20), 100, 60, 100),
        (Some(5 << 20), u64::MAX, 33, 66),
        (Some(1 << 30), u64::MAX, 0, 0),
        (None, u64::MAX, 0, 0),
    ] {
        let config = Config {
            log: LogConfig {
                trailing_bytes,
                ..small().log
            },
            ..small()
        };
        let (mut rig, stream) = filled(config, &ours);
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::SnapshotKept {
                index: OperationIndex(kept),
            },
        });
        rig.settle();
        let through = rig.core.status().compacted_through;
        assert!(
            (least..=most).contains(&through.0),
            "{trailing_bytes:?}, kept {kept}: dropped through {through}"
        );
        let first = through + 1;
        assert_eq!(rig.core.position().first_index, first);
        if through > OperationIndex(0) {
            for dropped in [1, through.0] {
                assert_eq!(fetch(&mut rig, dropped), Err(FetchError::Compacted { first }));
            }
        }
        let at = usize::try_from(through.0).unwrap();
        assert_eq!(fetch(&mut rig, first.0), Ok(vec![ours[at].clone()]));
        rig.restart_after_power_failure();
        let first_index = rig.core.position().first_index;
        let last = rig.core.position().last;
        assert_eq!((first_index, last), (first, ours[149].position()));
    }
}

#[test]
fn compaction_keeps_unexecuted_operations() {
    let ours = long_log(120);
    let mut rig = Rig::with(small(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex::MAX,
        },
    });
    for operation in &ours {
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        while rig.disk_step() || rig.wake_step() {}
    }
    assert_eq!(rig.core.status().compacted_through, OperationIndex(0));
    rig.settle();
    assert!(rig.core.status().compacted_through > OperationIndex(60));
    assert_eq!(rig.printed, (1..=120).collect::<Vec<_>>());
}

#[test]
fn disk_usage_is_limited_under_constant_load() {
    let mut rig = Rig::with(small(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    let mut most = 0;
    for round in 0..2_000_u64 {
        let operation = follows(previous, 1, vec![7; 60_000]);
        previous = operation.position();
        rig.feed(stream, &[operation], previous.index.0);
        rig.settle();
        if round % 20 == 19 {
            let index = previous.index - 10;
            rig.handle(Event::Received {
                stream,
                message: ToReplicator::SnapshotKept { index },
            });
            rig.settle();
        }
        most = most.max(rig.disk.used_bytes());
    }
    // The needed operations, the segments that are being written and prepared, and two that will be reused.
    assert!(most < 7 * (2 << 20), "{most} bytes");
}

#[test]
fn full_disk_drops_the_log_that_is_kept_for_clients() {
    let config = Config {
        log: LogConfig {
            trailing_bytes: Some(1 << 30),
            ..small().log
        },
        ..small()
    };
    let ours = long_log(300);
    let (mut rig, stream) = filled(config, &ours[..150]);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(150),
        },
    });
    rig.settle();
    assert_eq!(rig.core.status().compacted_through, OperationIndex(0));
    // One block is free, for the small file that records where the log begins.
    rig.disk.limit_to(rig.disk.used_bytes() + 4096);
    for operation in &ours[150..] {
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        for _ in 0..20 {
            let _ = rig.disk_step() || rig.execute_step() || rig.wake_step();
        }
        // The node's snapshots follow execution.
        let index = rig.core.progress().durable_executed_index;
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::SnapshotKept { index },
        });
    }
    let full: Vec<bool> = rig
        .take_others()
        .into_iter()
        .filter_map(|effect| match effect {
            Effect::Notice(Notice::Log(LogNotice::DiskFull { full, .. })) => Some(full),
            _ => None,
        })
        .collect();
    assert!(full.starts_with(&[true, false]), "{full:?}");
    assert!(rig.core.status().compacted_through > OperationIndex(100));
    assert_eq!(indexes(&rig), (300, 300, 300, 300));
    rig.restart_after_power_failure();
    assert_eq!(indexes(&rig), (300, 300, 300, 300));
}

/// A step of the test below.
enum Step {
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
        Step::Feed(0..80),
        Step::Kept(70),
        Step::Feed(80..100),
        Step::Restart,
        Step::Kept(95),
        Step::Feed(100..101),
        Step::Restore(180),
        Step::Feed(180..182),
        Step::Restart,
        Step::Feed(182..190),
        Step::Kept(190),
    ];
    let mut operations = 0;
    for steps_to_live in (0..).step_by(3) {
        for power_failure in [false, true] {
            let mut life = Life {
                rig: Rig::with(small(), steps_to_live),
                steps_to_live: Some(steps_to_live),
                power_failure,
                durable: 0,
                first: 1,
            };
            for step in &story {
                life.go(&ours, step);
            }
            assert_eq!(life.rig.core.position().last, ours[189].position());
            assert_eq!(
                life.rig.core.progress().durable_executed_index,
                OperationIndex(190)
            );
            let first = life.rig.core.status().compacted_through;
            let at = usize::try_from(first.0).unwrap();
            if let Some(expected) = ours.get(at) {
                assert_eq!(fetch(&mut life.rig, (first + 1).0), Ok(vec![expected.clone()]));
            }
            if life.steps_to_live.is_some() {
                operations = steps_to_live;
            }
        }
        if operations > 0 {
            break;
        }
    }
    assert!(operations > 150, "{operations} operations of the disk");
}

struct Life {
    rig: Rig,
    /// Number of disk operations until the process is killed, which happens once.
    steps_to_live: Option<u64>,
    power_failure: bool,
    /// The durable executed index that the node knows.
    durable: u64,
    /// The first index of the log before the last restart.
    first: u64,
}

impl Life {
    fn go(&mut self, log: &[LogOperation], step: &Step) {
        match step {
            Step::Restart => self.die(),
            Step::Kept(index) => {
                let stream = self.stream(log, usize::try_from(*index).unwrap());
                self.rig.handle(Event::Received {
                    stream,
                    message: ToReplicator::SnapshotKept {
                        index: OperationIndex(*index),
                    },
                });
                self.settle();
            }
            Step::Feed(range) => {
                // Continues after a crash on the way.
                while self.rig.core.progress().durable_executed_index < OperationIndex(range.end as u64) {
                    let stream = self.stream(log, range.start);
                    let last = usize::try_from(self.rig.core.progress().last_index.0).unwrap();
                    for operation in log.get(last..range.end).unwrap_or_default() {
                        self.rig
                            .feed(stream, std::slice::from_ref(operation), operation.index.0);
                        if !self.settle() {
                            break;
                        }
                    }
                    self.settle();
                }
            }
            Step::Restore(to) => {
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
            let last = self.rig.core.position().last.index;
            let commit = self.rig.core.position().commit.index;
            let action = if last < OperationIndex(base as u64) {
                restore(log[base - 1].position())
            } else {
                ReplicatorStartAction::ResumeFrom(last + 1)
            };
            self.rig.handle(Event::Received {
                stream,
                message: ToReplicator::Start {
                    action,
                    commit,
                    attributes_from: OperationIndex(0),
                    snapshot_follows: false,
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
            if self.steps_to_live == Some(0) {
                self.steps_to_live = None;
                self.die();
                return false;
            }
            let disk = self.rig.disk_step();
            if disk {
                self.steps_to_live = self.steps_to_live.map(|left| left - 1);
            }
            if !disk && !self.rig.execute_step() && !self.rig.wake_step() {
                self.durable = self.rig.core.progress().durable_executed_index.0;
                return true;
            }
        }
    }

    fn die(&mut self) {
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
