//! Space that a node leaves to its replicator once its history has moved. The node can compact its log only after the replicator has
//! written the operations. If the log could fill their common volume, neither could free any space.

use raftlog_storage::sealed_segment_bytes;

/// The replicator needs two segments and a chunk, which is shorter than a segment.
const SEGMENTS: u64 = 3;
/// The headroom is at most a quarter of the volume, however large the snapshots are.
const HEADROOMS_PER_VOLUME: u64 = 4;

/// The free space at which a node with a snapshot of that size counts as full.
pub fn headroom_bytes(volume_bytes: u64, snapshot_bytes: u64) -> u64 {
    let wanted = SEGMENTS * sealed_segment_bytes(volume_bytes) + snapshot_bytes;
    wanted.min(volume_bytes / HEADROOMS_PER_VOLUME)
}

/// The result of the last measurement of the volume.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplicatorDiskHeadroom {
    /// The log may grow to this size on disk.
    pub(crate) log_bytes_max: u64,
    /// Less than the headroom was free.
    pub(crate) is_reached: bool,
}

impl ReplicatorDiskHeadroom {
    pub(crate) fn measure(volume_bytes: u64, free_bytes: u64, log_bytes: u64, snapshot_bytes: u64) -> Self {
        let headroom = headroom_bytes(volume_bytes, snapshot_bytes);
        Self {
            log_bytes_max: log_bytes.saturating_add(free_bytes).saturating_sub(headroom),
            is_reached: free_bytes < headroom,
        }
    }
}
