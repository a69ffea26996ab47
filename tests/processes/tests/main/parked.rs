//! Where parked operations live: what clients learn of them, and what happens to them in failovers, restarts, full logs and restores.

use std::path::Path;

use processes::address::ServiceAddress;
use processes::browser::HeadlessBrowser;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use processes::{api, binaries, process};
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::control_execution_request::Command;
use raftlog_proto::v1::{self, WaitFor};
use raftlog_proto::{error, reason};
use tonic::Status;

use crate::console;
use crate::http_api::client::metric;

/// Options for a command that rejects the operation `bad`, fails for a while if the file `down-SELF` exists, and otherwise adds the index
/// to the file `executed-SELF`.
pub(crate) fn options(nodes: u32, directory: &Path, execute_on: &str) -> TestClusterConfig {
    let script = format!(
        r#"cd {}; it=$(head -c 4); cat >/dev/null; [ "$it" != bad ] || exit 65; [ ! -e down-SELF ] || exit 1; echo $RAFTLOG_INDEX >>executed-SELF"#,
        directory.display()
    );
    let command = serde_json::json!(["sh", "-c", script]).to_string();
    let mut options = TestClusterConfig::quick().of(nodes);
    let flags = format!(
        "--executor exec --on-failure park --retry-backoff 10ms..100ms --execute-on {execute_on} --exec-command"
    );
    options
        .replicator_flags
        .extend(flags.split(' ').map(str::to_owned).chain([command]));
    options
}

