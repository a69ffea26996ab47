//! `raftctl consumer`, and consumers in `health` and `explain`.

use std::collections::BTreeSet;
use std::time::SystemTime;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::process::FinishedProcess;
use processes::wait::eventually;
use raftlog_client::consumer::{AcknowledgeRequest, Acknowledgement, LeaseAction, PullRequest};
use raftlog_client::{Append, NewOperation};
use serde_json::{Value, json};

use crate::consumers::{ConsumerHttpClient, append_all, indexes, workers};
use crate::raftctl_deliver::{deliver, stop};
use crate::situations;

const SUBJECT: &str = "users/\u{202e}7\u{2028}";
const ERROR: &str = "\u{1b}[2J\u{9b}31m550\nhealthy: forged\r\u{202e}";

/// Pulls this many queues, and parks them.
pub(crate) async fn park(cluster: &TestCluster, name: &str, mut queues: u32, error: &str) {
    let client = cluster.client(raftlog_client::Options::default());
    while queues > 0 {
        let pull = PullRequest {
            name: name.to_owned(),
            leases: queues.min(1_024),
            ..PullRequest::default()
        };
        let leases = client.pull(pull).await.unwrap().leases;
        assert!(!leases.is_empty(), "{queues} queues are missing");
        queues -= u32::try_from(leases.len()).unwrap();
        let acks = leases.into_iter().map(|lease| Acknowledgement {
            token: lease.token,
            action: LeaseAction::Park.into(),
            error: error.to_owned(),
            ..Acknowledgement::default()
        });
        let name = name.to_owned();
        let acks = acks.collect();
        let lost = client.acknowledge(AcknowledgeRequest { name, acks }).await;
        assert_eq!(lost, Ok(Vec::new()));
    }
}

/// Runs raftctl, and checks that it prints no control characters that a terminal would interpret.
async fn raftctl(cluster: &TestCluster, line: &str) -> FinishedProcess {
    let finished = cluster.raftctl(&line.split(' ').collect::<Vec<_>>()).await;
    let text = finished.text() + &finished.stderr.concat();
    let is_obeyed =
        |letter: char| (letter.is_control() && letter != '\n') || "\u{202e}\u{2028}".contains(letter);
    assert!(
        !text.contains(is_obeyed) && !text.contains("\nhealthy: forged"),
        "{line}: {text:?}"
    );
    finished
}

async fn json(cluster: &TestCluster, line: &str) -> Value {
    let finished = raftctl(cluster, &format!("{line} -o json")).await;
    serde_json::from_slice(&finished.stdout).unwrap_or_else(|error| panic!("{line}: {error}: {finished:?}"))
}

