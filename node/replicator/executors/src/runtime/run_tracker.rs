//! The runs that the executor holds. With `--execute-on leader` the driver revokes them when its node stops
//! leading, leads in a new term, or disconnects: the executor begins no further operation of them, and gets no new
//! run until it has released all revoked runs.

use std::convert::Infallible;

use raftlog_model::ids::Term;
use raftlog_replicate_log::LogOperation;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Consecutive operations to be executed.
#[derive(Debug)]
pub(crate) struct RevocableExecutionBatch {
    /// Never empty.
    pub(super) operations: Vec<LogOperation>,
    /// The term in which the node leads, with `--execute-on leader`. Every call to an endpoint carries it.
    pub(super) leader_term: Option<Term>,
    pub(super) permit: ExecutionPermit,
}

/// The permission to execute. The executor drops it to release the run or the epoch that it came with, after it has reported the executed
/// operations.
///
/// An epoch is a period in which the executor `http` or `exec` executes without interruption, as in [`ParkedOperationsCore`](crate::ParkedOperationsCore). It is not
/// the epoch of consumers.
#[derive(Debug)]
pub(crate) struct ExecutionPermit {
    revoked: CancellationToken,
    _held: mpsc::Sender<Infallible>,
}

impl ExecutionPermit {
    pub(super) fn revoked(&self) -> &CancellationToken {
        &self.revoked
    }
}

impl RevocableExecutionBatch {
    /// Cancelled when the run is revoked: the executor begins no further operation of it, and aborts the
    /// current operation where it can.
    pub(super) fn revoked(&self) -> &CancellationToken {
        self.permit.revoked()
    }
}

/// The driver's record of the runs that the executor holds.
#[derive(Debug)]
pub(crate) struct ExecutionPermitTracker {
    revoked: CancellationToken,
    /// Absent from [`ExecutionPermitTracker::revoke`] until the executor has released all runs.
    held: Option<mpsc::Sender<Infallible>>,
    runs: mpsc::Receiver<Infallible>,
}

impl Default for ExecutionPermitTracker {
    fn default() -> Self {
        let (held, runs) = mpsc::channel(1);
        Self {
            revoked: CancellationToken::new(),
            held: Some(held),
            runs,
        }
    }
}

impl ExecutionPermitTracker {
    /// Hands a run to the executor; `None` while it still holds revoked runs. The core sends no run in that time, so the caller treats
    /// `None` as a fatal error.
    pub(crate) fn hand_out(
        &self,
        run: crate::effect::ExecutorOperationBatch,
    ) -> Option<RevocableExecutionBatch> {
        let crate::effect::ExecutorOperationBatch {
            operations,
            leader_term,
        } = run;
        Some(RevocableExecutionBatch {
            operations,
            leader_term,
            permit: self.permit()?,
        })
    }

    /// A permit that is revoked with the runs; `None` while the executor still holds revoked permits.
    pub(crate) fn permit(&self) -> Option<ExecutionPermit> {
        Some(ExecutionPermit {
            revoked: self.revoked.clone(),
            _held: self.held.clone()?,
        })
    }

    /// Revokes all runs that the executor holds.
    pub(crate) fn revoke(&mut self) {
        self.held = None;
        self.revoked.cancel();
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.held.is_none()
    }

    /// Waits until the executor has released all revoked runs.
    pub(crate) async fn released(&mut self) {
        // No message is ever sent: dropping the last run closes the channel.
        let _ = self.runs.recv().await;
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future as _;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use raftlog_model::ids::OperationIndex;

    use super::*;

    fn run(index: u64) -> crate::effect::ExecutorOperationBatch {
        let operation = LogOperation {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 0,
            data: "op".into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        crate::effect::ExecutorOperationBatch {
            operations: vec![operation],
            leader_term: Some(Term(7)),
        }
    }

    #[test]
    fn released_waits_until_every_revoked_run_is_dropped() {
        let mut held = ExecutionPermitTracker::default();
        let first = held.hand_out(run(1)).unwrap();
        let second = held.hand_out(run(2)).unwrap();
        assert!(!first.revoked().is_cancelled());
        held.revoke();
        assert!(first.revoked().is_cancelled() && second.revoked().is_cancelled());
        assert!(held.is_revoked() && held.hand_out(run(3)).is_none());
        let mut cx = Context::from_waker(Waker::noop());
        {
            let mut released = pin!(held.released());
            assert!(released.as_mut().poll(&mut cx).is_pending());
            drop(first);
            assert!(released.as_mut().poll(&mut cx).is_pending());
            drop(second);
            assert!(released.as_mut().poll(&mut cx).is_ready());
        }
        let third = held.hand_out(run(3)).unwrap();
        assert!(!held.is_revoked() && !third.revoked().is_cancelled());
    }
}
