//! Looks up what became of an operation at a replicator.

use crate::v1::{ExecutionOutcome, ExecutionOutcomes};

impl ExecutionOutcomes {
    /// Maximum number of runs.
    pub const RUNS_MAX: usize = 1_024;

    /// The outcome of an operation at or below the replicator's executed index.
    pub fn of(&self, index: u64) -> ExecutionOutcome {
        let begun = self.runs.partition_point(|run| run.first_index <= index);
        let run = begun.checked_sub(1).and_then(|last| self.runs.get(last));
        run.map_or(ExecutionOutcome::Unspecified, |run| {
            ExecutionOutcome::try_from(run.outcome).unwrap_or_default()
        })
    }

    /// Whether an operation at or below the replicator's executed index was skipped; `None` if that is unknown.
    pub fn is_skipped(&self, index: u64) -> Option<bool> {
        match self.of(index) {
            ExecutionOutcome::Executed => Some(false),
            ExecutionOutcome::Skipped => Some(true),
            ExecutionOutcome::Parked | ExecutionOutcome::Dropped => None,
            ExecutionOutcome::Unspecified | ExecutionOutcome::Elsewhere => (!self.may_skip).then_some(false),
        }
    }
}
