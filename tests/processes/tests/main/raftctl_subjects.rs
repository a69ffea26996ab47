//! Subjects, conditions and feature levels in raftctl.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess};
use processes::wait::eventually;
use serde_json::{Value, json};

pub(crate) async fn run(cluster: &TestCluster, line: &str, stdin: &str) -> FinishedProcess {
    let arguments: Vec<&str> = line.split(' ').collect();
    cluster.raftctl_with(&arguments, stdin.as_bytes()).await
}

/// The output of a command that succeeds, with spaces for line ends.
pub(crate) async fn words(cluster: &TestCluster, line: &str) -> String {
    let text = run(cluster, line, "").await.expect(0, &[]).text();
    text.trim_end().replace('\n', " ")
}

pub(crate) async fn object(cluster: &TestCluster, line: &str) -> Value {
    serde_json::from_str(&words(cluster, &format!("{line} -o json")).await).expect("-o json is JSON")
}

#[test_support::test]
async fn raftctl_appends_on_conditions_and_reads_by_subject() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let create = "submit -o raw --subject o/1 --header type=a=b --unchanged-since 0";
    assert_eq!(words(&cluster, &format!("{create} --atomic a b")).await, "1 2");
    let keyed = "submit -o raw --subject o/2 --idempotency-key k";
    for _ in 0..2 {
        assert_eq!(words(&cluster, &format!("{keyed} c")).await, "3");
    }
    let many = "x\n".repeat(1_025);
    for (line, stdin, code, word) in [
        (&*format!("{create} x"), "", 5, "o/1 has changed at index 2"),
        (&format!("{create} --atomic -"), "x\ny\n", 5, "o/1 has changed"),
        (&format!("{create} --atomic -"), "\n", 2, "no operation"),
        (&format!("{create} x y"), "", 2, "--atomic"),
        (&format!("{keyed} -"), "x\ny\n", 2, "--atomic"),
        (&format!("{keyed} other"), "", 3, "IDEMPOTENCY_KEY_REUSED"),
        ("submit --unchanged-since 0 x", "", 2, "--subject"),
        ("submit --header a=1 --header a=2 x", "", 2, "twice"),
        ("submit --header Capital=1 x", "", 3, "a-z"),
        ("submit --subject $tick x", "", 3, "reserved"),
        (
            "submit --subject s --unchanged-since 99 x",
            "",
            3,
            "unchanged_since",
        ),
        ("submit --atomic -", &many, 3, "line 1025"),
        ("watch --subject=", "", 2, "empty"),
    ] {
        run(&cluster, line, stdin).await.expect(code, &[word]);
    }
    let lines: Vec<String> = (4..=3_000).map(|index| index.to_string()).collect();
    let piped = run(&cluster, "submit --subject bulk -", &lines.join("\n")).await;
    piped.expect(0, &["2997 operations committed at index 4..3000"]);
    assert_eq!(
        words(&cluster, "watch -o raw --subject bulk").await,
        lines.join(" ")
    );

    for (options, expected) in [
        ("--subject o/1 --searched-through", "a b 3000"),
        ("--subject none --searched-through", "3000"),
        ("--prefix o/ --last 2 --searched-through", "b c 3000"),
        ("--prefix o/ --subject bulk --from 2 --limit 3", "b c 4"),
        ("--prefix o/ --last 2 --follow --limit 2", "b c"),
        ("--prefix o/ --last 1 --to 2", "b"),
        ("--subject o/1 --follow --to 100", "a b"),
    ] {
        assert_eq!(
            words(&cluster, &format!("watch -o raw {options}")).await,
            expected,
            "{options}"
        );
    }
    let first = object(&cluster, "get 1").await;
    assert_eq!(
        [&first["subject"], &first["headers"], &first["submitter"]],
        [&json!("o/1"), &json!({"type": "a=b"}), &json!("")]
    );
    assert_eq!(first["time"].as_str().map(str::len), Some(27), "{first}");
    cluster.wait_until_executed(3_000).await;
    let explained = object(&cluster, "explain 1").await;
    assert_eq!(explained["operation"]["time"], first["time"]);
    assert_eq!(object(&cluster, "verify").await["equal"], true);
    assert_eq!(words(&cluster, "feature-level -o raw").await, "7");
    run(&cluster, "feature-level raise", "")
        .await
        .expect(0, &["already 7"]);

    // The address of a node stands for that of its replicator.
    let node = cluster.address(1).to_string();
    let through_node = ["--replicators", &node, "watch", "--subject", "o/2", "-o", "raw"];
    let read = process::run(binaries::path("raftctl"), &through_node, b"").await;
    assert_eq!(read.expect(0, &[]).text(), "c\n");

    let warns =
        |line: &str| line.contains("condition on") && line.contains("o/*") && line.contains("no prefix");
    let leader = cluster.leader().await;
    let on_prefix = run(&cluster, "submit --subject o/* --unchanged-since 0 x", "").await;
    assert!(on_prefix.expect(0, &[]).stderr.iter().any(|line| warns(line)));
    let log = cluster.node(leader).process();
    let first = log.wait_for_line_after(0, "the warning", warns).await;
    assert!(first.contains("\"o/*\""), "{first}");
}

#[test_support::test]
async fn raftctl_reports_the_history_and_members_that_differ_in_keeping_it() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(2)).await;
    words(&cluster, "submit a").await;
    cluster.wait_until_executed(1).await;
    for command in ["status", "health", "explain"] {
        run(&cluster, command, "").await.expect(
            0,
            &["is complete from index 1 on nodes 1 and 2; nothing is dropped"],
        );
    }
    cluster.replicator(2).terminate().await;
    cluster.replicator(2).add_argument("--retain-all=false");
    cluster.replicator(2).start();
    eventually("the difference to be found", async || {
        let problems = run(&cluster, "explain -o raw", "").await.text();
        let health = run(&cluster, "health", "").await.text();
        let is_found = problems == "retention-differs\n" && health.contains("but not on node 2 and");
        is_found.then_some(()).ok_or(problems + &health)
    })
    .await;
    run(&cluster, "health", "")
        .await
        .expect(0, &["on the replicator of node 1, but not on node 2"]);
}
