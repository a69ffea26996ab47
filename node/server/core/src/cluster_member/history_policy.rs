//! Whether a member keeps its history. It does unless its replicator has a cap, and `--retain-all` on the node overrules a cap. The
//! replicator applies the same rule to the same two facts, so both processes agree.

use raftlog_model::feature::FeatureLevel;

use super::JoinedNodeCore;
use crate::history_file::ReplicatorHasCap;
use crate::store::NodeStorage;

#[derive(Debug, Clone, Copy)]
pub(crate) struct HistoryPolicy {
    /// The node has `--retain-all`, or its directory remembers the flag.
    pub(crate) retain_all: bool,
    /// The replicator that connected last has a cap.
    pub(crate) has_cap: bool,
}

impl HistoryPolicy {
    pub(crate) fn keeps_history(self) -> bool {
        self.retain_all || !self.has_cap
    }

    /// Whether a member gives up operations that no other member sends, instead of waiting for an administrator. Members of a cluster
    /// that is not finalized may have dropped different operations without anybody's choice, and that must block none of them.
    pub(crate) fn may_begin_later(self, level: FeatureLevel) -> bool {
        !self.retain_all && level < FeatureLevel::KEPT_BY_DEFAULT
    }
}

impl JoinedNodeCore {
    /// Brings consensus and the node's files into line with the policy.
    pub(super) fn follow_policy(&mut self, store: &mut NodeStorage) {
        self.raft.set_keeps_history(self.policy.keeps_history());
        self.raft.set_awaits_history_holders(!self.may_begin_later(None));
        store.cap.set(self.policy.has_cap.then_some(ReplicatorHasCap));
        if !self.policy.keeps_history() {
            store.history.set(None);
        }
    }
}
