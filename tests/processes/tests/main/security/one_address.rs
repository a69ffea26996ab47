//! Reading through a node needs the same permission as at its replicator.

use std::time::{Duration, SystemTime};

use processes::api;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::{GetLogStatusRequest, ReadRequest, WatchRequest};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use super::{channel, is_rejected};

const RULES: &str = "{clients: allow, anonymous: [submit], rules: [{who: {commonName: shop}, may: [read]}]}";

#[test_support::test]
async fn a_node_checks_readers_and_ends_their_streams_with_their_permission() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    let mut options = TestClusterConfig::quick().of(1);
    for (flags, file) in [
        (&mut options.node_flags, "node.yaml"),
        (&mut options.replicator_flags, "replicator.yaml"),
    ] {
        certificates.write(file, RULES);
        flags.extend(certificates.flags());
        flags.extend([
            "--access".to_owned(),
            certificates.path(file).display().to_string(),
        ]);
    }
    let cluster = TestCluster::start(options).await;
    let at = cluster.address(1);
    api::submit(at, "first").await.expect("everyone may submit");
    let [shop, other] = ["shop", "other"].map(|name| certificates.client(name, SystemTime::now()));

    let mut stranger = OperationLogClient::new(channel(at, &other).await);
    for (log, code) in [
        (&mut stranger, Code::PermissionDenied),
        (&mut api::operation_log(at), Code::Unauthenticated),
    ] {
        is_rejected(&log.watch(WatchRequest::default()).await.map(|_| 0), code, "read");
        is_rejected(&log.read(ReadRequest::default()).await.map(|_| 0), code, "read");
        is_rejected(
            &log.get_log_status(GetLogStatusRequest::default())
                .await
                .map(|_| 0),
            code,
            "read",
        );
    }
    // The replicator takes relayed calls only from members.
    let mut relay = tonic::client::Grpc::new(channel(cluster.replicator_address(1), &other).await);
    relay.ready().await.expect("the replicator listens");
    let path = PathAndQuery::from_static("/raftlog.v1.Replicator/GetLogStatus");
    let relayed = relay
        .unary(Request::new(()), path, ProstCodec::<(), ()>::default())
        .await;
    is_rejected(
        &relayed.map(|_| 0),
        Code::Unauthenticated,
        "for members of the cluster",
    );

    let mut log = OperationLogClient::new(channel(at, &shop).await);
    let mut plaintext = api::operation_log(at);
    let mut watch = api::call(log.watch(WatchRequest::default()))
        .await
        .expect("shop may read");
    let first = watch
        .message()
        .await
        .expect("a message")
        .expect("the first operation");
    assert_eq!(first.operations[0].data, "first");

    certificates.write("node.yaml", &RULES.replace("shop", "other"));
    let ended = tokio::time::timeout(Duration::from_secs(10), watch.message()).await;
    let ended = ended.expect("the stream ends within 10 s");
    is_rejected(&ended.map(|_| 0), Code::PermissionDenied, "may: [read]");

    // A node without rules does not open what its replicator restricts.
    certificates.write("node.yaml", "{clients: allow}");
    let rejected = processes::wait::eventually("the node to have no rules", async || {
        let rejected = plaintext
            .read(ReadRequest::default())
            .await
            .expect_err("the replicator has rules");
        if rejected.code() == Code::PermissionDenied {
            Ok(rejected)
        } else {
            Err(rejected.to_string())
        }
    })
    .await;
    is_rejected(&Err(rejected), Code::PermissionDenied, "the same --access");
}
