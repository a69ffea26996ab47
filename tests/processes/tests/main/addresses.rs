//! Nodes whose addresses change, and names that cannot be resolved.

use processes::binaries;
use processes::cluster::{LinuxNamespaceHost, TestCluster, TestClusterConfig};
use processes::process;
use processes::wait::eventually;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use test_support::requirements;

/// Waits until these nodes list each other at their current ports, and clients find them there, too.
async fn wait_until_listed(cluster: &TestCluster, nodes: &[u32]) {
    eventually("the configuration to list the new addresses", async || {
        for &node in nodes {
            let status = cluster.status(node).await.map_err(|error| error.to_string())?;
            let configuration = status.configuration.ok_or("no configuration")?;
            for member in configuration.members {
                let address = format!("127.0.0.1:{}", cluster.port(member.node));
                if (&member.peer_address, &member.client_address) != (&address, &address) {
                    return Err(format!("node {node} lists {member:?}"));
                }
            }
        }
        Ok(())
    })
    .await;
}

/// All nodes move with their data at the same time, then one of them alone. At last one of them recovers without the others, at yet another
/// address.
#[test_support::test]
async fn nodes_keep_their_data_when_their_addresses_change() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    cluster.submit(1, "before").await.expect("a leader");
    cluster.kill_all().await;
    cluster.move_to_new_ports();
    cluster.start_all();
    cluster.wait_until_ready().await;
    wait_until_listed(&cluster, &[1, 2, 3]).await;
    let committed = cluster.submit(2, "after the move").await.expect("a leader");
    assert_eq!(committed.index, 2);

    // The flags of the others still name the port that node 3 leaves.
    cluster.node(3).kill().await;
    let address = format!("127.0.0.1:{}", cluster.spare_port(0));
    let before = format!("127.0.0.1:{}", cluster.port(3));
    cluster
        .node(3)
        .change_arguments(|flag| flag.replace(&before, &address));
    cluster.node(3).start();
    eventually("the others to list node 3 at its new address", async || {
        let status = cluster.status(1).await.map_err(|error| error.to_string())?;
        let members = status.configuration.unwrap_or_default().members;
        let listed = members.iter().find(|member| member.node == 3);
        match listed {
            Some(member) if member.peer_address == address => Ok(()),
            listed => Err(format!("{listed:?}")),
        }
    })
    .await;

    cluster.kill_all().await;
    let directory = cluster.node(1).directory().display().to_string();
    recover(&directory).await;
    cluster.move_to_new_ports();
    cluster.replicator(1).start();
    cluster.node(1).start();
    cluster.wait_until_nodes_are_ready(&[1]).await;
    wait_until_listed(&cluster, &[1]).await;
    let committed = cluster.submit(1, "alone").await.expect("a majority of one");
    assert_eq!(committed.index, 3);
}

async fn recover(directory: &str) {
    let flags = ["recover", "--data-dir", directory, "--as-single-voter", "--yes"];
    process::run(binaries::path("raft-node"), &flags, b"")
        .await
        .expect(0, &[]);
}

async fn expect_rejection(cluster: &mut TestCluster, why: &str) {
    cluster.node(1).start();
    let process = cluster.node(1).process();
    assert_eq!(process.wait().await.code(), Some(1));
    let error = process.stderr().concat();
    assert!(error.contains(why), "{error}");
}

#[test_support::test]
async fn a_copy_that_has_met_its_original_runs_only_under_a_new_id() {
    let mut original = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    original.submit(1, "before").await.expect("a leader");
    let id = original.status(1).await.expect("a status").cluster_id;
    original.node(1).kill().await;
    let mut copy = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let from = original.node(1).directory().display().to_string();
    let to = copy.node(1).directory().display().to_string();
    process::run(Path::new("cp"), &["-rT", &from, &to], b"")
        .await
        .expect(0, &[]);
    original.node(1).start();
    original.wait_until_ready().await;

    expect_rejection(&mut copy, "is a copy").await;
    original.kill_all().await;
    expect_rejection(&mut copy, "is a copy").await;

    recover(&to).await;
    copy.start_all();
    copy.wait_until_ready().await;
    assert_ne!(copy.status(1).await.expect("a status").cluster_id, id);
    assert_eq!(copy.submit(1, "after").await.expect("a leader").index, 2);
}

