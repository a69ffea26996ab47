//! The last lease of one queue, as the model knows it.

use raftlog_consumer_model::stored;
use raftlog_proto::v1;
use raftlog_time::MonotonicTime;

use super::clients::LEASE_TIMEOUT;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsumerLeaseModelState {
    /// It has run since it was issued or inherited.
    Running,
    /// It runs again, because its worker has extended it after its end.
    Revived,
    /// It has expired or timed out, or may have been ended by force. Its token may still work.
    Ended,
}

/// The category under which the failure of a lease was counted. A lease is one attempt until it makes progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsumerLeaseFailureCategory {
    Nothing,
    Failure,
    /// A failure that counts towards `max_attempts`.
    Fault,
}

/// The counts that a lease tells its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LeaseAttemptCounts {
    pub(super) attempt: u32,
    pub(super) postponements: u32,
}

impl LeaseAttemptCounts {
    pub(super) const FIRST: Self = Self {
        attempt: 1,
        postponements: 0,
    };
}

#[derive(Debug)]
pub(super) struct ConsumerLeaseModel {
    /// Unique in a run, whatever the token is.
    pub(super) number: u64,
    pub(super) token: String,
    /// Empty if the worker has no name.
    pub(super) worker: String,
    /// The number of the pull that got it, or 0.
    pub(super) pull: u64,
    /// The indexes of the operations that are not done.
    pub(super) operations: Vec<u64>,
    pub(super) state: ConsumerLeaseModelState,
    pub(super) until: MonotonicTime,
    /// When it began, or an operation of it was last done.
    pub(super) progress_at: MonotonicTime,
    /// If it is the last attempt of a suspect, its worker gets no other lease before this time.
    pub(super) exclusive_until: MonotonicTime,
    /// It began with one operation.
    pub(super) is_single: bool,
    /// With the order `log`, its operations may be those of another filter. It is then forgotten soon after its end, as it is
    /// when its queue becomes dormant.
    pub(super) may_be_outdated: bool,
    /// An erasure has affected the lease, so its failure may not count, and its token may end with it.
    pub(super) may_be_erased: bool,
    pub(super) counted: ConsumerLeaseFailureCategory,
    /// `None` if the lease was inherited or has failed.
    pub(super) counts: Option<LeaseAttemptCounts>,
}

impl ConsumerLeaseModel {
    pub(super) fn issued(now: MonotonicTime, number: u64, pull: &v1::PullRequest, lease: &v1::Lease) -> Self {
        let operations = lease.operations.iter().map(|operation| operation.index);
        Self {
            token: lease.token.clone(),
            worker: pull.worker.clone(),
            pull: pull.number,
            counts: Some(LeaseAttemptCounts {
                attempt: lease.attempt,
                postponements: lease.postponements,
            }),
            ..Self::new(now, number, operations.collect())
        }
    }

    pub(super) fn inherited(now: MonotonicTime, number: u64, stored: &stored::StoredLease) -> Self {
        let operations = stored.operations.iter().map(|index| index.0);
        Self {
            token: stored.token.clone(),
            worker: stored.worker.as_str().to_owned(),
            pull: stored.pull,
            ..Self::new(now, number, operations.collect())
        }
    }

    fn new(now: MonotonicTime, number: u64, operations: Vec<u64>) -> Self {
        Self {
            number,
            token: String::new(),
            worker: String::new(),
            pull: 0,
            is_single: operations.len() == 1,
            operations,
            state: ConsumerLeaseModelState::Running,
            until: now + LEASE_TIMEOUT,
            progress_at: now,
            exclusive_until: MonotonicTime(0),
            may_be_outdated: false,
            may_be_erased: false,
            counted: ConsumerLeaseFailureCategory::Nothing,
            counts: None,
        }
    }

    pub(super) fn is_named(&self) -> bool {
        !self.worker.is_empty()
    }

    pub(super) fn runs(&self) -> bool {
        self.state != ConsumerLeaseModelState::Ended
    }

    /// The model cannot tell whether a forced drop has ended a lease without operations.
    pub(super) fn may_run(&self) -> bool {
        self.runs() || self.operations.is_empty()
    }

    /// Whether its token has to work. An ended lease without operations may have gone with its queue.
    pub(super) fn has_valid_token(&self) -> bool {
        self.runs() || !(self.operations.is_empty() || self.may_be_outdated || self.may_be_erased)
    }

    pub(super) fn is_stored_as(&self, stored: &stored::StoredLease) -> bool {
        let operations = stored.operations.iter().map(|index| &index.0);
        self.token == stored.token
            && self.worker == stored.worker.as_str()
            && self.pull == stored.pull
            && operations.eq(&self.operations)
    }
}
