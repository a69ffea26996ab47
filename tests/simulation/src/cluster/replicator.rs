//! Delivers events to replicators, and carries out their effects.

use std::time::Duration;

use bytes::Bytes;
use raftlog_core::ReplicatorStreamEvent;
use raftlog_executors::scheduler::SchedulerParkingChange;
use raftlog_executors::{ExecutorDiagnosticEvent, ExecutorEvent, ExecutorOperationBatch, ExecutorRequest};
use raftlog_history::{ErasureChunkSearch, LogStorageNotice, OperationFetchError};
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::proposal::Proposer;
use raftlog_replicate_log::{
    FromReplicator, LeadershipUpdate, LogOperation, OperationPosition, ToReplicator,
};
use raftlog_replicator::core::{
    NodeStreamRejection, OperationFetchId, ReadIndexId, ReplicatorCoreEffect, ReplicatorCoreEvent,
    ReplicatorNotice, ReplicatorStreamId,
};
use raftlog_storage::{DiskIoOp, DiskOpId};
use rand::RngExt;

use super::consumers::FIRST_FETCH;
use super::copies::COPY_FETCHES_AFTER;
use super::processes::PodProcessKind;
use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::disk::{SimDiskCompletion, is_chunk};
use crate::event::{SimEvent, SimEventTarget};
use crate::leader_execution::ObservedExecutionProgress;
use crate::violation::malformed_message;

impl SimCluster {
    /// Polls the cores that work in the epochs of consumers.
    fn serve_epoch(&mut self, number: NodeNumber) {
        self.serve_consumers(number);
        self.serve_expiry(number);
        self.serve_schedules(number);
    }

    pub(super) fn handle_replicator_event(&mut self, number: NodeNumber, event: SimEvent) {
        if matches!(event, SimEvent::Start) {
            return self.start_replicator(number);
        }
        let Some(replicator) = &mut self.pod(number).replicator else {
            return;
        };
        match event {
            SimEvent::Disk => self.replicator_disk_done(number),
            SimEvent::StreamMessage => self.deliver_node_message(number),
            SimEvent::Executed(through) => self.execution_done(number, through),
            SimEvent::Machine(epoch, step) => self.handle_machine_step(number, epoch, step),
            SimEvent::ExecutionRevoked => self.execution_revoked(number),
            SimEvent::ProcessParked(turn) => self.process_parked(number, turn),
            SimEvent::ConsumersFound(result) => self.consumers_found(number, &result.0, result.1),
            SimEvent::Compress(work) => replicator.handle(ReplicatorCoreEvent::Compressed(work.run())),
            SimEvent::Search(search) => replicator.handle(ReplicatorCoreEvent::Searched(search.by_range())),
            SimEvent::ExpiryFound(result) => self.expiry_found(number, *result),
            SimEvent::SchedulesFound(id, result) => self.schedules_found(number, id, *result),
            SimEvent::Wake => replicator.handle(ReplicatorCoreEvent::Wake),
            SimEvent::Read(id) => replicator.handle(ReplicatorCoreEvent::ReadIndex { id: ReadIndexId(id) }),
            _ => {}
        }
        self.settle(number);
    }

    fn replicator_disk_done(&mut self, number: NodeNumber) {
        self.search_next_write(number, PodProcessKind::Replicator);
        let now = self.now;
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        match pod.replicator_disk.complete(now, &mut self.random) {
            SimDiskCompletion::Done(id, result) => {
                if let Some(replicator) = &mut pod.replicator {
                    replicator.handle(ReplicatorCoreEvent::Disk(id, result));
                }
            }
            SimDiskCompletion::Later(at) => {
                let target = SimEventTarget::Replicator(number, Some(pod.replicator_incarnation));
                self.event_queue.add(at, target, SimEvent::Disk);
            }
            SimDiskCompletion::Nothing => {}
        }
    }

