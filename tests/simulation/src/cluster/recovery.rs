//! Recovers a member as the only voter of a new cluster, on copies of its disks, at the end of a run. The node's disk is from an earlier
//! crash, so the replicator is ahead of it, and has the only copy of the operations before the node's log.

use std::time::Duration;

use anyhow::{bail, ensure};
use raftlog_core::{NodeConfig, NodeCore, NodeInput, NodeOutput, OfflineMember, ReplicatorStreamEvent};
use raftlog_executors::{ExecutorKind, ExecutorSnapshotState};
use raftlog_history::{HistoryForkPoint, RecoveryReexecutionPolicy, keep_shared};
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_planted::{Bug, planted_bug, with_bug, without_bug};
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::proposal::LogEnd;
use raftlog_replicate_log::{
    ExecutorSnapshotDescriptor, FromReplicator, LogOperation, NodeHandshake, SnapshotChunk, ToReplicator,
};
use raftlog_replicator::core::{
    OutgoingExecutorSnapshot, ReplicatorCore, ReplicatorCoreConfig, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorStreamId,
};
use raftlog_schedules::{ScheduleWalkLimits, ScheduleWalker};
use raftlog_storage::DiskBackend as _;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_time::MonotonicTime;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::durable::{SimNodeDiskContents, SimOnDiskOperations, after_power_failure};
use crate::secrets;

/// The time that passes in a round, in which both processes act once.
const ROUND: Duration = Duration::from_millis(50);
pub(super) const ROUNDS_MAX: u32 = 2_000;

/// The directory of a node after a crash.
#[derive(Debug)]
pub(super) struct SurvivingNodeDisk {
    pub(super) number: NodeNumber,
    pub(super) disk: MemoryDisk,
    pub(super) contents: SimNodeDiskContents,
}

/// The recovered node and its replicator. Their disks take no time, and the executor does nothing.
pub(super) struct SimRecoveredMember {
    pub(super) node: NodeCore,
    node_disk: MemoryDisk,
    config: ReplicatorCoreConfig,
    pub(super) replicator: ReplicatorCore,
    pub(super) walker: ScheduleWalker,
    /// What the node has reported to the walker.
    pub(super) schedule_reports: Vec<LogEnd>,
    replicator_disk: MemoryDisk,
    stream: ReplicatorStreamId,
    pub(super) now: MonotonicTime,
    random: ChaCha8Rng,
}

impl SimCluster {
    pub(super) fn recover_survivor(&mut self) {
        let Some(survivor) = self.survivor.take().filter(|_| self.violation.is_none()) else {
            return;
        };
        let number = survivor.number;
        if self.kept_after.is_some()
            && !self.has_lost_history(number)
            && let Err(error) = self.recover(survivor)
        {
            self.record_check(violation(
                "a recovery keeps the history",
                format!("pod {number}: {error}"),
            ));
        }
    }

