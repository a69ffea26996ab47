//! Outputs of state machines, with the seat reservations: `hold SEAT CUSTOMER 0` expires at once.

use std::path::PathBuf;

use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig};
use processes::wait::eventually;
use processes::{api, binaries, events, http, process};
use raftlog_proto::v1::ReadRequest;
use tempfile::TempDir;

/// Subject and data of the outputs that a replicator has from an operation on.
pub(crate) async fn read(cluster: &TestCluster, node: u32, from_index: u64) -> Result<Vec<String>, String> {
    let request = ReadRequest {
        from_index,
        ..ReadRequest::default()
    };
    let mut log = api::operation_log(cluster.replicator_address(node));
    let (operations, _) = events::read(&mut log, request)
        .await
        .map_err(|it| it.to_string())?;
    let outputs = operations.iter().filter(|it| it.submitter == "state-machine");
    let texts = outputs.map(|it| format!("{} {}", it.subject, String::from_utf8_lossy(&it.data)));
    Ok(texts.collect())
}

/// Waits for as many outputs as are expected, and compares them.
pub(crate) async fn expect(cluster: &TestCluster, node: u32, from_index: u64, expected: &[&str]) {
    let found = eventually("the outputs", async || {
        let found = read(cluster, node, from_index).await?;
        if found.len() < expected.len() {
            return Err(format!("{found:?}"));
        }
        Ok(found)
    })
    .await;
    assert_eq!(found, expected);
}

struct StateMachineOutputFixture {
    cluster: TestCluster,
    machines: Vec<RestartableProcess>,
    directory: TempDir,
}

impl StateMachineOutputFixture {
    async fn start(nodes: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("unix://{}/{{node}}", directory.path().display());
        let mut options = TestClusterConfig::quick().of(nodes);
        let flags = ["--executor", "state-machine", "--state-machine", &url];
        options.replicator_flags.extend(flags.map(str::to_owned));
        let mut members = Self {
            cluster: TestCluster::start(options).await,
            machines: Vec::new(),
            directory,
        };
        members.run("seats").await;
        for node in 1..=nodes {
            members
                .expect_metrics(node, &["raftlog_node_feature_level 7"])
                .await;
        }
        members
    }

    /// Replaces all state machines by new processes of this binary.
    async fn run(&mut self, binary: &'static str) {
        self.kill_machines().await;
        let directory = self.directory.path().display();
        for node in self.cluster.numbers() {
            let launcher = vec![
                "env".to_owned(),
                format!("STATE_MACHINE_LISTEN=unix://{directory}/{node}"),
                format!("STATE_MACHINE_DATA_DIR={directory}/data{node}"),
            ];
            let binary = binaries::path(binary).to_owned();
            let mut machine =
                RestartableProcess::launched(format!("machine{node}"), launcher, binary, PathBuf::new());
            machine.start();
            self.machines.push(machine);
        }
    }

    async fn kill_machines(&mut self) {
        for mut machine in std::mem::take(&mut self.machines) {
            machine.kill().await;
        }
    }

    /// Commits a reservation for ada that expires at once.
    async fn hold(&self, seat: &str) {
        let operation = format!("hold {seat} ada 0");
        self.cluster.raftctl(&["submit", &operation]).await.expect(0, &[]);
    }

    async fn expect_metrics(&self, node: u32, lines: &[&str]) {
        eventually(&format!("the metrics {lines:?}"), async || {
            let metrics = http::get(self.cluster.http_port(node), "/metrics").await?.body;
            let has_all = lines
                .iter()
                .all(|&line| metrics.lines().any(|found| found == line));
            has_all.then_some(()).ok_or(metrics)
        })
        .await;
    }

    /// Replaces the data of the only member by what this command of raftctl restores.
    async fn restore(&mut self, command: &[&str]) {
        self.kill_machines().await;
        self.cluster.kill_all().await;
        self.cluster.node(1).delete_directory();
        self.cluster.replicator(1).delete_directory();
        let directory = format!("--data-dir={}", self.cluster.node(1).directory().display());
        let arguments = [command, &[directory.as_str(), "--id=1", "--yes"]].concat();
        self.cluster.raftctl(&arguments).await.expect(0, &[]);
        self.run("seats").await;
        self.cluster.start_all();
        self.cluster.wait_until_ready().await;
    }
}

