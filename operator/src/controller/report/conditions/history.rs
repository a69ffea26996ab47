//! Condition `HistoryIncomplete`: the cluster is meant to keep every operation, and a member does not, or lacks early operations.

use kube::ResourceExt as _;
use raftlog_health::{history, member};

use super::ClusterStatusContext;
use crate::controller::report::condition::{HISTORY_INCOMPLETE, StatusConditionValue};
use crate::resources::names;

impl ClusterStatusContext<'_> {
    pub(super) fn history_incomplete(&self) -> StatusConditionValue {
        let state =
            |is, reason, message: &str| StatusConditionValue::new(HISTORY_INCOMPLETE, is, reason, message);
        let mut nodes = self.observed.statuses();
        let is_wanted = self.desired.keeps_history(self.observed)
            || nodes.any(|status| member::replicator_keeps_history(status) == Some(true));
        if !is_wanted {
            let message = if self.desired.cluster.spec.replicator.retention.has_cap() {
                "spec.replicator.retention has a cap: old operations are dropped"
            } else {
                "old operations are dropped: the pods have a cap in spec.env or an earlier template, or images that need \
                 spec.replicator.retention.all"
            };
            return state(false, "NotRetained", message);
        }
        if let Some((reason, message)) = self.damaged_history() {
            return state(true, reason, &message);
        }
        let dropping = self.pods_with(|status| !member::keeps_history(status));
        if !dropping.is_empty() {
            let message = format!(
                "old operations are meant to be kept, but may be dropped in {dropping}: wait for the rollout of spec.replicator.retention and \
                 spec.image; if none is under way, set spec.replicator.retention.all to true, or to false for a cap"
            );
            return state(true, "SettingsDiffer", &message);
        }
        let copying = self.pods_with(history::is_copying);
        if !copying.is_empty() {
            let cluster = self.desired.cluster.name_any();
            let message = format!(
                "the history is being copied to {copying}: see kubectl raft status {cluster} for the progress"
            );
            return state(true, "Copying", &message);
        }
        if self.observed.statuses().any(history::is_in_doubt) {
            let message = "a replicator that has its member's history does not report";
            return StatusConditionValue::unknown(HISTORY_INCOMPLETE, "NotReported", message);
        }
        let Some(beginnings) = self.first_indexes() else {
            let message = "the beginning of the history is not known for every voter";
            return StatusConditionValue::unknown(HISTORY_INCOMPLETE, "NotReported", message);
        };
        let cluster = self.desired.cluster.name_any();
        let late: Vec<String> = beginnings
            .iter()
            .filter(|(_, first)| *first > 1)
            .map(|(node, first)| format!("at operation {first} in {}", names::pod(&cluster, *node)))
            .collect();
        if late.is_empty() {
            return state(false, "Complete", "every voter keeps all operations from index 1");
        }
        let message = format!(
            "the history begins {}: earlier operations were dropped, or are older than a restored snapshot; to get them, restore an archive that has them",
            late.join(", ")
        );
        state(true, "OperationsDropped", &message)
    }

    /// The reason and the message if a member has lost history that it does not get back by itself.
    pub(super) fn damaged_history(&self) -> Option<(&'static str, String)> {
        let cluster = self.desired.cluster.name_any();
        if self.observed.copies(self.raft).is_lost() {
            let message = format!(
                "no member is known to have the whole history: delete no PVC, and bring back all pods; otherwise restore the archive into \
                 a new cluster with spec.bootstrap, or let the history begin later with kubectl raft history {cluster} accept-loss"
            );
            return Some(("HistoryLost", message));
        }
        let next = format!("run kubectl raft explain {cluster}, which says whether the PVC can be replaced");
        let damaged = self.pods_with(history::is_damaged);
        if !damaged.is_empty() {
            return Some((
                "ChunkDamaged",
                format!("a chunk of the history is damaged in {damaged}: {next}"),
            ));
        }
        let lacking = self.pods_with(history::is_lacking);
        let message =
            format!("a part of the history is missing, and is not being copied, in {lacking}: {next}");
        (!lacking.is_empty()).then_some(("HistoryLacking", message))
    }

    /// Node number and first operation of each voter that still has its volume; none unless all are known.
    fn first_indexes(&self) -> Option<Vec<(u32, u64)>> {
        self.raft.leader?;
        let voters = self
            .raft
            .voters()
            .filter(|voter| !self.observed.has_lost_volume(voter));
        voters
            .map(|voter| Some((voter.node, self.observed.first_index(voter)?)))
            .collect()
    }

    /// The operation from which every voter has the history.
    pub fn first_index(&self) -> Option<u64> {
        self.first_indexes()?.into_iter().map(|(_, first)| first).max()
    }

    /// The first operation of a history without a cap that the cluster would lose with the volume of a node.
    pub(super) fn history_only_on(&self, node: u32) -> Option<u64> {
        self.desired
            .history_lost_with(self.observed, self.raft, |other| other == node)
    }
}
