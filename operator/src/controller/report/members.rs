//! The members of a cluster in its status.

use raftlog_health::member;
use raftlog_proto::v1::{Member, NodeStatus, Role};

use super::conditions::ClusterStatusContext;
use super::executors::FailingExecutor;
use crate::controller::view::executor::ExecutorFailureState;
use crate::controller::view::pod::ObservedKubePod;
use crate::controller::view::raft::hex;
use crate::crd::status::{ExecutorState, MemberStatus};

/// Members as the leader reports them; without a leader, the last known members in their present state.
pub(super) fn members(
    context: &ClusterStatusContext<'_>,
    last_members: &[MemberStatus],
) -> Vec<MemberStatus> {
    if context.raft.leader.is_some() {
        let members = context.raft.members().iter();
        return members.map(|member| current(context, member)).collect();
    }
    last_members
        .iter()
        .map(|member| {
            let pod = context.observed.pods.get(&member.node);
            remembered(pod, context.failing.get(&member.node), member)
        })
        .collect()
}

fn current(context: &ClusterStatusContext<'_>, member: &Member) -> MemberStatus {
    let pod = context
        .observed
        .pods
        .get(&member.node)
        .filter(|pod| pod.status_of(member).is_some());
    let status = pod.and_then(|pod| pod.node.as_ref());
    MemberStatus {
        node: member.node,
        member_id: hex(member.member_id),
        pod: pod.map(|pod| pod.name.clone()),
        role: status.map_or("unknown", role).to_owned(),
        voter: member.voter,
        match_index: index(context.raft.match_log_index(member.member_id)),
        ready: pod.is_some_and(ObservedKubePod::is_ready),
        applied_index: status
            .and_then(|status| status.replicator.as_ref())
            .map(|replicator| index(replicator.executed_index)),
        first_index: context.observed.first_index(member).map(index),
        disk: context.disks.get(&member.node).copied(),
        executor: executor(pod, context.failing.get(&member.node)),
    }
}

/// A member of the last status in the present state of its pod.
pub(super) fn remembered(
    pod: Option<&ObservedKubePod>,
    failing: Option<&FailingExecutor>,
    member: &MemberStatus,
) -> MemberStatus {
    let status = pod.and_then(|pod| pod.node.as_ref());
    let same = status.filter(|status| hex(status.member_id) == member.member_id);
    MemberStatus {
        role: same.map_or("unknown", role).to_owned(),
        ready: same.is_some() && pod.is_some_and(ObservedKubePod::is_ready),
        executor: executor(None, failing),
        ..member.clone()
    }
}

/// The state of a pod's executor, if its replicator or its container reports it. A reported failure stays in the status: a
/// restarted operator reads it there.
fn executor(pod: Option<&ObservedKubePod>, failing: Option<&FailingExecutor>) -> Option<ExecutorState> {
    let current = pod.and_then(|pod| member::executor(pod.node.as_ref()?));
    let failing = failing.filter(|failing| failing.fails || failing.reported);
    let failure = failing.map(FailingExecutor::status);
    if current.is_none() && failure.is_none() {
        return None;
    }
    let known_kind = || failing.map_or_else(String::new, |failing| failing.failure.kind.clone());
    let has_stopped =
        || failing.is_some_and(|failing| failing.failure.state == ExecutorFailureState::Stopped);
    Some(ExecutorState {
        kind: current.map_or_else(known_kind, |executor| executor.kind.clone()),
        stopped: current.map_or_else(has_stopped, |executor| executor.stopped),
        skipped_operations: current.map_or(0, |executor| index(executor.skipped_operations)),
        failure,
    })
}

fn role(status: &NodeStatus) -> &'static str {
    match status.role() {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate | Role::PreCandidate => "candidate",
        Role::Learner => "learner",
        Role::Unformed | Role::Unspecified => "unknown",
    }
}

/// An index as the status holds it: the API server knows no unsigned numbers.
pub(super) fn index(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
