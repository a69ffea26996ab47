//! Builds the view of one cluster from the cache and from its nodes' status streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::DynamicObject;
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::Observed;
use super::claim::{ClaimView, LostMachine};
use super::container::seconds_since;
use super::memory::MemoryKill;
use super::pod::PodView;
use super::stateful_set::StatefulSetView;
use crate::api::call;
use crate::controller::observe::cache::Cache;
use crate::controller::observe::dialer::Dialer;
use crate::controller::observe::listener::Key;
use crate::controller::observe::machines::{Machine, Machines, Question, VolumeBinding};
use crate::controller::observe::missing_pods::MissingPods;
use crate::controller::observe::nodes::Nodes;
use crate::controller::observe::ownership;
use crate::controller::observe::stored::Refusal;
use crate::crd::RaftCluster;
use crate::crd::spec::RaftClusterSpec;
use crate::crd::status::RaftClusterStatus;
use crate::resources::Kind;
use crate::resources::meta::Component;
use crate::resources::names::{self, PODS_MAX};
use crate::resources::record::Record;

/// Observes one cluster.
pub struct Observer {
    client: Client,
    cache: Arc<Cache>,
    key: Key,
    /// UID of the RaftCluster.
    owner: String,
    nodes: Nodes,
    missing_pods: MissingPods,
    /// Since when a pod of the StatefulSet has no PVC.
    claimless_since: Option<Instant>,
    machines: Machines,
    strays_deleted: BTreeMap<u32, u32>,
    /// UID of a StatefulSet that was deleted without its pods: they belong to its successor.
    replaced_set: Option<String>,
    /// The objects that a plan depends on, as the last view saw them. The cache may change while the plan is made and carried out.
    pinned: BTreeMap<(Kind, String), Option<Arc<DynamicObject>>>,
}

impl Observer {
    /// `wake` is notified when a node's status changes.
    pub fn new(client: Client, dialer: Dialer, cache: Arc<Cache>, key: Key, wake: Arc<Notify>) -> Self {
        Self {
            client,
            cache,
            key,
            owner: String::new(),
            nodes: Nodes::new(dialer, Arc::clone(&wake)),
            missing_pods: MissingPods::default(),
            claimless_since: None,
            machines: Machines::new(wake),
            strays_deleted: BTreeMap::new(),
            replaced_set: None,
            pinned: BTreeMap::new(),
        }
    }

    /// Observes the RaftCluster with that UID from now on.
    pub fn reset(&mut self, owner: String) {
        self.owner = owner;
        self.strays_deleted.clear();
        self.replaced_set = None;
        self.spec_changed();
    }

    /// Why the pods of an earlier spec were refused says nothing about a corrected one.
    pub fn spec_changed(&mut self) {
        self.missing_pods = MissingPods::default();
    }

    /// The state of the cluster now.
    pub async fn observe(
        &mut self,
        spec: &RaftClusterSpec,
        last_status: &RaftClusterStatus,
    ) -> Result<Observed, Refusal> {
        self.pin_objects();
        let set = self.stateful_set().await;
        let set_uid = set
            .as_ref()
            .and_then(|set| set.pointer("/metadata/uid")?.as_str());
        let mut observed = Observed {
            stateful_set: set.as_ref().map(StatefulSetView::new),
            last_status: last_status.into(),
            strays_deleted: self.strays_deleted.clone(),
            ..Observed::default()
        };
        let now = Timestamp::now();
        for node in 1..=PODS_MAX {
            self.observe_pod(node, set_uid, now, &mut observed);
            self.observe_claim(node, set_uid, now, &mut observed);
        }
        // A node that started as a new member belongs to no cluster yet.
        self.strays_deleted.retain(|node, _| {
            let status = observed.pods.get(node).and_then(|pod| pod.node.as_ref());
            status.is_none_or(|status| status.cluster_id != 0)
        });
        let replicas = observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
        let is_claimless = (1..=replicas).any(|node| !observed.claims.contains_key(&node));
        self.claimless_since = is_claimless.then(|| self.claimless_since.unwrap_or_else(Instant::now));
        observed.claimless_seconds = self.claimless_since.map_or(0, |since| since.elapsed().as_secs());
        let missing = (1..=replicas).any(|node| !observed.pods.contains_key(&node));
        let Key { namespace, name } = &self.key;
        observed.creation_error = self
            .missing_pods
            .error(&self.client, namespace, name, missing)
            .await;
        self.observe_machines(spec, now, &mut observed);
        observed.memory_kills = self.memory_kills(now);
        observed.record = self.record()?;
        Ok(observed)
    }

