//! A cache of API objects, kept up to date by one watch per kind.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodSpec};
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::reflector::{Lookup, ObjectRef, Store, store::Writer};
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::listener::{KubeWatchListener, NamespacedName};
use super::stored::raft_clusters;
use super::watches::{KubeWatchHandle, KubeWatchMonitor};
use crate::resources::meta::{
    COMPONENT, FILES, INSTANCE, KubeAppComponent, RESTARTED_AT, REVISION, SELECTOR,
};
use crate::resources::tls::CA;
use crate::resources::{KubeObjectKind, names};

/// Objects per page of a list: they are trimmed only after they have arrived.
pub(in crate::controller) const PAGE: u32 = 50;
/// The interval between two checks of whether the first lists are complete.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The objects of one namespace, or of all.
#[derive(Debug)]
pub struct KubeObjectCache {
    namespace: Option<String>,
    watches: KubeWatchMonitor,
    clusters: Store<DynamicObject>,
    pods: Store<Pod>,
    claims: Store<PersistentVolumeClaim>,
    objects: BTreeMap<KubeObjectKind, Store<DynamicObject>>,
}

impl KubeObjectCache {
    /// Starts the watches. Their tasks run until `tasks` is dropped.
    pub fn watch(
        client: &Client,
        namespace: Option<&str>,
        watches: &KubeWatchMonitor,
        listener: &Arc<dyn KubeWatchListener>,
        tasks: &mut JoinSet<()>,
    ) -> Self {
        let watch = |resource: &ApiResource| {
            let watch = watches.add(resource, namespace, listener);
            (watch.client(client), watch)
        };
        let clusters = Writer::new(raft_clusters());
        let pods = Writer::default();
        let claims = Writer::default();
        let mut cache = Self {
            namespace: namespace.map(str::to_owned),
            watches: watches.clone(),
            clusters: clusters.as_reader(),
            pods: pods.as_reader(),
            claims: claims.as_reader(),
            objects: BTreeMap::new(),
        };
        let owned = watcher::Config::default().labels(SELECTOR).page_size(PAGE);
        for kind in KubeObjectKind::ALL {
            let writer = Writer::new(kind.api());
            cache.objects.insert(kind, writer.as_reader());
            let (client, watch) = watch(&kind.api());
            let api = dynamic(&client, namespace, &kind.api());
            tasks.spawn(watch_owned(api, owned.clone(), trim_object, writer, watch));
        }
        let (client, pods_watch) = watch(&ApiResource::erase::<Pod>(&()));
        let api = typed::<Pod>(&client, namespace);
        tasks.spawn(watch_owned(api, owned.clone(), trim_pod, pods, pods_watch));
        let (client, claims_watch) = watch(&ApiResource::erase::<PersistentVolumeClaim>(&()));
        let api = typed::<PersistentVolumeClaim>(&client, namespace);
        tasks.spawn(watch_owned(api, owned, |_| {}, claims, claims_watch));
        let (client, clusters_watch) = watch(&raft_clusters());
        let api = dynamic(&client, namespace, &raft_clusters());
        tasks.spawn(follow_specs(api, raft_clusters(), clusters, clusters_watch));
        cache
    }

    /// Waits until each kind has been listed, or has failed for too long. Tasks then start and report the failure.
    pub async fn wait_for_sync(&self) {
        while !self
            .watches
            .are_settled(self.namespace.as_deref(), Instant::now())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether every kind has been listed. No decision is made on a partial view.
    pub fn is_complete(&self) -> bool {
        self.watches.are_complete(self.namespace.as_deref())
    }

    /// Why the cache may be outdated, and what to do.
    pub fn failure(&self) -> Option<String> {
        self.watches.failure(self.namespace.as_deref(), Instant::now())
    }

    /// Whether it has the objects of that namespace.
    pub fn covers(&self, namespace: &str) -> bool {
        self.namespace.as_deref().is_none_or(|own| own == namespace)
    }

    /// The RaftCluster, if it exists.
    pub fn cluster(&self, key: &NamespacedName) -> Option<Arc<DynamicObject>> {
        let reference = ObjectRef::new_with(&key.name, raft_clusters());
        self.clusters.get(&reference.within(&key.namespace))
    }

    /// The pod of that name.
    pub fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.pods.get(&ObjectRef::new(name).within(namespace))
    }

    /// The pods of a RaftConsumer, in no order.
    pub fn workers(&self, key: &NamespacedName) -> Vec<Arc<Pod>> {
        self.pods_of(key, &[KubeAppComponent::Consumer])
    }

    /// The pods of these components of a resource, in no order.
    pub fn pods_of(&self, key: &NamespacedName, components: &[KubeAppComponent]) -> Vec<Arc<Pod>> {
        let mut pods = self.pods.state();
        pods.retain(|pod| {
            pod.metadata.namespace.as_ref() == Some(&key.namespace)
                && has_label(&**pod, INSTANCE, &key.name)
                && components
                    .iter()
                    .any(|component| has_label(&**pod, COMPONENT, component.name()))
        });
        pods
    }

