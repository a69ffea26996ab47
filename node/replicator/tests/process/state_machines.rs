//! The executor `state-machine`: operations are applied exactly once, with results, while processes are restarted.

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::submission::SubmissionContentHash;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicate_log_response::Message as Answer;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::v1::result_log_client::ResultLogClient;
use raftlog_proto::v1::{
    AppliedOperation, ExecutorStatus, GetResultHashesRequest, HashOperationsRequest, QueryRefusal, Snapshot,
    SnapshotChunk, SnapshotKept, Start, TakeSnapshot, start,
};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::mock_machine::{MockStateMachine, MockStateMachineServer};
use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT, command};

/// A replicator with a state machine at a socket in the same directory.
struct StateMachineFixture {
    directory: TempDir,
    machine: MockStateMachine,
    server: Option<MockStateMachineServer>,
    program: Option<TestReplicatorProcess>,
}

impl StateMachineFixture {
    fn start() -> Self {
        let mut pod = Self {
            directory: TempDir::new().unwrap(),
            machine: MockStateMachine::default(),
            server: None,
            program: None,
        };
        pod.serve();
        pod.start_replicator();
        pod
    }

    fn serve(&mut self) {
        self.server = Some(self.machine.serve(&self.directory.path().join("socket")));
    }

    fn start_replicator(&mut self) {
        let mut command = command(&self.directory.path().join("data"));
        let url = format!("unix://{}", self.directory.path().join("socket").display());
        command.args(["--executor", "state-machine", "--state-machine", &url]);
        command.args(["--retain-bytes", "1"]);
        self.program = Some(TestReplicatorProcess::spawn(command));
    }

    fn program(&self) -> &TestReplicatorProcess {
        self.program.as_ref().unwrap()
    }

    async fn node(&self, commit: u64) -> (MockNode, u64) {
        let (node, position) = MockNode::start(self.program().clients, commit).await;
        (node, position.commit.unwrap_or_default().index)
    }

    /// The known hashes of results, by operation index.
    async fn result_hashes(&self, from_index: u64) -> Vec<(u64, u64)> {
        let url = format!("http://{}", self.program().clients);
        let mut client = ResultLogClient::connect(url).await.unwrap();
        let request = GetResultHashesRequest { from_index };
        let known = client.get_result_hashes(request).await.unwrap().into_inner();
        assert_eq!((known.cluster_id, known.node), (NODE_1.cluster_id, 1));
        let runs = known.results.into_iter();
        runs.flat_map(|run| (run.first_index..).zip(run.hashes)).collect()
    }
}

async fn feed(node: &MockNode, log: &MockNodeLog, from: u64, to: u64) {
    let first = usize::try_from(from).unwrap();
    let last = usize::try_from(to).unwrap();
    node.feed(&log.0[first - 1..last]).await;
}

#[test_support::test]
async fn each_operation_is_applied_once_and_has_a_result_while_processes_are_killed() {
    let log = MockNodeLog::numbered(60);
    let mut pod = StateMachineFixture::start();
    let (mut node, _) = pod.node(0).await;
    for round in 0..6 {
        let from = round * 10 + 1;
        let to = round * 10 + 10;
        feed(&node, &log, from, to).await;
        let results = node.results(&[to, from]).await;
        for (found, index) in results.iter().zip([from, to]) {
            assert!(found.available && found.index == index, "{found:?}");
            assert_eq!(found.result, format!("did {index}"));
        }
        match round % 3 {
            // The replicator is killed before it has recorded its progress.
            0 => {
                pod.program.take().unwrap().kill();
                pod.start_replicator();
            }
            // The state machine is killed.
            1 => {
                pod.server.take();
                pod.serve();
            }
            _ => {
                pod.server.take();
                pod.program.take().unwrap().kill();
                pod.start_replicator();
                pod.serve();
            }
        }
        let last;
        (node, last) = pod.node(0).await;
        feed(&node, &log, last + 1, to).await;
        node.progress(|progress| progress.executed_index == to).await;
        // Operations are not executed again for their results.
        let again = node.results(&[from]).await;
        assert_eq!(again[0].available, round % 3 == 1, "{again:?}");
    }
    assert_eq!(pod.machine.indexes(), (1..=60).collect::<Vec<_>>());
}

