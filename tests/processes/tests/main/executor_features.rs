//! What the default executor prints, the record of a directory's executor, and schedules and expiry beside `http` and `exec`.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::volume::{self, TestVolume};
use processes::wait::{eventually, holds_for, poll};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::expired_reads::wait_until_expired;
use crate::http_api::client::TestHttpClient;
use crate::sealed_history::on_volumes;

/// A segment of such a volume has 4 MiB.
pub(crate) const VOLUME_MEBIBYTES: u32 = 64;
pub(crate) const EXPIRING_JOBS: [&str; 2] = ["--expire=jobs/=1s", "--expire-grace=0s"];
/// This many jobs of [`noise`] fill two segments.
pub(crate) const JOBS: usize = 40;

/// 256 KiB of text that can hardly be compressed.
pub(crate) fn noise() -> String {
    (0..256 << 10).map(|_| rand::random_range('!'..='~')).collect()
}

pub(crate) async fn freed_bytes(cluster: &TestCluster, node: u32) -> Result<u64, String> {
    let metrics = http::get(cluster.replicator_http_port(node), "/metrics")
        .await?
        .body;
    let name = "raftlog_replicator_expiry_freed_bytes_total ";
    let bytes = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.parse().ok());
    bytes.ok_or(metrics)
}

pub(crate) async fn wait_until_freed(cluster: &TestCluster, node: u32, more_than: u64) -> u64 {
    eventually(&format!("replicator {node} to free space"), async || {
        let bytes = freed_bytes(cluster, node).await?;
        (bytes > more_than)
            .then_some(bytes)
            .ok_or(format!("{bytes} bytes"))
    })
    .await
}

/// Appends an event, and repeats that while a node has no space or no leader.
pub(crate) async fn append(cluster: &TestCluster, subject: &str, data: &str) -> u64 {
    let client = cluster.client(raftlog_client::Options::default());
    let operation = raftlog_client::NewOperation::new(data.to_owned()).subject(subject);
    let append = raftlog_client::Append::new([operation]);
    eventually("an append", async || {
        let appended = client.append(append.clone()).await;
        appended
            .map(|appended| appended.first_index)
            .map_err(|error| error.to_string())
    })
    .await
}

pub(crate) async fn schedule(cluster: &TestCluster, subject: &str, after: &str, data: &str) {
    let arguments = [
        "schedule",
        "set",
        "--subject",
        subject,
        "--name=due",
        "--after",
        after,
        data,
    ];
    cluster.raftctl(&arguments).await.expect(0, &[]);
}

pub(crate) async fn add_voter(cluster: &mut TestCluster) -> u32 {
    let node = cluster.start_new_node().await;
    let address = cluster.address(node).to_string();
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    cluster.promote(node).await;
    node
}

/// The subjects that the executors of all members have got. They fail while the file `down` exists, and reject the subjects of `bad/`
/// until the file `repaired` does.
struct DeliveredSubjects(tempfile::TempDir);

impl DeliveredSubjects {
    fn new() -> Self {
        let delivered = Self(tempfile::tempdir().unwrap());
        delivered.create("delivered");
        delivered
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn create(&self, name: &str) {
        fs::write(self.file(name), "").unwrap();
    }

    fn exec_flags(&self) -> Vec<String> {
        let script = format!(
            "cd {}; cat >/dev/null; [ ! -e down ] || exit 1; case $RAFTLOG_SUBJECT in *bad/*) [ -e repaired ] || exit 65;; esac; \
             echo \"$RAFTLOG_SUBJECT\" >>delivered",
            self.0.path().display()
        );
        let command = serde_json::json!(["sh", "-c", script]);
        vec![
            "--executor=exec".to_owned(),
            "--retry-backoff=10ms..100ms".to_owned(),
            format!("--exec-command={command}"),
        ]
    }

    async fn http_flags(&self) -> Vec<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("--http-url=http://{}/", listener.local_addr().unwrap());
        let file = self.file("delivered");
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let file = file.clone();
                tokio::spawn(async move { record_requests(connection, &file).await });
            }
        });
        vec!["--executor=http".to_owned(), url]
    }

    fn count(&self, prefix: &str) -> usize {
        let delivered = fs::read_to_string(self.file("delivered")).unwrap();
        delivered.lines().filter(|line| line.starts_with(prefix)).count()
    }

    async fn wait_for(&self, prefix: &str, expected: usize) {
        eventually(&format!("{expected} deliveries of {prefix}"), async || {
            let count = self.count(prefix);
            (count >= expected).then_some(()).ok_or(count.to_string())
        })
        .await;
    }
}

