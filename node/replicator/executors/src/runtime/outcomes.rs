//! The outcomes of the operations up to the executed index. Not all of them were executed here: the index also passes operations that are
//! parked, dropped or skipped, that the leader's replicator executes, or that a snapshot covers.
//!
//! Outcomes are kept as **runs**: consecutive operations with the same outcome.

use std::collections::BTreeMap;

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{ExecutionOutcome, ExecutionOutcomes, OutcomeRun};

use crate::config::ExecutorPlacement;
use crate::snapshot_header::ExecutorKind;

/// The latest outcomes. They change only where an operation has another outcome than the operation before it.
#[derive(Debug)]
pub(crate) struct ExecutionOutcomeTracker {
    known: ExecutionOutcomes,
    /// The executed index that `known` accounts for.
    through: OperationIndex,
    /// The outcome of operations that the executed index passes without the executor.
    of_passed: ExecutionOutcome,
    /// The outcomes of operations after `through` that are not executed.
    ahead: BTreeMap<OperationIndex, ExecutionOutcome>,
    has_changed: bool,
}

impl ExecutionOutcomeTracker {
    /// Earlier processes have dealt with the operations up to `executed`. Those up to `compacted` may have come in a snapshot.
    pub(crate) fn new(
        kind: ExecutorKind,
        execute_on: ExecutorPlacement,
        may_skip: bool,
        compacted: OperationIndex,
        executed: OperationIndex,
    ) -> Self {
        let has_state = kind == ExecutorKind::StateMachine;
        let mut outcomes = Self {
            known: ExecutionOutcomes {
                runs: Vec::new(),
                may_skip,
                may_park: false,
            },
            through: executed,
            // A restored state contains the effects of all its operations.
            of_passed: if has_state {
                ExecutionOutcome::Executed
            } else {
                ExecutionOutcome::Elsewhere
            },
            ahead: BTreeMap::new(),
            has_changed: false,
        };
        if execute_on == ExecutorPlacement::EveryNode && !may_skip {
            let doubtful = if has_state {
                OperationIndex(0)
            } else {
                compacted.min(executed)
            };
            outcomes.begin_run(doubtful + 1, ExecutionOutcome::Executed);
        }
        outcomes
    }

    /// Records the outcome of an operation before the executed index reaches it, or the later outcome of a parked operation.
    pub(crate) fn record(&mut self, index: OperationIndex, outcome: ExecutionOutcome) {
        if index > self.through {
            self.ahead.insert(index, outcome);
            return;
        }
        let before = self.known.of(index.0);
        let next = self.known.of(index.0 + 1);
        let runs = &mut self.known.runs;
        let at = runs.partition_point(|run| run.first_index < index.0);
        if before == outcome || runs.first().is_none_or(|first| first.first_index > index.0) {
            return;
        }
        let end = runs.partition_point(|run| run.first_index <= index.0 + 1);
        let replacement = [(index, outcome), (index + 1, next)]
            .into_iter()
            .filter(|(first, _)| *first <= self.through);
        runs.splice(
            at..end,
            replacement.map(|(first, outcome)| OutcomeRun {
                first_index: first.0,
                outcome: outcome.into(),
            }),
        );
        runs.dedup_by_key(|run| run.outcome);
        runs.drain(..runs.len().saturating_sub(ExecutionOutcomes::RUNS_MAX));
        self.has_changed = true;
    }

    /// Records the present outcome of each operation up to the executed index that has the outcome `remembered`.
    pub(crate) fn revise(
        &mut self,
        remembered: ExecutionOutcome,
        present: impl Fn(OperationIndex) -> ExecutionOutcome,
    ) {
        let runs = &self.known.runs;
        let after = self.through.0 + 1;
        let ends = runs
            .iter()
            .skip(1)
            .map(|next| next.first_index.min(after))
            .chain([after]);
        let matching = runs
            .iter()
            .zip(ends)
            .filter(|(run, _)| run.outcome() == remembered);
        let indexes = matching
            .flat_map(|(run, end)| run.first_index..end)
            .map(OperationIndex);
        let changed: Vec<_> = indexes
            .map(|index| (index, present(index)))
            .filter(|(_, outcome)| *outcome != remembered)
            .collect();
        for (index, outcome) in changed {
            self.record(index, outcome);
        }
    }

