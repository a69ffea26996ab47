//! Brings operations from the log into memory, and moves the position.
//!
//! A **scan** reads the matches after the position. The position passes those of open queues, which cache them as far as the budget
//! allows. A queue that lacks some of its operations gets them later by a **refill**, so a long or failing queue costs no memory.
//!
//! | share of the budget | is for |
//! | --- | --- |
//! | 1/8 | a scan |
//! | 1/2 | the operations that the position has passed. Refills may use all, so that they are not kept out |
//! | 1/4 | retries, so that they do not keep first attempts out |
//! | 1/32 | one queue. Beyond that it has so many operations that reading them again is cheap |

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::Bug;
use raftlog_proto::v1::LoggedOperation;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{Time, UnixMicros};

use super::Consumer;
use super::queue::{Cached, Queue, State};
use super::queues::List;
use crate::Context;
use crate::api::Effect;
use crate::read::{Found, Purpose, Read, weight};
use crate::settings::Order;

/// A consumer without workers scans for its open queues at this interval, and operations that are gone are looked for again.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The wait after a read has failed.
const FAILURE_WAIT: Duration = Duration::from_millis(100);
/// The size of a scan without workers.
const IDLE_SCAN_BYTES: usize = 16 << 10;
/// Maximum number of refills of single queues at a time.
const REFILLS_MAX: usize = 8;
/// After a refill of all queues that has brought little, this many queues are refilled singly.
const SINGLE_REFILLS: usize = 64;

/// The reads in progress, and when the next may begin.
#[derive(Debug, Default)]
pub(super) struct Reads {
    scan: Option<Read>,
    /// Somebody wants to know of the matches up to this committed operation. Beyond it, a scan waits for a match.
    pub(super) reach: OperationIndex,
    /// Unless it is active, the consumer does not scan before this.
    pub(super) idle_until: Time,
    /// Nothing is read before this.
    failed_until: Time,
    /// At the last scan, the members had only the operations from this index on. The next begins at this time.
    pub(super) gone: Option<(OperationIndex, Time)>,
    refills: usize,
    is_refilling_all: bool,
    single_refills_left: usize,
    /// The budget at the last poll.
    budget: usize,
}

impl Reads {
    pub(super) fn times(&self) -> impl Iterator<Item = Time> {
        [self.idle_until, self.failed_until]
            .into_iter()
            .chain(self.gone.map(|(_, again)| again))
    }

    /// Whether a scan is in progress that ends without waiting for a match.
    pub(super) fn is_scanning(&self) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.to.is_some())
    }
}

impl Consumer {
    /// Moves the position past the matches of open queues. Unless it `must` find another queue, it waits for room in the cache, because
    /// an operation that is not cached has to be read again.
    pub(super) fn pass_open_queues(&mut self, budget: usize, must: bool) {
        while let Some(queue) = self
            .ahead
            .first()
            .and_then(|first| self.queues.all().get(&first.queue))
        {
            let would_cache = queue.is_complete() && queue.is_healthy() && budget > 0;
            let is_long = queue.cached_bytes >= budget / 32;
            let is_full = self.queues.cached_bytes() >= budget / 2;
            let waits = match self.settings.order {
                Order::Subject => is_full && !is_long && !must,
                Order::Log => is_long,
            };
            if would_cache && waits {
                return;
            }
            self.pass(would_cache && !is_long && !is_full);
        }
    }

    /// Moves the position past one match of an open queue. Each lease does that, because refills can keep the cache full for long, and the
    /// subjects behind that match would starve.
    pub(super) fn pass_one(&mut self, budget: usize) {
        let first = self
            .ahead
            .first()
            .filter(|_| self.settings.order == Order::Subject);
        if let Some(queue) = first.and_then(|first| self.queues.all().get(&first.queue)) {
            let has_room = queue.cached_bytes < budget / 32 && self.queues.cached_bytes() < budget;
            self.pass(queue.is_healthy() && has_room);
        }
    }

