//! Limits and pacing of a replicator.

use raftlog_executors::ExecutionConfig;
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::NodeNumber;

/// Settings of a [`ReplicatorCore`](super::ReplicatorCore).
#[derive(Debug, Clone)]
pub struct ReplicatorCoreConfig {
    /// The settings of the log. They name the only node that is accepted.
    pub log: ReplicatorLogConfig,
    /// The settings of execution.
    pub execution: ExecutionConfig,
    /// The replicator has an explicit `--retain-all`, as a flag or in its directory.
    pub retain_all: bool,
    /// With a log that keeps its history, a new state machine starts from the newest snapshot instead of the first operation.
    pub starts_from_snapshot: bool,
    /// The TCP port at which clients reach this replicator; 0 if there is none.
    pub client_port: u16,
    /// Maximum number of simultaneous requests that read operations from disk. Further requests are rejected.
    pub fetches_max: usize,
    /// Maximum number of reads that wait for their read index. Further reads are rejected.
    pub read_indexes_max: usize,
    /// Maximum size of the node's messages that are deferred on a full disk. It has to exceed the node's window of about 5 MiB,
    /// whose operations take more memory once they are decoded.
    pub deferred_bytes_max: usize,
}

impl ReplicatorCoreConfig {
    /// The defaults for the replicator of `node`.
    pub fn new(node: NodeNumber) -> Self {
        Self {
            log: ReplicatorLogConfig::new(node),
            execution: ExecutionConfig::new(node),
            retain_all: false,
            starts_from_snapshot: false,
            client_port: 0,
            fetches_max: 192,
            read_indexes_max: 1024,
            deferred_bytes_max: 64 << 20,
        }
    }
}
