//! The operations that are kept for watches, and watches that are too slow.

use std::path::Path;
use std::time::Duration;

use raftlog_proto::error::{first_index_of, reason_of};
use raftlog_proto::reason;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{LoggedOperation, SnapshotKept, WatchRequest, WatchResponse};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use crate::mock_node::{MockNode, MockNodeIdentity, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT, command};

const MIB: usize = 1 << 20;

/// Starts a replicator with additional flags.
pub(crate) fn start(directory: &Path, flags: &[&str]) -> TestReplicatorProcess {
    let mut command = command(directory);
    command.args(flags);
    TestReplicatorProcess::spawn(command)
}

/// Feeds further operations of 1 MiB, and reports that snapshots contain them.
pub(crate) async fn feed(node: &mut MockNode, log: &mut MockNodeLog, operations: usize) {
    for _ in 0..operations {
        log.push(vec![u8::try_from(log.0.len() % 251).unwrap(); MIB]);
        let last = log.0.last().unwrap().clone();
        node.feed(std::slice::from_ref(&last)).await;
    }
    let index = log.0.len() as u64;
    node.progress(|progress| progress.durable_executed_index == index)
        .await;
    node.send(Message::SnapshotKept(SnapshotKept { index })).await;
}

pub(crate) async fn watch(
    program: &TestReplicatorProcess,
    request: WatchRequest,
) -> Result<Streaming<WatchResponse>, Status> {
    let client = program.operation_log().await;
    let mut client = client.max_decoding_message_size(4 * MIB);
    client.watch(request).await.map(tonic::Response::into_inner)
}

pub(crate) fn from(from_index: u64) -> WatchRequest {
    WatchRequest {
        from_index,
        ..WatchRequest::default()
    }
}

pub(crate) fn resume_after(resume_token: &str) -> WatchRequest {
    WatchRequest {
        resume_token: resume_token.to_owned(),
        ..WatchRequest::default()
    }
}

pub(crate) async fn message(stream: &mut Streaming<WatchResponse>) -> Result<WatchResponse, Status> {
    let message = timeout(WAIT_TIMEOUT, stream.message())
        .await
        .expect("the replicator answers");
    message.map(|message| message.expect("the watch does not end"))
}

/// Returns all operations up to an index, and the last token.
pub(crate) async fn read_to(
    stream: &mut Streaming<WatchResponse>,
    last: u64,
) -> (Vec<LoggedOperation>, String) {
    let mut all = Vec::new();
    let mut token = String::new();
    while all
        .last()
        .is_none_or(|operation: &LoggedOperation| operation.index < last)
    {
        let message = message(stream).await.unwrap();
        all.extend(message.operations);
        token = message.resume_token;
    }
    (all, token)
}

/// Returns the error of a watch that is rejected.
async fn rejection(program: &TestReplicatorProcess, request: WatchRequest) -> (Code, String) {
    let rejected = match watch(program, request).await {
        Ok(mut stream) => message(&mut stream).await.unwrap_err(),
        Err(rejected) => rejected,
    };
    (rejected.code(), reason_of(&rejected).unwrap_or_default())
}

/// Returns the first index that the replicator holds.
async fn first(program: &TestReplicatorProcess) -> u64 {
    match watch(program, from(1)).await {
        Ok(_) => 1,
        Err(rejected) => first_index_of(&rejected).unwrap(),
    }
}

/// Returns a value in `/metrics`.
pub(crate) fn metric(program: &TestReplicatorProcess, name: &str) -> u64 {
    let (_, metrics) = program.get("/metrics");
    let value = metrics.lines().find_map(|line| {
        let value = line.strip_prefix("raftlog_replicator_")?.strip_prefix(name)?;
        value.strip_prefix(' ')?.parse().ok()
    });
    value.unwrap_or_else(|| panic!("{name}: {metrics}"))
}

#[test_support::test]
async fn operations_are_dropped_at_the_retention_limits_and_not_before() {
    // These operations need more than three segments, which have at most 64 MiB.
    const OPERATIONS: usize = 200;
    let directory = tempfile::tempdir().unwrap();
    let program = start(
        directory.path(),
        &["--retain-age", "1h", "--retain-operations", "1000000"],
    );
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let mut log = MockNodeLog::default();
    feed(&mut node, &mut log, OPERATIONS).await;
    let last = log.0.len() as u64;
    assert_eq!(first(&program).await, 1);
    program.kill();
    // No operation is an hour old, whether their ages are on disk or not.
    for (flags, is_whole) in [
        (&[][..], true),
        (&["--retain-age", "1h"], true),
        (&["--retain-bytes", "1GiB"], true),
        (&["--retain-age", "1s"], false),
    ] {
        let program = start(directory.path(), flags);
        let (mut node, _) = MockNode::start(program.clients, last).await;
        node.send(Message::SnapshotKept(SnapshotKept { index: last }))
            .await;
        node.progress(|progress| progress.executed_index == last).await;
        if is_whole {
            assert_eq!(first(&program).await, 1, "{flags:?}");
        } else {
            let dropped = timeout(WAIT_TIMEOUT, async { while first(&program).await == 1 {} });
            dropped.await.expect("old operations are dropped");
        }
        program.kill();
    }
}

