//! Observes the pods that have to stop before the members of a hibernating cluster do.

use std::time::Duration;

use super::ClusterReconciler;
use crate::controller::view::ObservedRaftCluster;
use crate::resources::hibernation::HibernationPhase;
use crate::resources::meta::KubeAppComponent;

/// The tasks of RaftConsumers need this time after the operator's start to register their pods.
const CONSUMERS_KNOWN_AFTER: Duration = Duration::from_secs(15);

impl ClusterReconciler {
    /// Adds whether clients and the archiver have pods.
    pub(super) fn observe_other_pods(&self, observed: &mut ObservedRaftCluster) {
        let may_miss_workers = observed.hibernation_phase() == Some(HibernationPhase::StoppingClients)
            && self.started.elapsed() < CONSUMERS_KNOWN_AFTER;
        observed.has_client_pods = may_miss_workers
            || self.shared.consumer_registry.has_pods_of(&self.key)
            || self.has_pods(&[KubeAppComponent::Client, KubeAppComponent::Console]);
        observed.has_archiver_pod = self.has_pods(&[KubeAppComponent::Archive]);
    }

    /// Evicted pods do not count: Kubernetes keeps them, but they never run again.
    fn has_pods(&self, components: &[KubeAppComponent]) -> bool {
        let pods = self.shared.cache.pods_of(&self.key, components);
        pods.iter().any(|pod| {
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            !matches!(phase, Some("Failed" | "Succeeded"))
        })
    }
}
