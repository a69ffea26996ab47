//! The controller. Each RaftCluster has a task that changes wake: it observes, plans, applies and reports.
//!
//! [`observe`] holds API objects and node statuses, [`view`] derives the state of one cluster from them, [`plan`] decides on the next step
//! by pure functions, [`apply`] applies it, and [`report`] writes status, Events and metrics. RaftConsumers have tasks of the same shape,
//! in `consumer`.

pub mod apply;
mod ca_copies;
mod consumer;
pub mod consumer_registry;
pub mod observe;
pub mod plan;
pub mod report;
pub mod rollout_lock;
pub mod supervisor;
pub mod task;
pub mod view;

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;
use std::sync::Arc;
use std::time::Instant;

use kube::Client;
use tokio::task::JoinSet;

use self::consumer_registry::RaftConsumerRegistry;
use self::observe::cache::KubeObjectCache;
use self::observe::listener::{KubeWatchListener, NamespacedName};
use self::observe::watches::KubeWatchMonitor;
use self::report::events::KubeEventRecorder;
use self::report::metrics::OperatorMetrics;
use self::rollout_lock::RolloutLock;
use self::supervisor::ReconcilerSupervisor;
use self::task::ControllerContext;
use self::view::results::DivergenceCheckLimiter;
use crate::crd::status::ClusterImages;

/// Settings of the controller.
#[derive(Debug, Clone)]
pub struct ControllerConfig {
    /// Namespaces to manage; all if it is empty.
    pub namespaces: Vec<String>,
    /// Images of RaftClusters that name none.
    pub default_images: ClusterImages,
    /// See [`ControllerContext::certificates_by_default`].
    pub certificates_by_default: bool,
}

/// Wakes tasks of both kinds, as their objects share the watches. A needless wake changes nothing.
struct ReconcilerWaker {
    clusters: Arc<ReconcilerSupervisor<ControllerContext>>,
    consumers: Arc<ReconcilerSupervisor<consumer::ConsumerController>>,
}

impl KubeWatchListener for ReconcilerWaker {
    fn spec_changed(&self, key: NamespacedName) {
        self.clusters.spec_changed(key);
    }

    fn object_changed(&self, key: NamespacedName) {
        self.consumers.object_changed(key.clone());
        self.clusters.object_changed(key);
    }

    fn all_changed(&self) {
        self.consumers.all_changed();
        self.clusters.all_changed();
    }
}

/// Manages all RaftClusters and RaftConsumers until the future is dropped.
pub async fn run(
    client: Client,
    options: ControllerConfig,
    metrics: OperatorMetrics,
    watches: KubeWatchMonitor,
) {
    let mut tasks = JoinSet::new();
    let scopes: Vec<Option<String>> = match options.namespaces.as_slice() {
        [] => vec![None],
        some => some.iter().cloned().map(Some).collect(),
    };
    let rollout_lock = RolloutLock::new(Instant::now());
    let events = KubeEventRecorder::new(client.clone());
    let comparisons = DivergenceCheckLimiter::new(metrics.comparisons.clone());
    let consumer_registry = RaftConsumerRegistry::default();
    let mut caches = Vec::new();
    let mut of_consumers = Vec::new();
    for scope in &scopes {
        let supervisor = Arc::new(ReconcilerSupervisor::new(metrics.clusters.clone()));
        let consumers = Arc::new(ReconcilerSupervisor::new(metrics.consumers.clone()));
        let listener: Arc<dyn KubeWatchListener> = Arc::new(ReconcilerWaker {
            clusters: Arc::clone(&supervisor),
            consumers: Arc::clone(&consumers),
        });
        let cache = KubeObjectCache::watch(&client, scope.as_deref(), &watches, &listener, &mut tasks);
        let shared = ControllerContext {
            client: client.clone(),
            events: events.clone(),
            cache: Arc::new(cache),
            metrics: metrics.clone(),
            default_images: options.default_images.clone(),
            certificates_by_default: options.certificates_by_default,
            rollout_lock: rollout_lock.clone(),
            comparisons: comparisons.clone(),
            consumer_registry: consumer_registry.clone(),
        };
        caches.push(Arc::clone(&shared.cache));
        of_consumers.push((shared.clone(), consumers));
        tasks.spawn(async move {
            // Decisions need a complete view.
            shared.cache.wait_for_sync().await;
            supervisor.begin(shared);
            std::future::pending::<()>().await;
        });
    }
    for (scope, (shared, supervisor)) in scopes.into_iter().zip(of_consumers) {
        tasks.spawn(consumer::run(
            shared,
            scope.clone(),
            caches.clone(),
            watches.independent(),
            supervisor,
        ));
        tasks.spawn(ca_copies::run(
            client.clone(),
            scope,
            caches.clone(),
            metrics.clone(),
        ));
    }
    while tasks.join_next().await.is_some() {}
}
