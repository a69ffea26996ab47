//! A consumer's part of a checkpoint: the difference between its stored state and its state in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_application::table::Change;
use raftlog_planted::Bug;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;

use super::Consumer;
use super::acks::cut;
use super::queue::State;
use crate::Context;
use crate::stored::{Row, Stored};

/// Without workers and snapshots, a position that has passed no match is stored at this interval.
const IDLE_POSITION_INTERVAL: Duration = Duration::from_mins(1);
/// This many parked queues are stored with their attempts, and with this many bytes of their error.
const EXPLAINED_MAX: usize = 256;
const ERROR_BYTES_MAX: usize = 200;

impl Consumer {
    /// Whether the next checkpoint has to look at it.
    pub(crate) fn may_have_changed(&self) -> bool {
        self.has_command || self.queues.is_edited || self.is_position_due()
    }

    /// Has the position pass the committed operations that do not match. A consumer without workers rarely causes a checkpoint by that.
    pub(crate) fn follow_commit(&mut self, now: Time, commit: OperationIndex) {
        self.scan_through(commit);
        if self.is_active() {
            self.store_position_through(commit);
        } else if now >= self.stored_at + IDLE_POSITION_INTERVAL {
            self.store_position_through(self.ahead.position());
        }
    }

    /// Has the position pass the operations up to the committed `index` that do not match, and has it stored.
    pub(crate) fn store_position_through(&mut self, index: OperationIndex) {
        if index > self.store_through {
            self.store_through = index;
            self.scan_through(index);
        }
    }

    fn scan_through(&mut self, index: OperationIndex) {
        self.reads.reach = self.reads.reach.max(index);
        self.deadline = Time(0);
    }

    fn is_position_due(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| {
            let has_moved = stored.position != self.ahead.position();
            has_moved && (self.has_passed_match || stored.position < self.store_through)
        })
    }

    /// Its change for a checkpoint with this many bytes left, which then counts as stored. If it does not fit, it waits for the next.
    pub(crate) fn checkpoint(&mut self, now: Time, bytes_left: usize, context: &Context) -> Option<Change> {
        let mut current = self.to_stored(context);
        if let Some(stored) = self
            .stored
            .as_ref()
            .filter(|_| context.planted.has(Bug::ClosedQueueStaysStored))
        {
            for (subject, row) in &stored.rows {
                current
                    .rows
                    .entry(Arc::clone(subject))
                    .or_insert_with(|| row.clone());
            }
        }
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
        // A queue that is leased or held may have nothing left.
        for (subject, queue) in self
            .queues
            .all()
            .iter()
            .filter(|(_, queue)| queue.next <= queue.last)
        {
            if matches!(queue.state, State::Leased { .. }) && context.planted.has(Bug::CheckpointPassesLeased)
            {
                continue;
            }
            let is_parked = queue.state == State::Parked;
            let is_explained = is_parked && first_unexplained.is_none_or(|first| queue.next < *first);
            let (attempts, error) = if is_explained {
                (queue.failures, cut(&queue.error, ERROR_BYTES_MAX))
            } else {
                Default::default()
            };
            let next = queue.next;
            let time = queue.time;
            rows.insert(
                Arc::clone(subject),
                Row {
                    next,
                    time,
                    is_parked,
                    attempts,
                    error,
                },
            );
        }
        Stored {
            settings: self.settings.clone(),
            position: self.ahead.position(),
            rows,
        }
    }
}
