//! Delivery to commands, the stop, the terminal, and mistakes in the flags.

use std::fs;

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::wait::eventually;
use raftlog_client::NewOperation;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use test_support::requirements;

use super::{deliver, stop, wait_for_status, wait_until_declared};
use crate::consumers::ConsumerHttpClient;
use crate::delivery::append;

const SCRIPT: &str = r#"cd "$(dirname "$0")"
data=$(cat)
case $data in
  bad) echo "no such user" >&2; exit 65 ;;
  again) mkdir failed && exit 1 ;;
  slow) touch began; until [ -e go ]; do sleep 0.05; done ;;
esac
echo "$RAFTLOG_CONSUMER $RAFTLOG_SUBJECT $RAFTLOG_TAGS $data $RAFTLOG_IDEMPOTENCY_KEY" >> done
"#;

#[test_support::test]
async fn a_command_gets_each_operation_and_may_finish_at_a_stop() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let path = |name: &str| cluster.directory().join(name);
    fs::write(path("script"), SCRIPT).unwrap();
    let operations = [("b", "bad"), ("a", "again"), ("a", "slow"), ("a", "last")];
    append(
        &cluster,
        operations.map(|(subject, data)| NewOperation::new(data).subject(subject).tags(["u", "t"])),
    )
    .await;
    let command = format!("-- sh {}", path("script").display());
    let mut process = deliver(
        &cluster,
        &format!("m --start first --retry-backoff 1ms..1ms {command}"),
    );
    wait_until_declared(&mut process).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "m");
    consumer.wait_for(json!({"parked": 1})).await;
    assert_eq!(
        consumer.queues("state=parked").await[0]["error"],
        "exit code 65: no such user"
    );
    eventually("the slow command", async || {
        fs::metadata(path("began")).map_err(|error| error.to_string())
    })
    .await;
    process.signal(Signal::TERM);
    process
        .wait_for_line_after(0, "its stop", |line| line.starts_with("stopping"))
        .await;
    fs::write(path("go"), "").unwrap();
    assert_eq!(process.wait().await.code(), Some(0));
    consumer.wait_for(json!({"leased": 0, "pending": 2})).await;
    let lease = consumer.lease("").await;
    assert!(consumer.end(&lease, json!({"action": "release"})).await);

    // The next instance has a terminal.
    let words = cluster.with_addresses(&["deliver", "m", &command]).join(" ");
    let line = format!(
        "stty cols 200; TERM=xterm exec {} {words}",
        binaries::path("raftctl").display()
    );
    let screen = path("screen").display().to_string();
    let mut terminal = TestProcess::spawn(
        "terminal",
        &requirements::binary("script"),
        &["-qfc", &line, &screen],
    );
    eventually("the progress", async || {
        let text = fs::read_to_string(&screen).unwrap_or_default();
        let has_all = ["1 delivered, ", "; 1 pending; the oldest ", "; 1 queue parked"]
            .iter()
            .all(|part| text.contains(part));
        has_all.then_some(()).ok_or(text)
    })
    .await;
    terminal.kill().await;
    let done = fs::read_to_string(path("done")).unwrap();
    let beginnings: Vec<_> = done.lines().map(|line| line.split('-').next().unwrap()).collect();
    assert_eq!(
        beginnings,
        ["m a t,u again 2", "m a t,u slow 3", "m a t,u last 4"]
    );
    assert!(
        done.trim_end()
            .ends_with(lease["operations"][0]["id"].as_str().unwrap()),
        "{done}"
    );

    for (line, code, words) in [
        ("m", 2, "give --http-url URL, or a command"),
        ("m --batch 2 -- true", 2, "--batch does not apply"),
        (
            "m --http-url http://127.0.0.1:1 -- true",
            2,
            "--http-url does not apply",
        ),
        (
            "m --http-url http://127.0.0.1:1 --http-token-file /missing",
            2,
            "--http-token-file",
        ),
        (
            "m --http-down-status 410 -- true",
            2,
            "--http-down-status does not apply",
        ),
        (
            "m --http-down-status 410,200 --http-url http://127.0.0.1:1",
            2,
            "--http-down-status",
        ),
        ("m --on-failure park -- true", 2, "--on-failure"),
        ("new -- true", 3, "start"),
        ("m --prefix other -- true", 3, "--update"),
    ] {
        let arguments: Vec<&str> = ["deliver"].into_iter().chain(line.split(' ')).collect();
        cluster.raftctl(&arguments).await.expect(code, &[words]);
    }
    let port = cluster.spare_port(0);
    let mut rejected = deliver(
        &cluster,
        &format!("m --prefix other --http-listen 127.0.0.1:{port} -- true"),
    );
    wait_for_status(port, json!({"/problem/reason": "CONSUMER_DIFFERS"})).await;
    let mut updating = deliver(&cluster, "m --prefix other --update -- true");
    wait_for_status(port, json!({"/problem": null, "/figures/pending": 0})).await;
    stop(&mut rejected).await;
    stop(&mut updating).await;
}

#[test_support::test]
async fn an_attempt_that_outlasts_the_drain_stays_pending() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let script = cluster.directory().join("script");
    // The command would succeed within the default drain.
    fs::write(&script, r#"touch "$(dirname "$0")/began"; exec sleep 9"#).unwrap();
    append(&cluster, [NewOperation::new("x").subject("a")]).await;
    let flags = "m --start first --drain 1ms";
    let mut process = deliver(&cluster, &format!("{flags} -- sh {}", script.display()));
    eventually("the command", async || {
        fs::metadata(cluster.directory().join("began")).map_err(|error| error.to_string())
    })
    .await;
    let log = stop(&mut process).await;
    assert!(log.contains("operation 1 is aborted"), "{log}");
    let consumer = ConsumerHttpClient::at(&cluster, 1, "m");
    consumer
        .wait_for(json!({"pending": 1, "leased": 0, "failing": 0}))
        .await;
}

#[test_support::test]
async fn a_signal_to_every_process_counts_no_failed_attempt() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let script = cluster.directory().join("script");
    let guard = cluster.directory().join("guard");
    fs::write(&script, r#"echo $PPID > "$(dirname "$0")/guard"; exec sleep 600"#).unwrap();
    append(&cluster, [NewOperation::new("x").subject("a")]).await;
    let flags = "m --start first --attempts-max 1 --attempt-timeout 10m";
    let mut process = deliver(&cluster, &format!("{flags} -- sh {}", script.display()));
    // The guard leads the group of the command.
    let group = eventually("the command", async || {
        let text = fs::read_to_string(&guard).unwrap_or_default();
        let number = text.strip_suffix('\n').and_then(|line| line.parse().ok());
        number.and_then(Pid::from_raw).ok_or(text)
    })
    .await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "m");
    assert!(consumer.queues("state=leased").await[0]["worker"].is_string());
    kill_process_group(group, Signal::TERM).unwrap();
    let log = stop(&mut process).await;
    assert!(!log.contains("has failed"), "{log}");
    let expected = json!({"pending": 1, "leased": 0, "failing": 0, "parked": 0});
    consumer.wait_for(expected).await;
}
