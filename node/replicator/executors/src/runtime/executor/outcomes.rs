//! Reports the outcomes of operations to nodes: in the results that clients wait for, and in the status of the executor.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{
    ExecutionOutcome, ExecutorFailure, ExecutorFailureKind, ExecutorStatus, ParkingStatus,
};
use raftlog_replicate_log::{NotExecutedReason, OperationResult};

use super::{ExecutionCoreAccess, ExecutorRuntime};
use crate::effect::ExecutorEvent;
use crate::parking::{OperationParkingBlockedReason, ParkedOperationsCore};
use crate::runtime::results::AwaitedExecutionResults;
use crate::scheduler::{DeliveryProgressReport, SchedulerParkingChange, SchedulerTakeover};

impl ExecutorRuntime {
    pub(super) fn take_report(
        &mut self,
        mut report: DeliveryProgressReport,
        core: &mut impl ExecutionCoreAccess,
    ) {
        let results = std::mem::take(&mut report.results);
        let executed = report.executed;
        self.done.extend(results.iter().map(|(index, _)| *index));
        self.results.finish(results, executed);
        if !report.changes.is_empty() || !report.responses.is_empty() {
            self.note_changes(&report.changes, core);
            core.report(ExecutorEvent::Report(report));
        }
        if let Some(through) = executed {
            self.advance_executed(through, core);
        }
    }

    /// Records the outcomes of the operations after the executed index that the executor takes over, and therefore will not execute.
    pub(super) fn note_takeover(&mut self, takeover: &SchedulerTakeover, core: &impl ExecutionCoreAccess) {
        let parked = takeover.parked.iter().map(|entry| entry.index);
        let passed = parked.chain(takeover.settled.iter().copied());
        for index in passed.filter(|index| *index > core.executed()) {
            self.note_cause(
                index,
                core.parking().cause(index).unwrap_or(NotExecutedReason::Unknown),
                core,
            );
        }
    }

    /// Records the outcomes in a report that need not be durable.
    fn note_changes(&mut self, changes: &[SchedulerParkingChange], core: &impl ExecutionCoreAccess) {
        for change in changes {
            match *change {
                SchedulerParkingChange::Parked { ref operation, .. } => {
                    self.note_cause(operation.index, NotExecutedReason::Parked, core);
                }
                SchedulerParkingChange::Executed(index) => {
                    self.outcomes.record(index, ExecutionOutcome::Executed);
                }
                // The executed index may pass it before it is decided.
                SchedulerParkingChange::Skipped(index) => {
                    self.outcomes.record(index, ExecutionOutcome::Unspecified);
                }
                SchedulerParkingChange::Status { .. } | SchedulerParkingChange::Dropped(_) => {}
            }
        }
    }

    /// Records why an operation is not executed, and lets clients learn that before the executed index gets there.
    pub(super) fn note_cause(
        &mut self,
        index: OperationIndex,
        cause: NotExecutedReason,
        core: &impl ExecutionCoreAccess,
    ) {
        self.outcomes.record(index, cause.into());
        if index > core.executed() && core.parking().cause(index) != Some(NotExecutedReason::Unknown) {
            self.results.settle(index);
            self.done.push(index);
        }
    }

    /// Records the operations that the core has counted as executed for the executor `none`. Call it before
    /// [`ExecutorRuntime::has_new_status`], which would record them as executed elsewhere.
    pub fn note_counted(&mut self, core: &mut impl ExecutionCoreAccess) {
        if let Some(counted) = core.take_counted() {
            self.note_executed(counted);
        }
    }

    /// Brings the outcomes up to the executed index. Returns whether the status has changed since the last call: a node must have it before
    /// that index.
    pub fn has_new_status(&mut self, core: &impl ExecutionCoreAccess) -> bool {
        let parking = core.parking();
        self.outcomes.passed(core.executed());
        // A later leader's replicator may have executed or dropped operations that this replicator has parked.
        if self.parking_revision != parking.revision() {
            self.parking_revision = parking.revision();
            self.outcomes
                .revise(ExecutionOutcome::Parked, |index| match parking.cause(index) {
                    None | Some(NotExecutedReason::Unknown) => ExecutionOutcome::Elsewhere,
                    Some(cause) => cause.into(),
                });
        }
        let parking_status = parking.status();
        let has_parking_changed = self.parking != parking_status;
        self.parking = parking_status;
        let has_task_changed = std::mem::take(&mut self.has_status_changed);
        self.outcomes.take_change() || has_parking_changed || has_task_changed
    }