    /// Moves the position past the next match, and opens its queue if necessary.
    pub(super) fn pass(&mut self, caches: bool) {
        let Some(first) = self.ahead.pop() else { return };
        let subject = Arc::clone(&first.queue);
        let index = first.index();
        if !self.queues.all().contains_key(&subject) {
            let queue = Queue::new(
                self.queues.ready(),
                index,
                UnixMicros(first.operation.time_micros),
                index - 1,
            );
            self.queues.open(&subject, queue);
        }
        self.has_passed_match = true;
        self.queues.edit(&subject, |queue| {
            if caches && queue.is_complete() {
                queue.push(first);
            } else if queue.is_complete() {
                queue.read_through = index - 1;
                queue.find_next();
            }
            queue.last = index;
        });
    }

    /// Whether ready queues wait for their operations.
    pub(super) fn is_refilling(&self) -> bool {
        self.queues
            .count(&[List::Unread, List::UnreadRetry, List::Reading])
            > 0
    }

    /// Begins the reads that are needed.
    pub(super) fn read(&mut self, now: Time, budget: usize, context: &mut Context) {
        self.reads.budget = budget;
        if now < self.reads.failed_until {
            return;
        }
        self.scan(now, budget, context);
        while self.is_active()
            && let Some(read) = self.next_refill(budget)
        {
            context.effects.push(Effect::Read(read));
        }
    }

    fn scan(&mut self, now: Time, budget: usize, context: &mut Context) {
        let (is_wanted, bytes) = if self.is_active() {
            (self.ahead.bytes <= budget / 16, budget / 8)
        } else {
            (
                self.ahead.first().is_none() && now >= self.reads.idle_until,
                IDLE_SCAN_BYTES,
            )
        };
        let from = self.ahead.scanned + 1;
        let to = Some(self.reads.reach).filter(|reach| *reach >= from);
        // A scan that waits for a match is replaced by one that ends, and when workers come or go.
        let scan = self.reads.scan.as_ref();
        let sizes = bytes / 2..=bytes * 2 + 1;
        let is_new = scan.is_none_or(|scan| {
            scan.to.is_none() && (to.is_some() || scan.from != from || !sizes.contains(&scan.bytes_max))
        });
        if is_wanted && is_new && self.reads.gone.is_none_or(|(_, again)| now >= again) {
            let read = self.read_of(Purpose::Scan, self.settings.selection(), from, to, bytes);
            self.reads.scan = Some(read.clone());
            context.effects.push(Effect::Read(read));
        }
    }

    /// Many queues that lack operations usually lack them in the same part of the log. So one read for all is tried first.
    fn next_refill(&mut self, budget: usize) -> Option<Read> {
        if self.reads.is_refilling_all || self.reads.refills >= REFILLS_MAX {
            return None;
        }
        let queues = &self.queues;
        let cached = self.queues.cached_bytes();
        // Beyond its share, a kind of queue is refilled only if none of that kind can be leased.
        let first = |unread, read, share| {
            let has_room = cached < share || queues.list(read).is_empty();
            queues.list(unread).first().filter(|_| has_room)
        };
        let candidates = [
            first(List::Unread, List::First, budget),
            first(List::UnreadRetry, List::Retry, budget / 4),
            // Looking for what is gone may take long, so it gets one slot.
            first(List::Gone, List::First, budget).filter(|_| self.reads.refills == 0),
        ];
        let subject = Arc::clone(&candidates.into_iter().flatten().min()?.1);
        let queue = queues.all().get(&subject)?;
        let from = queue.read_through + 1;
        let last = queue.last;
        let reads_ahead = queue.is_healthy() && queue.gone.is_none() && cached < budget;
        let sharing = queues.count(&[List::First, List::Unread, List::Reading, List::LeasedFirst]);
        if reads_ahead && queues.list(List::Unread).len() > REFILLS_MAX && self.reads.single_refills_left == 0
        {
            self.reads.is_refilling_all = true;
            let to = Some(self.ahead.position());
            return Some(self.read_of(
                Purpose::RefillAll,
                self.settings.selection(),
                from,
                to,
                budget / 16,
            ));
        }
        self.reads.refills += 1;
        self.reads.single_refills_left = self.reads.single_refills_left.saturating_sub(1);
        self.queues.edit(&subject, |queue| queue.is_reading = true);
        let bytes = if reads_ahead { budget / sharing.max(32) } else { 1 };
        let selection = self.settings.selection_of(&subject);
        Some(self.read_of(Purpose::Refill(subject), selection, from, Some(last), bytes))
    }

