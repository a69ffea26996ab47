//! The node's half of the [exchange about consumers](replicate_log::ConsumersControl). The leader loads the committed table into its
//! replicator, begins an epoch, and appends the replicator's checkpoints. An *epoch* is the time during which this replicator serves the
//! consumers. A *checkpoint* is a set of changes that it has made to the table.
//!
//! Invariant: during an epoch, the table at the end of the log is the loaded table with all appended checkpoints of that epoch. So no
//! checkpoint is dropped unless its epoch ends.

use std::sync::Arc;

use anyhow::{bail, ensure};
use raftlog_application::Replica;
use raftlog_application::table::{CHANGES_BYTES_MAX, Changes};
use raftlog_raft::ids::Term;
use raftlog_time::Time;
use replicate_log::{Checkpoint, ConsumersControl};

use crate::api::{CheckpointCounts, Output, ToReplicator};

#[derive(Debug, Default)]
pub(super) struct Epochs {
    /// The number of the last epoch that has begun.
    number: u64,
    state: State,
    /// The stream has not taken the last part of a table. The next part waits, so that the queue holds one part and not a whole table.
    is_part_queued: bool,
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
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// The replicator was asked for its last checkpoint.
    HandingOver,
    /// The last checkpoint has arrived.
    HandedOver,
}

/// A checkpoint that the replicator does not know to be committed.
#[derive(Debug)]
enum Unconfirmed {
    /// It waits until it may be appended.
    Held(Arc<Changes>),
    /// The checkpoint is in the log, or it is an empty last checkpoint, which needs no entry.
    Appended,
}

fn send(control: ConsumersControl, outputs: &mut Vec<Output>) {
    outputs.push(Output::Replicator(ToReplicator::Consumers(control)));
}

impl Epochs {
    /// The stream has ended, which ends the epoch for the replicator too.
    pub(super) fn stream_ended(&mut self) {
        self.state = State::Ended;
        self.is_part_queued = false;
    }

    pub(super) fn part_taken(&mut self) {
        self.is_part_queued = false;
    }

    pub(super) fn counts(&self) -> CheckpointCounts {
        self.counts
    }

    /// Whether an epoch goes on without checkpoints, for lack of space.
    pub(super) fn is_full(&self) -> bool {
        matches!(&self.state, State::Begun(epoch) if epoch.is_full)
    }

    /// Takes a checkpoint. The error is the replicator's violation of the protocol.
    pub(super) fn received(&mut self, checkpoint: Checkpoint, raft: &Replica) -> anyhow::Result<()> {
        let Checkpoint {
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
            (Phase::HandedOver, _) => bail!("the replicator sends a checkpoint after its last"),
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

    /// Asks the replicator for its last checkpoint, if there are consumers and the log has space for it. Returns whether it did.
    pub(super) fn hand_over(&mut self, raft: &Replica, outputs: &mut Vec<Output>) -> bool {
        let State::Begun(epoch) = &mut self.state else {
            return false;
        };
        let has_consumers = raft.log().replicated_state().table.groups().len() > 0;
        let asks = has_consumers && epoch.phase == Phase::Serving && !epoch.is_full;
        if asks {
            epoch.phase = Phase::HandingOver;
            send(ConsumersControl::Handover, outputs);
        }
        asks
    }

    /// Whether the last checkpoint was requested, and may still be appended.
    pub(super) fn awaits_last_checkpoint(&self) -> bool {
        let State::Begun(epoch) = &self.state else {
            return false;
        };
        let is_held = matches!(epoch.unconfirmed, Some(Unconfirmed::Held(_)));
        match epoch.phase {
            Phase::Serving => false,
            Phase::HandingOver => !epoch.is_full,
            Phase::HandedOver => !epoch.is_full && is_held,
        }
    }

    /// Ends an epoch whose replicator has stopped serving for a transfer of leadership that has failed. The epoch first gets its
    /// checkpoint confirmed, so that clients learn the outcome of their commands. Returns whether it has ended.
    pub(super) fn end_after_failed_transfer(&mut self, outputs: &mut Vec<Output>) -> bool {
        let is_over =
            |epoch: &Epoch| epoch.phase != Phase::Serving && (epoch.unconfirmed.is_none() || epoch.is_full);
        let ends = matches!(&self.state, State::Begun(epoch) if is_over(epoch));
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
        now: Time,
        raft: &mut Replica,
        has_space: bool,
        outputs: &mut Vec<Output>,
    ) -> bool {
        if let State::Loading(term, _) | State::Begun(Epoch { term, .. }) = self.state
            && !leads_in(raft, term)
        {
            self.end(outputs);
        }
        self.load(raft, outputs);
        let State::Begun(epoch) = &mut self.state else {
            return false;
        };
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
    fn load(&mut self, raft: &Replica, outputs: &mut Vec<Output>) {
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
            self.state = State::Begun(Epoch {
                term,
                phase: Phase::Serving,
                unconfirmed: None,
                is_full: false,
            });
            send(ConsumersControl::Begin(self.number), outputs);
        }
    }
}

fn leads_in(raft: &Replica, term: Term) -> bool {
    raft.is_leader() && raft.term() == term
}
