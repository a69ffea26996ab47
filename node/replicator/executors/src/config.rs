//! The settings that say which replicators execute, and how many operations an executor gets at a time.

use clap::ValueEnum;
use raftlog_model::ids::NodeNumber;

use crate::snapshot_header::ExecutorKind;

/// Limits for the operations that are handed to the executor at a time.
const RUN_OPERATIONS_MAX: usize = 4096;
/// An executor has room for this many runs, so that the next is already there when it finishes one.
const RUNS_AT_EXECUTOR: usize = 2;
const RUN_BYTES_MAX: usize = 1 << 20;

/// Which replicators execute operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ExecutorPlacement {
    /// Every replicator executes all operations
    EveryNode,
    /// Only the leader's replicator executes. After a change of leader, the next leader's replicator continues where the log
    /// says that execution has arrived
    Leader,
}

/// Settings of [`ExecutionCore`](crate::ExecutionCore) and [`ParkedOperationsCore`](crate::ParkedOperationsCore).
#[derive(Debug, Clone)]
pub struct ExecutionConfig {
    /// The replicator's own node.
    pub node: NodeNumber,
    /// The kind of executor.
    pub executor: ExecutorKind,
    /// Whether every replicator executes, or only the leader's. An executor with its own state always runs
    /// next to every node.
    pub execute_on: ExecutorPlacement,
    /// The executor parks operations that fail permanently.
    pub parks: bool,
    /// The limit for the weight of outstanding operations. The executor gets another run only if a run of the maximum size would fit. A
    /// state machine gets the rest of a submission regardless.
    pub executing_bytes_max: usize,
    /// The limit for the number of outstanding operations. It applies in the same way as `executing_bytes_max`.
    pub executing_operations_max: usize,
}

impl ExecutionConfig {
    /// The defaults for the replicator of `node`.
    pub fn new(node: NodeNumber) -> Self {
        Self {
            node,
            executor: ExecutorKind::Log,
            execute_on: ExecutorPlacement::EveryNode,
            parks: false,
            executing_bytes_max: RUNS_AT_EXECUTOR * RUN_BYTES_MAX,
            executing_operations_max: RUNS_AT_EXECUTOR * RUN_OPERATIONS_MAX,
        }
    }

    /// Whether only the leader's replicator executes.
    pub fn is_on_leader(&self) -> bool {
        self.execute_on == ExecutorPlacement::Leader
    }

    /// Lets the executor have more than this many operations and bytes, so that it can tell when its window holds others back.
    pub fn feed_window(&mut self, operations: usize, bytes: usize) {
        self.executing_operations_max = operations + RUNS_AT_EXECUTOR * RUN_OPERATIONS_MAX;
        self.executing_bytes_max = bytes + RUNS_AT_EXECUTOR * RUN_BYTES_MAX;
    }

    /// The operations and bytes that the executor gets at a time: a run costs less than single operations.
    pub fn run_max(&self) -> (usize, usize) {
        (
            (self.executing_operations_max / RUNS_AT_EXECUTOR).min(RUN_OPERATIONS_MAX),
            (self.executing_bytes_max / RUNS_AT_EXECUTOR).min(RUN_BYTES_MAX),
        )
    }
}
