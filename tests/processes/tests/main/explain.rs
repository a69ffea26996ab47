//! `raftctl explain` reports the causes of real failures.

use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig};
use processes::links::InjectedPacketLosses;
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::network::{self, LinuxNamespaceNetwork};
use processes::process::FinishedProcess;
use processes::volume::TestVolume;
use processes::wait::eventually;
use rustix::process::Signal;
use serde_json::Value;

use crate::{failing_snapshots, situations};

/// Runs `explain` until it reports exactly these problems. Returns what it says about them.
pub(crate) async fn explained(cluster: &TestCluster, arguments: &[&str], problems: &[&str]) -> Value {
    let arguments = [&["explain", "-o", "json"], arguments].concat();
    eventually(&format!("the problems {problems:?}"), async || {
        let response = cluster.raftctl(&arguments).await;
        let explanation = parse(&response);
        let findings = explanation["findings"].as_array().expect("a list");
        let found: Vec<&str> = findings
            .iter()
            .filter_map(|finding| finding["problem"].as_str())
            .collect();
        if found == problems {
            response.expect(i32::from(!problems.is_empty()), &[]);
            println!("{explanation}");
            Ok(explanation)
        } else {
            Err(explanation.to_string())
        }
    })
    .await
}

/// Checks that the explanation contains all these texts.
#[track_caller]
fn assert_mentions(explanation: &Value, texts: &[&str]) {
    for text in texts {
        assert!(explanation.to_string().contains(text), "{text}: {explanation}");
    }
}

fn parse(response: &FinishedProcess) -> Value {
    serde_json::from_str(&response.text()).expect("-o json is JSON")
}

#[test_support::test]
async fn explain_tells_paused_and_killed_members_apart() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    explained(&cluster, &[], &[]).await;
    let text = cluster.raftctl(&["explain"]).await.expect(0, &[]).text();
    assert!(text.starts_with("Nothing is wrong: node "), "{text}");

    let leader = cluster.leader().await;
    cluster.node(leader).process().signal(Signal::STOP);
    let paused = explained(&cluster, &["--timeout", "1s"], &["not-responding"]).await;
    assert_mentions(
        &paused,
        &[&format!("Node {leader} at {}", cluster.address(leader))],
    );
    cluster.node(leader).process().signal(Signal::CONT);
    explained(&cluster, &[], &[]).await;

    let down = cluster.others(&[leader]);
    for &node in &down {
        cluster.node(node).kill().await;
    }
    let lost = explained(&cluster, &[], &["no-majority", "not-running"]).await;
    assert!(lost.to_string().contains("only 1 of 3 voters answers"), "{lost}");
    cluster
        .raftctl(&["explain"])
        .await
        .expect(1, &["majority", "start 1 or more"]);

    for &node in &down {
        cluster.node(node).start();
    }
    explained(&cluster, &[], &[]).await;
}

#[test_support::test]
async fn explain_finds_operations_that_are_not_executed() {
    let directory = tempfile::tempdir().expect("a directory");
    let repaired = directory.path().join("repaired");
    // Operation 2 fails on node 2 until the file exists, and operation 4 fails permanently everywhere.
    let script = format!(
        "case $RAFTLOG_INDEX in 2) [ $RAFTLOG_NODE != 2 ] || [ -e '{}' ];; 4) exit 65;; esac || {{ echo no account >&2; exit 1; }}",
        repaired.display()
    );
    let command = serde_json::json!(["sh", "-c", script]).to_string();
    let mut options = TestClusterConfig::quick().of(3);
    let flags = [
        "--executor",
        "exec",
        "--exec-command",
        &command,
        "--retry-backoff",
        "50ms..100ms",
    ];
    options.replicator_flags.extend(flags.map(str::to_owned));
    options
        .replicator_flags
        .extend(["--on-failure", "skip"].map(str::to_owned));
    let mut cluster = TestCluster::start(options).await;
    cluster
        .raftctl(&["submit", "first", "second", "third"])
        .await
        .expect(0, &[]);

    let stuck = explained(&cluster, &["3"], &["executor-fails"]).await;
    assert!(stuck.to_string().contains("no account"), "{stuck}");
    let waiting = &stuck["operation"]["not_executed"];
    assert!(waiting.to_string().contains("no account"), "{stuck}");
    std::fs::write(&repaired, "").expect("the directory is writable");
    cluster.wait_until_executed(3).await;
    let executed = explained(&cluster, &["3"], &[]).await;
    assert_eq!(executed["operation"]["state"], "executed", "{executed}");
    cluster
        .raftctl(&["explain", "4"])
        .await
        .expect(1, &["has not been appended"]);

    cluster.replicator(2).kill().await;
    let without = explained(&cluster, &["3"], &["replicator-disconnected"]).await;
    assert_eq!(
        without["findings"][0]["nodes"],
        serde_json::json!([2]),
        "{without}"
    );
    assert_eq!(without["operation"]["state"], "partly-executed", "{without}");
    cluster.replicator(2).start();
    explained(&cluster, &[], &[]).await;

    cluster.raftctl(&["submit", "fourth"]).await.expect(0, &[]);
    let letters = cluster.replicator(1).directory().display().to_string();
    let arguments = ["4", "--dead-letters", &letters];
    let skipped = explained(&cluster, &arguments, &["skipped", "skipped", "skipped"]).await;
    assert_eq!(skipped["operation"]["state"], "skipped", "{skipped}");
}

