//! The status of the executor, for `/status` and `/readyz`. A failing or slow executor never makes the
//! replicator unready.

use raftlog_health::status_json::{FailedAttemptsJson, RestoreProgressJson};
use raftlog_proto::v1::{ExecutorFailure, ExecutorStatus};
use serde::Serialize;

/// The executor's part of `/status`.
#[derive(Debug, Serialize)]
pub(super) struct ExecutorStatusJson {
    /// `log`, `none`, `http`, `exec` or `state-machine`.
    kind: String,
    /// Whether it can take operations.
    connected: bool,
    /// Whether execution has stopped until this process is restarted.
    stopped: bool,
    /// The current failure; `null` if there is none.
    failure: Option<FailedAttemptsJson>,
    /// Why the state cannot be copied for a snapshot; `null` while it can.
    snapshot_failure: Option<FailedAttemptsJson>,
    /// The snapshot that is being restored; `null` if there is none.
    restore: Option<RestoreProgressJson>,
    /// Operations that were skipped and recorded as dead letters since this process started.
    skipped_operations: u64,
}

impl From<ExecutorStatus> for ExecutorStatusJson {
    fn from(status: ExecutorStatus) -> Self {
        Self {
            kind: status.kind,
            connected: status.connected,
            stopped: status.stopped,
            failure: status.failure.as_ref().map(Into::into),
            snapshot_failure: status.snapshot_failure.as_ref().map(Into::into),
            restore: status.restore.map(Into::into),
            skipped_operations: status.skipped_operations,
        }
    }
}

/// The end of the line of `/readyz`: the kind of executor, and its failure, if any.
pub(super) fn readiness_suffix(status: &ExecutorStatus) -> String {
    let kind = &status.kind;
    let Some(ExecutorFailure {
        index,
        message,
        attempts,
        ..
    }) = &status.failure
    else {
        return format!("; executor {kind}");
    };
    let at = match index {
        0 => String::new(),
        index => format!(" at index {index}"),
    };
    let state = if status.stopped { "stopped" } else { "fails" };
    let times = if *attempts == 1 { "attempt" } else { "attempts" };
    format!("; executor {kind} {state}{at} after {attempts} {times}: {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remark_names_the_executor_and_its_failure() {
        let failure = |index, attempts| ExecutorFailure {
            index,
            message: "no".to_owned(),
            attempts,
            ..ExecutorFailure::default()
        };
        for (failure, stopped, expected) in [
            (None, false, "; executor http"),
            (
                Some(failure(0, 3)),
                false,
                "; executor http fails after 3 attempts: no",
            ),
            (
                Some(failure(7, 1)),
                false,
                "; executor http fails at index 7 after 1 attempt: no",
            ),
            (
                Some(failure(7, 2)),
                true,
                "; executor http stopped at index 7 after 2 attempts: no",
            ),
        ] {
            let status = ExecutorStatus {
                kind: "http".to_owned(),
                failure,
                stopped,
                ..ExecutorStatus::default()
            };
            assert_eq!(readiness_suffix(&status), expected);
        }
    }
}
