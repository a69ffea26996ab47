//! A pod, and the problems that keep it from running.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use raftlog_net::home::NamespacedRaftClusterName;
use raftlog_proto::v1::{Member, NodeStatus};

use super::age::seconds_since;
use super::container::{PodProblem, container_problem};
use super::files::PodFilesDigestAnnotation;
use super::restore::RestoreContainerOutcome;
use super::snapshot_error::without_snapshot_error;
use super::state_machine::ObservedStateMachineContainer;
use super::tls::tls_report;
use crate::ca::NodeTlsReport;
use crate::controller::observe::kube_nodes::DRAIN_TAINTS;
use crate::controller::observe::nodes::LatestNodeStatusReport;
use crate::resources::bootstrap;
use crate::resources::meta::{COMPONENT, FILES, INSTANCE, RESTARTED_AT, REVISION, ROLE};
use crate::resources::state_machine::NAME as STATE_MACHINE;
use crate::text::excerpt;

/// The scheduler's message for a cordon. Matching it needs no permission to read Kubernetes nodes.
const CORDON: &str = "were unschedulable";

/// A pod.
#[derive(Debug, Clone, Default, PartialEq)]
// The booleans are independent facts, so no enum could replace them.
#[allow(clippy::struct_excessive_bools)]
pub struct ObservedKubePod {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// The revision of its template.
    pub revision: Option<String>,
    /// The latest `kubectl rollout restart` before its creation.
    pub restarted_at: Option<String>,
    /// The files that its kubelet was made to fetch.
    pub files: PodFilesDigestAnnotation,
    /// The outcome of its restore container.
    pub restore: Option<RestoreContainerOutcome>,
    /// The original, if its node has ended because its data are a copy.
    pub copy_of: Option<NamespacedRaftClusterName>,
    /// Whether its init containers have yet to end.
    pub initializing: bool,
    /// Whether Kubernetes considers it ready.
    pub ready: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The label with its role.
    pub role: Option<String>,
    /// Whether labels are missing by which Services and the StatefulSet select it.
    pub unlabelled: bool,
    /// Its address.
    pub ip: Option<String>,
    /// Time since it was scheduled, or else since its creation. A pod that has waited for a drain still needs time to start.
    pub age_seconds: i64,
    /// The time for which it has not been ready; 0 while it is ready.
    pub unready_seconds: i64,
    /// Time since the end of its grace period; 0 unless it is deleted and overdue.
    pub overdue_seconds: i64,
    /// The Kubernetes node that it is scheduled to.
    pub kube_node: Option<String>,
    /// Whether the scheduler finds no place for it, and names a cordon that may be on the Kubernetes node of its volume.
    pub is_blocked_by_cordon: bool,
    /// Whether its node's container has passed its startup probe.
    pub started: bool,
    /// The time for which this operator has known that its node reports itself ready; none while it does not.
    pub node_ready_seconds: Option<u64>,
    /// Why its node or its replicator does not run, or why they do not work together.
    pub problem: Option<PodProblem>,
    /// Its container for a state machine, if any.
    pub state_machine: Option<ObservedStateMachineContainer>,
    /// The status of its node, if that responds.
    pub node: Option<NodeStatus>,
    /// TLS as its node reports it, if that responds.
    pub tls: Option<NodeTlsReport>,
    /// Whether its node has not responded for a while. This is false in a new task, which has not tried for long enough yet.
    pub unreachable: bool,
}

