//! Lost data directories.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::holds_for;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::Role;
use std::collections::BTreeSet;
use std::time::Duration;

/// Many election timeouts of [`TestClusterConfig::quick`].
const OBSERVATION_PERIOD: Duration = Duration::from_secs(5);

/// The first start needs all nodes, and reports those that are missing.
#[test_support::test]
async fn a_cluster_forms_once_all_nodes_have_started() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(3)).await;
    for node in 1..=2 {
        cluster.replicator(node).start();
        cluster.node(node).start();
    }
    for node in 1..=2 {
        cluster.wait_until_unready(node, &["Node 3"]).await;
    }
    let rejected = cluster
        .submit(1, "too early")
        .await
        .expect_err("there is no cluster yet");
    let reason = reason_of(&rejected);
    assert!(
        matches!(reason.as_deref(), Some(reason::NO_LEADER)),
        "{rejected:?}"
    );
    holds_for(Duration::from_secs(2), "no cluster without node 3", async || {
        check_unformed(&cluster, &[1, 2]).await
    })
    .await;
    cluster.replicator(3).start();
    cluster.node(3).start();
    cluster.wait_until_ready().await;
    cluster.submit(3, "now").await.expect("the cluster has formed");
    let identities: BTreeSet<u64> = identities(&cluster).await.into_iter().collect();
    assert_eq!(identities.len(), 3, "every member has a different ID");
}

/// A node that lost its disk is a new member. As the old member, it could vote twice in a term, or lack entries that it
/// acknowledged.
#[test_support::test]
async fn a_node_that_lost_its_directory_does_not_vote() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("directory", 16, 6);
    load.wait_for_acknowledgements(200).await;
    let leader = cluster.leader().await;
    let lost = cluster.others(&[leader])[0];
    let member = cluster.status(lost).await.expect("it runs").member_id;
    cluster.node(lost).kill().await;
    cluster.node(lost).delete_directory();
    load.wait_for_acknowledgements(200).await;
    cluster.node(lost).start();
    let why = cluster.wait_until_unready(lost, &["does not list member"]).await;
    println!("node {lost} is unready: {why}");
    let status = cluster.status(lost).await.expect("it runs");
    assert_ne!(status.member_id, member, "the node has a new member ID");
    load.wait_for_acknowledgements(200).await;
    let history = load.stop().await;

    // One of the two remaining voters is killed. With the vote of the new member, the other could become the leader.
    cluster.node(leader).kill().await;
    let left = cluster.others(&[leader]);
    for &node in &left {
        cluster.wait_until_unready(node, &[]).await;
    }
    holds_for(
        OBSERVATION_PERIOD,
        "no leader with a majority of old voters missing",
        async || {
            for &node in &left {
                let status = cluster.status(node).await.map_err(|error| error.to_string())?;
                let leads = status.role() == Role::Leader;
                let campaigns = node == lost && matches!(status.role(), Role::Candidate | Role::PreCandidate);
                if leads || campaigns {
                    return Err(format!(
                        "node {node} is {:?} of term {}",
                        status.role(),
                        status.term
                    ));
                }
            }
            Ok(())
        },
    )
    .await;

    cluster.node(leader).start();
    let voters = cluster.others(&[lost]);
    cluster.wait_until_nodes_are_ready(&voters).await;
    cluster
        .submit(voters[0], "two voters work")
        .await
        .expect("two of three voters are a majority");
    let logs = cluster.settled_logs(&voters).await;
    assert_eq!(processes::history::check(&history, &logs), Ok(()));
    cluster.wait_until_unready(lost, &["does not list member"]).await;
}