#[test_support::test]
async fn data_of_a_pod_run_in_another_namespace_only_after_a_recovery() {
    let advertise = ["--insecure", "--advertise", "demo-0.demo-peers.shop.svc:5001"];
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1).with_node_flags(&advertise)).await;
    cluster.submit(1, "before").await.expect("a leader");
    cluster.node(1).kill().await;
    cluster
        .node(1)
        .change_arguments(|flag| flag.replace(".shop.", ".drill."));
    expect_rejection(&mut cluster, "a copy of RaftCluster shop/demo").await;

    recover(&cluster.node(1).directory().display().to_string()).await;
    cluster.node(1).start();
    eventually("the new home in the configuration", async || {
        let status = cluster.status(1).await.map_err(|error| error.to_string())?;
        let members = status.configuration.unwrap_or_default().members;
        let has_moved = members
            .iter()
            .any(|member| member.client_address.contains(".drill."));
        has_moved.then_some(()).ok_or(format!("{members:?}"))
    })
    .await;
    cluster.wait_until_ready().await;
    assert_eq!(cluster.submit(1, "after").await.expect("a leader").index, 2);
    cluster.node(1).kill().await;
    cluster
        .node(1)
        .change_arguments(|flag| flag.replace(".drill.", ".third."));
    expect_rejection(&mut cluster, "a copy of RaftCluster drill/demo").await;
}

/// The nodes know each other by name. Their addresses stay the same, but the leader dies while no name can be resolved.
#[test_support::test]
async fn a_leader_is_elected_while_names_cannot_be_resolved() {
    requirements::root("create mount namespaces");
    requirements::binary("unshare");
    requirements::binary("mount");
    let directory = tempfile::tempdir().expect("cannot make a temporary directory");
    let hosts = directory.path().join("hosts");
    let sources = directory.path().join("nsswitch.conf");
    fs::write(&hosts, "127.0.0.1 raft-1 raft-2 raft-3\n").expect("a file can be written");
    fs::write(&sources, "hosts: files\n").expect("a file can be written");
    let script = format!(
        r#"mount --bind {} /etc/hosts && mount --bind {} /etc/nsswitch.conf && exec "$@""#,
        hosts.display(),
        sources.display()
    );
    let launcher = ["unshare", "--mount", "sh", "-c", &script, "sh"];
    let host = LinuxNamespaceHost {
        address: Ipv4Addr::LOCALHOST,
        peer_address: Ipv4Addr::LOCALHOST,
        launcher: launcher.map(str::to_owned).to_vec(),
    };
    let mut options = TestClusterConfig::quick().of(3);
    options.hosts = (1..=3).map(|node| (node, host.clone())).collect();
    let mut cluster = TestCluster::prepare(options).await;
    for node in 1..=3 {
        cluster.node(node).change_arguments(|flag| {
            (1..=3).fold(flag.to_owned(), |flag, peer| {
                flag.replace(&format!("{peer}=127.0.0.1:"), &format!("{peer}=raft-{peer}:"))
            })
        });
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    fs::write(&hosts, "").expect("a file can be written");
    cluster.node(leader).kill().await;
    let successor = cluster.leader_among(&others).await.node;
    cluster.submit(others[0], "without DNS").await.expect("a leader");
    eventually("the new leader to report the names", async || {
        let response = cluster.readiness(successor).await?;
        let is_reported = response.status == 200 && response.body.contains("cannot be resolved");
        is_reported.then_some(()).ok_or(response.body)
    })
    .await;
}
