//! Decides whether a node is ready: it hears from an elected leader or leads itself, is in the applied configuration, is connected to its
//! replicator, and has a feature level at which a cluster serves.
//! A member that copies or lacks history is not ready. The progress of execution does not count.

use std::fmt::Write as _;

use raftlog_core::{
    HistoryState, MemberProgress, NodeCoreStatus, NodeRole, SnapshotFailure, UnreachablePeer,
};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{NotReadyKind, NotReadyReason};
use raftlog_telemetry::http::ProbeResult;

/// Maximum number of unreachable members in the reason.
const UNREACHABLE_SHOWN_MAX: usize = 8;

/// Whether the node is ready, with the reason in one line.
pub(crate) fn readiness(status: &NodeCoreStatus, replicator_name: &str, stopping: bool) -> ProbeResult {
    let missing = not_ready_reasons(status, replicator_name, stopping);
    let unreachable = unreachable(status);
    if !missing.is_empty() {
        // A full disk may be why the other conditions are not met.
        let reasons = missing.iter().map(|reason| reason.message.as_str());
        let missing: Vec<&str> = full_disk(status).into_iter().chain(reasons).collect();
        return ProbeResult {
            is_ok: false,
            why: format!("not ready: {}{unreachable}", missing.join("; ")),
        };
    }
    let leader = match (&status.leader, status.role) {
        (_, NodeRole::Leader) => "leads".to_owned(),
        (Some(leader), _) => format!("follows Leader {}", leader.node),
        (None, _) => "has a leader".to_owned(),
    };
    let behind = status
        .commit_index
        .since(status.replicator.progress.executed_index);
    let execution = match behind {
        0 => String::new(),
        behind => format!("; {replicator_name} has {behind} operations left to execute"),
    };
    ProbeResult {
        is_ok: true,
        why: format!(
            "ready: {leader} in term {}{}{execution}{}{unreachable}",
            status.term,
            disk_problems(status),
            log_problems(status)
        ),
    }
}

/// The members that this node fails to reach, which do not affect readiness.
fn unreachable(status: &NodeCoreStatus) -> String {
    let mut text = String::new();
    for member in status.unreachable.iter().take(UNREACHABLE_SHOWN_MAX) {
        let UnreachablePeer {
            node,
            peer_address,
            why,
            ..
        } = member;
        text.push_str(&format!("; cannot reach Node {node} at {peer_address}: {why}"));
    }
    let more = status.unreachable.len().saturating_sub(UNREACHABLE_SHOWN_MAX);
    if more > 0 {
        text.push_str(&format!("; and {more} more members"));
    }
    text
}

fn full_disk(status: &NodeCoreStatus) -> Option<&'static str> {
    if status.replicator.retain_all && status.replicator.connected && status.replicator.progress.disk_full {
        Some("its replicator's disk is full")
    } else {
        status.disks.full.then_some("its disk is full")
    }
}

/// Problems with disks, which do not affect readiness.
fn disk_problems(status: &NodeCoreStatus) -> String {
    let mut problems = String::new();
    match (full_disk(status), status.disks.stalled) {
        (Some(full), true) => _ = write!(problems, "; {full}, and its writes wait"),
        (Some(full), false) => _ = write!(problems, "; {full}"),
        (None, true) => problems.push_str("; its disk has stalled"),
        (None, false) => {}
    }
    if status.disks.lack_space {
        problems.push_str(
            "; submissions are refused until its disk and log, and those of a majority, have free space",
        );
    }
    problems
}

/// Why the log is longer than usual, which does not affect readiness.
fn log_problems(status: &NodeCoreStatus) -> String {
    let mut problems = String::new();
    if status.retention.log_full {
        problems.push_str("; its log is full");
    }
    if let Some(SnapshotFailure { message, attempts }) = &status.snapshot_failure {
        let times = if *attempts == 1 { "attempt" } else { "attempts" };
        let _ = write!(
            problems,
            "; its snapshots fail after {attempts} {times}: {message}"
        );
    }
    for member in status
        .progress
        .iter()
        .filter(|member| member.log_kept_entries > 0)
    {
        let MemberProgress {
            node,
            log_kept_entries,
            ..
        } = member;
        let _ = write!(
            problems,
            "; keeps {log_kept_entries} entries for Node {node}, which catches up"
        );
    }
    for member in &status.progress {
        if let Some(holder) = member.waits_for_history_of {
            let node = member.node;
            let _ = write!(
                problems,
                "; Node {node} waits for older entries, which Node {holder} may have: make sure that Node {holder} works, or remove it \
                 with 'raftctl member remove NODE', which ends the wait"
            );
        }
    }
    problems
}

