//! Limits and pacing of the log.

use std::num::NonZeroU64;
use std::time::Duration;

use raftlog_model::ids::NodeNumber;
use raftlog_replicate_log::RetentionCap;

/// Settings of a [`ReplicatorLog`](crate::ReplicatorLog).
#[derive(Debug, Clone)]
pub struct ReplicatorLogConfig {
    /// The replicator's own node.
    pub node: NodeNumber,
    /// Maximum size of persisted operations that stay in memory, in bytes. Older operations are read back
    /// from disk.
    pub cache_bytes: usize,
    /// The replicator takes nothing more from the node while this many bytes are not on disk yet.
    pub unpersisted_bytes_max: usize,
    /// With this many bytes to write, writing does not wait for [`ReplicatorLogConfig::write_delay`].
    pub write_bytes: usize,
    /// Maximum delay before the log and the executed index are written. It leaves the disk to the node.
    pub write_delay: Duration,
    /// Interval between attempts to write to a full disk.
    pub full_disk_delay: Duration,
    /// With a cap: limit for operations that are not executed, in bytes of the log on disk, beyond the segment with the
    /// first of them. Above it, the replicator takes nothing from the node while the executor has work.
    /// `None`: three segments, at their size before sealing. If only the leader's replicator executes, the logs of the nodes are the limit.
    pub unexecuted_bytes_max: Option<u64>,
    /// How much of the history is kept, once neither the node nor the replicator needs it. `None`: all of it.
    pub cap: Option<RetentionCap>,
    /// The size of a cap that names no limit, in bytes. `None`: a quarter of the volume, at most 4 GiB.
    pub trailing_bytes: Option<u64>,
    /// Size of a segment of the log, in bytes. `None`: depends on the size of the volume.
    pub segment_bytes: Option<u64>,
    /// A chunk ends once it has this many operations. Only tests set a limit, to get many chunks from a short log.
    pub chunk_operations: NonZeroU64,
    /// The pause between the end of a scrub and the next.
    pub scrub_interval: Duration,
    /// An audit of erasures collects no more once it has this many subjects, prefixes and indexes in memory.
    pub audit_selectors_max: usize,
}

impl ReplicatorLogConfig {
    /// The defaults for the replicator of `node`.
    pub fn new(node: NodeNumber) -> Self {
        Self {
            node,
            cache_bytes: 8 << 20,
            unpersisted_bytes_max: 16 << 20,
            write_bytes: 1 << 20,
            write_delay: Duration::from_millis(100),
            full_disk_delay: Duration::from_secs(1),
            unexecuted_bytes_max: None,
            cap: None,
            trailing_bytes: None,
            segment_bytes: None,
            chunk_operations: NonZeroU64::MAX,
            scrub_interval: Duration::from_hours(24),
            audit_selectors_max: 100_000,
        }
    }
}
