//! Counts the operations that are pending and scheduled, once a client has requested the status.

use std::sync::Arc;

use raftlog_consumer_model::grouping::SHALLOW_GROUP;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;

use super::backlog::DeliveryBacklog;
use super::queue::QueueDepth;
use super::reads::ConsumerReadState;
use crate::ConsumerContext;
use crate::consumer::budget::READ_BYTES_MAX;
use crate::consumer::delay;
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult};

/// A running count of the operations that are not done. It begins with those that were there when it was created, adds later matches, and
/// subtracts the operations that were done since. So each operation is counted once, however often clients ask.
#[derive(Debug)]
struct RunningBacklogCount {
    /// Distinguishes the results of this count's reads from those of an earlier count.
    number: u64,
    /// The open queues and backlogs at the beginning whose operations still have to be counted in the log, each with its first and last index.
    uncounted: Vec<(UncountedOperations, OperationIndex, OperationIndex)>,
    /// The number of operations in the other open queues and backlogs at the beginning.
    in_queues: u64,
    /// The value of [`ConsumerBacklogCounter::done`] at the beginning.
    done_before: u64,
    /// The number of matches that the position had passed at the beginning.
    passed_before: u64,
    /// The matches that are counted.
    all: FilterMatchCountAtIndex,
    /// The part of them that is known to be due.
    due: FilterMatchCountAtIndex,
    /// The last count of due matches has searched up to this index.
    due_searched: OperationIndex,
    /// A client has asked since that count began, and more may be due by now.
    is_due_wanted: bool,
    /// A client has asked for the count up to this index.
    wanted: OperationIndex,
    is_reading: bool,
    /// The count began with the depths that the queues had tracked.
    trusts_depths: bool,
}

#[derive(Debug)]
enum UncountedOperations {
    /// Those of the queue with this subject.
    Queue(Arc<str>),
    /// Those in the backlog of the group with this name.
    Backlog(Arc<str>),
}

impl UncountedOperations {
    /// Adds a count to the depth of the queue or backlog. A partial depth is complete after the last count.
    fn add_to_depth(&self, count: u64, is_last: bool, backlog: &mut DeliveryBacklog) {
        let add = |depth: &mut QueueDepth| {
            // A queue or backlog that was closed and opened again meanwhile knows its depth.
            if depth.is_partial {
                depth.count += count.cast_signed();
                depth.is_partial = !is_last;
                depth.is_tracked = is_last;
            }
        };
        let queues = &mut backlog.queues;
        match self {
            Self::Queue(subject) => _ = queues.edit(subject, |queue| add(&mut queue.depth)),
            Self::Backlog(name) => {
                if let Some(slot) = queues.groups.slot_of(name) {
                    queues
                        .groups
                        .edit_backlog(slot, |backlog| add(&mut backlog.depth));
                }
            }
        }
    }
}

/// The number of matches up to an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FilterMatchCountAtIndex {
    through: OperationIndex,
    /// The value that [`ReadAheadBuffer::match_count`](super::read_ahead::ReadAheadBuffer::match_count) will have once the scan has reached `through`.
    match_count: u64,
}

/// The operations that are not done.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BacklogCounts {
    pub(crate) pending: u64,
    pub(crate) scheduled: u64,
}

/// Every operation that leaves the backlog has to be [recorded](Self::record_done), or else the count [invalidated](Self::invalidate).
#[derive(Debug, Default)]
pub(crate) struct ConsumerBacklogCounter {
    /// The number of operations that were done since the consumer was created, loaded or reset. A new filter does not restart it. A drop
    /// counts as one operation for each queue, even if it skips several that are gone.
    done: u64,
    /// `None` until a client asks for the status.
    current: Option<RunningBacklogCount>,
    /// The sequence number of the latest pending count.
    last_number: u64,
}

impl ConsumerBacklogCounter {
    pub(crate) fn record_done(&mut self, operations: usize) {
        self.done += operations as u64;
    }

    /// Discards the pending count. The next request begins another.
    pub(crate) fn invalidate(&mut self) {
        self.current = None;
    }

    /// Discards the pending count if it relies on depths that may no longer be true.
    pub(crate) fn tracked_depths_changed(&mut self) {
        self.current.take_if(|pending| pending.trusts_depths);
    }

