//! The table of open queues, and the lists that find the next one to lease, read or wake without a search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::queue::{Queue, State};
use crate::stored::ROW_BYTES;
use crate::worker_name::WorkerName;

/// Maximum size of the rows of a consumer, so that it fits into one checkpoint.
const ROWS_BYTES_MAX: usize = 512 << 10;

/// Each queue is in at most one list. A list is sorted by the turn, time or command in the [`State`] of its queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum List {
    /// The queue can be leased for a first attempt.
    First,
    /// The queue can be leased again after a failure.
    Retry,
    /// Like `Retry`, for a suspect.
    Suspect,
    /// The queue is ready for a first attempt, but its next operation has to be read.
    Unread,
    /// The queue is ready for a retry, but its next operation has to be read.
    UnreadRetry,
    /// The queue is ready, and the read of its next operation is in progress.
    Reading,
    /// The queue is ready, but the last read found that no member keeps its next operation.
    Gone,
    /// The queue is leased for a first attempt.
    LeasedFirst,
    /// The queue is leased for a retry.
    LeasedRetry,
    /// The queue is in [`State::Waiting`].
    Waiting,
    /// The queue is in [`State::Scheduled`].
    Scheduled,
    /// The queue is in [`State::Held`]. This variant has to be the last, because it determines the number of lists.
    Held,
}

/// The facts about a queue that [`Queues`] keeps in its lists and totals. An edit compares them before and after.
#[derive(Debug, Clone, Default)]
struct Summary {
    /// Its list, and its key in that list.
    listed: Option<(List, u64)>,
    lease: Option<u64>,
    /// The worker of its running lease, and what that lease adds to the worker's load.
    holder: Option<(WorkerName, Load)>,
    cached_bytes: usize,
}

/// The running leases of one worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) leases: usize,
    /// The number of those whose queues are suspects.
    pub(super) suspects: usize,
}

impl Summary {
    fn of(queue: &Queue) -> Self {
        let has_failed = queue.failures > 0;
        let listed = match (queue.state, has_failed) {
            (State::Ready { .. }, _) if queue.is_unserved => None,
            (State::Ready { turn }, _) if queue.gone.is_some() => {
                (!queue.is_reading).then_some((List::Gone, turn))
            }
            (State::Ready { turn }, _) if queue.cached.is_empty() && queue.is_reading => {
                Some((List::Reading, turn))
            }
            (State::Ready { turn }, false) if queue.cached.is_empty() => Some((List::Unread, turn)),
            (State::Ready { turn }, true) if queue.cached.is_empty() => Some((List::UnreadRetry, turn)),
            (State::Ready { turn }, false) => Some((List::First, turn)),
            (State::Ready { turn }, true) if queue.is_suspect() => Some((List::Suspect, turn)),
            (State::Ready { turn }, true) => Some((List::Retry, turn)),
            (State::Leased { until }, false) => Some((List::LeasedFirst, until.0)),
            (State::Leased { until }, true) => Some((List::LeasedRetry, until.0)),
            (State::Waiting { until }, _) => Some((List::Waiting, until.0)),
            (State::Scheduled { time }, _) => Some((List::Scheduled, time.0)),
            (State::Held { command }, _) => Some((List::Held, command)),
            (State::Parked, _) => None,
        };
        let load = Load {
            leases: 1,
            suspects: queue.is_suspect().into(),
        };
        Self {
            listed,
            lease: queue.lease.as_ref().map(|lease| lease.terms.number),
            holder: queue
                .running_lease()
                .map(|lease| (lease.terms.worker.clone(), load)),
            cached_bytes: queue.cached_bytes,
        }
    }
}

/// The open queues of a consumer. A queue changes only through [`Queues::edit`], which updates the lists and totals.
#[derive(Debug, Default)]
pub(super) struct Queues {
    /// If the order is `log`, the only queue has the empty string as its subject, whatever subjects its operations have.
    by_subject: BTreeMap<Arc<str>, Queue>,
    lists: [BTreeSet<(u64, Arc<str>)>; List::Held as usize + 1],
    /// The subject of each lease's queue, by the number of the lease.
    by_lease: BTreeMap<u64, Arc<str>>,
    /// Has only workers with running leases.
    loads: BTreeMap<WorkerName, Load>,
    /// The size of the queues in a checkpoint, without their errors and waits.
    rows_bytes: usize,
    cached_bytes: usize,
    last_turn: u64,
    /// A queue was opened, edited or closed since the last checkpoint. Its stored row may still be the same.
    pub(super) is_edited: bool,
}

impl Queues {
    pub(super) fn all(&self) -> &BTreeMap<Arc<str>, Queue> {
        &self.by_subject
    }