    fn recover(&mut self, survivor: SurvivingNodeDisk) -> anyhow::Result<()> {
        let SurvivingNodeDisk {
            number,
            disk: mut node_disk,
            contents,
        } = survivor;
        let mut random = ChaCha8Rng::from_rng(&mut self.random);
        let mut replicator_disk =
            after_power_failure(&self.pods[&number].replicator_disk.content, &mut random);
        let mut before = SimOnDiskOperations::of_replicator(number, &mut replicator_disk, &mut random)?;
        before.fill_holes(|index| self.invariants.original(index));
        if before.after > contents.history_after || before.last() < contents.log.after {
            // The replicator was emptied since, for a new member or for an accepted loss.
            return Ok(());
        }
        let voter = without_bug(|| {
            OfflineMember::open(&mut node_disk)?.force_new_cluster(&mut node_disk, &mut random)
        })?;
        let node_config = NodeConfig {
            supports: FeatureLevelRange::default(),
            ..self.node_config(number)
        };
        let mut config = self.replicator_config(number);
        // No state machine connects, so a restore would never end.
        config.starts_from_snapshot = false;
        if self.options.erases {
            // An erasure waits for a snapshot, and that for the execution.
            config.execution.executor = ExecutorKind::None;
        }
        let mut pair = SimRecoveredMember {
            node: NodeCore::open(
                node_config,
                &mut node_disk,
                self.now,
                ChaCha8Rng::from_rng(&mut random),
            )?,
            node_disk,
            replicator: ReplicatorCore::open(config.clone(), &mut replicator_disk, &mut random)?,
            config,
            replicator_disk,
            walker: ScheduleWalker::new(ScheduleWalkLimits::default()),
            schedule_reports: Vec::new(),
            stream: ReplicatorStreamId(0),
            now: self.now,
            random,
        };
        let last = contents.log.last();
        let common = last.min(before.last());
        let differs = contents
            .log
            .get(common)
            .is_some_and(|own| !before.get(common).is_some_and(|kept| is_same(own, kept)));
        if differs {
            // The old cluster has replaced the end of this log. `raft-node recover` then records a fork where the log begins.
            let fork = before.get(contents.log.after).map(|joint| HistoryForkPoint {
                cluster: voter.cluster,
                index: joint.index,
                running_hash: joint.running_hash,
                node_log_start: pair.node.status(self.now).log_start,
            });
            pair.quarantine(fork)?;
        }
        pair.run_until_kept(last)?;
        let after = SimOnDiskOperations::of_replicator(number, &mut pair.replicator_disk, &mut pair.random)?;
        let shared = if differs { contents.log.after } else { common };
        let expected = expected_history(&contents, &before, shared);
        self.check_recovered(&after, pair.replicator.cutoffs(), &expected, shared)?;
        if expected.iter().any(|operation| operation.is_erased) {
            self.count(CoveragePoint::RecoveredWithStubs);
            self.finish_erasures(&mut pair, &expected)?;
        }
        if self.options.schedules {
            self.fire_recovered_schedules(&mut pair, after.operations)?;
        }
        if before.last() > last {
            self.count(CoveragePoint::RecoveredBehindReplicator);
        }
        Ok(())
    }

    /// The cutoffs of the old cluster may stay for the operations up to `shared`, and have to if they have left holes.
    fn check_recovered(
        &mut self,
        kept: &SimOnDiskOperations,
        cutoffs: &ExpiryCutoffs,
        expected: &[LogOperation],
        shared: OperationIndex,
    ) -> anyhow::Result<()> {
        let mut allowed = self
            .invariants
            .submissions
            .cutoffs_at(OperationIndex::MAX)
            .limited_to(shared);
        for record in expected.iter().filter_map(LogOperation::expiry_record) {
            allowed.merge(&record.cutoffs);
        }
        ensure!(allowed.includes(cutoffs), "{cutoffs:?} go beyond {allowed:?}");
        for operation in expected {
            let index = operation.index;
            let has_expired = kept.get(index).is_some_and(LogOperation::is_hole)
                && cutoffs.has_expired(index, operation.subject());
            ensure!(
                has_expired || kept.get(index) == Some(operation),
                "operation {index} is lost or has changed"
            );
        }
        if kept.operations.iter().any(LogOperation::is_hole) {
            self.count(CoveragePoint::RecoveredWithHoles);
        }
        Ok(())
    }

    /// The replicator has to remove the data of all its tombstones, and the node those of the erasures that the new cluster has.
    fn finish_erasures(&self, pair: &mut SimRecoveredMember, history: &[LogOperation]) -> anyhow::Result<()> {
        let last = history
            .iter()
            .rfind(|operation| ErasureSelection::of(operation).is_some());
        let last = last.map_or(OperationIndex(0), |erasure| erasure.index);
        // A node waits for its consumers, which are not simulated in a recovered member.
        let includes_node = !self.options.consumers && !self.options.expires;
        pair.run_until_erased(last, includes_node)?;
        let mask = mask_of(history);
        let of_replicator = secrets::on_disk(&pair.replicator_disk);
        let of_node = secrets::on_disk(&pair.node_disk);
        for tombstone in history.iter().filter(|operation| operation.is_erased) {
            let original = self.invariants.operation(tombstone.index);
            let secret = original.and_then(|original| secrets::at_start(&original.data));
            let binds_node =
                includes_node && mask.selects(tombstone.index, tombstone.subject(), tombstone.tags());
            let mut found = of_replicator.iter().chain(of_node.iter().filter(|_| binds_node));
            if let Some((file, _)) = found.find(|(_, found)| Some(found.as_str()) == secret) {
                bail!("{file} has the data of the erased operation {}", tombstone.index);
            }
        }
        Ok(())
    }
}

/// Whether a replicator keeps this operation of a node, or its tombstone.
fn is_same(own: &LogOperation, kept: &LogOperation) -> bool {
    let mut own = own.clone();
    if kept.is_erased {
        own.erase();
    }
    own == *kept
}

