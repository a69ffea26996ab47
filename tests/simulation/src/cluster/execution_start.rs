//! Where an executor without a state begins. That of a new member or an emptied replicator begins at the snapshot up to which its history
//! is copied, unless the replicator has `--retain-all`. That of a member that merely lags skips nothing.

use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::ToReplicator;

use super::SimCluster;
use super::processes::PodProcessKind;
use crate::coverage::CoveragePoint;
use crate::violation::check_invariant;

/// The beginning of the executions with a replicator's present directory.
#[derive(Debug, Default)]
pub(crate) struct ObservedExecutionStart {
    /// The replicator has had all operations before its node's log, as that of a founder has from the start, and no cap or other member since.
    is_established: bool,
    /// The executor has got an operation.
    has_begun: bool,
    /// The first operation that the present stream has copied for an executor that has not begun.
    first_copied: Option<OperationIndex>,
}

impl ObservedExecutionStart {
    /// A founder is no new member, even if it has missed every operation.
    pub(super) fn of_founder() -> Self {
        Self {
            is_established: true,
            ..Self::default()
        }
    }

    /// The member is new, or has a cap and so may fall behind its node's log.
    pub(super) fn allow_skipping(&mut self) {
        self.is_established = false;
    }
}

impl SimCluster {
    /// Takes a replicator's promise to keep the operations up to `kept_through`.
    pub(super) fn end_skipping_when_whole(&mut self, number: NodeNumber, kept_through: OperationIndex) {
        let pod = self.pod(number);
        let raft = pod.node.as_ref().and_then(|process| process.node.raft());
        pod.execution_start.is_established |= raft.is_some_and(|raft| {
            raft.log().committed_operations() > OperationIndex(0)
                && kept_through > OperationIndex(0)
                && kept_through >= raft.history_start().operation_index
        });
    }

    /// Takes a message on its arrival at a replicator.
    pub(super) fn observe_execution_start(&mut self, number: NodeNumber, message: &ToReplicator) {
        let is_founder = self
            .bootstrap
            .iter()
            .any(|member| Some(member.id) == self.pods[&number].member);
        let pod = self.pod(number);
        let raft = pod.node.as_ref().and_then(|process| process.node.raft());
        let log_begins_after = raft.map(|raft| raft.history_start().operation_index);
        let may_skip =
            !pod.execution_start.is_established && !pod.retain_all.contains(&PodProcessKind::Replicator);
        let start = &mut pod.execution_start;
        match message {
            ToReplicator::Start { new_member_after, .. } => {
                start.first_copied = None;
                if may_skip && *new_member_after > OperationIndex(0) {
                    let verdict = self.invariants.may_skip(number, *new_member_after);
                    self.record_check(verdict);
                }
            }
            // A founder that copies what its node has never had merely lags.
            ToReplicator::Copied(copied) if is_founder && Some(copied.first) > log_begins_after => {}
            ToReplicator::Copied(copied) if may_skip && !start.has_begun => {
                start.first_copied.get_or_insert(copied.first);
            }
            _ => {}
        }
    }

    /// Checks a run for an executor, which begins with the operation `first`.
    pub(super) fn check_execution_start(&mut self, number: NodeNumber, first: OperationIndex) {
        if self.options.state_machine || self.options.execute_on_leader {
            return;
        }
        let start = &mut self.pod(number).execution_start;
        let is_first_run = !std::mem::replace(&mut start.has_begun, true);
        let first_copied = start.first_copied.take();
        if is_first_run && first > self.pods[&number].retention.replicator_base() + 1 {
            self.count(CoveragePoint::HistorySkipped);
        }
        self.record_check(check_invariant(
            first_copied != Some(first),
            "a new member's executor begins at the snapshot",
            || format!("replicator {number} executes its copy of the history from index {first} on"),
        ));
    }
}
