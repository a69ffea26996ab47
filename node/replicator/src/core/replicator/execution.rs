//! Connects the executor and its parked operations with the log.

use raftlog_executors::{ExecutorEvent, ExecutorRequest};
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::proposal::{ProposedChange, ReplicatorProposal};

use super::{ReplicatorCore, ReplicatorPhase};
use crate::core::effect::{NodeStreamRejection, ReplicatorCoreEffect};

impl ReplicatorCore {
    /// Lets expiry make holes only of operations that the executor will not need again.
    pub(super) fn limit_holes(&mut self) {
        if self.cutoffs().is_empty() {
            return;
        }
        let executed = if self.log.is_disk_full() {
            // The executed index may wait for the space that expiry frees. If a crash loses it, the executor passes over the holes.
            self.execution.final_executed(self.execution.executed()).index
        } else {
            self.final_executed()
        };
        plant!(HoleBeforeExecution, let executed = OperationIndex::MAX);
        let mut through = executed.min(self.parking.holes_through(self.log.expiry().cutoffs()));
        plant!(HoleBeforeSnapshot, return self.log.allow_holes_through(through));
        if self.config.execution.executor.has_state() {
            through = through.min(self.state_snapshot);
        }
        self.log.allow_holes_through(through);
    }

    pub(super) fn advance_parking(&mut self) {
        self.parking.advance(
            self.phase == ReplicatorPhase::Stopping,
            self.snapshot_to_install(),
            &mut self.execution,
            &mut self.log.reader(),
            &mut self.effects,
        );
        // The mark or the epoch may have waited for a save.
        self.follow_marks();
        if self.parking.needs_wake() {
            self.log
                .wake_for_write(self.parking.is_disk_full(), &mut self.effects);
        }
    }

    pub(super) fn executor_event(&mut self, event: ExecutorEvent) {
        match event {
            ExecutorEvent::Executed { through } => self.execution.done(through),
            ExecutorEvent::Report(report) => {
                self.parking.take(report, &mut self.execution, &mut self.effects);
            }
            ExecutorEvent::LoadParked(indexes) => self.parking.load(indexes),
            ExecutorEvent::Command(id, command) => self.parking.command(id, command, &mut self.effects),
            ExecutorEvent::Released => {
                self.execution.released();
                self.follow_marks();
            }
            ExecutorEvent::ExecutorAttached { applied, cluster } => {
                self.execution.attached(applied, cluster);
                self.check_executor_state();
            }
            ExecutorEvent::Deadline { after, wake_at } => self.execution.deadline_reported(after, wake_at),
            ExecutorEvent::Emitted(last) => self.execution.emitted(last),
            ExecutorEvent::Outputs(outputs) => {
                if self.execution.outputs_fetched(outputs.after)
                    && let Some(stream) = self.link.stream()
                {
                    let proposal = ReplicatorProposal {
                        epoch: self.outputs_epoch,
                        number: outputs.after,
                        change: ProposedChange::Outputs(outputs),
                    };
                    self.effects.push(ReplicatorCoreEffect::Propose(stream, proposal));
                }
            }
            ExecutorEvent::ExecutorDetached => self.executor_detached(),
            ExecutorEvent::CopyBegun => self.execution.copy_begun(),
            ExecutorEvent::Copied { bytes } => self.execution.copied(bytes),
            ExecutorEvent::RestoreTaken { restore, bytes } => self.link.restore_taken(restore, bytes),
            ExecutorEvent::Restored { restore, result } => {
                if let Err(rejection) = self.link.restored(restore, result) {
                    self.close_stream(rejection);
                }
            }
        }
    }

    pub(super) fn reattach_state_machine(&mut self) {
        if self.config.execution.executor.has_state() {
            self.execution.detach();
            self.effects
                .push(ReplicatorCoreEffect::Executor(ExecutorRequest::Reattach));
        }
    }

    /// Whether too many operations wait for the executor, so that the log would grow without limit. Nothing counts before the node has
    /// sent `Start`.
    pub(super) fn waits_for_executor(&self) -> bool {
        self.link.started().is_some()
            && self.execution.can_catch_up(self.log.commit().index)
            && self.log.exceeds_unexecuted_limit(self.execution.executed().index)
    }

    /// Whether the executor must get no operations now. While the replicator takes nothing from its node,
    /// because its disk is slow or full, it would not learn that the node no longer leads. So it begins nothing
    /// on behalf of others then.
    pub(super) fn is_execution_paused(&self) -> bool {
        self.phase != ReplicatorPhase::Running
            || self.is_restoring()
            || self.awaits_snapshot
            || (self.execution.is_on_leader() && (self.is_deferring() || !self.can_apply_messages()))
    }

    pub(super) fn execute_more(&mut self) {
        if !self.is_execution_paused() {
            self.execution
                .execute_more(&mut self.log.reader(), &mut self.effects);
        }
    }

    pub(super) fn follow_marks(&mut self) {
        if let Some(leading) = self.parking.take_leading() {
            self.execution.leading(leading, &mut self.effects);
        }
        // The epoch ends before the next begins, even in the same term.
        self.parking.follow(&mut self.execution, &mut self.effects);
        if !self.is_restoring() {
            self.execution
                .follow_marks(&mut self.log.reader(), &mut self.effects);
            self.parking.follow(&mut self.execution, &mut self.effects);
        }
    }

    pub(super) fn check_executor_state(&mut self) {
        let parent = self.link.parent();
        let is_connected = self.link.stream().is_some();
        if let Some(cluster) = self.pairing.cluster()
            && self
                .execution
                .check_state(cluster, parent, is_connected, &mut self.effects)
        {
            self.adopt_when_known();
        }
    }

    /// Lets execution continue after the last operation in the state that the executor has reported, once the position of that operation is
    /// known. Closes the stream if the log no longer has the operations after it.
    pub(super) fn adopt_when_known(&mut self) {
        if !self.is_restoring()
            && let Err(needs_state) = self
                .execution
                .adopt_when_known(&mut self.log.reader(), &mut self.effects)
        {
            // The node learns from the position on the next stream that the executor needs a snapshot.
            self.close_stream(NodeStreamRejection::NeedsState(needs_state));
        }
    }

    fn executor_detached(&mut self) {
        let needed_state = self.execution.needs_state();
        self.execution.detach();
        // The node may prepare a snapshot for the executor's previous state. It learns the next state only
        // on a new stream.
        if needed_state && self.link.incoming().is_none() {
            let why = "the executor disconnected before the restore began".to_owned();
            self.close_stream(NodeStreamRejection::NotRestored { why });
        }
    }

    /// The last operation that no replicator will execute again, even after a crash or a change of leader.
    pub(super) fn final_executed(&self) -> OperationIndex {
        self.execution
            .final_executed(self.log.writing().durable_executed())
            .index
    }
}
