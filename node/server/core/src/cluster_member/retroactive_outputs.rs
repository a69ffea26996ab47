//! Warns if the first outputs of a cluster belong to old operations: a state machine was added to an existing log, or has begun to emit.
//! Followers warn too, so a rolling change shows it before it reaches the leader.

use raftlog_application::RaftReplica;
use raftlog_model::ids::OperationIndex;

use crate::feed::ReplicatorFeed;
use crate::notice::NodeDiagnosticNotice;

#[derive(Debug, Default)]
pub(super) struct RetroactiveOutputs {
    /// The operations up to here were executed without outputs, or are older than the state machine's connection.
    history: OperationIndex,
    has_emitted: bool,
}

impl RetroactiveOutputs {
    /// A replicator has connected with that commit index.
    pub(super) fn replicator_connected(&mut self, commit: OperationIndex) {
        self.history = self.history.max(commit);
    }

    /// Takes the replicator's latest progress, and returns the warning if that is due.
    pub(super) fn warning(
        &mut self,
        feed: &ReplicatorFeed,
        raft: &RaftReplica,
    ) -> Option<NodeDiagnosticNotice> {
        let progress = feed.reported_progress();
        let had_emitted = self.has_emitted;
        self.has_emitted = progress.last_output > 0;
        if !self.has_emitted {
            self.history = self.history.max(progress.executed_index);
            let is_away = feed.executor_status().is_some_and(|executor| !executor.connected);
            if is_away && self.history > OperationIndex(0) {
                self.replicator_connected(progress.commit_index);
            }
            return None;
        }
        let is_first = !had_emitted && raft.log().replicated_state().outputs == 0;
        (is_first && progress.executed_index <= self.history).then(|| {
            NodeDiagnosticNotice::OutputsForHistory {
                node: raft.config().node,
                through: self.history,
            }
        })
    }
}