/// The conditions for readiness that are not met.
pub(crate) fn not_ready_reasons(
    status: &NodeCoreStatus,
    replicator_name: &str,
    stopping: bool,
) -> Vec<NotReadyReason> {
    let mut reasons = Vec::new();
    let mut add = |kind: NotReadyKind, message: &str| {
        reasons.push(NotReadyReason {
            kind: kind.into(),
            message: message.to_owned(),
        });
    };
    if stopping {
        add(NotReadyKind::Stopping, "stopping");
    }
    let waiting = status.waiting_for.as_deref();
    if status.cluster_id.is_none() {
        add(
            NotReadyKind::Unformed,
            waiting.unwrap_or("does not belong to a cluster yet"),
        );
        return reasons;
    }
    match waiting {
        Some(waiting) if status.was_removed => add(NotReadyKind::Removed, waiting),
        Some(waiting) => add(NotReadyKind::Recovering, waiting),
        None => {}
    }
    // A member that joins replays the log from its first level, and has the next reason meanwhile.
    if status.lacks_served_level && status.is_member {
        let (kind, why) = below_served_level(status);
        add(kind, &why);
    }
    if !status.is_member {
        add(
            NotReadyKind::NotInConfiguration,
            "is not in the applied configuration",
        );
    }
    if !status.leader_is_live {
        add(NotReadyKind::NoLeader, &no_leader(status));
    }
    // During a copy the replicator is there, and `waiting` has the reason.
    let is_copying = matches!(status.retention.history, HistoryState::Copying { .. });
    if let Some(mismatch) = &status.version_mismatch {
        add(NotReadyKind::ReplicatorVersion, &mismatch.to_string());
    } else if !status.replicator.connected && !is_copying {
        add(
            NotReadyKind::ReplicatorDisconnected,
            &format!("its replicator {replicator_name} is not connected"),
        );
    }
    reasons
}

/// Why a member does not serve at its feature level. A leader of this version raises the level by itself, but one of 0.5.0 does not.
fn below_served_level(status: &NodeCoreStatus) -> (NotReadyKind, String) {
    let level = status.cluster_feature_level;
    let lowest = FeatureLevel::SERVED_MIN;
    if level >= lowest {
        let why = format!("is catching up, and has yet to receive the raise to feature level {level}");
        return (NotReadyKind::Recovering, why);
    }
    if status.last_index == OperationIndex(0) && level == FeatureLevel::FIRST {
        let why = "the new cluster waits a moment for all members and their replicators, to start with the highest feature level";
        return (NotReadyKind::Unformed, why.to_owned());
    }
    let next = if status.role == NodeRole::Leader {
        "this node is raising it, for which a majority needs version 0.5.0 or later"
    } else if status.leader_is_live {
        "run 'raftctl feature-level raise', for which every member needs version 0.5.0 or later"
    } else {
        "a leader has to raise it"
    };
    let why = format!(
        "the cluster is at feature level {level}, and this version serves only from level {lowest}: {next}"
    );
    (NotReadyKind::FeatureLevel, why)
}