#[test_support::test]
async fn a_failed_operation_is_reported_and_retried_until_it_succeeds() {
    let log = MockNodeLog::numbered(9);
    let pod = StateMachineFixture::start();
    pod.machine.state().fails_at = Some(4);
    let (mut node, _) = pod.node(0).await;
    for index in 1..=9 {
        feed(&node, &log, index, index).await;
    }
    let status = node.executor(|status| {
        status
            .failure
            .as_ref()
            .is_some_and(|failure| failure.attempts >= 2)
    });
    let failure = status.await.failure.unwrap();
    assert_eq!((failure.index, failure.message.as_str()), (4, "no such thing"));
    let (code, body) = pod.program().get("/readyz");
    assert_eq!(code, 200, "{body}");
    pod.machine.state().fails_at = None;
    node.progress(|progress| progress.executed_index == 9).await;
    node.executor(|status| status.failure.is_none() && status.connected)
        .await;
    assert_eq!(pod.machine.indexes(), (1..=9).collect::<Vec<_>>());
    let lines = pod.program().lines.all();
    let told = lines.iter().filter(|line| line.contains("fails at operation 4"));
    assert_eq!(told.count(), 1, "{lines:#?}");
}

/// As if an upgraded application had lost its last operations, and applied them again by other rules.
#[test_support::test]
async fn hashes_of_results_are_served_and_follow_the_state() {
    // The response is larger than a connection's window.
    const LAST: u64 = 20_000;
    const LOST_FROM: u64 = LAST - 5;
    let log = MockNodeLog::numbered(LAST);
    let mut pod = StateMachineFixture::start();
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, LAST).await;
    node.progress(|progress| progress.executed_index == LAST).await;
    let before = pod.result_hashes(0).await;
    let indexes: Vec<u64> = before.iter().map(|(index, _)| *index).collect();
    assert_eq!(indexes, (1..=LAST).collect::<Vec<_>>());
    assert_eq!(pod.result_hashes(6).await, before[5..]);

    pod.server.take();
    {
        let mut state = pod.machine.state();
        state.index = LOST_FROM - 1;
        state.version = " again";
    }
    pod.serve();
    let again = timeout(WAIT_TIMEOUT, async {
        loop {
            let now = pod.result_hashes(0).await;
            if now.len() == before.len() && now != before {
                return now;
            }
        }
    });
    let again = again.await.expect("the operations are applied again");
    for (before, again) in before.iter().zip(&again) {
        assert_eq!(before == again, before.0 < LOST_FROM, "{before:?} {again:?}");
    }
    let lines = pod.program().lines.all();
    let told = lines
        .iter()
        .filter(|line| line.contains(&format!("applied operation {LOST_FROM} again")));
    assert_eq!(told.count(), 1, "{lines:#?}");

    pod.program.take().unwrap().kill();
    pod.start_replicator();
    let (mut node, last) = pod.node(0).await;
    feed(&node, &log, last + 1, LAST).await;
    node.progress(|progress| progress.executed_index == LAST).await;
    assert_eq!(pod.result_hashes(0).await, [], "hashes are in memory only");
}

#[test_support::test]
async fn an_operation_with_a_result_of_any_length_is_applied_once() {
    let log = MockNodeLog::numbered(3);
    let pod = StateMachineFixture::start();
    pod.machine.state().long_result_at = Some(2);
    let (mut node, _) = pod.node(0).await;
    for index in 1..=3 {
        feed(&node, &log, index, index).await;
        node.progress(|progress| progress.executed_index == index).await;
    }
    let results = node.results(&[1, 2, 3]).await;
    let available: Vec<_> = results.iter().map(|result| result.available).collect();
    assert_eq!(available, [true, false, true]);
    assert_eq!(pod.machine.indexes(), [1, 2, 3]);
    node.executor(|status| status.failure.is_none() && status.connected)
        .await;
}

