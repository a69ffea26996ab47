//! Finds pods whose node and replicator have different versions, and so refuse each other. The operator asks each replicator that is not
//! connected, in the background, because a node of 0.5.0 does not report the version of its replicator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use raftlog_health::member;
use serde::Deserialize;
use tokio::task::JoinSet;

use super::status_page;
use crate::controller::view::container::PodProblem;
use crate::controller::view::pod::ObservedKubePod;
use crate::resources::names::REPLICATOR_HTTP_PORT;
use crate::text::excerpt;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Polls the replicators of one cluster.
#[derive(Debug, Default)]
pub struct ReplicatorVersionPoller {
    /// By the UID of the pod.
    pods: BTreeMap<String, ReplicatorVersionQuery>,
}

/// The repeated query for the version of one replicator.
#[derive(Debug, Default)]
struct ReplicatorVersionQuery {
    /// The latest response.
    version: Option<String>,
    /// At most one request. It is aborted when this is dropped.
    running: JoinSet<Option<ReplicatorVersionPage>>,
}

#[derive(Debug, Deserialize)]
struct ReplicatorVersionPage {
    version: String,
}

impl ReplicatorVersionPoller {
    /// Starts the requests that are due, and gives a problem to each pod whose versions are known to differ.
    pub fn mark_mismatches(&mut self, pods: &mut BTreeMap<u32, ObservedKubePod>) {
        let mut last = std::mem::take(&mut self.pods);
        for pod in pods.values_mut().filter(|pod| pod.problem.is_none()) {
            let node = pod
                .node
                .as_ref()
                .filter(|status| member::replicator(status).is_none());
            let ip = pod.ip.as_ref().and_then(|ip| ip.parse().ok());
            let Some((node, ip)) = node.zip(ip) else {
                continue;
            };
            let mut query = last.remove(&pod.uid).unwrap_or_default();
            query.update(SocketAddr::new(ip, REPLICATOR_HTTP_PORT));
            let version = query.version.as_deref();
            pod.problem = version.and_then(|version| mismatch(&node.version, version));
            self.pods.insert(pod.uid.clone(), query);
        }
    }
}

impl ReplicatorVersionQuery {
    fn update(&mut self, address: SocketAddr) {
        if let Some(Ok(Some(page))) = self.running.try_join_next() {
            self.version = Some(page.version);
        }
        if self.running.is_empty() {
            self.running
                .spawn(status_page::read(address.to_string(), RESPONSE_TIMEOUT));
        }
    }
}

/// The problem of a pod with these versions, if they differ.
pub(in crate::controller) fn mismatch(node: &str, replicator: &str) -> Option<PodProblem> {
    (node != replicator).then(|| PodProblem {
        reason: "VersionsDiffer".into(),
        message: format!(
            "its node has version {} and its replicator has version {}, but spec.image.node and spec.image.replicator must have the same",
            excerpt(node),
            excerpt(replicator)
        ),
        of_container: true,
    })
}
