//! The position of the walk, and the cursor by which the next leader continues it.
//!
//! The position is valid for the operations that the walk has seen, and goes back if a new operation could have a lower key. A cursor
//! has to be valid for ever, so it stays at or below the lowest key that a future operation can have.

use raftlog_model::clock::ClockCorrections;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::schedule::{ScheduleCursor, ScheduleKey};
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::ScheduleWalkLimits;
use crate::held::HeldSchedules;

/// The lowest key above this one.
pub(crate) fn key_after(key: ScheduleKey) -> ScheduleKey {
    ScheduleKey {
        time: key.time,
        index: key.index.saturating_add(1),
    }
}

#[derive(Debug)]
pub(crate) struct ScheduleCursorTracker {
    limits: ScheduleWalkLimits,
    /// No setting that was seen and has a lower key is pending at the end of the node's log, unless it is held.
    pub(crate) position: ScheduleKey,
    held: Option<HeldSchedules>,
    /// The time of the last operation that was seen, and the index after it.
    lowest_future_key: ScheduleKey,
    /// `None` until an operation was seen.
    stored: Option<ScheduleCursor>,
    /// A stored cursor below this key is worth an operation.
    milestone: ScheduleKey,
    keys_since_milestone: usize,
    next_operation: MonotonicTime,
}

impl ScheduleCursorTracker {
    pub(crate) fn new(now: MonotonicTime, limits: ScheduleWalkLimits) -> Self {
        Self {
            limits,
            position: ScheduleKey::default(),
            held: None,
            lowest_future_key: ScheduleKey::default(),
            stored: None,
            milestone: ScheduleKey::default(),
            keys_since_milestone: 0,
            next_operation: now + limits.cursor_interval,
        }
    }

    /// `None` until an operation was seen.
    pub(crate) fn first_unseen(&self) -> Option<OperationIndex> {
        self.stored.map(|_| self.lowest_future_key.index)
    }

    /// Takes the time of the first unseen operation, the time and index of the last, and the cursor in the log.
    pub(crate) fn operations_seen(
        &mut self,
        first_time: UnixMicros,
        last: ScheduleKey,
        stored: ScheduleCursor,
    ) {
        let lowest_new_key = ScheduleKey {
            time: first_time,
            index: self.lowest_future_key.index,
        };
        plant!(WalkNeverGoesBack, let lowest_new_key = self.position);
        self.position = self.position.min(lowest_new_key);
        self.position = self.position.max(stored.key);
        self.milestone = self.milestone.min(self.position);
        self.lowest_future_key = key_after(last);
        self.stored = Some(stored);
    }

    pub(crate) fn advance(&mut self, position: ScheduleKey, keys: usize) {
        self.position = position;
        self.keys_since_milestone += keys;
        if self.keys_since_milestone >= self.limits.cursor_keys {
            self.keys_since_milestone = 0;
            self.milestone = position;
        }
    }

    pub(crate) fn hold(&mut self, held: HeldSchedules) {
        self.held = Some(self.held.map_or(held, |earlier| earlier.merged(held)));
    }

    /// Goes back to the held schedules if one may be due at this log time.
    pub(crate) fn release(&mut self, now: UnixMicros, corrections: &ClockCorrections) {
        if let Some(held) = self.held.take_if(|held| held.may_be_due(now, corrections)) {
            self.position = self.position.min(held.first);
            self.milestone = self.milestone.min(self.position);
        }
    }

    fn up_to_held(&self, key: ScheduleKey) -> ScheduleKey {
        self.held.map_or(key, |held| key.min(held.first))
    }

    /// The cursor to store for a position.
    pub(crate) fn cursor_at(&self, position: ScheduleKey) -> Option<ScheduleCursor> {
        let key = self.up_to_held(position.min(self.lowest_future_key));
        plant!(CursorPassesLogTime, let key = position);
        self.stored.map(|stored| ScheduleCursor { key, ..stored })
    }

    /// The cursor for an operation of its own, if one is due. In an idle log, the first such operation only brings the time up to date.
    pub(crate) fn take_due_cursor(&mut self, now: MonotonicTime) -> Option<ScheduleCursor> {
        if now < self.next_operation || self.stored?.key >= self.up_to_held(self.milestone) {
            return None;
        }
        self.next_operation = now + self.limits.cursor_interval;
        self.cursor_at(self.position)
    }
}
