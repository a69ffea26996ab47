//! The status and the queues of a consumer, for clients. Pending operations are counted only when somebody asks.

use std::sync::Arc;

use raftlog_proto::v1::{self, ConsumerStall, QueueState};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;

use super::Consumer;
use super::queue::{Queue, Size, State};
use crate::api::{Effect, Refusal, require};
use crate::read::{Found, Purpose, Read};
use crate::settings::{Order, milliseconds};
use crate::worker_name::WorkerName;
use crate::{AT_ONCE, Context};

const LISTED_DEFAULT: usize = 1_000;
const LISTED_MAX: usize = 10_000;
/// A list of queues ends after this many bytes of subjects, errors and names.
const LIST_BYTES_MAX: usize = 2 << 20;

/// A running count of pending operations. It begins with the operations that were pending when it was created, adds later matches, and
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
    /// The value that [`Ahead::seen`](super::Ahead::seen) will have once the scan has reached `through`.
    seen: u64,
    /// The matches up to this index are counted.
    through: OperationIndex,
    /// A client has asked for the count up to this index.
    wanted: OperationIndex,
    is_reading: bool,
}

/// Checks a request for queues.
pub(crate) fn check_listing(request: &v1::ListQueuesRequest) -> Result<(), Refusal> {
    require(
        QueueState::try_from(request.state).is_ok(),
        "state is ready, leased, waiting or parked",
    )?;
    require(request.limit as usize <= LISTED_MAX, "limit is at most 10,000")
}

fn state_of(queue: &Queue) -> QueueState {
    match queue.state {
        State::Leased { .. } => QueueState::Leased,
        State::Parked => QueueState::Parked,
        State::Waiting { .. } => QueueState::Waiting,
        State::Ready { .. } | State::Held { .. } if queue.gone.is_some() => QueueState::Waiting,
        State::Ready { .. } | State::Held { .. } => QueueState::Ready,
    }
}