    pub(crate) fn known(&self) -> &ExecutionOutcomes {
        &self.known
    }

    /// Whether the outcomes have changed since the last call.
    pub(crate) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// The executed index has moved without the executor, in either direction, or not at all.
    pub(crate) fn passed(&mut self, executed: OperationIndex) {
        if executed > self.through {
            self.begin_run(self.through + 1, self.of_passed);
        }
        self.through = executed;
    }

    /// The executor has moved the executed index from `before` to `executed`.
    pub(crate) fn completed(&mut self, before: OperationIndex, executed: OperationIndex) {
        self.passed(before);
        while let Some(first) = self.ahead.first_entry().filter(|first| *first.key() <= executed) {
            let (index, outcome) = first.remove_entry();
            // An earlier operation was taken back from the executor.
            if index > self.through {
                self.extend(index - 1, ExecutionOutcome::Executed);
                self.extend(index, outcome);
            }
        }
        self.extend(executed, ExecutionOutcome::Executed);
    }

    /// The executor holds no operations. Those that it skipped after they were taken back may be executed later.
    pub(crate) fn released(&mut self) {
        self.ahead.clear();
    }

    fn extend(&mut self, through: OperationIndex, outcome: ExecutionOutcome) {
        if through > self.through {
            self.begin_run(self.through + 1, outcome);
            self.through = through;
        }
    }

