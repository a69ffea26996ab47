//! The connection between the driver in a replicator and its state machine, in runs with the executor `state-machine`.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use raftlog_executors::{ExecutorEvent, ExecutorRequest, ExecutorSnapshotState, SnapshotToRestore};
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_proto::v1::ExecutorStatus;
use raftlog_replicate_log::{
    ExecutorQueryRejection, ExecutorSnapshotDescriptor, FromReplicator, LogOperation, QueryRejectionKind,
    SnapshotChunk,
};
use raftlog_replicator::core::{
    OutgoingExecutorSnapshot, ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStreamId,
};
use rand::RngExt;

use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget, SimStateMachineEvent};
use crate::invariants::ObservedRegisterRead;
use crate::machine::{REGISTERS, RegisterMachineState, SimSnapshotRestore, SimStateMachineConnection};
use crate::violation::check_invariant;

impl SimCluster {
    /// Schedules a connection from the driver to the state machine.
    pub(super) fn attach_soon(&mut self, number: NodeNumber, max: Duration) {
        if self.options.state_machine {
            self.schedule_step(number, max, SimStateMachineEvent::Attach);
        }
    }

    fn schedule_step(&mut self, number: NodeNumber, max: Duration, step: SimStateMachineEvent) {
        let at = self.soon(max).max(self.pods[&number].machine.down_until);
        let pod = &self.pods[&number];
        let target = SimEventTarget::Replicator(number, Some(pod.replicator_incarnation));
        self.event_queue
            .add(at, target, SimEvent::Machine(pod.machine.epoch, step));
    }

    pub(super) fn handle_machine_step(&mut self, number: NodeNumber, epoch: u64, step: SimStateMachineEvent) {
        if epoch != self.pods[&number].machine.epoch {
            return;
        }
        match step {
            SimStateMachineEvent::Attach => self.attach(number),
            SimStateMachineEvent::Apply(through) => self.apply_through(number, through),
            SimStateMachineEvent::BeginCopy => self.begin_copy_when_due(number),
            SimStateMachineEvent::EndCopy => self.end_copy(number),
            SimStateMachineEvent::TakePiece => self.take_piece(number),
            SimStateMachineEvent::EndRestore => self.end_restore(number),
            SimStateMachineEvent::Outputs(after) => self.respond_with_outputs(number, after),
        }
    }