fn no_leader(status: &NodeCoreStatus) -> String {
    match (status.role, &status.leader) {
        (NodeRole::Leader, _) => {
            "leads, but a majority has not responded within the election timeout".to_owned()
        }
        (_, Some(leader)) => format!(
            "has not heard from Leader {} within the election timeout",
            leader.node
        ),
        (_, None) => format!("no leader is known in term {}", status.term),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use raftlog_core::{LeaderInfo, ObservedReplicatorStatus, ReadIndexCounts, ReplicatorProgress};
    use raftlog_model::archiver::LatestArchiverCalls;
    use raftlog_model::feature::FeatureLevelRange;
    use raftlog_model::ids::{ClusterId, LogIndex, MemberId, Term};

    use super::*;

    pub(crate) fn follower() -> NodeCoreStatus {
        NodeCoreStatus {
            cluster_id: ClusterId::new(1),
            member_id: MemberId::new(1).unwrap(),
            node: 1,
            role: NodeRole::Follower,
            term: Term(3),
            leader: Some(LeaderInfo {
                member_id: MemberId::new(2).unwrap(),
                node: 2,
                client_address: "b:5001".into(),
            }),
            leader_is_live: true,
            commit_index: OperationIndex(5),
            execution_mark: OperationIndex(0),
            last_index: OperationIndex(6),
            persisted_index: OperationIndex(6),
            commit_log_index: LogIndex(7),
            last_log_index: LogIndex(8),
            running_hash: 9,
            commit_hash: Some(8),
            feature_level: Some(FeatureLevel::FIRST),
            supports: FeatureLevelRange::default(),
            configuration: Arc::default(),
            parent: None,
            log_start: None,
            bootstrap: None,
            is_member: true,
            progress: Vec::new(),
            unreachable: Arc::default(),
            machine_health: raftlog_core::StateMachineHealth::NoStateMachine,
            replicator: ObservedReplicatorStatus {
                connected: true,
                progress: ReplicatorProgress {
                    executed_index: OperationIndex(5),
                    ..ReplicatorProgress::default()
                },
                executor: None,
                client_port: 6001,
                directory_level: None,
                feature_level: Some(FeatureLevel::LATEST),
                retain_all: false,
                cap: None,
            },
            feature_level_blocker: None,
            archiver_calls: LatestArchiverCalls::default(),
            may_have_schedules: false,
            last_possible_erasure: OperationIndex(0),
            cluster_feature_level: FeatureLevel::FIRST,
            lacks_served_level: false,
            version_mismatch: None,
            feature_level_after: None,
            attributes_from: OperationIndex(0),
            attributes_hash: 0,
            keys: raftlog_core::IdempotencyKeyStats::default(),
            conditions: raftlog_core::AppendConditionStats::default(),
            consumers: raftlog_core::ConsumerTableStats::default(),
            ticks: 0,
            outputs: 0,
            log_time_offset_micros: None,
            schedule_obstacle: None,
            erasure_obstacle: None,
            expiry: None,
            schedules: None,
            firings: raftlog_core::ScheduleFiringCounts::default(),
            elected_by: None,
            disks: raftlog_core::DiskProblems::default(),
            retention: raftlog_core::LogRetentionStatus::default(),
            snapshot_failure: None,
            waiting_for: None,
            was_removed: false,
            reads: ReadIndexCounts::default(),
            sessions: raftlog_core::SessionStats::default(),
            memory_bytes: 0,
            disk_bytes: 0,
            disk_segments: 0,
            pending_bytes: 0,
        }
    }

    pub(crate) fn snapshot_failure() -> SnapshotFailure {
        SnapshotFailure {
            message: "no room".to_owned(),
            attempts: 3,
        }
    }

    /// The progress of Node 4, for which the leader keeps log.
    pub(crate) fn catching_up() -> MemberProgress {
        MemberProgress {
            member_id: MemberId::new(4).unwrap(),
            node: 4,
            match_log_index: LogIndex(5),
            last_contact: Duration::from_millis(20),
            in_flight_bytes: 0,
            caught_up: false,
            supports: None,
            execution_fails: true,
            log_kept_entries: 4_096,
            retain_all: false,
            waits_for_history_of: None,
            clock_offset_micros: None,
            replicator_level: None,
        }
    }

    pub(crate) fn unreachable_member() -> UnreachablePeer {
        UnreachablePeer {
            member_id: MemberId::new(3).unwrap(),
            node: 3,
            peer_address: "c:5001".into(),
            why: "connection refused".into(),
        }
    }

    fn with(change: impl FnOnce(&mut NodeCoreStatus)) -> NodeCoreStatus {
        let mut status = follower();
        change(&mut status);
        status
    }

    #[test]
    fn node_is_ready_while_all_conditions_are_met() {
        for (status, ready, says) in vec![
            (follower(), true, "follows Leader 2 in term 3"),
            (with(|s| s.role = NodeRole::Leader), true, "leads in term 3"),
            (
                with(|s| s.leader_is_live = false),
                false,
                "has not heard from Leader 2",
            ),
            (
                with(|s| (s.leader, s.leader_is_live) = (None, false)),
                false,
                "no leader is known in term 3",
            ),
            (
                with(|s| (s.role, s.leader_is_live) = (NodeRole::Leader, false)),
                false,
                "a majority has not responded",
            ),
            (
                with(|s| s.is_member = false),
                false,
                "not in the applied configuration",
            ),
            (
                with(|s| s.replicator.connected = false),
                false,
                "q4node1 is not connected",
            ),
            (
                with(|s| (s.cluster_id, s.role) = (None, NodeRole::Unformed)),
                false,
                "does not belong to a cluster yet",
            ),
            (
                with(|s| s.waiting_for = Some("waits for node 3".into())),
                false,
                "waits for node 3",
            ),
            (
                with(|s| s.replicator.progress.executed_index = OperationIndex(2)),
                true,
                "3 operations left to execute",
            ),
            (with(|s| s.disks.full = true), true, "disk is full"),
            (with(|s| s.disks.stalled = true), true, "disk has stalled"),
            (
                with(|s| s.disks.lack_space = true),
                true,
                "submissions are refused",
            ),
            (with(|s| s.retention.log_full = true), true, "its log is full"),
            (
                with(|s| s.snapshot_failure = Some(snapshot_failure())),
                true,
                "its snapshots fail after 3 attempts: no room",
            ),
            (
                with(|s| s.progress = vec![catching_up()]),
                true,
                "keeps 4096 entries for Node 4, which catches up",
            ),
            (
                with(|s| s.unreachable = [unreachable_member()].into()),
                true,
                "cannot reach Node 3 at c:5001: connection refused",
            ),
            (
                with(|s| (s.leader_is_live, s.unreachable) = (false, vec![unreachable_member(); 10].into())),
                false,
                "; and 2 more members",
            ),
        ] {
            let response = readiness(&status, "q4node1", false);
            assert_eq!(response.is_ok, ready, "{response:?}");
            assert!(response.why.contains(says), "{response:?} should say {says}");
            assert!(!response.why.contains('\n'));
        }
        assert!(!readiness(&follower(), "q4node1", true).is_ok);
    }

    #[test]
    fn full_disk_is_the_first_problem_with_or_without_a_leader() {
        let mut status = with(|s| (s.disks.full, s.disks.stalled) = (true, true));
        status.replicator.progress.executed_index = OperationIndex(2);
        assert_eq!(
            readiness(&status, "q4node1", false).why,
            "ready: follows Leader 2 in term 3; its disk is full, and its writes wait; q4node1 has 3 operations left to execute"
        );
        status.leader = None;
        status.leader_is_live = false;
        assert_eq!(
            readiness(&status, "q4node1", false).why,
            "not ready: its disk is full; no leader is known in term 3"
        );
    }

    #[test]
    fn each_unmet_condition_has_a_kind() {
        let waits =
            |was_removed| with(|s| (s.waiting_for, s.was_removed) = (Some("waits".into()), was_removed));
        let alone = with(|s| (s.is_member, s.leader_is_live, s.replicator.connected) = (false, false, false));
        let unformed = NodeCoreStatus {
            cluster_id: None,
            ..waits(true)
        };
        for (status, stopping, expected) in [
            (follower(), false, &[][..]),
            (follower(), true, &[NotReadyKind::Stopping]),
            (unformed, false, &[NotReadyKind::Unformed]),
            (waits(true), false, &[NotReadyKind::Removed]),
            (waits(false), false, &[NotReadyKind::Recovering]),
            (
                alone,
                false,
                &[
                    NotReadyKind::NotInConfiguration,
                    NotReadyKind::NoLeader,
                    NotReadyKind::ReplicatorDisconnected,
                ],
            ),
        ] {
            let reasons = not_ready_reasons(&status, "q4node1", stopping);
            let kinds: Vec<_> = reasons.iter().map(NotReadyReason::kind).collect();
            assert_eq!(kinds, expected);
        }
    }

    #[test]
    fn member_below_the_served_levels_says_what_raises_the_level() {
        type Change = fn(&mut NodeCoreStatus);
        let cases: [(Change, _); 3] = [
            (|_| {}, "run 'raftctl feature-level raise'"),
            (|s| s.role = NodeRole::Leader, "this node is raising it"),
            (|s| s.leader_is_live = false, "a leader has to raise it"),
        ];
        for (change, next) in cases {
            let mut status = follower();
            status.feature_level = Some(FeatureLevel::CHUNKS);
            status.cluster_feature_level = FeatureLevel::CHUNKS;
            status.lacks_served_level = true;
            change(&mut status);
            let ready = readiness(&status, "q4node1", false);
            let expected = format!(
                "the cluster is at feature level 5, and this version serves only from level 6: {next}"
            );
            assert!(!ready.is_ok && ready.why.contains(&expected), "{}", ready.why);
        }
    }

    /// The command would raise the level of this cluster to the next, which ends the way back.
    #[test]
    fn member_that_has_missed_the_raise_does_not_ask_for_the_command() {
        let mut status = follower();
        status.feature_level = Some(FeatureLevel::CONSUMERS);
        status.cluster_feature_level = FeatureLevel::SERVED_MIN;
        status.lacks_served_level = true;
        assert_eq!(
            readiness(&status, "q4node1", false).why,
            "not ready: is catching up, and has yet to receive the raise to feature level 6"
        );
    }

    #[test]
    fn reason_names_a_limited_number_of_unreachable_members() {
        let status = with(|s| s.unreachable = vec![unreachable_member(); 10].into());
        let why = readiness(&status, "q4node1", false).why;
        assert!(
            why.contains("; cannot reach Node") && why.contains("; and 2 more"),
            "{why}"
        );
    }
}
