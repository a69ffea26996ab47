//! The node's half of the [exchange about consumers](raftlog_replicate_log::ConsumersControl). The leader loads the committed table into its
//! replicator, begins an epoch, and appends the replicator's checkpoints. An *epoch* is the time during which this replicator serves the
//! consumers. A *checkpoint* is a set of changes that it has made to the table.
//!
//! Invariant: during an epoch, the table at the end of the log is the loaded table with all appended checkpoints of that epoch. So no
//! checkpoint is dropped unless its epoch ends.
//!
//! The last checkpoints of an epoch store the running leases, and the first checkpoint of the next
//! deletes them. So a node that stops begins no epoch.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use raftlog_application::{OwnEntry, RaftReplica};
use raftlog_model::clock::ClockCorrections;
use raftlog_model::ids::Term;
use raftlog_model::table::{CHANGES_BYTES_MAX, KvTableCursor};
use raftlog_proto::v1::ExpiryReviewResponse;
use raftlog_replicate_log::proposal::{ProposalOutcome, ProposedChange, Proposer};
use raftlog_replicate_log::{ConsumerCheckpoint, ConsumersControl};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use super::expiry::{ExpiryReviewExchange, ExpirySupervisor};
use super::proposals::OpenProposals;
use crate::api::{ConsumerCheckpointCounts, NodeOutput, ToReplicator};

/// While there are consumers, the replicator is sent the log time at this interval. That needs no deadline, because a leader wakes up for
/// its heartbeats.
const LOG_TIME_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while a consumer has a delay. Only a report of the log time makes an operation due, so its delivery is up to this much
/// late.
const DELAY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct ConsumerEpochs {
    /// The number of the last epoch that has begun.
    number: u64,
    state: ConsumerEpochState,
    /// The stream has not taken the last part of a table. The next part waits, so that the queue holds one part and not a whole table.
    is_part_queued: bool,
    /// The node's process is about to end.
    is_stopping: bool,
    counts: ConsumerCheckpointCounts,
}

#[derive(Debug, Default)]
enum ConsumerEpochState {
    #[default]
    Ended,
    /// The table is being sent in this term. The next part begins at the cursor.
    Loading(Term, KvTableCursor),
    Active(ActiveConsumerEpoch),
}

#[derive(Debug)]
struct ActiveConsumerEpoch {
    term: Term,
    phase: HandoverPhase,
    /// The value of `ConsumersControl::Full` that the replicator was last sent.
    is_full: bool,
    /// When the replicator was last sent the log time.
    time_sent_at: Option<MonotonicTime>,
    /// The corrections that it was last sent.
    corrections: Arc<ClockCorrections>,
    /// When to check for consumers with a delay again.
    next_delay_check: MonotonicTime,
    /// A consumer had a delay at the last check.
    has_delays: bool,
    expiry_reviews: ExpiryReviewExchange,
    /// Cutoffs were decided, and no review was requested since their answer.
    awaits_cutoffs: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HandoverPhase {
    Serving,
    /// The replicator was asked for its last checkpoint.
    HandingOver,
    /// The last checkpoint has arrived.
    HandedOver,
    /// The last checkpoint has arrived without a request, because the replicator stops. It would begin no further epoch.
    ReplicatorStops,
}

fn send(control: ConsumersControl, outputs: &mut Vec<NodeOutput>) {
    outputs.push(NodeOutput::Replicator(ToReplicator::Consumers(control)));
}

pub(super) fn has_consumers(raft: &RaftReplica) -> bool {
    raft.log().replicated_state().table.groups().len() > 0
}

impl ActiveConsumerEpoch {
    fn send_time_if_due(
        &mut self,
        now: MonotonicTime,
        raft: &mut RaftReplica,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let mut is_due = self
            .time_sent_at
            .is_none_or(|sent_at| has_consumers(raft) && now >= sent_at + LOG_TIME_INTERVAL);
        if now >= self.next_delay_check {
            self.next_delay_check = now + DELAY_INTERVAL;
            self.has_delays = raft.log().replicated_state().table.has_delays();
            is_due |= self.has_delays;
        }
        if is_due {
            self.time_sent_at = Some(now);
            let corrections = raft.clock_corrections(now);
            if *self.corrections != corrections {
                self.corrections = Arc::new(corrections);
                send(ConsumersControl::ClockCorrections(Arc::new(corrections)), outputs);
            }
            send(ConsumersControl::LogTime(raft.next_time(now)), outputs);
        }
    }
}

impl ConsumerEpochs {
    /// The stream has ended, which ends the epoch for the replicator too.
    pub(super) fn stream_ended(&mut self) {
        self.state = ConsumerEpochState::Ended;
        self.is_part_queued = false;
    }

