//! Operations from a node, while the replicator is killed, stopped and started again.

use std::process::Stdio;

use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use tonic::Code;
use tonic::transport::{Endpoint, Uri};

use crate::mock_node::{MockNode, MockNodeIdentity, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, command, executed};

#[test_support::test]
async fn an_operation_prints_its_lines_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let log = MockNodeLog::of(["operation-1"]);
    node.feed(&log.0).await;
    node.progress(|progress| progress.executed_index == 1).await;
    let lines = program
        .lines
        .wait("the executes line", |lines| !executed(lines).is_empty());
    let story: Vec<&String> = lines
        .iter()
        .filter(|line| {
            !line.contains("its replicator") && Some(line.as_str()) != raftlog_version::DEBUG_NOTICE
        })
        .collect();
    assert_eq!(
        story,
        [
            "Node 1 runs RPC ReplicateLog called by Node 1",
            "Node 1: commitIndex=1, total entries=1",
            "Node 1 executes op=operation-1 at index=1",
        ]
    );
}

#[test_support::test]
async fn a_killed_replicator_keeps_its_log_and_repeats_only_the_last_operations() {
    const BATCH: usize = 500;
    let directory = tempfile::tempdir().unwrap();
    let log = MockNodeLog::numbered(20_000);
    let mut history = Vec::new();
    let mut durable = 0;
    for life in 0..5 {
        let program = TestReplicatorProcess::start(directory.path());
        let (mut node, position) = MockNode::start(program.clients, log.0.len() as u64).await;
        let last = position.commit.unwrap();
        let commit = position.commit.unwrap();
        let at = position.executed.unwrap().index;
        let had = usize::try_from(last.index).unwrap();
        let expected = had.checked_sub(1).map_or(0, |had| log.0[had].running_hash);
        assert_eq!(last.running_hash, expected);
        assert!(at >= durable && commit.index <= last.index);
        history.push((at, Vec::new()));
        for batch in log.0[had..].chunks(BATCH).take(8) {
            node.feed(batch).await;
        }
        // The first run is killed at once, and the others during the execution.
        let until = (last.index + life * 700).min(log.0.len() as u64);
        durable = node
            .progress(|progress| progress.executed_index >= until)
            .await
            .durable_executed_index;
        history.last_mut().unwrap().1 = executed(&program.kill());
    }
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, position) = MockNode::start(program.clients, log.0.len() as u64).await;
    let had = usize::try_from(position.commit.unwrap().index).unwrap();
    for batch in log.0[had..].chunks(BATCH) {
        node.feed(batch).await;
    }
    let end = log.0.len() as u64;
    node.progress(|progress| progress.durable_executed_index == end)
        .await;
    let lines = program.lines.wait("the last executes line", |lines| {
        executed(lines).last() == Some(&end)
    });
    history.push((position.executed.unwrap().index, executed(&lines)));
    let mut through = 0;
    for (at, printed) in history {
        // The execution may begin before the node connects, with operations that were committed before.
        let began = printed.first().map_or(at, |first| first - 1);
        assert!(
            began <= at && began <= through,
            "operations were skipped: {began} and {at} are the recorded indexes, and {through} is the executed index"
        );
        through = began + printed.len() as u64;
        assert_eq!(printed, (began + 1..=through).collect::<Vec<_>>());
    }
    assert_eq!(through, end);
    assert_eq!(program.get("/readyz").0, 200);
}

#[test_support::test]
async fn a_stopped_replicator_repeats_no_operation() {
    let directory = tempfile::tempdir().unwrap();
    let mut program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let log = MockNodeLog::numbered(3_000);
    node.feed(&log.0).await;
    node.progress(|progress| progress.executed_index > 0).await;
    let status = program.terminate();
    assert_eq!(status.code(), Some(0));
    let stopped = node.ended().await;
    assert_eq!(reason_of(&stopped).as_deref(), Some(reason::STOPPING));
    let printed = executed(&program.lines.all());
    drop(program);
    let program = TestReplicatorProcess::start(directory.path());
    let (_node, position) = MockNode::start(program.clients, 0).await;
    assert_eq!(position.commit.unwrap().index, 3_000);
    assert_eq!(position.executed.unwrap().index, printed.len() as u64);
    assert_eq!(
        (position.cluster_id, position.member_id),
        (NODE_1.cluster_id, NODE_1.member_id)
    );
}

