//! The executor, as its node reports it.

use raftlog_proto::v1::{ExecutorFailure, ExecutorStatus, ParkingStatus, RestoreProgress};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct ExecutorJson {
    kind: String,
    connected: bool,
    stopped: bool,
    skipped_operations: u64,
    on_leader: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<FailedAttemptsJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<RestoreProgressJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parking: Option<ParkingStatusJson>,
}

impl From<&ExecutorStatus> for ExecutorJson {
    fn from(executor: &ExecutorStatus) -> Self {
        Self {
            kind: executor.kind.clone(),
            connected: executor.connected,
            stopped: executor.stopped,
            skipped_operations: executor.skipped_operations,
            on_leader: executor.on_leader,
            failure: executor.failure.as_ref().map(Into::into),
            restore: executor.restore.map(Into::into),
            parking: executor.parking.as_ref().map(Into::into),
        }
    }
}

/// A failure of an executor.
#[derive(Debug, Serialize)]
pub struct FailedAttemptsJson {
    /// The operation that failed; 0 where no single operation did.
    index: u64,
    message: String,
    /// Consecutive failed attempts.
    attempts: u64,
}

impl From<&ExecutorFailure> for FailedAttemptsJson {
    fn from(failure: &ExecutorFailure) -> Self {
        Self {
            index: failure.index,
            message: failure.message.clone(),
            attempts: failure.attempts,
        }
    }
}

/// The snapshot that an executor is restoring.
#[derive(Debug, Serialize)]
pub struct RestoreProgressJson {
    index: u64,
    received_bytes: u64,
    total_bytes: u64,
}

impl From<RestoreProgress> for RestoreProgressJson {
    fn from(restore: RestoreProgress) -> Self {
        Self {
            index: restore.index,
            received_bytes: restore.received_bytes,
            total_bytes: restore.total_bytes,
        }
    }
}

#[derive(Debug, Serialize)]
struct ParkingStatusJson {
    operations: u64,
    given_up: u64,
    bytes: u64,
    first_index: u64,
    full: bool,
    unavailable: String,
}

impl From<&ParkingStatus> for ParkingStatusJson {
    fn from(parking: &ParkingStatus) -> Self {
        Self {
            operations: parking.operations,
            given_up: parking.given_up,
            bytes: parking.bytes,
            first_index: parking.first_index,
            full: parking.full,
            unavailable: parking.unavailable.clone(),
        }
    }
}
