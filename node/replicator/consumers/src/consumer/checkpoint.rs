//! A consumer's part of a checkpoint: the difference between its stored state and its state in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_application::table::TableGroupChange;
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::Consumer;
use super::acks::truncated;
use super::queue::{OpenQueue, OpenQueueState};
use crate::stored::{self, StoredConsumer, StoredQueueRow, StoredRetryWait};
use crate::{AT_ONCE, ConsumerContext};

/// If a consumer has no workers and its position passes only operations that do not match, the position is stored at this interval.
const IDLE_POSITION_INTERVAL: Duration = Duration::from_mins(1);
/// The oldest queues that are parked or have a long wait, up to this number, are stored with their error.
const STORED_ERRORS_MAX: usize = 256;
/// This much of an error is stored.
const ERROR_BYTES_MAX: usize = 200;

/// The changes of a consumer since its last checkpoint, besides edits of its queues.
#[derive(Debug, Default)]
pub(crate) struct ConsumerDirtyFlags {
    /// A command has changed the consumer.
    pub(crate) has_command: bool,
    /// The position has passed a match.
    pub(super) has_passed_match: bool,
    /// The stored filter update, leases or erasure index may be outdated.
    pub(super) has_worker_changes: bool,
}

/// A consumer's progress in passing its leases on to the next epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeaseHandoverState {
    NotBegun,
    /// No lease begins or ends any more, and the next checkpoint has to store those that run.
    Due,
    Stored,
}

/// Whether a queue's failure survives a change of leader.
fn has_stored_failure(queue: &OpenQueue) -> bool {
    queue.state == OpenQueueState::Parked || queue.long_wait_until.is_some()
}

impl Consumer {
    /// Has the next checkpoint store the running leases, so that the next epoch continues them.
    pub(crate) fn hand_over_leases(&mut self) {
        self.handover = LeaseHandoverState::Due;
    }

    pub(crate) fn is_handover_due(&self) -> bool {
        self.handover == LeaseHandoverState::Due
    }

    /// Whether the consumer may differ from its stored state, so that the next checkpoint has to compare them.
    pub(crate) fn may_have_changed(&self) -> bool {
        self.dirty.has_command
            || self.dirty.has_worker_changes
            || self.queues.is_edited
            || self.is_handover_due()
            || self.is_position_due()
    }

    /// Scans up to `commit`, so that the position passes the operations that do not match. If the consumer has no workers, the new position
    /// is stored only at [`IDLE_POSITION_INTERVAL`]. It counts as having workers while it is active, which lasts for
    /// [`ACTIVE_FOR`](super::ACTIVE_FOR) after the last call of a worker, a retry or a drop.
    ///
    /// The epoch calls this for all consumers at its `POSITION_INTERVAL`, not for each commit.
    pub(crate) fn follow_commit(&mut self, now: MonotonicTime, commit: OperationIndex) {
        self.scan_through(commit);
        if self.is_active() {
            self.store_position_through(commit);
        } else if now >= self.stored_at + IDLE_POSITION_INTERVAL {
            self.store_position_through(self.read_ahead.position());
        }
    }

    /// Scans up to the committed `index`, and has every move of the position stored until it gets there.
    pub(crate) fn store_position_through(&mut self, index: OperationIndex) {
        if index > self.store_through {
            self.store_through = index;
            self.scan_through(index);
        }
    }

    fn scan_through(&mut self, index: OperationIndex) {
        self.reads.wanted_through = self.reads.wanted_through.max(index);
        self.deadline = AT_ONCE;
    }