    /// Replaces the outcomes from `first` on.
    fn begin_run(&mut self, first: OperationIndex, outcome: ExecutionOutcome) {
        let runs = &mut self.known.runs;
        let is_continued = |run: &OutcomeRun| run.first_index <= first.0 && run.outcome() == outcome;
        if runs.last().is_some_and(is_continued) {
            return;
        }
        runs.truncate(runs.partition_point(|run| run.first_index < first.0));
        if !runs.last().is_some_and(is_continued) {
            runs.push(OutcomeRun {
                first_index: first.0,
                outcome: outcome.into(),
            });
        }
        runs.drain(..runs.len().saturating_sub(ExecutionOutcomes::RUNS_MAX));
        self.has_changed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letters(outcomes: &ExecutionOutcomeTracker) -> String {
        let letter = |index| match outcomes.known().of(index) {
            ExecutionOutcome::Unspecified => '?',
            ExecutionOutcome::Executed => 'x',
            ExecutionOutcome::Skipped => 's',
            ExecutionOutcome::Elsewhere => '-',
            ExecutionOutcome::Parked => 'p',
            ExecutionOutcome::Dropped => 'd',
        };
        (1..=outcomes.through.0).map(letter).collect()
    }

    fn complete(outcomes: &mut ExecutionOutcomeTracker, before: u64, executed: u64, skipped: &[u64]) {
        for index in skipped {
            outcomes.record(OperationIndex(*index), ExecutionOutcome::Skipped);
        }
        outcomes.completed(OperationIndex(before), OperationIndex(executed));
    }

    fn with_parked(parked: &[u64], executed: u64) -> ExecutionOutcomeTracker {
        let mut outcomes = ExecutionOutcomeTracker::new(
            ExecutorKind::Http,
            ExecutorPlacement::Leader,
            true,
            OperationIndex(0),
            OperationIndex(0),
        );
        for index in parked {
            outcomes.record(OperationIndex(*index), ExecutionOutcome::Parked);
        }
        complete(&mut outcomes, 0, executed, &[]);
        outcomes
    }

    #[test]
    fn executed_skipped_and_passed_operations_are_told_apart() {
        let mut outcomes = ExecutionOutcomeTracker::new(
            ExecutorKind::Http,
            ExecutorPlacement::Leader,
            true,
            OperationIndex(0),
            OperationIndex(2),
        );
        complete(&mut outcomes, 2, 7, &[4, 5, 8]);
        complete(&mut outcomes, 7, 8, &[]);
        complete(&mut outcomes, 10, 11, &[]);
        assert_eq!(letters(&outcomes), "??xssxxs--x");
        assert!(outcomes.take_change());
        complete(&mut outcomes, 11, 12, &[]);
        assert!(!outcomes.take_change(), "the last run has no end");
        let skipped = [1, 3, 4, 9].map(|index| outcomes.known().is_skipped(index));
        assert_eq!(skipped, [None, Some(false), Some(true), None]);
        // A new leader's replicator goes back to the mark.
        complete(&mut outcomes, 7, 9, &[]);
        assert_eq!(letters(&outcomes), "??xssxxxx");
    }

    #[test]
    fn parked_operations_get_their_later_outcomes() {
        let mut outcomes = with_parked(&[2, 3, 4, 6], 6);
        assert_eq!(letters(&outcomes), "xpppxp");
        for (index, outcome, expected) in [
            (3, ExecutionOutcome::Dropped, "xpdpxp"),
            (2, ExecutionOutcome::Executed, "xxdpxp"),
            (6, ExecutionOutcome::Executed, "xxdpxx"),
            (4, ExecutionOutcome::Dropped, "xxddxx"),
        ] {
            outcomes.record(OperationIndex(index), outcome);
            assert_eq!(letters(&outcomes), expected);
        }
        assert_eq!(outcomes.known().runs.len(), 3);
    }

    #[test]
    fn only_operations_with_the_given_outcome_are_revised() {
        let mut outcomes = with_parked(&[2, 3, 4, 6], 6);
        outcomes.revise(ExecutionOutcome::Parked, |index| match index.0 {
            2 => ExecutionOutcome::Dropped,
            3 => ExecutionOutcome::Parked,
            _ => ExecutionOutcome::Elsewhere,
        });
        assert_eq!(letters(&outcomes), "xdp-x-");
        outcomes.revise(ExecutionOutcome::Dropped, |_| ExecutionOutcome::Parked);
        assert_eq!(letters(&outcomes), "xpp-x-");
    }

    #[test]
    fn earlier_operations_count_as_executed_only_without_an_alternative() {
        for (kind, execute_on, may_skip, expected) in [
            (ExecutorKind::Log, ExecutorPlacement::EveryNode, false, "xx-"),
            (
                ExecutorKind::StateMachine,
                ExecutorPlacement::EveryNode,
                false,
                "xxx",
            ),
            (ExecutorKind::Exec, ExecutorPlacement::EveryNode, true, "??-"),
            (ExecutorKind::Exec, ExecutorPlacement::Leader, false, "??-"),
        ] {
            let mut outcomes = ExecutionOutcomeTracker::new(
                kind,
                execute_on,
                may_skip,
                OperationIndex(0),
                OperationIndex(2),
            );
            outcomes.passed(OperationIndex(3));
            assert_eq!(letters(&outcomes), expected, "{kind:?} {execute_on:?}");
        }
    }

    #[test]
    fn compacted_operations_may_have_come_in_a_snapshot() {
        for (kind, expected) in [(ExecutorKind::Http, "??x"), (ExecutorKind::StateMachine, "xxx")] {
            let outcomes = ExecutionOutcomeTracker::new(
                kind,
                ExecutorPlacement::EveryNode,
                false,
                OperationIndex(2),
                OperationIndex(3),
            );
            assert_eq!(letters(&outcomes), expected);
        }
    }

    #[test]
    fn oldest_outcomes_become_unknown() {
        let mut outcomes = ExecutionOutcomeTracker::new(
            ExecutorKind::Http,
            ExecutorPlacement::Leader,
            true,
            OperationIndex(0),
            OperationIndex(0),
        );
        let odd: Vec<u64> = (1..2_000).step_by(2).collect();
        complete(&mut outcomes, 0, 2_000, &odd);
        assert_eq!(outcomes.known().runs.len(), ExecutionOutcomes::RUNS_MAX);
        let skipped = [1, 2, 1_999, 2_000].map(|index| outcomes.known().is_skipped(index));
        assert_eq!(skipped, [None, None, Some(true), Some(false)]);
    }
}
