//! Builds the view of one cluster from the cache and from its nodes' status streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::core::DynamicObject;
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::ObservedRaftCluster;
use super::age::seconds_since;
use super::claim::{LostKubeNode, ObservedVolumeClaim};
use super::memory::OomKill;
use super::pod::ObservedKubePod;
use super::stateful_set::ObservedStatefulSet;
use crate::api::call;
use crate::controller::observe::cache::KubeObjectCache;
use crate::controller::observe::dialer::PodDialer;
use crate::controller::observe::kube_nodes::{
    KubeNodeState, VolumeKubeNodeAffinity, VolumePlacementPoller, VolumePlacementQuery,
};
use crate::controller::observe::listener::NamespacedName;
use crate::controller::observe::missing_pods::MissingPodTracker;
use crate::controller::observe::nodes::NodeStatusWatcher;
use crate::controller::observe::ownership;
use crate::controller::observe::stored::CustomResourceRejection;
use crate::crd::RaftCluster;
use crate::crd::spec::RaftClusterSpec;
use crate::crd::status::RaftClusterStatus;
use crate::resources::KubeObjectKind;
use crate::resources::meta::KubeAppComponent;
use crate::resources::names::{self, PODS_MAX};
use crate::resources::record::OperatorClusterRecord;

/// Observes one cluster.
pub struct RaftClusterObserver {
    client: Client,
    cache: Arc<KubeObjectCache>,
    key: NamespacedName,
    /// UID of the RaftCluster.
    owner: String,
    nodes: NodeStatusWatcher,
    missing_pods: MissingPodTracker,
    /// Since when a pod of the StatefulSet has no PVC.
    claimless_since: Option<Instant>,
    placements: VolumePlacementPoller,
    removed_member_restarts: BTreeMap<u32, u32>,
    /// UID of a StatefulSet that was deleted without its pods: they belong to its successor.
    replaced_set: Option<String>,
    /// The objects that a plan depends on, as the last view saw them. The cache may change while the plan is made and applied.
    pinned: BTreeMap<(KubeObjectKind, String), Option<Arc<DynamicObject>>>,
}

impl RaftClusterObserver {
    /// `wake` is notified when a node's status changes.
    pub fn new(
        client: Client,
        dialer: PodDialer,
        cache: Arc<KubeObjectCache>,
        key: NamespacedName,
        wake: Arc<Notify>,
    ) -> Self {
        Self {
            client,
            cache,
            key,
            owner: String::new(),
            nodes: NodeStatusWatcher::new(dialer, Arc::clone(&wake)),
            missing_pods: MissingPodTracker::default(),
            claimless_since: None,
            placements: VolumePlacementPoller::new(wake),
            removed_member_restarts: BTreeMap::new(),
            replaced_set: None,
            pinned: BTreeMap::new(),
        }
    }

    /// Observes the RaftCluster with that UID from now on.
    pub fn reset(&mut self, owner: String) {
        self.owner = owner;
        self.removed_member_restarts.clear();
        self.replaced_set = None;
        self.spec_changed();
    }

    /// Forgets why pods were rejected, because that says nothing about a corrected spec.
    pub fn spec_changed(&mut self) {
        self.missing_pods = MissingPodTracker::default();
    }

    /// The state of the cluster now.
    pub async fn observe(
        &mut self,
        spec: &RaftClusterSpec,
        last_status: &RaftClusterStatus,
    ) -> Result<ObservedRaftCluster, CustomResourceRejection> {
        self.pin_objects();
        let set = self.stateful_set().await;
        let set_uid = set
            .as_ref()
            .and_then(|set| set.pointer("/metadata/uid")?.as_str());
        let now = Timestamp::now();
        let mut observed = ObservedRaftCluster {
            now,
            stateful_set: set.as_ref().map(ObservedStatefulSet::new),
            last_status: last_status.into(),
            removed_member_restarts: self.removed_member_restarts.clone(),
            ..ObservedRaftCluster::default()
        };
        for node in 1..=PODS_MAX {
            self.observe_pod(node, set_uid, now, &mut observed);
            self.observe_claim(node, set_uid, now, &mut observed);
        }
        // A node that started as a new member belongs to no cluster yet.
        self.removed_member_restarts.retain(|node, _| {
            let status = observed.pods.get(node).and_then(|pod| pod.node.as_ref());
            status.is_none_or(|status| status.cluster_id != 0)
        });
        let replicas = observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
        let is_claimless = (1..=replicas).any(|node| !observed.claims.contains_key(&node));
        self.claimless_since = is_claimless.then(|| self.claimless_since.unwrap_or_else(Instant::now));
        observed.claimless_seconds = self.claimless_since.map_or(0, |since| since.elapsed().as_secs());
        let missing = (1..=replicas).any(|node| !observed.pods.contains_key(&node));
        let NamespacedName { namespace, name } = &self.key;
        observed.creation_error = self
            .missing_pods
            .error(&self.client, namespace, name, missing)
            .await;
        self.observe_kube_nodes(spec, now, &mut observed);
        observed.oom_kills = self.oom_kills(now);
        observed.record = self.record()?;
        Ok(observed)
    }

