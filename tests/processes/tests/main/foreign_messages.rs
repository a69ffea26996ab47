//! Messages for another cluster or member, and invalid messages, are rejected without effect.

use bytes::Bytes;
use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::raft_client::RaftClient;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::v1::{
    AppendEntriesRequest, BootstrapRequest, Entry, Header, Member, NodeHello, NodeStatus, Noop, Operation,
    ReplicateLogRequest, RequestVoteRequest, TimeoutNowRequest, entry,
};
use tokio_stream::StreamExt;
use tonic::{Code, Status};

/// No case may change anything, so they share a cluster.
#[test_support::test]
async fn foreign_and_invalid_messages_are_refused_and_change_nothing() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(3)).await;
    cluster.submit(1, "before").await.expect("the cluster works");
    let leader = cluster.leader_among(&cluster.numbers()).await;
    let follower = cluster.others(&[leader.node])[0];
    let follower = cluster.status(follower).await.expect("it runs");
    messages_for_another_cluster_or_member_are_rejected(&cluster, &leader, &follower).await;
    a_member_of_a_cluster_rejects_bootstrap(&cluster, &leader, &follower).await;
    a_replicator_rejects_another_clusters_node(&mut cluster, &follower).await;
    invalid_entries_from_the_leader_are_rejected(&mut cluster, &leader, &follower).await;
    expect_undisturbed(&mut cluster, &leader).await;
}

/// Checks that the leader and the term are unchanged, and that the cluster accepts operations.
async fn expect_undisturbed(cluster: &mut TestCluster, before: &NodeStatus) {
    let after = cluster.leader_among(&cluster.numbers()).await;
    assert_eq!((after.node, after.term), (before.node, before.term));
    cluster.submit(1, "after").await.expect("the cluster works");
    let log = cluster.check_history(&[]).await;
    let held: Vec<&[u8]> = log.iter().map(|logged| logged.data.as_ref()).collect();
    assert_eq!(held, [&b"before"[..], b"after"]);
}

async fn append(port: u16, request: AppendEntriesRequest) -> Result<(), Status> {
    let mut client = RaftClient::new(api::channel(port));
    let mut responses = api::call(client.append_entries(tokio_stream::once(request))).await?;
    while responses.message().await?.is_some() {}
    Ok(())
}

async fn messages_for_another_cluster_or_member_are_rejected(
    cluster: &TestCluster,
    leader: &NodeStatus,
    follower: &NodeStatus,
) {
    let header = |cluster_id, to_member| {
        Some(Header {
            cluster_id,
            from_member: leader.member_id,
            to_member,
            feature_level: 0,
            ..Header::default()
        })
    };
    let table = [
        (
            header(follower.cluster_id ^ 1, follower.member_id),
            reason::WRONG_CLUSTER,
        ),
        (
            header(follower.cluster_id, follower.member_id ^ 1),
            reason::WRONG_MEMBER,
        ),
    ];
    let term = leader.term + 1_000;
    let port = cluster.port(follower.node);
    for (header, reason) in table {
        let mut raft = RaftClient::new(api::channel(port));
        let vote = RequestVoteRequest {
            header,
            term,
            last_log_index: 1 << 40,
            last_log_term: term,
            ..Default::default()
        };
        let rejected = api::call(raft.request_vote(vote)).await.expect_err("RequestVote");
        assert_eq!(
            reason_of(&rejected).as_deref(),
            Some(reason),
            "RequestVote: {rejected:?}"
        );
        let rejected = api::call(raft.timeout_now(TimeoutNowRequest { header, term }))
            .await
            .expect_err("TimeoutNow");
        assert_eq!(
            reason_of(&rejected).as_deref(),
            Some(reason),
            "TimeoutNow: {rejected:?}"
        );
        let heartbeat = AppendEntriesRequest {
            header,
            term,
            round: 1,
            heartbeat: true,
            ..Default::default()
        };
        let rejected = append(port, heartbeat).await.expect_err("AppendEntries");
        assert_eq!(
            reason_of(&rejected).as_deref(),
            Some(reason),
            "AppendEntries: {rejected:?}"
        );
    }
}