fn mask_of(history: &[LogOperation]) -> ErasureMask {
    let erasures: Vec<_> = history.iter().filter_map(ErasureSelection::of).collect();
    erasures.iter().collect()
}

/// The history after a recovery. Its own erasures are applied, and it keeps the replicator's tombstones up to `shared`.
fn expected_history(
    node: &SimNodeDiskContents,
    replicator: &SimOnDiskOperations,
    shared: OperationIndex,
) -> Vec<LogOperation> {
    let expected = |index| {
        let kept = replicator.get(index);
        let tombstone = kept.filter(|kept| kept.is_erased && index <= shared);
        tombstone
            .or(node.log.get(index))
            .or(kept)
            .expect("the member has no gap")
            .clone()
    };
    let mut history: Vec<_> = (node.history_after + 1)
        .through(node.log.last())
        .map(expected)
        .collect();
    mask_of(&history).apply(&mut history);
    history
}

impl SimRecoveredMember {
    /// Runs until the replicator belongs to the new cluster, and has exactly the operations up to `last` on its disk.
    fn run_until_kept(&mut self, last: OperationIndex) -> anyhow::Result<()> {
        self.connect();
        for _ in 0..ROUNDS_MAX {
            self.run_round()?;
            let kept = self.replicator.progress().history.map(|kept| kept.kept_through);
            if kept == Some(last) && self.replicator.position().cluster_id == self.node.cluster_id() {
                return Ok(());
            }
        }
        let history = self.node.status(self.now).retention.history;
        bail!(
            "the node has {last} operations and reports {history:?}, and the replicator {:?}",
            self.replicator.progress()
        )
    }

    /// Runs until the replicator, and perhaps the node, report exactly this erasure as done.
    fn run_until_erased(&mut self, last: OperationIndex, includes_node: bool) -> anyhow::Result<()> {
        self.replicator
            .handle(ReplicatorCoreEvent::EraseNow(self.replicator.erasure().last));
        for _ in 0..ROUNDS_MAX {
            self.run_round()?;
            if self.replicator.erasure().erased_through == last
                && (!includes_node || self.node.status(self.now).erased_through() == last)
            {
                return Ok(());
            }
        }
        bail!(
            "erasure {last} does not finish, and the replicator reports {:?}",
            self.replicator.erasure()
        )
    }

    pub(super) fn run_round(&mut self) -> anyhow::Result<()> {
        let outputs = self.begin_round();
        self.finish_round(outputs)
    }

    /// Lets the node decide. Its new entries are not on disk yet, and so still in memory.
    pub(super) fn begin_round(&mut self) -> Vec<NodeOutput> {
        self.now = self.now + ROUND;
        self.node.handle(self.now, NodeInput::Tick);
        self.node.outputs(self.now)
    }

    pub(super) fn finish_round(&mut self, outputs: Vec<NodeOutput>) -> anyhow::Result<()> {
        self.handle_outputs(outputs)?;
        self.handle_effects()
    }

    fn connect(&mut self) {
        self.node
            .handle(self.now, NodeInput::Replicator(ReplicatorStreamEvent::Closed));
        self.replicator
            .handle(ReplicatorCoreEvent::NodeClosed { stream: self.stream });
        self.stream = ReplicatorStreamId(self.stream.0 + 1);
        let hello = NodeHandshake {
            cluster_id: self.node.cluster_id().expect("a recovered node is a member"),
            member_id: self.node.member_id(),
            node: self.config.log.node,
            parent: self.node.status(self.now).parent,
            log_start: self.node.status(self.now).log_start,
        };
        self.node
            .handle(self.now, NodeInput::Replicator(ReplicatorStreamEvent::Opened));
        self.replicator.handle(ReplicatorCoreEvent::NodeOpened {
            stream: self.stream,
            hello,
        });
    }