#[test_support::test]
async fn each_expiry_is_appended_once_and_mailed_through_kills_of_leaders_and_state_machines() {
    let mut members = StateMachineOutputFixture::start(3).await;
    for seat in ["A", "B"] {
        members.hold(&format!("{seat}1")).await;
        let leader = members.cluster.leader().await;
        members.cluster.node(leader).kill().await;
        members.cluster.node(leader).start();
        members.cluster.wait_until_ready().await;
        members.hold(&format!("{seat}2")).await;
        // They emit everything again while they rebuild their state.
        members.run("seats").await;
    }
    let expected = ["A1", "A2", "B1", "B2"].map(|seat| format!("expired/{seat} ada"));
    for node in 1..=3 {
        expect(
            &members.cluster,
            node,
            1,
            &expected.each_ref().map(String::as_str),
        )
        .await;
        let metrics = ["raftlog_node_outputs_appended 4", "raftlog_node_outputs_queued 0"];
        members.expect_metrics(node, &metrics).await;
    }

    // A client's operation with such a subject is no output, and causes no mail.
    let cluster = &members.cluster;
    let forged = cluster
        .raftctl(&["submit", "--subject", "expired/C1", "eve"])
        .await;
    forged.expect(0, &[]);
    members.hold("C1").await;
    let script = binaries::workspace().join("sdk/examples/seats/send-mail");
    let file = members.directory.path().join("mails");
    let deliver = ["deliver", "mailer", "--prefix=expired/", "--start=first", "--"];
    let command = [script.to_str().unwrap(), "tee", "-a", file.to_str().unwrap()];
    let mut mailer = cluster.start_raftctl("mailer", &[&deliver[..], &command[..]].concat());
    let mails = eventually("a mail for each seat", async || {
        let mails = std::fs::read_to_string(&file).unwrap_or_default();
        let seats = ["A1", "A2", "B1", "B2", "C1"];
        let has_all = seats
            .iter()
            .all(|seat| mails.contains(&format!("Seat {seat} is free")));
        if has_all { Ok(mails) } else { Err(mails) }
    })
    .await;
    mailer.kill().await;
    assert!(
        mails.contains("To: ada@") && !mails.contains("To: eve@"),
        "{mails}"
    );
}

#[test_support::test]
async fn numbers_continue_after_a_restore_a_recovery_and_a_backup_and_version_2_gets_no_output() {
    let mut members = StateMachineOutputFixture::start(1).await;
    // Each reservation takes three indexes: the hold, a tick, and the output.
    members.hold("A").await;
    expect(&members.cluster, 1, 1, &["expired/A ada"]).await;

    members.run("key-value").await;
    eventually("the failure at the output", async || {
        let status = members.cluster.status(1).await.map_err(|it| it.to_string())?;
        let executed = api::executed_index(&status);
        let failure = status
            .replicator
            .and_then(|replicator| replicator.executor?.failure);
        match failure {
            Some(it) if (executed, it.index) == (2, 3) && it.message.contains("needs version 3") => Ok(()),
            other => Err(format!("{other:?} after operation {executed}")),
        }
    })
    .await;
    members.run("seats").await;
    members.cluster.wait_until_executed(3).await;

    let url = format!("--to=file://{}/archive", members.directory.path().display());
    let archive = ["archive", &url, "--once"];
    members.cluster.raftctl(&archive).await.expect(0, &[]);
    members.hold("B").await;
    expect(&members.cluster, 1, 4, &["expired/B ada"]).await;
    members.cluster.raftctl(&archive).await.expect(0, &[]);
    // At that operation, the second output was in the queue.
    members.restore(&["archive", &url, "restore", "--at=5"]).await;
    expect(&members.cluster, 1, 4, &["expired/B ada"]).await;

    members.cluster.node(1).kill().await;
    let directory = format!("--data-dir={}", members.cluster.node(1).directory().display());
    let recover = ["recover", &directory, "--as-single-voter", "--yes"];
    let recovered = process::run(binaries::path("raft-node"), &recover, &[]).await;
    recovered.expect(0, &[]);
    members.cluster.node(1).start();
    members.cluster.wait_until_ready().await;
    members.hold("C").await;
    expect(&members.cluster, 1, 4, &["expired/B ada", "expired/C ada"]).await;

    members.cluster.wait_until_executed(9).await;
    let file = members.directory.path().join("backup").display().to_string();
    let saved = members
        .cluster
        .raftctl(&["snapshot", "save", "--state-only", &file])
        .await;
    saved.expect(0, &[]);
    members.restore(&["snapshot", "restore", &file]).await;
    members.hold("D").await;
    expect(&members.cluster, 1, 10, &["expired/D ada"]).await;
    members
        .expect_metrics(1, &["raftlog_node_outputs_appended 4"])
        .await;
}
