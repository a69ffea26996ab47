//! How a recovered or restored cluster relates to the cluster that it continues.

use crate::ids::{ClusterId, OperationIndex};

/// The cluster from which this cluster was recovered, and the last operation that both share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoverySourceCluster {
    /// Its ID.
    pub cluster: ClusterId,
    /// Index of the last shared operation.
    pub operation_index: OperationIndex,
    /// [`crate::submission::running_hash`] over those operations.
    pub running_hash: u64,
}

/// The bits of a cluster's ID that tell whether it was made by an erasure. The others are always random.
const ERASURE_BITS: u64 = 0xffff_ffff;

/// The ID for a cluster whose restore erases operations of `parent`: its lower half is the inverse of the parent's. An erasure changes
/// nothing else that a resume token without a hash could be compared with.
pub fn id_after_erasure(parent: ClusterId, random: ClusterId) -> ClusterId {
    let id = ((random.get() | 1) << ERASURE_BITS.count_ones()) | (!parent.get() & ERASURE_BITS);
    ClusterId::new(id).expect("one bit is set")
}

/// Whether the ID is from [`id_after_erasure`]. That also holds for one random ID in four billion, whose readers then start again
/// needlessly.
pub fn is_after_erasure(cluster: ClusterId, parent: ClusterId) -> bool {
    (cluster.get() ^ parent.get()) & ERASURE_BITS == ERASURE_BITS
}