    fn oom_kills(&self, now: Timestamp) -> Vec<OomKill> {
        let components = [
            KubeAppComponent::Node,
            KubeAppComponent::Archive,
            KubeAppComponent::Console,
            KubeAppComponent::Client,
        ];
        let pods = self.cache.pods_of(&self.key, &components);
        let mut kills: Vec<_> = pods.iter().flat_map(|pod| OomKill::all_of(pod, now)).collect();
        kills.sort_by_key(|kill| (kill.seconds, kill.message.clone()));
        kills
    }

    fn pin_objects(&mut self) {
        let NamespacedName { namespace, name } = &self.key;
        for (kind, name) in [
            (KubeObjectKind::StatefulSet, name.clone()),
            (KubeObjectKind::ConfigMap, names::record(name)),
        ] {
            let object = self.cache.object(kind, namespace, &name);
            self.pinned.insert((kind, name), object);
        }
    }

    fn observe_pod(
        &mut self,
        node: u32,
        set_uid: Option<&str>,
        now: Timestamp,
        observed: &mut ObservedRaftCluster,
    ) {
        let name = names::pod(&self.key.name, node);
        let mut pod = self.cache.pod(&self.key.namespace, &name);
        let is_of_other_set = |pod: &Arc<Pod>| {
            controller(pod)
                .is_some_and(|uid| Some(uid) != set_uid && Some(uid) != self.replaced_set.as_deref())
        };
        if pod.as_ref().is_some_and(is_of_other_set) {
            observed.leftover = Some(format!(
                "pod {name} of a deleted StatefulSet is gone: if its Kubernetes node is permanently lost, \
                 run kubectl delete pod {name} --force"
            ));
            pod = None;
        }
        let uid = pod.as_ref().and_then(|pod| pod.uid());
        let status = pod.as_ref().and_then(|pod| pod.status.as_ref());
        let ip = status.and_then(|status| status.pod_ip.clone());
        self.nodes.follow(node, uid.as_deref().zip(ip.as_deref()));
        if let Some(pod) = pod {
            let view = ObservedKubePod::new(&pod, self.nodes.report(node), now);
            observed.pods.insert(node, view);
        }
    }

    fn observe_claim(
        &self,
        node: u32,
        set_uid: Option<&str>,
        now: Timestamp,
        observed: &mut ObservedRaftCluster,
    ) {
        let name = names::claim(&self.key.name, node);
        let Some(claim) = self.cache.claim(&self.key.namespace, &name) else {
            return;
        };
        let view = ObservedVolumeClaim::new(&claim, now);
        let has_deleted_owner = view.owners.iter().any(|(kind, uid)| match kind.as_str() {
            "StatefulSet" => Some(uid.as_str()) != set_uid,
            "RaftCluster" => *uid != self.owner,
            _ => false,
        });
        if has_deleted_owner {
            observed.leftover = Some(format!(
                "PVC {name} is gone: its owner is deleted, and Kubernetes deletes it, too"
            ));
        }
        observed.claims.insert(node, view);
    }