/// The failure has to be cleared without waiting for the next operation, which may take days.
#[test_support::test]
async fn a_failure_ends_when_the_state_machine_returns_without_a_new_operation() {
    let log = MockNodeLog::numbered(3);
    let mut pod = StateMachineFixture::start();
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 3).await;
    node.progress(|progress| progress.executed_index == 3).await;
    pod.server.take();
    let failure = |status: &ExecutorStatus| status.failure.as_ref().map(|failure| failure.index);
    node.executor(|status| failure(status) == Some(0)).await;
    pod.serve();
    node.executor(|status| status.connected && status.failure.is_none())
        .await;
}

/// A state machine that connects again can still fail at the operation.
#[test_support::test]
async fn a_failure_is_reported_until_the_operation_is_applied() {
    let log = MockNodeLog::numbered(3);
    let pod = StateMachineFixture::start();
    pod.machine.state().fails_at = Some(3);
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 3).await;
    let attempts = |status: &ExecutorStatus| status.failure.as_ref().map_or(0, |failure| failure.attempts);
    // The state machine is connected between two attempts.
    let status = node.executor(|status| attempts(status) >= 4).await;
    assert_eq!(status.failure.unwrap().index, 3);
}

#[test_support::test]
async fn a_state_machine_answers_queries_or_refuses_them() {
    let log = MockNodeLog::numbered(3);
    let mut pod = StateMachineFixture::start();
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 3).await;
    node.progress(|progress| progress.executed_index == 3).await;
    let response = node.query(1, "count").await;
    assert_eq!((response.index, &response.result[..]), (3, &b"3"[..]));
    for (query, why) in [("", QueryRefusal::Invalid), ("more", QueryRefusal::OutOfRange)] {
        let response = node.query(2, query).await;
        assert_eq!(response.refused.unwrap().why(), why, "{query}");
    }
    pod.server.take();
    node.executor(|status| !status.connected).await;
    let response = node.query(3, "count").await;
    assert_eq!(response.refused.unwrap().why(), QueryRefusal::Busy);
}

