//! Closes a cluster by default, and keeps the workers of its RaftConsumers going when it is closed.

use std::time::Instant;

use raftlog_health::RaftStatusView;

use super::ClusterReconciler;
use crate::controller::apply::consumer_owners::ConsumerOwnerAssignment;
use crate::controller::observe::access::AccessRulesRolloutState;
use crate::controller::plan;
use crate::controller::view::ObservedRaftCluster;
use crate::crd::RaftCluster;
use crate::resources::{KubeObjectKind, access, names, tls};

impl ClusterReconciler {
    /// Adds the stored access file to `observed`, and completes the spec by the defaults for access.
    pub(super) fn follow_access(&self, cluster: &mut RaftCluster, observed: &mut ObservedRaftCluster) {
        let name = names::access(&self.key.name);
        let stored = self.observer.own_object(KubeObjectKind::ConfigMap, &name);
        observed.stored_access = stored.as_ref().and_then(tls::stored_access);
        plan::access::complete(cluster, observed, self.shared.certificates_by_default);
    }

    /// Gives consumers their owners. That begins before the rules reach the pods, so that workers are usually never rejected.
    pub(super) fn assign_consumer_owners(
        &mut self,
        cluster: &RaftCluster,
        observed: &ObservedRaftCluster,
        raft: &RaftStatusView<'_>,
    ) {
        let leader = raft.leader.and_then(|(node, _)| observed.pods.get(&node));
        let Some(ip) = leader.and_then(|pod| pod.ip.as_deref()) else {
            return;
        };
        let mut owners = self.shared.consumer_registry.owners_of(&self.key);
        if !access::accepts_tokens(cluster) {
            owners.clear();
        }
        let is_closed = |node: &u32| observed.access.get(node) == Some(&AccessRulesRolloutState::Applied);
        let closed = observed.pods.iter().filter(|(node, _)| is_closed(node));
        let closed_pods = closed.map(|(_, pod)| pod.uid.clone()).collect();
        let wanted = ConsumerOwnerAssignment { owners, closed_pods };
        self.consumer_owners
            .update(wanted, &self.dialer, ip, Instant::now());
    }
}
