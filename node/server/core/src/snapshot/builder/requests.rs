//! Requests for a snapshot of everything that is executed when the request arrives.

use std::time::Duration;

use raftlog_model::ids::{LogIndex, OperationIndex, RequestId};
use raftlog_time::MonotonicTime;

use crate::api::{CompletedSnapshot, TakeSnapshotError};

/// Requests that can wait for a snapshot at the same time.
const PENDING_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct SnapshotRequestQueue {
    pending: Vec<PendingSnapshotRequest>,
    rejected: Vec<(RequestId, TakeSnapshotError)>,
}

#[derive(Debug)]
struct PendingSnapshotRequest {
    id: RequestId,
    /// The last operation that was executed when the request arrived. The snapshot must contain it.
    executed: OperationIndex,
    /// The snapshot must cover this entry too. Consumers change without operations, so an earlier snapshot at `executed` may be outdated.
    checkpoint: LogIndex,
    deadline: MonotonicTime,
}

impl SnapshotRequestQueue {
    /// Accepts or rejects a request, and returns whether it was accepted. `executed` is `None` while no replicator is fed.
    pub(super) fn add(
        &mut self,
        now: MonotonicTime,
        id: RequestId,
        within: Duration,
        executed: Option<(OperationIndex, LogIndex)>,
    ) -> bool {
        let rejection = match executed {
            None => TakeSnapshotError::NoReplicator,
            Some((OperationIndex(0), _)) => TakeSnapshotError::NothingExecuted,
            Some(_) if self.pending.len() >= PENDING_MAX => TakeSnapshotError::Busy,
            Some((executed, checkpoint)) => {
                let deadline = now + within;
                self.pending.push(PendingSnapshotRequest {
                    id,
                    executed,
                    checkpoint,
                    deadline,
                });
                return true;
            }
        };
        self.rejected.push((id, rejection));
        false
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether a snapshot at this operation would satisfy a pending request.
    pub(super) fn wants(&self, executed: OperationIndex) -> bool {
        self.pending.iter().any(|request| request.executed <= executed)
    }

    /// The responses that are due, given the newest snapshot on disk.
    pub(super) fn responses(
        &mut self,
        newest: Option<&CompletedSnapshot>,
    ) -> Vec<(RequestId, Result<CompletedSnapshot, TakeSnapshotError>)> {
        let rejected = self
            .rejected
            .drain(..)
            .map(|(id, rejection)| (id, Err(rejection)));
        let mut responses: Vec<_> = rejected.collect();
        if let Some(newest) = newest {
            let satisfied = self.pending.extract_if(.., |request| {
                request.executed <= newest.position.index && request.checkpoint <= newest.manifest.index
            });
            responses.extend(satisfied.map(|request| (request.id, Ok(newest.clone()))));
        }
        responses
    }

    pub(super) fn deadline(&self) -> Option<MonotonicTime> {
        self.pending.iter().map(|request| request.deadline).min()
    }

    /// Rejects the requests whose deadline has passed.
    pub(super) fn expire(&mut self, now: MonotonicTime) {
        let expired = self.pending.extract_if(.., |request| request.deadline <= now);
        self.rejected
            .extend(expired.map(|request| (request.id, TakeSnapshotError::TimedOut)));
    }

    pub(super) fn reject_all(&mut self, why: &'static str) {
        let all = self.pending.drain(..);
        self.rejected
            .extend(all.map(|request| (request.id, TakeSnapshotError::Failed(why))));
    }
}
