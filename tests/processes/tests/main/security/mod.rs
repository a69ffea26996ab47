//! TLS, identities and access rules.

mod cert_commands;
mod connections;
mod consumers;
mod defaults;
mod deliver;
mod doors;
mod executor_errors;
mod expiry;
mod files;
mod http_api;
mod one_address;
mod parked;
mod prefixes;
mod submitters;
mod tenants;
mod tokens;
mod tools;
mod volume;

use processes::address::ServiceAddress;
use processes::api;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use raftlog_net::dns::DnsCache;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::raft_client::RaftClient;
use raftlog_proto::v1::{
    OpenSessionRequest, SubmitClientRequestRequest, TakeSnapshotRequest, TimeoutNowRequest,
    TransferLeadershipRequest, WatchRequest,
};
use raftlog_proto::{error::reason_of, reason};
use raftlog_tls::TlsClient;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Access rules that a test replaces while the cluster runs.
const RULES: &str = "
peers: require
clients: allow
tokens: {audience: raftlog.io/shop/orders}
anonymous: [read]
rules:
  - {who: {commonName: shop}, may: [submit]}
  - {who: {commonName: ops}, may: [admin]}
";

/// Three nodes with certificates and an access file.
async fn start(rules: &str) -> (TestCluster, TestCertificates, TempDir) {
    start_with(TestClusterConfig::quick(), rules).await
}

async fn start_with(timings: TestClusterConfig, rules: &str) -> (TestCluster, TestCertificates, TempDir) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", rules);
    let access = certificates.path("access.yaml").display().to_string();
    let mut options = timings.of(3);
    options.node_flags.extend(certificates.flags());
    options.node_flags.extend(["--access".to_owned(), access]);
    (TestCluster::start(options).await, certificates, directory)
}

async fn channel(at: ServiceAddress, client: &TlsClient) -> Channel {
    let url = format!("http://{at}");
    let connecting =
        DnsCache::of_process().connect(&url, Some(client.clone()), Duration::from_secs(5), |endpoint| {
            endpoint
        });
    connecting.await.expect("a connection with TLS").channel
}

async fn submit(at: ServiceAddress, client: &TlsClient, session: &str, sequence: u64) -> Result<u64, Status> {
    let mut operations = OperationsClient::new(channel(at, client).await);
    let request = SubmitClientRequestRequest {
        operation: "paid".into(),
        client_id: session.to_owned(),
        sequence,
        ..SubmitClientRequestRequest::default()
    };
    Ok(operations
        .submit_client_request(request)
        .await?
        .into_inner()
        .index)
}

fn is_rejected(response: &Result<u64, Status>, code: Code, words: &str) {
    let status = response.as_ref().expect_err(words);
    assert_eq!(status.code(), code, "{status:?}");
    assert!(status.message().contains(words), "{words}: {status:?}");
    let expected = if code == Code::PermissionDenied {
        reason::FORBIDDEN
    } else {
        reason::UNAUTHENTICATED
    };
    assert_eq!(reason_of(status).as_deref(), Some(expected), "{status:?}");
}