    fn memory_kills(&self, now: Timestamp) -> Vec<MemoryKill> {
        let components = [
            Component::Node,
            Component::Archive,
            Component::Console,
            Component::Client,
        ];
        let pods = self.cache.pods_of(&self.key, &components);
        let mut kills: Vec<_> = pods.iter().flat_map(|pod| MemoryKill::all_of(pod, now)).collect();
        kills.sort_by_key(|kill| (kill.seconds, kill.message.clone()));
        kills
    }

    fn pin_objects(&mut self) {
        let Key { namespace, name } = &self.key;
        for (kind, name) in [
            (Kind::StatefulSet, name.clone()),
            (Kind::ConfigMap, names::record(name)),
        ] {
            let object = self.cache.object(kind, namespace, &name);
            self.pinned.insert((kind, name), object);
        }
    }

    fn observe_pod(&mut self, node: u32, set_uid: Option<&str>, now: Timestamp, observed: &mut Observed) {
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
            let view = PodView::new(&pod, self.nodes.report(node), now);
            observed.pods.insert(node, view);
        }
    }

    fn observe_claim(&self, node: u32, set_uid: Option<&str>, now: Timestamp, observed: &mut Observed) {
        let name = names::claim(&self.key.name, node);
        let Some(claim) = self.cache.claim(&self.key.namespace, &name) else {
            return;
        };
        let view = ClaimView::new(&claim, now);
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
    fn observe_machines(&mut self, spec: &RaftClusterSpec, now: Timestamp, observed: &mut Observed) {
        let down = observed.pods.iter().filter(|(_, pod)| pod.is_down());
        let volumes = down.filter_map(|(node, _)| observed.claims.get(node)?.volume.clone());
        let replaces = spec.storage.replace_lost_after.is_some();
        let question = Question {
            volumes: volumes.collect(),
            usable: replaces.then(|| spec.node_selector.clone()),
        };
        let answers = self.machines.update(&self.client, &question, Instant::now());
        observed.usable_machines.clone_from(&answers.usable);
        for (node, claim) in &mut observed.claims {
            let answer = claim
                .volume
                .as_ref()
                .and_then(|volume| answers.by_volume.get(volume));
            if let Some(VolumeBinding::Bound {
                is_cordoned: false, ..
            }) = answer
                && let Some(pod) = observed.pods.get_mut(node)
            {
                pod.meets_cordon = false;
            }
            match answer {
                Some(VolumeBinding::Bound {
                    machine: Machine::Gone(name),
                    ..
                }) => {
                    claim.machine = Some(LostMachine {
                        name: name.clone(),
                        silent_seconds: None,
                    });
                }
                Some(VolumeBinding::Bound {
                    machine: Machine::Silent(name, since),
                    ..
                }) => {
                    claim.machine = Some(LostMachine {
                        name: name.clone(),
                        silent_seconds: Some(seconds_since(Some(&Time(*since)), now)),
                    });
                }
                Some(VolumeBinding::Bound {
                    machine: Machine::Responds(name),
                    ..
                }) => claim.responding = Some(name.clone()),
                Some(VolumeBinding::Movable) => claim.movable = true,
                Some(VolumeBinding::Unknown(error)) => observed.machines_error = Some(error.clone()),
                None => {}
            }
        }
    }

    /// The StatefulSet. The cache lacks a StatefulSet that lost its labels: if pods have a controller, the API server
    /// is asked.
    async fn stateful_set(&self) -> Option<Value> {
        let Key { namespace, name } = &self.key;
        if let Some(set) = self.own_object(Kind::StatefulSet, name) {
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

    fn record(&self) -> Result<Record, Refusal> {
        let name = names::record(&self.key.name);
        match self.own_object(Kind::ConfigMap, &name) {
            Some(record) => Record::parse(&record).map_err(|error| Refusal::record_corrupt(&name, &error)),
            None => Ok(Record::default()),
        }
    }

    /// An object of the cache, unless it belongs to an earlier RaftCluster of the same name.
    pub fn own_object(&self, kind: Kind, name: &str) -> Option<Value> {
        self.object(kind, name)
            .filter(|object| !self.is_of_predecessor(object))
    }

    /// An object of the cache. The StatefulSet and the record are those of the last view, so that a manifest is compared with the
    /// object that it was derived from.
    pub fn object(&self, kind: Kind, name: &str) -> Option<Value> {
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
    pub fn count_deleted_stray(&mut self, node: u32) {
        let count = self.strays_deleted.entry(node).or_default();
        *count = count.saturating_add(1);
    }
}

fn controller(pod: &Pod) -> Option<&str> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let controller = owners.find(|owner| owner.controller == Some(true));
    controller.map(|owner| owner.uid.as_str())
}