    /// Delivers the next message of the node. Flow control keeps it in the stream while the replicator takes
    /// none.
    fn deliver_node_message(&mut self, number: NodeNumber) {
        let again = self.now + Duration::from_millis(20);
        let pod = self.pod(number);
        let (Some(stream), Some(replicator)) = (pod.stream.id, &mut pod.replicator) else {
            return;
        };
        if !replicator.accepts_feed() && !pod.stream.to_replicator.is_empty() {
            let target = SimEventTarget::Replicator(number, Some(pod.replicator_incarnation));
            self.event_queue.add(again, target, SimEvent::StreamMessage);
            return self.count(CoveragePoint::FeedHeldBack);
        }
        let Some(said) = pod.stream.to_replicator.pop_front() else {
            return;
        };
        match said {
            ToReplicator::Consumers(control) => {
                self.control_consumers(number, control);
                return self.serve_epoch(number);
            }
            ToReplicator::Answer(answer) if answer.id.proposer == Proposer::Consumers => {
                self.answer_consumers(number, &answer);
                return self.serve_epoch(number);
            }
            ToReplicator::Answer(answer) if answer.id.proposer == Proposer::Schedules => {
                self.answer_schedules(number, *answer);
                return self.serve_epoch(number);
            }
            _ => {}
        }
        let life = pod.replicator_incarnation;
        let executed = replicator.progress().executed_index;
        let leading = match &said {
            ToReplicator::Leading(leading) => Some(*leading),
            _ => None,
        };
        if matches!(said, ToReplicator::TakeSnapshot { .. })
            && self.invariants.submissions.continues(executed)
        {
            self.count(CoveragePoint::SnapshotInSubmission);
        }
        if let Some(LeadershipUpdate { leads, execute_after }) = leading {
            let verdict = self
                .invariants
                .learns_leadership(number, life, leads, execute_after);
            self.record_check(verdict);
        }
        self.observe_execution_start(number, &said);
        if let Some(replicator) = &mut self.pod(number).replicator {
            replicator.handle(ReplicatorCoreEvent::Received {
                stream,
                message: said,
            });
            if leading.is_some() && replicator.progress().executed_index < executed {
                self.count(CoveragePoint::WentBack);
            }
        }
    }

    pub(super) fn handle_replicator_effect(&mut self, number: NodeNumber, effect: ReplicatorCoreEffect) {
        match effect {
            ReplicatorCoreEffect::Disk(id, op) => self.submit_to_replicator_disk(number, id, op),
            ReplicatorCoreEffect::Decompress(job) => {
                // At once, as in the driver.
                if let Some(replicator) = &mut self.pod(number).replicator {
                    replicator.handle(ReplicatorCoreEvent::Decompressed(job.run()));
                }
            }
            ReplicatorCoreEffect::Compress(work) => self.finish_soon(number, SimEvent::Compress(work)),
            ReplicatorCoreEffect::Search(search) => self.search_soon(number, search),
            ReplicatorCoreEffect::Position(stream, position) => {
                self.send_to_node(number, stream, FromReplicator::Position(position));
                self.send_executor_status(number);
            }
            ReplicatorCoreEffect::Progress(stream, progress) => {
                if self.options.execute_on_leader {
                    let seen = ObservedExecutionProgress {
                        executed: progress.executed_index,
                        term: progress.leading_term,
                        durable: progress.durable_executed_index,
                    };
                    let verdict = self.invariants.progressed(number, seen);
                    self.record_check(verdict);
                }
                if let Some(kept) = progress.history {
                    self.observe_kept(number, kept);
                }
                self.check_parked(number);
                self.send_to_node(number, stream, FromReplicator::Progress(progress));
            }
            ReplicatorCoreEffect::Propose(stream, proposal) => {
                self.send_to_node(number, stream, FromReplicator::Proposal(proposal));
            }
            ReplicatorCoreEffect::RequestReadIndex(stream, id) => {
                self.send_to_node(number, stream, FromReplicator::ReadIndex { id: id.0 });
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::Execute(run)) => self.execute(number, run),
            ReplicatorCoreEffect::Executor(ExecutorRequest::Revoke) => self.revoke_execution(number),
            ReplicatorCoreEffect::Query {
                stream, id, executed, ..
            } => self.respond_to_query(number, stream, id, executed),
            ReplicatorCoreEffect::WakeIn(span) => {
                let target =
                    SimEventTarget::Replicator(number, Some(self.pods[&number].replicator_incarnation));
                self.event_queue.add(self.now + span, target, SimEvent::Wake);
            }
            ReplicatorCoreEffect::ReadIndexReady(id, result) => self.may_fetch(number, id, result.ok()),
            ReplicatorCoreEffect::Fetched { id, result, commit } => {
                self.fetched(number, id, result, commit);
            }
            ReplicatorCoreEffect::Close(
                stream,
                NodeStreamRejection::NeedsState(_)
                | NodeStreamRejection::NeedsSnapshot { .. }
                | NodeStreamRejection::NotRestored { .. },
            ) => {
                self.count_needed_snapshot(number);
                if self.pods[&number].stream.id == Some(stream) {
                    self.close_stream(number);
                }
            }
            ReplicatorCoreEffect::Close(_, rejection)
                if !matches!(rejection, NodeStreamRejection::Replaced { .. }) =>
            {
                let what = format!("replicator {number} refuses its node: {rejection}");
                self.record_check(violation("node and replicator belong together", what));
            }
            ReplicatorCoreEffect::Notice(ReplicatorNotice::Execution(
                ExecutorDiagnosticEvent::ParkedMissing { last, .. },
            )) => {
                self.copies_missing(number, last);
            }
            ReplicatorCoreEffect::Notice(ReplicatorNotice::Log(LogStorageNotice::Damaged {
                damaged,
                ..
            })) => {
                self.chunk_damaged(number, &damaged);
            }
            ReplicatorCoreEffect::Notice(notice) => {
                if let ReplicatorNotice::Execution(ExecutorDiagnosticEvent::ExecutesAsLeader { .. }) = notice
                {
                    self.count(CoveragePoint::ExecutesForAll);
                }
                self.trace_line(|| notice.to_string());
            }
            // Only copies of disks are recovered, so nothing is quarantined here.
            ReplicatorCoreEffect::Fatal(why) | ReplicatorCoreEffect::Quarantine { why, .. } => {
                self.replicator_stops(number, &why);
            }
            ReplicatorCoreEffect::Snapshot(stream, snapshot) => {
                self.check_snapshot(snapshot.position);
                self.report_snapshot_to_consumers(number, snapshot.position.index);
                if self.options.state_machine {
                    self.send_state_copy(number, stream, &snapshot);
                } else {
                    self.send_executor_snapshot(number, stream, snapshot);
                }
            }
            ReplicatorCoreEffect::Close(..)
            | ReplicatorCoreEffect::Trace(_)
            | ReplicatorCoreEffect::Stopped => {}
            ReplicatorCoreEffect::Executor(
                ExecutorRequest::TakeOver { .. }
                | ExecutorRequest::MayPark(_)
                | ExecutorRequest::Decided(_)
                | ExecutorRequest::Loaded(_)
                | ExecutorRequest::Command { .. }
                | ExecutorRequest::CommandResult(..),
            ) => self.handle_parking_effect(number, effect),
            ReplicatorCoreEffect::Executor(
                ExecutorRequest::Reattach
                | ExecutorRequest::RefuseExecutor(_)
                | ExecutorRequest::CopyState
                | ExecutorRequest::FetchOutputs { .. }
                | ExecutorRequest::RestoreBegin(_)
                | ExecutorRequest::RestoreChunk(_)
                | ExecutorRequest::RestoreAbort(_),
            ) => self.handle_machine_effect(number, effect),
        }
    }