    /// Requests a count of the operations up to `commit`.
    pub(crate) fn request(
        &mut self,
        commit: OperationIndex,
        settings: &ValidatedConsumerSettings,
        backlog: &mut DeliveryBacklog,
    ) {
        // Without open queues and backlogs, all that the position has passed is done. A pending count that disagrees has counted tombstones.
        let passed = backlog.read_ahead.match_count() - backlog.read_ahead.count();
        let disagrees = |pending: &mut RunningBacklogCount| {
            pending.in_queues + passed - pending.passed_before > self.done - pending.done_before
        };
        if backlog.queues.is_empty() && !backlog.queues.groups.has_backlogs() {
            self.current.take_if(disagrees);
        }
        let mut pending = self.current.take().unwrap_or_else(|| self.new_count(backlog));
        pending.wanted = pending.wanted.max(commit);
        pending.is_due_wanted = !settings.delay.is_zero();
        self.current = Some(pending);
    }

    /// Begins a pending count, and with it the depths of the queues.
    fn new_count(&mut self, backlog: &mut DeliveryBacklog) -> RunningBacklogCount {
        self.last_number += 1;
        let mut uncounted = Vec::new();
        let mut in_queues = 0;
        let trusts_depths = !backlog.queues.dormant.is_empty();
        let untracked = backlog.queues.dormant.untracked_subjects();
        for subject in backlog.queues.select(|_, _| true).into_iter().chain(untracked) {
            backlog.queues.edit(&subject, |queue| {
                let tracked = u64::try_from(queue.depth.count)
                    .ok()
                    .filter(|_| trusts_depths && queue.depth.is_tracked);
                let count = queue.count().map(|count| count as u64).or(tracked);
                match count {
                    Some(count) => in_queues += count,
                    None => uncounted.push((
                        UncountedOperations::Queue(Arc::clone(&subject)),
                        queue.next,
                        queue.last,
                    )),
                }
                queue.depth = QueueDepth::beginning_at(count);
            });
        }
        backlog.queues.groups.edit_backlogs(|name, backlog| {
            let count = backlog.known_depth();
            match count {
                Some(count) => in_queues += count,
                None => uncounted.push((
                    UncountedOperations::Backlog(Arc::clone(name)),
                    backlog.next(),
                    backlog.last,
                )),
            }
            backlog.depth = QueueDepth::beginning_at(count);
        });
        for members in backlog.queues.dormant.classes().values() {
            in_queues = in_queues.saturating_add_signed(members.depth);
        }
        RunningBacklogCount {
            number: self.last_number,
            uncounted,
            in_queues,
            done_before: self.done,
            passed_before: backlog.read_ahead.match_count() - backlog.read_ahead.count(),
            all: scanned_matches(backlog),
            due: scanned_matches(backlog),
            due_searched: OperationIndex(0),
            is_due_wanted: false,
            wanted: OperationIndex(0),
            is_reading: false,
            trusts_depths,
        }
    }

    /// Begins the next read of the pending count: one for each uncounted queue or backlog, one for the matches that were not scanned, and one for
    /// those of them that are due.
    pub(crate) fn begin_read(
        &mut self,
        settings: &ValidatedConsumerSettings,
        backlog: &DeliveryBacklog,
        reads: &ConsumerReadState,
        context: &mut ConsumerContext,
    ) {
        let scanned = scanned_matches(backlog);
        let due_through = delay::due_through(settings, context);
        let Some(pending) = self.current.as_mut().filter(|pending| !pending.is_reading) else {
            return;
        };
        for mark in [&mut pending.all, &mut pending.due] {
            if scanned.through >= mark.through {
                *mark = scanned;
            }
        }
        let mut purpose = ConsumerReadPurpose::Count(pending.number);
        let (selection, from, to) = match pending.uncounted.last() {
            Some((UncountedOperations::Queue(subject), first, last)) => {
                (settings.selection_of(subject), *first, *last)
            }
            Some((UncountedOperations::Backlog(name), first, last)) => {
                if &**name == SHALLOW_GROUP {
                    purpose = ConsumerReadPurpose::CountShallow(pending.number);
                }
                (settings.selection_of_group(name), *first, *last)
            }
            // A scan that is in progress counts the matches too, so the pending count waits for it.
            None if reads.is_scanning() => return,
            None if pending.all.through < pending.wanted => {
                (settings.selection(), pending.all.through + 1, pending.wanted)
            }
            None if pending.is_due_wanted => {
                pending.is_due_wanted = false;
                if pending.due.through >= pending.all.through
                    || backlog.read_ahead.first_scheduled().is_some()
                {
                    pending.due_searched = pending.all.through;
                    return;
                }
                purpose = ConsumerReadPurpose::CountDue(pending.number, due_through);
                (settings.selection(), pending.due.through + 1, pending.all.through)
            }
            None => return,
        };
        pending.is_reading = true;
        let bytes = if matches!(purpose, ConsumerReadPurpose::CountShallow(_)) {
            READ_BYTES_MAX
        } else {
            0
        };
        context.effects.push(ConsumerEffect::Read(reads.request(
            purpose,
            selection,
            from,
            Some(to),
            bytes,
        )));
    }

