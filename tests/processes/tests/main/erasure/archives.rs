//! An archive masks erased data at once, can bring them back for a while, and then loses them.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use processes::cluster::TestCluster;
use processes::process::{self, FinishedProcess, TestProcess};
use processes::s3::{self, TestS3Server};
use processes::wait::eventually;
use processes::{binaries, http};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{
    DATA, ERROR, HEADER, SECRET, SUBJECT, append_other, append_secret, assert_fails, assert_no_secret,
    directories, erasable, erase, history, park, printed, wait_until_stored, with_tombstones,
};
use crate::consumers::append_all;
use crate::http_api::client::TestHttpClient;
use crate::recover::{copy, recover};

pub(super) struct ErasureArchiveFixture<'a> {
    url: String,
    /// Where its objects are files.
    directory: PathBuf,
    environment: Vec<(&'a str, &'a str)>,
}

impl ErasureArchiveFixture<'_> {
    pub(super) fn beside(cluster: &TestCluster) -> Self {
        Self::named(cluster, "archive")
    }

    pub(super) fn named(cluster: &TestCluster, name: &str) -> Self {
        let directory = cluster.directory().join(name);
        Self {
            url: format!("file://{}", directory.display()),
            directory,
            environment: Vec::new(),
        }
    }

    fn arguments(&self, cluster: &TestCluster, more: &[&str]) -> Vec<String> {
        cluster.with_addresses(&[&["archive", "--to", &self.url], more].concat())
    }

    /// Runs `raftctl archive`, which has to succeed.
    pub(super) async fn run(&self, cluster: &TestCluster, more: &[&str]) -> FinishedProcess {
        let arguments = self.arguments(cluster, more);
        let finished = process::run_with(binaries::path("raftctl"), &arguments, &self.environment, b"").await;
        finished.expect(0, &[]);
        finished
    }

    async fn status(&self, cluster: &TestCluster, more: &[&str]) -> FinishedProcess {
        let arguments =
            cluster.with_addresses(&[&["erase", "status", "--archive", &self.url], more].concat());
        process::run_with(binaries::path("raftctl"), &arguments, &self.environment, b"").await
    }

    /// Puts the secret into a segment that is long enough to be compressed, and a worker's error into a snapshot.
    async fn store_secret(&self, cluster: &TestCluster) {
        append_secret(cluster).await;
        append_all(&TestHttpClient::at(cluster.address(1)), vec!["orders/1"; 200]).await;
        park(cluster, "mail", SUBJECT, ERROR).await;
        append_other(cluster).await;
        self.run(cluster, &["--once"]).await;
        wait_until_stored(&self.directory, HEADER, "/log/").await;
        wait_until_stored(&self.directory, ERROR, "/snapshots/").await;
    }

    /// The archivers apply erasures at once, and have their metrics at the spare ports 1 and 2.
    fn start_two_archivers(&self, cluster: &TestCluster) -> [TestProcess; 2] {
        [1, 2].map(|number| {
            let listen = format!("--http-listen=127.0.0.1:{}", cluster.spare_port(number));
            let arguments = self.arguments(cluster, &["--flush-interval=20ms", "--erase-after=0s", &listen]);
            TestProcess::spawn_with(
                "archiver",
                binaries::path("raftctl"),
                &arguments,
                &self.environment,
                Stdio::null(),
            )
        })
    }

    async fn assert_masked(&self, cluster: &TestCluster) {
        let text = self.run(cluster, &["read", "--output=json"]).await.text();
        assert!(
            text.contains(SUBJECT) && text.contains("kept") && !text.contains(SECRET),
            "{text}"
        );
    }

    async fn wait_until_erased(&self, cluster: &TestCluster) {
        self.status(cluster, &["--wait", "--timeout=1m"])
            .await
            .expect(0, &["are done", &self.url]);
        assert_no_secret(&self.directory);
        self.assert_masked(cluster).await;
    }

    /// Replaces the only member by a restored one, and returns the report.
    pub(super) async fn restore(
        &self,
        cluster: &mut TestCluster,
        with_replicator: bool,
        more: &[&str],
    ) -> Value {
        cluster.kill_all().await;
        cluster.node(1).delete_directory();
        cluster.replicator(1).delete_directory();
        let [node, replicator] = directories(cluster, 1).map(|it| it.display().to_string());
        let mut flags = vec!["restore", "--data-dir", &node, "--id=1", "--yes", "--output=json"];
        if with_replicator {
            flags.extend(["--replicator-data-dir", &replicator]);
        }
        flags.extend(more);
        let report = printed(&self.run(cluster, &flags).await, 0);
        assert_eq!(
            report["replicator_data_dir"].is_string(),
            with_replicator,
            "{report}"
        );
        cluster.start_all();
        cluster.wait_until_ready().await;
        report
    }
}