    fn submit_to_replicator_disk(&mut self, number: NodeNumber, id: DiskOpId, op: DiskIoOp) {
        match op {
            DiskIoOp::Create { file, .. } if is_chunk(file) => self.count(CoveragePoint::ChunkWritten),
            DiskIoOp::Replace { file, .. } if is_chunk(file) => {
                self.count(CoveragePoint::ChunkReplaced);
                self.check_replacement(number, file);
            }
            DiskIoOp::Remove { file } if is_chunk(file) => self.count(CoveragePoint::ChunkRemoved),
            _ => {}
        }
        let takes = self.disk_latency();
        let now = self.now;
        let pod = self.pod(number);
        let at = pod.replicator_disk.submit(id, op, now, takes);
        let target = SimEventTarget::Replicator(number, Some(pod.replicator_incarnation));
        self.event_queue.add(at, target, SimEvent::Disk);
    }

    fn search_soon(&mut self, number: NodeNumber, search: ErasureChunkSearch) {
        self.finish_soon(number, SimEvent::Search(search));
        self.disrupt_pass(number);
    }

    fn finish_soon(&mut self, number: NodeNumber, work: SimEvent) {
        let at = self.soon(Duration::from_millis(20));
        let target = SimEventTarget::Replicator(number, Some(self.pods[&number].replicator_incarnation));
        self.event_queue.add(at, target, work);
    }

    pub(super) fn check_snapshot(&mut self, position: OperationPosition) {
        let verdict = self
            .invariants
            .submissions
            .snapshot_at(position.index, position.attributes_hash);
        self.record_check(verdict);
    }

    pub(super) fn check_attributes(&mut self, operation: &LogOperation) {
        let verdict = self
            .invariants
            .submissions
            .has_attributes(operation.index, operation.attributes.as_ref());
        self.record_check(verdict);
    }

