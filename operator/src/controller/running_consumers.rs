//! Tells the tasks of clusters which RaftConsumers have pods. Those may be in namespaces that a cluster's cache lacks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::observe::listener::NamespacedName;

/// The cluster of each RaftConsumer that has pods. Clones share their entries.
#[derive(Debug, Clone, Default)]
pub struct RunningConsumerRegistry(Arc<Mutex<BTreeMap<NamespacedName, NamespacedName>>>);

impl RunningConsumerRegistry {
    /// Notes that the RaftConsumer has pods that use the cluster.
    pub fn insert(&self, consumer: NamespacedName, cluster: NamespacedName) {
        self.clusters().insert(consumer, cluster);
    }

    /// Notes that the RaftConsumer has no pods.
    pub fn remove(&self, consumer: &NamespacedName) {
        self.clusters().remove(consumer);
    }

    /// Whether a RaftConsumer of the cluster has pods.
    pub fn has_any_of(&self, cluster: &NamespacedName) -> bool {
        self.clusters().values().any(|used| used == cluster)
    }

    fn clusters(&self) -> MutexGuard<'_, BTreeMap<NamespacedName, NamespacedName>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
