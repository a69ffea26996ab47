//! Stops the pods of a cluster in order for `spec.hibernate`, and starts them again. Once it has begun, every wait before the members
//! stop has a limit, so that a broken cluster can hibernate too.

use std::borrow::Cow;
use std::time::Duration;

use kube::ResourceExt as _;
use raftlog_health::RaftStatusView;

use super::quorum::{ELECTION_SECONDS, has_lost_data_of_majority};
use super::template::{ChosenPodTemplate, STUCK_SECONDS};
use super::terminating::VOLUME_TERMINATING;
use super::{ClusterReconcilePlan, DesiredRaftCluster, ReconcilePlanProblem};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::RaftCluster;
use crate::resources::hibernation::{HibernationPhase, HibernationRecord, WAIT_MAX};
use crate::resources::{KubeObjectKind, home, names, pod};

/// The archiver's longest flush interval while pods stop.
const FLUSH_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// The longest wait for an archiver that stores nothing.
const ARCHIVER_IDLE_MAX: Duration = FLUSH_INTERVAL_MAX.saturating_add(Duration::from_mins(5));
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
    let is_overdue = record.elapsed(observed.now) >= WAIT_MAX;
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
    let idle = record.elapsed(observed.now);
    let has_archiver = desired.cluster.spec.archive.is_some();
    let awaits_archiver = has_archiver && !record.is_archived() && idle < ARCHIVER_IDLE_MAX;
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
            let has_failed = record.elapsed(observed.now) >= WAKING_MAX
                || observed.pods.values().any(fails_to_start)
                || has_lost_data_of_majority(observed);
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

/// The cluster with a flush interval that a hibernation can wait for. An archiver with a longer one restarts, and stores its events first.
pub(super) fn limit_flush_interval(
    cluster: &RaftCluster,
    hibernation: Option<HibernationRecord>,
) -> Cow<'_, RaftCluster> {
    if hibernation.is_none_or(|record| record.phase == HibernationPhase::Waking) {
        return Cow::Borrowed(cluster);
    }
    let mut limited = cluster.clone();
    if let Some(archive) = &mut limited.spec.archive
        && archive.flush_interval.parse().unwrap_or_default() > FLUSH_INTERVAL_MAX
    {
        archive.flush_interval = format!("{}s", FLUSH_INTERVAL_MAX.as_secs()).as_str().into();
    }
    Cow::Owned(limited)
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