#[test_support::test]
async fn explain_names_full_disks() {
    let volume = TestVolume::mount(64);
    let cluster = situations::on_volume(&volume, 3).await;
    volume.fill(0);
    situations::write_until_disk_is_full(&cluster).await;
    let full = explained(&cluster, &[], &["disk-full"]).await;
    assert!(full.to_string().contains("writes continue"), "{full}");
    volume.free_space();
    explained(&cluster, &[], &[]).await;
}

#[test_support::test]
async fn explain_recognizes_wrong_addresses() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let node = cluster.address(1).to_string();
    let unused = cluster.spare_port(0);
    let explain = async |endpoints: String| {
        let binary = processes::binaries::path("raftctl");
        processes::process::run(binary, &["explain", "--endpoints", &endpoints], &[]).await
    };
    explain(node.clone()).await.expect(0, &[]);
    let nowhere = explain(format!("127.0.0.1:{unused}")).await;
    nowhere.expect(1, &["No node answers", "--endpoints"]);
    let partly = explain(format!("{node},127.0.0.1:{unused}")).await;
    partly.expect(1, &["nothing listens there", "--endpoints"]);
    let twice = explain(format!("{node},localhost:{}", cluster.port(1)))
        .await
        .text();
    assert!(twice.contains("node 1 is ready"), "{twice}");
    let replicator = cluster.replicator_address(1).to_string();
    explain(replicator).await.expect(1, &["No node answers"]);
}

#[test_support::test]
async fn explain_follows_a_cluster_from_its_first_start_through_changes_of_members() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(3)).await;
    cluster.node(1).start();
    assert_mentions(
        &explained(&cluster, &[], &["not-formed"]).await,
        &["start all nodes"],
    );
    cluster.start_all();
    explained(&cluster, &[], &[]).await;

    cluster.node(3).kill().await;
    assert_mentions(
        &explained(&cluster, &[], &["not-running"]).await,
        &["Node 3 at", "no other voter may fail"],
    );
    cluster.node(3).delete_directory();
    cluster.node(3).start();
    assert_mentions(
        &explained(&cluster, &[], &["data-lost"]).await,
        &["raftctl member replace 3"],
    );
    cluster.raftctl(&["member", "replace", "3"]).await.expect(0, &[]);
    explained(&cluster, &[], &[]).await;

    let new = cluster.start_new_node().await;
    let address = cluster.address(new).to_string();
    assert_mentions(
        &explained(&cluster, &[], &["not-added"]).await,
        &[&format!("raftctl member add {address}")],
    );
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    explained(&cluster, &[], &[]).await;
    check_second_process_with_the_id_of_a_learner(&mut cluster, new).await;
    cluster.node(new).kill().await;
    assert_mentions(
        &explained(&cluster, &[], &["not-running"]).await,
        &["Node 4 at", "3 of 3 voters"],
    );
    cluster.node(new).start();
    explained(&cluster, &[], &[]).await;
    cluster.raftctl(&["member", "remove", "4"]).await.expect(0, &[]);
    assert_mentions(&explained(&cluster, &[], &["removed"]).await, &["stop node 4"]);
}

async fn check_second_process_with_the_id_of_a_learner(cluster: &mut TestCluster, learner: u32) {
    let [address, http] = [0, 1].map(|number| format!("127.0.0.1:{}", cluster.spare_port(number)));
    let directory = cluster.directory().join("second");
    let arguments = [
        "--id",
        &learner.to_string(),
        "--listen",
        &address,
        "--http-listen",
        &http,
    ];
    let mut second = RestartableProcess::new(
        "second".to_owned(),
        "raft-node",
        directory,
        arguments.map(str::to_owned).to_vec(),
    );
    second.start();
    cluster
        .raftctl(&["member", "add", &address])
        .await
        .expect(1, &["which runs at", "another --id"]);
    let endpoints = format!("{},{address}", cluster.address(1));
    let arguments = ["explain", "-o", "raw", "--endpoints", &endpoints];
    let response = processes::process::run(processes::binaries::path("raftctl"), &arguments, &[]).await;
    assert_eq!(response.text(), "duplicate-id\n");
    second.kill().await;
}

#[test_support::test]
async fn explain_notices_addresses_of_different_clusters() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(2)).await;
    for node in cluster.numbers() {
        let own = format!("{node}={}", cluster.address(node));
        cluster
            .node(node)
            .change_arguments(|flag| if flag.starts_with("1=") { &own } else { flag }.to_owned());
    }
    cluster.start_all();
    explained(&cluster, &[], &["different-clusters"]).await;
}

