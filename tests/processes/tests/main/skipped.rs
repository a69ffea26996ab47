//! An operation that was skipped is never reported as executed.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use processes::{api, http};
use raftlog_proto::v1::{IndexRun, SubmitStreamHeader, SubmitStreamRequest, WaitFor};
use serde_json::{Value, json};

use crate::console;

/// Starts a cluster whose leader's replicator skips the operation `bad`, and returns `done` for others.
async fn start(nodes: u32) -> TestCluster {
    let command = json!(["sh", "-c", r#"test "$(cat)" != bad || exit 65; printf done"#]).to_string();
    let flags = [
        "--executor",
        "exec",
        "--execute-on",
        "leader",
        "--on-failure",
        "skip",
        "--exec-command",
        &command,
    ];
    // The leader has to stay.
    let mut options = TestClusterConfig::with_timings("2s..3s", "100ms").of(nodes);
    options.replicator_flags.extend(flags.map(str::to_owned));
    TestCluster::start(options).await
}

/// Waits until `explain` finds an operation in this state.
async fn located(cluster: &TestCluster, index: &str, state: &str) -> Value {
    eventually(state, async || {
        let text = cluster.raftctl(&["explain", index, "-o", "json"]).await.text();
        let mut explanation: Value = serde_json::from_str(&text).expect("-o json is JSON");
        let operation = explanation["operation"].take();
        (operation["state"] == state).then_some(operation).ok_or(text)
    })
    .await
}

#[test_support::test]
async fn submit_explain_and_the_page_report_skipped_operations() {
    let mut cluster = start(3).await;
    let leader = cluster.leader().await;
    let table = cluster
        .raftctl(&["submit", "--wait-for", "executed", "bad", "a longer operation"])
        .await;
    let text = table.text();
    let columns: Vec<_> = text
        .lines()
        .zip(["RESULT", "(skipped)", "done"])
        .map(|(line, word)| line.find(word))
        .collect();
    assert_eq!((table.code, columns), (0, vec![Some(46); 3]), "{text}");
    for (operation, skipped) in [("bad", true), ("good", false)] {
        let answer = cluster
            .raftctl(&["submit", "--wait-for", "executed", "-o", "json", operation])
            .await;
        let submitted: Value = serde_json::from_str(&answer.text()).expect("-o json is JSON");
        assert_eq!(
            (answer.code, &submitted["skipped"]),
            (0, &json!(skipped)),
            "{submitted}"
        );
    }
    cluster.wait_until_executed(4).await;
    let skipped = located(&cluster, "1", "skipped").await;
    assert_eq!(
        (&skipped["skipped_on"], &skipped["executed_on"]),
        (&json!([leader]), &json!([]))
    );
    assert_eq!(
        located(&cluster, "2", "executed").await["executed_on"],
        json!([leader])
    );
    cluster.raftctl(&["health"]).await.expect(0, &[]);

    let mut ui = cluster.start_raftctl("ui", &["ui", "--port", "0"]);
    let page = console::address_of_page(&mut ui).await;
    let wait_for_page = async || {
        eventually("the outcomes on the page", async || {
            let state = console::state(&page).await?;
            let states = [0, 1].map(|position| &state["operations"][position]["state"]);
            (states == ["executed", "skipped"])
                .then_some(())
                .ok_or_else(|| state.to_string())
        })
        .await;
    };
    wait_for_page().await;

    cluster.replicator(leader).kill().await;
    cluster.replicator(leader).start();
    cluster.wait_until_ready().await;
    for (index, state, skipped) in [("1", "skipped", true), ("2", "executed", false)] {
        let remembered = located(&cluster, index, state).await;
        assert_eq!(
            (&remembered["skipped"], &remembered["executed_on"]),
            (&json!(skipped), &json!([]))
        );
    }
    wait_for_page().await;
}

/// Submits four operations in a session, and returns the skipped indexes and those with an unknown outcome.
async fn stream(cluster: &TestCluster) -> [Vec<u64>; 2] {
    let request = SubmitStreamRequest {
        header: Some(SubmitStreamHeader {
            client_id: "client".to_owned(),
            first_sequence: 1,
            wait_for: WaitFor::Executed.into(),
        }),
        operations: ["good", "bad", "good", "bad"].map(Into::into).to_vec(),
        acknowledged_through: 0,
    };
    let mut client = api::operations(cluster.address(1));
    let mut responses = client
        .submit_stream(tokio_stream::once(request))
        .await
        .unwrap()
        .into_inner();
    let indexes = |runs: Vec<IndexRun>| {
        runs.into_iter()
            .flat_map(|run| run.first_index..run.first_index + run.count)
    };
    let mut skipped = Vec::new();
    let mut unknown = Vec::new();
    while let Some(response) = responses.message().await.expect("the stream succeeds") {
        assert!(response.has_outcomes || response.runs.is_empty(), "{response:?}");
        skipped.extend(indexes(response.skipped));
        unknown.extend(indexes(response.maybe_skipped));
    }
    [skipped, unknown]
}

#[test_support::test]
async fn stream_reports_skipped_operations_also_after_the_replicator_restarts() {
    let mut cluster = start(1).await;
    assert_eq!(stream(&cluster).await, [vec![2, 4], vec![]]);
    eventually(
        "the mark, without which operations are executed again",
        async || {
            let metrics = http::get(cluster.replicator_http_port(1), "/metrics").await?.body;
            let is_marked = metrics.contains("\nraftlog_replicator_progress_mark_index 4\n");
            is_marked.then_some(()).ok_or(metrics)
        },
    )
    .await;
    cluster.replicator(1).terminate().await;
    cluster.replicator(1).start();
    assert_eq!(stream(&cluster).await, [vec![2, 4], vec![]]);
}