/// Requests a snapshot, and returns it with all its bytes.
async fn snapshot(node: &mut MockNode, id: u64) -> (Snapshot, Vec<u8>) {
    node.send(Message::TakeSnapshot(TakeSnapshot { id })).await;
    let mut of = None;
    let mut bytes = Vec::new();
    loop {
        match node.next().await.unwrap() {
            Some(Answer::Snapshot(SnapshotChunk {
                id: found,
                snapshot,
                offset,
                data,
            })) => {
                assert_eq!((found, offset), (id, bytes.len() as u64));
                of = of.or(snapshot);
                bytes.extend_from_slice(&data);
                let of = of.unwrap();
                if bytes.len() as u64 == of.size {
                    return (of, bytes);
                }
            }
            Some(Answer::Progress(_)) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test_support::test]
async fn operations_arrive_with_their_attributes_and_the_copy_waits_for_the_whole_submission() {
    let value = "v".repeat(900);
    let tags = raftlog_model::attributes::TagSet::new(["b", "a"]).unwrap();
    let headers = [("traceparent", "1"), ("type", &*value)];
    let envelope = EncodedSubjectAndHeaders::tagged("orders/42", tags.tags(), headers).unwrap();
    let data = vec![Bytes::from_static(b"paid"); 1_024];
    let mut log = MockNodeLog::numbered(1);
    log.submit(&envelope, &data);
    log.submit(&envelope, &data);
    let mut pod = StateMachineFixture::start();
    pod.machine.state().fails_at = Some(11);
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 1_025).await;
    node.executor(|status| status.failure.is_some()).await;
    assert_eq!(pod.machine.state().index, 10);

    // After a restart, the replicator learns only the applied index, which is inside a submission.
    pod.program.take().unwrap().kill();
    pod.start_replicator();
    let (mut node, held) = pod.node(1_025).await;
    node.executor(|status| status.failure.is_some()).await;
    node.send(Message::TakeSnapshot(TakeSnapshot { id: 1 })).await;
    // The response shows that the replicator has taken the request.
    node.query(1, "count").await;
    feed(&node, &log, held + 1, 2_049).await;
    pod.machine.state().fails_at = None;
    let (of, _) = snapshot(&mut node, 1).await;
    let place = of.place.unwrap();
    assert_eq!(
        (place.index, place.attributes_hash),
        (1_025, log.0[1_024].attributes_hash)
    );
    if node.durable_executed_index < 2_049 {
        node.progress(|progress| progress.durable_executed_index == 2_049)
            .await;
    }

    let url = format!("http://{}", pod.program().clients);
    let request = HashOperationsRequest {
        cluster_id: NODE_1.cluster_id,
        indexes: vec![2, 1_026],
    };
    let mut client = ReplicatorClient::connect(url).await.unwrap();
    let hashes = client.hash_operations(request).await.unwrap().into_inner().hashes;
    let rest = envelope.untraced();
    let untraced: SubmissionContentHash = data.iter().map(|data| (rest.as_bytes(), &data[..])).collect();
    assert_eq!(hashes, [(2, untraced.get()), (1_026, untraced.get())].into());

    let state = pod.machine.state();
    assert!(state.message_bytes_max <= 1 << 20, "{}", state.message_bytes_max);
    assert_eq!(state.timed.len(), 2_048);
    for applied in &state.timed {
        let expected = AppliedOperation {
            index: applied.index,
            term: 1,
            data: "paid".into(),
            subject: "orders/42".to_owned(),
            headers: [
                ("traceparent".to_owned(), "1".to_owned()),
                ("type".to_owned(), value.clone()),
            ]
            .into(),
            time_micros: 77,
            submitter: "cn:billing".to_owned(),
            submission_continues: ![1_025, 2_049].contains(&applied.index),
            derived_id: String::new(),
            tags: vec!["a".to_owned(), "b".to_owned()],
        };
        assert_eq!(*applied, expected);
    }
}

/// A pause follows each failed copy. Meanwhile operations are applied.
#[test_support::test]
async fn failed_copies_are_reported_and_hold_up_no_operations() {
    const OPERATIONS: u64 = 30;
    let log = MockNodeLog::numbered(OPERATIONS);
    let pod = StateMachineFixture::start();
    pod.machine.state().has_no_snapshots = true;
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 1).await;
    node.progress(|progress| progress.executed_index == 1).await;
    node.send(Message::TakeSnapshot(TakeSnapshot { id: 1 })).await;
    let status = node.executor(|status| status.snapshot_failure.is_some()).await;
    let message = status.snapshot_failure.unwrap().message;
    assert!(message.ends_with(": no snapshots"), "{message:?}");
    for index in 2..=OPERATIONS {
        feed(&node, &log, index, index).await;
        node.progress(|progress| progress.executed_index == index).await;
    }
    let status = node.executor(|_| true).await;
    let attempts = status.snapshot_failure.unwrap().attempts;
    assert!(attempts < OPERATIONS / 2, "{attempts} attempts meanwhile");
    pod.machine.state().has_no_snapshots = false;
    let (of, _) = snapshot(&mut node, 2).await;
    assert_eq!(of.place.unwrap().index, OPERATIONS);
    node.executor(|status| status.snapshot_failure.is_none()).await;
}

async fn restore(node: &MockNode, of: Snapshot, bytes: &[u8]) {
    node.send(Message::Start(Start {
        action: Some(start::Action::Restore(of)),
        commit_index: of.place.unwrap().index,
        attributes_from: 0,
        snapshot_follows: false,
        new_member_after: 0,
    }))
    .await;
    let mut offset = 0;
    for piece in bytes.chunks(700_000) {
        node.send(Message::Restore(SnapshotChunk {
            offset,
            data: Bytes::copy_from_slice(piece),
            ..SnapshotChunk::default()
        }))
        .await;
        offset += piece.len() as u64;
    }
}

/// Connects again until the replicator reports that it needs state.
async fn open_until_it_needs_state(pod: &StateMachineFixture) -> MockNode {
    loop {
        let mut node = MockNode::open(pod.program().clients, NODE_1).await;
        let position = node.position().await;
        if position.needs_state {
            return node;
        }
        let resume_from = position.commit.unwrap_or_default().index + 1;
        node.send(Message::Start(Start {
            action: Some(start::Action::ResumeFrom(resume_from)),
            commit_index: 0,
            attributes_from: 0,
            snapshot_follows: false,
            new_member_after: 0,
        }))
        .await;
        node.ended().await;
    }
}