async fn record_requests(connection: TcpStream, file: &Path) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut line = String::new();
    let mut body = Vec::new();
    while connection.read_line(&mut line).await? > 0 {
        match line.trim_end().split_once(": ") {
            Some(("content-length", bytes)) => body.resize(bytes.parse().unwrap(), 0),
            Some(("ce-subject", subject)) => {
                let subject = format!("{subject}\n");
                OpenOptions::new()
                    .append(true)
                    .open(file)?
                    .write_all(subject.as_bytes())?;
            }
            None if line == "\r\n" => {
                connection.read_exact(&mut body).await?;
                connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
            }
            _ => {}
        }
        line.clear();
    }
    Ok(())
}

#[test_support::test]
async fn only_an_explicit_log_executor_prints_the_data_of_events() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let event = [
        "submit",
        "--subject=customers/7",
        "--header=card=secret",
        "secret",
    ];
    cluster.raftctl(&event).await.expect(0, &[]);
    cluster.submit(1, "plain").await.unwrap();
    let flood = ["submit", "--subject=customers/8", "--stdin"];
    cluster
        .raftctl_with(&flood, "secret\n".repeat(1_000).as_bytes())
        .await
        .expect(0, &[]);
    let replicator = cluster.replicator(1).process();
    for line in [
        "op=<6 bytes> at index=1",
        "op=plain at index=2",
        "op=<6 bytes> at index=1002",
    ] {
        replicator.wait_for_line(&format!("Node 1 executes {line}")).await;
    }
    let printed = replicator.stdout();
    assert!(printed.iter().filter(|line| line.contains(" executes ")).count() < 500);
    assert!(!printed.concat().contains("secret"));

    cluster.replicator(1).terminate().await;
    cluster.replicator(1).add_argument("--executor=log");
    cluster.replicator(1).start();
    cluster.raftctl(&event).await.expect(0, &[]);
    let replicator = cluster.replicator(1).process();
    replicator
        .wait_for_line("Node 1 executes op=secret at index=1003")
        .await;
}

#[test_support::test]
async fn directory_of_a_command_does_not_start_without_an_executor() {
    let delivered = DeliveredSubjects::new();
    delivered.create("down");
    let mut options = TestClusterConfig::quick().of(1);
    options.replicator_flags = delivered.exec_flags();
    let mut cluster = TestCluster::start(options).await;
    append(&cluster, "mails/1", "send").await;
    let replicator = cluster.replicator(1);
    replicator.terminate().await;
    let files = volume::files(replicator.directory());
    for flag in delivered.exec_flags() {
        replicator.remove_argument(&flag);
    }
    replicator.start();
    assert_eq!(replicator.process().wait().await.code(), Some(1));
    let refusal = replicator.process().stderr();
    assert!(
        matches!(&refusal[..], [line] if line.contains("--executor exec")),
        "{refusal:?}"
    );
    assert_eq!(volume::files(replicator.directory()), files);

    fs::remove_file(delivered.file("down")).unwrap();
    for flag in delivered.exec_flags() {
        replicator.add_argument(&flag);
    }
    replicator.start();
    delivered.wait_for("mails/1", 1).await;
}

fn with_early_snapshots(volumes: &BTreeMap<u32, TestVolume>) -> TestClusterConfig {
    let options = TestClusterConfig {
        volumes: volume::directories(volumes),
        ..TestClusterConfig::quick().of(u32::try_from(volumes.len()).unwrap())
    };
    options.with_node_flags(&["--snapshot-every-operations=10"])
}

/// `copies` is the number of members that deliver each event.
async fn check_schedules_and_expiry(
    delivered: &DeliveredSubjects,
    flags: Vec<String>,
    execute_on: &str,
    copies: usize,
) {
    let volumes = TestVolume::mount_each(2, VOLUME_MEBIBYTES);
    let mut options = with_early_snapshots(&volumes)
        .with_node_flags(&EXPIRING_JOBS)
        .with_replicator_flags(&["--execute-on", execute_on]);
    options.replicator_flags.extend(flags);
    let mut cluster = TestCluster::start(options).await;
    let order = append(&cluster, "orders/1", "placed").await;
    schedule(&cluster, "reminders/1", "100ms", "due").await;
    for _ in 0..JOBS {
        append(&cluster, "jobs/1", &noise()).await;
    }
    delivered.wait_for("reminders/1", copies).await;
    delivered.wait_for("jobs/1", copies * JOBS).await;
    for node in cluster.numbers() {
        wait_until_freed(&cluster, node, 0).await;
    }

    let added = add_voter(&mut cluster).await;
    cluster.make_leader(added).await;
    schedule(&cluster, "reminders/2", "100ms", "due").await;
    delivered
        .wait_for("reminders/2", if copies == 1 { 1 } else { copies + 1 })
        .await;
    assert_eq!(
        delivered.count("orders/1"),
        copies,
        "the new member begins at a snapshot"
    );
    assert_eq!(delivered.count("$"), 0);
    let order = TestHttpClient::at(cluster.address(added))
        .get(&format!("/v1/operations/{order}"))
        .await;
    assert_eq!(order.status, 200);
}

