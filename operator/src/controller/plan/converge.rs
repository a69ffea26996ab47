//! Joins the results of all rules into the plan for a spec that is complete.

use raftlog_health::RaftStatusView;

use super::formation::ClusterFormationState;
use super::pod_target::PodTarget;
use super::{
    ClusterReconcilePlan, DesiredRaftCluster, ReconcilePlanProblem, ReconcileRuleDecision, access,
    claim_template, hibernation, housekeeping, images, members, next_step, quorum, reachable, record,
    served_level, terminating, tls,
};
use crate::controller::view::ObservedRaftCluster;
use crate::resources::hibernation::HibernationRecord;
use crate::resources::record::OperatorClusterRecord;
use crate::resources::{self, DesiredKubeObject, KubeObjectKind};

/// The next actions towards the spec.
pub(super) fn converge(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
    hibernation: Option<HibernationRecord>,
) -> ClusterReconcilePlan {
    let target = PodTarget::new(desired, observed, raft, hibernation);
    let formation = ClusterFormationState::new(desired, observed, raft, target.replicas);
    let record = record::next(&target, &formation, hibernation, desired, observed, raft);
    let mut plan = ClusterReconcilePlan {
        objects: objects_before_stateful_set(&target, &record, desired, observed),
        problem: most_urgent_problem(&target, &formation, desired, observed, raft),
        revision: target.revision().map(str::to_owned),
        wants_rollout: target.chosen.wants_rollout,
        ..ClusterReconcilePlan::default()
    };
    housekeeping::add(&mut plan, desired, observed, raft);
    let certificate_blocker = tls::pod_creation_blocker(desired, observed);
    if certificate_blocker.is_some() {
        plan.objects
            .retain(|object| object.kind != KubeObjectKind::Deployment);
    }
    plan.waiting_for = access::pod_creation_blocker(observed).or(certificate_blocker);
    if plan.waiting_for.is_some() {
        return plan;
    }
    let claims = claim_template::in_use(desired, observed);
    plan.objects.push(target.stateful_set(desired, observed, &claims));
    // A decision is recorded before it is applied.
    if record != observed.record {
        plan.waiting_for = Some("waits until the decision is recorded".into());
        return plan;
    }
    match next_step::decide(&target, formation, desired, observed, raft) {
        ReconcileRuleDecision::Do(step) => plan.step = Some(step),
        ReconcileRuleDecision::Wait(why) => plan.waiting_for = Some(why),
        ReconcileRuleDecision::Pass => {}
    }
    plan
}

/// All objects but the StatefulSet, in the order in which they are applied.
fn objects_before_stateful_set(
    target: &PodTarget,
    record: &OperatorClusterRecord,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Vec<DesiredKubeObject> {
    // Nodes follow the recorded mode: a restarted operator has to know which mode they may have.
    let mode = observed.record.peer_tls.or(record.peer_tls);
    // These come before all pods, also those of Deployments: the kubelet may take a minute to fill an optional volume later.
    let mut objects = tls::objects(desired, observed, mode);
    objects.extend(resources::supporting(
        &hibernation::limit_flush_interval(desired.cluster, record.hibernation),
        &images::for_clients(&target.images, observed),
        reachable::publish_unready(desired, observed),
    ));
    let fields = observed.fields.iter();
    objects.extend(fields.map(|fields| fields.resource(desired.cluster)));
    objects.push(record.resource(desired.cluster));
    objects
}

fn most_urgent_problem(
    target: &PodTarget,
    formation: &ClusterFormationState,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ReconcilePlanProblem> {
    let data_problem = formation.data_problem.clone();
    data_problem
        .or_else(|| quorum::lost(observed, raft))
        .or_else(|| terminating::problem(&target.blocked_pods, observed, raft))
        .or_else(|| target.chosen.problem.clone())
        .or_else(|| served_level::problem(observed, raft))
        .or_else(|| images::too_old(desired, observed, &target.feature_levels))
        .or_else(|| members::removed_member_problem(desired, observed, raft))
        .or_else(|| access::problem(observed))
}