#[test_support::test]
async fn calls_without_permission_are_refused_and_append_nothing() {
    let (cluster, certificates, _directory) = start(RULES).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let leader = cluster.address(leader);
    let follower = cluster.address(follower);
    let now = SystemTime::now();
    let [shop, ops] = ["shop", "ops"].map(|name| certificates.client(name, now));

    // The follower forwards the request with the identity of the client.
    assert_eq!(submit(follower, &shop, "", 0).await.expect("shop may submit"), 1);
    assert_eq!(
        submit(leader, &ops, "", 0).await.expect("admin includes submit"),
        2
    );

    let day = Duration::from_hours(24);
    let expired = certificates.client("late", now - raftlog_tls::ca::VALIDITY - day);
    let early = certificates.client("early", now + day * 2);
    let other = certificates.client("other", now);
    for at in [leader, follower] {
        let anonymous = submit(at, &certificates.anonymous(), "", 0).await;
        is_rejected(&anonymous, Code::Unauthenticated, "anonymous: [submit]");
        is_rejected(
            &submit(at, &certificates.untrusted_client(), "", 0).await,
            Code::Unauthenticated,
            "no CA that this server trusts",
        );
        is_rejected(
            &submit(at, &expired, "", 0).await,
            Code::Unauthenticated,
            "has expired",
        );
        is_rejected(
            &submit(at, &early, "", 0).await,
            Code::Unauthenticated,
            "not valid yet",
        );
        is_rejected(
            &submit(at, &other, "", 0).await,
            Code::PermissionDenied,
            "{who: {commonName: other}, may: [submit]}",
        );
        let plaintext = api::submit(at, "paid").await.map(|response| response.index);
        is_rejected(&plaintext, Code::Unauthenticated, "anonymous: [submit]");
    }

    // An identity counts only if a member reports it.
    let mut forged = Request::new(SubmitClientRequestRequest {
        operation: "paid".into(),
        ..SubmitClientRequestRequest::default()
    });
    let identity = tonic::metadata::MetadataValue::from_bytes(br#""member""#);
    forged.metadata_mut().insert_bin("raftlog-identity-bin", identity);
    let forged = OperationsClient::new(channel(leader, &other).await)
        .submit_client_request(forged)
        .await;
    is_rejected(
        &forged.map(|_| 0),
        Code::Unauthenticated,
        "only members of the cluster",
    );
    let mut with_token = Request::new(SubmitClientRequestRequest {
        operation: "paid".into(),
        ..SubmitClientRequestRequest::default()
    });
    with_token
        .metadata_mut()
        .insert("authorization", "Bearer x".parse().expect("ASCII"));
    let with_token = api::operations(leader).submit_client_request(with_token).await;
    is_rejected(&with_token.map(|_| 0), Code::Unauthenticated, "over TLS");

    let as_member = RaftClient::new(channel(leader, &ops).await)
        .timeout_now(TimeoutNowRequest::default())
        .await;
    is_rejected(
        &as_member.map(|_| 0),
        Code::Unauthenticated,
        "for members of the cluster",
    );
    let transfer = ClusterClient::new(channel(leader, &shop).await)
        .transfer_leadership(TransferLeadershipRequest::default())
        .await;
    is_rejected(&transfer.map(|_| 0), Code::PermissionDenied, "may: [admin]");

    let status = cluster
        .status(cluster.leader().await)
        .await
        .expect("GetStatus needs no permission");
    assert_eq!(status.last_index, 2, "nothing was appended");
    assert!(
        status.access_rules && status.tls_peers == "require" && status.certificate_expires > 0,
        "{status:?}"
    );
    let transferred = ClusterClient::new(channel(follower, &ops).await)
        .transfer_leadership(TransferLeadershipRequest::default())
        .await;
    transferred.expect("ops may transfer the leadership, also through a follower");
}

#[test_support::test]
async fn session_belongs_to_its_first_client() {
    let rules = "{peers: require, clients: allow, rules: [{who: {commonName: a}, may: [admin]}, {who: {commonName: b}, may: [submit]}]}";
    let (mut cluster, certificates, _directory) = start(rules).await;
    let [first, second] = ["a", "b"].map(|name| certificates.client(name, SystemTime::now()));
    let at = cluster.address(cluster.leader().await);
    let mut operations = OperationsClient::new(channel(at, &first).await);
    let opened = operations
        .open_session(OpenSessionRequest {})
        .await
        .expect("a may submit")
        .into_inner()
        .client_id;
    let is_foreign = |response| is_rejected(&response, Code::PermissionDenied, "belongs to another client");
    is_foreign(submit(at, &second, &opened, 1).await);
    let sessions = [(opened.as_str(), 1), ("chosen", 2)];
    for (session, index) in sessions {
        assert_eq!(
            submit(at, &first, session, 1).await.expect("its own session"),
            index
        );
    }
    let check = async |cluster: &TestCluster| {
        for at in cluster.addresses() {
            for (session, index) in sessions {
                is_foreign(submit(at, &second, session, 1).await);
                is_foreign(submit(at, &second, session, 2).await);
                assert_eq!(
                    submit(at, &first, session, 1).await.expect("a repeated request"),
                    index
                );
            }
        }
    };
    check(&cluster).await;

    cluster.wait_until_executed(2).await;
    for at in cluster.addresses() {
        let mut admin = ClusterClient::new(channel(at, &first).await);
        admin
            .take_snapshot(TakeSnapshotRequest {})
            .await
            .expect("a snapshot");
    }
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    check(&cluster).await;
}

#[test_support::test]
async fn a_removed_rule_ends_calls_that_hold_back_their_request() {
    let (cluster, certificates, _directory) = start(RULES).await;
    let shop = certificates.client("shop", SystemTime::now());
    let mut grpc = tonic::client::Grpc::new(channel(cluster.address(1), &shop).await);
    grpc.ready().await.expect("the channel is open");
    let (began, has_begun) = tokio::sync::oneshot::channel();
    let held_back = futures::stream::once(async {
        began.send(()).expect("the test waits");
        std::future::pending::<SubmitClientRequestRequest>().await
    });
    let method = "/raftlog.v1.Operations/SubmitClientRequest"
        .parse()
        .expect("a path");
    let call = grpc.client_streaming::<_, _, (), _>(
        Request::new(held_back),
        method,
        tonic_prost::ProstCodec::default(),
    );
    let revoke = async {
        has_begun.await.expect("the call begins");
        certificates.write("access.yaml", "peers: require\nclients: allow\nrules:\n");
    };
    let (response, ()) = tokio::join!(tokio::time::timeout(processes::wait::WAIT_TIMEOUT, call), revoke);
    let status = response.expect("the call ends").expect_err("it has no request");
    assert!(status.message().contains("lost its permission"), "{status:?}");
}

#[test_support::test]
async fn a_removed_rule_ends_open_streams() {
    let rules = "{clients: allow, anonymous: [submit], rules: [{who: {commonName: shop}, may: [read]}]}";
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", rules);
    let mut options = TestClusterConfig::quick().of(1);
    options.replicator_flags.extend(certificates.flags());
    let access = certificates.path("access.yaml").display().to_string();
    options.replicator_flags.extend([
        "--tls-peers".to_owned(),
        "allow".to_owned(),
        "--access".to_owned(),
        access,
    ]);
    let cluster = TestCluster::start(options).await;
    api::submit(cluster.address(1), "first")
        .await
        .expect("the node has no access rules");
    let shop = certificates.client("shop", SystemTime::now());
    let mut log = OperationLogClient::new(channel(cluster.replicator_address(1), &shop).await);
    let request = WatchRequest {
        from_index: 1,
        ..WatchRequest::default()
    };
    let mut watch = log.watch(request).await.expect("shop may read").into_inner();
    let first = watch
        .message()
        .await
        .expect("a message")
        .expect("the first operation");
    assert_eq!(first.operations.len(), 1);
    certificates.write("access.yaml", &rules.replace("shop", "other"));
    let ended = tokio::time::timeout(Duration::from_secs(10), async {
        loop {
            if let Err(status) = watch.message().await {
                return status;
            }
        }
    });
    let status = ended.await.expect("the stream ends within 10 s");
    is_rejected(&Err(status), Code::PermissionDenied, "may: [read]");
}

/// The number of connections to other members that a node has made.
async fn connects(cluster: &TestCluster, node: u32) -> u64 {
    let metrics = http::get(cluster.http_port(node), "/metrics")
        .await
        .expect("metrics");
    let lines = metrics.body.lines();
    let values = lines.filter(|line| line.starts_with("raftlog_node_peer_connects_total{"));
    let values = values.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok());
    values.sum()
}

