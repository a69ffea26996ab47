//! Archives a state machine, and restores it from S3 and from the same files as a directory. Half of the data are in a
//! snapshot, and half in the operations after it.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::s3::TestS3Server;
use processes::wait::eventually_within;
use raftlog_client::{Options as ClientOptions, WaitFor};
use state_machine::{Batch, Failed, Listen, Position, QueryError, Snapshot, StateMachine, serve_until};
use test_support::requirements;

const URL: &str = "s3://backups/archive";
/// The size of the archive.
const GIBIBYTES: u32 = 10;
const MEBIBYTE: usize = 1 << 20;
/// Memory limit of archiver and restore in MiB, whatever the size of the archive.
const MEMORY_MAX: u64 = 256;
/// Time limit of a step, on a slow disk and without optimization.
const STEP_TIMEOUT: Duration = Duration::from_mins(30);
/// The archiver runs after this many operations, before the replicator drops any.
const ARCHIVE_EVERY: u32 = 512;

/// A state machine whose snapshot after the first operation is large. Later snapshots are not archived, and are empty.
struct LargeSnapshotStateMachine {
    position: Position,
    mebibytes: u32,
}

impl StateMachine for LargeSnapshotStateMachine {
    fn position(&mut self) -> Result<Position, Failed> {
        Ok(self.position)
    }

    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
        self.position = batch.position();
        Ok(batch.iter().map(|_| Vec::new()).collect())
    }

    fn query(&mut self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(Vec::new())
    }

    fn snapshot(&mut self) -> Result<Snapshot, Failed> {
        let mebibytes = if self.position.applied_index == 1 {
            self.mebibytes
        } else {
            0
        };
        let piece = vec![7; MEBIBYTE];
        Ok(Box::new(move |out| {
            for _ in 0..mebibytes {
                out.write_all(&piece)?;
            }
            Ok(())
        }))
    }

    fn restore(&mut self, position: Position, _: &mut dyn Read) -> Result<(), Failed> {
        self.position = position;
        Ok(())
    }
}

#[test_support::test]
async fn a_large_archive_is_written_and_restored_in_little_memory() {
    requirements::go_binary("versitygw");
    let half = GIBIBYTES * 512;
    let sockets = tempfile::tempdir().expect("a directory");
    let mut cluster = start(&sockets.path().join("machine"), half).await;
    let s3 = TestS3Server::start(&cluster, &cluster.directory().join("s3"), &[]).await;
    let memory = fill(&cluster, &s3, half).await;
    assert!(memory <= MEMORY_MAX, "the archiver took {memory} MiB");
    cluster.kill_all().await;
    cluster.node(1).delete_directory();
    cluster.replicator(1).delete_directory();
    let target = cluster.directory().join("target").display().to_string();
    for url in [&format!("file://{}/archive", s3.bucket().display()), URL] {
        let arguments = ["restore", url, "--data-dir", &target, "--id", "1", "--yes"];
        let memory = finish(s3.start_archive("restore", &cluster, &arguments)).await;
        assert!(memory <= MEMORY_MAX, "the restore from {url} took {memory} MiB");
        let files = fs::read_dir(&target).expect("it was created").flatten();
        let bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        assert!(
            bytes >> 30 >= u64::from(GIBIBYTES),
            "only {bytes} bytes were restored"
        );
        fs::remove_dir_all(&target).expect("it can be deleted");
    }
}

async fn start(socket: &Path, mebibytes: u32) -> TestCluster {
    let url = format!("unix://{}", socket.display());
    let listen = Listen::Unix(socket.to_owned());
    let machine = LargeSnapshotStateMachine {
        position: Position::default(),
        mebibytes,
    };
    tokio::spawn(async move { serve_until(&listen, machine, std::future::pending()).await });
    let mut options = TestClusterConfig::with_default_timings().of(1);
    options
        .replicator_flags
        .extend(["--executor", "state-machine", "--state-machine", &url].map(str::to_owned));
    TestCluster::start(options).await
}

/// Archives a first operation with its snapshot, and then this many more. Returns the most memory of the archiver.
async fn fill(cluster: &TestCluster, s3: &TestS3Server, operations: u32) -> u64 {
    let client = cluster.client(ClientOptions {
        timeout: STEP_TIMEOUT,
        ..ClientOptions::default()
    });
    let session = client.session("writer", 1).expect("a session");
    let operation = Bytes::from(vec![7; MEBIBYTE]);
    let mut memory = 0;
    for number in 0..=operations {
        session
            .submit_and_wait(operation.clone(), WaitFor::Executed)
            .await
            .expect("it is executed");
        if number % ARCHIVE_EVERY == 0 {
            memory = finish(s3.start_archive("archiver", cluster, &["--to", URL, "--once"]))
                .await
                .max(memory);
        }
    }
    memory
}

/// Waits for the success of a process, and returns its most resident memory in MiB.
async fn finish(mut process: TestProcess) -> u64 {
    let file = format!("/proc/{}/status", process.id());
    let mut kibibytes = 0;
    let status = eventually_within(STEP_TIMEOUT, "the process to end", async || {
        let status = fs::read_to_string(&file).unwrap_or_default();
        let peak = status.lines().find_map(|line| {
            line.strip_prefix("VmHWM:")?
                .trim()
                .strip_suffix(" kB")?
                .parse::<u64>()
                .ok()
        });
        kibibytes = peak.unwrap_or(kibibytes);
        process.try_status().ok_or_else(|| "it runs".to_owned())
    })
    .await;
    assert!(status.success(), "{:?}", process.stderr());
    kibibytes >> 10
}
