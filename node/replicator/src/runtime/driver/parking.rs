//! Passes what the core knows of parked operations on to the executor, to waiting clients, and into the status.

use raftlog_proto::v1::{
    ExecutionOutcome, ExecutorFailure, ExecutorFailureKind, ExecutorStatus, ParkingStatus,
};
use raftlog_raft::ids::{OperationIndex, Term};
use replicate_log::{Cause, OperationResult};

use super::Driver;
use crate::core::{Obstacle, Replicator};
use crate::runtime::executor::{Order, Outcomes};
use crate::runtime::handle::ParkedPage;
use crate::scheduler::{Change, Selection, Takeover};

impl Driver {
    pub(super) fn take_over(&mut self, takeover: Takeover, leader_term: Option<Term>) {
        let Some(lease) = self.executor.held_runs.lease() else {
            self.end = Some(Err(
                "the executor took over before it had released the revoked operations".to_owned(),
            ));
            return;
        };
        // Runs will have these operations, and the executor passes them.
        let executed = self.core.progress().executed_index;
        let parked = takeover.parked.iter().map(|entry| entry.index);
        for index in parked
            .chain(takeover.settled.iter().copied())
            .filter(|index| *index > executed)
        {
            let cause = self.core.cause(index).unwrap_or(Cause::Unknown);
            self.note_cause(index, cause);
        }
        self.order(Order::TakeOver {
            takeover,
            leader_term,
            lease,
        });
    }

    /// Records the outcomes in a report that need not be durable.
    pub(super) fn note_changes(&mut self, changes: &[Change]) {
        for change in changes {
            match *change {
                Change::Parked { ref operation, .. } => self.note_cause(operation.index, Cause::Parked),
                Change::Executed(index) => self.executor.outcomes.record(index, ExecutionOutcome::Executed),
                // The executed index may pass it before it is decided.
                Change::Skipped(index) => self
                    .executor
                    .outcomes
                    .record(index, ExecutionOutcome::Unspecified),
                Change::Status { .. } | Change::Dropped(_) => {}
            }
        }
    }

    /// Records why an operation is not executed, and lets clients learn that before the executed index gets there.
    pub(super) fn note_cause(&mut self, index: OperationIndex, cause: Cause) {
        self.executor.outcomes.record(index, cause.into());
        if index > self.core.progress().executed_index && self.core.cause(index) != Some(Cause::Unknown) {
            self.executor.results.settle(index);
            for to_node in self.streams.values_mut() {
                to_node.wanted.check([index]);
            }
        }
    }

    /// A later leader's replicator may have executed or dropped operations that this replicator has parked.
    pub(super) fn revise_parked_outcomes(&mut self) {
        let revision = self.core.parking_revision();
        if std::mem::replace(&mut self.parking_revision, revision) == revision {
            return;
        }
        self.executor
            .outcomes
            .revise(ExecutionOutcome::Parked, |index| match self.core.cause(index) {
                None | Some(Cause::Unknown) => ExecutionOutcome::Elsewhere,
                Some(cause) => cause.into(),
            });
    }

    /// Up to `limit` of the selected parked operations after an index.
    pub(super) fn list_parked(
        &self,
        selection: &Selection,
        after: OperationIndex,
        limit: usize,
    ) -> ParkedPage {
        let indexes = match selection {
            Selection::Indexes(indexes) if self.core.can_give_up() => &indexes[..],
            _ => &[],
        };
        let executed = self.core.progress().executed_index;
        let outcome = |&index: &OperationIndex| match self.core.cause(index) {
            None => (index <= executed).then_some((index, ExecutionOutcome::Executed)),
            Some(Cause::Unknown) => None,
            Some(cause) => Some((index, cause.into())),
        };
        ParkedPage {
            parked: self.core.parked(selection, after, limit),
            outcomes: indexes.iter().filter_map(outcome).collect(),
            is_current: self.core.is_parking_current(),
        }
    }

    /// Whether the counts or the obstacle have changed since the last call.
    pub(super) fn take_parking_change(&mut self) -> bool {
        let parking = self.core.parking_status();
        std::mem::replace(&mut self.parking, parking) != parking
    }

    pub(super) fn add_parking(&self, status: &mut ExecutorStatus) {
        let ((counts, obstacle), parks) = (self.core.parking_status(), self.core.parks());
        let may_park = parks || counts.operations > 0;
        if let Some(outcomes) = &mut status.outcomes {
            outcomes.may_skip |= counts.has_fates;
            outcomes.may_park = may_park;
        }
        status.parking = may_park.then(|| ParkingStatus {
            operations: counts.operations,
            given_up: counts.given_up,
            bytes: counts.bytes,
            first_index: counts.first.0,
            full: obstacle.is_none() && status.parking.as_ref().is_some_and(|parking| parking.full),
            unavailable: obstacle.as_ref().map(Obstacle::to_string).unwrap_or_default(),
        });
        if let Some(obstacle @ Obstacle::FlagMissing) = obstacle {
            // So that leadership moves to a member that can execute.
            status.failure = Some(ExecutorFailure {
                kind: ExecutorFailureKind::Failed.into(),
                message: obstacle.to_string(),
                ..ExecutorFailure::default()
            });
        }
    }
}

/// Adds why an operation does not count as executed. The durable set reaches further back than the outcomes, except below feature level 3.
pub(super) fn add_cause(result: &mut OperationResult, core: &Replicator, outcomes: &Outcomes) {
    let remembered = outcomes.known().of(result.index.0);
    result.not_executed = match (core.cause(result.index), remembered) {
        (Some(Cause::Unknown), ExecutionOutcome::Executed)
            if result.index <= core.progress().executed_index =>
        {
            None
        }
        (Some(Cause::Unknown), ExecutionOutcome::Skipped) => Some(Cause::Skipped),
        (cause, _) => cause,
    };
    match result.not_executed {
        Some(Cause::Skipped) => (result.skipped, result.result) = (Some(true), None),
        Some(Cause::Parked | Cause::Dropped) => (result.skipped, result.result) = (None, None),
        // The set would have the operation if any replicator had skipped it.
        None if core.can_give_up() => result.skipped = Some(false),
        Some(Cause::Unknown) | None => {}
    }
}
