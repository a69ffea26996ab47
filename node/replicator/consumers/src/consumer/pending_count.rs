//! Counts the operations that are pending and scheduled, once a client has requested the status.

use std::sync::Arc;

use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;

use super::Consumer;
use super::queue::QueueDepth;
use crate::ConsumerContext;
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult};

/// A running count of the operations that are not done. It begins with those that were there when it was created, adds later matches, and
/// subtracts the operations that were done since. So each operation is counted once, however often clients ask.
#[derive(Debug)]
pub(super) struct PendingCount {
    /// Distinguishes the results of this count's reads from those of an earlier count.
    number: u64,
    /// The queues that were open at the beginning, and whose operations still have to be counted in the log. Each has its subject, and its
    /// first and last index.
    uncounted: Vec<(Arc<str>, OperationIndex, OperationIndex)>,
    /// The number of operations in the other queues that were open at the beginning.
    in_queues: u64,
    /// The value of [`Consumer::done`] at the beginning.
    done_before: u64,
    /// The number of matches that the position had passed at the beginning.
    passed_before: u64,
    /// The matches that are counted.
    all: MatchCountPosition,
    /// The part of them that is known to be due.
    due: MatchCountPosition,
    /// The last count of due matches has searched up to this index.
    due_searched: OperationIndex,
    /// A client has asked since that count began, and more may be due by now.
    is_due_wanted: bool,
    /// A client has asked for the count up to this index.
    wanted: OperationIndex,
    is_reading: bool,
}

/// The number of matches up to an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MatchCountPosition {
    through: OperationIndex,
    /// The value that [`ReadAheadBuffer::match_count`](super::ReadAheadBuffer::match_count) will have once the scan has reached `through`.
    match_count: u64,
}

/// The operations that are not done.
#[derive(Debug, Clone, Copy)]
pub(super) struct BacklogCounts {
    pub(super) pending: u64,
    pub(super) scheduled: u64,
}

impl Consumer {
    /// Requests a count of the operations up to `commit`.
    pub(super) fn request_pending_count(&mut self, commit: OperationIndex) {
        // Without open queues, all that the position has passed is done. A pending count that disagrees has counted tombstones.
        let passed = self.read_ahead.match_count - self.read_ahead.count();
        let disagrees = |tally: &mut PendingCount| {
            tally.in_queues + passed - tally.passed_before > self.done - tally.done_before
        };
        if self.queues.all().is_empty() {
            self.pending_count.take_if(disagrees);
        }
        let mut tally = self
            .pending_count
            .take()
            .unwrap_or_else(|| self.new_pending_count());
        tally.wanted = tally.wanted.max(commit);
        tally.is_due_wanted = !self.settings.delay.is_zero();
        self.pending_count = Some(tally);
    }

    /// Begins a pending count, and with it the depths of the queues.
    fn new_pending_count(&mut self) -> PendingCount {
        self.last_pending_count_number += 1;
        let mut uncounted = Vec::new();
        let mut in_queues = 0;
        for subject in self.queues.select(|_, _| true) {
            self.queues.edit(&subject, |queue| {
                let count = queue.count().map(|count| count as u64);
                match count {
                    Some(count) => in_queues += count,
                    None => uncounted.push((Arc::clone(&subject), queue.next, queue.last)),
                }
                queue.depth = QueueDepth {
                    count: count.unwrap_or(0).cast_signed(),
                    is_partial: count.is_none(),
                };
            });
        }
        PendingCount {
            number: self.last_pending_count_number,
            uncounted,
            in_queues,
            done_before: self.done,
            passed_before: self.read_ahead.match_count - self.read_ahead.count(),
            all: self.scanned_matches(),
            due: self.scanned_matches(),
            due_searched: OperationIndex(0),
            is_due_wanted: false,
            wanted: OperationIndex(0),
            is_reading: false,
        }
    }

    /// The matches that scans have counted. All of them are due.
    fn scanned_matches(&self) -> MatchCountPosition {
        MatchCountPosition {
            through: self.read_ahead.scanned,
            match_count: self.read_ahead.match_count,
        }
    }