impl Consumer {
    /// Has the next poll begin the reads for a status that covers the operations up to `commit`.
    pub(crate) fn prepare_status(&mut self, commit: OperationIndex) {
        self.reads.wanted_through = self.reads.wanted_through.max(commit);
        self.reads.idle_until = AT_ONCE;
        self.deadline = AT_ONCE;
        self.forget_idle_scan();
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
            seen: self.ahead.seen,
            through: self.ahead.scanned,
            wanted: OperationIndex(0),
            is_reading: false,
        }
    }

    /// Whether waiting would not improve the status.
    pub(crate) fn is_status_ready(&self, commit: OperationIndex) -> bool {
        let is_scanned =
            self.ahead.scanned >= commit || self.ahead.first().is_some() || !self.reads.is_scanning();
        let awaits_queues = self.is_refilling() || self.queue_to_check().is_some();
        is_scanned
            && (self.tally.is_none() || self.pending(commit).is_some())
            && !(self.is_active() && awaits_queues)
    }

    /// Begins the next read of the tally: first one for each uncounted queue, and then one for the matches that were not scanned.
    pub(super) fn continue_tally(&mut self, context: &mut Context) {
        let Some(tally) = self.tally.as_mut().filter(|tally| !tally.is_reading) else {
            return;
        };
        if self.ahead.scanned >= tally.through {
            tally.seen = self.ahead.seen;
            tally.through = self.ahead.scanned;
        }
        let (selection, from, to) = match tally.uncounted.last() {
            Some((subject, first, last)) => (self.settings.selection_of(subject), *first, *last),
            // A scan that is in progress counts the matches too, so the tally waits for it.
            None if tally.through >= tally.wanted || self.reads.is_scanning() => return,
            None => (self.settings.selection(), tally.through + 1, tally.wanted),
        };
        tally.is_reading = true;
        let purpose = Purpose::Count(tally.number);
        context
            .effects
            .push(Effect::Read(self.read_of(purpose, selection, from, Some(to), 0)));
    }

    /// Takes the result of a read of the tally. If the read has failed, the tally is discarded.
    pub(super) fn counted(&mut self, read: &Read, found: &Found) {
        let Some(tally) = self
            .tally
            .as_mut()
            .filter(|tally| read.purpose == Purpose::Count(tally.number))
        else {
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
                tally.seen += count;
                tally.through = to;
            }
            _ => self.tally = None,
        }
    }

    /// The number of operations that are not done, if the tally has counted those up to `commit`.
    fn pending(&self, commit: OperationIndex) -> Option<u64> {
        let tally = self.tally.as_ref().filter(|tally| tally.uncounted.is_empty())?;
        // Either the tally's own reads or the scans may have got further.
        let (through, seen) = (tally.through, tally.seen).max((self.ahead.scanned, self.ahead.seen));
        let all = tally.in_queues + seen - tally.passed_before;
        all.checked_sub(self.done - tally.done_before)
            .filter(|_| through >= commit)
    }

    /// The number of pending operations that are not in parked queues. The matches after the position count even if their queues are
    /// parked, until the position has passed them.
    fn unparked(&self, pending: u64) -> u64 {
        let mut parked = self
            .queues
            .all()
            .values()
            .filter(|queue| queue.state == State::Parked);
        match self.settings.order {
            Order::Subject => pending.saturating_sub_signed(parked.map(|queue| queue.size.count).sum()),
            Order::Log if parked.next().is_some() => 0,
            Order::Log => pending,
        }
    }

    /// Whether a queue that is not parked has failed, has a worker that is held up, or waits for a hung worker.
    fn is_failing(&self, subject: &str, queue: &Queue) -> bool {
        let waits_for_worker = !queue.is_leased() && self.bars.worker_of(subject).is_some();
        queue.state != State::Parked && (queue.failures > 0 || !queue.error.is_empty() || waits_for_worker)
    }

    fn failing_queues(&self) -> impl Iterator<Item = (&Arc<str>, &Queue)> {
        let queues = self.queues.all().iter();
        queues.filter(|(subject, queue)| self.is_failing(subject, queue))
    }

    fn causes(&self) -> v1::ConsumerCauses {
        let oldest_failing = self.failing_queues().min_by_key(|(_, queue)| queue.next);
        let leased = self.queues.all().iter().filter(|(_, queue)| queue.is_leased());
        let longest_leased =
            leased.min_by_key(|(_, queue)| queue.running_lease().map(|lease| lease.terms.since));
        v1::ConsumerCauses {
            oldest_failing: oldest_failing.map(|(subject, queue)| self.describe_queue(subject, queue)),
            longest_leased: longest_leased.map(|(subject, queue)| self.describe_queue(subject, queue)),
            unserved: self.unserved_entries(),
        }
    }

    fn describe_queue(&self, subject: &str, queue: &Queue) -> v1::Queue {
        let terms = queue.running_lease().map(|lease| &lease.terms);
        let waits_for = self.bars.worker_of(subject).filter(|_| !queue.is_leased());
        v1::Queue {
            subject: subject.to_owned(),
            index: queue.shown_index().0,
            state: state_of(queue).into(),
            attempts: queue.failures,
            error: queue.error.clone(),
            out_of_range: queue.gone.is_some(),
            worker: terms.map_or("", |terms| terms.worker.as_str()).to_owned(),
            leased_since_micros: terms.map_or(0, |terms| terms.since.0),
            waits_for: waits_for.map_or("", WorkerName::as_str).to_owned(),
            suspect: queue.is_suspect(),
        }
    }

    /// Returns the settings and the status, as clients get them.
    pub(crate) fn describe(&self, now: Time, commit: OperationIndex, context: &Context) -> v1::Consumer {
        let mut status = v1::ConsumerStatus {
            position: self.ahead.position().0,
            pending: self.pending(commit),
            last_pull_time_micros: self.last_pull.0,
            waiting_pulls: u32::try_from(self.pulls.len()).unwrap_or(u32::MAX),
            served_milliseconds: milliseconds(now - self.served_since),
            ..Default::default()
        };
        status.pending_unparked = status.pending.map(|pending| self.unparked(pending));
        status.failing = u32::try_from(self.failing_queues().count()).unwrap_or(u32::MAX);
        let queues = || self.queues.all().values();
        for queue in queues() {
            status.unserved_queues += u32::from(queue.is_unserved && state_of(queue) == QueueState::Ready);
            match state_of(queue) {
                QueueState::Leased => status.leased += 1,
                QueueState::Waiting => status.waiting += 1,
                QueueState::Parked => status.parked += 1,
                QueueState::Ready | QueueState::Unspecified => status.ready += 1,
            }
        }
        if let Some(Refusal::OutOfRange { first, .. }) = self.out_of_range() {
            status.next_kept_index = first.0;
        }
        let is_out_of_range = self.out_of_range().is_some();
        let in_queues = queues()
            .filter(|queue| queue.next <= queue.last)
            .map(|queue| (queue.next.0, queue.time.0))
            .min();
        let ahead = self
            .ahead
            .first()
            .map(|first| (first.operation.index, first.operation.time_micros));
        // The time of an operation that is gone is unknown, which the status shows as 0.
        let gone = is_out_of_range.then_some((status.position + 1, 0));
        if let Some((index, time)) = in_queues.or(ahead).or(gone) {
            status.oldest_pending_index = index;
            status.oldest_pending_time_micros = time;
        }
        if is_out_of_range || queues().any(|queue| queue.gone.is_some()) {
            status.set_stalled(ConsumerStall::OutOfRange);
        } else if self.is_table_full(context) && !queues().any(Queue::is_healthy) {
            status.set_stalled(ConsumerStall::TooManyQueues);
        }
        v1::Consumer {
            name: self.name.to_string(),
            settings: Some(self.settings.to_wire()),
            status: Some(status),
            causes: Some(self.causes()),
        }
    }

    /// Returns one page of the open queues, in the order of their next operations.
    pub(crate) fn list_queues(&self, request: &v1::ListQueuesRequest) -> v1::ListQueuesResponse {
        let is_selected = |subject: &str, queue: &Queue| {
            // A held queue may have nothing left.
            queue.shown_index().0 > request.after_index
                && (queue.next <= queue.last || queue.lease.is_some())
                && [QueueState::Unspecified, state_of(queue)].contains(&request.state())
                && (!request.failing || self.is_failing(subject, queue))
        };
        let mut selected: Vec<_> = self
            .queues
            .all()
            .iter()
            .filter(|(subject, queue)| is_selected(subject, queue))
            .collect();
        selected.sort_by_key(|(_, queue)| queue.shown_index());
        let limit = if request.limit == 0 {
            LISTED_DEFAULT
        } else {
            request.limit as usize
        };
        let mut queues = Vec::new();
        let mut bytes = 0;
        for (subject, queue) in selected.iter().take(limit) {
            if bytes > LIST_BYTES_MAX {
                break;
            }
            let queue = self.describe_queue(subject, queue);
            bytes += queue.subject.len() + queue.error.len() + queue.worker.len() + queue.waits_for.len();
            queues.push(queue);
        }
        v1::ListQueuesResponse {
            more: queues.len() < selected.len(),
            queues,
        }
    }
}
