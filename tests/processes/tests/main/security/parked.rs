//! The permissions for parked operations and executors.

use std::time::SystemTime;

use processes::certificates::TestCertificates;
use processes::cluster::TestCluster;
use processes::wait::eventually;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::control_execution_request::Command;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{
    ControlExecutionRequest, ListParkedRequest, ParkedSelection, SubmitClientRequestRequest,
};
use tonic::Code;

use super::{channel, is_rejected};

const RULES: &str = "
peers: require
clients: allow
rules:
  - {who: {commonName: shop}, may: [submit, backup]}
  - {who: {commonName: reader}, may: [read]}
  - {who: {commonName: ops}, may: [admin]}
";

#[test_support::test]
async fn listing_needs_read_and_commands_need_admin_also_through_a_follower() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", RULES);
    let mut options = crate::parked::options(3, directory.path(), "leader");
    options.node_flags.extend(certificates.flags());
    let access = format!("--access={}", certificates.path("access.yaml").display());
    options.node_flags.push(access);
    let cluster = TestCluster::start(options).await;
    let leader = cluster.leader().await;
    let follower = cluster.address(cluster.others(&[leader])[0]);
    let leader = cluster.address(leader);
    let [shop, reader, ops] =
        ["shop", "reader", "ops"].map(|name| certificates.client(name, SystemTime::now()));
    let list = async |at, client| {
        let mut client = ClusterClient::new(channel(at, client).await);
        let page = client.list_parked(ListParkedRequest::default()).await?;
        Ok(page.into_inner().operations.len() as u64)
    };
    let drop_all = async |at, client| {
        let all = ParkedSelection {
            all: true,
            ..ParkedSelection::default()
        };
        let request = ControlExecutionRequest {
            node: 0,
            command: Some(Command::Drop(all)),
        };
        let mut client = ClusterClient::new(channel(at, client).await);
        Ok(client.control_execution(request).await?.into_inner().operations)
    };

    let bad = SubmitClientRequestRequest {
        operation: "bad".into(),
        ..SubmitClientRequestRequest::default()
    };
    let mut operations = OperationsClient::new(channel(leader, &shop).await);
    operations.submit_client_request(bad).await.unwrap();
    eventually("a parked operation", async || {
        match list(follower, &reader).await {
            Ok(1) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let anonymous = certificates.anonymous();
    for at in [leader, follower] {
        is_rejected(
            &list(at, &anonymous).await,
            Code::Unauthenticated,
            "anonymous: [read]",
        );
        is_rejected(&list(at, &shop).await, Code::PermissionDenied, "may: [read]");
        is_rejected(
            &drop_all(at, &anonymous).await,
            Code::Unauthenticated,
            "anonymous: [admin]",
        );
        for client in [&shop, &reader] {
            is_rejected(
                &drop_all(at, client).await,
                Code::PermissionDenied,
                "may: [admin]",
            );
        }
    }
    assert_eq!(drop_all(follower, &ops).await.unwrap(), 1);
    assert_eq!(list(leader, &reader).await.unwrap(), 0);
}
