//! A state machine whose state cannot be copied. Without snapshots the log fills up, and the reports name the reason.

use std::future::pending;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use raftlog_access::status::HIDDEN;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use serde_json::Value;
use state_machine::{Batch, Failed, Listen, Position, QueryError, Snapshot, StateMachine, serve_until};

/// Stores only its position.
struct FailingSnapshotStateMachine {
    position: Position,
    /// Whether a copy of the state succeeds.
    has_room: Arc<AtomicBool>,
}

impl StateMachine for FailingSnapshotStateMachine {
    fn position(&mut self) -> Result<Position, Failed> {
        Ok(self.position)
    }

    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
        self.position = batch.position();
        Ok(Vec::new())
    }

    fn query(&mut self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(Vec::new())
    }

    fn snapshot(&mut self) -> Result<Snapshot, Failed> {
        if self.has_room.load(Ordering::SeqCst) {
            Ok(Box::new(|_| Ok(())))
        } else {
            Err(Failed::new("no room\u{1b}[2J for a copy\nand more"))
        }
    }

    fn restore(&mut self, position: Position, _: &mut dyn Read) -> Result<(), Failed> {
        self.position = position;
        Ok(())
    }
}

async fn json_status(cluster: &TestCluster) -> Result<Value, String> {
    let response = http::get(cluster.http_port(1), "/status").await?;
    serde_json::from_str(&response.body).map_err(|error| error.to_string())
}

/// Starts a single node whose snapshots fail until the returned flag is set.
pub(crate) async fn start(directory: &Path) -> (TestCluster, Arc<AtomicBool>) {
    let socket = directory.join("machine");
    let mut options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--snapshot-every-bytes", "4MiB"]);
    let url = format!("unix://{}", socket.display());
    let flags = ["--executor", "state-machine", "--state-machine", &url];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let has_room = Arc::new(AtomicBool::new(false));
    let machine = FailingSnapshotStateMachine {
        position: Position::default(),
        has_room: Arc::clone(&has_room),
    };
    tokio::spawn(async move { serve_until(&Listen::Unix(socket), machine, pending()).await });
    (TestCluster::start(options).await, has_room)
}

/// Submits large operations to node 1 until it rejects them.
pub(crate) async fn fill_log(cluster: &TestCluster) -> tonic::Status {
    eventually("the log to be full", async || {
        match cluster.submit(1, vec![b'x'; 512 << 10]).await {
            Ok(submitted) => Err(format!("operation {} is accepted", submitted.index)),
            Err(rejected) => Ok(rejected),
        }
    })
    .await
}

#[test_support::test]
async fn failing_snapshots_are_reported_until_they_succeed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (cluster, has_room) = start(directory.path()).await;
    let rejected = fill_log(&cluster).await;
    assert_eq!(
        reason_of(&rejected).as_deref(),
        Some(reason::BACKPRESSURE),
        "{rejected}"
    );
    let failure = eventually("the reason of the state machine", async || {
        let status = cluster.status(1).await.map_err(|error| error.to_string())?;
        status.snapshot_failure.ok_or(status.reason)
    })
    .await;
    assert!(failure.attempts > 0);
    assert!(failure.message.contains("no room"), "{failure:?}");
    assert!(!failure.message.contains(char::is_control), "{failure:?}");
    let status = json_status(&cluster).await.expect("the node runs");
    assert_eq!(status["snapshot_failure"]["message"], HIDDEN);
    assert!(!status.to_string().contains("no room"), "{status}");
    let ready = cluster.readiness(1).await.expect("the node runs");
    assert_eq!(ready.status, 200, "{ready:?}");
    assert!(
        ready.body.contains("its log is full; its snapshots fail after") && !ready.body.contains("no room"),
        "{ready:?}"
    );
    let metrics = http::get(cluster.http_port(1), "/metrics")
        .await
        .expect("the node runs");
    assert!(metrics.body.contains("\nraftlog_node_snapshots_failing 1\n"));
    let health = cluster.raftctl(&["health"]).await;
    health.expect(1, &["its log is full, as its snapshots fail", "no room"]);
    cluster.raftctl(&["status"]).await.expect(0, &[]);

    has_room.store(true, Ordering::SeqCst);
    eventually("operations to be accepted again", async || {
        let submitted = cluster.submit(1, "after").await;
        submitted.map(|_| ()).map_err(|error| error.to_string())
    })
    .await;
    eventually("the failure to be over", async || {
        match json_status(&cluster).await?["snapshot_failure"].take() {
            Value::Null => Ok(()),
            failure => Err(failure.to_string()),
        }
    })
    .await;
    cluster.raftctl(&["health"]).await.expect(0, &[]);
}

#[test_support::test]
async fn the_status_port_of_an_archiver_does_not_quote_the_state_machine() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (cluster, _) = start(directory.path()).await;
    let index = cluster.submit(1, "a").await.expect("an index").index;
    cluster.wait_until_executed(index).await;
    let port = cluster.spare_port(0);
    let to = format!("--to=file://{}/archive", directory.path().display());
    let listen = format!("--http-listen=127.0.0.1:{port}");
    let _archiver = cluster.start_raftctl("archiver", &["archive", &to, &listen, "--snapshot-timeout=1s"]);
    eventually("the problem of the archiver", async || {
        let status = http::get(port, "/status").await?.body;
        assert!(!status.contains("no room"), "{status}");
        status
            .contains("cannot take a snapshot")
            .then_some(())
            .ok_or(status)
    })
    .await;
}
