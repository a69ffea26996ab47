//! Follows certificates, access rules and rules of expiry from the API server into the pods.

use std::time::Instant;

use kube::ResourceExt as _;
use serde_json::json;

use super::ClusterReconciler;
use crate::controller::view::ObservedRaftCluster;
use crate::crd::RaftCluster;
use crate::resources::meta::digest;
use crate::resources::{KubeObjectKind, access, expiry, names};

impl ClusterReconciler {
    /// Adds the files that are stored, and whether pods apply the access rules of the spec.
    pub(super) fn observe_files(&mut self, cluster: &RaftCluster, observed: &mut ObservedRaftCluster) {
        // This uses the stored files and not the wanted ones, because a kubelet can only fetch what is stored.
        let stored = [names::access, names::peer_trust, names::ca].map(|name| {
            let config_map = self
                .observer
                .object(KubeObjectKind::ConfigMap, &name(&cluster.name_any()));
            config_map.and_then(|config_map| config_map.get("data").cloned())
        });
        let issued = observed
            .certificates
            .as_ref()
            .map(|certificates| &certificates.issued);
        let record = self
            .observer
            .object(KubeObjectKind::ConfigMap, &names::record(&cluster.name_any()));
        let rules = record.and_then(|record| record.get("data")?.get(expiry::KEY).cloned());
        let has_files = rules.is_some() || stored.iter().any(Option::is_some);
        observed.files = has_files.then(|| digest(&json!([stored, issued, rules])));
        let wanted = observed.record.peer_tls.map(|mode| {
            [Some(mode), None].map(|peers| raftlog_tls::sha256(access::file(cluster, peers).as_bytes()))
        });
        observed.access = self
            .access
            .update(&observed.pods, wanted.as_ref(), Instant::now());
    }

    /// Whether files are on their way to a pod. Their arrival wakes no task.
    pub(super) fn awaits_files(&self, cluster: &RaftCluster, observed: &ObservedRaftCluster) -> bool {
        let mut pods = observed.pods.values().filter(|pod| !pod.deleting);
        let is_halfway =
            observed.files.is_some() && !cluster.spec.paused && pods.any(|pod| pod.files.is_halfway());
        is_halfway || self.access.polls_fast(Instant::now())
    }
}
