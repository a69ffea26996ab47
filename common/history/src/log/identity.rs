//! The cluster and the node that the replicator is paired with, and the identity file that records them. That
//! file is written after the first batch of the log, so that a missing log can be distinguished from a new
//! directory.

use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::{DiskError, DiskErrorKind, DiskOpId, DiskOpOutcome};

use crate::effect::{ReplicatorLogEffect, ReplicatorLogEffectSink};

/// ID of the operation that writes the identity file. Those of the log count from 1.
pub const STORE_IDENTITY: DiskOpId = DiskOpId(u64::MAX);

/// The cluster and the member that the data directory belongs to.
#[derive(Debug)]
pub struct NodePairing {
    /// Absent until the replicator has met a node. It changes only to a cluster that was recovered from it.
    cluster: Option<ClusterId>,
    /// The member ID of the last paired node.
    member: Option<MemberId>,
    stored: DataDirectoryIdentity,
    storing: Option<DataDirectoryIdentity>,
}

impl NodePairing {
    pub(super) fn new(stored: DataDirectoryIdentity) -> Self {
        Self {
            cluster: stored.cluster,
            member: stored.paired,
            stored,
            storing: None,
        }
    }

    /// Absent until the replicator has met a node.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The member ID of the last paired node.
    pub fn member(&self) -> Option<MemberId> {
        self.member
    }

    /// Whether no write is pending.
    pub fn is_idle(&self) -> bool {
        self.storing.is_none()
    }

    /// Pairs the replicator with this node. The next write of the log records that.
    pub fn pair(&mut self, cluster: ClusterId, member: MemberId) {
        self.cluster = Some(cluster);
        self.member = Some(member);
    }

    /// A batch of the log is on disk, so the identity file may record that there is a log.
    pub fn store(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        let wanted = DataDirectoryIdentity {
            cluster: self.cluster,
            paired: self.member,
            ..self.stored.clone()
        };
        if self.is_idle() && wanted != self.stored {
            effects.push(ReplicatorLogEffect::Disk(STORE_IDENTITY, wanted.store()));
            self.storing = Some(wanted);
        }
    }

    /// Takes the result of the write. An error is fatal.
    pub fn stored(&mut self, result: Result<DiskOpOutcome, DiskError>) -> Result<(), DiskError> {
        match (result, self.storing.take()) {
            (Ok(_), Some(stored)) => self.stored = stored,
            // The next batch of the log retries this.
            (Err(error), _) if error.kind == DiskErrorKind::Full => {}
            (Err(error), _) => return Err(error),
            (Ok(_), None) => {}
        }
        Ok(())
    }
}
