//! The state of one RaftConsumer at one moment: its cluster, its objects, and the status that its pods report.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use raftlog_health::{DeliverProblemKind, DeliverStatus};
use raftlog_tls::TlsMode;
use serde_json::{Value, json};

use super::ConsumerController;
use crate::ca::mode;
use crate::controller::observe::listener::NamespacedName;
use crate::controller::observe::nodes::LatestNodeStatusReport;
use crate::controller::observe::{ownership, status_page, stored};
use crate::controller::report::condition::{ACCESS_UNRESTRICTED, HIBERNATED};
use crate::controller::view::container::{PodProblem, cause_of_end};
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::{RaftCluster, RaftConsumer};
use crate::resources::KubeObjectKind;
use crate::resources::access::{self, AccessDefault, CertificateSupply};
use crate::resources::consumer::cluster_of;
use crate::resources::hibernation::HibernationPhase;
use crate::resources::names::{self, CONSUMER_PORT};
use crate::text::excerpt;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The response of a pod counts for this time, so that a lost request or a change of leader changes no condition.
const RESPONSE_TTL: Duration = Duration::from_secs(30);

/// The RaftCluster of a consumer.
#[derive(Debug, Clone, Default)]
pub(super) enum ReferencedCluster {
    /// The operator does not manage its namespace.
    Unwatched,
    /// It does not exist, or is being deleted.
    #[default]
    Missing,
    /// The operator rejects its spec. Its pods may still serve.
    Rejected,
    /// The cluster with its completed spec and its status, and the CAs for its clients once they are published.
    Found(Box<RaftCluster>, Option<String>),
}

impl ReferencedCluster {
    /// Whether workers have to stay stopped: from the start of a hibernation until the cluster has a leader again.
    pub(super) fn hibernates(&self) -> bool {
        let Self::Found(cluster, _) = self else {
            return false;
        };
        let Some(status) = &cluster.status else {
            return false;
        };
        let condition = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == HIBERNATED);
        let reason = condition.map_or("", |condition| condition.reason.as_str());
        let is_stopping = HibernationPhase::STOPPING
            .iter()
            .any(|phase| phase.reason() == reason);
        let awaits_leader = reason == HibernationPhase::Waking.reason() && status.leader.is_none();
        is_stopping || reason == HIBERNATED || awaits_leader
    }
}

/// A pod of a consumer.
#[derive(Debug, Clone, Default)]
pub(super) struct ObservedConsumerPod {
    pub(super) pod: ObservedKubePod,
    /// The pod's recent status; none if it was not queried, or has not responded.
    pub(super) status: Option<DeliverStatus>,
}

/// Everything that plan and status depend on.
#[derive(Debug, Clone, Default)]
pub(super) struct ObservedRaftConsumer {
    pub(super) cluster: ReferencedCluster,
    /// The objects that have the consumer's name, which may belong to another owner.
    pub(super) config_map: Option<Value>,
    pub(super) deployment: Option<Value>,
    /// Its pods that have not ended, by name.
    pub(super) workers: Vec<ObservedConsumerPod>,
}

impl ObservedRaftConsumer {
    pub(super) fn object(&self, kind: KubeObjectKind) -> Option<&Value> {
        match kind {
            KubeObjectKind::ConfigMap => self.config_map.as_ref(),
            KubeObjectKind::Deployment => self.deployment.as_ref(),
            _ => None,
        }
    }

    /// Whether Kubernetes has yet to delete an object of an earlier RaftConsumer of the same name.
    pub(super) fn has_leftover(&self, consumer: &RaftConsumer) -> bool {
        let name = consumer.name_any();
        let uid = consumer.uid().unwrap_or_default();
        let mut objects = self.config_map.iter().chain(&self.deployment);
        objects.any(|object| ownership::is_of_predecessor::<RaftConsumer>(object, &name, &uid))
    }

    /// Why the API server rejects the pods of the Deployment's present spec.
    pub(super) fn creation_error(&self) -> Option<String> {
        let deployment = self.deployment.as_ref()?;
        let status = &deployment["status"];
        let mut conditions = status["conditions"].as_array()?.iter();
        let failure = conditions.find(|one| one["type"] == "ReplicaFailure" && one["status"] == "True")?;
        let is_current = status["observedGeneration"] == deployment["metadata"]["generation"];
        failure["message"].as_str().filter(|_| is_current).map(excerpt)
    }
}

/// Observes one RaftConsumer.
#[derive(Debug, Default)]
pub(super) struct ConsumerObserver {
    /// The latest responses by the UID of their pod.
    responses: BTreeMap<String, (DeliverStatus, Instant)>,
}

impl ConsumerObserver {
    pub(super) async fn observe(
        &mut self,
        all: &ConsumerController,
        key: &NamespacedName,
        consumer: &RaftConsumer,
    ) -> ObservedRaftConsumer {
        let cache = &all.shared.cache;
        let now = Timestamp::now();
        let mut pods: Vec<ObservedKubePod> = cache
            .workers(key)
            .iter()
            .filter_map(|pod| view(pod, now))
            .collect();
        pods.sort_by(|one, other| one.name.cmp(&other.name));
        self.query_pods(&pods).await;
        let object = |kind| {
            let object = cache.object(kind, &key.namespace, &names::consumer(&key.name))?;
            Some(json!(*object))
        };
        let worker = |pod: ObservedKubePod| ObservedConsumerPod {
            status: self.responses.get(&pod.uid).map(|(status, _)| status.clone()),
            pod,
        };
        ObservedRaftConsumer {
            cluster: cluster(all, consumer),
            config_map: object(KubeObjectKind::ConfigMap),
            deployment: object(KubeObjectKind::Deployment),
            workers: pods.into_iter().map(worker).collect(),
        }
    }

