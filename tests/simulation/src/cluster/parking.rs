//! An executor that parks, retries, drops and skips operations at random. Which operations a real executor parks, and in which order it
//! retries them, is the subject of the scheduler's own simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raftlog_executors::scheduler::{
    DeliveryProgressReport, ExecutorAdminCommand, ExecutorCommandId, ExecutorCommandRejection,
    ParkedOperationSelection, ParkedRetryStatus, ParkedState, SchedulerParkingChange, SchedulerTakeover,
};
use raftlog_executors::{ExecutorEvent, ExecutorRequest, ExecutorSnapshotState};
use raftlog_model::ids::{NodeNumber, OperationIndex, Term};
use raftlog_replicate_log::{ExecutorSnapshotDescriptor, FromReplicator, LogOperation, SnapshotChunk};
use raftlog_replicator::core::{
    OutgoingExecutorSnapshot, ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStreamId,
};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::parking::ParkingInvariantChecker;
use crate::violation::check_invariant;

/// An executor parks no more than this many operations.
const PARKED_MAX: usize = 24;
/// Maximum size of a chunk of a snapshot.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// An executor, from its takeover until it is revoked or killed.
#[derive(Debug, Default)]
pub(crate) struct SimParkingExecutor {
    /// Identifies its timer.
    number: u64,
    term: Option<Term>,
    parked: BTreeSet<OperationIndex>,
    /// Operations that the executor ignores when it gets them again: all that were parked, dropped or skipped.
    passed: BTreeSet<OperationIndex>,
    may_park: bool,
    is_loading: bool,
    /// The operation that each command has dropped.
    drops: BTreeMap<ExecutorCommandId, OperationIndex>,
}

impl SimParkingExecutor {
    pub(super) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }
}

/// The real executors deliver neither holes nor the server's own operations.
fn is_passed_over(operation: &LogOperation) -> bool {
    operation.is_hole() || operation.subject().starts_with('$')
}

impl SimCluster {
    fn parking_checker(&mut self, number: NodeNumber) -> &mut ParkingInvariantChecker {
        let owner = if self.options.execute_on_leader { 0 } else { number };
        self.parking_checkers.entry(owner).or_default()
    }

    fn notify_replicator(&mut self, number: NodeNumber, event: ReplicatorCoreEvent) {
        if let Some(replicator) = &mut self.pod(number).replicator {
            replicator.handle(event);
        }
    }

    pub(super) fn report_changes(&mut self, number: NodeNumber, changes: Vec<SchedulerParkingChange>) {
        if !changes.is_empty() {
            let report = DeliveryProgressReport {
                changes,
                ..DeliveryProgressReport::default()
            };
            self.notify_replicator(
                number,
                ReplicatorCoreEvent::Executor(ExecutorEvent::Report(report)),
            );
        }
    }

    /// Carries out an effect of the replicator that concerns parked operations.
    pub(super) fn handle_parking_effect(&mut self, number: NodeNumber, effect: ReplicatorCoreEffect) {
        match effect {
            ReplicatorCoreEffect::Executor(ExecutorRequest::TakeOver {
                takeover,
                leader_term,
            }) => self.take_over(number, takeover, leader_term),
            ReplicatorCoreEffect::Executor(ExecutorRequest::MayPark(may_park)) => {
                if let Some(turn) = &mut self.pod(number).parking_executor {
                    turn.may_park = may_park;
                }
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::Loaded(operations)) => {
                self.retry(number, operations);
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::Command { id, command }) => {
                self.apply_command(number, id, &command);
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::Decided(decided)) => {
                if let Some(term) = self.pod(number).parking_executor.as_ref().map(|turn| turn.term) {
                    for (index, _) in decided {
                        self.parking_checker(number).confirmed(index, term);
                    }
                }
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::CommandResult(id, result)) => {
                let dropped = self
                    .pod(number)
                    .parking_executor
                    .as_mut()
                    .and_then(|turn| Some((turn.drops.remove(&id)?, turn.term)));
                if let (Some((index, term)), Ok(_)) = (dropped, result) {
                    self.count(CoveragePoint::DropConfirmed);
                    self.parking_checker(number).confirmed(index, term);
                }
            }
            other => unreachable!("{other:?} does not concern parked operations"),
        }
    }