    /// Takes a result. Whatever has happened since the read began, it tells the truth about its part of the log.
    pub(crate) fn found(&mut self, now: Time, read: &Read, found: Found, context: &Context) {
        if read.generation != self.generation {
            return;
        }
        self.deadline = Time(0);
        if found == Found::Failed {
            self.reads.failed_until = now + FAILURE_WAIT;
        }
        if let Found::Operations { through, .. } = found {
            assert!(
                read.from <= through && read.to.is_none_or(|to| through <= to),
                "a result is within its read"
            );
        }
        match &read.purpose {
            Purpose::Scan => self.scanned(now, read, found, context),
            Purpose::Refill(subject) => self.refilled(now, subject, read.from, found),
            Purpose::RefillAll => self.refilled_all(read.from, found),
            Purpose::Count(_) => self.counted(read, &found),
        }
    }

    fn scanned(&mut self, now: Time, read: &Read, found: Found, context: &Context) {
        // The result of a scan that was replaced is not needed.
        if self.reads.scan.take_if(|scan| scan == read).is_none() || read.from != self.ahead.scanned + 1 {
            return;
        }
        match found {
            Found::Operations { operations, through } => {
                if !operations.is_empty() {
                    self.reads.idle_until = now + IDLE_INTERVAL;
                }
                self.reads.gone = None;
                self.ahead.extend(operations, through, &self.settings);
            }
            Found::Gone { first } if context.planted.has(Bug::GoneSkipped) => {
                self.ahead.extend(Vec::new(), first - 1, &self.settings);
            }
            Found::Gone { first } => self.reads.gone = Some((first, now + IDLE_INTERVAL)),
            Found::Count(_) | Found::Failed => {}
        }
    }

    fn refilled(&mut self, now: Time, subject: &Arc<str>, from: OperationIndex, found: Found) {
        self.reads.refills -= 1;
        self.queues.edit(subject, |queue| {
            queue.is_reading = false;
            if !matches!(queue.state, State::Ready { .. }) || queue.read_through + 1 != from {
                return;
            }
            match found {
                Found::Operations { operations, through } => {
                    queue.gone = None;
                    for operation in operations {
                        queue.push(cached(operation, subject));
                    }
                    queue.read_through = through;
                    queue.find_next();
                }
                Found::Gone { first } if queue.cached.is_empty() => {
                    queue.gone = Some(first);
                    queue.state = State::Waiting {
                        until: now + IDLE_INTERVAL,
                    };
                }
                Found::Gone { .. } | Found::Count(_) | Found::Failed => {}
            }
        });
    }

    fn refilled_all(&mut self, from: OperationIndex, found: Found) {
        self.reads.is_refilling_all = false;
        self.reads.single_refills_left = SINGLE_REFILLS;
        let Found::Operations { operations, through } = found else {
            return;
        };
        let budget = self.reads.budget;
        let count = operations.len();
        let mut used = 0;
        let continues = |_: &str, queue: &Queue| {
            queue.is_healthy()
                && queue.gone.is_none()
                && !queue.is_complete()
                && queue.read_through + 1 >= from
        };
        let mut takers: BTreeSet<_> = self.queues.select(continues).into_iter().collect();
        for operation in operations {
            let Some(subject) = takers.get(self.settings.queue_of(&operation.subject)).cloned() else {
                continue;
            };
            self.queues.edit(&subject, |queue| {
                if operation.index <= queue.read_through.0 {
                    return;
                }
                if queue.cached_bytes > budget / 32 {
                    takers.remove(&subject);
                } else {
                    queue.push(cached(operation, &subject));
                    used += 1;
                }
            });
        }
        for subject in &takers {
            self.queues.edit(subject, |queue| {
                queue.read_through = queue.read_through.max(through.min(queue.last));
                queue.find_next();
            });
        }
        if used > count / 8 {
            self.reads.single_refills_left = 0;
        }
    }
}

fn cached(operation: LoggedOperation, queue: &Arc<str>) -> Cached {
    Cached {
        weight: weight(&operation),
        operation,
        queue: Arc::clone(queue),
    }
}
