//! Crashes and power failures at any point. No operation is skipped except those in a restored snapshot, all
//! are executed in order, and only the operations directly after the durable executed index are repeated.

use std::collections::BTreeSet;
use std::env;
use std::num::NonZeroU64;
use std::time::Duration;

use bytes::Bytes;
use raftlog_executors::ExecutionConfig;
use raftlog_history::{OperationFetchError, ReplicatorLogConfig};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::RetentionCap;
use rand::{Rng as _, RngExt as _};

use super::rig::{NODE, ReplicatorFixture, follows};
use crate::core::{
    ExecutorSnapshotDescriptor, LogOperation, OperationFetchId, OperationPosition, ReplicatorCoreConfig,
    ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

const SEED: &str = "REPLICATOR_SEED";
/// The state of the executor `log`.
const STATE: &[u8] = &[1, 1];

/// The node's log, of which `commit` is committed, and up to `fed` was sent on the open stream.
struct SimUpstreamNode {
    log: Vec<LogOperation>,
    commit: u64,
    fed: u64,
    term: u64,
    stream: Option<ReplicatorStreamId>,
    /// The node's log begins after this index, where the node has a snapshot.
    base: u64,
    /// The snapshot that is being sent on this stream.
    restoring: Option<SimSnapshotTransfer>,
    /// Indexes of snapshots that the replicator may have restored.
    restored: BTreeSet<u64>,
    /// Number of snapshots that the replicator sent.
    taken: u64,
}

struct SimSnapshotTransfer {
    index: u64,
    state: Bytes,
    sent: usize,
}

impl SimUpstreamNode {
    fn position(&self, index: u64) -> OperationPosition {
        match index {
            0 => OperationPosition::default(),
            index => self.log[usize::try_from(index).unwrap() - 1].position(),
        }
    }

    fn last(&self) -> u64 {
        self.log.len() as u64
    }

    fn grow(&mut self, fixture: &mut ReplicatorFixture) {
        for _ in 0..fixture.random.random_range(1..20) {
            let bytes = if fixture.random.random_ratio(1, 4) {
                60_000
            } else {
                fixture.random.random_range(1..400)
            };
            let mut data = vec![0; bytes];
            fixture.random.fill_bytes(&mut data);
            self.log
                .push(follows(self.position(self.last()), self.term, data));
        }
    }

    /// A new leader replaces uncommitted operations.
    fn change_leader(&mut self, fixture: &mut ReplicatorFixture) {
        self.term += 1;
        let keep = fixture.random.random_range(self.commit..=self.last());
        self.log.truncate(usize::try_from(keep).unwrap());
        self.grow(fixture);
    }

    /// Opens a stream and compares the replicator's position with the node's log, like a real node.
    fn connect(&mut self, fixture: &mut ReplicatorFixture) {
        let stream = fixture.opened();
        let position = fixture.core.position();
        let agrees = |position: OperationPosition| {
            position.index <= OperationIndex(self.last()) && self.position(position.index.0) == position
        };
        assert!(
            agrees(position.commit),
            "operations that it reports as committed are committed"
        );
        assert!(position.commit.index <= OperationIndex(self.commit));
        let mut restoring = None;
        let action = if position.commit.index >= OperationIndex(self.base) {
            self.fed = position.commit.index.0;
            ReplicatorStartAction::ResumeFrom(position.commit.index + 1)
        } else {
            let state = Bytes::from_static(STATE);
            let index = self.base;
            self.fed = index;
            restoring = Some(SimSnapshotTransfer {
                index,
                state,
                sent: 0,
            });
            ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
                position: self.position(index),
                size: STATE.len() as u64,
            })
        };
        self.restoring = restoring;
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::Start {
                action,
                commit: OperationIndex(self.commit),
                attributes_from: OperationIndex(0),
                snapshot_follows: false,
                new_member_after: OperationIndex(0),
            },
        });
        let message = ToReplicator::SealHistory { retain_all: false };
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
        self.stream = Some(stream);
    }

    /// Sends the next byte of the snapshot.
    fn restore(&mut self, fixture: &mut ReplicatorFixture) {
        let (Some(stream), Some(restoring)) = (self.stream, &mut self.restoring) else {
            return;
        };
        let at = restoring.sent;
        let offset = restoring.sent as u64;
        restoring.sent += 1;
        let data = restoring.state.slice(at..=at);
        if restoring.sent == restoring.state.len() {
            self.restored.insert(restoring.index);
            self.restoring = None;
        }
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::Restore { offset, data },
        });
    }

    /// The replicator sends a snapshot. The node keeps it and compacts its own log.
    fn snapshot(&mut self, fixture: &mut ReplicatorFixture) {
        let Some(stream) = self.stream.filter(|_| self.restoring.is_none()) else {
            return;
        };
        fixture.take_other_effects();
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::TakeSnapshot { id: 1 },
        });
        let given = fixture
            .take_other_effects()
            .into_iter()
            .find_map(|effect| match effect {
                ReplicatorCoreEffect::Snapshot(_, snapshot) => Some(snapshot.position),
                _ => None,
            });
        if let Some(position) = given {
            assert_eq!(
                position,
                self.position(position.index.0),
                "all operations in it are committed"
            );
            assert!(position.index <= fixture.core.progress().durable_executed_index);
            self.base = self.base.max(position.index.0);
            let index = OperationIndex(self.base);
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::SnapshotKept { index },
            });
            self.taken += 1;
        }
    }

    /// The node receives a snapshot from another node while it is disconnected from the replicator.
    fn install_peer_snapshot(&mut self, fixture: &mut ReplicatorFixture) {
        if self.stream.is_none() {
            self.commit = fixture.random.random_range(self.commit..=self.last());
            self.base = fixture.random.random_range(self.base..=self.commit);
        }
    }

    fn feed(&mut self, fixture: &mut ReplicatorFixture) {
        if self.restoring.is_some() {
            return;
        }
        let Some(stream) = self.stream.filter(|_| fixture.core.accepts_feed()) else {
            return;
        };
        let to = fixture.random.random_range(self.fed..=self.commit);
        let range = usize::try_from(self.fed).unwrap()..usize::try_from(to).unwrap();
        fixture.feed(stream, &self.log[range]);
        self.fed = to;
    }
}