    /// Finds out whether pods are down because the Kubernetes nodes of their volumes are lost.
    fn observe_kube_nodes(
        &mut self,
        spec: &RaftClusterSpec,
        now: Timestamp,
        observed: &mut ObservedRaftCluster,
    ) {
        let down = observed.pods.iter().filter(|(_, pod)| pod.is_down());
        let volumes = down.filter_map(|(node, _)| observed.claims.get(node)?.volume.clone());
        let replaces = spec.storage.replace_lost_after.is_some();
        let request = VolumePlacementQuery {
            volumes: volumes.collect(),
            usable: replaces.then(|| spec.node_selector.clone()),
        };
        let responses = self.placements.update(&self.client, &request, Instant::now());
        observed.usable_kube_nodes.clone_from(&responses.usable);
        for (node, claim) in &mut observed.claims {
            let response = claim
                .volume
                .as_ref()
                .and_then(|volume| responses.by_volume.get(volume));
            if let Some(VolumeKubeNodeAffinity::Bound {
                is_cordoned: false, ..
            }) = response
                && let Some(pod) = observed.pods.get_mut(node)
            {
                pod.is_blocked_by_cordon = false;
            }
            match response {
                Some(VolumeKubeNodeAffinity::Bound {
                    kube_node: KubeNodeState::Gone(name),
                    ..
                }) => {
                    claim.lost_kube_node = Some(LostKubeNode {
                        name: name.clone(),
                        unresponsive_seconds: None,
                    });
                }
                Some(VolumeKubeNodeAffinity::Bound {
                    kube_node: KubeNodeState::Unresponsive(name, since),
                    ..
                }) => {
                    claim.lost_kube_node = Some(LostKubeNode {
                        name: name.clone(),
                        unresponsive_seconds: Some(seconds_since(Some(&Time(*since)), now)),
                    });
                }
                Some(VolumeKubeNodeAffinity::Bound {
                    kube_node: KubeNodeState::Responsive(name),
                    ..
                }) => claim.responsive_kube_node = Some(name.clone()),
                Some(VolumeKubeNodeAffinity::Movable) => claim.movable = true,
                Some(VolumeKubeNodeAffinity::Unknown(error)) => {
                    observed.kube_nodes_error = Some(error.clone());
                }
                None => {}
            }
        }
    }

    /// The StatefulSet. The cache lacks a StatefulSet that lost its labels: if pods have a controller, the API server is queried.
    async fn stateful_set(&self) -> Option<Value> {
        let NamespacedName { namespace, name } = &self.key;
        if let Some(set) = self.own_object(KubeObjectKind::StatefulSet, name) {
            return Some(set);
        }
        let has_controller = |node| {
            let pod = self.cache.pod(namespace, &names::pod(name, node));
            pod.is_some_and(|pod| controller(&pod).is_some())
        };
        if !(1..=PODS_MAX).any(has_controller) {
            return None;
        }
        let api: Api<StatefulSet> = Api::namespaced(self.client.clone(), namespace);
        let found = call(api.get_opt(name)).await.ok()??;
        Some(json!(found)).filter(|set| ownership::is_ours(set, &self.owner))
    }

    fn record(&self) -> Result<OperatorClusterRecord, CustomResourceRejection> {
        let name = names::record(&self.key.name);
        match self.own_object(KubeObjectKind::ConfigMap, &name) {
            Some(record) => OperatorClusterRecord::parse(&record)
                .map_err(|error| CustomResourceRejection::record_corrupt(&name, &error)),
            None => Ok(OperatorClusterRecord::default()),
        }
    }

    /// An object of the cache, unless it belongs to an earlier RaftCluster of the same name.
    pub fn own_object(&self, kind: KubeObjectKind, name: &str) -> Option<Value> {
        self.object(kind, name)
            .filter(|object| !self.is_of_predecessor(object))
    }

    /// An object of the cache. The StatefulSet and the record are those of the last view, so that a manifest is compared with the
    /// object that it was derived from.
    pub fn object(&self, kind: KubeObjectKind, name: &str) -> Option<Value> {
        let object = match self.pinned.get(&(kind, name.to_owned())) {
            Some(pinned) => pinned.clone(),
            None => self.cache.object(kind, &self.key.namespace, name),
        }?;
        Some(json!(&*object))
    }

    /// Whether the object belongs to an earlier RaftCluster of the same name.
    pub fn is_of_predecessor(&self, object: &Value) -> bool {
        ownership::is_of_predecessor::<RaftCluster>(object, &self.key.name, &self.owner)
    }

    /// Notes that the StatefulSet with that UID was deleted without its pods.
    pub fn expect_successor_of(&mut self, set_uid: &str) {
        self.replaced_set = Some(set_uid.to_owned());
    }

    /// Counts that the pod of a node was deleted so that its removed member restarts as a new member.
    pub fn count_removed_member_restart(&mut self, node: u32) {
        let count = self.removed_member_restarts.entry(node).or_default();
        *count = count.saturating_add(1);
    }
}

fn controller(pod: &Pod) -> Option<&str> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let controller = owners.find(|owner| owner.controller == Some(true));
    controller.map(|owner| owner.uid.as_str())
}