#[test_support::test]
async fn explain_says_that_a_write_waits_for_a_stalled_disk() {
    let volume = TestVolume::mount_disk(256);
    let cluster = situations::on_volume(&volume, 1).await;
    let frozen = volume.freeze();
    tokio::spawn(processes::api::submit(cluster.address(1), "waits"));
    cluster
        .wait_for(1, "the operation to be appended", |status| status.last_index == 1)
        .await;
    assert_mentions(
        &explained(&cluster, &["1"], &["disk-stalled"]).await,
        &["appended, and not committed: 0 of 1"],
    );
    drop(frozen);
    explained(&cluster, &[], &[]).await;
}

#[test_support::test]
async fn explain_names_failing_snapshots_and_a_full_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let (cluster, _) = failing_snapshots::start(directory.path()).await;
    for _ in 0..10 {
        cluster
            .submit(1, vec![b'x'; 512 << 10])
            .await
            .expect("the log has room");
    }
    assert_mentions(&explained(&cluster, &[], &["snapshots-fail"]).await, &["no room"]);
    failing_snapshots::fill_log(&cluster).await;
    assert_mentions(
        &explained(&cluster, &[], &["log-full"]).await,
        &["no room", "BACKPRESSURE"],
    );
}

#[test_support::test]
async fn explain_names_a_missing_state_machine() {
    let mut options = TestClusterConfig::quick().of(1);
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    let cluster = TestCluster::start(options).await;
    cluster
        .submit(1, "waits")
        .await
        .expect("commits need no executor");
    assert_mentions(
        &explained(&cluster, &["1"], &["executor-away"]).await,
        &["no replicator has executed it", "state machine"],
    );
    machines.start_all();
    explained(&cluster, &[], &[]).await;
}

#[test_support::test]
async fn explain_names_an_executor_that_has_stopped() {
    let mut options = TestClusterConfig::quick().of(1);
    let flags = [
        "--executor",
        "exec",
        "--attempts-max",
        "1",
        "--exec-command",
        r#"["false"]"#,
    ];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let cluster = TestCluster::start(options).await;
    cluster
        .submit(1, "poison")
        .await
        .expect("commits need no executor");
    assert_mentions(
        &explained(&cluster, &[], &["executor-stopped"]).await,
        &["at operation 1", "restart"],
    );
}

#[test_support::test]
async fn explain_names_a_slow_executor() {
    let cluster = situations::with_backlog(1, 900).await;
    assert_mentions(
        &explained(&cluster, &["900"], &["execution-lags"]).await,
        &["to execute before it", "work for about"],
    );
    cluster
        .raftctl(&["health"])
        .await
        .expect(1, &["degraded", "slower"]);
    cluster.raftctl(&["health", "--available"]).await.expect(0, &[]);
}

#[test_support::test]
async fn explain_names_mistakes_with_tls_and_access_rules() {
    let directory = tempfile::tempdir().expect("a directory");
    let (options, certificates) = situations::secured(directory.path(), "{peers: require, clients: require}");
    let cluster = TestCluster::start(options).await;
    let [right, wrong] =
        ["peer-ca.crt", "client-ca.crt"].map(|name| certificates.path(name).display().to_string());
    assert_mentions(&explained(&cluster, &[], &["tls"]).await, &["--cacert"]);
    explained(&cluster, &["--cacert", &wrong], &["tls"]).await;
    explained(&cluster, &["--cacert", &right], &[]).await;
    certificates.write("access.yaml", "rules: [");
    assert_mentions(
        &explained(&cluster, &["--cacert", &right], &["security-files"]).await,
        &["access.yaml"],
    );
}

#[test_support::test]
fn explain_names_partitions() {
    // Builds the binaries before this thread leaves the host's network.
    processes::binaries::path("raft-node");
    let mut network = LinuxNamespaceNetwork::make(3, 16);
    network::runtime().block_on(async {
        let mut cluster = TestCluster::prepare(TestClusterConfig {
            hosts: network.hosts(),
            ..TestClusterConfig::quick().of(3)
        })
        .await;
        network
            .relay(&[1, 2, 3].map(|node| (node, cluster.port(node))))
            .await;
        cluster.start_all();
        cluster.wait_until_ready().await;
        let mut losses = InjectedPacketLosses::default();
        let mut cut = |a, b| {
            losses.lose((a, b), 100);
            losses.lose((b, a), 100);
            network.set_losses(&losses);
        };
        cut(1, 3);
        cut(2, 3);
        assert_mentions(
            &explained(&cluster, &[], &["without-leader", "disconnected"]).await,
            &["cannot reach node 3", "2 of 3 voters"],
        );
        cut(1, 2);
        assert_mentions(
            &explained(&cluster, &[], &["no-leader-disconnected"]).await,
            &["cannot reach each other"],
        );
        network.set_losses(&InjectedPacketLosses::default());
        explained(&cluster, &[], &[]).await;
    });
}