    /// When a consumer with a delay needs the next report of the log time, or expiry the next review.
    pub(super) fn deadline(&self) -> MonotonicTime {
        let review = self
            .expiry_reviews()
            .and_then(|reviews| reviews.next_request)
            .unwrap_or(MonotonicTime::NEVER);
        match &self.state {
            ConsumerEpochState::Active(epoch) if epoch.has_delays => epoch.next_delay_check.min(review),
            _ => review,
        }
    }

    /// Whether a checkpoint waits to be appended. No `$expire` operation can pass it.
    pub(super) fn holds_checkpoint(&self, proposals: &OpenProposals) -> bool {
        let held = proposals.held(Proposer::Consumers, self.number);
        matches!(self.state, ConsumerEpochState::Active(_))
            && matches!(held, Some(ProposedChange::Checkpoint(_)))
    }

    pub(super) fn expiry_reviews(&self) -> Option<&ExpiryReviewExchange> {
        match &self.state {
            ConsumerEpochState::Active(epoch) => Some(&epoch.expiry_reviews),
            _ => None,
        }
    }

    pub(super) fn expiry_reviewed(&mut self, response: ExpiryReviewResponse, supervisor: &ExpirySupervisor) {
        if let ConsumerEpochState::Active(epoch) = &mut self.state
            && response.epoch == self.number
        {
            epoch.expiry_reviews.responded(response.prefixes, supervisor);
        }
    }

    /// The number of the epoch, if it goes on, and the node still leads in its term.
    pub(super) fn current(&self, raft: &RaftReplica) -> Option<u64> {
        matches!(&self.state, ConsumerEpochState::Active(epoch) if leads_in(raft, epoch.term))
            .then_some(self.number)
    }

    /// Has the next review begin as soon as the cutoffs that were just decided have their answer.
    pub(super) fn cutoffs_decided(&mut self) {
        if let ConsumerEpochState::Active(epoch) = &mut self.state {
            epoch.awaits_cutoffs = true;
        }
    }

    pub(super) fn part_taken(&mut self) {
        self.is_part_queued = false;
    }

