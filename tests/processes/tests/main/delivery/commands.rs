//! `raftctl parked` and `raftctl executor`, and parked operations in the other commands.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{json, wait_until_parked, with_flags, with_script};
use crate::console;

/// Starts a cluster whose command rejects every operation that is not the name of a file in the directory, except `good`.
async fn start(nodes: u32, flags: &str) -> (TestCluster, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    let script =
        format!(r#"it=$(cat); [ $it = good -o -e {path}/$it ] || {{ echo "no $it" >&2; exit 65; }}"#);
    // The leader has to stay.
    let options = with_script(
        TestClusterConfig::with_timings("2s..3s", "100ms").of(nodes),
        &script,
    );
    (TestCluster::start(with_flags(options, flags)).await, directory)
}

async fn run(cluster: &TestCluster, line: &str) -> processes::process::FinishedProcess {
    cluster.raftctl(&line.split(' ').collect::<Vec<_>>()).await
}

/// Waits until the JSON output of a command has a value at a location, and returns the output.
async fn wait_for_json_value(cluster: &TestCluster, line: &str, pointer: &str, value: Value) -> Value {
    eventually(&format!("{value} at {pointer} of {line}"), async || {
        let text = run(cluster, &format!("{line} -o json")).await.text();
        let output = json(&text);
        (output.pointer(pointer) == Some(&value))
            .then_some(output)
            .ok_or(text)
    })
    .await
}

#[test_support::test]
async fn parked_operations_are_shown_everywhere_and_never_as_executed() {
    let (cluster, directory) = start(3, "--execute-on leader --on-failure park").await;
    for (line, index) in [
        ("--subject a bad", "1"),
        ("--subject a good", "2"),
        ("worse", "3"),
    ] {
        let submitted = run(
            &cluster,
            &format!("submit --wait-for executed --timeout 10m {line}"),
        )
        .await;
        submitted.expect(4, &["parked", index]);
    }
    run(&cluster, "submit --wait-for executed --subject b good")
        .await
        .expect(0, &[]);
    let listed = wait_until_parked(&cluster, &[1, 2, 3]).await;
    let fields = |at: usize| ["subject", "state", "attempts", "error"].map(|name| listed[at][name].clone());
    assert_eq!(
        json!([fields(0), fields(1)]),
        json!([
            ["a", "given-up", 1, "exit code 65: no bad"],
            ["a", "waiting", 0, ""]
        ])
    );
    assert_eq!(
        run(&cluster, "parked list --subject a -o raw").await.text(),
        "1\n2\n"
    );
    run(&cluster, "parked list 3")
        .await
        .expect(0, &["given-up", "no worse"]);
    let follower = cluster
        .address(cluster.others(&[cluster.leader().await])[0])
        .to_string();
    let through_follower = ["--endpoints", &follower, "parked", "list", "--subject=", "-o=raw"];
    let listed = processes::process::run(processes::binaries::path("raftctl"), &through_follower, &[]).await;
    assert_eq!(listed.text(), "3\n");

    let explained = wait_for_json_value(&cluster, "explain 1", "/operation/state", json!("parked")).await;
    assert_eq!(explained["findings"][0]["problem"], "parked", "{explained}");
    assert!(
        explained["operation"]["text"]
            .as_str()
            .unwrap()
            .contains("no bad"),
        "{explained}"
    );
    run(&cluster, "health")
        .await
        .expect(0, &["operations are parked"]);
    run(&cluster, "status").await.expect(0, &["operations parked"]);
    let mut ui = cluster.start_raftctl("ui", &["ui", "--port", "0"]);
    let page = console::address_of_page(&mut ui).await;
    eventually("parked operations on the page", async || {
        let state = console::state(&page).await?;
        let shown = json!([
            state["operations"][0]["state"],
            state["operations"][1]["state"],
            state["members"][0]["parked"]
        ]);
        (shown == json!(["executed", "parked", 3]))
            .then_some(())
            .ok_or_else(|| state.to_string())
    })
    .await;

    run(&cluster, "parked drop 4").await.expect(3, &["not parked"]);
    let dropped = run(&cluster, "parked drop 1 -o json").await;
    assert_eq!(json(&dropped.expect(0, &[]).text())["operations"], 1);
    std::fs::write(directory.path().join("worse"), "").unwrap();
    run(&cluster, "parked retry 3")
        .await
        .expect(0, &["Retrying 1 parked operation"]);
    wait_until_parked(&cluster, &[]).await;
    wait_for_json_value(&cluster, "explain 2", "/operation/state", json!("executed")).await;
    run(&cluster, "leader transfer").await.expect(0, &[]);
    let explained = wait_for_json_value(&cluster, "explain 1", "/operation/state", json!("dropped")).await;
    assert_eq!(explained["operation"]["executed_on"], json!([]));
}

#[test_support::test]
async fn a_former_leader_does_not_report_operations_as_parked_that_the_next_has_released() {
    let (cluster, directory) = start(3, "--execute-on leader --on-failure park").await;
    for line in ["--subject a bad", "--subject b worse", "--subject c worst"] {
        let line = format!("submit --wait-for executed --timeout 10m {line}");
        run(&cluster, &line).await.expect(4, &["parked"]);
    }
    // The response comes once the parked operations are committed.
    run(&cluster, "parked drop 3").await.expect(0, &[]);
    run(&cluster, "leader transfer").await.expect(0, &[]);
    wait_until_parked(&cluster, &[1, 2]).await;

    eventually("the new leader's replicator to drop it", async || {
        let dropped = run(&cluster, "parked drop 1").await;
        (dropped.code == 0).then_some(()).ok_or(dropped.stderr.join(" "))
    })
    .await;
    wait_for_json_value(&cluster, "explain 1", "/operation/state", json!("dropped")).await;
    wait_for_json_value(&cluster, "explain 2", "/operation/state", json!("parked")).await;
    std::fs::write(directory.path().join("worse"), "").unwrap();
    run(&cluster, "parked retry 2").await.expect(0, &[]);
    wait_for_json_value(&cluster, "explain 2", "/operation/state", json!("executed")).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_former_leader_does_not_report_a_drop_that_was_never_committed() {
    let (mut cluster, directory) = start(3, "--execute-on leader --on-failure park").await;
    for line in ["--subject a bad", "--subject b worse"] {
        let line = format!("submit --wait-for executed --timeout 10m {line}");
        run(&cluster, &line).await.expect(4, &["parked"]);
    }
    // The response comes once the parked operations are committed.
    run(&cluster, "parked drop 2").await.expect(0, &[]);
    // A replicator whose node loses leadership forgets the outcomes after the execution mark.
    cluster.wait_until_executed(2).await;
    let former = cluster.leader().await;
    let others = cluster.others(&[former]);
    for &node in &others {
        cluster.node(node).kill().await;
    }
    let dropped = run(&cluster, "parked drop 1 --timeout 4s").await;
    assert_ne!(dropped.code, 0, "{}", dropped.text());

    // The others elect a leader without the entry of that drop. All replicators keep running.
    cluster.node(former).kill().await;
    for &node in &others {
        cluster.node(node).start();
    }
    cluster.leader_among(&others).await;
    cluster.node(former).start();
    cluster.wait_until_ready().await;
    wait_for_json_value(&cluster, "explain 1", "/operation/dropped_on", json!([])).await;
    std::fs::write(directory.path().join("bad"), "").unwrap();
    eventually("the new leader's replicator to retry it", async || {
        let retried = run(&cluster, "parked retry 1").await;
        (retried.code == 0).then_some(()).ok_or(retried.stderr.join(" "))
    })
    .await;
    wait_for_json_value(&cluster, "explain 1", "/operation/state", json!("executed")).await;
    wait_for_json_value(&cluster, "explain 2", "/operation/state", json!("dropped")).await;
}

#[test_support::test]
async fn with_every_node_commands_reach_all_replicators_or_one() {
    let (cluster, _directory) = start(2, "--on-failure park").await;
    run(&cluster, "submit --subject a bad").await.expect(0, &[]);
    wait_until_parked(&cluster, &[1, 1]).await;
    run(&cluster, "parked drop --all --node 2")
        .await
        .expect(0, &["Node 2: dropped 1 parked operation"]);
    assert_eq!(wait_until_parked(&cluster, &[1]).await[0]["node"], 1);
    run(&cluster, "parked drop 1")
        .await
        .expect(0, &["Node 1: dropped 1 parked operation"]);
    run(&cluster, "parked list")
        .await
        .expect(0, &["No operation is parked"]);
}

#[test_support::test]
async fn a_stopped_executor_is_resumed_or_skips_its_operation() {
    let (cluster, directory) = start(2, "").await;
    run(&cluster, "executor resume").await.expect(3, &["not stopped"]);
    run(&cluster, "submit bad worse good").await.expect(0, &[]);
    let stopped_at = async |index: u64| {
        let cause = format!("The executors of nodes 1 and 2 have stopped at operation {index}");
        eventually(&cause, async || {
            let text = run(&cluster, "explain").await.text();
            (text.contains(&cause) && text.contains("raftctl executor resume"))
                .then_some(())
                .ok_or(text)
        })
        .await;
    };
    stopped_at(1).await;
    std::fs::write(directory.path().join("bad"), "").unwrap();
    run(&cluster, "executor resume")
        .await
        .expect(0, &["Node 1: resumed", "Node 2: resumed"]);
    stopped_at(2).await;
    run(&cluster, "executor skip 3").await.expect(3, &["operation 3"]);
    run(&cluster, "executor skip 2")
        .await
        .expect(0, &["Node 2: skipped operation 2"]);
    cluster.wait_until_executed(3).await;
    wait_for_json_value(&cluster, "explain 2", "/operation/skipped_on", json!([1, 2])).await;
}
