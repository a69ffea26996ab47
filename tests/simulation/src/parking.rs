//! Invariants of runs in which executors park operations: none is lost, and none is reported as executed before it is.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_executors::scheduler::SchedulerTakeover;
use raftlog_model::ids::{NodeNumber, OperationIndex, Term};

use crate::violation::{InvariantResult, check_invariant};

/// Tracks the delivery of the operations of the cluster, or of one replicator if every replicator executes.
#[derive(Debug, Default)]
pub(crate) struct ParkingInvariantChecker {
    /// Operations that have reached the endpoint.
    delivered: BTreeSet<OperationIndex>,
    /// Operations that were parked or skipped, and have not reached the endpoint.
    undelivered: BTreeSet<OperationIndex>,
    /// The undelivered operations that have to stay parked once the executed index has passed them.
    must_stay_parked: BTreeSet<OperationIndex>,
    /// The undelivered operations that an executor has dropped or skipped, durably or not.
    closed: BTreeSet<OperationIndex>,
    /// Operations whose drop or skip was confirmed to the administrator or to clients, each with the term of the leader.
    confirmed: BTreeMap<OperationIndex, Option<Term>>,
}

impl ParkingInvariantChecker {
    pub(crate) fn delivered(&mut self, index: OperationIndex) {
        self.delivered.insert(index);
        self.undelivered.remove(&index);
        self.must_stay_parked.remove(&index);
    }

    pub(crate) fn parked(&mut self, index: OperationIndex) {
        if !self.delivered.contains(&index) {
            self.undelivered.insert(index);
        }
    }

    /// From now on, a parked operation may only leave the set by a delivery or a drop.
    pub(crate) fn require_parked(&mut self, index: OperationIndex) {
        if self.undelivered.contains(&index) && !self.closed.contains(&index) {
            self.must_stay_parked.insert(index);
        }
    }

    pub(crate) fn closed(&mut self, index: OperationIndex) {
        self.parked(index);
        self.must_stay_parked.remove(&index);
        self.closed.insert(index);
    }

    pub(crate) fn confirmed(&mut self, index: OperationIndex, term: Option<Term>) {
        self.confirmed.insert(index, term);
    }

    /// An executor starts after `executed` with these parked operations.
    pub(crate) fn taken_over(
        &self,
        node: NodeNumber,
        takeover: &SchedulerTakeover,
        term: Option<Term>,
        executed: OperationIndex,
    ) -> InvariantResult {
        let parked: BTreeSet<_> = takeover.parked.iter().map(|entry| entry.index).collect();
        let lost = self
            .must_stay_parked
            .range(..=executed)
            .find(|index| !parked.contains(index));
        check_invariant(lost.is_none(), "no parked operation is lost", || {
            format!(
                "replicator {node} continues after index {executed} without the parked operation {lost:?}"
            )
        })?;
        // A deposed leader may not know of a drop.
        let mut drops = self
            .confirmed
            .iter()
            .filter(|(_, of)| **of <= term)
            .map(|(index, _)| index);
        let again = drops
            .find(|index| parked.contains(index) || **index > executed && !takeover.settled.contains(index));
        check_invariant(again.is_none(), "a confirmed drop or skip is durable", || {
            format!("replicator {node} would deliver operation {again:?}, which was dropped or skipped")
        })
    }

    /// The last few operations up to `executed` that have not reached the endpoint.
    pub(crate) fn undelivered(&self, executed: OperationIndex) -> impl Iterator<Item = OperationIndex> {
        self.undelivered.range(..=executed).rev().take(8).copied()
    }
}

/// The checkers by node; that of the cluster has the number 0.
pub(crate) type ParkingCheckers = BTreeMap<NodeNumber, ParkingInvariantChecker>;
