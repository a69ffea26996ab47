//! Keeps the error of a snapshot out of Kubernetes objects. It may quote an operation, and whoever reads these objects need not have the
//! permission `read`.

use raftlog_proto::v1::NodeStatus;

/// The status without the error of a snapshot, which may be that of the state machine, and which the node repeats in its `reason`.
pub(super) fn without_snapshot_error(mut status: NodeStatus) -> NodeStatus {
    if let Some(failure) = &mut status.snapshot_failure
        && !failure.message.is_empty()
    {
        let error = std::mem::take(&mut failure.message);
        status.reason = status.reason.replace(&error, "see its log");
    }
    status
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::SnapshotFailure;

    use super::*;

    #[test]
    fn the_error_of_a_snapshot_is_also_removed_from_the_reason() {
        let status = NodeStatus {
            reason: "no leader; its snapshots fail after 3 attempts: a secret".into(),
            snapshot_failure: Some(SnapshotFailure {
                message: "a secret".into(),
                attempts: 3,
            }),
            ..NodeStatus::default()
        };
        let shown = format!("{:?}", without_snapshot_error(status));
        assert!(
            !shown.contains("secret") && shown.contains("no leader"),
            "{shown}"
        );
    }
}
