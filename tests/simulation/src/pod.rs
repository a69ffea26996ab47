//! A pod: a node and a replicator, each with a disk, the stream between them, and a clock.

use std::collections::{BTreeSet, VecDeque};

use raftlog_core::{NodeCore, ReadIndexCounts, ReplicatorStreamEvent};
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, MemberId, OperationIndex, Term};
use raftlog_replicate_log::{LogOperation, RetentionCap, ToReplicator};
use raftlog_replicator::core::{ReplicatorCore, ReplicatorStreamId};
use raftlog_time::MonotonicTime;

use crate::clock::SimClock;
use crate::cluster::{
    ObservedExecutionStart, ObservedHoleLimits, ObservedRetention, PodProcessKind, SimParkingExecutor,
};
use crate::disk::SimDisk;
use crate::event::ScheduledSimEvent;
use crate::machine::SimStateMachine;

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct SimPod {
    pub(crate) clock: SimClock,
    /// Number of starts of the node.
    pub(crate) node_incarnation: u64,
    /// Number of starts of the replicator.
    pub(crate) replicator_incarnation: u64,
    pub(crate) node: Option<SimNodeProcess>,
    pub(crate) replicator: Option<ReplicatorCore>,
    pub(crate) node_disk: SimDisk,
    pub(crate) replicator_disk: SimDisk,
    pub(crate) stream: SimReplicatorStream,
    /// Operations that the executor has received but not completed, with the term if only the leader's replicator executes.
    pub(crate) executing: VecDeque<(LogOperation, Option<Term>)>,
    /// The executor, in runs in which it parks operations.
    pub(crate) parking_executor: Option<SimParkingExecutor>,
    pub(crate) execution_start: ObservedExecutionStart,
    pub(crate) hole_limits: ObservedHoleLimits,
    pub(crate) retention: ObservedRetention,
    /// The cap with which the replicator starts.
    pub(crate) cap: Option<RetentionCap>,
    /// The processes that have an explicit `--retain-all`.
    pub(crate) retain_all: BTreeSet<PodProcessKind>,
    /// The last operation that a replicator has promised to keep.
    pub(crate) kept_through: OperationIndex,
    /// The replicator was emptied, and has not reached `kept_through` again.
    pub(crate) is_emptied: bool,
    /// The last erasure that the replicator has reported as done with its present directory.
    pub(crate) replicator_erased_through: OperationIndex,
    /// The space for both disks together, if they share a volume.
    pub(crate) shared_bytes: Option<u64>,
    /// The state machine, in runs with state machines.
    pub(crate) machine: SimStateMachine,
    /// Events that arrived while the pod was suspended, in order; `None` while it is running.
    pub(crate) suspended: Option<VecDeque<ScheduledSimEvent>>,
    /// Before this time the pod crashes soon after each start.
    pub(crate) crash_loops_until: MonotonicTime,
    pub(crate) executor_slow_until: MonotonicTime,
    /// The version of the node and its replicator.
    pub(crate) supports: FeatureLevelRange,
    /// The current member ID of the node.
    pub(crate) member: Option<MemberId>,
    /// Whether the node has belonged to the cluster, with this or an earlier member ID.
    pub(crate) has_formed: bool,
    /// Whether the log of the node changes before its next start.
    pub(crate) is_to_be_forged: bool,
    /// The last entry of a forged log.
    pub(crate) forged: Option<LogIndex>,
    /// The former member ID of a node that was removed from the cluster. Its data are kept in another directory.
    pub(crate) removed: Option<MemberId>,
    /// Whether the pod stays stopped.
    pub(crate) is_abandoned: bool,
}

#[derive(Debug)]
pub(crate) struct SimNodeProcess {
    pub(crate) node: NodeCore,
    /// True time of the next scheduled tick.
    pub(crate) tick_at: MonotonicTime,
    /// Whether the log had a suspect tail at the last observation.
    pub(crate) was_suspect: bool,
    /// Reads that the node had served as leader at the last observation.
    pub(crate) reads: ReadIndexCounts,
    /// How often a session had forgotten responses at the last observation.
    pub(crate) responses_forgotten: u64,
    /// Number of subjects in the node's table at the last observation.
    pub(crate) subjects: usize,
    /// The clock time of its start.
    pub(crate) started: MonotonicTime,
}

/// The stream between node and replicator. It keeps the order of messages in both directions.
#[derive(Debug, Default)]
pub(crate) struct SimReplicatorStream {
    pub(crate) id: Option<ReplicatorStreamId>,
    pub(crate) connecting: bool,
    pub(crate) to_replicator: VecDeque<ToReplicator>,
    pub(crate) to_node: VecDeque<ReplicatorStreamEvent>,
}

impl SimPod {
    /// Whether node and replicator are of the later version.
    pub(crate) fn is_current(&self) -> bool {
        self.supports.max() == FeatureLevel::LATEST
    }

    pub(crate) fn new(clock: SimClock, volume_bytes: u64) -> Self {
        Self {
            clock,
            node_incarnation: 0,
            replicator_incarnation: 0,
            node: None,
            replicator: None,
            node_disk: SimDisk::new(volume_bytes),
            replicator_disk: SimDisk::new(volume_bytes),
            stream: SimReplicatorStream::default(),
            executing: VecDeque::new(),
            parking_executor: None,
            execution_start: ObservedExecutionStart::default(),
            hole_limits: ObservedHoleLimits::default(),
            retention: ObservedRetention::default(),
            cap: None,
            retain_all: BTreeSet::new(),
            kept_through: OperationIndex(0),
            is_emptied: false,
            replicator_erased_through: OperationIndex(0),
            shared_bytes: None,
            machine: SimStateMachine::default(),
            suspended: None,
            crash_loops_until: MonotonicTime(0),
            executor_slow_until: MonotonicTime(0),
            supports: FeatureLevelRange::default(),
            member: None,
            has_formed: false,
            is_to_be_forged: false,
            forged: None,
            removed: None,
            is_abandoned: false,
        }
    }
}