/// A random history with crashes; the seed also decides the limits of the cap. Returns whether operations were dropped, and whether snapshots
/// were restored and taken.
fn run(seed: u64) -> (bool, bool, bool) {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 8 << 10,
            trailing_bytes: Some(0),
            unpersisted_bytes_max: 256 << 10,
            write_bytes: 16 << 10,
            cap: Some(RetentionCap {
                age: seed.is_multiple_of(2).then_some(Duration::from_secs(2)),
                operations: seed.is_multiple_of(3).then_some(20),
                bytes: seed.is_multiple_of(5).then_some(200_000),
            }),
            chunk_operations: NonZeroU64::new(1 + seed % 16).unwrap(),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executing_bytes_max: 16 << 10,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, seed);
    let mut cluster = SimUpstreamNode {
        log: Vec::new(),
        commit: 0,
        fed: 0,
        term: 1,
        stream: None,
        base: 0,
        restoring: None,
        restored: BTreeSet::new(),
        taken: 0,
    };
    let mut lives = Vec::new();
    for _ in 0..600 {
        match fixture.random.random_range(0..100) {
            0..10 => cluster.grow(&mut fixture),
            10..13 => cluster.change_leader(&mut fixture),
            13..20 => cluster.commit = fixture.random.random_range(cluster.commit..=cluster.last()),
            20..25 if cluster.stream.is_none() => cluster.connect(&mut fixture),
            25..28 => {
                if let Some(stream) = cluster.stream.take() {
                    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
                }
            }
            28..44 => cluster.feed(&mut fixture),
            44..46 => cluster.restore(&mut fixture),
            46..47 => cluster.snapshot(&mut fixture),
            47..48 => cluster.install_peer_snapshot(&mut fixture),
            48..68 => drop(fixture.disk_step()),
            68..72 => drop(fixture.compression_step()),
            72..88 => drop(fixture.execute_step()),
            88..94 => drop(fixture.wake_step()),
            // The clock may be set to any time.
            94..97 => {
                let unix_millis = fixture.random.random_range(0..40_000);
                fixture.handle(ReplicatorCoreEvent::Tick { unix_millis });
            }
            97.. => {
                let told = fixture.core.progress();
                let dropped = fixture.core.status().compacted_through;
                let power_failure = fixture.random.random_bool(0.5);
                fixture.restart(power_failure);
                cluster.stream = None;
                let now = fixture.core.progress();
                assert!(
                    told.durable_executed_index <= now.executed_index,
                    "{told:?} {now:?}"
                );
                assert!(
                    now.executed_index <= told.executed_index
                        || cluster.restored.contains(&now.executed_index.0),
                    "nothing counts as executed that was not, nor is in a snapshot: {told:?} {now:?}"
                );
                let first = fixture.core.status().compacted_through;
                assert!(
                    first <= now.executed_index && first >= dropped,
                    "{dropped} {first}"
                );
                lives.push((
                    std::mem::take(&mut fixture.executed_indexes),
                    now.executed_index.0,
                ));
            }
            _ => {}
        }
    }
    // Finally, everything is committed and executed.
    cluster.commit = cluster.last();
    if let Some(stream) = cluster.stream.take() {
        fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    }
    // A real node waits for the position, which follows a snapshot that is being written.
    fixture.settle();
    cluster.connect(&mut fixture);
    while cluster.fed < cluster.last()
        || fixture.progress.durable_executed_index < OperationIndex(cluster.last())
    {
        assert_eq!(fixture.core.stream(), cluster.stream, "the node is not rejected");
        cluster.restore(&mut fixture);
        cluster.feed(&mut fixture);
        fixture.settle();
    }
    assert_eq!(fixture.core.position().executed, cluster.position(cluster.last()));
    check(
        &lives,
        &fixture.executed_indexes,
        cluster.last(),
        &cluster.restored,
    );
    read_all(&mut fixture, &cluster.log);
    let dropped = fixture.core.status().compacted_through > OperationIndex(0);
    (dropped, !cluster.restored.is_empty(), cluster.taken > 0)
}

