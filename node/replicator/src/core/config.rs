//! Limits and pacing of a replicator.

use std::time::Duration;

use raftlog_raft::ids::NodeNumber;
use raftlog_raft::planted::Planted;

use super::execution::executor_state::ExecutorKind;
use super::execution::leadership::ExecuteOn;
use super::log::retention::Retention;

/// Limits for the operations that are handed to the executor at a time.
const RUN_OPERATIONS_MAX: usize = 4096;
const RUN_BYTES_MAX: usize = 1 << 20;

/// Settings of a [`Replicator`](super::Replicator).
#[derive(Debug, Clone)]
pub struct Config {
    /// The replicator's own node. Any other node is refused.
    pub node: NodeNumber,
    /// The TCP port at which clients reach this replicator; 0 if there is none.
    pub client_port: u16,
    /// The kind of executor.
    pub executor: ExecutorKind,
    /// Whether every replicator executes, or only the leader's. An executor with its own state always runs
    /// next to every node.
    pub execute_on: ExecuteOn,
    /// The executor parks operations that it gives up.
    pub parks: bool,
    /// Maximum size of persisted operations that stay in memory, in bytes. Older operations are read back
    /// from disk.
    pub cache_bytes: usize,
    /// The replicator takes nothing more from the node while this many bytes are not on disk yet.
    pub unpersisted_bytes_max: usize,
    /// With this many bytes to write, writing does not wait for [`Config::write_delay`].
    pub write_bytes: usize,
    /// Maximum delay before the log and the executed index are written. It leaves the disk to the node.
    pub write_delay: Duration,
    /// Interval between attempts to write to a full disk.
    pub full_disk_delay: Duration,
    /// The executor gets no more operations while it has this many bytes of them.
    pub executing_bytes_max: usize,
    /// The executor gets no more operations while it has this many of them.
    pub executing_operations_max: usize,
    /// Limit for operations that are not executed, in bytes of the log on disk, beyond the segment with the
    /// first of them. Above it, the replicator takes nothing from the node while the executor has work.
    /// `None`: three segments. If only the leader's replicator executes, the logs of the nodes are the limit.
    pub unexecuted_bytes_max: Option<u64>,
    /// Maximum number of simultaneous requests that read operations from disk. Further requests are refused.
    pub fetches_max: usize,
    /// Maximum number of reads that wait for their read index. Further reads are refused.
    pub read_indexes_max: usize,
    /// How much of the log is kept for clients that watch, after neither the node nor the replicator needs
    /// it. On a full disk, nothing is kept for them.
    pub retention: Retention,
    /// No operation is dropped, whatever the limits say, and no snapshot replaces operations of the log.
    pub retain_all: bool,
    /// How much is kept if `retention` has no limit, in bytes, rounded up to whole segments. `None`: a quarter
    /// of the volume, at most 4 GiB.
    pub trailing_bytes: Option<u64>,
    /// Size of a segment of the log, in bytes. `None`: depends on the size of the volume.
    pub segment_bytes: Option<u64>,
    /// Bugs that tests of the simulator plant.
    pub planted: Planted,
}

impl Config {
    /// The defaults for the replicator of `node`.
    pub fn new(node: NodeNumber) -> Self {
        Self {
            node,
            client_port: 0,
            executor: ExecutorKind::Log,
            execute_on: ExecuteOn::EveryNode,
            parks: false,
            cache_bytes: 8 << 20,
            unpersisted_bytes_max: 16 << 20,
            write_bytes: 1 << 20,
            write_delay: Duration::from_millis(100),
            full_disk_delay: Duration::from_secs(1),
            executing_bytes_max: 2 * RUN_BYTES_MAX,
            executing_operations_max: 2 * RUN_OPERATIONS_MAX,
            unexecuted_bytes_max: None,
            fetches_max: 192,
            read_indexes_max: 1024,
            retention: Retention::default(),
            retain_all: false,
            trailing_bytes: None,
            segment_bytes: None,
            planted: Planted::default(),
        }
    }

    /// Lets the executor have more than this many operations and bytes, so that it can tell when its window holds others back.
    pub fn feed_window(&mut self, operations: usize, bytes: usize) {
        self.executing_operations_max = operations + 2 * RUN_OPERATIONS_MAX;
        self.executing_bytes_max = bytes + 2 * RUN_BYTES_MAX;
    }

    /// The operations and bytes that the executor gets at a time: a run costs less than single operations.
    pub(super) fn run_max(&self) -> (usize, usize) {
        (
            (self.executing_operations_max / 2).min(RUN_OPERATIONS_MAX),
            (self.executing_bytes_max / 2).min(RUN_BYTES_MAX),
        )
    }
}