    /// The status for nodes.
    pub fn status(&mut self, core: &impl ExecutionCoreAccess) -> ExecutorStatus {
        let mut status = self.status.borrow_and_update().clone();
        let mut outcomes = self.outcomes.known().clone();
        let (counts, blocker) = core.parking().status();
        let may_park = self.config.parks || counts.operations > 0;
        outcomes.may_skip |= counts.has_unexecuted;
        outcomes.may_park = may_park;
        status.outcomes = Some(outcomes);
        status.parking = may_park.then(|| ParkingStatus {
            operations: counts.operations,
            given_up: counts.given_up,
            bytes: counts.bytes,
            first_index: counts.first.0,
            full: blocker.is_none() && status.parking.as_ref().is_some_and(|parking| parking.full),
            unavailable: blocker
                .as_ref()
                .map_or_default(OperationParkingBlockedReason::to_string),
        });
        if let Some(blocker @ OperationParkingBlockedReason::FlagMissing) = blocker {
            // The status shows this as a failure, so that leadership moves to a member that can execute.
            status.failure = Some(ExecutorFailure {
                kind: ExecutorFailureKind::Failed.into(),
                message: blocker.to_string(),
                ..ExecutorFailure::default()
            });
        }
        status
    }

    /// The messages with the results that each node waits for, as far as the operations are done.
    pub fn responses<'a, Node>(
        &mut self,
        nodes: impl Iterator<Item = (Node, &'a mut AwaitedExecutionResults)>,
        core: &impl ExecutionCoreAccess,
    ) -> Vec<(Node, Vec<OperationResult>)>
    where
        Node: Copy,
    {
        let mut messages = Vec::new();
        let mut waiting = 0;
        for (node, wanted) in nodes {
            wanted.check(self.done.iter().copied());
            for mut results in self
                .results
                .responses(wanted, core.executed(), self.outcomes.known())
            {
                for result in &mut results {
                    self.add_cause(result, core);
                }
                let premature = results.extract_if(.., |result| is_premature(result, core.parking()));
                wanted.put_back(premature.map(|result| result.index));
                messages.extend((!results.is_empty()).then_some((node, results)));
            }
            waiting += wanted.len();
        }
        self.done.clear();
        self.metrics
            .results_waiting
            .set(i64::try_from(waiting).unwrap_or(i64::MAX));
        messages
    }

    /// Adds why an operation does not count as executed. The durable set reaches further back than the outcomes, except below feature level 3.
    fn add_cause(&self, result: &mut OperationResult, core: &impl ExecutionCoreAccess) {
        let remembered = self.outcomes.known().of(result.index.0);
        result.not_executed = match (core.parking().cause(result.index), remembered) {
            (Some(NotExecutedReason::Unknown), ExecutionOutcome::Executed)
                if result.index <= core.executed() =>
            {
                None
            }
            (Some(NotExecutedReason::Unknown), ExecutionOutcome::Skipped) => Some(NotExecutedReason::Skipped),
            (cause, _) => cause,
        };
        match result.not_executed {
            Some(NotExecutedReason::Skipped) => {
                result.skipped = Some(true);
                result.result = None;
            }
            Some(NotExecutedReason::Parked | NotExecutedReason::Dropped) => {
                result.skipped = None;
                result.result = None;
            }
            // The set would have the operation if any replicator had skipped it.
            None if self.config.executor.can_park_or_skip() => result.skipped = Some(false),
            Some(NotExecutedReason::Unknown) | None => {}
        }
    }
}

/// Whether the outcome in a result is about to be decided or corrected.
fn is_premature(result: &OperationResult, parking: &ParkedOperationsCore) -> bool {
    let is_open = matches!(
        result.not_executed,
        Some(NotExecutedReason::Unknown | NotExecutedReason::Parked)
    );
    parking.is_undecided(result.index) || (is_open && parking.awaits_set_for(result.index))
}