#[test_support::test]
async fn restores_obey_an_erasure_unless_they_undo_it() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let archive = ErasureArchiveFixture::beside(&cluster);
    archive.store_secret(&cluster).await;
    let last = append_secret(&cluster).await;
    let original = history(&cluster, 1).await;
    let tombstones = with_tombstones(original.clone());

    let flags = [
        "erase",
        "--subject",
        SUBJECT,
        "--yes",
        "--archive",
        &archive.url,
        "--timeout=2s",
    ];
    assert_fails(&cluster.raftctl(&flags).await, "nothing was erased");
    archive.run(&cluster, &["--once"]).await;
    let index = erase(&cluster, &["--archive", &archive.url]).await;
    assert_eq!(index, last + 1);
    // The member remembers its archive, although no archiver has called since its start.
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_fails(
        &cluster.raftctl(&["erase", "status", "--wait"]).await,
        "--archive URL",
    );
    archive.run(&cluster, &["--once"]).await;
    assert_fails(&archive.status(&cluster, &[]).await, "--erase-after");
    archive.assert_masked(&cluster).await;

    for with_replicator in [false, true] {
        for target in [last, index] {
            archive
                .restore(&mut cluster, with_replicator, &[&format!("--at={target}")])
                .await;
            let log = history(&cluster, 1).await;
            assert_eq!(log.len() as u64, target);
            for (restored, tombstone) in log.iter().zip(&tombstones) {
                assert_eq!(
                    (&restored.data, &restored.headers, restored.erased),
                    (&tombstone.data, &tombstone.headers, tombstone.erased)
                );
                // Tombstones in the log of a node get new hashes.
                if with_replicator {
                    assert_eq!(restored, tombstone);
                }
            }
            for directory in directories(&mut cluster, 1) {
                assert_no_secret(&directory);
            }
            assert_fails(
                &cluster.raftctl(&["erase", "status", "--wait"]).await,
                "--archive URL",
            );
            assert_fails(&archive.status(&cluster, &[]).await, "predecessor");
        }
        let without_archive = cluster.raftctl(&["erase", "status", "--gone=archive"]).await;
        without_archive.expect(0, &["are done", "Not checked: the archive"]);

        let report = archive
            .restore(
                &mut cluster,
                with_replicator,
                &[&format!("--ignore-erasure={index}")],
            )
            .await;
        assert_eq!(
            report["undone"],
            json!({"restored": 2, "lost": 0, "still_erased": 0})
        );
        let mut log = history(&cluster, 1).await;
        assert_eq!(log.pop().unwrap().data, "erased");
        assert_eq!(log, original);
    }

    // The objects of the first cluster keep the data that its successor erases.
    archive.run(&cluster, &["--once"]).await;
    let flags = [
        "erase",
        "--subject",
        SUBJECT,
        "--yes",
        "--wait",
        "--archive",
        &archive.url,
    ];
    assert_fails(&cluster.raftctl(&flags).await, "predecessor");
    for delay in ["--erase-after=7d", "--erase-after=0s"] {
        archive.run(&cluster, &["--once", delay]).await;
        assert_fails(&archive.status(&cluster, &[]).await, "predecessor");
    }
}

#[test_support::test]
async fn a_recovery_to_before_an_erasure_is_not_done_until_its_repeat() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let archive = ErasureArchiveFixture::beside(&cluster);
    append_secret(&cluster).await;
    append_other(&cluster).await;
    archive.run(&cluster, &["--once"]).await;
    cluster.kill_all().await;
    let directories = directories(&mut cluster, 1);
    for directory in &directories {
        copy(directory, &directory.with_extension("backup"));
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    let forgotten = format!("before erasure {}", erase(&cluster, &[]).await);
    archive.run(&cluster, &["--once", "--erase-after=0s"]).await;

    cluster.kill_all().await;
    for directory in &directories {
        fs::remove_dir_all(directory).unwrap();
        fs::rename(directory.with_extension("backup"), directory).unwrap();
    }
    let [node, replicator] = &directories;
    let history = format!("--replicator-data-dir={}", replicator.display());
    recover(node, &["--as-single-voter", &history, "--yes"])
        .await
        .expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_fails(&cluster.raftctl(&["erase", "status"]).await, "--archive URL");
    let without_archive = cluster.raftctl(&["erase", "status", "--gone=archive"]).await;
    without_archive.expect(0, &["no copy was checked"]);
    let wait = ["--wait", "--timeout=1m"];
    assert_fails(&archive.status(&cluster, &wait).await, &forgotten);

    let another = cluster.raftctl(&["erase", "--index=2", "--yes"]).await;
    another.expect(0, &["is committed"]);
    archive.run(&cluster, &["--once"]).await;
    assert_fails(&archive.status(&cluster, &wait).await, &forgotten);

    erase(&cluster, &[]).await;
    archive.run(&cluster, &["--once"]).await;
    assert_fails(&archive.status(&cluster, &wait).await, "delete the objects");
}