    /// Takes the result of a read of the pending count with this number. If the read has failed, the pending count is discarded.
    pub(crate) fn read_completed(
        &mut self,
        number: u64,
        read: &ConsumerReadRequest,
        found: &ConsumerReadResult,
        settings: &ValidatedConsumerSettings,
        backlog: &mut DeliveryBacklog,
    ) {
        let Some(pending) = self.current.as_mut().filter(|pending| pending.number == number) else {
            return;
        };
        pending.is_reading = false;
        match (found, pending.uncounted.pop(), read.to) {
            (ConsumerReadResult::Count(count), Some((counted, ..)), _) => {
                pending.in_queues += count;
                counted.add_to_depth(*count, true, backlog);
            }
            (ConsumerReadResult::Operations { operations, through }, Some((counted, _, last)), _) => {
                let groups = operations.iter().map(|it| settings.group_of(&it.subject));
                let count = groups.filter(|group| *group == Some(SHALLOW_GROUP)).count() as u64;
                pending.in_queues += count;
                counted.add_to_depth(count, *through == last, backlog);
                if *through < last {
                    pending.uncounted.push((counted, *through + 1, last));
                }
            }
            (ConsumerReadResult::Count(count), None, Some(to)) => {
                pending.all.match_count += count;
                pending.all.through = to;
            }
            (ConsumerReadResult::Due { count, through }, None, Some(to)) => {
                pending.due.match_count += count;
                pending.due.through = *through;
                pending.due_searched = to;
            }
            _ => self.current = None,
        }
    }

    /// Whether waiting would not improve the counts up to `commit`.
    pub(crate) fn is_ready(
        &self,
        commit: OperationIndex,
        settings: &ValidatedConsumerSettings,
        backlog: &DeliveryBacklog,
        context: &ConsumerContext,
    ) -> bool {
        self.current.as_ref().is_none_or(|pending| {
            let awaits_due = !settings.delay.is_zero() && (pending.is_due_wanted || pending.is_reading);
            !awaits_due && self.counts(commit, settings, backlog, context).is_some()
        })
    }

    /// `None` unless the pending count covers the operations up to `commit`.
    pub(crate) fn counts(
        &self,
        commit: OperationIndex,
        settings: &ValidatedConsumerSettings,
        backlog: &DeliveryBacklog,
        context: &ConsumerContext,
    ) -> Option<BacklogCounts> {
        let pending = self
            .current
            .as_ref()
            .filter(|pending| pending.uncounted.is_empty())?;
        // Either the pending count's own reads or the scans may have got further.
        let all = Some(pending.all.max(scanned_matches(backlog))).filter(|all| all.through >= commit)?;
        let counted = pending.in_queues + all.match_count - pending.passed_before;
        let not_done = counted.checked_sub(self.done - pending.done_before)?;
        if settings.delay.is_zero() {
            return Some(BacklogCounts {
                pending: not_done,
                scheduled: 0,
            });
        }
        let due = pending.due.max(scanned_matches(backlog));
        if pending.due_searched.max(due.through) < commit {
            return None;
        }
        let cohorts = backlog
            .queues
            .cohorts()
            .filter(|it| delay::is_scheduled(&it.oldest, settings, context));
        let due_through = delay::due_through(settings, context);
        let backlogs = backlog
            .queues
            .groups
            .backlogs()
            .filter(|(_, it)| it.time > due_through);
        let in_queues = cohorts
            .map(|it| it.depth)
            .chain(backlogs.map(|(_, it)| it.depth.count))
            .sum();
        let after_position = all.match_count.saturating_sub(due.match_count);
        let scheduled = after_position.saturating_add_signed(in_queues).min(not_done);
        plant!(ScheduledCountsAsPending, let scheduled = 0);
        Some(BacklogCounts {
            pending: not_done - scheduled,
            scheduled,
        })
    }
}

/// The matches that scans have counted. All of them are due.
fn scanned_matches(backlog: &DeliveryBacklog) -> FilterMatchCountAtIndex {
    FilterMatchCountAtIndex {
        through: backlog.read_ahead.scanned(),
        match_count: backlog.read_ahead.match_count(),
    }
}
