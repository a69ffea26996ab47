//! Changes of the cluster's members.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use serde_json::Value;

/// Under load, a sixth node is added and promoted, the leader is removed, and a node that lost its disk is replaced. No
/// acknowledged operation is lost, and the logs of the remaining members are equal.
#[test_support::test]
async fn members_are_added_removed_and_replaced_under_load() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick()).await;
    let load = cluster.load("members", 8, 11);
    load.wait_for_acknowledgements(100).await;

    let sixth = cluster.start_new_node().await;
    cluster
        .wait_until_unready(sixth, &["waits to be bootstrapped or added"])
        .await;
    let address = format!("127.0.0.1:{}", cluster.port(sixth));
    let add = ["member", "add", &address];
    let planned = cluster.raftctl(&[&add[..], &["--dry-run"]].concat()).await;
    let planned = planned.expect(0, &[]).text();
    assert!(
        planned.contains("dry run") && planned.contains("learners 6"),
        "{planned}"
    );
    assert_eq!(members(&cluster).await.len(), 5, "a dry run changes nothing");
    cluster.raftctl(&add).await.expect(0, &[]);
    cluster.raftctl(&add).await.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[sixth]).await;
    cluster.promote(sixth).await;
    let voters = |members: &[(u32, bool)]| members.iter().filter(|(_, voter)| *voter).count();
    assert_eq!(voters(&members(&cluster).await), 6);
    load.wait_for_acknowledgements(100).await;

    // The new member has to stay, and on a busy host it may have been elected.
    let first = 1;
    cluster.make_leader(first).await;
    let removed = cluster.raftctl(&["member", "remove", &first.to_string()]).await;
    let told = removed.expect(0, &[]).text();
    assert!(
        told.contains("quorum 4 of 6") && told.contains("quorum 3 of 5"),
        "{told}"
    );
    cluster
        .wait_until_unready(first, &["was removed from the cluster"])
        .await;
    let staying = cluster.others(&[first]);
    let second = cluster.leader_among(&staying).await.node;
    load.wait_for_acknowledgements(100).await;

    let lost = cluster.others(&[first, second])[0];
    cluster.node(lost).kill().await;
    cluster.node(lost).delete_directory();
    cluster.node(lost).start();
    cluster.wait_until_unready(lost, &["does not list member"]).await;
    let lost_number = lost.to_string();
    let judged = ["member", "replace", &lost_number, "--dry-run"];
    cluster.raftctl(&judged).await.expect(0, &[]);
    let replaced = cluster.raftctl(&["member", "replace", &lost_number]).await;
    replaced.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[lost]).await;
    let all = members(&cluster).await;
    assert_eq!((all.len(), voters(&all)), (5, 5), "{all:?}");
    load.wait_for_acknowledgements(100).await;

    let history = load.stop().await;
    let logs = cluster.settled_logs(&staying).await;
    assert_eq!(processes::history::check(&history, &logs), Ok(()));
    // The new voters count: without two of the old voters, there still is a majority.
    let old = cluster.others(&[first, lost, sixth]);
    cluster.node(old[0]).kill().await;
    cluster.node(old[1]).kill().await;
    cluster.leader_among(&[old[2], lost, sixth]).await;
    cluster.submit(sixth, "three of five").await.expect("a majority");

    // The removed node moves its data aside when it is started again, and waits as a new member.
    let before = cluster.status(first).await.expect("it runs").member_id;
    cluster.node(first).terminate().await;
    cluster.node(first).start();
    cluster.wait_until_unready(first, &["does not list member"]).await;
    assert_ne!(cluster.status(first).await.expect("it runs").member_id, before);
    let aside = cluster
        .node(first)
        .directory()
        .join(format!("removed-{before:016x}"));
    assert!(aside.join("identity").is_file(), "nothing is deleted");
    let again = format!("127.0.0.1:{}", cluster.port(first));
    cluster.raftctl(&["member", "add", &again]).await.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[first]).await;
}

/// The documented commands work when they are pasted together, right after the new node was started. Until it is added,
/// the node reports on stderr that it waits.
#[test_support::test]
async fn a_new_node_is_added_and_promoted_without_pauses() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let fourth = cluster.launch_new_node();
    let address = format!("127.0.0.1:{}", cluster.port(fourth));
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    let promoted = cluster.raftctl(&["member", "promote", &fourth.to_string()]).await;
    promoted.expect(0, &[]);
    assert!(promoted.text().contains("quorum 3 of 4"), "{promoted:?}");

    let fifth = cluster.launch_new_node();
    let address = format!("127.0.0.1:{}", cluster.port(fifth));
    let expected = format!("raft-node: Node {fifth} belongs to no cluster and has no --peer");
    eventually("the report of the new node", async || {
        let stderr = cluster.node(fifth).process().stderr();
        let hints = ["raftctl demo", &format!("raftctl member add {address}")];
        let is_reported =
            |line: &String| line.starts_with(&expected) && hints.iter().all(|hint| line.contains(hint));
        stderr
            .iter()
            .any(is_reported)
            .then_some(())
            .ok_or(format!("{stderr:?}"))
    })
    .await;
}