/// The flags of a sole founder name no other member, so it learns of them only by their calls.
#[test_support::test]
async fn a_founder_that_lost_its_directory_runs_no_second_cluster() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster.submit(1, "before").await.expect("the cluster works");
    for _ in 0..2 {
        let node = cluster.start_new_node().await;
        let address = cluster.address(node).to_string();
        cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
        cluster.promote(node).await;
    }
    let restart_empty = async |cluster: &mut TestCluster| {
        cluster.node(1).delete_directory();
        cluster.replicator(1).kill().await;
        cluster.replicator(1).delete_directory();
        cluster.replicator(1).start();
        cluster.node(1).start();
    };
    cluster.node(1).add_argument("--throwaway-cluster=false");

    // While the others are down, nothing tells it of them.
    for node in 1..=3 {
        cluster.node(node).kill().await;
    }
    restart_empty(&mut cluster).await;
    cluster.wait_until_nodes_are_ready(&[1]).await;
    cluster.node(2).start();
    for starts_again in [true, false] {
        let process = cluster.node(1).process();
        assert_eq!(process.wait().await.code(), Some(1));
        let error = process.stderr().join("\n");
        assert!(
            error.contains("second cluster") && error.contains("member replace 1"),
            "{error}"
        );
        if starts_again {
            cluster.node(2).kill().await;
            cluster.node(1).start();
        }
    }

    cluster.node(2).start();
    cluster.node(3).start();
    cluster.leader_among(&[2, 3]).await;
    restart_empty(&mut cluster).await;
    cluster
        .wait_until_unready(1, &["has been called by cluster"])
        .await;
    cluster.raftctl(&["member", "replace", "1"]).await.expect(0, &[]);
    cluster.node(1).terminate().await;
    cluster.node(1).start();
    cluster.wait_until_ready().await;
    let read = cluster.raftctl(&["watch", "-o", "raw"]).await;
    assert_eq!(read.expect(0, &[]).text(), "before\n");
}

/// Three empty nodes are a majority of the nodes in the flags, but not of the cluster.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_majority_of_empty_nodes_forms_no_second_cluster() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick()).await;
    cluster.submit(1, "before").await.expect("the cluster works");
    cluster.settled_logs(&cluster.numbers()).await;
    let lost = [1, 2, 3];
    cluster.kill_all().await;
    for node in lost {
        cluster.node(node).delete_directory();
        cluster.replicator(node).delete_directory();
    }
    // Without the other nodes, they only wait.
    for node in lost {
        cluster.replicator(node).start();
        cluster.node(node).start();
    }
    for node in lost {
        cluster.wait_until_unready(node, &["Node 4", "Node 5"]).await;
    }
    holds_for(
        OBSERVATION_PERIOD,
        "no second cluster while the others are down",
        async || check_unformed(&cluster, &lost).await,
    )
    .await;
    // With the other nodes, they learn that there is a cluster, and that they are not members.
    cluster.start_all();
    for node in lost {
        cluster.wait_until_unready(node, &["does not list member"]).await;
    }
    for node in [4, 5] {
        cluster.wait_until_unready(node, &["eader"]).await;
    }
    holds_for(
        OBSERVATION_PERIOD,
        "no second cluster next to the others",
        async || {
            check_unformed(&cluster, &lost).await?;
            for node in [4, 5] {
                let status = cluster.status(node).await.map_err(|error| error.to_string())?;
                if status.role() == Role::Leader {
                    return Err(format!("node {node} leads with two of five voters"));
                }
            }
            Ok(())
        },
    )
    .await;
    cluster
        .raftctl(&["submit", "--timeout=3s", "refused everywhere"])
        .await
        .expect(3, &["leader"]);
}

async fn check_unformed(cluster: &TestCluster, nodes: &[u32]) -> Result<(), String> {
    for &node in nodes {
        let status = cluster.status(node).await.map_err(|error| error.to_string())?;
        if status.role() != Role::Unformed || status.cluster_id != 0 {
            return Err(format!(
                "node {node} is {:?} in cluster {:016x}",
                status.role(),
                status.cluster_id
            ));
        }
    }
    Ok(())
}

async fn identities(cluster: &TestCluster) -> Vec<u64> {
    let mut identities = Vec::new();
    for node in cluster.numbers() {
        identities.push(cluster.status(node).await.expect("it runs").member_id);
    }
    identities
}