/// Appends an operation once, and returns why it is not executed, if it is not.
async fn cause(cluster: &TestCluster, node: u32, operation: (&str, &'static str)) -> Option<String> {
    cause_at(cluster.address(node), operation).await
}

async fn cause_at(address: ServiceAddress, (subject, data): (&str, &'static str)) -> Option<String> {
    let request = v1::AppendRequest {
        submissions: vec![v1::AppendSubmission {
            operations: vec![v1::NewOperation {
                data: data.into(),
                subject: subject.to_owned(),
                ..Default::default()
            }],
            idempotency_key: format!("{subject}/{data}"),
            ..Default::default()
        }],
        wait_for: WaitFor::Executed.into(),
        ..Default::default()
    };
    eventually("a final answer", async || {
        let response = api::call(api::operations(address).append(request.clone())).await;
        let outcome = response.map_err(|status| status.to_string())?.outcomes.remove(0);
        match (outcome.error_reason.as_str(), outcome.error_metadata.get("cause")) {
            ("", _) => Ok(None),
            (reason::NOT_EXECUTED, Some(cause)) if outcome.first_index > 0 => Ok(Some(cause.clone())),
            _ => Err(format!("{outcome:?}")),
        }
    })
    .await
}

async fn list(
    cluster: &TestCluster,
    at: u32,
    request: v1::ListParkedRequest,
) -> Result<(Vec<u64>, bool), Status> {
    let page = api::call(ClusterClient::new(api::channel(cluster.address(at))).list_parked(request)).await?;
    Ok((page.operations.iter().map(|it| it.index).collect(), page.more))
}

async fn wait_until_held(cluster: &TestCluster, node: u32, indexes: &[u64]) {
    eventually(&format!("replicator {node} to hold {indexes:?}"), async || {
        let request = v1::ListParkedRequest {
            node,
            ..Default::default()
        };
        let (held, _) = list(cluster, node, request)
            .await
            .map_err(|status| status.to_string())?;
        (held == indexes).then_some(()).ok_or(format!("{held:?}"))
    })
    .await;
}

async fn drop_parked(cluster: &TestCluster, at: u32, node: u32, index: u64) -> Result<u64, Status> {
    let command = Some(Command::Drop(v1::ParkedSelection {
        indexes: vec![index],
        ..Default::default()
    }));
    let mut client = ClusterClient::new(api::channel(cluster.address(at)));
    let response = api::call(client.control_execution(v1::ControlExecutionRequest { node, command })).await?;
    Ok(response.operations)
}

#[test_support::test]
async fn causes_and_drops_survive_a_failover() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::start(options(3, directory.path(), "leader")).await;
    let operations = [("a", "bad"), ("a", "good"), ("b", "bad"), ("c", "good")];
    for (operation, expected) in
        operations
            .into_iter()
            .zip([Some("parked"), Some("parked"), Some("parked"), None])
    {
        assert_eq!(
            cause(&cluster, 1, operation).await.as_deref(),
            expected,
            "{operation:?}"
        );
    }
    for node in cluster.numbers() {
        wait_until_held(&cluster, node, &[1, 2, 3]).await;
    }
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let page = |after_index| v1::ListParkedRequest {
        after_index,
        limit: 2,
        ..Default::default()
    };
    assert_eq!(
        list(&cluster, follower, page(0)).await.unwrap(),
        (vec![1, 2], true)
    );
    assert_eq!(list(&cluster, follower, page(2)).await.unwrap(), (vec![3], false));

    // The response means that the drop is committed.
    assert_eq!(drop_parked(&cluster, follower, 0, 3).await.unwrap(), 1);
    cluster.node(leader).kill().await;
    cluster.replicator(leader).kill().await;
    for (operation, expected) in
        operations
            .into_iter()
            .zip([Some("parked"), Some("parked"), Some("dropped"), None])
    {
        assert_eq!(
            cause(&cluster, follower, operation).await.as_deref(),
            expected,
            "{operation:?}"
        );
    }

    // A stream acknowledges the operations before the parked operation.
    let request = v1::SubmitStreamRequest {
        header: Some(v1::SubmitStreamHeader {
            wait_for: WaitFor::Executed.into(),
            ..Default::default()
        }),
        operations: ["good", "bad", "good"].map(Into::into).to_vec(),
        acknowledged_through: 0,
    };
    let mut client = api::operations(cluster.address(follower));
    let mut responses = client
        .submit_stream(tokio_stream::once(request))
        .await
        .unwrap()
        .into_inner();
    let mut executed = 0;
    let status = loop {
        match responses.message().await {
            Ok(response) => {
                executed += response
                    .expect("the stream fails")
                    .runs
                    .iter()
                    .map(|run| run.count)
                    .sum::<u64>();
            }
            Err(status) => break status,
        }
    };
    assert_eq!(
        (executed, error::cause_of(&status).as_deref()),
        (1, Some("parked")),
        "{status}"
    );
}

#[test_support::test]
async fn a_replicator_with_parked_operations_needs_its_flags() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::start(options(1, directory.path(), "every-node")).await;
    assert_eq!(cause(&cluster, 1, ("a", "bad")).await.as_deref(), Some("parked"));
    cluster.replicator(1).terminate().await;
    let change = |cluster: &mut TestCluster, from: &str, to: &str| {
        let replace = |argument: &str| if argument == from { to } else { argument }.to_owned();
        cluster.replicator(1).change_arguments(replace);
    };
    for (right, wrong) in [("park", "stop"), ("every-node", "leader")] {
        change(&mut cluster, right, wrong);
        cluster.replicator(1).start();
        assert!(!cluster.replicator(1).process().wait().await.success());
        let process = cluster.replicator(1).process();
        let output = [process.stdout(), process.stderr()].concat().join("\n");
        assert!(
            output.contains("--on-failure park and --execute-on every-node"),
            "{output}"
        );
        change(&mut cluster, wrong, right);
    }
    cluster.replicator(1).start();
    wait_until_held(&cluster, 1, &[1]).await;
    drop_parked(&cluster, 1, 0, 1).await.unwrap();
    cluster.replicator(1).kill().await;
    change(&mut cluster, "park", "stop");
    cluster.replicator(1).start();
    assert_eq!(cause(&cluster, 1, ("a", "bad")).await.as_deref(), Some("dropped"));
}

/// Starts three members that have parked operation 1. The executor of node 3 fails for all later ones.
async fn start_with_failing_member(options: TestClusterConfig, directory: &Path) -> TestCluster {
    let mut cluster =
        TestCluster::prepare(options.with_node_flags(&["--snapshot-every-bytes", "4MiB"])).await;
    cluster
        .replicator(3)
        .change_arguments(|argument| argument.replace("SELF", "3"));
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(cause(&cluster, 1, ("a", "bad")).await.as_deref(), Some("parked"));
    wait_until_held(&cluster, 3, &[1]).await;
    std::fs::write(directory.join("down-3"), "").unwrap();
    cluster
}