    fn attach(&mut self, number: NodeNumber) {
        let pod = self.pod(number);
        let (SimStateMachineConnection::Disconnected, Some(replicator)) =
            (&pod.machine.link, &mut pod.replicator)
        else {
            return;
        };
        // The driver has to know the cluster ID first.
        if replicator.position().cluster_id.is_none() {
            return self.attach_soon(number, Duration::from_millis(500));
        }
        pod.machine.link = SimStateMachineConnection::Attached;
        let applied = pod.machine.state.applied;
        let cluster = pod.machine.cluster;
        replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorAttached {
            applied,
            cluster,
        }));
        self.report_deadline(number);
        self.report_outputs(number);
        self.count(CoveragePoint::MachineAttached);
        self.trace_line(|| format!("state machine {number} attaches at index {applied}"));
        self.send_executor_status(number);
    }

    /// The driver tells the node whether its executor is connected.
    pub(super) fn send_executor_status(&mut self, number: NodeNumber) {
        let pod = &self.pods[&number];
        let is_attached = matches!(pod.machine.link, SimStateMachineConnection::Attached);
        let status = ExecutorStatus {
            connected: is_attached || !self.options.state_machine,
            kind: self.options.executor().name().into(),
            ..ExecutorStatus::default()
        };
        if let Some(stream) = pod.stream.id {
            self.send_to_node(number, stream, FromReplicator::Executor(status.into()));
        }
    }

    /// Ends the connection. The state machine may still apply some operations that were sent, without a response. If `notifies`, the
    /// replicator receives an event.
    pub(super) fn detach_machine(&mut self, number: NodeNumber, notifies: bool) {
        let pending = self.pods[&number].executing.len();
        let done = self.random.random_range(0..=pending);
        self.apply_operations(number, done);
        let is_stored = self.one_in(2);
        let pod = self.pod(number);
        pod.executing.clear();
        pod.machine.epoch += 1;
        pod.machine.copy_requested = None;
        pod.machine.copying = None;
        let event = match std::mem::take(&mut pod.machine.link) {
            SimStateMachineConnection::Disconnected => None,
            SimStateMachineConnection::Attached => {
                Some(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorDetached))
            }
            SimStateMachineConnection::Restoring(restoring) => {
                let restore = restoring.restore;
                if restoring.is_complete() && is_stored {
                    self.restore(number, &restoring);
                }
                let result = Err(anyhow::anyhow!("the connection ended"));
                Some(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
                    restore,
                    result,
                }))
            }
        };
        if let (Some(event), Some(replicator), true) = (event, &mut self.pod(number).replicator, notifies) {
            replicator.handle(event);
            self.send_executor_status(number);
        }
    }

    /// Kills the state machine, which may lose its state.
    pub(super) fn kill_machine(&mut self, number: NodeNumber, loses_state: bool) {
        if !self.options.state_machine {
            return;
        }
        self.count(CoveragePoint::MachineKilled);
        self.detach_machine(number, true);
        let downtime_max = Duration::from_secs([1, 10, 60][self.random.random_range(0..3)]);
        let down_until = self.soon(downtime_max);
        let pod = self.pod(number);
        pod.machine.down_until = down_until;
        if loses_state {
            pod.machine.state = RegisterMachineState::default();
            pod.machine.cluster = None;
            self.count(CoveragePoint::MachineWiped);
        }
        self.settle(number);
        self.attach_soon(number, Duration::from_millis(100));
    }

    /// Sends operations to the state machine, which applies them after up to `latency`.
    pub(super) fn send_to_machine(&mut self, number: NodeNumber, last: OperationIndex, latency: Duration) {
        self.schedule_step(number, latency, SimStateMachineEvent::Apply(last));
    }

    /// Applies operations and reports them to the replicator. A requested copy starts exactly at its index.
    fn apply_through(&mut self, number: NodeNumber, through: OperationIndex) {
        let requested = self.pods[&number].machine.copy_requested;
        if let Some(at) = requested.filter(|at| *at < through) {
            self.apply_and_report(number, at);
            self.begin_copy_when_due(number);
        }
        self.apply_and_report(number, through);
        self.begin_copy_when_due(number);
    }

    fn apply_and_report(&mut self, number: NodeNumber, through: OperationIndex) {
        let executing = &self.pods[&number].executing;
        let done = executing.partition_point(|(operation, _)| operation.index <= through);
        self.apply_operations(number, done);
        if let (1.., Some(replicator)) = (done, &mut self.pod(number).replicator) {
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed { through }));
            self.report_deadline(number);
            self.report_outputs(number);
        }
    }

    fn apply_operations(&mut self, number: NodeNumber, count: usize) {
        let pod = self.pod(number);
        let operations: Vec<_> = pod.executing.drain(..count).collect();
        let cluster = pod.replicator.as_ref().and_then(|it| it.position().cluster_id);
        for (operation, _) in operations {
            self.count(CoveragePoint::Applied);
            let machine = &mut self.pod(number).machine;
            let before = machine.state.applied;
            machine.cluster = machine.cluster.or(cluster);
            let attributes = operation.attributes.as_ref();
            let time = attributes.map(|attributes| attributes.time);
            let is_output = attributes.is_some_and(|attributes| attributes.submitter.is_state_machine());
            machine.state.apply(
                operation.index,
                &operation.data,
                time.unwrap_or_default(),
                is_output,
            );
            let state = machine.state.clone();
            let verdict = self
                .invariants
                .applied(number, before, operation.index, &operation.data)
                .and_then(|()| self.invariants.has_state(number, &state));
            self.record_check(verdict);
            if self.invariants.becomes_tick(operation.index) {
                self.check_tick(&operation);
            } else {
                self.check_attributes(&operation);
            }
        }
    }

    /// The tick in the place of one of the server's own operations keeps its time, and its place in its submission.
    fn check_tick(&mut self, tick: &LogOperation) {
        self.count(CoveragePoint::ReplacedByTick);
        let log = &self.invariants.submissions;
        let is_tick = tick.subject() == "$tick"
            && tick.attributes.as_ref().map(|attributes| attributes.time) == Some(log.time_of(tick.index))
            && tick.ends_submission() != log.continues(tick.index);
        self.record_check(check_invariant(
            is_tick,
            "a state machine gets ticks for the server's operations",
            || format!("a state machine applies {tick:?}"),
        ));
    }

    /// Requests a copy of the state after all operations that were sent.
    pub(super) fn copy_state(&mut self, number: NodeNumber) {
        let pod = self.pod(number);
        let sent = pod
            .executing
            .back()
            .map_or(pod.machine.state.applied, |(last, _)| last.index);
        pod.machine.copy_requested = Some(sent);
        self.schedule_step(number, Duration::from_millis(5), SimStateMachineEvent::BeginCopy);
    }

    fn begin_copy_when_due(&mut self, number: NodeNumber) {
        let pod = self.pod(number);
        let state = &pod.machine.state;
        let (Some(at), Some(replicator)) = (pod.machine.copy_requested, &mut pod.replicator) else {
            return;
        };
        // Applied operations are reported at the same time.
        if state.applied == at {
            pod.machine.copying = Some(state.encode());
            pod.machine.copy_requested = None;
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::CopyBegun));
            self.schedule_step(number, Duration::from_millis(300), SimStateMachineEvent::EndCopy);
        }
    }

    fn end_copy(&mut self, number: NodeNumber) {
        let fails = self.one_in(8);
        let pod = self.pod(number);
        let (Some(copy), Some(replicator)) = (pod.machine.copying.take(), &mut pod.replicator) else {
            return;
        };
        if fails {
            return replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied {
                bytes: None,
            }));
        }
        let bytes = Some(copy.len() as u64);
        pod.machine.spool = copy;
        replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied { bytes }));
        self.count(CoveragePoint::Copied);
    }

    /// Sends the copy to the node in two pieces.
    pub(super) fn send_state_copy(
        &mut self,
        number: NodeNumber,
        stream: ReplicatorStreamId,
        snapshot: &OutgoingExecutorSnapshot,
    ) {
        let ExecutorSnapshotState::Copied { header, bytes } = &snapshot.state else {
            unreachable!("the executor has a state")
        };
        let mut state = BytesMut::from(&header[..]);
        state.put(self.pods[&number].machine.spool.clone());
        assert_eq!(state.len() as u64, *bytes, "the copy has the reported size");
        let mut state = state.freeze();
        let second = state.split_off(self.random.random_range(1..state.len()));
        let of = ExecutorSnapshotDescriptor {
            position: snapshot.position,
            size: *bytes,
        };
        let first_bytes = state.len() as u64;
        for (snapshot_of, offset, data) in [(Some(of), 0, state), (None, first_bytes, second)] {
            let chunk = SnapshotChunk {
                id: snapshot.id,
                snapshot: snapshot_of,
                offset,
                data,
            };
            self.send_to_node(number, stream, FromReplicator::Snapshot(chunk));
        }
    }

    /// Carries out an effect of the replicator that concerns the state machine, except for operations.
    pub(super) fn handle_machine_effect(&mut self, number: NodeNumber, effect: ReplicatorCoreEffect) {
        match effect {
            ReplicatorCoreEffect::Executor(ExecutorRequest::Reattach) => {
                self.detach_machine(number, true);
                self.attach_soon(number, Duration::from_millis(100));
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::RefuseExecutor(why)) => {
                let what = format!("replicator {number} rejects its state machine: {why}");
                self.record_check(violation("replicator accepts its state machine", what));
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::CopyState) => self.copy_state(number),
            ReplicatorCoreEffect::Executor(ExecutorRequest::FetchOutputs { after }) => {
                // A slow response may coincide with a crash, another request or another leader.
                let takes = Duration::from_millis(if self.one_in(20) { 1_000 } else { 5 });
                self.schedule_step(number, takes, SimStateMachineEvent::Outputs(after));
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreBegin(SnapshotToRestore {
                id: restore,
                position,
                cluster,
                bytes,
            })) => {
                self.detach_machine(number, true);
                self.pod(number).machine.link = SimStateMachineConnection::Restoring(SimSnapshotRestore {
                    restore,
                    index: position.index,
                    cluster,
                    bytes,
                    pieces: VecDeque::new(),
                    taken: Vec::new(),
                });
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreChunk(data)) => {
                self.send_piece(number, data);
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreAbort(restore)) => {
                self.abort_restore(number, restore);
            }
            _ => {}
        }
    }

    fn send_piece(&mut self, number: NodeNumber, data: Bytes) {
        if let SimStateMachineConnection::Restoring(restoring) = &mut self.pod(number).machine.link {
            restoring.pieces.push_back(data);
            self.schedule_step(number, Duration::from_millis(20), SimStateMachineEvent::TakePiece);
        }
    }

    fn take_piece(&mut self, number: NodeNumber) {
        let pod = self.pod(number);
        let (SimStateMachineConnection::Restoring(restoring), Some(replicator)) =
            (&mut pod.machine.link, &mut pod.replicator)
        else {
            return;
        };
        let Some(piece) = restoring.pieces.pop_front() else {
            return;
        };
        restoring.taken.extend_from_slice(&piece);
        replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::RestoreTaken {
            restore: restoring.restore,
            bytes: piece.len(),
        }));
        if restoring.is_complete() {
            self.schedule_step(number, Duration::from_secs(2), SimStateMachineEvent::EndRestore);
        }
    }

    /// Replaces the state with a snapshot, reports this to the replicator, and connects again.
    fn end_restore(&mut self, number: NodeNumber) {
        let link = std::mem::take(&mut self.pod(number).machine.link);
        let SimStateMachineConnection::Restoring(restoring) = link else {
            return;
        };
        let restore = restoring.restore;
        self.restore(number, &restoring);
        let pod = self.pod(number);
        pod.machine.epoch += 1;
        if let Some(replicator) = &mut pod.replicator {
            let result = Ok(());
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
                restore,
                result,
            }));
        }
        self.count(CoveragePoint::MachineRestored);
        self.attach_soon(number, Duration::from_millis(100));
    }

    fn restore(&mut self, number: NodeNumber, restoring: &SimSnapshotRestore) {
        let Some(state) =
            RegisterMachineState::decode(&restoring.taken).filter(|state| state.applied == restoring.index)
        else {
            let what = format!(
                "state machine {number} received a snapshot that is not its state at index {}",
                restoring.index
            );
            return self.record_check(violation("a snapshot is the state at its index", what));
        };
        let verdict = self.invariants.has_state(number, &state);
        self.record_check(verdict);
        self.trace_line(|| {
            format!(
                "state machine {number} restores its state at index {}",
                state.applied
            )
        });
        let machine = &mut self.pod(number).machine;
        machine.state = state;
        machine.cluster = restoring.cluster;
    }

    fn abort_restore(&mut self, number: NodeNumber, restore: u64) {
        let link = &self.pods[&number].machine.link;
        if matches!(link, SimStateMachineConnection::Restoring(restoring) if restoring.restore == restore) {
            self.detach_machine(number, false);
            self.count(CoveragePoint::MachineRestoreAborted);
            self.attach_soon(number, Duration::from_millis(100));
        }
    }

    /// Reads a register. The result must be the last write among the applied operations.
    pub(super) fn query_machine(
        &mut self,
        number: NodeNumber,
        executed: OperationIndex,
    ) -> Result<Bytes, ExecutorQueryRejection> {
        let register = self.random.random_range(0..REGISTERS);
        let machine = &self.pods[&number].machine;
        if !matches!(machine.link, SimStateMachineConnection::Attached) {
            return Err(ExecutorQueryRejection {
                why: QueryRejectionKind::Busy,
                message: "the state machine is not connected".to_owned(),
            });
        }
        let applied = machine.state.applied;
        let value = machine.state.register(register);
        let verdict = self.invariants.queried_machine(
            number,
            executed,
            applied,
            ObservedRegisterRead { register, value },
        );
        self.record_check(verdict);
        self.count(CoveragePoint::MachineQueried);
        Ok(Bytes::copy_from_slice(&value.0.to_le_bytes()))
    }
}
