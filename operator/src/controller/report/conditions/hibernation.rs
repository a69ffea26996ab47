//! Condition Hibernated, and the other conditions of a cluster whose members are stopped on purpose.

use kube::ResourceExt as _;

use super::degraded::FINE;
use super::{ClusterStatusContext, degraded_by};
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::report::condition::{
    ARCHIVE_BEHIND, CERTIFICATE_EXPIRING, HIBERNATED, RECONCILING, RESTORED, STALLED, STATE_DIVERGED,
    StatusConditionValue,
};
use crate::resources::hibernation::HibernationPhase;
use crate::resources::names;

const STOPPED: &str = "the members are stopped until you remove spec.hibernate";

impl ClusterStatusContext<'_> {
    pub(super) fn hibernated(&self) -> StatusConditionValue {
        let spec = &self.desired.cluster.spec;
        let not_yet =
            |reason: &str, message: &str| StatusConditionValue::new(HIBERNATED, false, reason, message);
        let phase = match self.observed.hibernation_phase() {
            None if spec.hibernates() => {
                return not_yet(
                    "Requested",
                    "no pod stops during a rollout, a pause or the deletion of a PVC: see Progressing and Degraded",
                );
            }
            None => return not_yet("Awake", "spec.hibernate is not true"),
            Some(_) if !spec.hibernates() && !spec.paused => HibernationPhase::Waking,
            Some(_) if self.observed.is_hibernated() => {
                return StatusConditionValue::new(HIBERNATED, true, HIBERNATED, STOPPED);
            }
            Some(phase) => phase,
        };
        not_yet(phase.reason(), phase.awaited())
    }

    /// Corrects a condition that would take stopped members for a fault, or their silence for health.
    pub(super) fn during_hibernation(&self, condition: StatusConditionValue) -> StatusConditionValue {
        let kind = condition.kind;
        match self.observed.hibernation_phase() {
            Some(HibernationPhase::StoppingMembers) => self.without_members(condition),
            Some(phase @ HibernationPhase::Waking) if kind == "QuorumAtRisk" => {
                StatusConditionValue::unknown(kind, phase.reason(), phase.awaited())
            }
            Some(phase @ HibernationPhase::Waking) if kind == "Degraded" && condition.reason == FINE => {
                StatusConditionValue::new(kind, false, phase.reason(), phase.awaited())
            }
            _ => condition,
        }
    }

    fn without_members(&self, condition: StatusConditionValue) -> StatusConditionValue {
        let kind = condition.kind;
        let unknown = || StatusConditionValue::unknown(kind, HIBERNATED, STOPPED);
        let untrue = || StatusConditionValue::new(kind, false, HIBERNATED, STOPPED);
        match kind {
            "Ready" | "Available" => untrue(),
            "Degraded" => self.fault_without_members().unwrap_or_else(untrue),
            ARCHIVE_BEHIND if self.desired.cluster.spec.archive.is_some() => {
                self.unarchived_operations().unwrap_or_else(unknown)
            }
            // The status is the operator's only memory of a divergence.
            STATE_DIVERGED if condition.is_true != Some(true) => unknown(),
            "Progressing"
            | "ReconciliationPaused"
            | ARCHIVE_BEHIND
            | CERTIFICATE_EXPIRING
            | HIBERNATED
            | RECONCILING
            | RESTORED
            | STALLED
            | STATE_DIVERGED => condition,
            _ => unknown(),
        }
    }

    fn fault_without_members(&self) -> Option<StatusConditionValue> {
        let problem = self.plan.problem.as_ref();
        self.watch_failure
            .map(|message| degraded_by(CANNOT_WATCH, message))
            .or_else(|| problem.map(|problem| degraded_by(problem.reason, &problem.message)))
            .or_else(|| self.failed_step())
            .or_else(|| self.overdue_pod())
            .or_else(|| self.vanished_volume())
            .or_else(|| self.open_by_default())
    }

    /// Without its pod, nothing keeps a PVC from being deleted.
    fn vanished_volume(&self) -> Option<StatusConditionValue> {
        let has_volume = |node: u32| {
            let claim = self.observed.claims.get(&node);
            claim.is_some_and(|claim| !claim.deleting && !claim.lost)
        };
        let members = self.observed.last_status.members.iter();
        let voters = members.filter(|member| member.voter).map(|member| member.node);
        let (kept, lost): (Vec<u32>, Vec<u32>) = voters.partition(|node| has_volume(*node));
        if lost.is_empty() {
            return None;
        }
        let cluster = self.desired.cluster.name_any();
        let claims: Vec<String> = lost.iter().map(|node| names::claim(&cluster, *node)).collect();
        let otherwise = if kept.len() > lost.len() {
            "keep the other PVCs, from which the missing members are then replaced"
        } else {
            "wake it and follow docs/operating/recovery.md, because no majority remains"
        };
        let message = format!(
            "these PVCs or their volumes are gone: {}; restore them before the cluster wakes, or {otherwise}",
            claims.join(", ")
        );
        Some(degraded_by("VolumeLost", message))
    }

    fn unarchived_operations(&self) -> Option<StatusConditionValue> {
        let record = self
            .observed
            .record
            .hibernation
            .filter(|record| !record.is_archived())?;
        let message = format!(
            "the members stopped before the archiver had confirmed operation {}, which may be only on their volumes: keep the PVCs, and \
             remove spec.hibernate to see why",
            record.target_index?
        );
        Some(StatusConditionValue::new(ARCHIVE_BEHIND, true, "Behind", message))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::states;
    use super::*;
    use crate::controller::apply::failures::ReconcileFailureTracker;
    use crate::controller::fixture::RaftClusterFixture;

    fn with_value(world: &RaftClusterFixture, value: Option<bool>) -> Vec<&'static str> {
        let all = states(world, &ReconcileFailureTracker::default(), None, None);
        let matching = all.iter().filter(|condition| condition.is_true == value);
        matching.map(|condition| condition.kind).collect()
    }

    fn degraded(world: &RaftClusterFixture) -> StatusConditionValue {
        let all = states(world, &ReconcileFailureTracker::default(), None, None);
        all.into_iter().find(|it| it.kind == "Degraded").unwrap()
    }

    #[test]
    fn a_hibernated_cluster_reports_neither_faults_nor_unchecked_health() {
        let mut world = RaftClusterFixture::hibernated("replicas: 3");
        assert_eq!(with_value(&world, Some(true)), [HIBERNATED]);
        assert!(with_value(&world, None).contains(&"ExecutorFailing"));
        world.observed.has_archiver_pod = true;
        assert_eq!(with_value(&world, Some(true)), ["Progressing", RECONCILING]);
        world.observed.has_archiver_pod = false;
        world.set_spec("replicas: 3");
        assert_eq!(with_value(&world, Some(true)), ["Progressing", RECONCILING]);
    }

    #[test]
    fn a_volume_that_disappears_meanwhile_is_reported() {
        let mut world = RaftClusterFixture::hibernated("replicas: 3");
        world.set_last_voters(1..=3);
        assert_eq!(with_value(&world, Some(true)), [HIBERNATED]);
        world.claim(2).lost = true;
        assert_eq!(with_value(&world, Some(true)), ["Degraded", HIBERNATED]);
        world.observed.claims.remove(&2);
        assert_eq!(with_value(&world, Some(true)), ["Degraded", HIBERNATED]);
        assert!(!degraded(&world).message.contains("no majority"));
        world.observed.claims.remove(&3);
        let message = degraded(&world).message;
        assert!(message.contains("data-demo-1, data-demo-2"), "{message}");
        assert!(message.contains("no majority"), "{message}");
    }

    #[test]
    fn a_certificate_of_the_spec_is_judged_by_the_last_report_of_a_pod() {
        const SPEC: &str = "replicas: 3\ntls: {secretName: mine}";
        for (expires, expected) in [(1, Some(true)), (i64::from(u32::MAX), None)] {
            let mut awake = RaftClusterFixture::formed(3);
            awake.set_spec(SPEC);
            awake.pod(1).tls.get_or_insert_default().expires = Some(expires);
            let mut world = RaftClusterFixture::hibernated(SPEC);
            world.observed.record.certificate_expires = awake.record().certificate_expires;
            world.observed.record = world.record();
            assert!(
                with_value(&world, expected).contains(&CERTIFICATE_EXPIRING),
                "{expires}"
            );
        }
    }

    #[test]
    fn a_waking_cluster_is_not_called_fine() {
        let mut world = RaftClusterFixture::hibernated("replicas: 3");
        world.set_spec("replicas: 3");
        world.observed.record = world.record();
        let degraded = degraded(&world);
        assert_eq!(degraded.is_true, Some(false));
        assert_eq!(degraded.reason, "Waking");
    }

    #[test]
    fn an_archive_that_did_not_catch_up_stays_reported() {
        let mut world = RaftClusterFixture::hibernated("replicas: 3\narchive: {url: 's3://backups'}");
        world.observed.record.hibernation.as_mut().unwrap().target_index = Some(7);
        assert_eq!(with_value(&world, Some(true)), [ARCHIVE_BEHIND, HIBERNATED]);
        world.observed.record.hibernation.as_mut().unwrap().archived_index = Some(7);
        assert_eq!(with_value(&world, Some(true)), [HIBERNATED]);
    }
}
