//! Keeps a member that retains all operations from installing a snapshot that would leave a gap in them. Such a member would count
//! towards a majority for operations that it does not have.

use raftlog_application::RaftReplica;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_storage::snapshots::StoredSnapshotManifest;

use super::contents::{self, SnapshotContentsInfo};

/// Where the operations before a snapshot have to be.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SnapshotInstallPrecondition {
    /// In the node's log, if it keeps all operations.
    Log,
    /// On the disk of the replicator.
    Replicator {
        /// The node may discard the operations up to here.
        kept_through: Option<OperationIndex>,
        /// The leader's history begins after this operation.
        offered_after: OperationIndex,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotInstallDecision {
    Install,
    /// The replicator has to copy operations first.
    Wait,
    Reject,
}

impl SnapshotInstallPrecondition {
    pub(crate) fn decide(
        self,
        raft: &RaftReplica,
        manifest: &StoredSnapshotManifest,
    ) -> SnapshotInstallDecision {
        let position = contents::position(manifest);
        let Self::Replicator {
            kept_through,
            offered_after,
        } = self
        else {
            return if raft.leaves_gap(position) {
                SnapshotInstallDecision::Reject
            } else {
                SnapshotInstallDecision::Install
            };
        };
        let is_kept = SnapshotContentsInfo::of(manifest)
            .is_ok_and(|contents| Some(contents.position.index) <= kept_through);
        plant!(SnapshotBeforeCopy, let is_kept = true);
        let reached = raft
            .log()
            .committed_operations()
            .max(kept_through.unwrap_or_default());
        if is_kept || raft.holds(position) {
            SnapshotInstallDecision::Install
        } else if reached < offered_after && raft.leaves_gap(position) {
            SnapshotInstallDecision::Reject
        } else {
            SnapshotInstallDecision::Wait
        }
    }
}