    fn take_over(&mut self, number: NodeNumber, takeover: SchedulerTakeover, term: Option<Term>) {
        let Some(replicator) = &self.pods[&number].replicator else {
            return;
        };
        let executed = replicator.progress().executed_index;
        let verdict = self
            .parking_checker(number)
            .taken_over(number, &takeover, term, executed);
        self.record_check(verdict);
        let parked: BTreeSet<_> = takeover.parked.iter().map(|entry| entry.index).collect();
        if !parked.is_empty() {
            self.count(CoveragePoint::ParkedTakenOver);
        }
        self.pod(number).parking_executor = Some(SimParkingExecutor {
            number: self.events,
            term,
            passed: parked.iter().copied().chain(takeover.settled).collect(),
            parked,
            may_park: takeover.may_park,
            ..SimParkingExecutor::default()
        });
        self.process_parked_soon(number, self.events);
    }

    fn process_parked_soon(&mut self, number: NodeNumber, turn: u64) {
        let at = self.soon(Duration::from_secs(if self.has_healed() { 1 } else { 8 }));
        let target = SimEventTarget::Replicator(number, Some(self.pods[&number].replicator_incarnation));
        self.event_queue.add(at, target, SimEvent::ProcessParked(turn));
    }

    /// Retries a few parked operations, or lets an administrator drop one.
    pub(super) fn process_parked(&mut self, number: NodeNumber, turn_number: u64) {
        let drops = self.one_in(4);
        let id = ExecutorCommandId(self.events);
        let turn = self
            .pods
            .get_mut(&number)
            .and_then(|pod| pod.parking_executor.as_mut());
        let Some(turn) = turn.filter(|turn| turn.number == turn_number) else {
            return;
        };
        let mut chosen = turn
            .parked
            .iter()
            .copied()
            .sample(&mut self.random, if drops { 1 } else { 4 });
        chosen.sort_unstable();
        if drops && !chosen.is_empty() {
            self.notify_replicator(
                number,
                ReplicatorCoreEvent::Executor(ExecutorEvent::Command(
                    id,
                    ExecutorAdminCommand::Drop(ParkedOperationSelection::Indexes(chosen)),
                )),
            );
        } else if !chosen.is_empty() && !std::mem::replace(&mut turn.is_loading, true) {
            self.notify_replicator(
                number,
                ReplicatorCoreEvent::Executor(ExecutorEvent::LoadParked(chosen)),
            );
        }
        self.process_parked_soon(number, turn_number);
    }

    fn apply_command(&mut self, number: NodeNumber, id: ExecutorCommandId, command: &ExecutorAdminCommand) {
        let (ExecutorAdminCommand::Drop(ParkedOperationSelection::Indexes(indexes)), Some(turn)) =
            (command, &mut self.pod(number).parking_executor)
        else {
            return;
        };
        let index = indexes[0];
        let mut report = DeliveryProgressReport::default();
        if turn.parked.remove(&index) {
            turn.drops.insert(id, index);
            self.parking_checker(number).closed(index);
            report.changes.push(SchedulerParkingChange::Dropped(index));
            report.responses.push((id, Ok(1)));
        } else {
            report
                .responses
                .push((id, Err(ExecutorCommandRejection::NotParked(index))));
        }
        self.notify_replicator(
            number,
            ReplicatorCoreEvent::Executor(ExecutorEvent::Report(report)),
        );
    }

    fn retry(&mut self, number: NodeNumber, operations: Vec<LogOperation>) {
        let mut changes = Vec::new();
        for operation in operations {
            let index = operation.index;
            let verdict = self.invariants.acknowledged(&operation.data, index);
            self.record_check(verdict);
            self.check_attributes(&operation);
            let succeeds = self.has_healed() || self.one_in(3);
            let status = self.any_status();
            let Some(turn) = self
                .pod(number)
                .parking_executor
                .as_mut()
                .filter(|turn| turn.parked.contains(&index))
            else {
                continue;
            };
            if succeeds {
                turn.parked.remove(&index);
                self.parking_checker(number).delivered(index);
                self.count(CoveragePoint::ParkedDelivered);
                changes.push(SchedulerParkingChange::Executed(index));
            } else {
                changes.push(SchedulerParkingChange::Status { index, status });
            }
        }
        if let Some(turn) = &mut self.pod(number).parking_executor {
            turn.is_loading = false;
        }
        self.report_changes(number, changes);
    }

    fn any_status(&mut self) -> ParkedRetryStatus {
        let states = [ParkedState::Waiting, ParkedState::Retrying, ParkedState::GivenUp];
        ParkedRetryStatus {
            state: states.choose(&mut self.random).copied().unwrap_or_default(),
            attempts: 1,
            error: "rejected".to_owned(),
        }
    }

