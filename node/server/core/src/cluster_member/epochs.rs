//! The node's half of the [exchange about consumers](raftlog_replicate_log::ConsumersControl). The leader loads the committed table into its
//! replicator, begins an epoch, and appends the replicator's checkpoints. An *epoch* is the time during which this replicator serves the
//! consumers. A *checkpoint* is a set of changes that it has made to the table.
//!
//! Invariant: during an epoch, the table at the end of the log is the loaded table with all appended checkpoints of that epoch. So no
//! checkpoint is dropped unless its epoch ends.
//!
//! From [`FeatureLevel::STORED_LEASES`] on, the last checkpoints of an epoch store the running leases, and the first checkpoint of the next
//! deletes them. So a node that stops begins no epoch.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use raftlog_application::RaftReplica;
use raftlog_application::table::{CHANGES_BYTES_MAX, ReplicatedTableDelta};
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::Term;
use raftlog_replicate_log::{ConsumersControl, EpochCheckpoint};
use raftlog_time::MonotonicTime;

use crate::api::{CheckpointCounts, Output, ToReplicator};

/// While there are consumers, the replicator learns the time of the log at this interval. That needs no deadline, because a leader wakes
/// up for its heartbeats.
const LOG_TIME_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while a consumer has a delay. Only a report makes an operation due, so it comes up to this much late.
const DELAY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Epochs {
    /// The number of the last epoch that has begun.
    number: u64,
    state: State,
    /// The stream has not taken the last part of a table. The next part waits, so that the queue holds one part and not a whole table.
    is_part_queued: bool,
    /// The node's process is about to end.
    is_stopping: bool,
    counts: CheckpointCounts,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Ended,
    /// The table is being sent in this term. Its groups up to and including this name were sent.
    Loading(Term, Arc<str>),
    Begun(Epoch),
}

#[derive(Debug)]
struct Epoch {
    term: Term,
    phase: Phase,
    unconfirmed: Option<Unconfirmed>,
    /// The value of `ConsumersControl::Full` that the replicator was last sent.
    is_full: bool,
    /// When the replicator was last sent the time of the log, which also permits it to store leases.
    time_sent_at: Option<MonotonicTime>,
    /// When to look for consumers with a delay again.
    next_look: MonotonicTime,
    /// A consumer had a delay at the last look.
    has_delays: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// The replicator was asked for its last checkpoint.
    HandingOver,
    /// The last checkpoint has arrived.
    HandedOver,
    /// The last checkpoint has arrived unasked, because the replicator stops. It would begin no further epoch.
    ReplicatorStops,
}

/// A checkpoint that the replicator does not know to be committed.
#[derive(Debug)]
enum Unconfirmed {
    /// It waits until it may be appended.
    Held(Arc<ReplicatedTableDelta>),
    /// The checkpoint is in the log, or it is an empty last checkpoint, which needs no entry.
    Appended,
}

fn send(control: ConsumersControl, outputs: &mut Vec<Output>) {
    outputs.push(Output::Replicator(ToReplicator::Consumers(control)));
}

pub(super) fn has_consumers(raft: &RaftReplica) -> bool {
    raft.log().replicated_state().table.groups().len() > 0
}

pub(super) fn stores_leases(raft: &RaftReplica) -> bool {
    raft.committed_feature_level() >= FeatureLevel::STORED_LEASES
}

impl Epoch {
    fn send_time_if_due(&mut self, now: MonotonicTime, raft: &mut RaftReplica, outputs: &mut Vec<Output>) {
        let mut is_due = self
            .time_sent_at
            .is_none_or(|sent_at| has_consumers(raft) && now >= sent_at + LOG_TIME_INTERVAL);
        if now >= self.next_look {
            self.next_look = now + DELAY_INTERVAL;
            self.has_delays = raft.log().replicated_state().table.has_delays();
            is_due |= self.has_delays;
        }
        if is_due && stores_leases(raft) {
            self.time_sent_at = Some(now);
            send(ConsumersControl::LogTime(raft.next_time(now)), outputs);
        }
    }
}

