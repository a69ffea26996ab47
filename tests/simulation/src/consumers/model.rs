//! A model of the actions that the workers and the owner of one consumer have really taken. It knows no position, no cache and no open
//! queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raftlog_consumers::stored::Stored;
use raftlog_proto::v1::{self, ConsumerOrder, ConsumerSettings, LeaseAction};
use raftlog_time::Time;

use super::Subjects;
use super::clients::LEASE_TIMEOUT;
use crate::verdict::{Verdict, Violation, demand};

/// A matching subject, with its operations that are done and those that are not.
type Split<'a> = (&'a str, &'a [u64], &'a [u64]);

/// The last lease of a queue, unless its worker has ended it.
#[derive(Debug)]
struct Lease {
    /// Unique in a run, whatever the token is.
    number: u64,
    until: Time,
    /// Those that are not done.
    operations: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Model {
    settings: ConsumerSettings,
    /// The operations of each subject up to this index are done, or from before the start.
    done: BTreeMap<Arc<str>, u64>,
    /// The number of operations that were finished or dropped.
    pub(super) finished: u64,
    leases: BTreeMap<String, Lease>,
    acknowledged: BTreeSet<u64>,
}

/// By the invariant, the operations of this queue up to the result are done, and no others.
fn done_through(stored: &Stored, queue: &str) -> u64 {
    let row = stored.rows.get(queue);
    row.map_or(stored.position, |row| stored.position.min(row.next - 1))
        .0
}

impl Model {
    /// A consumer that gets the operations after `position`.
    pub(super) fn new(settings: ConsumerSettings, position: u64, log: &Subjects) -> Self {
        Self {
            settings,
            done: log
                .all()
                .map(|(subject, _)| (Arc::clone(subject), position))
                .collect(),
            finished: 0,
            leases: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
        }
    }

    /// A consumer of a table that was checked.
    pub(super) fn of(stored: &Stored, log: &Subjects) -> Self {
        let mut model = Self::new(stored.settings.to_wire(), 0, log);
        for (subject, _) in log.all() {
            let done = done_through(stored, model.queue_of(subject));
            model.done.insert(Arc::clone(subject), done);
        }
        model
    }

    pub(super) fn reset(&mut self, position: u64, log: &Subjects) {
        *self = Self::new(self.settings.clone(), position, log);
    }

    fn matches(&self, subject: &str) -> bool {
        match &self.settings.filter {
            Some(filter) if filter.subjects.len() + filter.prefixes.len() > 0 => {
                filter.subjects.iter().any(|own| own == subject)
                    || filter.prefixes.iter().any(|prefix| subject.starts_with(prefix))
            }
            _ => !subject.starts_with('$'),
        }
    }