/// Its replicator copies the operations that a snapshot of the leader covers.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn with_every_node_a_failing_member_gets_a_snapshot_and_skips_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let options = options(3, directory.path(), "every-node");
    let cluster = start_with_failing_member(options, directory.path()).await;
    eventually("node 3 to get a snapshot", async || {
        let submitted = cluster.submit(1, "x".repeat(1 << 20)).await;
        let snapshot_index = cluster.status(3).await.map_or(0, |status| status.snapshot_index);
        (snapshot_index > 1).then_some(()).ok_or(format!("{submitted:?}"))
    })
    .await;
    wait_until_held(&cluster, 3, &[1]).await;
    assert_failing_member_catches_up(&cluster, directory.path()).await;
}

#[test_support::test]
async fn with_every_node_and_a_cap_a_failing_member_fills_the_log_instead_of_skipping() {
    let directory = tempfile::tempdir().unwrap();
    let options = options(3, directory.path(), "every-node").with_cap();
    let cluster = start_with_failing_member(options, directory.path()).await;
    let data = "x".repeat(1 << 20);
    eventually("node 3 to make the leader refuse", async || {
        let leader = cluster.leader().await;
        let is_full = cluster.status(3).await.is_ok_and(|status| status.log_full);
        match cluster.submit(leader, data.clone()).await {
            Err(status)
                if is_full
                    && leader != 3
                    && error::reason_of(&status).as_deref() == Some(reason::BACKPRESSURE) =>
            {
                Ok(())
            }
            other => Err(format!("{:?}", other.map(|response| response.index))),
        }
    })
    .await;
    assert_eq!(drop_parked(&cluster, 1, 3, 1).await.unwrap(), 1);
    wait_until_held(&cluster, 2, &[1]).await;
    assert_failing_member_catches_up(&cluster, directory.path()).await;
}

async fn assert_failing_member_catches_up(cluster: &TestCluster, directory: &Path) {
    std::fs::remove_file(directory.join("down-3")).unwrap();
    let last = eventually("room in the log", async || {
        cluster
            .submit(1, "good")
            .await
            .map_err(|status| status.to_string())
    })
    .await
    .index;
    cluster.wait_until_executed(last).await;
    let executed = std::fs::read_to_string(directory.join("executed-3")).unwrap();
    assert!(
        executed
            .lines()
            .map(|line| line.parse::<u64>().unwrap())
            .eq(2..=last),
        "{executed}"
    );
}

#[test_support::test]
async fn a_restore_from_an_archive_starts_without_parked_operations() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::start(options(1, directory.path(), "leader")).await;
    assert_eq!(cause(&cluster, 1, ("a", "bad")).await.as_deref(), Some("parked"));
    let url = format!("file://{}/archive", directory.path().display());
    let archive = async |cluster: &TestCluster, more: &[&str]| {
        cluster
            .raftctl(&[&["archive", "--to", &url], more].concat())
            .await
    };
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    cluster.kill_all().await;
    cluster.node(1).delete_directory();
    cluster.replicator(1).delete_directory();
    let data = cluster.node(1).directory().display().to_string();
    let flags = [
        "restore",
        "--data-dir",
        &data,
        "--id",
        "1",
        "--without-history",
        "--yes",
    ];
    archive(&cluster, &flags)
        .await
        .expect(0, &["without parked operations"]);
    cluster.start_all();
    assert_eq!(cause(&cluster, 1, ("a", "good")).await, None);
    wait_until_held(&cluster, 1, &[]).await;
}

