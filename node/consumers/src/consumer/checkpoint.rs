//! A consumer's part of a checkpoint: the difference between its stored state and its state in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_application::table::Change;
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;

use super::Consumer;
use super::acks::truncated;
use super::queue::State;
use crate::stored::{Row, Stored};
use crate::{AT_ONCE, Context};

/// If a consumer has no workers and its position passes only operations that do not match, the position is stored at this interval.
const IDLE_POSITION_INTERVAL: Duration = Duration::from_mins(1);
/// The oldest parked queues, up to this number, are stored with their attempts and their error.
const EXPLAINED_MAX: usize = 256;
/// This much of an error is stored.
const ERROR_BYTES_MAX: usize = 200;

impl Consumer {
    /// Whether the consumer may differ from its stored state, so that the next checkpoint has to compare them.
    pub(crate) fn may_have_changed(&self) -> bool {
        self.has_command || self.queues.is_edited || self.is_position_due()
    }

    /// Scans up to `commit`, so that the position passes the operations that do not match. If the consumer has no workers, the new position
    /// is stored only at [`IDLE_POSITION_INTERVAL`]. It counts as having workers while it is active, which lasts for
    /// [`ACTIVE_FOR`](super::ACTIVE_FOR) after the last call of a worker, a retry or a drop.
    ///
    /// The epoch calls this for all consumers at its `POSITION_INTERVAL`, not for each commit.
    pub(crate) fn follow_commit(&mut self, now: Time, commit: OperationIndex) {
        self.scan_through(commit);
        if self.is_active() {
            self.store_position_through(commit);
        } else if now >= self.stored_at + IDLE_POSITION_INTERVAL {
            self.store_position_through(self.ahead.position());
        }
    }

    /// Scans up to the committed `index`, and has every move of the position stored until it gets there.
    pub(crate) fn store_position_through(&mut self, index: OperationIndex) {
        if index > self.store_through {
            self.store_through = index;
            self.scan_through(index);
        }
    }

    fn scan_through(&mut self, index: OperationIndex) {
        self.reads.wanted_through = self.reads.wanted_through.max(index);
        self.deadline = AT_ONCE;
    }

    /// Whether the position has moved in a way that is worth a checkpoint.
    fn is_position_due(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| {
            let has_moved = stored.position != self.ahead.position();
            has_moved && (self.has_passed_match || stored.position < self.store_through)
        })
    }

    /// Returns the consumer's change for a checkpoint, and from then on counts it as stored. Returns `None` if nothing has to be stored,
    /// or if the change exceeds `bytes_left`. In the latter case, [`Self::may_have_changed`] stays true.
    pub(crate) fn checkpoint(&mut self, now: Time, bytes_left: usize, context: &Context) -> Option<Change> {
        let current = self.to_stored(context);
        plant!(context.planted, ClosedQueueStaysStored, let current = {
            let mut rows = self.stored.as_ref().map(|stored| stored.rows.clone()).unwrap_or_default();
            rows.extend(current.rows);
            Stored { rows, ..current }
        });
        let differs = |stored: &Stored| stored.rows != current.rows || stored.settings != current.settings;
        // A command waits for a checkpoint, even if it has changed nothing that is stored.
        let is_due = self.has_command || self.is_position_due() || self.stored.as_ref().is_none_or(differs);
        let change = is_due.then(|| current.change(&self.name, self.stored.as_ref()));
        if change.as_ref().is_some_and(|change| change.bytes() > bytes_left) {
            return None;
        }
        if is_due {
            self.stored = Some(current);
            self.stored_at = now;
        }
        self.has_command = false;
        self.has_passed_match = false;
        self.queues.is_edited = false;
        change
    }

    /// Returns the state that a checkpoint would store now.
    pub(crate) fn to_stored(&self, context: &Context) -> Stored {
        let parked = self
            .queues
            .all()
            .values()
            .filter(|queue| queue.state == State::Parked);
        let mut parked: Vec<_> = parked.map(|queue| queue.next).collect();
        parked.sort_unstable();
        let first_unexplained = parked.get(EXPLAINED_MAX);
        let mut rows = BTreeMap::new();
        for (subject, queue) in self.queues.all() {
            // A queue stays open while it is leased, or held until a command is committed, even if all its operations are done.
            if queue.next > queue.last {
                continue;
            }
            plant!(
                context.planted,
                CheckpointPassesLeased,
                if let State::Leased { .. } = queue.state {
                    continue;
                }
            );
            // `next` and `time` are lower bounds: they need not be the index and the time of an operation of this queue.
            let mut row = Row {
                next: queue.next,
                time: queue.time,
                is_parked: queue.state == State::Parked,
                attempts: 0,
                error: String::new(),
            };
            if row.is_parked && first_unexplained.is_none_or(|first| queue.next < *first) {
                row.attempts = queue.failures;
                row.error = truncated(&queue.error, ERROR_BYTES_MAX);
            }
            rows.insert(Arc::clone(subject), row);
        }
        Stored {
            settings: self.settings.clone(),
            position: self.ahead.position(),
            rows,
        }
    }
}
