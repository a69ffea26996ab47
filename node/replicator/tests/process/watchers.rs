//! Many watches, watches that do not read, and watches that have nothing to read.

use std::process::{Command, Stdio};

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::feature::FeatureLevel;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::{ReadRequest, WatchRequest, WatchResponse};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::history::{feed, from, message, metric, read_to, resume_after, start, watch};
use crate::mock_node::{MockNode, MockNodeLog};
use crate::program::{TestReplicatorProcess, command};

const MIB: u64 = 1 << 20;

/// A client that takes only 4 KiB of a stream before it is read.
pub(crate) async fn small_window_client(program: &TestReplicatorProcess) -> OperationLogClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{}", program.clients)).unwrap();
    let endpoint = endpoint
        .initial_stream_window_size(4 << 10)
        .initial_connection_window_size(64 << 20);
    OperationLogClient::new(endpoint.connect().await.unwrap())
}

/// Checks that an archiver, a finite watch and the read of an operation are served, and another watch is not.
async fn assert_only_watches_are_rejected(program: &TestReplicatorProcess, last: u64) {
    let rejected = watch(program, from(1)).await.unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::BACKPRESSURE));
    for request in [
        WatchRequest {
            archiver: true,
            feature_level_max: FeatureLevel::LATEST.get().into(),
            ..from(last)
        },
        WatchRequest {
            until_current: true,
            allow_stale: true,
            ..from(last)
        },
    ] {
        assert_eq!(
            read_to(&mut watch(program, request).await.unwrap(), last)
                .await
                .0
                .len(),
            1
        );
    }
    let one = ReadRequest {
        from_index: last,
        to_index: last,
        allow_stale: true,
        ..Default::default()
    };
    let mut read = program
        .operation_log()
        .await
        .read(one)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(read.message().await.unwrap().unwrap().operations[0].index, last);
}

#[test_support::test]
async fn stalled_watches_take_little_memory_keep_nobody_out_and_lose_nothing() {
    const WATCHES: u64 = 300;
    const OPERATIONS: u64 = 24;
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &["--watchers-max", &WATCHES.to_string()]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let mut log = MockNodeLog::default();
    feed(&mut node, &mut log, OPERATIONS.try_into().unwrap()).await;
    let before = program.peak_memory();
    let mut client = small_window_client(&program).await;
    let mut stalled = Vec::new();
    for number in 0..WATCHES {
        stalled.push(
            client
                .watch(from(1 + number % OPERATIONS))
                .await
                .unwrap()
                .into_inner(),
        );
    }
    assert_only_watches_are_rejected(&program, OPERATIONS).await;
    // The last watch gets its message after all others have got theirs, and the message of the first has been evicted by then.
    for number in [WATCHES - 1, 0] {
        let got = message(&mut stalled[usize::try_from(number).unwrap()])
            .await
            .unwrap();
        let expected = &log.0[usize::try_from(number % OPERATIONS).unwrap()];
        assert!(got.operations[0].data == expected.data, "watch {number}");
        assert_eq!(
            (got.operations[0].index, got.commit_index),
            (expected.index, OPERATIONS)
        );
    }
    assert!(metric(&program, "watch_messages_read_again_total") > 0);
    assert!(metric(&program, "watch_buffer_bytes") <= 32 * MIB);
    let grown = program.peak_memory() - before;
    assert!(grown < 64 * MIB, "{} MiB", grown / MIB);
}

#[test_support::test]
async fn a_watch_that_gave_its_message_up_learns_that_it_was_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &["--retain-operations", "1"]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let mut log = MockNodeLog::default();
    feed(&mut node, &mut log, 2).await;
    let mut client = small_window_client(&program).await;
    let mut stalled = Vec::new();
    for _ in 0..16 {
        stalled.push(client.watch(from(1)).await.unwrap().into_inner());
    }
    while metric(&program, "watchers_overtaken_total") < 16 {
        feed(&mut node, &mut log, 10).await;
        assert!(log.0.len() < 1_000, "no watch is overtaken");
    }
    // gRPC reports a message that is cut off instead of the status. Clients then watch again.
    assert_eq!(message(&mut stalled[0]).await.unwrap_err().code(), Code::Internal);
    let again = async { message(&mut watch(&program, from(1)).await?).await };
    assert_eq!(again.await.unwrap_err().code(), Code::OutOfRange);
}