#[test_support::test]
async fn schedules_and_expiry_work_with_http_on_the_leader() {
    let delivered = DeliveredSubjects::new();
    check_schedules_and_expiry(&delivered, delivered.http_flags().await, "leader", 1).await;
}

#[test_support::test]
async fn schedules_and_expiry_work_with_a_command_on_every_node() {
    let delivered = DeliveredSubjects::new();
    check_schedules_and_expiry(&delivered, delivered.exec_flags(), "every-node", 2).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn schedules_and_expiry_work_with_the_other_placements() {
    let delivered = DeliveredSubjects::new();
    check_schedules_and_expiry(&delivered, delivered.http_flags().await, "every-node", 2).await;
    let delivered = DeliveredSubjects::new();
    check_schedules_and_expiry(&delivered, delivered.exec_flags(), "leader", 1).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn stuck_executor_loses_no_expired_job_and_heals_the_full_disk() {
    let delivered = DeliveredSubjects::new();
    delivered.create("down");
    let volumes = TestVolume::mount_each(1, 2 * VOLUME_MEBIBYTES);
    let mut options = on_volumes(&volumes).with_node_flags(&EXPIRING_JOBS);
    options.replicator_flags = delivered.exec_flags();
    let cluster = TestCluster::start(options).await;
    let client = TestHttpClient::at(cluster.address(1));
    let append_job = async || {
        let response = client
            .request("POST /v1/operations?subject=jobs/1", &[], noise())
            .await;
        (response.status == 200)
            .then_some(())
            .ok_or(format!("{response:?}"))
    };
    let mut jobs = 0;
    while poll(Duration::from_secs(3), Duration::from_millis(200), append_job)
        .await
        .is_ok()
    {
        jobs += 1;
    }
    assert_eq!(freed_bytes(&cluster, 1).await, Ok(0));
    volumes[&1].fill(0);
    fs::remove_file(delivered.file("down")).unwrap();
    for _ in 0..jobs / 2 {
        eventually("space for another job", append_job).await;
    }
    delivered.wait_for("jobs/1", jobs + jobs / 2).await;
}

#[test_support::test]
async fn parked_job_holds_its_rule_back() {
    let delivered = DeliveredSubjects::new();
    let flags = ["--expire=jobs/=2s", "--expire=metrics/=2s", "--expire-grace=0s"];
    let mut options = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    options.replicator_flags = delivered.exec_flags();
    let cluster = TestCluster::start(options.with_replicator_flags(&["--on-failure=park"])).await;
    let client = TestHttpClient::at(cluster.address(1));
    let job = client.append("jobs/bad/1", "resize").await;
    wait_until_expired(&client, client.append("metrics/1", "7").await).await;
    eventually("the status to name the executor", async || {
        let status = cluster.raftctl(&["expiry", "status"]).await.text();
        status
            .contains("The executor has held")
            .then_some(())
            .ok_or(status)
    })
    .await;
    holds_for(Duration::from_millis(500), "the job to stay", async || {
        let response = client.get(&format!("/v1/operations/{job}")).await;
        (response.status == 200)
            .then_some(())
            .ok_or(format!("{response:?}"))
    })
    .await;
    delivered.create("repaired");
    cluster
        .raftctl(&["parked", "retry", "--all"])
        .await
        .expect(0, &[]);
    delivered.wait_for("jobs/bad/1", 1).await;
    wait_until_expired(&client, job).await;
}

#[test_support::test]
async fn new_member_gets_a_parked_operation_from_before_its_history() {
    const CAP: &str = "--retain-operations=1";
    let delivered = DeliveredSubjects::new();
    let volumes = TestVolume::mount_each(1, VOLUME_MEBIBYTES);
    let mut options =
        with_early_snapshots(&volumes).with_replicator_flags(&["--on-failure=park", "--execute-on=leader"]);
    options.replicator_flags.extend(delivered.exec_flags());
    let mut cluster = TestCluster::prepare(options).await;
    cluster.replicator(1).add_argument(CAP);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let parked = append(&cluster, "bad/1", "send").await;
    eventually("the parked operation to be dropped", async || {
        append(&cluster, "orders/1", &noise()).await;
        let replicator = cluster.status(1).await.unwrap().replicator.unwrap_or_default();
        (replicator.first_index > parked)
            .then_some(())
            .ok_or(format!("{replicator:?}"))
    })
    .await;
    cluster.replicator(1).terminate().await;
    cluster.replicator(1).remove_argument(CAP);
    cluster.replicator(1).start();
    for _ in 0..JOBS {
        append(&cluster, "orders/2", &noise()).await;
    }

    let added = add_voter(&mut cluster).await;
    cluster.make_leader(added).await;
    append(&cluster, "orders/3", "placed").await;
    delivered.wait_for("orders/3", 1).await;
    delivered.create("repaired");
    cluster
        .raftctl(&["parked", "retry", "--all"])
        .await
        .expect(0, &[]);
    delivered.wait_for("bad/1", 1).await;
}
