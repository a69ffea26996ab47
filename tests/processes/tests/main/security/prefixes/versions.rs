//! A client stays limited to its prefixes while members of two versions forward its requests to each other.

use std::time::SystemTime;

use processes::cluster::TestCluster;
use processes::released::ReleasedBinaries;
use processes::wait::eventually;
use raftlog_proto::v1::TransferLeadershipRequest;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_tls::TlsClient;
use tonic::Code;

use super::super::submit;
use super::{append_one, channel, is_rejected, prepare};

const RULES: &str = "
peers: require
clients: allow
rules:
  - {who: {commonName: acme}, may: [submit, read], prefixes: [acme/]}
  - {who: {commonName: ops}, may: [admin]}
";

/// Of two members, the other leads if this one does not.
async fn make_leader(cluster: &TestCluster, node: u32, admin: &TlsClient) {
    eventually("a transfer of the leadership", async || {
        if cluster.leader().await == node {
            return Ok(());
        }
        let mut client = ClusterClient::new(channel(cluster.address(node), admin).await);
        Err(format!(
            "{:?}",
            client
                .transfer_leadership(TransferLeadershipRequest::default())
                .await
        ))
    })
    .await;
}

#[test_support::test]
async fn members_of_two_versions_enforce_the_same_prefixes() {
    let release = ReleasedBinaries::unpack();
    let (mut cluster, certificates, _directory) = prepare(2, RULES).await;
    release.install(&mut cluster, 1);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let [acme, ops] = ["acme", "ops"].map(|name| certificates.client(name, SystemTime::now()));
    let old = cluster.address(1);
    let new = cluster.address(2);
    let append_own = async |at| {
        let append = async || append_one(at, &acme, "acme/1").await.map_err(|it| it.to_string());
        eventually("an operation within the prefix", append).await
    };
    for (leader, follower) in [(1, new), (2, old)] {
        make_leader(&cluster, leader, &ops).await;
        let before = append_own(follower).await;
        is_rejected(
            &append_one(follower, &acme, "globex/1").await,
            Code::PermissionDenied,
            "prefixes: [globex/]",
        );
        is_rejected(
            &submit(follower, &acme, "", 0).await,
            Code::PermissionDenied,
            "for all subjects",
        );
        assert_eq!(append_own(follower).await, before + 1);
    }
}