    fn handle_outputs(&mut self, outputs: Vec<NodeOutput>) -> anyhow::Result<()> {
        let stream = self.stream;
        for output in outputs {
            match output {
                NodeOutput::Disk(id, op) => self
                    .node
                    .handle(self.now, NodeInput::Disk(id, self.node_disk.execute(&op))),
                NodeOutput::Replicator(message) => {
                    let message = ToReplicator::decode(message.encode())?;
                    if let ToReplicator::Consumers(control) = &message {
                        self.walker.control(self.now, control);
                    } else if let ToReplicator::Answer(answer) = &message {
                        self.walker.answered(self.now, answer);
                        self.schedule_reports.push(answer.log_end);
                    }
                    self.replicator
                        .handle(ReplicatorCoreEvent::Received { stream, message });
                }
                NodeOutput::EndReplicatorStream(_) => self.connect(),
                NodeOutput::Stop(why) => bail!("the node stops: {why}"),
                _ => {}
            }
        }
        Ok(())
    }

    fn handle_effects(&mut self) -> anyhow::Result<()> {
        for effect in self.replicator.effects() {
            match effect {
                ReplicatorCoreEffect::Disk(id, op) => self
                    .replicator
                    .handle(ReplicatorCoreEvent::Disk(id, self.replicator_disk.execute(&op))),
                ReplicatorCoreEffect::Decompress(job) => self
                    .replicator
                    .handle(ReplicatorCoreEvent::Decompressed(job.run())),
                ReplicatorCoreEffect::Compress(work) => self
                    .replicator
                    .handle(ReplicatorCoreEvent::Compressed(work.run())),
                ReplicatorCoreEffect::Search(search) => self
                    .replicator
                    .handle(ReplicatorCoreEvent::Searched(search.by_range())),
                ReplicatorCoreEffect::Snapshot(stream, snapshot) => self.send_snapshot(stream, snapshot),
                ReplicatorCoreEffect::WakeIn(_) => self.replicator.handle(ReplicatorCoreEvent::Wake),
                ReplicatorCoreEffect::Position(stream, position) => {
                    self.send_to_node(stream, FromReplicator::Position(position));
                }
                ReplicatorCoreEffect::Progress(stream, progress) => {
                    self.send_to_node(stream, FromReplicator::Progress(progress));
                }
                ReplicatorCoreEffect::Quarantine { fork, .. } => return self.quarantine(fork),
                ReplicatorCoreEffect::Close(_, rejection) => {
                    bail!("the replicator refuses its node: {rejection}")
                }
                ReplicatorCoreEffect::Fatal(why) => bail!("the replicator stops: {why}"),
                _ => {}
            }
        }
        Ok(())
    }

    /// Only an erasure waits for a snapshot, and its executor has no state.
    fn send_snapshot(&mut self, stream: ReplicatorStreamId, snapshot: OutgoingExecutorSnapshot) {
        if let ExecutorSnapshotState::Whole(data) = snapshot.state {
            let description = ExecutorSnapshotDescriptor {
                position: snapshot.position,
                size: data.len() as u64,
            };
            let chunk = SnapshotChunk {
                id: snapshot.id,
                snapshot: Some(description),
                offset: 0,
                data,
            };
            self.send_to_node(stream, FromReplicator::Snapshot(chunk));
        }
    }

    fn send_to_node(&mut self, stream: ReplicatorStreamId, message: FromReplicator) {
        if stream == self.stream {
            self.node.handle(
                self.now,
                NodeInput::Replicator(ReplicatorStreamEvent::Received(message)),
            );
        }
    }

    /// Restarts the replicator in a new directory, as its runtime does. The first attempt may run out of space and lose power.
    fn quarantine(&mut self, fork: Option<HistoryForkPoint>) -> anyhow::Result<()> {
        let mut old = self.replicator_disk.clone();
        self.replicator_disk.wipe();
        if let Some(fork) = fork {
            let execution = &self.config.execution;
            let executions = if execution.executor.has_state() || execution.parks {
                RecoveryReexecutionPolicy::Repeated
            } else {
                RecoveryReexecutionPolicy::Kept
            };
            let bug = planted_bug().filter(|bug| *bug == Bug::CutoffsBeyondFork);
            let mut keep = |new: &mut MemoryDisk| {
                with_bug(bug, || {
                    keep_shared(&mut old, new, fork, executions, &mut |_| false)
                })
            };
            self.replicator_disk
                .limit_to(1 << self.random.random_range(8..24));
            let _interrupted = keep(&mut self.replicator_disk);
            self.replicator_disk = after_power_failure(&self.replicator_disk, &mut self.random);
            keep(&mut self.replicator_disk)?;
        }
        self.replicator =
            ReplicatorCore::open(self.config.clone(), &mut self.replicator_disk, &mut self.random)?;
        self.connect();
        Ok(())
    }
}
