//! The submitter of operations, and the scope of idempotency keys.

use std::time::SystemTime;

use processes::address::ServiceAddress;
use processes::events::{self, request, submission};
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{
    AppendRequest, AppendSubmission, RaiseFeatureLevelRequest, SubmitManyRequest, SubmitStreamHeader,
    SubmitStreamRequest,
};
use raftlog_proto::{error::reason_of, reason};
use raftlog_tls::TlsClient;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use super::{channel, is_rejected, start, submit};

/// Always with the same key and content.
fn keyed() -> Request<AppendRequest> {
    Request::new(request([AppendSubmission {
        idempotency_key: "key".to_owned(),
        ..submission(&[("orders/1", "paid")], &[])
    }]))
}

async fn append(
    at: ServiceAddress,
    client: &TlsClient,
    request: Request<AppendRequest>,
) -> Result<u64, Status> {
    let response = OperationsClient::new(channel(at, client).await)
        .append(request)
        .await?;
    Ok(response.into_inner().outcomes[0].first_index)
}

#[test_support::test]
async fn operations_record_their_client_also_through_a_follower() {
    let rules = "{peers: require, clients: allow, anonymous: [submit], rules: [{who: {commonName: reader}, may: [read]}]}";
    let (cluster, certificates, _directory) = start(rules).await;
    let leader = cluster.leader().await;
    let follower = cluster.address(cluster.others(&[leader])[0]);
    let leader = cluster.address(leader);
    let [shop, other] = ["shop", "other"].map(|name| certificates.client(name, SystemTime::now()));
    let clients = [&shop, &other, &certificates.member(), &certificates.anonymous()];
    for (client, index) in clients.into_iter().zip(1..) {
        for at in [follower, leader] {
            assert_eq!(
                append(at, client, keyed()).await.unwrap(),
                index,
                "each has keys of its own"
            );
        }
    }
    for at in [follower, leader] {
        submit(at, &shop, "", 0).await.unwrap();
    }
    let mut operations = OperationsClient::new(channel(follower, &shop).await);
    let many = SubmitManyRequest {
        client_id: "till".to_owned(),
        operations: vec!["paid".into()],
        sequences: vec![1],
        ..SubmitManyRequest::default()
    };
    operations.submit_many(many).await.unwrap();
    let streamed = SubmitStreamRequest {
        header: Some(SubmitStreamHeader::default()),
        operations: vec!["paid".into()],
        ..SubmitStreamRequest::default()
    };
    let mut stream = operations
        .submit_stream(tokio_stream::once(streamed))
        .await
        .unwrap()
        .into_inner();
    stream.message().await.unwrap().expect("its index");

    let foreign = AppendRequest {
        client_id: "till".to_owned(),
        ..request([submission(&[("", "paid")], &[])])
    };
    is_rejected(
        &append(follower, &other, Request::new(foreign)).await,
        Code::PermissionDenied,
        "belongs to another client",
    );
    // Only a member may name another client.
    let mut named = keyed();
    named.metadata_mut().insert("raftlog-forwarded-by", 2.into());
    named
        .metadata_mut()
        .insert_bin("raftlog-identity-bin", MetadataValue::from_bytes(br#""member""#));
    is_rejected(
        &append(leader, &other, named).await,
        Code::Unauthenticated,
        "only members of the cluster",
    );
    let raised = ClusterClient::new(channel(follower, &shop).await)
        .raise_feature_level(RaiseFeatureLevelRequest {})
        .await;
    is_rejected(&raised.map(|_| 0), Code::PermissionDenied, "may: [admin]");

    let log = events::log(cluster.replicator_address(1)).await;
    let submitters: Vec<_> = log.iter().map(|operation| &*operation.submitter).collect();
    assert_eq!(
        submitters,
        [["cn:shop", "cn:other", "member", ""], ["cn:shop"; 4]].concat()
    );

    // Without TLS between members, the leader cannot trust a follower with an identity. Append does not lose it.
    certificates.write("access.yaml", "{peers: allow, clients: allow}");
    cluster
        .wait_for_all("plaintext between members", |status| {
            status.tls_peers == "allow" && status.ready
        })
        .await;
    let leader = cluster.leader().await;
    let rejected = append(cluster.address(cluster.others(&[leader])[0]), &shop, keyed())
        .await
        .unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::NO_LEADER));
    assert!(
        rejected.message().contains(&cluster.address(leader).to_string()),
        "{rejected:?}"
    );
    assert_eq!(append(cluster.address(leader), &shop, keyed()).await.unwrap(), 1);
}