impl ObservedKubePod {
    /// The view of an API object and of its node's latest report.
    pub fn new(pod: &Pod, report: LatestNodeStatusReport, now: Timestamp) -> Self {
        let created = pod.metadata.creation_timestamp.as_ref();
        let status = pod.status.as_ref();
        let conditions = status
            .and_then(|status| status.conditions.as_deref())
            .unwrap_or_default();
        let ip = status.and_then(|status| status.pod_ip.clone());
        let ready_condition = conditions.iter().find(|condition| condition.type_ == "Ready");
        let ready = ready_condition.is_some_and(|condition| condition.status == "True");
        let scheduled = conditions
            .iter()
            .find(|one| one.type_ == "PodScheduled" && one.status == "True");
        let scheduled_at = scheduled.and_then(|condition| condition.last_transition_time.as_ref());
        let age_seconds = seconds_since(scheduled_at.or(created), now);
        let unready_since = ready_condition.and_then(|condition| condition.last_transition_time.as_ref());
        let problem = problem(pod, age_seconds);
        let (node, unreachable) = match report {
            LatestNodeStatusReport::Status(status) => (Some(without_snapshot_error(*status)), false),
            LatestNodeStatusReport::Pending => (None, ip.is_none() || problem.is_some()),
            LatestNodeStatusReport::Unreachable => (None, true),
        };
        Self {
            name: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
            revision: pod.annotations().get(REVISION).cloned(),
            restarted_at: pod.annotations().get(RESTARTED_AT).cloned(),
            files: PodFilesDigestAnnotation::new(pod.annotations().get(FILES).map(String::as_str), now),
            restore: RestoreContainerOutcome::of(pod),
            copy_of: copy_of(pod),
            initializing: is_initializing(pod),
            ready,
            deleting: pod.metadata.deletion_timestamp.is_some(),
            role: pod.labels().get(ROLE).cloned(),
            unlabelled: [INSTANCE, COMPONENT]
                .iter()
                .any(|label| !pod.labels().contains_key(*label)),
            ip,
            age_seconds,
            unready_seconds: if ready {
                0
            } else {
                seconds_since(unready_since.or(created), now)
            },
            // The deletion timestamp includes the grace period.
            overdue_seconds: seconds_since(pod.metadata.deletion_timestamp.as_ref(), now),
            kube_node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
            is_blocked_by_cordon: conditions.iter().any(names_cordon),
            // The startup probe does not depend on a leader.
            started: node_container(pod).is_some_and(|container| container.started == Some(true)),
            node_ready_seconds: None,
            problem,
            state_machine: ObservedStateMachineContainer::new(pod, node.as_ref(), age_seconds, now),
            tls: node.as_ref().and_then(tls_report),
            node,
            unreachable,
        }
    }

    /// The status of its node, if that is this member. With another volume, it is another member.
    pub fn status_of(&self, member: &Member) -> Option<&NodeStatus> {
        self.node
            .as_ref()
            .filter(|status| status.member_id == member.member_id)
    }

    /// Whether only its state machine keeps it from being ready. Its node serves nevertheless.
    pub fn waits_for_state_machine_only(&self) -> bool {
        let machine = self.state_machine.as_ref();
        !self.ready && machine.is_some_and(|machine| !machine.ready && machine.others_ready)
    }

    /// Whether its state machine, if any, has run for a while: it has no readiness probe.
    pub fn is_settled(&self) -> bool {
        self.state_machine
            .as_ref()
            .is_none_or(ObservedStateMachineContainer::is_settled)
    }

    /// Why one of its containers does not run.
    pub fn any_problem(&self) -> Option<&PodProblem> {
        let machine = self.state_machine.as_ref();
        self.problem
            .as_ref()
            .or_else(|| machine.and_then(|machine| machine.problem.as_ref()))
    }

    /// Whether its node does not respond, and not only because the pod starts. Kubernetes considers the pod of a dead host ready for a
    /// while.
    pub fn is_down(&self) -> bool {
        const STARTS_WITHIN_SECONDS: i64 = 30;
        self.node.is_none()
            && self.age_seconds >= STARTS_WITHIN_SECONDS
            && (self.unreachable || self.unready_seconds >= STARTS_WITHIN_SECONDS)
    }

    /// Whether Kubernetes considers it ready and its node is not unreachable.
    pub fn is_ready(&self) -> bool {
        self.ready && !self.unreachable
    }
}

fn node_container(pod: &Pod) -> Option<&ContainerStatus> {
    let mut statuses = pod.status.as_ref()?.container_statuses.iter().flatten();
    statuses.find(|status| status.name == "node")
}

fn names_cordon(condition: &PodCondition) -> bool {
    let message = condition.message.as_deref().unwrap_or_default();
    condition.type_ == "PodScheduled"
        && DRAIN_TAINTS
            .iter()
            .chain([&CORDON])
            .any(|words| message.contains(words))
}

fn copy_of(pod: &Pod) -> Option<NamespacedRaftClusterName> {
    let node = node_container(pod)?;
    let mut states = node.state.iter().chain(&node.last_state);
    let end = states.find_map(|state| state.terminated.as_ref())?;
    let report: serde_json::Value = serde_json::from_str(end.message.as_ref()?).ok()?;
    NamespacedRaftClusterName::parse(report.get(NamespacedRaftClusterName::COPY_OF)?.as_str()?)
}

fn is_initializing(pod: &Pod) -> bool {
    let has_init_containers = pod
        .spec
        .as_ref()
        .is_some_and(|spec| spec.init_containers.is_some());
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    has_init_containers && !conditions.any(|one| one.type_ == "Initialized" && one.status == "True")
}

