//! Stops the pods of a cluster in order for `spec.hibernate`, and starts them again. Once it has begun, every wait before the members
//! stop has a limit, so that a broken cluster can hibernate too.

use std::time::Duration;

use kube::ResourceExt as _;
use raftlog_health::RaftStatusView;

use super::quorum::ELECTION_SECONDS;
use super::template::{ChosenPodTemplate, STUCK_SECONDS};
use super::terminating::VOLUME_TERMINATING;
use super::{ClusterReconcilePlan, DesiredRaftCluster, ReconcilePlanProblem};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::resources::hibernation::{HibernationPhase, HibernationRecord};
use crate::resources::{KubeObjectKind, home, names, pod};

/// The longest wait for clients or the archiver to stop, and for executors to catch up.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// The longest wait for an archiver that stores nothing, besides its flush interval.
const ARCHIVER_IDLE_MAX: Duration = Duration::from_mins(5);
/// Pods get this time to start, because an autoscaler may have removed their Kubernetes nodes.
const WAKING_MAX: Duration = Duration::from_mins(10);

/// The hibernation to record; none while the cluster is awake.
pub(super) fn next(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<HibernationRecord> {
    let recorded = observed.record.hibernation;
    if !desired.cluster.spec.hibernates() || obstacle(desired, observed).is_some() || awaits_rollout(observed)
    {
        return wake(recorded?, observed, raft);
    }
    let Some(record) = recorded else {
        return Some(begin(observed));
    };
    let is_overdue = elapsed(record, observed) >= WAIT_MAX;
    Some(match record.phase {
        HibernationPhase::Waking => begin(observed),
        HibernationPhase::StoppingClients if is_overdue || !observed.has_client_pods => {
            enter(HibernationPhase::CatchingUp, record, observed)
        }
        HibernationPhase::CatchingUp => catch_up(record, desired, observed, raft),
        HibernationPhase::StoppingArchiver if is_overdue || !observed.has_archiver_pod => {
            enter(HibernationPhase::StoppingMembers, record, observed)
        }
        HibernationPhase::StoppingClients
        | HibernationPhase::StoppingArchiver
        | HibernationPhase::StoppingMembers => record,
    })
}

/// Reports a PVC in Terminating, which Kubernetes would delete as soon as its pod stops.
pub(super) fn obstacle(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Option<ReconcilePlanProblem> {
    if !desired.cluster.spec.hibernates() || observed.stops_members() {
        return None;
    }
    let mut in_use = observed.pods.keys().filter_map(|node| observed.claims.get(node));
    let claim = in_use.find(|claim| claim.deleting)?;
    Some(ReconcilePlanProblem {
        reason: VOLUME_TERMINATING,
        message: format!(
            "the cluster does not hibernate, as PVC {} is in Terminating and would be deleted with its pod: follow \
             'PVCs in Terminating' in docs/operating/volumes.md",
            claim.name
        ),
    })
}

/// Whether a rollout has to end first. All pods wake with one template, which would complete even a rollout that was paused because only
/// the old pods have the right state.
fn awaits_rollout(observed: &ObservedRaftCluster) -> bool {
    let has_begun = observed
        .hibernation_phase()
        .is_some_and(|phase| phase != HibernationPhase::Waking);
    if has_begun || observed.pods.is_empty() {
        return false;
    }
    let Some(set) = &observed.stateful_set else {
        return false;
    };
    let Some(good) = &observed.record.good_template else {
        return false;
    };
    let is_untried = set.revision.as_deref() != pod::revision(good);
    is_untried || observed.pods.values().any(|pod| pod.revision != set.revision)
}

fn begin(observed: &ObservedRaftCluster) -> HibernationRecord {
    let phase = if observed.pods.is_empty() {
        HibernationPhase::StoppingMembers
    } else {
        HibernationPhase::StoppingClients
    };
    HibernationRecord {
        phase,
        since: observed.now.as_second(),
        pods: observed
            .stateful_set
            .as_ref()
            .map_or(0, |set| set.replicas.min(names::PODS_MAX)),
        target_index: None,
        archived_index: None,
    }
}

fn enter(
    phase: HibernationPhase,
    record: HibernationRecord,
    observed: &ObservedRaftCluster,
) -> HibernationRecord {
    HibernationRecord {
        phase,
        since: observed.now.as_second(),
        ..record
    }
}

fn elapsed(record: HibernationRecord, observed: &ObservedRaftCluster) -> Duration {
    let seconds = observed.now.as_second().saturating_sub(record.since);
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

fn catch_up(
    mut record: HibernationRecord,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> HibernationRecord {
    let committed = raft.leader.map(|(_, leader)| leader.commit_index);
    record.target_index = record.target_index.or(committed);
    let archived = observed
        .archive
        .as_ref()
        .and_then(|archive| archive.status.as_ref()?.index);
    if archived > record.archived_index && !record.is_archived() {
        record.archived_index = archived;
        record.since = observed.now.as_second();
    }
    let idle = elapsed(record, observed);
    let awaits_archiver = desired.cluster.spec.archive.as_ref().is_some_and(|archive| {
        let flush_interval = archive.flush_interval.parse().unwrap_or_default();
        !record.is_archived() && idle < ARCHIVER_IDLE_MAX.saturating_add(flush_interval)
    });
    let is_executed = record.target_index.is_some_and(|target| {
        let mut replicators = observed
            .statuses()
            .filter_map(|status| status.replicator.as_ref());
        replicators.all(|replicator| replicator.executed_index >= target)
    });
    let awaits_executors = !is_executed && idle < WAIT_MAX;
    let can_progress = observed.is_formed() && observed.leaderless_seconds < ELECTION_SECONDS;
    if can_progress && (awaits_archiver || awaits_executors) {
        return record;
    }
    enter(HibernationPhase::StoppingArchiver, record, observed)
}

fn wake(
    record: HibernationRecord,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<HibernationRecord> {
    match record.phase {
        HibernationPhase::StoppingClients
        | HibernationPhase::CatchingUp
        | HibernationPhase::StoppingArchiver => None,
        HibernationPhase::StoppingMembers => Some(enter(HibernationPhase::Waking, record, observed)),
        HibernationPhase::Waking => {
            let pods = observed
                .stateful_set
                .as_ref()
                .map_or(record.pods, |set| set.replicas);
            let is_ready = |node: u32| observed.pods.get(&node).is_some_and(ObservedKubePod::is_ready);
            let is_awake = raft.leader.is_some() && (1..=pods).all(is_ready);
            let has_failed =
                elapsed(record, observed) >= WAKING_MAX || observed.pods.values().any(fails_to_start);
            (!is_awake && !has_failed).then_some(record)
        }
    }
}

fn fails_to_start(pod: &ObservedKubePod) -> bool {
    pod.unready_seconds >= STUCK_SECONDS && pod.any_problem().is_some_and(|problem| problem.of_container)
}

/// Postpones a new rollout until the cluster is awake. All pods would otherwise start with an untried template at once.
pub(super) fn postpone_rollout(chosen: &mut ChosenPodTemplate, observed: &ObservedRaftCluster) {
    chosen.wants_rollout = false;
    if let Some(set) = &observed.stateful_set
        && let Some(good) = &observed.record.good_template
        && set.revision.as_deref() == pod::revision(good)
    {
        chosen.template.clone_from(good);
        chosen.origin.clone_from(&set.origin);
    }
}

/// Stops the workloads that must not run in this phase, and takes no step that changes members or pods.
pub(super) fn stop_pods(
    plan: &mut ClusterReconcilePlan,
    phase: HibernationPhase,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) {
    if phase == HibernationPhase::Waking {
        plan.waiting_for.get_or_insert_with(|| phase.awaited().to_owned());
        return;
    }
    let stops_all = phase == HibernationPhase::StoppingMembers;
    let archiver = names::archive(&desired.cluster.name_any());
    for object in &mut plan.objects {
        let is_due = object.name != archiver || phase == HibernationPhase::StoppingArchiver;
        if stops_all || (object.kind == KubeObjectKind::Deployment && is_due) {
            home::stop(object);
        }
    }
    plan.step = None;
    plan.problem = None;
    plan.waiting_for = (!observed.is_hibernated()).then(|| phase.awaited().to_owned());
}
