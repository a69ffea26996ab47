//! Archives in a real S3 server, which is killed, stopped, filled up and corrupted.

mod buckets;
mod clock;
mod clouds;
mod credentials;
mod expiry;
mod profiles;
mod restores;
mod servers;
mod stand_in;

use std::fs;
use std::path::{Path, PathBuf};

use processes::binaries;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::s3::TestS3Server;
use processes::volume::TestVolume;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use rustix::process::Signal;
use serde_json::Value;

const URL: &str = "s3://backups/clusters/one";

fn json(of: &FinishedProcess) -> Value {
    serde_json::from_str(&of.expect(0, &[]).text()).expect("it is JSON")
}

async fn start() -> (TestCluster, TestS3Server) {
    start_with(TestClusterConfig::quick().of(1)).await
}

async fn start_with(options: TestClusterConfig) -> (TestCluster, TestS3Server) {
    let cluster = TestCluster::start(options).await;
    let directory = cluster.directory().join("s3");
    let s3 = TestS3Server::start(&cluster, &directory, &[]).await;
    (cluster, s3)
}

async fn submit(cluster: &TestCluster, count: u64) {
    let lines: Vec<String> = (1..=count).map(|number| format!("operation-{number}")).collect();
    let submitted = cluster
        .raftctl_with(&["submit", "--stdin"], lines.join("\n").as_bytes())
        .await;
    submitted.expect(0, &[]);
}

async fn wait_for(archiver: &mut TestProcess, mark: usize, beginning: &str) -> String {
    let is_wanted = |line: &str| line.starts_with(beginning);
    archiver.wait_for_line_after(mark, beginning, is_wanted).await
}

/// The files below a directory whose path contains these words.
fn files(directory: &Path, words: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("it can be read") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                directories.push(path);
            } else if path.display().to_string().contains(words) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Restores the operations up to `at` to a new directory.
async fn restore(s3: &TestS3Server, cluster: &TestCluster, at: u64) -> FinishedProcess {
    let directory = cluster
        .directory()
        .join(format!("restored-{at}"))
        .display()
        .to_string();
    let at = at.to_string();
    let flags = [
        "restore",
        URL,
        "--at",
        &at,
        "--data-dir",
        &directory,
        "--id",
        "1",
        "--yes",
        "-o",
        "json",
    ];
    s3.archive(cluster, &flags).await
}

/// Archivers, two at a time, and the store are killed under load. The archive has all operations once, and any of them can be restored.
#[test_support::test(ObjectStore)]
async fn archive_in_s3_is_complete_after_kills_of_archivers_and_store() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let directory = cluster.directory().join("s3");
    let mut s3 = TestS3Server::start(&cluster, &directory, &[]).await;
    let load = cluster.load("load", 4, 5);
    let flags = ["--to", URL, "--flush-interval", "20ms"];
    for round in 1..=4 {
        let mut archivers = ["a", "b"].map(|name| s3.start_archive(name, &cluster, &flags));
        for archiver in &mut archivers {
            wait_for(archiver, 0, "archived the operations").await;
        }
        let marks = archivers.each_ref().map(TestProcess::mark);
        s3.kill().await;
        load.wait_for_acknowledgements(round * 50).await;
        s3.restart().await;
        for (archiver, mark) in archivers.iter_mut().zip(marks) {
            wait_for(archiver, mark, "archived the operations").await;
            archiver.kill().await;
        }
    }
    load.stop().await;
    s3.archive(&cluster, &["--to", URL, "--once"])
        .await
        .expect(0, &[]);
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    let last = logs[&1].len() as u64;
    let verified = json(&s3.archive(&cluster, &["verify", URL, "-o", "json"]).await);
    assert_eq!(verified["operations"], last, "{verified}");
    let listed = json(&s3.archive(&cluster, &["list", URL, "-o", "json"]).await);
    assert_eq!(
        (&listed["first"], &listed["last"]),
        (&1.into(), &last.into()),
        "{listed}"
    );

    for target in [1, last / 2, last] {
        let restored = json(&restore(&s3, &cluster, target).await);
        let operations = logs[&1].iter().take_while(|operation| operation.index <= target);
        let hash = operations.fold(0, |hash, operation| {
            running_hash(
                hash,
                OperationIndex(operation.index),
                Term(operation.term),
                &operation.data,
            )
        });
        assert_eq!(restored["running_hash"], format!("{hash:016x}"));
    }
}