/// A member that is removed while it is down learns this from the others, and is a new member after its next start.
#[test_support::test]
async fn a_member_removed_while_it_was_down_returns_as_a_new_member() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let leader = cluster.leader().await;
    let away = cluster.others(&[leader])[0];
    let before = cluster.status(away).await.expect("it runs").member_id;
    cluster.node(away).kill().await;
    cluster
        .raftctl(&["member", "remove", &away.to_string()])
        .await
        .expect(0, &[]);
    cluster.node(away).start();
    cluster
        .wait_until_unready(away, &["was removed from the cluster", "start it again"])
        .await;
    cluster.node(away).kill().await;
    cluster.node(away).start();
    cluster.wait_until_unready(away, &["does not list member"]).await;
    assert_ne!(cluster.status(away).await.expect("it runs").member_id, before);
    let aside = cluster
        .node(away)
        .directory()
        .join(format!("removed-{before:016x}"));
    assert!(aside.join("identity").is_file(), "nothing is deleted");
    let address = format!("127.0.0.1:{}", cluster.port(away));
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[away]).await;
}

/// A removed node that is the only node in its `--peer` flag finds no cluster when it starts again. It must not form a
/// second cluster.
#[test_support::test]
async fn a_removed_node_forms_no_second_cluster() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let second = cluster.start_new_node().await;
    let address = |node, cluster: &TestCluster| format!("127.0.0.1:{}", cluster.port(node));
    let add = ["member", "add", &address(second, &cluster)].map(str::to_owned);
    let add: Vec<&str> = add.iter().map(String::as_str).collect();
    cluster.raftctl(&add).await.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[second]).await;
    cluster.promote(second).await;
    cluster.raftctl(&["member", "remove", "1"]).await.expect(0, &[]);
    cluster
        .wait_until_unready(1, &["was removed from the cluster"])
        .await;
    for _ in 0..2 {
        cluster.node(1).terminate().await;
        cluster.node(1).start();
        cluster
            .wait_until_unready(1, &["it was removed from its cluster", "waits to be added"])
            .await;
    }
    let before = cluster.status(second).await.expect("it runs").cluster_id;
    let again = address(1, &cluster);
    cluster.raftctl(&["member", "add", &again]).await.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[1]).await;
    assert_eq!(cluster.status(1).await.expect("it runs").cluster_id, before);
}

/// Impossible changes are rejected in one line, with an exit code.
#[test_support::test]
async fn changes_that_would_lose_the_quorum_are_refused() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let dead = others[0].to_string();
    let alive = others[1].to_string();
    cluster
        .raftctl(&["member", "remove", "9"])
        .await
        .expect(1, &["node 9"]);
    cluster
        .raftctl(&["member", "replace", &dead])
        .await
        .expect(1, &["is still member"]);
    // A wrong address must not reduce the number of voters.
    let of_a_voter = cluster.address(others[1]).to_string();
    cluster
        .raftctl(&["member", "replace", &dead, &of_a_voter])
        .await
        .expect(1, &["is already a voter"]);
    cluster.node(others[0]).kill().await;
    eventually("the leader to miss it", async || {
        let rejected = cluster.raftctl(&["member", "remove", &alive, "--dry-run"]).await;
        if rejected.code == 3 {
            Ok(())
        } else {
            Err(rejected.text())
        }
    })
    .await;
    cluster
        .raftctl(&["member", "remove", &alive])
        .await
        .expect(3, &["1 of the 2 voters", "nothing was changed"]);
    cluster.raftctl(&["member", "remove", &dead]).await.expect(0, &[]);
    // A node that was down during its removal learns of it when it starts.
    cluster.node(others[0]).start();
    cluster
        .wait_until_unready(others[0], &["was removed from the cluster"])
        .await;
    cluster
        .submit(leader, "two of two")
        .await
        .expect("both are there");
}

/// Node numbers of all members, and whether they vote.
async fn members(cluster: &TestCluster) -> Vec<(u32, bool)> {
    let listed = cluster.raftctl(&["member", "list", "-o", "json"]).await;
    let listed: Value = serde_json::from_str(&listed.expect(0, &[]).text()).expect("-o json is JSON");
    let members = listed["members"].as_array().expect("a list of members");
    members
        .iter()
        .map(|member| {
            let node = member["node"].as_u64().and_then(|node| u32::try_from(node).ok());
            let role = member["role"].as_str().expect("a role");
            (node.expect("a node number"), role != "learner")
        })
        .collect()
}

#[test_support::test]
async fn changes_are_audited_without_access_rules() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let second = cluster.start_new_node().await;
    let address = cluster.address(second).to_string();
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    eventually("the audit line", async || {
        let lines = cluster.node(1).outputs().concat().join("\n");
        lines
            .contains("Audit: ChangeMembership from ")
            .then_some(())
            .ok_or(lines)
    })
    .await;
}
