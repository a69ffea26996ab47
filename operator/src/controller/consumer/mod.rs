//! RaftConsumers. Each has a task that [observes](observe), [plans](plan), applies, and reports a [status].
//!
//! The operator lends a consumer no authority: it never calls the cluster about it, and knows only what the pods say. Nothing here writes
//! an object of a RaftCluster, and RaftClusters depend on nothing here: an older chart has neither the CRD nor the RBAC permissions.

mod copy;
mod observe;
mod obstacle;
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

use self::task::Task;
use super::observe::cache::{Cache, dynamic, follow_specs};
use super::observe::listener::{Key, Listener};
use super::observe::watches::Watches;
use super::supervisor::{Supervisor, Work};
use super::task::Shared;
use crate::api::call;
use crate::crd::RaftConsumer;
use crate::text::excerpt;

/// Pause between two attempts while RaftConsumers cannot be listed.
const WHILE_UNAVAILABLE: Duration = Duration::from_secs(10);

/// The parts that the tasks of the RaftConsumers in one namespace, or in all, share.
#[derive(Clone)]
pub(super) struct ConsumerController {
    /// The cache in here has the objects of these RaftConsumers.
    shared: Shared,
    namespace: Option<String>,
    /// The caches of all managed namespaces, which have the clusters.
    caches: Vec<Arc<Cache>>,
    watches: Watches,
    store: Store<DynamicObject>,
}

impl ConsumerController {
    fn get(&self, key: &Key) -> Option<Arc<DynamicObject>> {
        let reference = ObjectRef::new_with(&key.name, raft_consumers());
        self.store.get(&reference.within(&key.namespace))
    }

    /// The cache with the clusters of a namespace, if the operator manages it.
    fn cache_of(&self, namespace: &str) -> Option<&Cache> {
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
        self.shared.cache.is_complete() && self.cache_of(cluster_namespace).is_none_or(Cache::is_complete)
    }
}

impl Work for ConsumerController {
    const KIND: &'static str = "RaftConsumer";

    async fn run(&self, key: Key, wake: Arc<Notify>) {
        Box::pin(Task::run(self, &key, &wake)).await;
    }

    fn exists(&self, key: &Key) -> bool {
        self.get(key).is_some()
    }
}

fn raft_consumers() -> ApiResource {
    ApiResource::erase::<RaftConsumer>(&())
}

/// Manages the RaftConsumers of one namespace, or of all, until it is dropped.
pub(super) async fn run(
    shared: Shared,
    namespace: Option<String>,
    caches: Vec<Arc<Cache>>,
    watches: Watches,
    supervisor: Arc<Supervisor<ConsumerController>>,
) {
    let resource = raft_consumers();
    until_available(&dynamic(&shared.client, namespace.as_deref(), &resource)).await;
    let listener: Arc<dyn Listener> = Arc::clone(&supervisor) as Arc<dyn Listener>;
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
        tokio::time::sleep(WHILE_UNAVAILABLE).await;
    }
    if logged.is_some() {
        tracing::info!("The operator manages RaftConsumers now");
    }
}
