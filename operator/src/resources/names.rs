//! Names, ports and addresses of a cluster's objects.

use kube::ResourceExt as _;

use crate::crd::RaftCluster;

/// Port of nodes for clients.
pub const CLIENT_PORT: u16 = 5001;
/// Port of nodes for other nodes and the operator: the gRPC services Raft and Cluster.
pub const PEER_PORT: u16 = 5002;
/// Port of replicators for clients.
pub const REPLICATOR_PORT: u16 = 6001;
/// Port of nodes for health and metrics.
pub const NODE_HTTP_PORT: u16 = 8001;
/// Port of replicators for health and metrics.
pub const REPLICATOR_HTTP_PORT: u16 = 9001;
/// Port of the archiver for health, status and metrics.
pub const ARCHIVE_PORT: u16 = 8080;
/// Port of the workers of a RaftConsumer for health, status and metrics.
pub const CONSUMER_PORT: u16 = 8080;
/// Port of the web UI.
pub const CONSOLE_PORT: u16 = 8080;
/// Name of a pod's volume in its template.
pub const VOLUME: &str = "data";
/// The largest number of pods in a cluster.
pub const PODS_MAX: u32 = 9;

/// The headless Service of nodes.
pub fn peers(cluster: &str) -> String {
    format!("{cluster}-peers")
}

/// The Service of the leader.
pub fn leader(cluster: &str) -> String {
    format!("{cluster}-leader")
}

/// The Deployment of the test client.
pub fn client(cluster: &str) -> String {
    format!("{cluster}-client")
}

/// The web UI: Deployment, Service and ServiceAccount.
pub fn console(cluster: &str) -> String {
    format!("{cluster}-console")
}

/// The archiver: Deployment, Service and ServiceAccount.
pub fn archive(cluster: &str) -> String {
    format!("{cluster}-archive")
}

/// The Deployment of a RaftConsumer, and its ConfigMap with the cluster's CA. No object of a cluster has this suffix.
pub fn consumer(consumer: &str) -> String {
    format!("{consumer}-consumer")
}

/// The audience of tokens for a cluster.
pub fn audience(namespace: &str, cluster: &str) -> String {
    format!("raftlog.io/{namespace}/{cluster}")
}

/// The ConfigMap with the operator's record of the cluster.
pub fn record(cluster: &str) -> String {
    format!("{cluster}-record")
}

/// The ConfigMap with the operator's record of the spec's fields.
pub fn fields(cluster: &str) -> String {
    format!("{cluster}-fields")
}

/// The Secret with the CA of peer certificates, which no pod mounts.
pub fn peer_ca(cluster: &str) -> String {
    format!("{cluster}-peer-ca")
}

/// The Secret with the certificate by which nodes recognize each other.
pub fn peer_certificate(cluster: &str) -> String {
    format!("{cluster}-peer-tls")
}

/// The ConfigMap with the CAs that nodes trust as signers of peer certificates.
pub fn peer_trust(cluster: &str) -> String {
    format!("{cluster}-peer-trust")
}

/// The Secret with the CA of certificates for clients, which no pod mounts.
pub fn serving_ca(cluster: &str) -> String {
    format!("{cluster}-serving-ca")
}

/// The Secret with the certificate for clients.
pub fn serving_certificate(cluster: &str) -> String {
    format!("{cluster}-serving-tls")
}

/// The ConfigMap with the CAs that clients trust.
pub fn ca(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The ConfigMap with the access file.
pub fn access(cluster: &str) -> String {
    format!("{cluster}-access")
}

/// The pod of a node number.
pub fn pod(cluster: &str, node: u32) -> String {
    format!("{cluster}-{}", node.saturating_sub(1))
}

/// The PVC of a node number.
pub fn claim(cluster: &str, node: u32) -> String {
    format!("{VOLUME}-{}", pod(cluster, node))
}

/// The node number of the pod or PVC with that name.
pub fn node_of(name: &str) -> Option<u32> {
    let (_, ordinal) = name.rsplit_once('-')?;
    ordinal.parse::<u32>().ok()?.checked_add(1)
}

/// The DNS name of a pod, which resolves whether the pod is ready or not.
pub fn host(cluster: &RaftCluster, pod: &str) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    format!("{pod}.{}.{namespace}.svc", peers(&cluster.name_any()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_numbers_begin_with_one() {
        assert_eq!(pod("demo", 1), "demo-0");
        assert_eq!(claim("demo", 3), "data-demo-2");
        for (name, node) in [
            ("demo-0", Some(1)),
            ("data-my-raft-4", Some(5)),
            ("demo", None),
            ("demo-x", None),
        ] {
            assert_eq!(node_of(name), node, "{name}");
        }
    }
}