/// Members exchange their modes, certificates and CAs while clients submit operations.
#[test_support::test]
async fn a_running_cluster_moves_to_tls_and_replaces_its_authority() {
    let options = TestClusterConfig::quick().with_node_flags(&["--tls-clients=off"]);
    let (mut cluster, mut certificates, _directory) = start_with(options, "peers: off").await;
    let load = cluster.load("moving", 4, 1);
    load.wait_for_acknowledgements(100).await;
    for mode in ["allow", "prefer", "require"] {
        certificates.write("access.yaml", &format!("peers: {mode}"));
        cluster
            .wait_for_all(mode, |status| status.tls_peers == mode)
            .await;
        load.wait_for_acknowledgements(100).await;
    }
    certificates.replace_authority();
    cluster
        .wait_for_all("trust in both CAs", |status| {
            status.trusted_authorities.len() == 2
        })
        .await;
    let before = cluster.status(1).await.expect("a status").certificate_expires;
    // A mistake in the access file does not keep certificates from being replaced.
    certificates.write("access.yaml", "peers: sometimes");
    certificates.issue_for_members();
    cluster
        .wait_for_all("certificates of the new CA", |status| {
            status.certificate_expires > before && status.security_problem.contains("sometimes")
        })
        .await;
    certificates.write("access.yaml", "peers: require");
    cluster
        .wait_for_all("valid access rules", |status| {
            status.security_problem.is_empty() && status.tls_peers == "require"
        })
        .await;
    // All connections are made with the new certificates.
    for node in cluster.numbers() {
        cluster.node(node).kill().await;
        cluster.node(node).start();
        cluster.wait_until_ready().await;
    }
    let leader = cluster.leader().await;
    let before = connects(&cluster, leader).await;
    certificates.trust_only_new_ca();
    cluster
        .wait_for_all("trust in the new CA", |status| {
            status.trusted_authorities.len() == 1
        })
        .await;
    // A connection may lead to a server with a certificate of the former CA.
    eventually("new connections to members", async || {
        match connects(&cluster, leader).await {
            now if now > before => Ok(()),
            now => Err(format!("{now} connections were made")),
        }
    })
    .await;
    cluster.wait_until_ready().await;
    load.wait_for_acknowledgements(100).await;
    let history = load.stop().await;
    cluster.check_history(&history).await;
}