    /// Whether the position has moved in a way that is worth a checkpoint.
    fn is_position_due(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| {
            let has_moved = stored.position != self.read_ahead.position();
            has_moved && (self.dirty.has_passed_match || stored.position < self.store_through)
        })
    }

    /// Returns the consumer's change for a checkpoint, and from then on counts it as stored. Returns `None` if nothing has to be stored,
    /// or if the change exceeds `bytes_left`. In the latter case, [`Self::may_have_changed`] stays true.
    pub(crate) fn checkpoint(
        &mut self,
        now: MonotonicTime,
        bytes_left: usize,
        context: &ConsumerContext,
    ) -> Option<TableGroupChange> {
        let current = self.to_stored(context);
        let differs = |stored: &StoredConsumer| {
            stored.rows != current.rows
                || stored.settings != current.settings
                || stored.leases != current.leases
                || stored.update != current.update
                || stored.delay_reduction != current.delay_reduction
                || stored.erasure != current.erasure
        };
        // A command waits for a checkpoint, even if it has changed nothing that is stored.
        let is_due =
            self.dirty.has_command || self.is_position_due() || self.stored.as_ref().is_none_or(differs);
        let change = is_due.then(|| current.change(&self.name, self.stored.as_ref()));
        if change.as_ref().is_some_and(|change| change.bytes() > bytes_left) {
            return None;
        }
        if is_due {
            self.stored = Some(current);
            self.stored_at = now;
        }
        self.dirty = ConsumerDirtyFlags::default();
        if self.is_handover_due() {
            self.handover = LeaseHandoverState::Stored;
        }
        self.queues.is_edited = false;
        change
    }

    /// Returns the state that a checkpoint would store now.
    pub(crate) fn to_stored(&self, context: &ConsumerContext) -> StoredConsumer {
        let failed = self
            .queues
            .all()
            .values()
            .filter(|queue| has_stored_failure(queue));
        let mut failed: Vec<_> = failed.map(|queue| queue.next).collect();
        failed.sort_unstable();
        let first_unexplained = failed.get(STORED_ERRORS_MAX);
        let mut rows = BTreeMap::new();
        for (subject, queue) in self.queues.all() {
            // A queue stays open while it is leased, or held until a command is committed, even if all its operations are done.
            if queue.next > queue.last {
                continue;
            }
            plant!(CheckpointPassesLeased if queue.is_leased(), continue);
            // `next` and `time` are lower bounds: they need not be the index and the time of an operation of this queue.
            let mut row = StoredQueueRow {
                next: queue.next,
                time: queue.time,
                is_parked: queue.state == OpenQueueState::Parked,
                attempts: 0,
                wait: None,
                error: String::new(),
            };
            if let Some(until) = queue.long_wait_until.filter(|_| !row.is_parked) {
                row.attempts = queue.failures;
                row.wait = Some(StoredRetryWait {
                    until,
                    blamed: queue.blamed,
                    expiries: queue.expiries,
                });
            }
            if has_stored_failure(queue) && first_unexplained.is_none_or(|first| queue.next < *first) {
                row.attempts = queue.failures;
                row.error = truncated(&queue.error, ERROR_BYTES_MAX);
            }
            rows.insert(Arc::clone(subject), row);
        }
        let mut stored = StoredConsumer {
            settings: self.settings.clone(),
            position: self.read_ahead.position(),
            rows,
            leases: BTreeMap::new(),
            update: self.update.clone().filter(|_| context.has_log_clock()),
            delay_reduction: self.delay_reduction.clone(),
            erasure: self.erasures.applied_through,
        };
        if self.handover != LeaseHandoverState::NotBegun {
            stored.leases = self.running_leases(stored.room_for_leases(&self.name));
        }
        stored
    }

    /// Returns as many of the running leases as fit into `bytes_left`.
    fn running_leases(&self, mut bytes_left: usize) -> BTreeMap<Arc<str>, stored::StoredLease> {
        let mut leases = BTreeMap::new();
        for (subject, queue) in self.queues.all() {
            let Some(running) = queue.running_lease() else {
                continue;
            };
            let lease = stored::StoredLease {
                token: self.tokens.token_of(running.grant.number),
                worker: running.grant.worker.clone(),
                pull: running.grant.pull,
                since: running.grant.since,
                timeout: running.grant.timeout,
                emptied_at: running.emptied_at,
                operations: running.operations.iter().map(|(index, _)| *index).collect(),
            };
            if let Some(left) = bytes_left.checked_sub(stored::lease_bytes(subject, &lease)) {
                bytes_left = left;
                leases.insert(Arc::clone(subject), lease);
            }
        }
        leases
    }
}
