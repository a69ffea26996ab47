//! Tells the tasks of clusters about their RaftConsumers. Those may be in namespaces that a cluster's cache lacks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::observe::listener::NamespacedName;

/// What the task of a cluster has to know about a RaftConsumer.
#[derive(Debug, Clone)]
pub struct RegisteredRaftConsumer {
    /// Its RaftCluster.
    pub cluster: NamespacedName,
    /// The name of its consumer there.
    pub name: String,
    /// The identity of its workers, in the form of a consumer's owner.
    pub owner: String,
    /// Whether a hibernation has to wait for its pods.
    pub has_pods: bool,
}

/// All RaftConsumers. Clones share their entries.
#[derive(Debug, Clone, Default)]
pub struct RaftConsumerRegistry(Arc<Mutex<BTreeMap<NamespacedName, RegisteredRaftConsumer>>>);

impl RaftConsumerRegistry {
    /// Notes the present state of a RaftConsumer.
    pub fn insert(&self, key: NamespacedName, consumer: RegisteredRaftConsumer) {
        self.consumers().insert(key, consumer);
    }

    /// Notes that the RaftConsumer is gone.
    pub fn remove(&self, key: &NamespacedName) {
        self.consumers().remove(key);
    }

    /// Whether a RaftConsumer of the cluster has pods.
    pub fn has_pods_of(&self, cluster: &NamespacedName) -> bool {
        let consumers = self.consumers();
        consumers
            .values()
            .any(|consumer| consumer.cluster == *cluster && consumer.has_pods)
    }

    /// The owners that the consumers of the cluster's RaftConsumers should have, by their names.
    pub fn owners_of(&self, cluster: &NamespacedName) -> BTreeMap<String, String> {
        let consumers = self.consumers();
        let own = consumers.values().filter(|consumer| consumer.cluster == *cluster);
        own.map(|consumer| (consumer.name.clone(), consumer.owner.clone()))
            .collect()
    }

    fn consumers(&self) -> MutexGuard<'_, BTreeMap<NamespacedName, RegisteredRaftConsumer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