#[test_support::test]
async fn a_snapshot_has_the_state_and_another_state_machine_continues_from_it() {
    let log = MockNodeLog::numbered(9);
    let pod = StateMachineFixture::start();
    let state: Vec<u8> = (0..5_000_000_u32).flat_map(u32::to_le_bytes).collect();
    pod.machine.state().bytes.clone_from(&state);
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 5).await;
    node.progress(|progress| progress.durable_executed_index == 5)
        .await;
    let (of, bytes) = snapshot(&mut node, 7).await;
    assert_eq!(of.place.unwrap().index, 5);
    assert_eq!((&bytes[..2], bytes[2..] == state), (&[1, 4][..], true));

    // A new pod gets the snapshot and the operations after it.
    let other = StateMachineFixture::start();
    let mut node = MockNode::open(other.program().clients, NODE_1).await;
    node.position().await;
    restore(&node, of, &bytes).await;
    node.progress(|progress| progress.executed_index == 5).await;
    feed(&node, &log, 6, 9).await;
    node.progress(|progress| progress.executed_index == 9).await;
    assert_eq!(other.machine.indexes(), [6, 7, 8, 9]);
    assert!(other.machine.state().bytes == state);
}

#[test_support::test]
async fn a_state_machine_without_state_gets_it_from_the_log_or_a_snapshot() {
    // More than the two segments that are always kept, with the least retention.
    let log = MockNodeLog::of(std::iter::repeat_n(vec![7; 1 << 20], 200));
    let mut pod = StateMachineFixture::start();
    let (mut node, _) = pod.node(0).await;
    for index in 1..=200 {
        feed(&node, &log, index, index).await;
    }
    node.progress(|progress| progress.executed_index == 200).await;
    // The state machine starts without state, and the log still has all operations.
    pod.server.take();
    pod.machine = MockStateMachine::default();
    pod.serve();
    node.progress(|progress| progress.executed_index < 200).await;
    node.progress(|progress| progress.durable_executed_index == 200)
        .await;
    assert_eq!(pod.machine.indexes(), (1..=200).collect::<Vec<_>>());
    let (of, bytes) = snapshot(&mut node, 1).await;
    node.send(Message::SnapshotKept(SnapshotKept { index: 200 }))
        .await;
    // The log is compacted, and the state is lost again.
    pod.program().lines.wait("less of the log", |lines| {
        lines
            .iter()
            .any(|line| line.contains("earlier ones are in snapshots"))
    });
    pod.server.take();
    pod.machine = MockStateMachine::default();
    pod.serve();
    let ended = node.ended().await;
    assert!(ended.message().contains("needs a snapshot"), "{ended:?}");
    let mut node = open_until_it_needs_state(&pod).await;
    restore(&node, of, &bytes).await;
    let position = node.position_again().await;
    assert_eq!(position.commit.unwrap().index, 200);
    node.send(Message::Start(Start {
        action: Some(start::Action::ResumeFrom(201)),
        commit_index: 200,
        attributes_from: 0,
        snapshot_follows: false,
        new_member_after: 0,
    }))
    .await;
    node.progress(|progress| progress.executed_index == 200).await;
    assert_eq!(pod.machine.state().index, 200);
    assert!(pod.machine.indexes().is_empty());
}

#[test_support::test]
async fn the_state_of_another_cluster_is_refused_and_no_operation_is_applied() {
    let log = MockNodeLog::numbered(3);
    let pod = StateMachineFixture::start();
    {
        let mut state = pod.machine.state();
        state.cluster_id = 0xbad;
        state.index = 2;
    }
    let (mut node, _) = pod.node(0).await;
    feed(&node, &log, 1, 3).await;
    let status = node.executor(|status| status.failure.is_some()).await;
    let why = status.failure.unwrap().message;
    assert!(
        why.contains("its state belongs to cluster 0000000000000bad"),
        "{why}"
    );
    assert!(pod.machine.indexes().is_empty());
}