/// The replicator's log matches that of the node, and requests for earlier operations are rejected.
fn read_all(fixture: &mut ReplicatorFixture, log: &[LogOperation]) {
    let first = fixture.core.status().compacted_through + 1;
    let mut next = first.saturating_sub(1).max(OperationIndex(1));
    while next <= OperationIndex(log.len() as u64) {
        fixture.take_other_effects();
        fixture.handle(ReplicatorCoreEvent::Fetch {
            id: OperationFetchId(1),
            from: next,
            to: OperationIndex::MAX,
            bytes_max: 100_000,
        });
        fixture.settle();
        let fetched = fixture
            .take_other_effects()
            .into_iter()
            .find_map(|effect| match effect {
                ReplicatorCoreEffect::Fetched { result, .. } => Some(result),
                _ => None,
            });
        match fetched.expect("an answer") {
            Ok(operations) => {
                let at = usize::try_from(next.0).unwrap() - 1;
                assert_eq!(operations, log[at..at + operations.len()]);
                next += operations.len() as u64;
            }
            Err(error) => {
                assert_eq!(
                    (error, next),
                    (OperationFetchError::Compacted { first }, first - 1)
                );
                next = first;
            }
        }
    }
}

/// Each process executed consecutive operations directly after the executed index at its start, except for
/// those in a restored snapshot.
fn check(lives: &[(Vec<u64>, u64)], last_life: &[u64], end: u64, restored: &BTreeSet<u64>) {
    let mut began_at = 1;
    let runs = lives
        .iter()
        .map(|(printed, executed)| (printed.as_slice(), *executed))
        .chain([(last_life, end)]);
    for (printed, executed_at_next_start) in runs {
        let mut through = began_at - 1;
        for index in printed {
            let follows = *index == through + 1 || (*index > through && restored.contains(&(index - 1)));
            assert!(follows, "index {index} is executed after {through}");
            through = *index;
        }
        assert!(
            executed_at_next_start <= through || restored.contains(&executed_at_next_start),
            "nothing is skipped"
        );
        began_at = executed_at_next_start + 1;
    }
    assert_eq!(began_at, end + 1);
}

#[test]
fn crash_repeats_only_operations_after_the_durable_executed_index() {
    let given = env::var(SEED).ok().map(|seed| seed.parse().expect("a number"));
    let seeds = given.map_or(1..=30_u64, |seed| seed..=seed);
    let mut paths = [0; 3];
    for seed in seeds {
        eprintln!("seed {seed}; again: {SEED}={seed} cargo test -p raft-replicator crash_repeats_only");
        let (dropped, restored, taken) = run(seed);
        for (path, happened) in paths.iter_mut().zip([dropped, restored, taken]) {
            *path += u32::from(happened);
        }
    }
    let [dropped, restored, taken] = paths;
    eprintln!("operations dropped in {dropped} of them, a snapshot restored in {restored}, taken in {taken}");
    assert!(
        given.is_some() || (dropped > 5 && restored > 5 && taken > 5),
        "{paths:?}"
    );
}