    pub(super) fn node_stops(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the node stops, and leaves the stored leases to the next leader, or to its own next start.
    pub(super) fn is_closing(&self) -> bool {
        self.is_stopping
    }

    /// Whether the replicator has sent its last checkpoint because it stops.
    pub(super) fn replicator_stops(&self) -> bool {
        matches!(&self.state, ConsumerEpochState::Active(epoch) if epoch.phase == HandoverPhase::ReplicatorStops)
    }

    pub(super) fn counts(&self) -> ConsumerCheckpointCounts {
        self.counts
    }

    /// Whether an epoch goes on without checkpoints, for lack of space.
    pub(super) fn is_full(&self) -> bool {
        matches!(&self.state, ConsumerEpochState::Active(epoch) if epoch.is_full)
    }

    /// Notes that a checkpoint or cutoffs have arrived. The error is the replicator's violation of the protocol.
    pub(super) fn take_turn(&mut self, is_previous_unanswered: bool, is_last: bool) -> anyhow::Result<()> {
        ensure!(
            !is_previous_unanswered,
            "the replicator sends a checkpoint before the previous checkpoint is committed"
        );
        if let ConsumerEpochState::Active(epoch) = &mut self.state {
            epoch.phase = match (epoch.phase, is_last) {
                (HandoverPhase::HandedOver | HandoverPhase::ReplicatorStops, _) => {
                    bail!("the replicator sends a checkpoint after its last")
                }
                (HandoverPhase::Serving, true) => HandoverPhase::ReplicatorStops,
                (HandoverPhase::HandingOver, true) => HandoverPhase::HandedOver,
                (phase, false) => phase,
            };
        }
        Ok(())
    }

    /// Asks the replicator for its last checkpoint, if there are consumers and the log has space for it.
    pub(super) fn request_last_checkpoint(&mut self, raft: &RaftReplica, outputs: &mut Vec<NodeOutput>) {
        if let ConsumerEpochState::Active(epoch) = &mut self.state
            && has_consumers(raft)
            && epoch.phase == HandoverPhase::Serving
            && !epoch.is_full
        {
            epoch.phase = HandoverPhase::HandingOver;
            send(ConsumersControl::Handover, outputs);
        }
    }

    /// Whether the last checkpoint was requested or has arrived, and may still be stored. It has leases, so it has to be committed, because a
    /// node without a successor has no transfer that would wait for that.
    pub(super) fn awaits_last_checkpoint(&self, proposals: &OpenProposals) -> bool {
        let ConsumerEpochState::Active(epoch) = &self.state else {
            return false;
        };
        match epoch.phase {
            HandoverPhase::Serving => false,
            HandoverPhase::HandingOver => !epoch.is_full,
            HandoverPhase::HandedOver | HandoverPhase::ReplicatorStops => {
                !epoch.is_full && proposals.is_unanswered(Proposer::Consumers, self.number)
            }
        }
    }

    /// Ends an epoch whose replicator has stopped serving for a transfer of leadership that has failed. The epoch first gets its
    /// checkpoint confirmed, so that clients learn the outcome of their commands. Returns whether it has ended.
    pub(super) fn end_after_failed_transfer(
        &mut self,
        proposals: &OpenProposals,
        outputs: &mut Vec<NodeOutput>,
    ) -> bool {
        let is_over = |epoch: &ActiveConsumerEpoch| {
            matches!(
                epoch.phase,
                HandoverPhase::HandingOver | HandoverPhase::HandedOver
            ) && (!proposals.is_unanswered(Proposer::Consumers, self.number) || epoch.is_full)
        };
        let ends =
            !self.is_closing() && matches!(&self.state, ConsumerEpochState::Active(epoch) if is_over(epoch));
        if ends {
            self.end(outputs);
        }
        ends
    }

    fn end(&mut self, outputs: &mut Vec<NodeOutput>) {
        self.state = ConsumerEpochState::Ended;
        send(ConsumersControl::End, outputs);
    }

    /// Continues the exchange with a replicator that is being fed. `has_space` is false if the own log or disk is nearly full.
    pub(super) fn poll(
        &mut self,
        now: MonotonicTime,
        raft: &mut RaftReplica,
        has_space: bool,
        expiry: &mut ExpirySupervisor,
        outputs: &mut Vec<NodeOutput>,
    ) {
        if let ConsumerEpochState::Loading(term, _)
        | ConsumerEpochState::Active(ActiveConsumerEpoch { term, .. }) = self.state
            && !leads_in(raft, term)
        {
            self.end(outputs);
        }
        if !self.is_closing() {
            self.load(now, raft, expiry, outputs);
        }
        let ConsumerEpochState::Active(epoch) = &mut self.state else {
            return;
        };
        epoch.send_time_if_due(now, raft, outputs);
        let is_full = !(has_space && raft.has_spare_space(now));
        if epoch.is_full != is_full {
            epoch.is_full = is_full;
            send(ConsumersControl::Full(is_full), outputs);
        }
    }

    /// Asks for the next review of expiry, if that is due.
    pub(super) fn request_review(
        &mut self,
        now: MonotonicTime,
        raft: &mut RaftReplica,
        proposals: &OpenProposals,
        expiry: &mut ExpirySupervisor,
        outputs: &mut Vec<NodeOutput>,
    ) {
        if let ConsumerEpochState::Active(epoch) = &mut self.state {
            if epoch.awaits_cutoffs && !proposals.is_unanswered(Proposer::Consumers, self.number) {
                epoch.awaits_cutoffs = false;
                epoch.expiry_reviews.next_request = None;
            }
            epoch.expiry_reviews.request_if_due(now, expiry, raft, outputs);
        }
    }

    /// Sends the next part of the table, and begins the epoch after the last.
    fn load(
        &mut self,
        now: MonotonicTime,
        raft: &mut RaftReplica,
        expiry: &mut ExpirySupervisor,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let mut cursor = match &self.state {
            ConsumerEpochState::Ended => KvTableCursor::default(),
            ConsumerEpochState::Loading(_, cursor) => cursor.clone(),
            ConsumerEpochState::Active(_) => return,
        };
        let Some(term) = raft.checkpoints_in().filter(|_| !self.is_part_queued) else {
            return;
        };
        let table = &raft.log().replicated_state().table;
        let part = table.next_part(&mut cursor, CHANGES_BYTES_MAX);
        let has_more = table.continues_at(&cursor);
        if !part.0.is_empty() {
            self.state = ConsumerEpochState::Loading(term, cursor);
            self.is_part_queued = true;
            send(ConsumersControl::Load(Arc::new(part)), outputs);
        }
        if !has_more {
            self.number += 1;
            let mut epoch = ActiveConsumerEpoch {
                term,
                phase: HandoverPhase::Serving,
                is_full: false,
                time_sent_at: None,
                corrections: Arc::default(),
                next_delay_check: now,
                has_delays: false,
                expiry_reviews: ExpiryReviewExchange::default(),
                awaits_cutoffs: false,
            };
            epoch.send_time_if_due(now, raft, outputs);
            epoch.expiry_reviews.request_if_due(now, expiry, raft, outputs);
            self.state = ConsumerEpochState::Active(epoch);
            send(ConsumersControl::Begin(self.number), outputs);
        }
    }
}

impl JoinedNodeCore {
    pub(super) fn check_checkpoint(&self, checkpoint: &ConsumerCheckpoint) -> anyhow::Result<()> {
        let only_ends_handover = checkpoint.is_last && checkpoint.changes.0.is_empty();
        ensure!(
            only_ends_handover || self.raft.log().replicated_state().accepts(&checkpoint.changes),
            "the replicator sends a checkpoint that is empty, or beyond the limits of the table of consumers"
        );
        Ok(())
    }

    /// A checkpoint is never rejected: it is held until it may be appended.
    pub(super) fn append_checkpoint(
        &mut self,
        now: MonotonicTime,
        checkpoint: &ConsumerCheckpoint,
    ) -> Option<ProposalOutcome> {
        let changes = &checkpoint.changes;
        if changes.0.is_empty() {
            return Some(ProposalOutcome::Committed);
        }
        let epochs = &mut self.replicator.epochs;
        let may_use_reserve = self.expiry.takes_checkpoints_when_full(&self.raft);
        if epochs.is_full() && !may_use_reserve {
            return None;
        }
        self.raft
            .append_own(
                now,
                OwnEntry::Checkpoint {
                    changes,
                    may_use_reserve,
                },
            )
            .ok()?;
        self.expiry.checkpoint_appended(changes.bytes());
        epochs.counts.appended += 1;
        epochs.counts.bytes += changes.bytes() as u64;
        if let ConsumerEpochState::Active(epoch) = &mut epochs.state {
            // The checkpoint may have set the first delay.
            epoch.next_delay_check = now;
        }
        Some(ProposalOutcome::Committed)
    }
}

fn leads_in(raft: &RaftReplica, term: Term) -> bool {
    raft.is_leader() && raft.term() == term
}