/// A full bucket and an unresponsive store delay the archive. Nothing is lost.
#[test_support::test(ObjectStore)]
async fn archiver_waits_for_a_full_or_stopped_store() {
    let volume = TestVolume::mount(8);
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let mut s3 = TestS3Server::start(&cluster, &volume.path().join("s3"), &[]).await;
    submit(&cluster, 10).await;
    let flags = ["--to", URL, "--flush-interval", "20ms"];
    let mut archiver = s3.start_archive("archiver", &cluster, &flags);
    wait_for(&mut archiver, 0, "archived the operations up to 10").await;
    wait_for(&mut archiver, 0, "archived a snapshot").await;

    let ballast = volume.path().join("ballast");
    let filled = fs::write(&ballast, vec![1; 32 << 20]);
    assert!(filled.is_err(), "the volume has 8 MiB");
    let large = cluster.submit(1, vec![1; 1 << 20]).await;
    assert_eq!(large.expect("it is committed").index, 11);
    let failing = wait_for(&mut archiver, 0, "trying again").await;
    assert!(failing.contains(URL), "{failing}");
    fs::remove_file(&ballast).expect("it can be deleted");
    wait_for(&mut archiver, 0, "archived the operations up to 11").await;

    s3.signal(Signal::STOP);
    submit(&cluster, 10).await;
    s3.signal(Signal::CONT);
    wait_for(&mut archiver, 0, "archived the operations up to 21").await;
    let verified = json(&s3.archive(&cluster, &["verify", URL, "-o", "json"]).await);
    assert_eq!(verified["operations"], 21, "{verified}");
}

#[test_support::test(ObjectStore)]
async fn refusals_of_s3_say_what_to_do() {
    let (cluster, s3) = start().await;
    submit(&cluster, 3).await;
    for (url, variable, words) in [
        (
            "s3://no-such-bucket/a",
            ("AWS_REGION", ""),
            &["no-such-bucket", "create it"][..],
        ),
        (URL, ("AWS_ACCESS_KEY_ID", "unknown"), &["AWS_ACCESS_KEY_ID"]),
        (
            URL,
            ("AWS_SECRET_ACCESS_KEY", "wrong"),
            &["AWS_SECRET_ACCESS_KEY"],
        ),
        (URL, ("AWS_REGION", "eu-central-1"), &["AWS_REGION=us-east-1"]),
        (
            URL,
            ("AWS_ENDPOINT_URL", "https://127.0.0.1:1"),
            &["127.0.0.1:1", "check the endpoint"],
        ),
        (
            URL,
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:99999"),
            &["AWS_ENDPOINT_URL", "65535"],
        ),
        (
            URL,
            ("AWS_SESSION_TOKEN", "to\nken"),
            &["AWS_SESSION_TOKEN", "line break"],
        ),
        (URL, ("AWS_CA_BUNDLE", "/no/such/file"), &["/no/such/file"]),
    ] {
        for flags in [&["--to", url, "--once"][..], &["list", url]] {
            let rejected = s3.archive_with(&cluster, flags, &[variable]).await;
            rejected.expect(1, words);
            assert!(!rejected.stderr[0].contains("a-secret"), "{rejected:?}");
        }
    }
}

#[test_support::test(ObjectStore)]
async fn certificate_of_s3_is_verified() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let certificates = TestCertificates::create(&cluster.directory().join("tls"));
    let path = |name| certificates.path(name).display().to_string();
    let [cert, key, ca] = ["peer.crt", "peer.key", "peer-ca.crt"].map(path);
    let flags = ["--cert", &cert, "--key", &key];
    let directory = cluster.directory().join("s3");
    let s3 = TestS3Server::start(&cluster, &directory, &flags).await;
    submit(&cluster, 3).await;
    let rejected = s3.archive(&cluster, &["--to", URL, "--once"]).await;
    rejected.expect(1, &["not trusted", "AWS_CA_BUNDLE"]);
    let archived = s3
        .archive_with(&cluster, &["--to", URL, "--once"], &[("AWS_CA_BUNDLE", &ca)])
        .await;
    archived.expect(0, &[]);
}