async fn a_member_of_a_cluster_rejects_bootstrap(
    cluster: &TestCluster,
    leader: &NodeStatus,
    follower: &NodeStatus,
) {
    let member = |view: &NodeStatus| Member {
        member_id: view.member_id,
        node: view.node,
        peer_address: view.peer_address.clone(),
        client_address: view.client_address.clone(),
        voter: true,
    };
    let mut client = ClusterClient::new(api::channel(cluster.port(follower.node)));
    for (cluster_id, members) in [
        (follower.cluster_id ^ 1, vec![member(follower)]),
        (follower.cluster_id, vec![member(follower)]),
        (follower.cluster_id ^ 1, vec![member(leader)]),
        (0, vec![]),
    ] {
        let request = BootstrapRequest {
            cluster_id,
            members,
            to_member: follower.member_id,
        };
        let rejected = api::call(client.bootstrap(request.clone()))
            .await
            .expect_err("Bootstrap");
        let explained = reason_of(&rejected).is_some() || rejected.code() == Code::InvalidArgument;
        assert!(explained, "{request:?} is refused without a reason: {rejected:?}");
    }
}

async fn a_replicator_rejects_another_clusters_node(cluster: &mut TestCluster, follower: &NodeStatus) {
    let hello = NodeHello {
        cluster_id: follower.cluster_id ^ 1,
        member_id: follower.member_id,
        node: follower.node,
        parent: None,
        log_start: None,
    };
    let request = ReplicateLogRequest {
        message: Some(Message::Hello(hello)),
    };
    let mut client = ReplicatorClient::new(api::channel(cluster.replicator_port(follower.node)));
    // The stream stays open, as a node's does.
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut requests = tonic::Request::new(requests);
    let version = env!("CARGO_PKG_VERSION").parse().unwrap();
    requests.metadata_mut().insert("raftlog-version", version);
    let rejected = async {
        let mut responses = api::call(client.replicate_log(requests)).await?;
        while responses.message().await?.is_some() {}
        Ok::<(), Status>(())
    };
    let rejected = rejected.await.expect_err("a node of another cluster");
    assert_eq!(
        reason_of(&rejected).as_deref(),
        Some(reason::WRONG_CLUSTER),
        "{rejected:?}"
    );
    cluster.wait_until_ready().await;
}

/// Valid protobuf messages from the leader with invalid contents cause an error, and no panic.
async fn invalid_entries_from_the_leader_are_rejected(
    cluster: &mut TestCluster,
    leader: &NodeStatus,
    follower: &NodeStatus,
) {
    let header = Header {
        cluster_id: follower.cluster_id,
        from_member: leader.member_id,
        to_member: follower.member_id,
        feature_level: 0,
        ..Header::default()
    };
    let good = AppendEntriesRequest {
        header: Some(header),
        term: leader.term,
        previous_log_index: leader.last_log_index,
        previous_log_term: leader.term,
        round: 1,
        ..Default::default()
    };
    let next = leader.last_log_index + 1;
    let operation = Operation {
        data: Bytes::from_static(b"x"),
        ..Default::default()
    };
    let entry = |log_index, kind| Entry {
        log_index,
        term: leader.term,
        operation_index: leader.last_index + 1,
        running_hash: 1,
        kind,
    };
    let noop = Some(entry::Kind::Noop(Noop {}));
    let with = |entries| AppendEntriesRequest {
        entries,
        ..good.clone()
    };
    let too_long = Operation {
        data: vec![0; raftlog_proto::OPERATION_BYTES_MAX + 1].into(),
        ..Default::default()
    };
    let empty = Operation::default();
    let table = [
        (
            "no header",
            AppendEntriesRequest {
                header: None,
                ..good.clone()
            },
        ),
        ("no kind", with(vec![entry(next, None)])),
        (
            "a gap",
            with(vec![entry(next, noop.clone()), entry(next + 2, noop.clone())]),
        ),
        (
            "not after the previous",
            with(vec![entry(next + 5, noop.clone())]),
        ),
        ("log index 0", with(vec![entry(0, noop.clone())])),
        ("the last index there is", {
            let mut request = with(vec![entry(u64::MAX, noop.clone())]);
            request.previous_log_index = u64::MAX;
            request
        }),
        (
            "an entry of a later term",
            with(vec![Entry {
                term: leader.term + 7,
                ..entry(next, noop.clone())
            }]),
        ),
        (
            "a wrong running hash",
            with(vec![entry(next, Some(entry::Kind::Operation(operation.clone())))]),
        ),
        (
            "an operation that is too long",
            with(vec![entry(next, Some(entry::Kind::Operation(too_long)))]),
        ),
        (
            "an empty operation",
            with(vec![entry(next, Some(entry::Kind::Operation(empty)))]),
        ),
    ];
    for (what, request) in table {
        // The node may reject the request in any way, as long as it has no effect.
        let response = append(cluster.port(follower.node), request).await;
        println!("{what}: {response:?}");
        assert!(cluster.node(follower.node).is_running(), "{what} ended the node");
    }
    cluster.wait_until_ready().await;
}
