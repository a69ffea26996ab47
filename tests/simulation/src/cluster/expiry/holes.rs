//! A member makes holes only of operations that it has executed, and beside a state machine only of those that a snapshot covers. Holes
//! that it has copied may lie anywhere.

use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::LogOperation;

use crate::cluster::SimCluster;
use crate::coverage::CoveragePoint;
use crate::expiry::{NOTHING_MISSED, check_hole};
use crate::violation::check_invariant;

const NOT_NEEDED: &str = "a member makes no hole that its executor needs";

/// The highest indexes that a replicator has had with its present directory.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ObservedHoleLimits {
    executed: OperationIndex,
    /// The end of a snapshot of its node.
    snapshot: OperationIndex,
    /// The end of a hole from another member.
    copied: OperationIndex,
}

impl ObservedHoleLimits {
    pub(in crate::cluster) fn executed(&mut self, index: OperationIndex) {
        self.executed = self.executed.max(index);
    }

    pub(in crate::cluster) fn hole_copied(&mut self, last: OperationIndex) {
        self.copied = self.copied.max(last);
    }
}

impl SimCluster {
    /// A node tells its replicator only of a snapshot that it has.
    pub(in crate::cluster) fn observe_state_snapshot(&mut self, number: NodeNumber, index: OperationIndex) {
        let now = self.pod_time(number);
        let pod = self.pod(number);
        pod.hole_limits.snapshot = pod.hole_limits.snapshot.max(index);
        let newest = pod
            .node
            .as_ref()
            .map(|process| process.node.status(now).retention.snapshot_index);
        self.record_check(check_invariant(Some(index) <= newest, NOT_NEEDED, || {
            format!("node {number} names a snapshot up to {index}, but its newest ends at {newest:?}")
        }));
    }

    /// Counts a replicator that closes its stream because its state machine has met a hole.
    pub(in crate::cluster) fn count_needed_snapshot(&mut self, number: NodeNumber) {
        let replicator = self.pods[&number]
            .replicator
            .as_ref()
            .filter(|_| self.options.state_machine);
        if replicator.is_some_and(|replicator| replicator.position().lacking_operation.is_some()) {
            self.count(CoveragePoint::StateReplacesHole);
        }
    }

    /// Checks the holes among operations from a replicator's log.
    pub(in crate::cluster) fn check_holes(&mut self, number: NodeNumber, operations: &[LogOperation]) {
        let limits = self.pods[&number].hole_limits;
        for hole in operations.iter().filter(|operation| operation.is_hole()) {
            self.count(CoveragePoint::HoleFetched);
            let mut needless = limits.executed;
            if self.options.state_machine {
                self.count(CoveragePoint::ExpiredBesideMachine);
                needless = needless.min(limits.snapshot);
            }
            let verdict = check_invariant(hole.index <= needless.max(limits.copied), NOT_NEEDED, || {
                format!("replicator {number} has {hole:?}, with {limits:?}")
            });
            let cutoffs = self.cutoffs_of(number);
            self.record_check(verdict.and(check_hole(
                hole,
                &cutoffs,
                &self.invariants.submissions,
                NOTHING_MISSED,
            )));
        }
    }
}