    /// Queries at most two pods for their status. A ready pod knows the statistics of the whole consumer, and an unready pod knows why it
    /// is unready.
    async fn query_pods(&mut self, pods: &[ObservedKubePod]) {
        let asked = [true, false].map(|ready| {
            let mut running = pods.iter().filter(|pod| pod.ready == ready && !pod.deleting);
            running.find_map(|pod| {
                Some((
                    &pod.uid,
                    SocketAddr::new(pod.ip.as_ref()?.parse().ok()?, CONSUMER_PORT),
                ))
            })
        });
        let asked: Vec<_> = asked.into_iter().flatten().collect();
        let requests = asked
            .iter()
            .map(|(_, address)| status_page::read(address.to_string(), RESPONSE_TIMEOUT));
        let requests: Vec<_> = requests.collect();
        let responses = join_all(requests).await;
        let uids = asked.into_iter().map(|(uid, _)| uid.clone());
        self.record_responses(uids.zip(responses), Instant::now());
    }

    /// Records the responses of the queried pods, and forgets all other pods.
    pub(super) fn record_responses(
        &mut self,
        responses: impl IntoIterator<Item = (String, Option<DeliverStatus>)>,
        now: Instant,
    ) {
        let mut earlier = std::mem::take(&mut self.responses);
        earlier.retain(|_, (_, at)| now.saturating_duration_since(*at) < RESPONSE_TTL);
        for (uid, response) in responses {
            let latest = match (response, earlier.remove(&uid)) {
                // A pod reaches no leader during a slow election, so its earlier response stays until that is outdated.
                (Some(new), Some(old)) if is_cut_off(&new) && old.0.problem.is_none() => old,
                (Some(new), _) => (new, now),
                (None, Some(old)) => old,
                (None, None) => continue,
            };
            self.responses.insert(uid, latest);
        }
    }

    #[cfg(test)]
    pub(super) fn latest_response(&self, uid: &str) -> Option<&DeliverStatus> {
        self.responses.get(uid).map(|(status, _)| status)
    }
}

fn is_cut_off(status: &DeliverStatus) -> bool {
    let problem = status.problem.as_ref();
    problem.is_some_and(|problem| problem.reason == DeliverProblemKind::Unreachable)
}

fn cluster(all: &ConsumerController, consumer: &RaftConsumer) -> ReferencedCluster {
    let (namespace, name) = cluster_of(consumer);
    let Some(cache) = all.cache_of(namespace) else {
        return ReferencedCluster::Unwatched;
    };
    let object = cache.cluster(&NamespacedName {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    });
    let Some(object) = object.filter(|object| object.metadata.deletion_timestamp.is_none()) else {
        return ReferencedCluster::Missing;
    };
    stored::parse_cluster(&object).map_or(ReferencedCluster::Rejected, |mut cluster| {
        cluster.status = Some(stored::parse_status(&object));
        complete_access(&mut cluster, all.shared.certificates_by_default);
        ReferencedCluster::Found(Box::new(cluster), cache.cas(namespace, name))
    })
}

/// Completes the spec as the cluster's task does, by what that has reported in the status. No permission depends on this.
pub(super) fn complete_access(cluster: &mut RaftCluster, certificates_by_default: bool) {
    let status = cluster.status.as_ref();
    let mut conditions = status.iter().flat_map(|status| &status.conditions);
    let is_open = conditions.any(|one| one.type_ == ACCESS_UNRESTRICTED && one.status == "True");
    let peers = status.and_then(|status| status.tls.as_ref());
    // Only a cluster that was found open runs without an access file, and so without a mode.
    let has_no_file = peers.is_none() && status.is_some_and(|status| status.cluster_id.is_some());
    let peers = peers
        .and_then(|tls| mode::parse(&tls.peers))
        .unwrap_or(TlsMode::Off);
    let default = if is_open || has_no_file {
        AccessDefault::Open
    } else {
        AccessDefault::Closed
    };
    access::complete(
        cluster,
        default,
        CertificateSupply::of(certificates_by_default, peers),
    );
}

/// The view of a pod. Returns `None` for a pod that has terminated permanently, as after an eviction: Kubernetes keeps such a pod, but has
/// replaced it.
pub(super) fn view(pod: &Pod, now: Timestamp) -> Option<ObservedKubePod> {
    let status = pod.status.as_ref();
    if status.is_some_and(|status| matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"))) {
        return None;
    }
    let mut view = ObservedKubePod::new(pod, LatestNodeStatusReport::Pending, now);
    // A container that crashes again and again is reported as terminated for much of the time.
    let mut containers = status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    let ended =
        containers.find_map(|container| Some((container, container.state.as_ref()?.terminated.as_ref()?)));
    if let Some((container, end)) = ended {
        let line = cause_of_end(&container.name, end)
            .or_else(|| end.reason.clone())
            .unwrap_or_default();
        view.problem = Some(PodProblem {
            reason: "CrashLoopBackOff".into(),
            message: excerpt(&format!("container {}: {line}", container.name)),
            of_container: true,
        });
    }
    Some(view)
}
