//! Condition Degraded: the most urgent problem. It covers the other conditions, so that users need a single alert.

use super::restore::{ERASURES_NOT_IGNORED, EXPIRY_NOT_IGNORED, NOT_ERASED, RESTORE_FAILED, RESTORE_SKIPPED};
use super::{ClusterStatusContext, degraded_by, word};
use crate::controller::observe::missing_pods::PodCreationError;
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::report::condition::StatusConditionValue;
use crate::controller::view::claim::VolumeGrowthRejection;
use crate::controller::view::memory::{OOM_KILLED, OomKill};
use crate::text::excerpt;
use kube::ResourceExt as _;

/// The age from which a pod that does not start is reported.
pub(super) const START_SECONDS: i64 = 15;
/// A pod that still exists this long after its grace period is reported.
const OVERDUE_SECONDS: i64 = 60;

/// Reason: the operator has found no problem.
pub(super) const FINE: &str = "Fine";
/// Reason: a node has been missing for a while.
pub const NODE_MISSING: &str = "NodeMissing";

impl ClusterStatusContext<'_> {
    pub(super) fn degraded(&self) -> StatusConditionValue {
        let fault = self.fault_or_notice();
        // An open cluster may stay so for long, and must not hide a fault meanwhile.
        let open = self.open_by_default().filter(|_| fault.is_true != Some(true));
        open.unwrap_or(fault)
    }

    fn fault_or_notice(&self) -> StatusConditionValue {
        if let Some(message) = self.watch_failure {
            return degraded_by(CANNOT_WATCH, message);
        }
        // The cause of a missing leader comes first.
        let may_lead = self.raft.leader.is_some() || self.plan.problem.is_none();
        if let Some(terminating) = self.terminating_volume().filter(|_| may_lead) {
            return terminating;
        }
        if let Some((reason, message)) = self.rejection() {
            return degraded_by(reason, message);
        }
        if let Some(trouble) = &self.plan.problem {
            return degraded_by(trouble.reason, trouble.message.clone());
        }
        self.failed_step()
            .or_else(|| self.pods_not_created())
            .or_else(|| self.not_restored(RESTORE_FAILED))
            .or_else(|| self.not_restored(NOT_ERASED))
            .or_else(|| self.not_restored(ERASURES_NOT_IGNORED))
            .or_else(|| self.not_restored(EXPIRY_NOT_IGNORED))
            .or_else(|| self.overdue_pod())
            .or_else(|| self.lost_volume())
            .or_else(|| self.failing_pod())
            .or_else(|| {
                self.damaged_history()
                    .map(|(reason, message)| degraded_by(reason, message))
            })
            .or_else(|| self.missing_node())
            .or_else(|| self.lack_of_space())
            .or_else(|| self.failing_snapshots())
            .or_else(|| self.unusable_certificate())
            .or_else(|| self.not_restored(RESTORE_SKIPPED))
            .or_else(|| self.other_condition())
            .or_else(|| {
                self.finding
                    .filter(|finding| finding.is_true == Some(true))
                    .cloned()
            })
            .or_else(|| Some(degraded_by(OOM_KILLED, &self.degrading_oom_kill()?.message)))
            .or_else(|| self.drained_pod())
            .or_else(|| self.filling_disks())
            .or_else(|| self.finding.cloned())
            .or_else(|| self.oom_kill_notice())
            .unwrap_or_else(|| StatusConditionValue::new("Degraded", false, FINE, "nothing is wrong"))
    }

    pub(super) fn failed_step(&self) -> Option<StatusConditionValue> {
        let mut failures = self.failures.reported();
        let failure = failures.find(|failure| match failure.growth_rejection() {
            Some(VolumeGrowthRejection::Class) => false,
            Some(VolumeGrowthRejection::Policy) => self.observed.creation_error.is_none(),
            None => true,
        })?;
        Some(degraded_by(failure.reason, self.with_remedy(failure)))
    }

    pub(super) fn pods_not_created(&self) -> Option<StatusConditionValue> {
        let error = match self.observed.creation_error.as_ref()? {
            PodCreationError::Warning(message) => message,
            PodCreationError::Unexplained => &format!(
                "see `kubectl describe statefulset {}`",
                self.desired.cluster.name_any()
            ),
        };
        let message = format!("pods are not created: {error}; correct the cause, or the spec");
        Some(degraded_by("PodsNotCreated", message))
    }

    /// Reports a pod that outlasts its grace period. The StatefulSet replaces a pod only after its kubelet has confirmed the deletion,
    /// which a lost Kubernetes node never does.
    pub(super) fn overdue_pod(&self) -> Option<StatusConditionValue> {
        let mut pods = self.observed.pods.iter();
        let (node, pod) = pods.find(|(_, pod)| pod.deleting && pod.overdue_seconds >= OVERDUE_SECONDS)?;
        let name = &pod.name;
        let way_out = match &pod.kube_node {
            Some(machine) => format!(
                "if Kubernetes node {machine} is permanently lost, {}",
                self.lost_node_advice(*node, pod, machine)
            ),
            None => format!("run kubectl delete pod {name} --force"),
        };
        let message = format!("pod {name} still exists after its grace period: {way_out}");
        Some(degraded_by("PodTerminating", message))
    }

    fn failing_pod(&self) -> Option<StatusConditionValue> {
        self.wanted_pods().find_map(|(node, pod)| {
            let pod = pod.filter(|pod| pod.age_seconds >= START_SECONDS && !self.is_routine_drain(node))?;
            let problem = pod.problem.as_ref()?;
            let way_out = self.unschedulable_advice(node, pod);
            let message = format!(
                "pod {}: {}{}; {}",
                pod.name,
                problem.message,
                self.pending_claim(node),
                way_out.unwrap_or_else(|| "correct the spec, or the object that the message mentions".into())
            );
            Some(degraded_by(&word(&problem.reason), message))
        })
    }

    /// The latest OOM kill that counts as a fault.
    fn degrading_oom_kill(&self) -> Option<&OomKill> {
        let mut kills = self.observed.oom_kills.iter();
        kills.find(|kill| kill.is_needed && kill.is_recent())
    }

    fn oom_kill_notice(&self) -> Option<StatusConditionValue> {
        let kill = self.observed.oom_kills.first()?;
        Some(StatusConditionValue::new(
            "Degraded",
            false,
            OOM_KILLED,
            &kill.message,
        ))
    }

    /// Adds a recent OOM kill to the message of a problem that it may have caused.
    fn with_oom_kill(&self, message: String) -> String {
        match self.degrading_oom_kill() {
            Some(kill) => format!("{message}. Also, {}", kill.message),
            None => message,
        }
    }

    fn missing_node(&self) -> Option<StatusConditionValue> {
        let node = self.missing?;
        let Some(pod) = self.observed.pods.get(&node) else {
            let set = self.desired.cluster.name_any();
            let message = format!("node {node} has no pod: run kubectl describe statefulset {set}");
            return Some(degraded_by(NODE_MISSING, message));
        };
        let name = &pod.name;
        let message = match (&pod.node, &pod.kube_node) {
            (Some(status), _) => format!(
                "pod {name}: {}; run kubectl logs {name} --container node for details",
                excerpt(&status.reason)
            ),
            (None, Some(machine)) => format!(
                "pod {name} does not respond: check Kubernetes node {machine}; if it is permanently lost, {}",
                self.lost_node_advice(node, pod, machine)
            ),
            (None, None) => format!("pod {name} does not respond: run kubectl describe pod {name}"),
        };
        Some(degraded_by(NODE_MISSING, self.with_oom_kill(message)))
    }

    /// A problem with a condition of its own, whose message may change with every attempt.
    fn other_condition(&self) -> Option<StatusConditionValue> {
        let others = [
            self.state_diverged(),
            self.executor_failing(),
            self.execution_lagging(),
            self.resize_unsupported(),
            self.certificate_expiring(),
            self.archive_behind(),
            self.expiry_held_back(),
        ];
        let other = others.into_iter().find(|other| other.is_true == Some(true))?;
        let message = format!("{} is true: its message says what to do", other.kind);
        Some(degraded_by(other.kind, self.with_oom_kill(message)))
    }

    /// The addition to a message about a pod whose PVC has no volume yet; empty for other pods. The pod's own message does not say which
    /// storage class the PVC waits for.
    fn pending_claim(&self, node: u32) -> String {
        let claim = self.observed.claims.get(&node).filter(|claim| claim.pending);
        claim.map_or_else(String::new, |claim| {
            let class = claim.class.as_ref().map_or_else(
                || "the default storage class".to_owned(),
                |class| format!("storage class {class}"),
            );
            format!(
                " (PVC {} waits for a volume of {class}: does it exist?)",
                claim.name
            )
        })
    }
}