#[test_support::test]
async fn watches_leave_half_of_the_connections_to_others() {
    let directory = tempfile::tempdir().unwrap();
    let unlimited = command(directory.path());
    let mut limited = Command::new("sh");
    limited
        .args(["-c", "ulimit -n 128 && exec \"$0\" \"$@\""])
        .arg(unlimited.get_program())
        .args(unlimited.get_args())
        .stdout(Stdio::piped());
    let program = TestReplicatorProcess::spawn(limited);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    feed(&mut node, &mut MockNodeLog::default(), 1).await;
    // The port has a quarter of 128 connections.
    let mut watches = Vec::new();
    for _ in 0..16 {
        watches.push(watch(&program, from(2)).await.unwrap());
    }
    assert_only_watches_are_rejected(&program, 1).await;
}

#[test_support::test]
async fn watches_at_the_end_of_the_log_share_their_messages() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let mut client = program.operation_log().await;
    let mut watches = Vec::new();
    for _ in 0..300 {
        let request = WatchRequest {
            keep_alive: true,
            ..from(1)
        };
        let mut stream = client.watch(request).await.unwrap().into_inner();
        // Now it waits.
        message(&mut stream).await.unwrap();
        watches.push(stream);
    }
    node.feed(&MockNodeLog::numbered(3).0).await;
    for stream in &mut watches {
        assert_eq!(read_to(stream, 3).await.0.len(), 3);
    }
    assert_eq!(metric(&program, "watch_messages_encoded_total"), 1);
}

#[test_support::test]
async fn an_idle_watch_sends_its_position_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let log = MockNodeLog::numbered(3);
    node.feed(&log.0[..2]).await;
    node.progress(|progress| progress.executed_index == 2).await;
    let token = read_to(&mut watch(&program, from(1)).await.unwrap(), 2).await.1;
    let open = async |request| {
        watch(
            &program,
            WatchRequest {
                keep_alive: true,
                ..request
            },
        )
        .await
        .unwrap()
    };
    let mut plain = watch(&program, from(3)).await.unwrap();
    let mut watches = [
        (open(from(3)).await, &*token),
        (open(resume_after(&token)).await, &token),
        (open(from(9)).await, ""),
    ];
    for _ in ["at once", "after five seconds"] {
        for (stream, token) in &mut watches {
            let got = message(stream).await.unwrap();
            assert_eq!(
                (got.operations.len(), got.commit_index, &*got.resume_token),
                (0, 2, *token)
            );
        }
    }
    node.feed(&log.0[2..]).await;
    assert_eq!(message(&mut plain).await.unwrap().operations.len(), 1);
}

#[test_support::test]
async fn each_message_of_a_watch_ends_with_a_submission() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &["--executor", "none"]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let envelope = EncodedSubjectAndHeaders::new("a", []).unwrap();
    let mut log = MockNodeLog::default();
    log.submit(&envelope, &["first".into()]);
    node.feed(&log.0).await;
    node.progress(|it| it.durable_executed_index == 1).await;
    let open_watches = async || {
        let filtered = WatchRequest {
            subjects: vec!["a".into()],
            ..from(1)
        };
        [
            watch(&program, from(1)).await.unwrap(),
            watch(&program, filtered).await.unwrap(),
        ]
    };
    let mut live = open_watches().await;
    for stream in &mut live {
        read_to(stream, 1).await;
    }

    // The first two are as large as a submission can be.
    for (count, bytes) in [
        (1_024, 1_023),
        (2, (512 << 10) - 1),
        (3, 100 << 10),
        (700, 10),
        (900, 300),
    ] {
        let fed = log.0.len();
        log.submit(&envelope, &vec![Bytes::from(vec![0; bytes]); count]);
        node.feed(&log.0[fed..]).await;
    }
    let last = log.0.len() as u64;
    let assert_whole = async |stream: &mut tonic::Streaming<WatchResponse>, mut next: u64| {
        while next <= last {
            let operations = message(stream).await.unwrap().operations;
            for operation in &operations {
                assert_eq!(operation.index, next);
                next += 1;
            }
            let is_cut = operations.last().is_some_and(|it| it.submission_continues);
            assert!(!is_cut, "a message ends before operation {next}");
        }
    };
    for stream in &mut live {
        assert_whole(stream, 2).await;
    }
    for stream in &mut open_watches().await {
        assert_whole(stream, 1).await;
    }
}
