//! The failed attempts of one queue since its last progress, and what the rules conclude from them.

use std::time::Duration;

use raftlog_consumer_model::stored::StoredQueueRow;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::SimClockReading;
use super::lease::{ConsumerLeaseFailureCategory, ConsumerLeaseModel, LeaseAttemptCounts};
use crate::violation::{InvariantResult, check_invariant};

/// A queue is a suspect, which may have a poison message, after this many expiries in a row.
const SUSPECT_EXPIRIES: u32 = 2;
/// A wait of at least this length is stored.
const LONG_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsumerLeaseFailureCause {
    Expired,
    /// The lease has exceeded `attempt_timeout`.
    TimedOut,
    /// The worker has sent a nack, or has parked the queue.
    Reported,
}

/// The delay of a nack or a postponement.
#[derive(Debug, Clone, Copy)]
pub(super) struct NackDelay {
    pub(super) until: MonotonicTime,
    /// The end of the delay in log time, if it has to be stored.
    stored_until: Option<UnixMicros>,
    /// After a postponement: the counts of the next lease, if they are known.
    pub(super) next_counts: Option<LeaseAttemptCounts>,
}

impl NackDelay {
    pub(super) fn new(moment: SimClockReading, delay: Duration) -> Self {
        let log_time = moment.log_time.filter(|_| delay >= LONG_WAIT);
        Self {
            until: moment.now + delay,
            stored_until: log_time.map(|time| time + delay),
            next_counts: None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ConsumerQueueFailureModel {
    /// The number of leases of named workers that have expired in a row.
    expiries: u32,
    /// The queue has been no suspect before this time, or under another leader.
    pub(super) suspect_since: MonotonicTime,
    /// The number of failures that count towards `max_attempts`.
    faults: u32,
    /// The counted failures before a `retry` command. That command skips a ready queue whose only failure is the late nack of an attempt
    /// that it has already reset.
    earlier_faults: u32,
    pub(super) may_be_parked: bool,
    pub(super) wait: Option<NackDelay>,
}

impl ConsumerQueueFailureModel {
    /// The failures that a new leader knows from a row that was checked.
    pub(super) fn of(moment: SimClockReading, row: &StoredQueueRow) -> Self {
        let wait = row.wait.zip(moment.log_time).map(|(wait, log_time)| NackDelay {
            until: moment.now + (moment.corrections.end_of_wait(wait.until) - log_time),
            stored_until: Some(wait.until),
            next_counts: (wait.postponements > 0).then_some(LeaseAttemptCounts {
                attempt: row.attempts + 1,
                postponements: wait.postponements,
            }),
        });
        Self {
            expiries: row.wait.map_or(0, |wait| wait.expiries.into()),
            suspect_since: moment.now,
            faults: row.wait.map_or(0, |wait| wait.blamed),
            earlier_faults: 0,
            may_be_parked: row.is_parked,
            wait,
        }
    }

    pub(super) fn has_expiries(&self) -> bool {
        self.expiries > 0
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.expiries >= SUSPECT_EXPIRIES
    }

    /// Whether the queue is a suspect that its next fault parks.
    pub(super) fn has_last_attempt(&self, max_attempts: u32) -> bool {
        self.is_suspect() && max_attempts > 0 && self.faults + 1 >= max_attempts
    }

    /// Counts the failure of a lease that has operations left. It is the fault of an operation only if that was alone in the lease. An
    /// expiry is its fault only if the worker has no name, or if the queue is a suspect.
    pub(super) fn count(
        &mut self,
        now: MonotonicTime,
        failure: ConsumerLeaseFailureCause,
        lease: &mut ConsumerLeaseModel,
        max_attempts: u32,
    ) {
        lease.counts = None;
        let is_new = lease.counted == ConsumerLeaseFailureCategory::Nothing;
        let is_fault = failure != ConsumerLeaseFailureCause::Expired
            || (is_new && (self.is_suspect() || !lease.is_named()));
        if is_fault && lease.is_single && lease.counted != ConsumerLeaseFailureCategory::Fault {
            self.faults += 1;
            lease.counted = ConsumerLeaseFailureCategory::Fault;
        } else if is_new {
            lease.counted = ConsumerLeaseFailureCategory::Failure;
        }
        if !self.is_suspect() {
            self.suspect_since = now;
            if failure == ConsumerLeaseFailureCause::Reported {
                self.expiries = 0;
            }
        }
        if failure == ConsumerLeaseFailureCause::Expired && is_new && lease.is_named() {
            self.expiries += 1;
        }
        self.may_be_parked |= max_attempts > 0 && self.faults + self.earlier_faults >= max_attempts;
    }

    /// Records a postponement, which its worker has survived, and which is no failure.
    pub(super) fn postpone(&mut self, moment: SimClockReading, delay: Duration, lease: &ConsumerLeaseModel) {
        if !self.is_suspect() {
            self.expiries = 0;
        }
        self.wait = Some(NackDelay {
            until: moment.now + delay,
            stored_until: moment.log_time.map(|time| time + delay),
            next_counts: lease.counts.map(|counts| LeaseAttemptCounts {
                postponements: counts.postponements + 1,
                ..counts
            }),
        });
    }

    /// Records a retry of a queue that is not parked.
    pub(super) fn reset_for_retry(&mut self) {
        *self = Self {
            earlier_faults: self.earlier_faults + self.faults,
            ..Self::default()
        };
    }

    /// Checks that the row has the wait, if that has to be stored.
    pub(super) fn check_wait(&self, queue: &str, row: Option<&StoredQueueRow>) -> InvariantResult {
        let Some(until) = self.wait.and_then(|wait| wait.stored_until) else {
            return Ok(());
        };
        let is_stored =
            |row: &StoredQueueRow| row.is_parked || row.wait.is_some_and(|wait| wait.until >= until);
        check_invariant(row.is_some_and(is_stored), "a long wait is stored", || {
            format!("'{queue}' waits until {until:?}, and has {row:?}")
        })
    }
}
