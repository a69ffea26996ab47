//! The steps by which a change of the parked set becomes durable. It takes them in this order, and never goes back:
//!
//! | step | the change | these wait for it |
//! | --- | --- | --- |
//! | 1 [`Step::Changed`] | is in memory. The durable executed index is held before it | |
//! | 2 [`Step::Saving`] | is in the save that has begun: copies first, then the errors, then the manifest | |
//! | 3 [`Step::Saved`] | is on disk | the durable executed index, the mark, the beginning of an epoch, and the report to the node |
//! | 4 [`Durable`] | is committed, if only the leader's replicator executes | answers to commands, and the news of a drop or a skip |
//!
//! One save runs at a time, and has every change before its beginning. So no change is at a later step than an earlier change.

use raftlog_raft::ids::OperationIndex;

/// How far a change has come on its way to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Changed,
    Saving,
    Saved,
}

impl Step {
    /// A save has begun or ended, which takes the changes at the step before `next` to that step.
    pub(super) fn reach(&mut self, next: Self) {
        if matches!(
            (*self, next),
            (Self::Changed, Self::Saving) | (Self::Saving, Self::Saved)
        ) {
            *self = next;
        }
    }
}

/// How far the reports of an epoch are durable in the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Durable {
    /// Every replicator executes for itself.
    Locally,
    /// The report of this version is committed.
    Version(u64),
    /// The set is not replicated, so a skip is durable only once the mark has passed it.
    Mark(OperationIndex),
}

/// Waits until some changes are durable.
#[derive(Debug)]
pub(super) struct Wait {
    /// The step of the last of the changes.
    pub(super) step: Step,
    /// The last operation that the changes skip; 0 if they skip none.
    skips: OperationIndex,
    /// The version of the report that has the changes, once they are saved.
    version: Option<u64>,
}

impl Wait {
    pub(super) fn new(step: Step, skips: OperationIndex) -> Self {
        Self {
            step,
            skips,
            version: None,
        }
    }

    /// `reported` is the version of the last report. Call this after every save, so that it waits for no later report than necessary.
    pub(super) fn is_over(&mut self, reported: u64, durable: Durable) -> bool {
        if self.step != Step::Saved {
            return false;
        }
        let version = *self.version.get_or_insert(reported);
        match durable {
            Durable::Locally => true,
            Durable::Version(confirmed) => version <= confirmed,
            Durable::Mark(mark) => self.skips <= mark,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_during_a_save_waits_for_the_next_save_and_for_its_report() {
        let mut wait = Wait::new(Step::Changed, OperationIndex(0));
        for step in [Step::Saved, Step::Saving] {
            wait.step.reach(step);
            assert!(!wait.is_over(1, Durable::Locally));
        }
        wait.step.reach(Step::Saved);
        assert!(!wait.is_over(2, Durable::Version(1)));
        wait.step.reach(Step::Saving);
        assert!(wait.is_over(3, Durable::Version(2)));
    }
}