    /// Delivers, parks or skips an operation of a run.
    pub(super) fn decide(
        &mut self,
        number: NodeNumber,
        operation: &LogOperation,
    ) -> Option<SchedulerParkingChange> {
        if !self.options.parks
            || is_passed_over(operation)
            || self.pods[&number]
                .parking_executor
                .as_ref()?
                .passed
                .contains(&operation.index)
        {
            return None;
        }
        let index = operation.index;
        let fails = !self.has_healed() && self.one_in(6);
        if fails && self.one_in(20) {
            self.parking_checker(number).closed(index);
            return Some(SchedulerParkingChange::Skipped(index));
        }
        let parked = if fails { self.park(number, operation) } else { None };
        if parked.is_none() {
            self.parking_checker(number).delivered(index);
        }
        parked
    }

    /// Sometimes parks an operation that the executed index has not reached.
    pub(super) fn park_ahead(&mut self, number: NodeNumber) -> Option<SchedulerParkingChange> {
        if !self.options.parks || self.has_healed() || !self.one_in(4) {
            return None;
        }
        let (operation, _) = self.pods[&number].executing.back()?.clone();
        if is_passed_over(&operation) {
            return None;
        }
        self.park(number, &operation)
    }

    fn park(&mut self, number: NodeNumber, operation: &LogOperation) -> Option<SchedulerParkingChange> {
        let index = operation.index;
        let status = self.any_status();
        let turn = self.pod(number).parking_executor.as_mut()?;
        if !turn.may_park || turn.parked.len() >= PARKED_MAX || !turn.passed.insert(index) {
            return None;
        }
        turn.parked.insert(index);
        self.count(CoveragePoint::Parked);
        self.parking_checker(number).parked(index);
        if self.options.execute_on_leader {
            self.parking_checker(number).require_parked(index);
        }
        let operation = operation.clone();
        Some(SchedulerParkingChange::Parked { operation, status })
    }

    /// Checks what a replicator would tell clients, after it has reported progress.
    pub(super) fn check_parked(&mut self, number: NodeNumber) {
        let pod = &self.pods[&number];
        let (Some(replicator), true) = (&pod.replicator, self.options.parks) else {
            return;
        };
        let progress = replicator.progress();
        let owner = if self.options.execute_on_leader { 0 } else { number };
        let book = self.parking_checkers.entry(owner).or_default();
        // A replicator that executes for itself may lose what is not durable, and skip it with a snapshot.
        for &index in pod
            .parking_executor
            .iter()
            .flat_map(|turn| turn.parked.range(..=progress.durable_executed_index))
        {
            book.require_parked(index);
        }
        let wrong = book
            .undelivered(progress.executed_index)
            .find(|&index| replicator.parking().cause(index).is_none());
        self.record_check(check_invariant(wrong.is_none(), "only executed operations are reported as executed", || {
            format!("replicator {number} reports operation {wrong:?} as executed, but it was parked, dropped or skipped")
        }));
    }

    pub(super) fn copies_missing(&mut self, number: NodeNumber, last: OperationIndex) {
        let what = format!("replicator {number} executes without a copy of the parked operation {last}");
        self.record_check(violation("no parked operation is lost", what));
    }

    /// Sends a snapshot of an executor without state, in several chunks if it has parked operations.
    pub(super) fn send_executor_snapshot(
        &mut self,
        number: NodeNumber,
        stream: ReplicatorStreamId,
        snapshot: OutgoingExecutorSnapshot,
    ) {
        let (mut state, chunk_bytes) = match snapshot.state {
            ExecutorSnapshotState::Whole(state) => (state, usize::MAX),
            ExecutorSnapshotState::Parked { head, file, bytes } => {
                self.count(CoveragePoint::ParkedInSnapshot);
                let file = self.pods[&number]
                    .replicator_disk
                    .content
                    .content(file)
                    .unwrap_or_default();
                let copies = file.get(..usize::try_from(bytes).expect("the file is in memory"));
                let state = Bytes::from([&head[..], copies.expect("the file has the copies")].concat());
                let chunk_bytes = self.random.random_range(state.len() / 4..state.len());
                (state, chunk_bytes.min(CHUNK_BYTES_MAX))
            }
            ExecutorSnapshotState::Copied { .. } => unreachable!("the executor has no state"),
        };
        let mut offset = 0;
        let mut description = Some(ExecutorSnapshotDescriptor {
            position: snapshot.position,
            size: state.len() as u64,
        });
        while !state.is_empty() {
            let data = state.split_to(chunk_bytes.min(state.len()));
            let next = offset + data.len() as u64;
            let chunk = SnapshotChunk {
                id: snapshot.id,
                snapshot: description.take(),
                offset,
                data,
            };
            self.send_to_node(number, stream, FromReplicator::Snapshot(chunk));
            offset = next;
        }
    }
}
