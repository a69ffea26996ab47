//! The steps by which a change of the parked set becomes durable. It takes them in this order, and never goes back:
//!
//! | step | the change | these wait for it |
//! | --- | --- | --- |
//! | 1 [`ParkedOperationsSavePhase::Changed`] | is in memory. The durable executed index is held before it | |
//! | 2 [`ParkedOperationsSavePhase::Saving`] | is in the save that has begun: copies first, then the errors, then the manifest | |
//! | 3 [`ParkedOperationsSavePhase::Saved`] | is on disk | the durable executed index, the mark, the beginning of an epoch, and the proposal to the node |
//! | 4 [`ParkedOperationsDurability`] | is committed, if only the leader's replicator executes | command responses, drop and skip notifications |
//!
//! One save runs at a time, and has every change before its beginning. So no change is at a later step than an earlier change.

use raftlog_model::ids::OperationIndex;

/// How far a change has come on its way to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ParkedOperationsSavePhase {
    Changed,
    Saving,
    Saved,
}

impl ParkedOperationsSavePhase {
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

/// How far the proposals of an epoch are durable in the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum ParkedOperationsDurability {
    /// Every replicator executes for itself.
    Locally,
    /// The proposal with this number is committed.
    Proposal(u64),
    /// The set is not replicated, so a skip is durable only once the mark has passed it.
    Mark(OperationIndex),
}

/// Waits until some changes are durable.
#[derive(Debug)]
pub(super) struct ParkedOperationsDurabilityWait {
    /// The step of the last of the changes.
    pub(super) step: ParkedOperationsSavePhase,
    /// The last operation that the changes skip; 0 if they skip none.
    skips: OperationIndex,
    /// The number of the proposal that has the changes, once they are saved.
    proposal: Option<u64>,
}

impl ParkedOperationsDurabilityWait {
    pub(super) fn new(step: ParkedOperationsSavePhase, skips: OperationIndex) -> Self {
        Self {
            step,
            skips,
            proposal: None,
        }
    }

    /// `proposed` is the number of the last proposal. Call this after every save, so that it waits for no later proposal than necessary.
    pub(super) fn is_over(&mut self, proposed: u64, durable: ParkedOperationsDurability) -> bool {
        if self.step != ParkedOperationsSavePhase::Saved {
            return false;
        }
        let proposal = *self.proposal.get_or_insert(proposed);
        match durable {
            ParkedOperationsDurability::Locally => true,
            ParkedOperationsDurability::Proposal(committed) => proposal <= committed,
            ParkedOperationsDurability::Mark(mark) => self.skips <= mark,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_during_a_save_waits_for_the_next_save_and_for_its_proposal() {
        let mut wait =
            ParkedOperationsDurabilityWait::new(ParkedOperationsSavePhase::Changed, OperationIndex(0));
        for step in [
            ParkedOperationsSavePhase::Saved,
            ParkedOperationsSavePhase::Saving,
        ] {
            wait.step.reach(step);
            assert!(!wait.is_over(1, ParkedOperationsDurability::Locally));
        }
        wait.step.reach(ParkedOperationsSavePhase::Saved);
        assert!(!wait.is_over(2, ParkedOperationsDurability::Proposal(1)));
        wait.step.reach(ParkedOperationsSavePhase::Saving);
        assert!(wait.is_over(3, ParkedOperationsDurability::Proposal(2)));
    }
}