#[test_support::test]
async fn consumers_are_managed_and_a_failing_one_leaves_the_cluster_healthy() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let says = async |line: &str, code: i32, words: &[&str]| {
        // On a busy host, the leader may respond before it has counted.
        let is_view = !["add", "retry", "drop", "reset"]
            .iter()
            .any(|word| line.contains(word));
        let finished = eventually("the count", async || {
            let finished = raftctl(&cluster, line).await;
            if is_view && finished.text().contains("not counted yet") {
                Err(finished.text())
            } else {
                Ok(finished)
            }
        });
        finished.await.expect(code, words);
    };
    assert_eq!(json(&cluster, "health").await["consumers"], json!([]));
    says(&format!("submit --subject {SUBJECT} a b"), 0, &[]).await;
    says("submit --subject users/8 c", 0, &[]).await;
    says("submit --subject orders/1 d", 0, &[]).await;

    let add = "consumer add mailer --prefix users/ --start first --lease-timeout 1m --max-attempts 5";
    for (line, code, text) in [
        ("consumer list", 0, "no consumer"),
        ("consumer add mailer", 3, "start is required"),
        ("consumer add Mailer --start new", 3, "a-z"),
        (add, 0, "was created"),
        (add, 0, "--start was ignored"),
        ("consumer add mailer --prefix orders/", 3, "--update"),
        ("consumer add mailer --backoff-max 5s", 0, "given settings"),
        ("consumer show mailer", 0, "1s to 5s"),
        ("consumer show mailer", 0, "3 operations pending"),
        ("consumer show other", 3, "no consumer other: see"),
    ] {
        says(line, code, &[text]).await;
    }

    let hinted = raftctl(&cluster, "consumer add mailer --subject users/*").await;
    assert!(hinted.stderr[0].ends_with("use --prefix users/"), "{hinted:?}");

    park(&cluster, "mailer", 2, ERROR).await;
    for (line, path) in [
        ("consumer show mailer", "/v1/consumers/mailer"),
        ("consumer list", "/v1/consumers"),
        ("consumer queues mailer", "/v1/consumers/mailer/queues"),
    ] {
        let response = http::get(cluster.address(1), path).await.unwrap();
        let response: Value = serde_json::from_str(&response.body).unwrap();
        assert_eq!(json(&cluster, line).await, response, "{line}");
    }
    let escaped = [r"users/\xE2\x80\xAE7", r"\x1B[2J\xC2\x9B31m550\x0Ahealthy"];
    for line in [
        "health",
        "consumer show mailer",
        "consumer queues mailer --state parked",
        "consumer queues mailer -o yaml",
    ] {
        says(
            line,
            0,
            if line.ends_with("yaml") {
                &["forged"]
            } else {
                &escaped
            },
        )
        .await;
    }
    says(
        "health",
        0,
        &["healthy: node", "mailer: 3 operations pending, the oldest"],
    )
    .await;
    says(
        "explain",
        1,
        &["2 parked queues", "raftctl consumer retry mailer --all"],
    )
    .await;
    for line in ["health", "explain 1"] {
        let report = json(&cluster, line).await;
        let mailer = &report["consumers"][0];
        let finding = &report["findings"][0];
        assert!(
            finding["problem"] == "consumer-parked"
                && mailer["problems"] == json!(["consumer-parked"])
                && mailer["has_workers"] == true
                && mailer["parked_queues"][0]["subject"] == SUBJECT
                && mailer["parked_queues"][0]["error"] == ERROR,
            "{report}"
        );
    }
    assert!(
        raftctl(&cluster, "explain 1")
            .await
            .text()
            .contains("does not say whether a consumer")
    );

    for (line, text) in [
        ("consumer drop mailer 1 --index 4", "Dropped 1 operation of 2"),
        ("consumer drop mailer 1 -o json", r#"{"queues":0}"#),
        (
            "consumer retry mailer --subject users/8 users/9",
            "Retrying 1 queue",
        ),
        ("consumer retry mailer --all", "Retrying 0 queues"),
        ("consumer queues mailer --state parked", "No queue"),
        ("explain", "Consumer mailer: 2 operations pending"),
        ("consumer reset mailer --start 2000-01-01T00:00:00Z", "was reset"),
        ("consumer show mailer", "3 operations pending"),
        ("consumer reset mailer --start new", "was reset"),
        ("consumer show mailer", "nothing pending"),
        (
            "consumer add mailer --all-subjects --update -o json",
            r#""prefixes":[]"#,
        ),
    ] {
        says(line, 0, &[text]).await;
    }

    // Their errors do not fit into one page.
    let client = cluster.client(raftlog_client::Options::default());
    for batch in 0..3 {
        let operations = (0..700).map(|number| NewOperation::new("x").subject(format!("{batch}/{number}")));
        client.append(Append::new(operations)).await.unwrap();
    }
    park(&cluster, "mailer", 2_100, &"e".repeat(1_024)).await;
    let listed = raftctl(&cluster, "consumer queues mailer --state parked -o raw")
        .await
        .text();
    let distinct: BTreeSet<u64> = listed.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!((listed.lines().count(), distinct), (2_100, (5..2_105).collect()));
    says("health", 0, &["2097 parked queues not shown"]).await;
    says("consumer delete mailer", 0, &["was deleted"]).await;
    says("consumer delete mailer", 3, &["no consumer mailer"]).await;

    for node in [1, 2] {
        cluster.node(node).kill().await;
    }
    eventually("a report without a leader", async || {
        let report = json(&cluster, "health --timeout 1s").await;
        let says_so = report["notes"]
            .to_string()
            .contains("consumers were not checked: only the leader");
        (says_so && report["consumers"].is_null())
            .then_some(())
            .ok_or_else(|| report.to_string())
    })
    .await;
    raftctl(&cluster, "consumer list --timeout 300ms")
        .await
        .expect(3, &["list the consumers"]);
}

