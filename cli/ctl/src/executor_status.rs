//! The status of the executor of a node.

use raftlog_proto::v1::{
    ExecutionOutcomes, ExecutorFailure, ExecutorFailureKind, ExecutorStatus, ParkingStatus, RestoreProgress,
};
use serde::Serialize;

use crate::text;

/// The status of an executor, with the field names of the gRPC API.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct ExecutorView {
    /// `log`, `http`, `exec` or `state-machine`.
    pub(crate) kind: String,
    pub(crate) connected: bool,
    /// It executes nothing until it is resumed, or its replicator is restarted.
    pub(crate) stopped: bool,
    /// Operations that it skipped and recorded as dead letters since its replicator started.
    pub(crate) skipped_operations: u64,
    /// It executes only while its node leads.
    pub(crate) on_leader: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<FailureView>,
    /// `Some` while it receives a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restore: Option<RestoreView>,
    /// `None` if it holds no parked operations, and parks none.
    #[serde(rename = "parking", skip_serializing_if = "Option::is_none")]
    pub(crate) parked: Option<ParkingView>,
    /// `None` for old versions.
    #[serde(skip)]
    pub(crate) outcomes: Option<ExecutionOutcomes>,
}

/// The operations that it has parked.
#[derive(Clone, Debug, Default, Serialize, PartialEq, Eq)]
pub(crate) struct ParkingView {
    pub(crate) operations: u64,
    /// Those of them that wait for a retry or a drop.
    pub(crate) given_up: u64,
    pub(crate) bytes: u64,
    /// 0 if there are none.
    pub(crate) first_index: u64,
    /// Execution waits for room.
    pub(crate) full: bool,
    /// Why nothing can be parked; empty otherwise.
    pub(crate) unavailable: String,
}

/// The failure that keeps it from executing.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct FailureView {
    /// Index of the operation that fails; 0 if the failure concerns no operation.
    pub(crate) index: u64,
    pub(crate) message: String,
    pub(crate) attempts: u64,
    #[serde(skip)]
    pub(crate) kind: ExecutorFailureKind,
}

#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct RestoreView {
    pub(crate) index: u64,
    pub(crate) received_bytes: u64,
    pub(crate) total_bytes: u64,
}

impl From<ExecutorStatus> for ExecutorView {
    fn from(status: ExecutorStatus) -> Self {
        let failure = |failure: ExecutorFailure| FailureView {
            kind: failure.kind(),
            index: failure.index,
            message: failure.message,
            attempts: failure.attempts,
        };
        let restore = |restore: RestoreProgress| RestoreView {
            index: restore.index,
            received_bytes: restore.received_bytes,
            total_bytes: restore.total_bytes,
        };
        let parking = |parking: ParkingStatus| ParkingView {
            operations: parking.operations,
            given_up: parking.given_up,
            bytes: parking.bytes,
            first_index: parking.first_index,
            full: parking.full,
            unavailable: parking.unavailable,
        };
        Self {
            parked: status.parking.map(parking),
            kind: status.kind,
            connected: status.connected,
            stopped: status.stopped,
            skipped_operations: status.skipped_operations,
            on_leader: status.on_leader,
            failure: status.failure.map(failure),
            restore: status.restore.map(restore),
            outcomes: status.outcomes,
        }
    }
}

impl ExecutorView {
    /// Describes anything unusual as the end of a line; empty if there is nothing.
    pub(crate) fn remark(&self) -> String {
        let place = if self.on_leader {
            "; executes on the leader"
        } else {
            ""
        };
        format!("{place}{}{}", self.parked_remark(), self.problem())
    }

    fn parked_remark(&self) -> String {
        let Some(parked) = self.parked.as_ref().filter(|parked| parked.operations > 0) else {
            return String::new();
        };
        let full = if parked.full { ", and no room for more" } else { "" };
        format!("; {} parked{full}", text::count(parked.operations, "operation"))
    }

    fn problem(&self) -> String {
        if let Some(restore) = &self.restore {
            return format!(
                "; executor restores index {}: {}",
                restore.index,
                percent(restore)
            );
        }
        let skipped = match self.skipped_operations {
            0 => String::new(),
            count => format!("; executor skipped {}", text::count(count, "operation")),
        };
        let Some(failure) = &self.failure else {
            return skipped;
        };
        let at = match failure.index {
            0 => String::new(),
            index => format!(" at index {index}"),
        };
        let attempts = text::count(failure.attempts, "attempt");
        let state = if self.stopped { "stopped" } else { "fails" };
        format!(
            "{skipped}; executor {state}{at} after {attempts}: {}",
            failure.message
        )
    }
}

fn percent(restore: &RestoreView) -> String {
    let hundredths = restore
        .received_bytes
        .saturating_mul(100)
        .checked_div(restore.total_bytes);
    format!("{} %", hundredths.unwrap_or(100))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remark_describes_problems() {
        let failure = |index, attempts| ExecutorFailure {
            index,
            message: "no".into(),
            attempts,
            ..ExecutorFailure::default()
        };
        let restore = RestoreProgress {
            index: 7,
            received_bytes: 1 << 30,
            total_bytes: 4 << 30,
        };
        for (failure, restore, expected) in [
            (None, None, ""),
            (
                Some(failure(4, 1)),
                None,
                "; executor fails at index 4 after 1 attempt: no",
            ),
            (Some(failure(0, 3)), None, "; executor fails after 3 attempts: no"),
            (None, Some(restore), "; executor restores index 7: 25 %"),
        ] {
            let view = ExecutorView::from(ExecutorStatus {
                failure,
                restore,
                ..ExecutorStatus::default()
            });
            assert_eq!(view.remark(), expected);
            let on_leader = ExecutorView {
                on_leader: true,
                ..view
            };
            assert_eq!(on_leader.remark(), format!("; executes on the leader{expected}"));
        }
        for (failure, stopped, skipped_operations, expected) in [
            (None, false, 1, "; executor skipped 1 operation"),
            (
                Some(failure(4, 2)),
                false,
                3,
                "; executor skipped 3 operations; executor fails at index 4 after 2 attempts: no",
            ),
            (
                Some(failure(4, 2)),
                true,
                0,
                "; executor stopped at index 4 after 2 attempts: no",
            ),
        ] {
            let view = ExecutorView::from(ExecutorStatus {
                failure,
                stopped,
                skipped_operations,
                ..ExecutorStatus::default()
            });
            assert_eq!(view.remark(), expected);
        }
    }
}
