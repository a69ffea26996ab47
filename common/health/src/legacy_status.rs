//! Turns the sentences of released nodes and replicators, which send no typed reasons, into the typed form, and corrects their statuses.
//!
//! Their wording is frozen. No other module reads the sentences of a node, and a new kind of reason needs nothing here.

use raftlog_proto::v1::{ExecutorFailureKind, NodeStatus, NotReadyKind, NotReadyReason};

/// Fills in the typed reasons that a status lacks.
pub(crate) fn add_typed_reasons(status: &mut NodeStatus) {
    if !status.ready && status.not_ready_reasons.is_empty() {
        status.not_ready_reasons = not_ready_reasons(&status.reason, status.cluster_id != 0);
    }
    let replicator = status.replicator.as_mut();
    if let Some(failure) = replicator.and_then(|replicator| replicator.executor.as_mut()?.failure.as_mut())
        && failure.kind == i32::from(ExecutorFailureKind::Unspecified)
        && failure.index == 0
        && failure.message.starts_with("no connection")
    {
        failure.set_kind(ExecutorFailureKind::Unreachable);
    }
}

/// Up to version 0.4.0, a node goes on reporting that it cannot reach a member that was removed.
pub(crate) fn forget_removed_members(status: &mut NodeStatus) {
    if let Some(configuration) = &status.configuration {
        let is_listed = |id| configuration.members.iter().any(|member| member.member_id == id);
        status.unreachable.retain(|failure| is_listed(failure.member_id));
    }
}

fn not_ready_reasons(line: &str, is_formed: bool) -> Vec<NotReadyReason> {
    let line = line.strip_prefix("not ready: ").unwrap_or(line);
    let reason = |kind: NotReadyKind, message: &str| NotReadyReason {
        kind: kind.into(),
        message: message.to_owned(),
    };
    if !is_formed {
        return vec![reason(NotReadyKind::Unformed, line)];
    }
    // Unreachable members end the line, and do not affect readiness.
    let parts = line
        .split("; ")
        .take_while(|part| !part.starts_with("cannot reach Node"));
    parts.map(|part| reason(kind(part), part)).collect()
}

/// The kind of one part of a reason. Only the kinds that change a diagnosis are told apart.
fn kind(part: &str) -> NotReadyKind {
    const NO_LEADER: [&str; 3] = [
        "no leader is known",
        "has not heard from Leader",
        "a majority has not responded",
    ];
    if NO_LEADER.iter().any(|phrase| part.contains(phrase)) {
        NotReadyKind::NoLeader
    } else if part.contains("was removed") {
        NotReadyKind::Removed
    } else if part.starts_with("its replicator ") && part.ends_with(" is not connected") {
        NotReadyKind::ReplicatorDisconnected
    } else {
        NotReadyKind::Unspecified
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorFailure, ExecutorStatus, ReplicatorStatus, UnreachableMember};

    use super::*;

    fn kinds(mut status: NodeStatus) -> Vec<NotReadyKind> {
        add_typed_reasons(&mut status);
        status
            .not_ready_reasons
            .iter()
            .map(NotReadyReason::kind)
            .collect()
    }

    fn not_ready(reason: &str) -> NodeStatus {
        NodeStatus {
            cluster_id: 1,
            reason: format!("not ready: {reason}"),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn sentences_of_released_nodes_get_their_kinds() {
        use NotReadyKind::{NoLeader, Removed, ReplicatorDisconnected, Unformed, Unspecified};
        for (reason, expected) in [
            (
                "has not heard from Leader 2 within the election timeout",
                &[NoLeader][..],
            ),
            (
                "leads, but a majority has not responded within the election timeout",
                &[NoLeader],
            ),
            (
                "no leader is known in term 3; its replicator q4node1 is not connected; cannot reach Node 3 at c:5001: no; and 2 more members",
                &[NoLeader, ReplicatorDisconnected],
            ),
            (
                "was removed from the cluster with configuration 9: stop it permanently; is not in the applied configuration",
                &[Removed, Unspecified],
            ),
        ] {
            assert_eq!(kinds(not_ready(reason)), expected, "{reason}");
        }
        let unformed = NodeStatus {
            cluster_id: 0,
            ..not_ready("belongs to no cluster: it was removed; it waits")
        };
        assert_eq!(kinds(unformed), [Unformed]);
    }

    #[test]
    fn sentences_of_current_nodes_are_not_read() {
        let stopping = NotReadyReason {
            kind: NotReadyKind::Stopping.into(),
            message: String::new(),
        };
        let typed = NodeStatus {
            not_ready_reasons: vec![stopping],
            ..not_ready("was removed")
        };
        assert_eq!(kinds(typed), [NotReadyKind::Stopping]);
        assert_eq!(
            kinds(NodeStatus {
                ready: true,
                ..not_ready("was removed")
            }),
            []
        );
    }

    #[test]
    fn only_failures_without_a_kind_are_classified_by_their_text() {
        use ExecutorFailureKind::{Failed, Unreachable, Unspecified};
        for (index, sent, expected) in [
            (0, Unspecified, Unreachable),
            (7, Unspecified, Unspecified),
            (0, Failed, Failed),
        ] {
            let failure = ExecutorFailure {
                index,
                message: "no connection within 5s".to_owned(),
                attempts: 1,
                kind: sent.into(),
            };
            let executor = Some(ExecutorStatus {
                failure: Some(failure),
                ..ExecutorStatus::default()
            });
            let replicator = Some(ReplicatorStatus {
                executor,
                ..ReplicatorStatus::default()
            });
            let mut status = NodeStatus {
                replicator,
                ..NodeStatus::default()
            };
            add_typed_reasons(&mut status);
            let failure = status.replicator.unwrap().executor.unwrap().failure.unwrap();
            assert_eq!(failure.kind(), expected);
        }
    }

    #[test]
    fn removed_members_are_not_unreachable() {
        let unreachable = |member_id| UnreachableMember {
            member_id,
            ..UnreachableMember::default()
        };
        let mut status = crate::tests::fixture::healthy(1).status.unwrap();
        status.unreachable = vec![unreachable(2), unreachable(99)];
        let observed = crate::NodeObservation::responded(String::new(), status);
        assert_eq!(observed.status.unwrap().unreachable, [unreachable(2)]);
    }
}