/// The window of the client takes one operation, and a part of the second.
#[test_support::test]
async fn lag_includes_the_message_that_a_client_does_not_take() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &[]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let mut stalled = watch(&program, from(1)).await;
    let mut other = watch(&program, from(1)).await;
    let mut log = MockNodeLog::default();
    for last in 1..=2 {
        feed(&mut node, &mut log, 1).await;
        read_to(other.as_mut().unwrap(), last).await;
    }
    let lag = || metric(&program, "watch_lag_operations{quantile=\"1\"}");
    assert!(lag() >= 1);
    read_to(stalled.as_mut().unwrap(), 2).await;
    let caught_up = async {
        while lag() > 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_TIMEOUT, caught_up).await.expect("all is sent");
}

#[test_support::test]
async fn a_wall_clock_that_races_ahead_drops_no_operations() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = command(directory.path());
    // The replicator looks at ages every two seconds, which are half an hour on its wall clock.
    command.args(["--retain-age", "128s"]).envs([
        ("LD_PRELOAD", &test_support::requirements::faketime()[..]),
        ("FAKETIME", "+0 x1000"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ]);
    let program = TestReplicatorProcess::spawn(command);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    // More than a segment.
    feed(&mut node, &mut MockNodeLog::default(), 70).await;
    let dropped = async {
        let mut rhythm = tokio::time::interval(Duration::from_millis(200));
        while first(&program).await == 1 {
            rhythm.tick().await;
        }
    };
    let waited = timeout(Duration::from_secs(5), dropped).await;
    waited.expect_err("no operation is dropped");
}

