//! The certificates of a cluster, and what its nodes report about them.

use raftlog_health::RaftStatusView;
use raftlog_proto::v1::NodeStatus;
use raftlog_tls::TlsMode;

use super::ObservedRaftCluster;
use crate::ca::{CaAndNodeCertificates, MemberTlsState, NodeTlsReport, UnixSeconds, mode};
use crate::crd::RaftCluster;
use crate::crd::tls::{ClientTlsSpec, PeerTlsSpec};

/// TLS as the node reports it; none for a mode that the operator does not know.
pub fn tls_report(status: &NodeStatus) -> Option<NodeTlsReport> {
    Some(NodeTlsReport {
        peers: mode::parse(&status.tls_peers)?,
        trusts: status.trusted_authorities.clone(),
        expires: (status.certificate_expires > 0).then_some(status.certificate_expires),
        has_rules: status.access_rules,
    })
}

/// The certificates of a cluster, without private keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterCertificates {
    /// CAs that nodes trust as signers of peer certificates.
    pub peer_cas: Vec<String>,
    /// CAs that clients have to trust.
    pub cas: Vec<String>,
    /// The end of the peer certificate's validity.
    pub peer_expires: Option<UnixSeconds>,
    /// The end of the validity of the operator's certificate for clients.
    pub serving_expires: Option<UnixSeconds>,
    /// The certificates for peers and for clients.
    pub issued: [Option<String>; 2],
}

impl ClusterCertificates {
    /// The public parts of the two sets of certificates.
    pub fn new(peers: &CaAndNodeCertificates, serving: &CaAndNodeCertificates) -> Self {
        Self {
            peer_cas: peers.trusted.clone(),
            cas: serving.trusted.clone(),
            peer_expires: peers.expires(),
            serving_expires: serving.expires(),
            issued: [peers, serving].map(|set| Some(set.certificate.as_ref()?.certificate().to_owned())),
        }
    }
}

/// The wanted mode between nodes.
pub fn target_mode(cluster: &RaftCluster) -> TlsMode {
    cluster.spec.tls.as_ref().map_or_default(|tls| tls.peers).into()
}

/// Whether the cluster needs a certificate of the operator: nodes refuse to start without it, unless all modes are off.
pub fn needs_certificates(cluster: &RaftCluster) -> bool {
    let tls = cluster.spec.tls.clone().unwrap_or_default();
    tls.peers != PeerTlsSpec::Off || (tls.clients != ClientTlsSpec::Off && tls.secret_name.is_empty())
}

/// The members of a cluster with their reports.
pub fn members(
    cluster: &RaftCluster,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Vec<MemberTlsState> {
    let wanted = u32::try_from(cluster.spec.replicas).unwrap_or_default();
    let voters = raft.voters().map(|voter| voter.node);
    let pods = observed.pods.keys().copied();
    let mut nodes: Vec<u32> = (1..=wanted).chain(voters).chain(pods).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let member = |node: u32| {
        let voter = raft.voter_of(node);
        // A node that the operator does not reach runs if it responds to the leader.
        let is_live = voter.is_some_and(|voter| raft.is_live(voter.member_id));
        let pod = observed.pods.get(&node);
        MemberTlsState {
            votes: voter.is_some(),
            runs: is_live || pod.is_some_and(|pod| !pod.is_down()),
            tls: pod.and_then(|pod| pod.tls.clone()),
        }
    };
    nodes.into_iter().map(member).collect()
}
