//! The connection of the executor, and the state that it reports.
//!
//! An executor with its own state (`state-machine`) connects and disconnects, and reports its last applied
//! operation each time. It continues after that operation, regardless of the index that this replicator
//! has recorded, so that each operation is applied to its state exactly once. An executor without its own
//! state is always connected, and continues after the recorded executed index.

use raftlog_history::{DiskReadPurpose, ReplicatorLogReader};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_planted::plant;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use super::outstanding::OutstandingOperations;
use crate::config::ExecutionConfig;
use crate::effect::{
    ExecutionEffect, ExecutionEffectSink, ExecutorDiagnosticEvent, ExecutorRequest, ExecutorStateLostError,
};
use crate::snapshot_header::ExecutorKind;

/// The executor's state in relation to this replicator. Nothing is outstanding unless they agree.
#[derive(Debug)]
pub(crate) struct ExecutorLogSyncTracker {
    state: ExecutorLogSyncState,
    /// The position that the executor continues after is being read. The read may outlast `Adopting`.
    reading: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExecutorLogSyncState {
    /// The executor is disconnected.
    Detached,
    /// The executor is connected. Its state cannot be checked before a node has connected.
    Unchecked {
        applied: OperationIndex,
        /// Absent if the state is empty.
        cluster: Option<ClusterId>,
    },
    /// The executor continues after this operation, once that is committed here and its position is known.
    Adopting(OperationIndex),
    /// The executor's state agrees with the executed index here.
    InSync,
    /// The log begins after the operations that the executor needs. It needs a snapshot.
    NeedsSnapshot,
}

impl ExecutorLogSyncTracker {
    pub(super) fn new(executor: ExecutorKind) -> Self {
        Self {
            state: if executor.has_state() {
                ExecutorLogSyncState::Detached
            } else {
                ExecutorLogSyncState::InSync
            },
            reading: false,
        }
    }

    /// Whether the executor has applied more than is committed here.
    pub(super) fn is_ahead_of(&self, commit: OperationIndex) -> bool {
        matches!(self.state, ExecutorLogSyncState::Adopting(applied) if applied > commit)
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.state == ExecutorLogSyncState::InSync
    }

    /// Whether the executor is connected, with a state that belongs to this cluster.
    pub(crate) fn is_checked(&self) -> bool {
        !matches!(
            self.state,
            ExecutorLogSyncState::Detached | ExecutorLogSyncState::Unchecked { .. }
        )
    }

    pub(crate) fn needs_state(&self) -> bool {
        self.state == ExecutorLogSyncState::NeedsSnapshot
    }

    /// The last operation in the executor's state, if execution can continue after it.
    pub(super) fn applied(&self, executed: OperationIndex) -> Option<OperationIndex> {
        match self.state {
            ExecutorLogSyncState::Adopting(applied) => Some(applied),
            ExecutorLogSyncState::InSync => Some(executed),
            ExecutorLogSyncState::Detached
            | ExecutorLogSyncState::Unchecked { .. }
            | ExecutorLogSyncState::NeedsSnapshot => None,
        }
    }

    pub(super) fn attached(&mut self, applied: OperationIndex, cluster: Option<ClusterId>) {
        self.state = ExecutorLogSyncState::Unchecked { applied, cluster };
    }

    pub(super) fn detached(&mut self) {
        self.state = ExecutorLogSyncState::Detached;
    }

    /// Checks whether a newly reported state belongs to the cluster `ours`, or to its `parent`. Returns whether
    /// this call has accepted it.
    pub(super) fn check(
        &mut self,
        ours: ClusterId,
        parent: Option<RecoverySourceCluster>,
        is_node_connected: bool,
        effects: &mut dyn ExecutionEffectSink,
    ) -> bool {
        let ExecutorLogSyncState::Unchecked { applied, cluster } = self.state else {
            return false;
        };
        if let Some(theirs) = cluster.filter(|theirs| *theirs != ours) {
            // Only a node knows which cluster this cluster was recovered from.
            if !is_node_connected {
                return false;
            }
            if !parent.is_some_and(|parent| parent.cluster == theirs && applied <= parent.operation_index) {
                self.state = ExecutorLogSyncState::Detached;
                effects.request(ExecutorRequest::RefuseExecutor(format!(
                    "its state belongs to cluster {theirs}, up to index {applied}, and this replicator to cluster {ours}: start it \
                     with the data of this cluster, or without data"
                )));
                return false;
            }
        }
        self.state = ExecutorLogSyncState::Adopting(applied);
        true
    }

    /// Continues after the executor's last applied operation, once its position is known. Fails if the log no
    /// longer has the operations after it.
    pub(super) fn adopt_when_known(
        &mut self,
        config: &ExecutionConfig,
        outstanding: &mut OutstandingOperations,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut dyn ExecutionEffectSink,
    ) -> Result<(), ExecutorStateLostError> {
        let applied = match self.state {
            ExecutorLogSyncState::Adopting(applied) if applied <= log.commit() => applied,
            _ => return Ok(()),
        };
        if applied < log.base() {
            self.state = ExecutorLogSyncState::NeedsSnapshot;
            let first = log.base().saturating_add(1);
            return Err(ExecutorStateLostError { applied, first });
        }
        if let Some(position) = log.known_position(applied, outstanding.executed()) {
            self.adopt(position, config, outstanding, effects);
        } else if !self.reading {
            self.reading = true;
            if let Some(operations) = log.read_one(DiskReadPurpose::Adoption, applied) {
                self.read_back(&operations, log.base(), config, outstanding, effects);
            }
        }
        Ok(())
    }

    pub(super) fn read_back(
        &mut self,
        operations: &[LogOperation],
        base: OperationIndex,
        config: &ExecutionConfig,
        outstanding: &mut OutstandingOperations,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        self.reading = false;
        // The executor may have reported another operation since, or the log may have been compacted.
        if let Some(found) = operations.first()
            && self.state == ExecutorLogSyncState::Adopting(found.index)
            && found.index >= base
        {
            self.adopt(found.position(), config, outstanding, effects);
        }
    }

    fn adopt(
        &mut self,
        position: OperationPosition,
        config: &ExecutionConfig,
        outstanding: &mut OutstandingOperations,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        let before = outstanding.executed().index;
        if position.index != before {
            effects.push(ExecutionEffect::Notice(
                ExecutorDiagnosticEvent::ExecutorResumes {
                    node: config.node,
                    after: position.index,
                    before,
                },
            ));
        }
        self.state = ExecutorLogSyncState::InSync;
        plant!(AppliedIndexIgnored, return);
        outstanding.continue_after(position);
    }
}