    /// The message is encoded and decoded, as on its way through a socket.
    pub(super) fn send_to_node(
        &mut self,
        number: NodeNumber,
        stream: ReplicatorStreamId,
        said: FromReplicator,
    ) {
        let said = match FromReplicator::decode(said.encode()) {
            Ok(said) => said,
            Err(malformed) => return self.record_check(malformed_message(number, malformed)),
        };
        let at = self.soon(Duration::from_millis(1));
        let pod = self.pod(number);
        if pod.stream.id == Some(stream) {
            pod.stream
                .to_node
                .push_back(ReplicatorStreamEvent::Received(said));
            let target = SimEventTarget::Node(number, Some(pod.node_incarnation));
            self.event_queue.add(at, target, SimEvent::StreamMessage);
        }
    }

    /// Passes operations to the executor, which reports after some time that all of them are executed, and sometimes a part before.
    fn execute(&mut self, number: NodeNumber, run: ExecutorOperationBatch) {
        let ExecutorOperationBatch {
            operations,
            leader_term,
        } = run;
        let (Some(first), Some(last)) = (operations.first(), operations.last()) else {
            return;
        };
        let first = first.first_index();
        let last = last.index;
        self.check_execution_start(number, first);
        self.check_holes(number, &operations);
        let part = operations[self.random.random_range(0..operations.len())].index;
        if self.options.execute_on_leader {
            let verdict = self.invariants.dispatched(number, leader_term, first, last);
            self.record_check(verdict);
        }
        let is_slow = self.now < self.pods[&number].executor_slow_until;
        let takes = Duration::from_millis(if is_slow { 3_000 } else { 5 });
        let given = operations.into_iter().map(|operation| (operation, leader_term));
        self.pod(number).executing.extend(given);
        if first == OperationIndex(1)
            && self.pods[&number].cap.is_none()
            && self.invariants.executed_through(number) > last
        {
            self.count(CoveragePoint::HistoryRefilled);
        }
        if self.invariants.submissions.continues(part) && part < last {
            self.count(CoveragePoint::ExecutedPart);
            self.report_soon(number, part, takes / 4);
        }
        self.report_soon(number, last, takes);
    }

    fn report_soon(&mut self, number: NodeNumber, through: OperationIndex, takes: Duration) {
        if self.options.state_machine {
            return self.send_to_machine(number, through, takes);
        }
        let at = self.soon(takes);
        let target = SimEventTarget::Replicator(number, Some(self.pods[&number].replicator_incarnation));
        self.event_queue.add(at, target, SimEvent::Executed(through));
    }

