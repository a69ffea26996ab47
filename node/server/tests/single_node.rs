//! Tests with a real `raft-node` process that is a cluster by itself.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use bytes::Bytes;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::raft_client::RaftClient;
use raftlog_proto::v1::{
    GetStatusRequest, NodeStatus, OpenSessionRequest, QueryRequest, RequestVoteRequest, Role,
    SubmitClientRequestRequest, SubmitStreamHeader, SubmitStreamRequest, WaitFor, WatchStatusRequest,
};
use raftlog_proto::{QUERY_BYTES_MAX, error, reason};
use test_support::port;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

test_support::main!(mostly_waiting);

/// Longest time to wait for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

struct TestNodeProcess {
    process: Child,
    client_port: u16,
    http_port: u16,
    lines: Receiver<String>,
}

impl Drop for TestNodeProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Limit of open files for a node in tests: far lower than the default.
const DESCRIPTORS: usize = 128;

fn command(directory: &Path, client_port: u16, http_port: u16) -> Command {
    let mut command = Command::new("sh");
    command
        .arg("-c")
        .arg(format!("ulimit -n {DESCRIPTORS} && exec \"$0\" \"$@\""))
        .arg(env!("CARGO_BIN_EXE_raft-node"))
        .args([
            "--id",
            "1",
            "--election-timeout",
            "150ms..300ms",
            "--heartbeat-interval",
            "50ms",
        ])
        .args([
            "--listen",
            &format!("127.0.0.1:{client_port}"),
            "--peer",
            &format!("1=127.0.0.1:{client_port}"),
        ])
        .args([
            "--http-listen",
            &format!("127.0.0.1:{http_port}"),
            "--replicator",
            &format!("http://127.0.0.1:{}", port::reserve()),
        ])
        .arg("--throwaway-cluster=true")
        .arg("--data-dir")
        .arg(directory)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

impl TestNodeProcess {
    fn start(directory: &Path) -> Self {
        let client_port = port::reserve();
        let http_port = port::reserve();
        let mut process = command(directory, client_port, http_port).spawn().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        Self {
            process,
            client_port,
            http_port,
            lines,
        }
    }

    async fn connect(&mut self) -> Channel {
        let url = format!("http://127.0.0.1:{}", self.client_port);
        let endpoint = Channel::from_shared(url).unwrap();
        let connecting = async {
            loop {
                if let Ok(channel) = endpoint.connect().await {
                    return channel;
                }
                if let Some(status) = self.process.try_wait().unwrap() {
                    let mut stderr = String::new();
                    self.process
                        .stderr
                        .take()
                        .unwrap()
                        .read_to_string(&mut stderr)
                        .unwrap();
                    panic!("it ended, {status}: {stderr}");
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, connecting)
            .await
            .expect("the port opens")
    }

    /// Waits until a line is printed.
    fn expect_line(&self, expected: &str) {
        loop {
            let line = self
                .lines
                .recv_timeout(WAIT_TIMEOUT)
                .unwrap_or_else(|_| panic!("no line '{expected}'"));
            if line == expected {
                return;
            }
        }
    }

    async fn http(&self, path: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", self.http_port))
            .await
            .unwrap();
        stream
            .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    /// Repeats the request until the response contains `expected`.
    async fn expect_http(&self, path: &str, expected: &str) {
        let asking = async {
            while !self.http(path).await.contains(expected) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, asking)
            .await
            .unwrap_or_else(|_| panic!("no {expected} in {path}"));
    }

    /// Sends SIGTERM.
    fn terminate(&self) {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    }
}

/// Waits until the node leads, and returns its status.
async fn wait_for_leadership(channel: &Channel) -> NodeStatus {
    let mut client = ClusterClient::new(channel.clone());
    let mut watch = client
        .watch_status(WatchStatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    let waiting = async {
        loop {
            let status = watch
                .message()
                .await
                .unwrap()
                .expect("the watch goes on")
                .status
                .unwrap();
            if status.role() == Role::Leader {
                return status;
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, waiting)
        .await
        .expect("it leads")
}

fn operation(data: &'static [u8]) -> SubmitClientRequestRequest {
    SubmitClientRequestRequest {
        operation: Bytes::from_static(data),
        ..Default::default()
    }
}

#[test_support::test]
async fn single_node_leads_commits_and_recovers_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    let first = wait_for_leadership(&channel).await;
    assert_ne!(first.cluster_id, 0);
    let mut client = OperationsClient::new(channel.clone());

    let answer = client
        .submit_client_request(operation(b"operation-1"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((answer.index, answer.leader_node), (1, 1));
    assert_eq!(answer.leader_address, format!("127.0.0.1:{}", node.client_port));
    node.expect_line("Node 1 runs RPC SubmitClientRequest called by a client.");

    let session = client
        .open_session(OpenSessionRequest {})
        .await
        .unwrap()
        .into_inner()
        .client_id;
    let in_session = SubmitClientRequestRequest {
        client_id: session,
        sequence: 1,
        ..operation(b"operation-2")
    };
    for _ in 0..2 {
        let answer = client
            .submit_client_request(in_session.clone())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(answer.index, 2, "the same sequence is appended once");
    }

    let status = client
        .get_status(GetStatusRequest {})
        .await
        .unwrap()
        .into_inner()
        .status
        .unwrap();
    assert_eq!(
        (status.commit_index, status.last_index, status.persisted_index),
        (2, 2, 2)
    );
    assert!(
        !status.ready && status.reason.contains("replicator q4node1 is not connected"),
        "{}",
        status.reason
    );

    let ready = node.http("/readyz").await;
    assert!(
        ready.starts_with("HTTP/1.0 503") && ready.contains("q4node1"),
        "{ready}"
    );
    assert!(node.http("/livez").await.contains("200 OK"));
    // Published a few milliseconds later at most.
    node.expect_http("/status", "\"commit_index\":2").await;
    let metrics = node.http("/metrics").await;
    assert!(metrics.contains("\nraftlog_node_commit_index 2\n"), "{metrics}");
    let mut health = HealthClient::new(channel);
    for (service, expected) in [
        ("", ServingStatus::NotServing),
        ("raftlog.v1.Operations", ServingStatus::NotServing),
        ("raftlog.v1.Raft", ServingStatus::Serving),
        ("raftlog.v1.Cluster", ServingStatus::Serving),
    ] {
        let service = service.to_owned();
        let found = health.check(HealthCheckRequest { service }).await.unwrap();
        assert_eq!(found.into_inner().status(), expected);
    }

    node.terminate();
    node.expect_line("Node 1 could not hand leadership over: no other voter of that number");
    assert_eq!(node.process.wait().unwrap().code(), Some(0));

    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    let again = wait_for_leadership(&channel).await;
    assert_eq!(
        (again.cluster_id, again.member_id),
        (first.cluster_id, first.member_id)
    );
    let answer = OperationsClient::new(channel)
        .submit_client_request(operation(b"operation-3"))
        .await
        .unwrap();
    assert_eq!(answer.into_inner().index, 3);
}

#[test_support::test]
async fn committed_operation_that_is_not_executed_in_time_is_reported_with_its_index() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    wait_for_leadership(&channel).await;
    let mut client = OperationsClient::new(channel);
    // The first request of a new cluster waits for the missing replicator.
    client.open_session(OpenSessionRequest {}).await.unwrap();
    let mut request = tonic::Request::new(SubmitClientRequestRequest {
        wait_for: WaitFor::Executed.into(),
        ..operation(b"x")
    });
    request.set_timeout(Duration::from_secs(2));
    let late = client.submit_client_request(request).await.unwrap_err();
    assert_eq!(late.code(), Code::DeadlineExceeded, "{late:?}");
    assert_eq!(error::reason_of(&late).as_deref(), Some(reason::NOT_EXECUTED));
    assert_eq!(error::committed_index_of(&late), Some(1));
    assert_eq!(
        late.message(),
        "operation 1 is committed, but was not executed in time: the leader's replicator q4node1 is not connected"
    );
}

/// A service with a fixed `client_id` may restart its numbering. The first operations are only on disk by then.
#[test_support::test]
async fn sequence_that_was_used_for_another_operation_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    wait_for_leadership(&channel).await;
    let mut client = OperationsClient::new(channel);
    let in_session = |sequence: u64, data: Bytes| SubmitClientRequestRequest {
        operation: data,
        client_id: "shop".into(),
        sequence,
        ..Default::default()
    };
    // More than the node keeps in memory.
    let long = |sequence: u8| Bytes::from(vec![b'a' + sequence; 1 << 20]);
    for sequence in 0..12 {
        let request = in_session(sequence.into(), long(sequence));
        let answer = client.submit_client_request(request).await.unwrap();
        assert_eq!(answer.into_inner().index, u64::from(sequence) + 1);
    }
    for sequence in [0, 11] {
        let other = in_session(sequence.into(), Bytes::from_static(b"another operation"));
        let rejected = client.submit_client_request(other).await.unwrap_err();
        assert_eq!(rejected.code(), Code::FailedPrecondition, "{rejected:?}");
        assert_eq!(
            error::reason_of(&rejected).as_deref(),
            Some(reason::SEQUENCE_REUSED)
        );
        assert_eq!(error::reused_index_of(&rejected), Some(u64::from(sequence) + 1));
        let same = in_session(sequence.into(), long(sequence));
        let answer = client.submit_client_request(same).await.unwrap();
        assert_eq!(answer.into_inner().index, u64::from(sequence) + 1);
    }
}

#[test_support::test]
async fn stream_is_answered_in_runs_up_to_the_first_invalid_operation_or_message() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    wait_for_leadership(&channel).await;
    let mut client = OperationsClient::new(channel);
    let message = |header, count: usize| SubmitStreamRequest {
        header,
        operations: vec![Bytes::from_static(b"x"); count],
        acknowledged_through: 0,
    };
    let begin = Some(SubmitStreamHeader::default());
    let mut invalid = message(None, 2);
    invalid.operations.insert(1, Bytes::new());
    let mut next = 1;
    for (bad, reason, appended) in [
        (invalid, reason::INVALID_OPERATION, 5_004),
        (message(begin.clone(), 2), reason::INVALID_REQUEST, 5_003),
    ] {
        let good = [message(begin.clone(), 3), message(None, 5_000)];
        let requests = tokio_stream::iter(good.into_iter().chain([bad, message(None, 1)]));
        let mut responses = client.submit_stream(requests).await.unwrap().into_inner();
        let first = next;
        let rejected = loop {
            match responses.message().await {
                Ok(Some(response)) => {
                    for run in response.runs {
                        assert_eq!(run.first_index, next);
                        next += run.count;
                    }
                }
                Ok(None) => panic!("the stream ends with an error"),
                Err(status) => break status,
            }
        };
        assert_eq!(error::reason_of(&rejected).as_deref(), Some(reason));
        assert_eq!(
            next - first,
            appended,
            "{reason}: only operations before it are appended"
        );
    }
    let status = client
        .get_status(GetStatusRequest {})
        .await
        .unwrap()
        .into_inner()
        .status
        .unwrap();
    assert_eq!(status.last_index, next - 1);
}

#[test_support::test]
async fn invalid_operations_and_garbage_are_refused_and_the_node_keeps_serving() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    wait_for_leadership(&channel).await;
    let mut client = OperationsClient::new(channel);
    let too_long = SubmitClientRequestRequest {
        operation: vec![0; (1 << 20) + 1].into(),
        ..Default::default()
    };
    for request in [operation(b""), too_long] {
        let status = client.submit_client_request(request).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::InvalidArgument);
        assert_eq!(
            error::reason_of(&status).as_deref(),
            Some(reason::INVALID_OPERATION)
        );
    }
    for port in [node.client_port, node.http_port] {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stream
            .write_all(b"\x16\x03\x01garbage\r\n\r\n\0\0\0")
            .await
            .unwrap();
        let mut answer = Vec::new();
        // The node closes the connection, with or without a response.
        let _ = tokio::time::timeout(WAIT_TIMEOUT, stream.read_to_end(&mut answer))
            .await
            .expect("closed");
    }
    let answer = client
        .submit_client_request(operation(b"\xff\n\x1b"))
        .await
        .unwrap();
    assert_eq!(answer.into_inner().index, 1);
}

/// Runs a command that fails: its exit code and its line on stderr.
fn fails(mut command: Command) -> (Option<i32>, String) {
    let Output { status, stderr, .. } = command.output().unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.starts_with("raft-node: "), "{stderr}");
    (status.code(), stderr)
}

/// The second process first waits for the end of the holder.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn directory_in_use_is_refused_with_its_holder() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    node.connect().await;
    let (code, stderr) = fails(command(directory.path(), port::reserve(), port::reserve()));
    assert_eq!(code, Some(1));
    assert!(
        stderr.contains(&node.process.id().to_string()),
        "the error reports the process that uses the directory: {stderr}"
    );
}

#[test_support::test]
async fn failed_start_prints_the_reason_in_one_line() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    node.connect().await;

    let other = tempfile::tempdir().unwrap();
    let (code, stderr) = fails(command(other.path(), node.client_port, port::reserve()));
    assert_eq!(code, Some(1));
    assert!(
        stderr.contains(&node.client_port.to_string()) && stderr.contains("--listen"),
        "{stderr}"
    );

    let file = other.path().join("file");
    std::fs::write(&file, "").unwrap();
    let (code, stderr) = fails(command(&file, port::reserve(), port::reserve()));
    assert_eq!(code, Some(1));
    assert!(stderr.contains("file"), "{stderr}");

    let mut unknown = command(other.path(), port::reserve(), port::reserve());
    unknown.arg("--nonsense");
    let (code, stderr) = fails(unknown);
    assert_eq!(code, Some(2));
    assert!(stderr.contains("--nonsense"), "{stderr}");

    let mut bad = command(other.path(), port::reserve(), port::reserve());
    bad.args(["--tls-cert", "x"]);
    let (code, stderr) = fails(bad);
    assert_eq!(code, Some(2));
    assert!(stderr.contains("--tls-cert"), "{stderr}");
}