#[test_support::test]
async fn recovery_and_backups_keep_the_parked_operations_of_a_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::start(options(1, directory.path(), "leader")).await;
    for (operation, expected) in [
        (("a", "bad"), Some("parked")),
        (("a", "good"), Some("parked")),
        (("b", "good"), None),
    ] {
        assert_eq!(cause(&cluster, 1, operation).await.as_deref(), expected);
    }
    let backup = directory.path().join("backup").display().to_string();
    eventually("a backup with all operations", async || {
        let saved = cluster
            .raftctl(&["snapshot", "save", "--state-only", &backup])
            .await
            .text();
        saved.contains("1 to 3").then_some(()).ok_or(saved)
    })
    .await;
    let data = format!("--data-dir={}", cluster.node(1).directory().display());
    let executed = directory.path().join("executed-SELF");
    for (binary, arguments) in [
        ("raft-node", &["recover", &data, "--as-single-voter", "--yes"][..]),
        (
            "raftctl",
            &["snapshot", "restore", &backup, &data, "--id=1", "--yes"],
        ),
    ] {
        cluster.kill_all().await;
        if binary == "raftctl" {
            cluster.node(1).delete_directory();
            cluster.replicator(1).delete_directory();
        }
        std::fs::write(&executed, "").unwrap();
        process::run(binaries::path(binary), arguments, b"")
            .await
            .expect(0, &[]);
        cluster.start_all();
        wait_until_held(&cluster, 1, &[1, 2]).await;
        cluster.raftctl(&["parked", "drop", "1"]).await.expect(0, &[]);
        wait_until_held(&cluster, 1, &[]).await;
        assert_eq!(
            std::fs::read_to_string(&executed).unwrap(),
            "2\n",
            "{arguments:?}"
        );
    }
}

#[test_support::test(Browser)]
async fn the_live_page_shows_a_parked_operation_and_its_error() {
    let mut browser = HeadlessBrowser::start().await;
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::start(options(1, directory.path(), "leader")).await;
    assert_eq!(cause(&cluster, 1, ("a", "bad")).await.as_deref(), Some("parked"));
    let mut ui = cluster.start_raftctl("ui", &["ui", "--port", "0"]);
    let address = console::address_of_page(&mut ui).await;
    browser.open(&format!("http://{address}/"), "").await;
    let overview = "['1 operation is parked', '1 committed \u{b7} 1 parked'].every((it) => document.body.innerText.includes(it)) \
                    && operations.querySelector('.bad').textContent === 'parked'";
    console::wait_until(&mut browser, "the parked operation", overview).await;
    let click = "operations.querySelector('button').click()";
    browser.evaluate(click).await.unwrap();
    let details =
        "explanation.textContent.includes('exit code 65') && facts.textContent.includes('Parked by')";
    console::wait_until(&mut browser, "its details", details).await;
}

#[test_support::test]
async fn an_executed_operation_is_not_unknown_while_the_replicator_is_refilled() {
    let directory = tempfile::tempdir().unwrap();
    let options = options(1, directory.path(), "leader")
        .with_cap()
        .with_node_flags(&["--snapshot-every-operations", "2"]);
    let mut cluster = TestCluster::start(options).await;
    assert_eq!(cause(&cluster, 1, ("a", "good")).await, None);
    eventually("the node to compact the operation", async || {
        cluster
            .submit(1, "good")
            .await
            .map_err(|status| status.to_string())?;
        let first = cluster.status(1).await.unwrap().first_index;
        (first > 1).then_some(()).ok_or(format!("it begins at {first}"))
    })
    .await;
    cluster.replicator(1).kill().await;
    cluster.replicator(1).delete_directory();
    let address = cluster.address(1);
    let refill = async {
        eventually("the client to wait", async || {
            let waiting = metric(&cluster, 1, "raftlog_node_results_waiting").await;
            (waiting > 0).then_some(()).ok_or("none waits".to_owned())
        })
        .await;
        cluster.replicator(1).start();
    };
    let (repeated, ()) = tokio::join!(cause_at(address, ("a", "good")), refill);
    assert_eq!(repeated, None);
}

#[test_support::test]
async fn explain_asks_the_followers_while_the_leaders_replicator_cannot_tell() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::start(options(2, directory.path(), "leader")).await;
    let leader = cluster.leader().await;
    assert_eq!(cause(&cluster, leader, ("a", "good")).await, None);
    cluster.wait_until_executed(1).await;
    cluster.replicator(leader).kill().await;
    let explained = cluster.raftctl(&["explain", "1"]).await.text();
    assert!(explained.contains("is committed and executed"), "{explained}");
}
