//! Decides whether a node that opens a stream belongs to this replicator.

use raftlog_history::HistoryForkPoint;
use raftlog_model::ids::{ClusterId, NodeNumber};
use raftlog_model::lineage::is_after_erasure;
use raftlog_planted::plant;
use raftlog_replicate_log::{NodeHandshake, OperationPosition};

use crate::core::effect::{NodeStreamRejection, ReplicatorCoreEffect};

/// The facts that a node's first message is checked against.
pub(in crate::core) struct NodeAdmissionCheck {
    pub(in crate::core) node: NodeNumber,
    /// The cluster of the data directory.
    pub(in crate::core) cluster: Option<ClusterId>,
    /// The cluster of the node that is already connected.
    pub(in crate::core) connected: Option<ClusterId>,
    pub(in crate::core) commit: OperationPosition,
    /// The replicator seals its history into chunks, so it may have the only copy.
    pub(in crate::core) seals_history: bool,
    /// Its history may have holes.
    pub(in crate::core) has_cutoffs: bool,
}

impl NodeAdmissionCheck {
    /// Returns `None` if the node is admitted. A node of another cluster is admitted only if that cluster was recovered from this
    /// replicator's cluster, at or after the commit index here.
    pub(in crate::core) fn rejection(&self, hello: &NodeHandshake) -> Option<NodeStreamRejection> {
        let theirs = hello.cluster_id;
        let node = hello.node;
        let parent = hello.parent;
        if node != self.node {
            return Some(NodeStreamRejection::WrongNode {
                node,
                ours: self.node,
            });
        }
        let ours = self.cluster.filter(|ours| *ours != theirs)?;
        let Some(parent) = parent.filter(|parent| parent.cluster == ours) else {
            return Some(NodeStreamRejection::WrongCluster { node, theirs, ours });
        };
        let OperationPosition {
            index: commit,
            running_hash,
            ..
        } = self.commit;
        // The operations that are committed here have to be part of the new cluster's history. If they end before the point of recovery,
        // the hello has no hash to compare them with.
        let is_past = commit < parent.operation_index
            || commit == parent.operation_index && running_hash == parent.running_hash;
        (!is_past).then_some(NodeStreamRejection::DivergedHistory {
            node,
            theirs,
            ours,
            commit,
        })
    }

    /// The data directory is quarantined if the replicator's own node now belongs to a cluster that was recovered from this cluster with
    /// fewer operations than are committed here. The replicator then starts empty, or with the shared part of a sealed history. While a
    /// node of the old cluster is connected, that cluster still exists, and the other node is rejected.
    pub(in crate::core) fn quarantine(&self, hello: &NodeHandshake) -> Option<ReplicatorCoreEffect> {
        let theirs = hello.cluster_id;
        let node = hello.node;
        let parent = hello.parent;
        let ours = self.cluster.filter(|ours| *ours != theirs && node == self.node)?;
        if self.connected == Some(ours) {
            return None;
        }
        let commit = self.commit.index;
        let parent = parent.filter(|parent| parent.cluster == ours)?;
        // A tombstone has the hashes of its operation, so no comparison would show that the restore has other tombstones.
        if self.seals_history && is_after_erasure(theirs, ours) {
            let why = format!(
                "node {node} now belongs to cluster {theirs}, which was restored from cluster {ours} with other erasures: start this \
                 replicator again, and it moves its data into removed-{ours}, and receives the operations of the cluster"
            );
            return Some(ReplicatorCoreEffect::Quarantine {
                cluster: ours,
                why,
                fork: None,
            });
        }
        if commit <= parent.operation_index {
            return None;
        }
        let keeps_shared = self.seals_history;
        plant!(SharedHistoryDiscarded, let keeps_shared = false);
        let fork = keeps_shared.then_some(HistoryForkPoint {
            cluster: theirs,
            index: parent.operation_index,
            running_hash: parent.running_hash,
            node_log_start: hello.log_start.filter(|_| self.has_cutoffs),
        });
        let then = if keeps_shared {
            "keeps the operations that both clusters share"
        } else {
            "receives and executes the operations of the cluster"
        };
        let why = format!(
            "node {node} now belongs to cluster {theirs}, which was recovered from cluster {ours} with operations up to index {}: \
             everything that this replicator has beyond that, up to index {commit}, is lost to the cluster; start it again, and it \
             moves its data into removed-{ours}, and {then}",
            parent.operation_index
        );
        Some(ReplicatorCoreEffect::Quarantine {
            cluster: ours,
            why,
            fork,
        })
    }
}
