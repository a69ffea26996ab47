//! Redacts the parts of a status that reveal operations: their hashes, and the errors of executors, which may quote them.
//!
//! A status needs no permission, so a limited client could ask for it without its identity. While any rule has prefixes, only clients that
//! may read everything get these parts: see [`AccessGuard::hides_operations_from`](crate::AccessGuard::hides_operations_from).

use raftlog_proto::v1::{ExecutorStatus, NodeStatus};
use serde_json::Value;

/// Replaces the message of a failure.
pub const HIDDEN: &str =
    "the message needs the permission read without prefixes: see the logs of this member";

/// Redacts the status of a node.
pub fn hide_in_node(status: &mut NodeStatus) {
    status.running_hash = 0;
    status.attributes_hash = 0;
    status.commit_hash = None;
    if let Some(failure) = status
        .snapshot_failure
        .as_mut()
        .filter(|it| !it.message.is_empty())
    {
        status.reason = status.reason.replace(&failure.message, HIDDEN);
        HIDDEN.clone_into(&mut failure.message);
    }
    if let Some(executor) = status.replicator.as_mut().and_then(|it| it.executor.as_mut()) {
        hide_in_executor(executor);
    }
}

/// Redacts the status of an executor.
pub fn hide_in_executor(status: &mut ExecutorStatus) {
    // A name may be the key of a map, which comes from an operation.
    status.dropped_fields.fill("HIDDEN".to_owned());
    for failure in status.failure.iter_mut().chain(&mut status.snapshot_failure) {
        HIDDEN.clone_into(&mut failure.message);
    }
}

/// Sets the hashes of a status in JSON to null.
pub fn hide_hashes(status: &mut Value) {
    for (name, value) in status.as_object_mut().into_iter().flatten() {
        if name.ends_with("_hash") {
            *value = Value::Null;
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorFailure, ReplicatorStatus, SnapshotFailure};

    use super::*;

    #[test]
    fn no_message_of_an_executor_stays() {
        let message = "cannot apply secret".to_owned();
        let failure = Some(ExecutorFailure {
            message: message.clone(),
            ..Default::default()
        });
        let executor = Some(ExecutorStatus {
            snapshot_failure: failure.clone(),
            failure,
            ..Default::default()
        });
        let mut status = NodeStatus {
            reason: format!("ready; its snapshots fail: {message}"),
            snapshot_failure: Some(SnapshotFailure { message, attempts: 1 }),
            replicator: Some(ReplicatorStatus {
                executor,
                ..Default::default()
            }),
            ..Default::default()
        };
        hide_in_node(&mut status);
        let shown = format!("{status:?}");
        assert!(
            !shown.contains("secret") && shown.matches(HIDDEN).count() == 4,
            "{shown}"
        );
    }
}