impl Epochs {
    /// The stream has ended, which ends the epoch for the replicator too.
    pub(super) fn stream_ended(&mut self) {
        self.state = State::Ended;
        self.is_part_queued = false;
    }

    /// When the next report of the time is needed for a delay.
    pub(super) fn deadline(&self) -> MonotonicTime {
        match &self.state {
            State::Begun(epoch) if epoch.has_delays => epoch.next_look,
            _ => MonotonicTime::NEVER,
        }
    }

    pub(super) fn part_taken(&mut self) {
        self.is_part_queued = false;
    }

    pub(super) fn node_stops(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the node stops, and leaves the stored leases to the next leader, or to its own next start.
    pub(super) fn is_closing(&self, raft: &RaftReplica) -> bool {
        self.is_stopping && stores_leases(raft)
    }

    /// Whether the replicator has sent its last checkpoint because it stops.
    pub(super) fn replicator_stops(&self) -> bool {
        matches!(&self.state, State::Begun(epoch) if epoch.phase == Phase::ReplicatorStops)
    }

    pub(super) fn counts(&self) -> CheckpointCounts {
        self.counts
    }

    /// Whether an epoch goes on without checkpoints, for lack of space.
    pub(super) fn is_full(&self) -> bool {
        matches!(&self.state, State::Begun(epoch) if epoch.is_full)
    }

    /// Takes a checkpoint. The error is the replicator's violation of the protocol.
    pub(super) fn received(&mut self, checkpoint: EpochCheckpoint, raft: &RaftReplica) -> anyhow::Result<()> {
        let EpochCheckpoint {
            epoch: number,
            changes,
            is_last,
        } = checkpoint;
        ensure!(
            number <= self.number,
            "the replicator sends a checkpoint of epoch {number}, which has not begun"
        );
        let epoch = match &mut self.state {
            State::Begun(epoch) if number == self.number && leads_in(raft, epoch.term) => epoch,
            _ => return Ok(()),
        };
        match (epoch.phase, is_last) {
            _ if epoch.unconfirmed.is_some() => {
                bail!("the replicator sends a checkpoint before the previous checkpoint is committed")
            }
            (Phase::HandedOver | Phase::ReplicatorStops, _) => {
                bail!("the replicator sends a checkpoint after its last")
            }
            (Phase::Serving, true) if epoch.time_sent_at.is_some() => epoch.phase = Phase::ReplicatorStops,
            (Phase::Serving, true) => bail!("the replicator sends its last checkpoint without a handover"),
            (Phase::HandingOver, true) => epoch.phase = Phase::HandedOver,
            (_, false) => {}
        }
        epoch.unconfirmed = Some(if is_last && changes.0.is_empty() {
            Unconfirmed::Appended
        } else if raft.log().replicated_state().accepts(&changes) {
            Unconfirmed::Held(changes)
        } else {
            bail!(
                "the replicator sends a checkpoint that is empty, or beyond the limits of the table of consumers"
            )
        });
        Ok(())
    }

    /// Asks the replicator for its last checkpoint, if there are consumers and the log has space for it.
    pub(super) fn hand_over(&mut self, raft: &RaftReplica, outputs: &mut Vec<Output>) {
        if let State::Begun(epoch) = &mut self.state
            && has_consumers(raft)
            && epoch.phase == Phase::Serving
            && !epoch.is_full
        {
            epoch.phase = Phase::HandingOver;
            send(ConsumersControl::Handover, outputs);
        }
    }

    /// Whether the last checkpoint was requested or has arrived, and may still be stored. With leases it has to be committed, because a
    /// node without a successor has no transfer that would wait for that.
    pub(super) fn awaits_last_checkpoint(&self, raft: &RaftReplica) -> bool {
        let State::Begun(epoch) = &self.state else {
            return false;
        };
        let is_unstored = match epoch.unconfirmed {
            Some(Unconfirmed::Held(_)) => true,
            Some(Unconfirmed::Appended) => stores_leases(raft),
            None => false,
        };
        match epoch.phase {
            Phase::Serving => false,
            Phase::HandingOver => !epoch.is_full,
            Phase::HandedOver | Phase::ReplicatorStops => !epoch.is_full && is_unstored,
        }
    }

    /// Ends an epoch whose replicator has stopped serving for a transfer of leadership that has failed. The epoch first gets its
    /// checkpoint confirmed, so that clients learn the outcome of their commands. Returns whether it has ended.
    pub(super) fn end_after_failed_transfer(
        &mut self,
        raft: &RaftReplica,
        outputs: &mut Vec<Output>,
    ) -> bool {
        let is_over = |epoch: &Epoch| {
            matches!(epoch.phase, Phase::HandingOver | Phase::HandedOver)
                && (epoch.unconfirmed.is_none() || epoch.is_full)
        };
        let ends = !self.is_closing(raft) && matches!(&self.state, State::Begun(epoch) if is_over(epoch));
        if ends {
            self.end(outputs);
        }
        ends
    }

    fn end(&mut self, outputs: &mut Vec<Output>) {
        self.state = State::Ended;
        send(ConsumersControl::End, outputs);
    }

    /// Continues the exchange with a replicator that is being fed. `has_space` is false if the own log or disk is nearly full. Returns
    /// whether a checkpoint was appended.
    pub(super) fn poll(
        &mut self,
        now: MonotonicTime,
        raft: &mut RaftReplica,
        has_space: bool,
        outputs: &mut Vec<Output>,
    ) -> bool {
        if let State::Loading(term, _) | State::Begun(Epoch { term, .. }) = self.state
            && !leads_in(raft, term)
        {
            self.end(outputs);
        }
        if !self.is_closing(raft) {
            self.load(now, raft, outputs);
        }
        let State::Begun(epoch) = &mut self.state else {
            return false;
        };
        epoch.send_time_if_due(now, raft, outputs);
        let is_full = !(has_space && raft.has_spare_space(now));
        if epoch.is_full != is_full {
            epoch.is_full = is_full;
            send(ConsumersControl::Full(is_full), outputs);
        }
        match &epoch.unconfirmed {
            Some(Unconfirmed::Held(changes)) if !is_full && raft.append_checkpoint(now, changes) => {
                self.counts.appended += 1;
                self.counts.bytes += changes.bytes() as u64;
                epoch.unconfirmed = Some(Unconfirmed::Appended);
                // The checkpoint may have set the first delay.
                epoch.next_look = now;
                return true;
            }
            Some(Unconfirmed::Appended) if !raft.log().state().has_uncommitted_checkpoint() => {
                epoch.unconfirmed = None;
                send(ConsumersControl::Committed, outputs);
            }
            _ => {}
        }
        false
    }

    /// Sends the next part of the table, and begins the epoch after the last.
    fn load(&mut self, now: MonotonicTime, raft: &mut RaftReplica, outputs: &mut Vec<Output>) {
        let after = match &self.state {
            State::Ended => "",
            State::Loading(_, after) => after,
            State::Begun(_) => return,
        };
        let Some(term) = raft.checkpoints_in().filter(|_| !self.is_part_queued) else {
            return;
        };
        let table = &raft.log().replicated_state().table;
        let (part, has_more) = table.part_after(after, CHANGES_BYTES_MAX);
        if let Some(last) = part.0.last() {
            self.state = State::Loading(term, Arc::clone(&last.name));
            self.is_part_queued = true;
            send(ConsumersControl::Load(Arc::new(part)), outputs);
        }
        if !has_more {
            self.number += 1;
            let mut epoch = Epoch {
                term,
                phase: Phase::Serving,
                unconfirmed: None,
                is_full: false,
                time_sent_at: None,
                next_look: now,
                has_delays: false,
            };
            epoch.send_time_if_due(now, raft, outputs);
            self.state = State::Begun(epoch);
            send(ConsumersControl::Begin(self.number), outputs);
        }
    }
}

fn leads_in(raft: &RaftReplica, term: Term) -> bool {
    raft.is_leader() && raft.term() == term
}
