//! The settings of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_application::session::SESSIONS_MAX;
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::NodeNumber;
use raftlog_replicate_log::expiry::ExpiryRules;

/// The settings of a node, which stay the same while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// The node's number, from 1.
    pub node: NodeNumber,
    /// `HOST:PORT` at which peers reach this node.
    pub peer_address: String,
    /// `HOST:PORT` at which clients reach this node.
    pub client_address: String,
    /// Peer addresses of the initial voters, including this node. Empty if the node waits to be bootstrapped or added.
    pub initial_peers: BTreeMap<NodeNumber, String>,
    /// A member with this data directory was removed from its cluster: this node does not form another cluster, even if its peers
    /// belong to none.
    pub was_removed: bool,
    /// How long a node with an empty directory listens for the members of an earlier cluster before it forms a new one.
    pub formation_wait: Duration,
    /// Minimum election timeout. While a member hears from its leader within this time, it ignores candidates. Leases rely on that.
    pub election_timeout_min: Duration,
    /// Maximum election timeout. A leader that reaches no majority for this long steps down. A node that has not heard from its leader for
    /// this long is not ready.
    pub election_timeout_max: Duration,
    /// Time between two heartbeats to a follower.
    pub heartbeat_interval: Duration,
    /// As leader, the node serves reads under its leader lease.
    pub lease_reads: bool,
    /// The feature levels that the node supports. Binaries use those of this version.
    pub supports: FeatureLevelRange,
    /// How long the leader of a new cluster waits for all members and their replicators before it serves.
    pub bootstrap_wait: Duration,
    /// The node has `--retain-all`: the member keeps its history even if its replicator has a cap, and never begins it later by itself.
    pub retain_all: bool,
    /// The operations that expire while this node leads, until [`NodeInput::ExpiryRules`](crate::NodeInput::ExpiryRules) says otherwise.
    pub expiry: ExpiryPolicy,
    /// Limits on the data that the node keeps in memory and sends.
    pub limits: NodeLimits,
    /// When the node takes snapshots.
    pub snapshots: SnapshotPolicy,
}

/// The rules of `--expire` or `--expire-file`, and the value of `--expire-grace`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExpiryPolicy {
    /// The rules.
    pub rules: ExpiryRules,
    /// No cutoff moves for this long after the announcement of its rule, the start of the node, or a jump of the log time.
    pub grace: Duration,
}

/// When a node takes a snapshot: as soon as one of the two limits is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// Committed entries or operations since the last snapshot; 0 turns snapshots off. See [`Self::DEFAULT_OPERATIONS`].
    pub every_operations: u64,
    /// Approximate bytes of these entries on disk; `None` for a sixteenth of the volume, at most 1 GiB.
    pub every_bytes: Option<u64>,
}

impl SnapshotPolicy {
    /// The default of `every_operations`. Unlike other values, it counts only once the entries take a few times the size of the last
    /// snapshot. The default is recognized by its value, and not by a missing flag, because the CRD writes its default into every
    /// `RaftCluster`, and the operator passes it on.
    pub const DEFAULT_OPERATIONS: u64 = 100_000;
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        Self {
            every_operations: Self::DEFAULT_OPERATIONS,
            every_bytes: None,
        }
    }
}

/// Limits on the data that a node keeps in memory and sends. Entries count with their [`raftlog_application::entry::LogEntry::weight`].
/// Binaries use the default; lower limits make tests reach them sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeLimits {
    /// Committed entries that stay in memory. Older entries are read back from disk.
    pub recent_bytes_max: usize,
    /// Entries in one message to a follower. A single larger entry is sent alone.
    pub append_bytes_max: usize,
    /// Entries in flight to one follower.
    pub in_flight_bytes_max: usize,
    /// Uncommitted entries that a leader accepts, and that a node reserves disk space for.
    pub uncommitted_bytes_max: usize,
    /// Sessions that are kept. The number must be the same on all members of a cluster, because all have to evict the same sessions.
    /// Five times as many idempotency keys are kept.
    pub sessions_max: usize,
    /// Subjects whose last operation a leader keeps in memory, approximately.
    pub subjects_max: usize,
    /// Comparisons of operations with the filters of conditions that a leader makes in one turn.
    pub comparisons_max: u64,
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            recent_bytes_max: 8 << 20,
            append_bytes_max: 1 << 20,
            in_flight_bytes_max: 4 << 20,
            uncommitted_bytes_max: 16 << 20,
            sessions_max: SESSIONS_MAX,
            subjects_max: raftlog_application::SUBJECTS_MAX,
            comparisons_max: raftlog_application::COMPARISONS_MAX,
        }
    }
}