    /// Begins the next read of the pending count: one for each uncounted queue, one for the matches that were not scanned, and one for
    /// those of them that are due.
    pub(super) fn continue_pending_count(&mut self, context: &mut ConsumerContext) {
        let scanned = self.scanned_matches();
        let due_through = self.due_through(context);
        let Some(tally) = self.pending_count.as_mut().filter(|tally| !tally.is_reading) else {
            return;
        };
        for mark in [&mut tally.all, &mut tally.due] {
            if scanned.through >= mark.through {
                *mark = scanned;
            }
        }
        let mut purpose = ConsumerReadPurpose::Count(tally.number);
        let (selection, from, to) = match tally.uncounted.last() {
            Some((subject, first, last)) => (self.settings.selection_of(subject), *first, *last),
            // A scan that is in progress counts the matches too, so the pending count waits for it.
            None if self.reads.is_scanning() => return,
            None if tally.all.through < tally.wanted => {
                (self.settings.selection(), tally.all.through + 1, tally.wanted)
            }
            None if tally.is_due_wanted => {
                tally.is_due_wanted = false;
                if tally.due.through >= tally.all.through || self.read_ahead.first_scheduled().is_some() {
                    tally.due_searched = tally.all.through;
                    return;
                }
                purpose = ConsumerReadPurpose::CountDue(tally.number, due_through);
                (
                    self.settings.selection(),
                    tally.due.through + 1,
                    tally.all.through,
                )
            }
            None => return,
        };
        tally.is_reading = true;
        context.effects.push(ConsumerEffect::Read(self.read_of(
            purpose,
            selection,
            from,
            Some(to),
            0,
        )));
    }

    /// Takes the result of a read of the pending count with this number. If the read has failed, the pending count is discarded.
    pub(super) fn counted(&mut self, number: u64, read: &ConsumerReadRequest, found: &ConsumerReadResult) {
        let Some(tally) = self.pending_count.as_mut().filter(|tally| tally.number == number) else {
            return;
        };
        tally.is_reading = false;
        match (found, tally.uncounted.pop(), read.to) {
            (ConsumerReadResult::Count(count), Some((subject, ..)), _) => {
                tally.in_queues += count;
                self.queues.edit(&subject, |queue| {
                    // A queue that was closed and opened again meanwhile knows its depth.
                    if std::mem::take(&mut queue.depth.is_partial) {
                        queue.depth.count += count.cast_signed();
                    }
                });
            }
            (ConsumerReadResult::Count(count), None, Some(to)) => {
                tally.all.match_count += count;
                tally.all.through = to;
            }
            (ConsumerReadResult::Due { count, through }, None, Some(to)) => {
                tally.due.match_count += count;
                tally.due.through = *through;
                tally.due_searched = to;
            }
            _ => self.pending_count = None,
        }
    }

    /// Whether waiting would not improve the counts up to `commit`.
    pub(super) fn is_pending_count_ready(&self, commit: OperationIndex, context: &ConsumerContext) -> bool {
        self.pending_count.as_ref().is_none_or(|tally| {
            let awaits_due = !self.settings.delay.is_zero() && (tally.is_due_wanted || tally.is_reading);
            !awaits_due && self.counts(commit, context).is_some()
        })
    }

    /// `None` unless the pending count covers the operations up to `commit`.
    pub(super) fn counts(&self, commit: OperationIndex, context: &ConsumerContext) -> Option<BacklogCounts> {
        let tally = self
            .pending_count
            .as_ref()
            .filter(|tally| tally.uncounted.is_empty())?;
        // Either the pending count's own reads or the scans may have got further.
        let all = Some(tally.all.max(self.scanned_matches())).filter(|all| all.through >= commit)?;
        let counted = tally.in_queues + all.match_count - tally.passed_before;
        let not_done = counted.checked_sub(self.done - tally.done_before)?;
        if self.settings.delay.is_zero() {
            return Some(BacklogCounts {
                pending: not_done,
                scheduled: 0,
            });
        }
        let due = tally.due.max(self.scanned_matches());
        if tally.due_searched.max(due.through) < commit {
            return None;
        }
        let queues = self
            .queues
            .all()
            .values()
            .filter(|queue| self.is_scheduled(queue, context));
        let in_queues = queues.map(|queue| queue.depth.count).sum();
        let after_position = all.match_count.saturating_sub(due.match_count);
        let scheduled = after_position.saturating_add_signed(in_queues).min(not_done);
        plant!(ScheduledCountsAsPending, let scheduled = 0);
        Some(BacklogCounts {
            pending: not_done - scheduled,
            scheduled,
        })
    }
}