fn problem(pod: &Pod, age_seconds: i64) -> Option<PodProblem> {
    let status = pod.status.as_ref()?;
    let containers = status.container_statuses.as_deref().unwrap_or_default();
    let conditions = status.conditions.as_deref().unwrap_or_default();
    let unscheduled = conditions
        .iter()
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    let first = status.init_container_statuses.as_deref().unwrap_or_default();
    // Sidecars of others run here as well, for the whole life of the pod.
    let is_restoring = first.iter().any(|status| {
        let state = status.state.as_ref();
        status.name == bootstrap::NAME && state.is_some_and(|state| state.running.is_some())
    });
    let containers = if is_restoring { &[] } else { containers };
    let container = first
        .iter()
        .chain(containers)
        .filter(|status| status.name != STATE_MACHINE)
        .find_map(|status| container_problem(status, age_seconds));
    container.or_else(|| {
        unscheduled.map(|condition| PodProblem {
            reason: condition.reason.clone().unwrap_or_else(|| "Unschedulable".into()),
            message: excerpt(condition.message.as_deref().unwrap_or_default()),
            of_container: false,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::tests::from_yaml;

    fn pod(yaml: &str) -> ObservedKubePod {
        let pod: Pod = from_yaml(yaml);
        ObservedKubePod::new(
            &pod,
            LatestNodeStatusReport::Pending,
            Timestamp::from_second(1_000_000_100).unwrap(),
        )
    }

    #[test]
    fn the_problem_of_a_pod_has_the_message_of_kubernetes() {
        let waits = |reason: &str| {
            pod(&format!(
                "metadata: {{name: demo-0}}\nstatus: {{containerStatuses: [{{name: node, image: x, imageID: '', ready: false, \
                 restartCount: 0, state: {{waiting: {{reason: {reason}, message: 'no such image'}}}}}}]}}"
            ))
            .problem
        };
        assert_eq!(waits("ContainerCreating"), None);
        let problem = waits("ImagePullBackOff").unwrap();
        assert_eq!(problem.reason, "ImagePullBackOff");
        assert_eq!(problem.message, "container node: no such image");
        let beside = |first: &str| {
            let text = format!(
                "metadata: {{name: demo-0}}\nstatus: {{initContainerStatuses: [{{name: {first}, image: x, imageID: '', ready: true, \
                 restartCount: 0, state: {{running: {{}}}}}}], containerStatuses: [{{name: node, image: x, imageID: '', ready: false, \
                 restartCount: 0, state: {{waiting: {{reason: PodInitializing}}}}}}]}}"
            );
            let pod: Pod = from_yaml(&text);
            super::problem(&pod, 1_000)
        };
        assert!(beside("istio-proxy").is_some(), "a sidecar runs all the time");
        assert_eq!(beside("restore"), None);
        let unscheduled = pod(
            "metadata: {name: demo-0}\nstatus: {conditions: [{type: PodScheduled, status: 'False', reason: Unschedulable, \
             message: 'storageclass \"x\" not found'}]}",
        );
        assert!(unscheduled.problem.unwrap().message.contains("not found"));
    }

    #[test]
    fn a_pod_is_down_if_its_node_does_not_respond_after_its_start() {
        for (age_seconds, unready_seconds, ready, unreachable, expected) in [
            (1_000, 0, true, true, true),
            (1_000, 5, false, true, true),
            (1_000, 30, false, false, true),
            (1_000, 5, false, false, false),
            (29, 29, false, true, false),
        ] {
            let pod = ObservedKubePod {
                ready,
                age_seconds,
                unready_seconds,
                unreachable,
                ..ObservedKubePod::default()
            };
            assert_eq!(pod.is_down(), expected, "{pod:?}");
        }
    }

    #[test]
    fn the_time_to_start_begins_when_a_pod_is_scheduled() {
        let pod = pod("metadata: {creationTimestamp: '2001-09-09T01:00:00Z'}\n\
             status: {conditions: [{type: PodScheduled, status: 'True', lastTransitionTime: '2001-09-09T01:48:15Z'}], \
             containerStatuses: [{name: node, state: {waiting: {reason: ContainerCreating}}}]}");
        assert_eq!(pod.age_seconds, 5);
        assert_eq!(pod.problem, None);
    }

    #[test]
    fn fields_are_read_from_metadata_and_status() {
        let pod = pod(
            "metadata: {name: demo-2, uid: u, creationTimestamp: '2001-09-09T01:46:40Z', annotations: \
             {raftlog.io/revision: abc, kubectl.kubernetes.io/restartedAt: today}, labels: {raftlog.io/role: leader}}\n\
             status: {podIP: 10.0.0.7, conditions: [{type: Ready, status: 'True'}]}",
        );
        assert!(pod.ready && !pod.deleting);
        assert_eq!(pod.age_seconds, 100);
        assert_eq!(pod.revision.as_deref(), Some("abc"));
        assert_eq!(pod.restarted_at.as_deref(), Some("today"));
        assert_eq!(pod.role.as_deref(), Some("leader"));
        assert_eq!(pod.ip.as_deref(), Some("10.0.0.7"));
    }
}