#[test_support::test(ObjectStore)]
async fn corrupt_objects_in_s3_are_named_and_not_restored() {
    let (cluster, s3) = start().await;
    for _ in 0..3 {
        submit(&cluster, 5).await;
        s3.archive(&cluster, &["--to", URL, "--once"])
            .await
            .expect(0, &[]);
    }
    s3.archive(&cluster, &["verify", URL]).await.expect(0, &[]);
    let segments = files(&s3.bucket(), "/log/");
    let [first, second, _] = &segments[..] else {
        panic!("{segments:?}")
    };
    let intact = fs::read(second).expect("it can be read");
    let mut flipped = intact.clone();
    *flipped.last_mut().expect("it is not empty") ^= 1;
    let cut = intact[..intact.len() - 3].to_vec();
    let exchanged = fs::read(first).expect("it can be read");
    let restored = cluster.directory().join("restored-8");
    for (case, content) in [
        ("corrupt", flipped),
        ("truncated", cut),
        ("emptied", Vec::new()),
        ("exchanged", exchanged),
    ] {
        // In place, which keeps the attributes that the server has stored with the file.
        fs::write(second, content).expect("it can be written");
        let name = "log/00000000000000000006";
        let verified = s3.archive(&cluster, &["verify", URL]).await;
        verified.expect(1, &[name, "corrupt"]);
        let rejected = restore(&s3, &cluster, 8).await;
        rejected.expect(1, &[name, "corrupt"]);
        assert!(!restored.exists(), "{case}");
    }
    fs::write(second, intact).expect("it can be written");
    s3.archive(&cluster, &["verify", URL]).await.expect(0, &[]);
}

/// Beside a cap, old objects are deleted while the archive grows. Everything that `list` offers can be restored.
#[test_support::test(ObjectStore)]
async fn old_objects_in_s3_are_deleted() {
    let (cluster, s3) = start_with(TestClusterConfig::quick().of(1).with_cap()).await;
    let flags = [
        "--to",
        URL,
        "--flush-interval",
        "20ms",
        "--snapshot-every",
        "500ms",
        "--keep",
        "1s",
    ];
    let mut archiver = s3.start_archive("archiver", &cluster, &flags);
    submit(&cluster, 5).await;
    wait_for(&mut archiver, 0, "archived the operations up to 5").await;
    // Until a snapshot with the first operations is older than a second, and later snapshots have followed.
    let mut last = 5;
    while archiver
        .stdout()
        .iter()
        .filter(|line| line.starts_with("deleted"))
        .count()
        < 3
    {
        submit(&cluster, 1).await;
        last += 1;
        let mark = archiver.mark();
        wait_for(&mut archiver, mark, "archived a snapshot").await;
        assert!(last < 200, "nothing is deleted: {:?}", archiver.stdout());
    }
    wait_for(&mut archiver, 0, &format!("archived the operations up to {last}")).await;
    archiver.kill().await;
    s3.archive(&cluster, &["verify", URL])
        .await
        .expect(0, &["intact"]);
    let listed = json(&s3.archive(&cluster, &["list", URL, "-o", "json"]).await);
    let first = listed["restorable_from"].as_u64().expect("it can be restored");
    assert!(first > 1 && listed["restorable_to"] == last, "{listed}");
    assert!(
        !files(&s3.bucket(), "/log/")
            .iter()
            .any(|path| path.ends_with("00000000000000000001"))
    );
    for (at, code) in [(first - 1, 1), (first, 0), (last, 0)] {
        let words: &[&str] = if code == 0 { &[] } else { &["cannot restore"] };
        restore(&s3, &cluster, at).await.expect(code, words);
    }
}

/// It reaches the point at which it needs credentials, without another binary beside it.
#[test_support::test]
async fn raftctl_contains_the_client_for_s3() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let alone = directory.path().join("raftctl");
    std::fs::hard_link(binaries::path("raftctl"), &alone).expect("a new link");
    let half = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "")];
    let listed = process::run_with(&alone, &["archive", "list", URL], &half, &[]).await;
    listed.expect(1, &["AWS_SECRET_ACCESS_KEY is not"]);
}

#[test_support::test(ObjectStore)]
async fn lost_responses_do_not_end_a_single_run() {
    let (cluster, s3) = start().await;
    let proxy = servers::unreliable_proxy(s3.port()).await;
    for _ in 0..4 {
        submit(&cluster, 2).await;
        s3.archive(&cluster, &["--to", URL, "--endpoint", &proxy, "--once"])
            .await
            .expect(0, &[]);
    }
    let verified = json(&s3.archive(&cluster, &["verify", URL, "-o", "json"]).await);
    assert_eq!(verified["operations"], 8, "{verified}");
}