#[test_support::test]
async fn an_erasure_is_done_only_with_every_known_archive() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let [first, second] = ["first", "second"].map(|name| ErasureArchiveFixture::named(&cluster, name));
    append_secret(&cluster).await;
    for archive in [&first, &second] {
        archive.run(&cluster, &["--once"]).await;
    }
    erase(&cluster, &[]).await;
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    second.run(&cluster, &["--once", "--erase-after=0s"]).await;
    let names_first = "/first: blocked";
    assert_fails(&second.status(&cluster, &["--wait"]).await, names_first);
    let status = printed(&second.status(&cluster, &["--output=json"]).await, 1);
    assert_eq!(status["archives"][0]["state"], "done");
    assert_eq!(status["archive"], status["archives"][1]);
    let name = status["archive"]["url"].as_str().unwrap();
    for (gone, code) in [
        (name, 0),
        ("archive", 0),
        (&second.url, 1),
        ("s3://key:hunter2@bucket", 2),
    ] {
        let status = second.status(&cluster, &["--gone", gone]).await;
        assert_eq!(status.code, code, "{gone}");
        assert!(!format!("{:?}", status.stderr).contains("hunter2"));
    }

    // Another path leads to the same archive.
    let link = ErasureArchiveFixture::named(&cluster, "link");
    std::os::unix::fs::symlink(&first.directory, &link.directory).unwrap();
    let both = ["--archive", &link.url];
    assert_fails(&second.status(&cluster, &both).await, "lacks the erasure");
    first.run(&cluster, &["--once", "--erase-after=0s"]).await;
    second.status(&cluster, &both).await.expect(0, &["are done"]);

    // A restored cluster knows where it came from.
    first.restore(&mut cluster, true, &[]).await;
    let new = ErasureArchiveFixture::named(&cluster, "new");
    new.run(&cluster, &["--once", "--erase-after=0s"]).await;
    new.status(&cluster, &[]).await.expect(1, &[names_first]);
}

#[test_support::test]
async fn two_archivers_erase_from_a_directory_for_good() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let archive = ErasureArchiveFixture::beside(&cluster);
    archive.store_secret(&cluster).await;
    let id = cluster.status(1).await.unwrap().cluster_id;
    fs::write(
        archive
            .directory
            .join(format!("{id:016x}/level3/log/.incomplete-left")),
        DATA,
    )
    .unwrap();
    wait_until_stored(&archive.directory, DATA, ".incomplete-").await;
    let archivers = archive.start_two_archivers(&cluster);
    append_secret(&cluster).await;
    let tombstones = with_tombstones(history(&cluster, 1).await);

    let index = erase(&cluster, &["--archive", &archive.url]).await;
    archive.wait_until_erased(&cluster).await;
    drop(archivers);
    let unchecked = [
        "removed members",
        "old versions of objects",
        "backups",
        "logs",
        "copies of readers",
    ];
    archive.status(&cluster, &[]).await.expect(0, &unchecked);
    let status = printed(&archive.status(&cluster, &["--output=json"]).await, 0);
    assert_eq!(status["not_checked"], json!(unchecked));
    archive.run(&cluster, &["verify"]).await.expect(0, &["intact"]);

    let directory = format!("--data-dir={}/undone", cluster.directory().display());
    let undo = format!("--ignore-erasure={index}");
    let flags = [
        "archive",
        "restore",
        &archive.url,
        &directory,
        "--id=1",
        "--yes",
        &undo,
    ];
    assert_fails(&cluster.raftctl(&flags).await, "its data are gone");
    archive.restore(&mut cluster, true, &[]).await;
    assert!(history(&cluster, 1).await.starts_with(&tombstones));
    assert_no_secret(cluster.directory());
}

/// Starts a proxy that refuses to replace objects while the flag is set, and returns its URL.
async fn start_write_once_proxy(port: u16, rejects: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, port, Arc::clone(&rejects)));
        }
    });
    url
}

async fn forward(mut client: TcpStream, port: u16, rejects: Arc<AtomicBool>) -> io::Result<()> {
    const REJECTION: &[u8] =
        b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n<Error><Code>AccessDenied</Code></Error>";
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut request = vec![0; 1 << 16];
    let mut response = vec![0; 1 << 16];
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let bytes = &request[..read?];
                if bytes.is_empty() {
                    return Ok(());
                }
                if rejects.load(Ordering::Relaxed) && String::from_utf8_lossy(bytes).contains("\r\nif-match:") {
                    break;
                }
                server.write_all(bytes).await?;
            }
            read = server.read(&mut response) => match read? {
                0 => return Ok(()),
                length => client.write_all(&response[..length]).await?,
            },
        }
    }
    client.write_all(REJECTION).await?;
    client.shutdown().await?;
    // An unread body would reset the connection before the client has the rejection.
    client.read_to_end(&mut request).await.map(drop)
}