    fn execution_done(&mut self, number: NodeNumber, through: OperationIndex) {
        let executing = &self.pods[&number].executing;
        let done = executing.partition_point(|(operation, _)| operation.index <= through);
        let mut changes = self.executes(number, done);
        changes.extend(self.park_ahead(number));
        self.report_changes(number, changes);
        if let Some(replicator) = &mut self.pod(number).replicator {
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed { through }));
        }
    }

    /// Revokes the operations at the executor. It releases them after some time, and may have executed some
    /// of them by then.
    fn revoke_execution(&mut self, number: NodeNumber) {
        self.count(CoveragePoint::TakenBack);
        let is_slow = self.now < self.pods[&number].executor_slow_until;
        let at = self.soon(Duration::from_millis(if is_slow { 3_000 } else { 5 }));
        let target = SimEventTarget::Replicator(number, Some(self.pods[&number].replicator_incarnation));
        self.event_queue.add(at, target, SimEvent::ExecutionRevoked);
    }

    fn execution_revoked(&mut self, number: NodeNumber) {
        self.abort_execution(number);
        if let Some(replicator) = &mut self.pod(number).replicator {
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Released));
        }
    }

    /// Ends the execution without a report, for example because the replicator is killed. Some of the
    /// operations are executed nevertheless.
    pub(super) fn abort_execution(&mut self, number: NodeNumber) {
        if self.options.state_machine {
            return self.detach_machine(number, false);
        }
        let under_way = self.pods[&number].executing.len();
        let done = self.random.random_range(0..=under_way);
        self.executes(number, done);
        self.pod(number).executing.clear();
        self.pod(number).parking_executor = None;
    }

    /// Executes `count` operations. Returns the changes for those that the executor has parked or skipped.
    fn executes(&mut self, number: NodeNumber, count: usize) -> Vec<SchedulerParkingChange> {
        let mut changes = Vec::new();
        let life = self.pods[&number].replicator_incarnation;
        let operations: Vec<_> = self.pod(number).executing.drain(..count).collect();
        for (operation, leader_term) in operations {
            let again = operation.index <= self.invariants.executed_through(number);
            self.count(if again {
                CoveragePoint::ExecutedAgain
            } else {
                CoveragePoint::Executed
            });
            if operation.is_hole() {
                self.count(CoveragePoint::HolePassedOver);
            }
            self.record_check(self.invariants.kept(&operation));
            for index in operation.first_index().through(operation.index) {
                // A tombstone or a hole takes the turn of the operations that it stands for.
                let original = self.invariants.operation(index);
                let data = original.map_or_default(|original| original.data.clone());
                let verdict = match leader_term {
                    Some(term) => self.invariants.executed_on_leader(number, term, index, &data),
                    None => self.invariants.executed(number, life, index, &data),
                };
                self.record_check(verdict);
            }
            changes.extend(self.decide(number, &operation));
        }
        changes
    }

    /// Responds to a query. The client only uses the position in the response, so the result is checked here.
    fn respond_to_query(
        &mut self,
        number: NodeNumber,
        stream: ReplicatorStreamId,
        id: u64,
        executed: OperationPosition,
    ) {
        let OperationPosition { index, term, .. } = executed;
        let result = if self.options.state_machine {
            self.query_machine(number, index)
        } else if !self.options.has_executor {
            // Without an executor, every committed operation counts as executed.
            Ok(Bytes::new())
        } else {
            let verdict = self.invariants.queried(number, index);
            self.record_check(verdict);
            Ok(Bytes::new())
        };
        let response = FromReplicator::QueryResponse {
            id,
            index,
            term,
            result,
        };
        self.send_to_node(number, stream, response);
    }

    /// Continues a read once its read index is committed at the replicator: the client fetches the operation
    /// at that index.
    fn may_fetch(&mut self, number: NodeNumber, id: ReadIndexId, index: Option<OperationIndex>) {
        self.read_ready(id.0, index, CoveragePoint::ReadByReplicator);
        if let (Some(index @ OperationIndex(1..)), Some(replicator)) =
            (index, &mut self.pod(number).replicator)
        {
            let fetch = ReplicatorCoreEvent::Fetch {
                id: OperationFetchId(index.0),
                from: index,
                to: index,
                bytes_max: 1,
            };
            replicator.handle(fetch);
        }
    }

    fn fetched(
        &mut self,
        number: NodeNumber,
        id: OperationFetchId,
        result: Result<Vec<LogOperation>, OperationFetchError>,
        commit: OperationIndex,
    ) {
        let operations = result.as_deref().unwrap_or_default();
        if self.options.has_server_operations() {
            self.check_masked(operations, commit);
            self.check_holes(number, operations);
        }
        if id.0 >= FIRST_FETCH {
            self.fetched_for_consumers(id, operations);
        } else if id.0 > COPY_FETCHES_AFTER {
            self.fetched_for_copy(number, id, result);
        } else if let Some(operation) = operations
            .first()
            .filter(|first| !first.is_erased && !first.is_hole())
        {
            let verdict = self
                .invariants
                .acknowledged(&operation.data, OperationIndex(id.0));
            self.record_check(verdict);
            self.check_attributes(operation);
        }
    }

    fn check_masked(&mut self, operations: &[LogOperation], commit: OperationIndex) {
        for operation in operations {
            if operation.is_erased {
                self.count(CoveragePoint::StubFetched);
            }
            self.record_check(self.invariants.kept(operation));
            self.record_check(self.invariants.erasures.fetched(operation, commit));
        }
    }

    /// Handles a replicator that stops itself. This is a violation unless its disk has failed or is corrupt.
    fn replicator_stops(&mut self, number: NodeNumber, why: &str) {
        self.trace_line(|| format!("replicator {number} stops: {why}"));
        let disk = &self.pods[&number].replicator_disk;
        if disk.has_failed || disk.is_corrupt() {
            let would_stop_again = disk.is_corrupt();
            self.count(CoveragePoint::ReplicatorStopped);
            self.kill_replicator(number, false);
            // It checks old segments only after its start.
            if would_stop_again {
                self.wipe_replicator(number);
            }
            self.start_one_soon(number, PodProcessKind::Replicator, Duration::from_secs(5));
        } else {
            let what = format!("replicator {number} stops: {why}");
            self.record_check(violation("nothing stops without a cause", what));
        }
    }
}