#[test_support::test]
async fn another_cluster_and_another_node_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    assert_eq!(
        program.get("/readyz"),
        (503, "waiting for node 1 to connect; executor log\n".to_owned())
    );
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.feed(&MockNodeLog::numbered(3).0).await;
    node.progress(|progress| progress.executed_index == 3).await;
    assert_eq!(program.get("/readyz").0, 200);
    drop(node);
    for (identity, expected) in [
        (
            MockNodeIdentity {
                cluster_id: 0xc2,
                ..NODE_1
            },
            reason::WRONG_CLUSTER,
        ),
        (MockNodeIdentity { node: 2, ..NODE_1 }, reason::WRONG_MEMBER),
    ] {
        let status = MockNode::open(program.clients, identity).await.ended().await;
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(reason_of(&status).as_deref(), Some(expected));
    }
    let mut stray = MockNode::open(
        program.clients,
        MockNodeIdentity {
            cluster_id: 0xc2,
            ..NODE_1
        },
    )
    .await;
    let status = stray.ended().await;
    program.lines.wait("the refusal", |lines| {
        lines.iter().any(|line| line.contains(status.message()))
    });
    for identity in [
        MockNodeIdentity {
            cluster_id: 0,
            ..NODE_1
        },
        MockNodeIdentity {
            member_id: 0,
            ..NODE_1
        },
        MockNodeIdentity { node: 0, ..NODE_1 },
    ] {
        let status = MockNode::open(program.clients, identity).await.ended().await;
        assert_eq!(reason_of(&status).as_deref(), Some(reason::INVALID_REQUEST));
    }
    // A new member of the same cluster continues where the old member was.
    let mut new = MockNode::open(
        program.clients,
        MockNodeIdentity {
            member_id: 0x12,
            ..NODE_1
        },
    )
    .await;
    assert_eq!(new.position().await.commit.unwrap().index, 3);
}

#[test_support::test]
async fn a_new_stream_replaces_the_previous_stream() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut old, _) = MockNode::start(program.clients, 0).await;
    let (mut new, _) = MockNode::start(program.clients, 0).await;
    let status = old.ended().await;
    assert_eq!(reason_of(&status).as_deref(), Some(reason::REPLACED));
    new.feed(&MockNodeLog::numbered(1).0).await;
    new.progress(|progress| progress.executed_index == 1).await;
}

#[test_support::test]
async fn a_log_with_a_different_history_stops_the_replicator_with_the_index() {
    let directory = tempfile::tempdir().unwrap();
    for wrong in [true, false] {
        let mut command = command(directory.path());
        let errors = tempfile::NamedTempFile::new().unwrap();
        command.stderr(Stdio::from(errors.reopen().unwrap()));
        let mut program = TestReplicatorProcess::spawn(command);
        let (mut node, position) = MockNode::start(program.clients, 0).await;
        if wrong {
            node.feed(&MockNodeLog::numbered(2).0).await;
            node.progress(|progress| progress.durable_executed_index == 2)
                .await;
            let mut other = MockNodeLog::of(["another-1", "another-2"]);
            other.push("another-3");
            node.feed(&other.0[2..]).await;
        } else {
            assert_eq!(position.commit.unwrap().index, 2, "nothing was changed");
            node.feed(&MockNodeLog::numbered(2).0[1..]).await;
        }
        let status = program.wait();
        assert_eq!(status.code(), Some(1));
        let errors = std::fs::read_to_string(errors.path()).unwrap();
        assert_eq!(errors.lines().count(), 1, "{errors}");
        let expected = if wrong { "operation 3 of node 1" } else { "index 2" };
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test_support::test]
async fn a_blocked_stdout_delays_only_execution() {
    let directory = tempfile::tempdir().unwrap();
    let (program, held_up) = TestReplicatorProcess::start_with_blocked_stdout(command(directory.path()));
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    // More lines than fit into the pipe, the queues and the executor.
    let log = MockNodeLog::of((0..30_000).map(|index| format!("{index:0>200}")));
    for batch in log.0.chunks(1_000) {
        node.feed(batch).await;
    }
    let end = log.0.len() as u64;
    let progress = node.progress(|progress| progress.commit_index == end).await;
    assert!(progress.executed_index < end);
    assert_eq!(program.get("/readyz").0, 200, "execution does not count");
    let response = node.query(1, "last").await;
    assert!(
        response.refused.is_none() && response.index < end,
        "queries do not wait for it"
    );
    drop(held_up);
    node.progress(|progress| progress.executed_index == end).await;
    let lines = program.lines.wait("the last executes line", |lines| {
        executed(lines).last() == Some(&end)
    });
    assert_eq!(executed(&lines), (1..=end).collect::<Vec<_>>());
    // The latest state is printed in the end, even if earlier lines were dropped by the rate limit.
    let last = format!("Node 1: commitIndex={end}, total entries={end}");
    program
        .lines
        .wait("the last commit line", |lines| lines.contains(&last));
}

#[test_support::test]
async fn a_node_can_connect_over_a_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("r.sock");
    let mut command = command(&directory.path().join("data"));
    command
        .arg("--replicate-listen")
        .arg(format!("unix://{}", socket.display()));
    let mut program = TestReplicatorProcess::spawn(command);
    let connect = {
        let socket = socket.clone();
        tower::service_fn(move |_: Uri| {
            let socket = socket.clone();
            async move {
                tokio::net::UnixStream::connect(socket)
                    .await
                    .map(hyper_util::rt::TokioIo::new)
            }
        })
    };
    let channel = Endpoint::from_static("http://replicator")
        .connect_with_connector(connect)
        .await
        .unwrap();
    let mut node = MockNode::open_on(channel, NODE_1).await;
    assert_eq!(node.position().await.cluster_id, 0);
    // The port for clients does not have the service in this case.
    let status = MockNode::rejected(program.clients).await;
    assert_eq!(status.code(), Code::Unimplemented);
    assert_eq!(program.terminate().code(), Some(0));
    assert!(!socket.exists());
}