/// Opens more connections than the node has file descriptors, and waits until the node has closed those beyond its limit.
async fn flood(port: u16) -> Vec<tokio::net::TcpStream> {
    let mut open = Vec::new();
    for _ in 0..2 * DESCRIPTORS {
        open.push(tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    // The last connection exceeds the limit.
    let mut last = open.pop().unwrap();
    let closed = tokio::time::timeout(WAIT_TIMEOUT, last.read(&mut [0])).await;
    assert!(matches!(closed, Ok(Ok(0) | Err(_))), "it is closed: {closed:?}");
    open
}

/// The reason why the node rejects a call on a new connection. Connections that the node closes are retried.
async fn refusal(
    node: &mut TestNodeProcess,
    call: impl AsyncFn(Channel) -> Result<(), tonic::Status>,
) -> String {
    let rejected = async {
        loop {
            let channel = node.connect().await;
            let answer = call(channel).await;
            if let Some(reason) = error::reason_of(&answer.expect_err("it is refused")) {
                return reason;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, rejected)
        .await
        .expect("it answers")
}

#[test_support::test]
async fn flood_of_clients_affects_neither_nodes_nor_other_ports_nor_open_connections() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    wait_for_leadership(&channel).await;
    let mut client = OperationsClient::new(channel);

    let to_clients = flood(node.client_port).await;
    let metrics = tokio::time::timeout(WAIT_TIMEOUT, node.http("/metrics"))
        .await
        .unwrap();
    let open = metrics
        .lines()
        .find_map(|line| line.strip_prefix("raftlog_connections_open{port=\"clients\"} "));
    let open: usize = open.expect(&metrics).parse().unwrap();
    assert!((1..=DESCRIPTORS / 4).contains(&open), "{metrics}");
    let vote = async |channel| {
        let mut member = RaftClient::new(channel);
        member.request_vote(RequestVoteRequest::default()).await.map(drop)
    };
    assert_eq!(
        refusal(&mut node, vote).await,
        reason::INVALID_REQUEST,
        "nodes reach it, whatever clients hold"
    );
    let status = async |channel| {
        let mut client = OperationsClient::new(channel);
        client.get_status(GetStatusRequest {}).await.map(drop)
    };
    assert_eq!(refusal(&mut node, status).await, reason::BACKPRESSURE);
    let _to_http = flood(node.http_port).await;
    let answer = client
        .submit_client_request(operation(b"in a flood"))
        .await
        .unwrap();
    assert_eq!(answer.into_inner().index, 1);

    drop(to_clients);
    // The node accepts connections again as soon as it has seen that these are closed.
    let connecting = async {
        loop {
            let mut client = OperationsClient::new(node.connect().await);
            if let Ok(answer) = client.submit_client_request(operation(b"after it")).await {
                return answer.into_inner().index;
            }
        }
    };
    assert_eq!(tokio::time::timeout(WAIT_TIMEOUT, connecting).await.unwrap(), 2);
}

#[test_support::test]
async fn query_without_a_replicator_is_refused_at_once_and_counted() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = TestNodeProcess::start(directory.path());
    let channel = node.connect().await;
    wait_for_leadership(&channel).await;
    let mut client = OperationsClient::new(channel);
    let query = |bytes: usize, allow_stale| QueryRequest {
        query: vec![b'x'; bytes].into(),
        allow_stale,
    };
    for (request, code, reason) in [
        (query(4, false), Code::Unavailable, reason::NO_REPLICATOR),
        (query(4, true), Code::Unavailable, reason::NO_REPLICATOR),
        (
            query(QUERY_BYTES_MAX + 1, true),
            Code::InvalidArgument,
            reason::INVALID_QUERY,
        ),
    ] {
        let rejected = client.query(request).await.unwrap_err();
        assert_eq!(rejected.code(), code, "{rejected:?}");
        assert_eq!(error::reason_of(&rejected).as_deref(), Some(reason));
    }
    let metrics = node.http("/metrics").await;
    for line in [
        "queries_total{outcome=\"NO_REPLICATOR\"} 2",
        "queries_total{outcome=\"INVALID_QUERY\"} 1",
        "query_seconds_count 3",
        "queries_in_flight 0",
    ] {
        assert!(metrics.contains(&format!("\nraftlog_node_{line}\n")), "{metrics}");
    }
}