    pub(super) fn list(&self, list: List) -> &BTreeSet<(u64, Arc<str>)> {
        &self.lists[list as usize]
    }

    /// The number of queues in these lists.
    pub(super) fn count(&self, lists: &[List]) -> usize {
        lists.iter().map(|list| self.list(*list).len()).sum()
    }

    /// The first queue of a list, if its turn, time or command is at most `key`.
    pub(super) fn due(&self, list: List, key: u64) -> Option<Arc<str>> {
        let (_, subject) = self.list(list).first().filter(|(first, _)| *first <= key)?;
        Some(Arc::clone(subject))
    }

    /// The subjects of the queues that meet a condition.
    pub(super) fn select(&self, condition: impl Fn(&str, &Queue) -> bool) -> Vec<Arc<str>> {
        let selected = self
            .by_subject
            .iter()
            .filter(|(subject, queue)| condition(subject, queue));
        selected.map(|(subject, _)| Arc::clone(subject)).collect()
    }

    /// The subject of the queue whose lease has this number.
    pub(super) fn of_lease(&self, number: u64) -> Option<Arc<str>> {
        self.by_lease.get(&number).cloned()
    }

    pub(super) fn load_of(&self, worker: &WorkerName) -> Load {
        self.loads.get(worker).copied().unwrap_or_default()
    }

    /// The workers that have running leases.
    pub(super) fn workers(&self) -> impl Iterator<Item = &WorkerName> {
        self.loads.keys()
    }

    pub(super) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// Returns the state for a queue that becomes ready now. Its turn is after those of all others.
    pub(super) fn next_turn(&mut self) -> State {
        self.last_turn += 1;
        State::Ready { turn: self.last_turn }
    }

    pub(super) fn has_room_for(&self, subject: &str, queues_max: usize) -> bool {
        self.by_subject.len() < queues_max && self.rows_bytes + ROW_BYTES + subject.len() <= ROWS_BYTES_MAX
    }

    /// Adds a queue. The next edit closes it if it has nothing left.
    pub(super) fn open(&mut self, subject: &Arc<str>, queue: Queue) {
        self.rows_bytes += ROW_BYTES + subject.len();
        self.update(subject, Summary::default(), Summary::of(&queue));
        let replaced = self.by_subject.insert(Arc::clone(subject), queue);
        assert!(replaced.is_none(), "a subject has one queue");
    }

    pub(super) fn close(&mut self, subject: &Arc<str>) {
        if let Some(queue) = self.by_subject.remove(subject) {
            self.rows_bytes -= ROW_BYTES + subject.len();
            self.update(subject, Summary::of(&queue), Summary::default());
        }
    }

    /// Changes a queue, and closes it if it has nothing left. Returns `None` without calling `change` if the queue is not open.
    pub(super) fn edit<T>(&mut self, subject: &Arc<str>, change: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        let queue = self.by_subject.get_mut(subject)?;
        let before = Summary::of(queue);
        let result = change(queue);
        assert!(queue.next - 1 <= queue.read_through, "what is done was read");
        let after = Summary::of(queue);
        let is_finished = queue.is_finished();
        self.update(subject, before, after);
        if is_finished {
            self.close(subject);
        }
        Some(result)
    }

    fn update(&mut self, subject: &Arc<str>, before: Summary, after: Summary) {
        self.is_edited = true;
        self.cached_bytes = self.cached_bytes + after.cached_bytes - before.cached_bytes;
        if before.listed != after.listed {
            if let Some((list, key)) = before.listed {
                self.lists[list as usize].remove(&(key, Arc::clone(subject)));
            }
            if let Some((list, key)) = after.listed {
                self.lists[list as usize].insert((key, Arc::clone(subject)));
            }
        }
        if before.lease != after.lease {
            if let Some(number) = before.lease {
                self.by_lease.remove(&number);
            }
            self.by_lease
                .extend(after.lease.map(|number| (number, Arc::clone(subject))));
        }
        if before.holder != after.holder {
            self.update_loads(before.holder, after.holder);
        }
    }

    fn update_loads(&mut self, ended: Option<(WorkerName, Load)>, begun: Option<(WorkerName, Load)>) {
        if let Some((worker, ended)) = ended
            && let Some(load) = self.loads.get_mut(&worker)
        {
            load.leases -= ended.leases;
            load.suspects -= ended.suspects;
            if load.leases == 0 {
                self.loads.remove(&worker);
            }
        }
        if let Some((worker, begun)) = begun {
            let load = self.loads.entry(worker).or_default();
            load.leases += begun.leases;
            load.suspects += begun.suspects;
        }
    }
}