#[test_support::test]
async fn a_hung_handler_is_found_and_its_lease_is_ended_by_force() {
    let (cluster, consumer) = workers::start(json!({})).await;
    let says = async |line: &str, words: &[&str]| {
        raftctl(&cluster, &format!("consumer {line}"))
            .await
            .expect(0, words);
    };
    let [hung, failing, next] = ["hung", "failing", "next"].map(|name| consumer.as_worker(name));
    append_all(&consumer.http, ["a", "a"]).await;
    hung.lease("").await;
    says("queues c", &["[worker hung, leased since 2"]).await;
    says("queues c --failing", &["No queue is failing"]).await;
    says("show c", &["operation 1 of a by worker hung for"]).await;
    says(
        "drop c 1",
        &["Dropped 0 operations", "raftctl consumer drop c 1 --force"],
    )
    .await;
    says("retry c --all --force", &["Retrying 1 queue"]).await;
    consumer.wait_for(json!({"failing": 1})).await;
    for line in ["queues c --failing", "show c", "list"] {
        says(line, &["waits for worker hung"]).await;
    }

    let lease = failing.lease("").await;
    assert!(
        failing
            .end(&lease, json!({"action": "nack", "error": ERROR}))
            .await
    );
    failing.lease("").await;
    for line in ["show c", "list"] {
        says(line, &[r"failing at operation 1 of a after 1 attempt: \x1B[2J"]).await;
    }
    let listed = json(&cluster, "consumer queues c --failing").await;
    assert_eq!(listed["queues"][0]["worker"], "failing");
    says(
        "drop c 1",
        &["Dropped 1 operation\n", "raftctl consumer drop c 1 --force"],
    )
    .await;
    says("drop c 1 --force", &["Dropped 1 operation"]).await;
    let lease = next.lease("").await;
    assert_eq!(indexes(&lease), [2]);

    assert!(next.end(&lease, json!({"action": "park"})).await);
    consumer.http.append("b", "x").await;
    consumer.wait_for(json!({"pending_unparked": 1})).await;
    says("list", &["Consumer c: 1 operation pending outside parked queues"]).await;
    says("add c --attempt-timeout 90s", &[]).await;
    says(
        "show c",
        &["Attempt timeout: 1m 30s", "Not parked:      1 operation"],
    )
    .await;
    says(
        "add c --attempt-timeout 0s -o json",
        &[r#""attempt_timeout":null"#],
    )
    .await;
}

#[test_support::test]
async fn a_subject_is_explained_from_its_failure_through_a_pause_to_its_redelivery() {
    let (cluster, consumer) = workers::start(json!({"prefixes": ["orders/"]})).await;
    let says = async |line: &str, words: &[&str]| {
        raftctl(&cluster, line).await.expect(0, words);
    };
    let explains = async |subject: &str, code: i32, words: &[&str]| {
        let line = format!("explain --subject {subject} --timeout 30s");
        // On a busy host, the cluster may have a finding of its own for a moment.
        eventually(&line, async || {
            let finished = raftctl(&cluster, &line).await;
            let text = finished.text();
            let is_expected = finished.code == code && words.iter().all(|word| text.contains(word));
            is_expected.then_some(()).ok_or(text)
        })
        .await;
    };
    explains("users/1", 0, &["has no operations", "No consumer"]).await;
    append_all(&consumer.http, ["orders/42", "orders/42"]).await;
    explains("orders/42", 1, &["'orders/42' is 2", "No worker pulls"]).await;

    let worker = consumer.as_worker("pod-1");
    let lease = worker.lease("").await;
    explains("orders/42", 0, &["Operation 1 is with worker pod-1"]).await;
    says("consumer pause c", &["paused"]).await;
    assert!(
        worker
            .end(&lease, json!({"action": "park", "error": ERROR}))
            .await
    );
    says("consumer add c --max-attempts 9", &["paused"]).await;
    let retry = "consumer retry c --subject orders/42";
    let resume = "consumer resume c";
    explains(
        "orders/42",
        1,
        &["c: parked", r"Error: \x1B[2J", "pod-1", retry, resume],
    )
    .await;
    explains("orders/43", 0, &["c: done"]).await;
    let report = json(&cluster, "explain --subject orders/42 --timeout 30s").await;
    assert_eq!(report["operations"]["last"]["index"], 2);
    assert_eq!(report["consumers"][0]["queue"]["error"], ERROR);
    assert_eq!(report["consumers"][0]["causes"][1]["kind"], "paused");
    says("consumer list", &[resume]).await;
    says(retry, &["Retrying 1 queue"]).await;
    says(resume, &["was resumed"]).await;
    assert_eq!(worker.consume(2).await, [1, 2]);
    explains("orders/42", 0, &["c: done"]).await;

    says("consumer redeliver c --subject orders/42 --from 2", &["again"]).await;
    assert_eq!(worker.consume(1).await, [2]);

    consumer.http.append("orders/43", "placed").await;
    let last = worker.consume(1).await[0];
    for (subject, from) in [("orders/4", 1), ("orders/42", last)] {
        let line = format!("consumer redeliver c --subject {subject} --from {from}");
        raftctl(&cluster, &line).await.expect(3, &["has no operation"]);
    }
}

#[test_support::test]
async fn scheduled_operations_are_shown_and_are_no_problem() {
    let options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--allow-erasure"]);
    let cluster = TestCluster::start(options).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "c");
    let says = async |line: &str, words: &[&str]| {
        raftctl(&cluster, line).await.expect(0, words);
    };
    says("consumer add c --start first --delay 400d", &[]).await;
    append_all(&consumer.http, ["a", "b"]).await;
    consumer.wait_for(json!({"scheduled": 2, "pending": 0})).await;
    says(
        "consumer show c",
        &[" 400d\n", "2 operations scheduled", "Next due:"],
    )
    .await;
    says("consumer list", &["delay 400d", "2 operations scheduled"]).await;
    says("erase --subject a --dry-run", &["c has not finished 1 of them"]).await;
    let report = json(&cluster, "explain --timeout 30s").await;
    assert_eq!(report["consumers"][0]["problems"], json!([]));
    let report = json(&cluster, "explain --subject b --timeout 30s").await;
    assert_eq!(report["consumers"][0]["causes"][0]["kind"], "scheduled");

    raftctl(&cluster, "deliver c --delay 1ms -- true")
        .await
        .expect(3, &["--update"]);
    let mut worker = deliver(&cluster, "c --delay 1ms --update -- true");
    consumer
        .wait_for(json!({"delay": "1ms", "scheduled": 0, "pending": 0}))
        .await;
    stop(&mut worker).await;
}

