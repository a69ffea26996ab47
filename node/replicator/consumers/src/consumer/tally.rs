//! Counts the operations that are pending and scheduled, once somebody asks.

use std::sync::Arc;

use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;

use super::Consumer;
use super::queue::Size;
use crate::Context;
use crate::effect::Effect;
use crate::read::{Found, Purpose, Read};

/// A running count of the operations that are not done. It begins with those that were there when it was created, adds later matches, and
/// subtracts the operations that were done since. So each operation is counted once, however often clients ask.
#[derive(Debug)]
pub(super) struct Tally {
    /// Tells the results of this tally's reads from those of an earlier tally.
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
    all: Mark,
    /// The part of them that is known to be due.
    due: Mark,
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
struct Mark {
    through: OperationIndex,
    /// The value that [`Ahead::seen`](super::Ahead::seen) will have once the scan has reached `through`.
    seen: u64,
}

/// The operations that are not done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Counts {
    pub(super) pending: u64,
    pub(super) scheduled: u64,
}

impl Consumer {
    /// Has the tally count the operations up to `commit`.
    pub(super) fn want_tally(&mut self, commit: OperationIndex) {
        // Without open queues, all that the position has passed is done. A tally that disagrees has counted stubs.
        let passed = self.ahead.seen - self.ahead.count();
        let disagrees = |tally: &mut Tally| {
            tally.in_queues + passed - tally.passed_before > self.done - tally.done_before
        };
        if self.queues.all().is_empty() {
            self.tally.take_if(disagrees);
        }
        let mut tally = self.tally.take().unwrap_or_else(|| self.new_tally());
        tally.wanted = tally.wanted.max(commit);
        tally.is_due_wanted = !self.settings.delay.is_zero();
        self.tally = Some(tally);
    }

    /// Begins a tally, and with it the sizes of the queues.
    fn new_tally(&mut self) -> Tally {
        self.last_tally += 1;
        let mut uncounted = Vec::new();
        let mut in_queues = 0;
        for subject in self.queues.select(|_, _| true) {
            self.queues.edit(&subject, |queue| {
                let count = queue.count().map(|count| count as u64);
                match count {
                    Some(count) => in_queues += count,
                    None => uncounted.push((Arc::clone(&subject), queue.next, queue.last)),
                }
                queue.size = Size {
                    count: count.unwrap_or(0).cast_signed(),
                    is_partial: count.is_none(),
                };
            });
        }
        Tally {
            number: self.last_tally,
            uncounted,
            in_queues,
            done_before: self.done,
            passed_before: self.ahead.seen - self.ahead.count(),
            all: self.scanned_mark(),
            due: self.scanned_mark(),
            due_searched: OperationIndex(0),
            is_due_wanted: false,
            wanted: OperationIndex(0),
            is_reading: false,
        }
    }

    /// The matches that scans have counted. All of them are due.
    fn scanned_mark(&self) -> Mark {
        Mark {
            through: self.ahead.scanned,
            seen: self.ahead.seen,
        }
    }

    /// Begins the next read of the tally: one for each uncounted queue, one for the matches that were not scanned, and one for those of
    /// them that are due.
    pub(super) fn continue_tally(&mut self, context: &mut Context) {
        let scanned = self.scanned_mark();
        let due_through = self.due_through(context);
        let Some(tally) = self.tally.as_mut().filter(|tally| !tally.is_reading) else {
            return;
        };
        for mark in [&mut tally.all, &mut tally.due] {
            if scanned.through >= mark.through {
                *mark = scanned;
            }
        }
        let mut purpose = Purpose::Count(tally.number);
        let (selection, from, to) = match tally.uncounted.last() {
            Some((subject, first, last)) => (self.settings.selection_of(subject), *first, *last),
            // A scan that is in progress counts the matches too, so the tally waits for it.
            None if self.reads.is_scanning() => return,
            None if tally.all.through < tally.wanted => {
                (self.settings.selection(), tally.all.through + 1, tally.wanted)
            }
            None if tally.is_due_wanted => {
                tally.is_due_wanted = false;
                if tally.due.through >= tally.all.through || self.ahead.first_scheduled().is_some() {
                    tally.due_searched = tally.all.through;
                    return;
                }
                purpose = Purpose::CountDue(tally.number, due_through);
                (
                    self.settings.selection(),
                    tally.due.through + 1,
                    tally.all.through,
                )
            }
            None => return,
        };
        tally.is_reading = true;
        context
            .effects
            .push(Effect::Read(self.read_of(purpose, selection, from, Some(to), 0)));
    }

    /// Takes the result of a read of the tally with this number. If the read has failed, the tally is discarded.
    pub(super) fn counted(&mut self, number: u64, read: &Read, found: &Found) {
        let Some(tally) = self.tally.as_mut().filter(|tally| tally.number == number) else {
            return;
        };
        tally.is_reading = false;
        match (found, tally.uncounted.pop(), read.to) {
            (Found::Count(count), Some((subject, ..)), _) => {
                tally.in_queues += count;
                self.queues.edit(&subject, |queue| {
                    // A queue that was closed and opened again meanwhile knows its size.
                    if std::mem::take(&mut queue.size.is_partial) {
                        queue.size.count += count.cast_signed();
                    }
                });
            }
            (Found::Count(count), None, Some(to)) => {
                tally.all.seen += count;
                tally.all.through = to;
            }
            (Found::Due { count, through }, None, Some(to)) => {
                tally.due.seen += count;
                tally.due.through = *through;
                tally.due_searched = to;
            }
            _ => self.tally = None,
        }
    }

    /// Whether waiting would not improve the counts up to `commit`.
    pub(super) fn is_tally_ready(&self, commit: OperationIndex, context: &Context) -> bool {
        self.tally.as_ref().is_none_or(|tally| {
            let awaits_due = !self.settings.delay.is_zero() && (tally.is_due_wanted || tally.is_reading);
            !awaits_due && self.counts(commit, context).is_some()
        })
    }

    /// `None` unless the tally has counted the operations up to `commit`.
    pub(super) fn counts(&self, commit: OperationIndex, context: &Context) -> Option<Counts> {
        let tally = self.tally.as_ref().filter(|tally| tally.uncounted.is_empty())?;
        // Either the tally's own reads or the scans may have got further.
        let all = Some(tally.all.max(self.scanned_mark())).filter(|all| all.through >= commit)?;
        let counted = tally.in_queues + all.seen - tally.passed_before;
        let not_done = counted.checked_sub(self.done - tally.done_before)?;
        if self.settings.delay.is_zero() {
            return Some(Counts {
                pending: not_done,
                scheduled: 0,
            });
        }
        let due = tally.due.max(self.scanned_mark());
        if tally.due_searched.max(due.through) < commit {
            return None;
        }
        let queues = self
            .queues
            .all()
            .values()
            .filter(|queue| self.is_scheduled(queue, context));
        let in_queues = queues.map(|queue| queue.size.count).sum();
        let after_position = all.seen.saturating_sub(due.seen);
        let scheduled = after_position.saturating_add_signed(in_queues).min(not_done);
        plant!(context.planted, ScheduledCountsAsPending, let scheduled = 0);
        Some(Counts {
            pending: not_done - scheduled,
            scheduled,
        })
    }
}