    /// The PersistentVolumeClaim of that name.
    pub fn claim(&self, namespace: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>> {
        self.claims.get(&ObjectRef::new(name).within(namespace))
    }

    /// The object of that kind and name.
    pub fn object(&self, kind: KubeObjectKind, namespace: &str, name: &str) -> Option<Arc<DynamicObject>> {
        let reference = ObjectRef::new_with(name, kind.api());
        self.objects.get(&kind)?.get(&reference.within(namespace))
    }

    /// The CAs that the clients of a cluster have to trust, once the operator has published them.
    pub fn cas(&self, namespace: &str, cluster: &str) -> Option<String> {
        let published = self.object(KubeObjectKind::ConfigMap, namespace, &names::ca(cluster))?;
        let cas = published.data.get("data")?.get(CA)?.as_str()?;
        has_label(&*published, INSTANCE, cluster).then(|| cas.to_owned())
    }

    /// A cache without watches, and the writer of its objects of that kind.
    #[cfg(test)]
    pub fn with_writer(kind: KubeObjectKind) -> (Self, Writer<DynamicObject>) {
        let writer = Writer::new(kind.api());
        let cache = Self {
            namespace: None,
            watches: KubeWatchMonitor::default(),
            clusters: Writer::new(raft_clusters()).as_reader(),
            pods: Writer::default().as_reader(),
            claims: Writer::default().as_reader(),
            objects: BTreeMap::from([(kind, writer.as_reader())]),
        };
        (cache, writer)
    }
}

pub(in crate::controller) fn dynamic(
    client: &Client,
    namespace: Option<&str>,
    resource: &ApiResource,
) -> Api<DynamicObject> {
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    }
}

pub(in crate::controller) fn typed<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// Removes fields that the operator does not read, to save memory.
fn trim_object(object: &mut DynamicObject) {
    // The status of a RaftConsumer's Deployment says why it has no pods.
    let is_read = has_label(object, COMPONENT, KubeAppComponent::Consumer.name());
    if let Some(data) = object.data.as_object_mut().filter(|_| !is_read) {
        data.remove("status");
    }
}

fn has_label(object: &impl Resource, key: &str, value: &str) -> bool {
    object.labels().get(key).is_some_and(|given| given == value)
}

fn trim_pod(pod: &mut Pod) {
    pod.spec = pod.spec.take().map(|spec| PodSpec {
        node_name: spec.node_name,
        // The operator only reads whether a pod has init containers.
        init_containers: spec.init_containers.map(|_| Vec::new()),
        ..PodSpec::default()
    });
    pod.annotations_mut()
        .retain(|key, _| [REVISION, RESTARTED_AT, FILES].contains(&key.as_str()));
}

/// Watches objects that belong to RaftClusters and RaftConsumers.
async fn watch_owned<K>(
    api: Api<K>,
    config: watcher::Config,
    trim: fn(&mut K),
    mut writer: Writer<K>,
    watch: KubeWatchHandle,
) where
    K: Resource
        + Lookup<DynamicType = <K as Resource>::DynamicType>
        + Clone
        + DeserializeOwned
        + Debug
        + Send
        + Sync
        + 'static,
    <K as Resource>::DynamicType: Eq + Hash + Clone + Debug + Send + Sync,
{
    let mut events = watcher::watcher(api, config).boxed();
    while let Some(event) = events.next().await {
        let event = match event {
            Ok(event) => event.modify(|object| {
                object.managed_fields_mut().clear();
                trim(object);
            }),
            Err(error) => {
                watch.failed(error).await;
                continue;
            }
        };
        writer.apply_watcher_event(&event);
        watch.received(&event);
        match &event {
            Event::Apply(object) | Event::Delete(object) => {
                if let Some(key) = owner(object) {
                    watch.listener().object_changed(key);
                }
            }
            Event::InitDone => watch.listener().all_changed(),
            Event::Init | Event::InitApply(_) => {}
        }
    }
}

fn owner<K: Resource>(object: &K) -> Option<NamespacedName> {
    Some(NamespacedName {
        namespace: object.meta().namespace.clone()?,
        name: object.labels().get(INSTANCE)?.clone(),
    })
}

/// Watches RaftClusters or RaftConsumers. A change of the status alone, which the operator writes itself, wakes no task.
pub(in crate::controller) async fn follow_specs(
    api: Api<DynamicObject>,
    resource: ApiResource,
    mut writer: Writer<DynamicObject>,
    watch: KubeWatchHandle,
) {
    let store = writer.as_reader();
    let config = watcher::Config::default().page_size(PAGE);
    let mut events = watcher::watcher(api, config).boxed();
    while let Some(event) = events.next().await {
        let event = match event {
            Ok(event) => event.modify(|object| object.managed_fields_mut().clear()),
            Err(error) => {
                watch.failed(error).await;
                continue;
            }
        };
        let before = match &event {
            Event::Apply(object) => store.get(&ObjectRef::from_obj_with(object, resource.clone())),
            _ => None,
        };
        writer.apply_watcher_event(&event);
        watch.received(&event);
        match &event {
            Event::Apply(object) if before.is_some_and(|before| version(&before) == version(object)) => {}
            Event::Apply(object) | Event::Delete(object) => watch.listener().spec_changed(key_of(object)),
            Event::InitDone => {
                for object in store.state() {
                    watch.listener().spec_changed(key_of(&object));
                }
                watch.listener().all_changed();
            }
            Event::Init | Event::InitApply(_) => {}
        }
    }
}

fn key_of(object: &DynamicObject) -> NamespacedName {
    NamespacedName {
        namespace: object.metadata.namespace.clone().unwrap_or_default(),
        name: object.name_any(),
    }
}

/// Identifies a version of everything but the status.
fn version(object: &DynamicObject) -> (Option<String>, Option<i64>, bool) {
    (
        object.metadata.uid.clone(),
        object.metadata.generation,
        object.metadata.deletion_timestamp.is_some(),
    )
}
