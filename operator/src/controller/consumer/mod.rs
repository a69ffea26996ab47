//! RaftConsumers. Each has a task that [observes](observe), [plans](plan), applies, and reports a [status].
//!
//! These tasks never use the operator's credentials for a consumer: they never call the cluster, and know only what the pods report. The
//! task of the cluster gives a consumer without an owner [its owner](super::apply::consumer_owners).
//!
//! Nothing here writes an object of a RaftCluster, and no RaftCluster waits for anything here: an installation may lack the CRD or the RBAC
//! permissions.

mod blocker;
mod copy;
mod observe;
mod plan;
mod status;
mod task;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use kube::Api;
use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::reflector::{ObjectRef, Store, store::Writer};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::task::ConsumerReconciler;
use super::observe::cache::{KubeObjectCache, dynamic, follow_specs};
use super::observe::listener::{KubeWatchListener, NamespacedName};
use super::observe::watches::KubeWatchMonitor;
use super::supervisor::{ReconcilerSupervisor, ResourceController};
use super::task::ControllerContext;
use crate::api::call;
use crate::crd::RaftConsumer;
use crate::text::excerpt;

/// Pause between two attempts while RaftConsumers cannot be listed.
const LIST_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The parts that the tasks of the RaftConsumers in one namespace, or in all, share.
#[derive(Clone)]
pub(super) struct ConsumerController {
    /// Its cache has the objects of these RaftConsumers.
    shared: ControllerContext,
    namespace: Option<String>,
    /// The caches of all managed namespaces, which have the clusters.
    caches: Vec<Arc<KubeObjectCache>>,
    watches: KubeWatchMonitor,
    store: Store<DynamicObject>,
}

impl ConsumerController {
    fn get(&self, key: &NamespacedName) -> Option<Arc<DynamicObject>> {
        let reference = ObjectRef::new_with(&key.name, raft_consumers());
        self.store.get(&reference.within(&key.namespace))
    }

    /// The cache with the clusters of a namespace, if the operator manages it.
    fn cache_of(&self, namespace: &str) -> Option<&KubeObjectCache> {
        self.caches
            .iter()
            .map(Arc::as_ref)
            .find(|cache| cache.covers(namespace))
    }

    /// Why the view of a RaftConsumer with a cluster in that namespace may be outdated, and what to do.
    fn watch_failure(&self, cluster_namespace: &str) -> Option<String> {
        let own = self.watches.failure(self.namespace.as_deref(), Instant::now());
        own.or_else(|| self.shared.cache.failure())
            .or_else(|| self.cache_of(cluster_namespace)?.failure())
    }

    /// Whether the caches are filled that a RaftConsumer with a cluster in that namespace needs. No decision is made on a partial view.
    fn is_complete(&self, cluster_namespace: &str) -> bool {
        self.shared.cache.is_complete()
            && self
                .cache_of(cluster_namespace)
                .is_none_or(KubeObjectCache::is_complete)
    }
}

impl ResourceController for ConsumerController {
    const KIND: &'static str = "RaftConsumer";

    async fn run(&self, key: NamespacedName, wake: Arc<Notify>) {
        Box::pin(ConsumerReconciler::run(self, &key, &wake)).await;
    }

    fn exists(&self, key: &NamespacedName) -> bool {
        self.get(key).is_some()
    }
}

fn raft_consumers() -> ApiResource {
    ApiResource::erase::<RaftConsumer>(&())
}

/// Manages the RaftConsumers of one namespace, or of all, until it is dropped.
pub(super) async fn run(
    shared: ControllerContext,
    namespace: Option<String>,
    caches: Vec<Arc<KubeObjectCache>>,
    watches: KubeWatchMonitor,
    supervisor: Arc<ReconcilerSupervisor<ConsumerController>>,
) {
    let resource = raft_consumers();
    until_available(&dynamic(&shared.client, namespace.as_deref(), &resource)).await;
    let listener: Arc<dyn KubeWatchListener> = Arc::clone(&supervisor) as Arc<dyn KubeWatchListener>;
    let watch = watches.add(&resource, namespace.as_deref(), &listener);
    let api = dynamic(&watch.client(&shared.client), namespace.as_deref(), &resource);
    let writer = Writer::new(resource.clone());
    supervisor.begin(ConsumerController {
        shared,
        namespace,
        caches,
        watches,
        store: writer.as_reader(),
    });
    follow_specs(api, resource, writer, watch).await;
}

/// Waits for the CRD and the permission to list. Until then there is no watch, whose failure would raise an alert in an installation
/// that has never had a RaftConsumer.
async fn until_available(api: &Api<DynamicObject>) {
    let mut logged = None;
    while let Err(error) = call(api.list(&ListParams::default().limit(1))).await {
        if logged.replace(error.code()) != Some(error.code()) {
            tracing::warn!(
                "The operator manages RaftClusters, but no RaftConsumers until it can list them: {}; install the CustomResourceDefinition \
                 and the RBAC permissions of its chart",
                excerpt(&error.to_string())
            );
        }
        tokio::time::sleep(LIST_RETRY_INTERVAL).await;
    }
    if logged.is_some() {
        tracing::info!("The operator manages RaftConsumers now");
    }
}
