//! While members of version 0.2.0 run, a limited client is rejected rather than given too much.

use std::time::SystemTime;

use processes::cluster::TestCluster;
use processes::released::{ReleasedBinaries, ReleasedVersion};
use processes::wait::eventually;
use processes::{binaries, events, process};
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::{ReadManyRequest, ReadRequest, TransferLeadershipRequest};
use raftlog_tls::TlsClient;
use serde_json::Value;
use tonic::Code;
use tonic::transport::Channel;

use super::super::submit;
use super::{append_one, channel, is_rejected, prepare, raftctl_arguments, watch};

/// The earlier version keeps such a rule in force when it rejects a file that limits it.
const UNLIMITED: &str = "
peers: require
clients: allow
rules:
  - {who: {commonName: acme}, may: [submit, read]}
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

/// A node whose replicator lacks `ReadMany` says so, and serves `Read` before and after it has found that out.
async fn assert_loads_use_streams(node: Channel) {
    let mut log = OperationLogClient::new(node);
    let load = ReadRequest {
        subjects: vec!["acme/1".to_owned()],
        last: 1,
        ..ReadRequest::default()
    };
    for _ in 0..2 {
        assert_eq!(events::read(&mut log, load.clone()).await.unwrap().0.len(), 1);
    }
    let rejected = log.read_many(ReadManyRequest { reads: vec![load] }).await;
    assert_eq!(rejected.unwrap_err().code(), Code::Unimplemented);
}

#[test_support::test]
async fn mixed_versions_fail_closed() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_2);
    let (mut cluster, certificates, _directory) = prepare(2, UNLIMITED).await;
    for node in cluster.numbers() {
        cluster.node(node).install_from(&release.path("raft-node"));
        cluster
            .replicator(node)
            .install_from(&release.path("raft-replicator"));
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    let [acme, ops] = ["acme", "ops"].map(|name| certificates.client(name, SystemTime::now()));
    let old = cluster.address(1);
    let new = cluster.address(2);
    let append_own = async |at| {
        let append = async || append_one(at, &acme, "acme/1").await.map_err(|it| it.to_string());
        eventually("an operation within the prefix", append).await
    };
    append_own(old).await;

    certificates.write(
        "limited.yaml",
        &UNLIMITED.replace("read]", "read], prefixes: [acme/]"),
    );
    let limit = |argument: &str| argument.replace("access.yaml", "limited.yaml");
    cluster.node(2).terminate().await;
    cluster.node(2).change_arguments(limit);
    cluster.node(2).start();
    assert!(!cluster.node(2).process().wait().await.success());
    assert!(cluster.node(2).process().stderr().concat().contains("prefixes"));
    cluster.node(2).install_from(binaries::path("raft-node"));
    cluster.start_all();
    cluster.wait_until_ready().await;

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
    assert_loads_use_streams(channel(new, &ops).await).await;
    // Its replicator would send hashes.
    assert_eq!(
        watch(new, &acme, "acme/", "").await.unwrap_err().code(),
        Code::Unimplemented
    );

    cluster.replicator(2).terminate().await;
    cluster.replicator(2).change_arguments(limit);
    cluster
        .replicator(2)
        .install_from(binaries::path("raft-replicator"));
    cluster.start_all();
    cluster.wait_until_ready().await;
    let watch_by_release = async |more: &str| {
        let at = cluster.replicator_address(2);
        let command = format!(
            "--replicators=https://{at} --cert=DIR/client-acme.crt --key=DIR/client-acme.key -o json watch --prefix=acme/{more}"
        );
        let finished = process::run(
            &release.path("raftctl"),
            &raftctl_arguments(new, &certificates, &command),
            b"",
        )
        .await;
        let text = finished.expect(0, &[]).text();
        let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
        lines.collect::<Vec<Value>>()
    };
    let all = watch_by_release("").await;
    let token = all.last().unwrap()["resume_token"].as_str().unwrap();
    assert!(token.starts_with("2."), "{token}");
    let next = append_own(new).await;
    let rest = watch_by_release(&format!(" --resume={token}")).await;
    assert!(rest.len() == 1 && rest[0]["index"] == next, "{rest:?}");
}