    fn queue_of<'a>(&self, subject: &'a str) -> &'a str {
        if self.settings.order() == ConsumerOrder::Log {
            ""
        } else {
            subject
        }
    }

    fn split<'a>(&'a self, log: &'a Subjects) -> impl Iterator<Item = Split<'a>> {
        log.all()
            .filter_map(|(subject, indexes)| self.split_one(subject, indexes))
    }

    fn split_one<'a>(&self, subject: &'a str, indexes: &'a [u64]) -> Option<Split<'a>> {
        self.matches(subject).then(|| {
            let last = self.done.get(subject).copied().unwrap_or(0);
            let (done, pending) = indexes.split_at(indexes.partition_point(|index| *index <= last));
            (subject, done, pending)
        })
    }

    /// The number of pending operations up to an index.
    pub(super) fn count(&self, log: &Subjects, last: u64) -> u64 {
        let counts = self
            .split(log)
            .map(|(.., pending)| pending.partition_point(|index| *index <= last));
        counts.sum::<usize>() as u64
    }

    /// The pending operations of a queue up to an index.
    fn pending(&self, log: &Subjects, queue: &str, last: u64) -> Vec<u64> {
        let own: Vec<_> = if self.settings.order() == ConsumerOrder::Log {
            self.split(log).filter(|_| queue.is_empty()).collect()
        } else {
            Vec::from_iter(self.split_one(queue, log.indexes(queue)))
        };
        let indexes = own
            .iter()
            .flat_map(|(.., pending)| pending.iter().copied().take_while(|index| *index <= last));
        let mut indexes: Vec<_> = indexes.collect();
        indexes.sort_unstable();
        indexes
    }

    fn finish(&mut self, log: &Subjects, indexes: &[u64]) {
        self.done
            .extend(indexes.iter().map(|index| (Arc::clone(log.of(*index)), *index)));
        self.finished += indexes.len() as u64;
    }

    /// Checks the invariant in both directions.
    pub(super) fn check(&self, stored: &Stored, log: &Subjects) -> Verdict {
        let seen = stored.settings.to_wire();
        let own = &self.settings;
        demand(
            (&seen.filter, seen.order, seen.max_attempts) == (&own.filter, own.order, own.max_attempts),
            "a consumer has the settings that were declared last",
            || format!("{seen:?} instead of {own:?}"),
        )?;
        demand(stored.position <= log.last(), "a position is committed", || {
            format!("{stored:?}")
        })?;
        self.split(log).try_for_each(|(subject, done, pending)| {
            let through = done_through(stored, self.queue_of(subject));
            demand(
                pending.first().is_none_or(|first| *first > through),
                "no checkpoint passes an unfinished operation",
                || format!("{:?} of '{subject}' is not done: {stored:?}", pending.first()),
            )?;
            demand(
                done.last().is_none_or(|last| *last <= through),
                "a checkpoint has all that is done",
                || format!("{:?} of '{subject}' is done: {stored:?}", done.last()),
            )
        })
    }

    /// Takes the settings of a declaration. Returns whether the filter has changed.
    pub(super) fn configure(&mut self, settings: ConsumerSettings, before: &Stored, log: &Subjects) -> bool {
        let kept: BTreeSet<_> = log
            .all()
            .filter(|(subject, _)| self.matches(subject))
            .map(|it| it.0)
            .collect();
        if std::mem::replace(&mut self.settings, settings).filter == self.settings.filter {
            return false;
        }
        let is_one_queue = self.settings.order() == ConsumerOrder::Log;
        for (subject, _) in log.all().filter(|(subject, _)| !kept.contains(subject)) {
            let done = if is_one_queue {
                done_through(before, "")
            } else {
                before.position.0
            };
            self.done.insert(Arc::clone(subject), done);
        }
        let mut leases = std::mem::take(&mut self.leases);
        leases.retain(|queue, _| !is_one_queue && self.matches(queue));
        self.leases = leases;
        true
    }

    /// Takes what a drop has done: to each queue that it names, nothing, or its next operation, or operations before `first_kept`.
    pub(super) fn drop_operations(
        &mut self,
        indexes: &[u64],
        [before, after]: [&Stored; 2],
        first_kept: u64,
        log: &Subjects,
    ) -> Verdict {
        for (queue, row) in before
            .rows
            .iter()
            .filter(|(_, row)| indexes.contains(&row.next.0))
        {
            let dropped = self.pending(log, queue, done_through(after, queue));
            demand(
                dropped == [row.next.0] || dropped.iter().all(|index| *index < first_kept),
                "a drop gives up one operation, or those that are gone",
                || format!("{dropped:?} of '{queue}', although all from {first_kept} on are kept"),
            )?;
            self.finish(log, &dropped);
            if done_through(after, queue) >= row.next.0 {
                self.leases.remove(&**queue);
            }
        }
        Ok(())
    }

    /// Takes a lease that a worker gets.
    pub(super) fn lease(&mut self, now: Time, number: u64, lease: &v1::Lease, log: &Subjects) -> Verdict {
        let operations: Vec<_> = lease.operations.iter().map(|operation| operation.index).collect();
        let expected = operations
            .last()
            .map(|last| self.pending(log, &lease.subject, *last));
        let has_subjects = lease
            .operations
            .iter()
            .all(|it| *it.subject == **log.of(it.index));
        demand(
            expected.as_ref() == Some(&operations) && has_subjects,
            "a lease has the next operations of its queue",
            || format!("'{}' gets {operations:?} instead of {expected:?}", lease.subject),
        )?;
        let until = now + LEASE_TIMEOUT;
        let earlier = self.leases.insert(
            lease.subject.clone(),
            Lease {
                number,
                until,
                operations,
            },
        );
        demand(
            earlier.as_ref().is_none_or(|earlier| earlier.until <= now),
            "a queue has one lease at a time",
            || format!("'{}' has {earlier:?}", lease.subject),
        )
    }

    /// Takes the word of the worker that has the lease with this number. Returns whether that had expired, and still worked.
    pub(super) fn acknowledge(
        &mut self,
        now: Time,
        (number, ack): (u64, &v1::Acknowledgement),
        is_lost: bool,
        log: &Subjects,
    ) -> Result<bool, Violation> {
        let action = ack.action();
        let current = self
            .leases
            .extract_if(.., |_, lease| lease.number == number)
            .next();
        let acknowledges =
            action == LeaseAction::Ack || (action == LeaseAction::Release && ack.done_through > 0);
        let is_repeat = acknowledges && self.acknowledged.contains(&number);
        // A lease without operations may end with its queue.
        let is_right = current.as_ref().map_or(is_lost != is_repeat, |(_, it)| {
            !is_lost || it.operations.is_empty()
        });
        demand(
            is_right,
            "a token works for its own lease, until that ends",
            || format!("{ack:?} of {current:?} is lost: {is_lost}"),
        )?;
        let Some((queue, mut lease)) = current.filter(|_| !is_lost) else {
            return Ok(false);
        };
        let is_done = |index: &mut u64| action == LeaseAction::Ack || *index <= ack.done_through;
        let done: Vec<_> = lease.operations.extract_if(.., is_done).collect();
        self.finish(log, &done);
        let had_expired = std::mem::replace(&mut lease.until, now + LEASE_TIMEOUT) <= now;
        match action {
            LeaseAction::Ack => _ = self.acknowledged.insert(number),
            LeaseAction::Release if !done.is_empty() && lease.operations.is_empty() => {
                self.acknowledged.insert(number);
            }
            LeaseAction::Extend => _ = self.leases.insert(queue, lease),
            _ => {}
        }
        Ok(had_expired)
    }
}