#[test_support::test]
async fn a_caller_without_the_permission_is_told_that_consumers_were_not_checked() {
    let directory = tempfile::tempdir().unwrap();
    let rules = "clients: allow\nrules: [{who: {commonName: ops}, may: [admin]}]";
    let (options, certificates) = situations::secured(directory.path(), rules);
    let cluster = TestCluster::start(options).await;
    let _ = certificates.client("ops", SystemTime::now());
    let files = [
        ("cacert", "peer-ca.crt"),
        ("cert", "client-ops.crt"),
        ("key", "client-ops.key"),
    ];
    let ops = files
        .map(|(flag, file)| format!("--{flag}={}", certificates.path(file).display()))
        .join(" ");
    raftctl(&cluster, &format!("{ops} consumer add mailer --start new"))
        .await
        .expect(0, &[]);
    raftctl(&cluster, &format!("{ops} health"))
        .await
        .expect(0, &["consumer mailer: "]);
    raftctl(&cluster, "consumer list").await.expect(3, &["read"]);
    for line in ["health", "explain"] {
        raftctl(&cluster, line)
            .await
            .expect(0, &["onsumers were not checked", "read"]);
        let report = json(&cluster, line).await;
        assert_eq!(report.get("consumers"), Some(&Value::Null), "{report}");
    }
}
