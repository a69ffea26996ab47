//! The order in which the rules may take the single step that changes the cluster. The first rule that acts or waits decides.

use raftlog_health::RaftStatusView;

use super::formation::ClusterFormationState;
use super::pod_target::PodTarget;
use super::{
    DesiredRaftCluster, ReconcileRuleDecision, claim_template, lost_volumes, members, restart, terminating,
};
use crate::controller::view::ObservedRaftCluster;

/// The decision of the first rule that does not pass.
pub(super) fn decide(
    target: &PodTarget,
    formation: ClusterFormationState,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let revision = target.revision();
    let blocked_pods = &target.blocked_pods;
    let may_restart = may_restart(target, &formation, observed, raft);
    let replace_set = || {
        claim_template::replace(revision, desired, observed, raft, |claims| {
            target.stateful_set(desired, observed, claims)
        })
    };
    // A wrong storage class keeps a new cluster from forming, and a rejected size keeps a member from returning.
    let is_set_urgent = observed.has_no_volume() || claim_template::is_rejected(observed);
    only_if(may_restart, || {
        restart::restart_non_voters(revision, blocked_pods, observed, raft)
    })
    .or_else(|| only_if(is_set_urgent, replace_set))
    .or_else(|| formation.decision)
    .or_else(|| members::change(desired, observed, raft))
    .or_else(|| lost_volumes::replace(desired, observed, raft))
    .or_else(|| {
        only_if(may_restart, || {
            restart::next(revision, blocked_pods, desired, observed, raft)
        })
    })
    .or_else(replace_set)
    .or_else(|| terminating::wait(blocked_pods, observed))
    .or_else(|| members::wait_for_data(desired, observed, raft))
}

/// Pods restart only if the StatefulSet has the new template already, and not while users have to decide which data to keep.
fn may_restart(
    target: &PodTarget,
    formation: &ClusterFormationState,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> bool {
    let set = observed.stateful_set.as_ref();
    let is_applied = set.is_some_and(|set| set.revision.as_deref() == target.revision());
    let is_undecided = formation.data_problem.is_some() && raft.leader.is_none();
    is_applied && !target.chosen.is_paused && !is_undecided
}

fn only_if(applies: bool, rule: impl FnOnce() -> ReconcileRuleDecision) -> ReconcileRuleDecision {
    if applies {
        rule()
    } else {
        ReconcileRuleDecision::Pass
    }
}
