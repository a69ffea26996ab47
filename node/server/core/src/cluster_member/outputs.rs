//! The leader asks its replicator for the [outputs](raftlog_model::outputs) that its log lacks, and appends them.
//!
//! The request stays open until there are outputs, so a new output needs no round trip between node and replicator. The leader repeats it
//! whenever its term, the number of outputs in its log, or the stream has changed.

use std::time::Duration;

use raftlog_application::{OwnEntry, RaftReplica};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_planted::plant;
use raftlog_replicate_log::StateMachineOutputBatch;
use raftlog_replicate_log::proposal::{AppendRejection, ProposalOutcome};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use super::proposals::hold_if_blocked;
use crate::api::{NodeOutput, StateMachineHealth, ToReplicator};
use crate::feed::ReplicatorFeed;
use crate::notice::NodeDiagnosticNotice;

/// The wait after a state machine has not provided an output that it had reported. It may have restarted in between.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct OutputFetcher {
    /// The term of the last request on this stream, and the number after which it requested outputs.
    requested: Option<(Term, u64)>,
    /// The term, and the last operation in the log when this member began to lead on this stream. Until the state machine has applied
    /// it, its queue may have outputs that the log has from another version, under other numbers.
    inherited: Option<(Term, OperationIndex)>,
    /// When the last request is repeated, because its response had no output.
    retry: Option<MonotonicTime>,
    /// The number of the last output that a log line has reported as missing.
    missing: u64,
    /// The number of outputs in the log at the last log line about a state machine that has lost count of them.
    miscounted: u64,
}

impl OutputFetcher {
    /// Forgets the last request, because a new stream to the replicator does not know it.
    pub(super) fn stream_opened(&mut self) {
        self.inherited = None;
        plant!(OutputsAskedOnce, return);
        self.requested = None;
    }

    /// Has the request repeated once outputs are wanted again.
    pub(super) fn forget_request(&mut self) {
        self.requested = None;
        self.retry = None;
    }

    /// Whether this leader waits for its state machine to emit outputs.
    pub(super) fn is_requesting(&self) -> bool {
        self.requested.is_some()
    }

    pub(super) fn deadline(&self) -> MonotonicTime {
        self.retry.unwrap_or(MonotonicTime::NEVER)
    }

    /// Sends a request if one is due. The parameter `outputs` collects the actions of the node, and not the outputs of the state machine.
    pub(super) fn poll(
        &mut self,
        now: MonotonicTime,
        feed: &ReplicatorFeed,
        health: StateMachineHealth,
        raft: &RaftReplica,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let Some(after) = wanted_after(now, health, raft) else {
            return self.forget_request();
        };
        self.inherited.take_if(|(term, _)| *term != raft.term());
        let (_, inherited) = *self
            .inherited
            .get_or_insert((raft.term(), raft.log().replicated_state().operation_index));
        if self.retry.take_if(|at| now >= *at).is_some() {
            self.requested = None;
        }
        // A replicator whose state machine emits nothing gets no request.
        let progress = feed.reported_progress();
        if progress.last_output > 0 && feed.is_fed() && progress.executed_index >= inherited {
            let has_applied_all = progress.executed_index == raft.log().replicated_state().operation_index;
            if has_applied_all && progress.last_output < after {
                self.log_miscount(progress.last_output, after, raft, outputs);
            }
            let request = (raft.term(), after);
            if self.requested != Some(request) {
                self.requested = Some(request);
                outputs.push(NodeOutput::Replicator(ToReplicator::OutputsWanted {
                    epoch: raft.term().0,
                    after,
                }));
            }
        }
    }

    /// Logs that the state machine has lost count. Each output in the log uses up a number, so a state that includes the whole log cannot
    /// be at a lower number.
    fn log_miscount(&mut self, last: u64, appended: u64, raft: &RaftReplica, outputs: &mut Vec<NodeOutput>) {
        if self.miscounted != appended {
            self.miscounted = appended;
            outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Warning {
                node: raft.config().node,
                what: format!(
                    "skips the new outputs of its state machine up to number {appended}, which the log has already: the state has lost \
                     count, and is at number {last}. A version without outputs may have written its snapshot; if not, run raftctl \
                     state-machine test --operations FILE -- COMMAND"
                ),
            }));
        }
    }

    fn note_missing(
        &mut self,
        now: MonotonicTime,
        number: u64,
        raft: &RaftReplica,
        outputs: &mut Vec<NodeOutput>,
    ) {
        self.retry = Some(now + RETRY_DELAY);
        if self.missing != number {
            self.missing = number;
            outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Warning {
                node: raft.config().node,
                what: format!(
                    "cannot append output {number}, which its state machine has reported but does not provide; trying again. If that \
                     lasts, run raftctl state-machine test --operations FILE -- COMMAND"
                ),
            }));
        }
    }
}

impl JoinedNodeCore {
    pub(super) fn outputs_epoch(&self, now: MonotonicTime) -> Option<u64> {
        wanted_after(now, self.replicator.machine_health(), &self.raft).map(|_| self.raft.term().0)
    }

    pub(super) fn append_outputs(
        &mut self,
        now: MonotonicTime,
        batch: &StateMachineOutputBatch,
        outputs: &mut Vec<NodeOutput>,
    ) -> Option<ProposalOutcome> {
        let after = batch.after;
        if let Some(operations) = &batch.operations {
            return hold_if_blocked(self.raft.append_own(now, OwnEntry::Outputs { after, operations }));
        }
        if self.raft.appends_outputs_after() == Some(after) {
            self.replicator
                .output_fetcher
                .note_missing(now, after + 1, &self.raft, outputs);
        }
        Some(ProposalOutcome::Rejected(AppendRejection::Outdated))
    }
}

/// The number of outputs in the log, if this member is to append the next.
fn wanted_after(now: MonotonicTime, health: StateMachineHealth, raft: &RaftReplica) -> Option<u64> {
    // A wrong output would stay in the log permanently. So a diverged state machine leaves outputs to the next leader, if there is one.
    let awaits_successor = health == StateMachineHealth::Diverged && has_successor(now, raft);
    raft.appends_outputs_after().filter(|_| !awaits_successor)
}

/// Whether another voter can take over with a state machine that works. Right after an election, voters have some time to respond.
fn has_successor(now: MonotonicTime, raft: &RaftReplica) -> bool {
    raft.progress().any(|(id, follower)| {
        let is_voter = raft.configuration().is_voter(id);
        let is_alive = now < follower.acknowledged.at + raft.config().election_timeout_max;
        let keeps_up = raft.is_caught_up(now, id) || !follower.has_responded();
        is_voter && is_alive && keeps_up && !follower.execution.fails && !raft.has_full_log(id)
    })
}