async fn wait_for_failing_gauges(cluster: &TestCluster, value: u8) {
    let wanted = format!("raftlog_archive_erasure_failing {value}");
    for number in [1, 2] {
        eventually(&wanted, async || {
            let metrics = http::get(cluster.spare_port(number), "/metrics").await?.body;
            let is_shown = metrics.lines().any(|line| line == wanted);
            is_shown.then_some(()).ok_or(metrics)
        })
        .await;
    }
}

#[test_support::test(ObjectStore)]
async fn two_archivers_erase_from_s3_once_the_bucket_allows_it() {
    let cluster = TestCluster::start(erasable(1)).await;
    let server = TestS3Server::start(&cluster, &cluster.directory().join("s3"), &[]).await;
    let rejects = Arc::new(AtomicBool::new(true));
    let proxy = start_write_once_proxy(server.port(), Arc::clone(&rejects)).await;
    let archive = ErasureArchiveFixture {
        url: format!("s3://{}/one", s3::BUCKET),
        directory: server.bucket(),
        environment: vec![
            ("AWS_ENDPOINT_URL", proxy.as_str()),
            ("AWS_ACCESS_KEY_ID", s3::KEY),
            ("AWS_SECRET_ACCESS_KEY", s3::SECRET),
            ("AWS_REGION", "us-east-1"),
        ],
    };
    archive.store_secret(&cluster).await;
    let mut archivers = archive.start_two_archivers(&cluster);

    erase(&cluster, &["--wait", "--gone=archive"]).await;
    for archiver in &mut archivers {
        let explains = |line: &str| line.contains("an erasure has to overwrite objects");
        archiver.wait_for_line_after(0, "the refusal", explains).await;
    }
    wait_for_failing_gauges(&cluster, 1).await;
    assert_fails(&archive.status(&cluster, &[]).await, "see the archiver's output");
    wait_until_stored(&archive.directory, HEADER, "/log/").await;
    archive.assert_masked(&cluster).await;

    rejects.store(false, Ordering::Relaxed);
    wait_for_failing_gauges(&cluster, 0).await;
    archive.wait_until_erased(&cluster).await;
    archive.run(&cluster, &["verify"]).await.expect(0, &["intact"]);
}

/// An archiver of version 0.3.0 has stored only the uncompressed segments of such a cluster: neither rules, nor snapshots, nor levels.
#[test_support::test]
async fn an_erasure_without_a_rule_in_the_archive_is_obeyed_and_applied() {
    let cluster = TestCluster::start(erasable(1)).await;
    let archive = ErasureArchiveFixture::beside(&cluster);
    append_secret(&cluster).await;
    append_other(&cluster).await;
    archive.run(&cluster, &["--once"]).await;
    erase(&cluster, &["--wait", "--gone=archive"]).await;
    archive.run(&cluster, &["--once"]).await;
    let id = cluster.status(1).await.unwrap().cluster_id;
    for objects in ["erasures", "snapshots", "feature-level"] {
        fs::remove_dir_all(archive.directory.join(format!("{id:016x}/{objects}"))).unwrap();
    }
    wait_until_stored(&archive.directory, HEADER, "/log/").await;
    assert_fails(
        &archive.status(&cluster, &[]).await,
        "an archiver of this version",
    );
    archive.assert_masked(&cluster).await;

    archive.run(&cluster, &["--once", "--erase-after=0s"]).await;
    archive.wait_until_erased(&cluster).await;
    archive.run(&cluster, &["verify"]).await.expect(0, &["intact"]);
}

#[test_support::test]
async fn a_periodic_erasure_continues_after_the_last_unless_one_was_undone() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let archive = ErasureArchiveFixture::beside(&cluster);
    let first_erased = async |cluster: &TestCluster| {
        erase(cluster, &["--before=2999-01-01T00:00:00Z", "--force"]).await;
        let erasure = history(cluster, 1).await.pop().unwrap();
        serde_json::from_slice::<Value>(&erasure.data).unwrap()["from"].clone()
    };
    for _ in 0..2 {
        let index = append_secret(&cluster).await;
        archive.run(&cluster, &["--once"]).await;
        assert_eq!(first_erased(&cluster).await, index);
    }
    archive.run(&cluster, &["--once"]).await;
    archive.restore(&mut cluster, true, &["--ignore-erasure=2"]).await;
    assert_eq!(first_erased(&cluster).await, 1);
}