#[test_support::test]
async fn a_watch_that_never_reads_is_overtaken_and_affects_no_other() {
    let directory = tempfile::tempdir().unwrap();
    // The other watches are up to ten operations behind.
    let program = start(directory.path(), &["--retain-operations", "10"]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let mut stalled = watch(&program, from(1)).await.unwrap();
    let mut others = Vec::new();
    for _ in 0..9 {
        others.push(watch(&program, from(1)).await.unwrap());
    }
    assert_eq!(metric(&program, "watchers"), 10);
    let mut log = MockNodeLog::default();
    let mut seen = 0;
    // Continues until the log has dropped the next operation of the stalled watch. The size of segments depends on the
    // volume.
    while metric(&program, "watchers_overtaken_total") == 0 {
        feed(&mut node, &mut log, 10).await;
        let last = log.0.len() as u64;
        for stream in &mut others {
            let (all, _) = read_to(stream, last).await;
            assert!(all.iter().map(|operation| operation.index).eq(seen + 1..=last));
        }
        seen = last;
        let status: serde_json::Value = serde_json::from_str(&program.get("/status").1).unwrap();
        if status["watches"] == 10 {
            let slowest = &status["slowest_watches"][0];
            assert!(
                slowest["peer"].as_str().unwrap().starts_with("127.0.0.1:"),
                "{status}"
            );
            let next = slowest["next_index"].as_u64().unwrap();
            assert_eq!(slowest["lag"].as_u64().unwrap(), last + 1 - next, "{status}");
            assert_eq!(
                metric(&program, "watch_lag_operations{quantile=\"1\"}"),
                last + 1 - next
            );
        }
        assert!(seen < 1_000, "no watch is overtaken");
    }
    // The watch still counts, because its connection contains unread data, but it no longer has a lag.
    assert_eq!(metric(&program, "watchers"), 10);
    let status: serde_json::Value = serde_json::from_str(&program.get("/status").1).unwrap();
    assert_eq!(status["watches"], 9);
    assert_eq!(metric(&program, "watch_lag_operations{quantile=\"1\"}"), 0);
    // Operations in transit come first, and then the error.
    let mut given = 0;
    let mut ended = loop {
        match message(&mut stalled).await {
            Ok(message) => {
                for operation in message.operations {
                    given += 1;
                    assert_eq!(operation.index, given);
                }
            }
            Err(status) => break status,
        }
    };
    assert!(given < seen / 2, "{given} of {seen}");
    // If the other watches have needed the memory of a half-sent message, its rest is gone, and only the next call tells the cause.
    if ended.code() == Code::Internal {
        assert!(metric(&program, "watch_messages_read_again_total") > 0);
        ended = watch(&program, from(given + 1)).await.unwrap_err();
    }
    assert_eq!(ended.code(), Code::OutOfRange, "{ended:?}");
    let first = first_index_of(&ended).unwrap();
    assert!(first > given + 1, "{ended:?}");
    let mut again = watch(&program, from(first)).await.unwrap();
    assert_eq!(read_to(&mut again, seen).await.0.len() as u64, seen + 1 - first);
    // The highest memory so far. Operations that a watch does not read are not kept in memory.
    let most = program.peak_memory();
    assert!(most < 160 * MIB as u64, "{most} bytes");
}

#[test_support::test]
async fn a_watch_resumes_after_its_token_at_any_replicator() {
    let log = MockNodeLog::numbered(40);
    let directories = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let programs = directories
        .each_ref()
        .map(|directory| TestReplicatorProcess::start(directory.path()));
    let [one, other] = &programs;
    let (mut node, _) = MockNode::start(one.clients, 0).await;
    node.keep_confirming_contact();
    node.feed(&log.0[..20]).await;
    let mut stream = watch(one, from(1)).await.unwrap();
    let (_, token) = read_to(&mut stream, 20).await;
    assert!(token.len() <= 64, "{token}");
    // Watches resume at once, also at a replicator that has no operation yet, and then fewer than were read.
    let mut early = watch(other, resume_after(&token)).await.unwrap();
    let (mut other_node, _) = MockNode::start(other.clients, 0).await;
    other_node.keep_confirming_contact();
    other_node.feed(&log.0[..10]).await;
    let mut same = watch(one, resume_after(&token)).await.unwrap();
    node.feed(&log.0[20..]).await;
    other_node.feed(&log.0[10..20]).await;
    other_node.feed(&log.0[20..]).await;
    for stream in [&mut same, &mut early, &mut stream] {
        let (all, token) = read_to(stream, 40).await;
        assert!(all.iter().map(|operation| operation.index).eq(21..=40));
        assert!(!token.is_empty());
    }
    let now = WatchRequest {
        until_current: true,
        allow_stale: true,
        ..resume_after(&token)
    };
    let mut now = watch(one, now).await.unwrap();
    assert_eq!(read_to(&mut now, 40).await.0.len(), 20);
}

#[test_support::test]
async fn a_token_of_a_different_history_is_refused() {
    let ours = MockNodeLog::numbered(20);
    let theirs = MockNodeLog::of((0..20).map(|index| format!("other-{index}")));
    let directory = tempfile::tempdir().unwrap();
    let token = {
        let program = TestReplicatorProcess::start(directory.path());
        let (node, _) = MockNode::start(program.clients, 0).await;
        node.feed(&ours.0).await;
        let mut stream = watch(&program, from(1)).await.unwrap();
        read_to(&mut stream, 20).await.1
    };
    let another = MockNodeIdentity {
        cluster_id: 0xc2,
        ..NODE_1
    };
    for (identity, log, held, expected) in [
        (
            NODE_1,
            &theirs,
            20,
            (Code::FailedPrecondition, reason::OTHER_PAST),
        ),
        (
            another,
            &ours,
            20,
            (Code::FailedPrecondition, reason::WRONG_CLUSTER),
        ),
        // It is rejected once the operation is known.
        (
            NODE_1,
            &theirs,
            19,
            (Code::FailedPrecondition, reason::OTHER_PAST),
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let program = TestReplicatorProcess::start(directory.path());
        let (node, _) = MockNode::start_as(program.clients, identity, 0).await;
        let (first, rest) = log.0.split_at(usize::try_from(held).unwrap());
        node.feed(first).await;
        read_to(&mut watch(&program, from(1)).await.unwrap(), held).await;
        let rejected = rejection(&program, resume_after(&token));
        let (rejected, ()) = tokio::join!(rejected, node.feed(rest));
        assert_eq!(rejected, (expected.0, expected.1.to_owned()), "{held}");
    }
    let program = TestReplicatorProcess::start(directory.path());
    let invalid = (Code::InvalidArgument, reason::INVALID_REQUEST.to_owned());
    for request in [
        resume_after("x"),
        resume_after(&token[1..]),
        resume_after(&"1".repeat(100_000)),
        WatchRequest {
            from_index: 1,
            ..resume_after(&token)
        },
    ] {
        assert_eq!(rejection(&program, request).await, invalid);
    }
}

#[test_support::test]
async fn a_token_before_a_dropped_operation_is_refused_with_the_first_held_index() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &["--retain-operations", "1"]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let mut log = MockNodeLog::default();
    let mut stream = watch(&program, from(1)).await.unwrap();
    let mut tokens = Vec::new();
    while first(&program).await < 3 {
        feed(&mut node, &mut log, 1).await;
        tokens.push(read_to(&mut stream, log.0.len() as u64).await.1);
        assert!(log.0.len() < 1_000, "nothing is dropped");
    }
    // The log may hold a single operation.
    feed(&mut node, &mut log, 1).await;
    tokens.push(read_to(&mut stream, log.0.len() as u64).await.1);
    let first = first(&program).await;
    let at = usize::try_from(first).unwrap();
    // Tokens of operations before a dropped operation, and of operations before a held operation.
    for token in [&tokens[at - 3], &tokens[0]] {
        let rejected = watch(&program, resume_after(token)).await.unwrap_err();
        assert_eq!(
            (rejected.code(), first_index_of(&rejected)),
            (Code::OutOfRange, Some(first))
        );
    }
    for (token, expected) in [(&tokens[at - 2], first), (&tokens[at - 1], first + 1)] {
        let mut goes_on = watch(&program, resume_after(token)).await.unwrap();
        assert_eq!(message(&mut goes_on).await.unwrap().operations[0].index, expected);
    }
}
