//! Reads and watches by subject, and lookups for conditions.

use std::time::Instant;

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_proto::error::{first_index_of, reason_of};
use raftlog_proto::reason;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::v1::{
    Condition, GetLogStatusRequest, LoggedOperation, LookUpSubjectsRequest, ReadRequest, SnapshotKept,
    WatchRequest,
};
use tonic::{Code, Status};

use crate::history::{from, message, metric, read_to, resume_after, start, watch};
use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT};
use crate::watchers::small_window_client;

const MIB: usize = 1 << 20;

fn append(log: &mut MockNodeLog, subject: &str, bytes: usize) {
    let envelope = EncodedSubjectAndHeaders::new(subject, [("type", "placed")]).unwrap();
    log.submit(&envelope, &[Bytes::from(vec![b'x'; bytes])]);
}

/// Feeds the operations after `fed`, and waits until they are executed and on disk.
async fn feed(node: &mut MockNode, log: &MockNodeLog, fed: usize) {
    let together = if log.0[fed..].iter().any(|it| it.data.len() > MIB / 8) {
        2
    } else {
        20
    };
    for operations in log.0[fed..].chunks(together) {
        node.feed(operations).await;
    }
    node.progress(|progress| progress.durable_executed_index == log.0.len() as u64)
        .await;
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

fn of(subjects: &[&str], prefixes: &[&str]) -> ReadRequest {
    ReadRequest {
        subjects: texts(subjects),
        subject_prefixes: texts(prefixes),
        allow_stale: true,
        ..ReadRequest::default()
    }
}

fn with(request: WatchRequest, subject: &str) -> WatchRequest {
    WatchRequest {
        subjects: texts(&[subject]),
        ..request
    }
}

fn indexes(operations: &[LoggedOperation]) -> Vec<u64> {
    operations.iter().map(|operation| operation.index).collect()
}

/// Returns the indexes of the operations, and the last `searched_through`.
async fn read(program: &TestReplicatorProcess, request: ReadRequest) -> Result<(Vec<u64>, u64), Status> {
    let mut stream = program.operation_log().await.read(request).await?.into_inner();
    let mut all = Vec::new();
    let mut through = None;
    while let Some(message) = stream.message().await? {
        all.extend(indexes(&message.operations));
        assert!(message.searched_through >= through.max(all.last().copied()).max(Some(0)));
        through = message.searched_through;
    }
    Ok((all, through.expect("there is a response")))
}

/// Returns the last indexes, and the first and last operation that were searched.
async fn look_up(
    program: &TestReplicatorProcess,
    through: u64,
    asked: &[(&str, u64)],
) -> Result<(Vec<u64>, u64, u64), Status> {
    let condition = |&(subject, unchanged_since): &(&str, u64)| Condition {
        subject: subject.to_owned(),
        unchanged_since,
        ..Default::default()
    };
    let request = LookUpSubjectsRequest {
        cluster_id: NODE_1.cluster_id,
        through,
        conditions: asked.iter().map(condition).collect(),
        ..Default::default()
    };
    let client = ReplicatorClient::connect(format!("http://{}", program.clients)).await;
    let response = client.unwrap().look_up_subjects(request).await?.into_inner();
    Ok((
        response.last_indexes,
        response.first_index,
        response.searched_through,
    ))
}

/// Like [`look_up`], but asks again while the index is being built.
async fn looked_up(
    program: &TestReplicatorProcess,
    through: u64,
    asked: &[(&str, u64)],
) -> (Vec<u64>, u64, u64) {
    let began = Instant::now();
    loop {
        match look_up(program, through, asked).await {
            Err(late) if late.code() == Code::Unavailable && began.elapsed() < WAIT_TIMEOUT => {}
            response => return response.unwrap(),
        }
    }
}

/// Compares reads with a search through `subjects`, which has the subject of each operation.
async fn assert_reads(program: &TestReplicatorProcess, subjects: &[String]) {
    let end = subjects.len() as u64;
    for filter in [
        of(&["hot"], &[]),
        of(&["orders/7", "unused"], &["orders/11"]),
        of(&["unused"], &[]),
        of(&[], &[]),
    ] {
        let matches = |subject: &String| {
            filter.subjects.is_empty()
                || filter.subjects.contains(subject)
                || filter
                    .subject_prefixes
                    .iter()
                    .any(|prefix| subject.starts_with(prefix))
        };
        for (from_index, to_index, limit, last) in [
            (0, 0, 700, 0),
            (0, 0, 0, 600),
            (900, 2_500, 0, 0),
            (7, 0, 3, 0),
            (5, 2_900, 0, 2),
        ] {
            let to = if to_index == 0 { end } else { to_index };
            let all = (1..)
                .zip(subjects)
                .filter(|(_, subject)| matches(subject))
                .map(|(index, _)| index);
            let mut expected: Vec<u64> = all.filter(|index| (from_index..=to).contains(index)).collect();
            let mut through = to;
            if (1..=expected.len()).contains(&limit) {
                expected.truncate(limit);
                through = expected[limit - 1];
            } else if last > 0 {
                expected.drain(..expected.len().saturating_sub(last));
            }
            let request = ReadRequest {
                from_index,
                to_index,
                limit: limit as u64,
                last: last as u64,
                ..filter.clone()
            };
            assert_eq!(
                read(program, request.clone()).await.unwrap(),
                (expected, through),
                "{request:?}"
            );
        }
    }
    let last_of = |subject: &str| subjects.iter().rposition(|it| it == subject).unwrap() as u64 + 1;
    let seven = last_of("orders/7");
    let asked = [
        ("hot", 0),
        ("unused", 0),
        ("orders/7", seven - 1),
        ("orders/7", seven),
        ("orders/", 0),
    ];
    assert_eq!(
        looked_up(program, end, &asked).await,
        (vec![last_of("hot"), 0, seven, 0, 0], 1, end)
    );
}

#[test_support::test]
async fn reads_find_the_operations_of_subjects_also_after_the_index_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let index_files = || {
        let paths = std::fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        paths
            .filter(|path| path.to_string_lossy().contains("/subjects-"))
            .collect::<Vec<_>>()
    };
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    assert_eq!(read(&program, of(&["hot"], &[])).await.unwrap(), (vec![], 0));
    for (limit, last) in [(1, 0), (0, 1)] {
        let counted = ReadRequest {
            limit,
            last,
            ..of(&[], &[])
        };
        assert_eq!(read(&program, counted).await.unwrap(), (vec![], 0));
    }
    let mut log = MockNodeLog::numbered(10);
    let mut subjects = vec![String::new(); 10];
    for number in 11..=3_000 {
        subjects.push(match number % 4 {
            0 => "hot".to_owned(),
            _ => format!("orders/{}", number % 401),
        });
        // Large operations without a subject fill the first file.
        if (1_200..1_236).contains(&number) {
            subjects.last_mut().unwrap().clear();
        }
        let subject = subjects.last().unwrap();
        append(
            &mut log,
            subject,
            if subject.is_empty() { MIB - 100 } else { 500 },
        );
    }
    feed(&mut node, &log, 0).await;
    assert_reads(&program, &subjects).await;
    let mut stream = watch(&program, with(from(0), "hot")).await.unwrap();
    let first = message(&mut stream).await.unwrap().operations.remove(0);
    assert_eq!(
        (
            first.index,
            &*first.subject,
            &*first.headers["type"],
            first.time_micros,
            &*first.submitter
        ),
        (12, "hot", "placed", 77, "cn:billing")
    );
    assert_eq!(first.attributes_hash, log.0[11].attributes_hash);
    let began = Instant::now();
    while metric(&program, "subject_index_files") == 0 {
        assert!(began.elapsed() < WAIT_TIMEOUT, "no file is written");
    }
    program.kill();

    let path = index_files().remove(0);
    let mut bytes = std::fs::read(&path).unwrap();
    // The first half has the leaves, between blocks of times that these reads do not need.
    let half = bytes.len() / 2;
    bytes[..half].iter_mut().step_by(64).for_each(|byte| *byte ^= 1);
    std::fs::write(&path, bytes).unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let _node = MockNode::start(program.clients, 3_000).await;
    assert_reads(&program, &subjects).await;
    assert_eq!(metric(&program, "subject_index_discarded_files_total"), 1);

    let both = ReadRequest {
        limit: 1,
        last: 1,
        ..of(&[], &[])
    };
    for request in [both, of(&[""], &[]), of(&["a"], &["b"; 64]), of(&[], &["a\tb"])] {
        let rejected = read(&program, request).await.unwrap_err();
        assert_eq!(reason_of(&rejected).as_deref(), Some(reason::INVALID_REQUEST));
    }
    let too_many = look_up(&program, 0, &vec![("a", 0); 4_097]).await.unwrap_err();
    assert_eq!(too_many.code(), Code::InvalidArgument);
}

#[test_support::test]
async fn watches_share_one_encoding_and_their_tokens_pass_other_operations() {
    const WATCHES: u64 = 200;
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let mut log = MockNodeLog::default();
    append(&mut log, "other", 1);
    feed(&mut node, &log, 0).await;
    let mut client = program.operation_log().await;
    let mut watches = Vec::new();
    for number in 0..WATCHES {
        let request = WatchRequest {
            subject_prefixes: texts(&["all/"]),
            keep_alive: number == 0,
            ..with(from(0), &format!("own/{number}"))
        };
        let mut stream = client.watch(request).await.unwrap().into_inner();
        let first = message(&mut stream).await.unwrap();
        assert_eq!((first.operations.len(), first.searched_through), (0, Some(1)));
        watches.push(stream);
    }
    for number in 0..WATCHES {
        append(&mut log, &format!("own/{number}"), 10);
    }
    append(&mut log, "all/1", 10);
    node.feed(&log.0[1..]).await;
    let mut token = String::new();
    for (own, stream) in (2..).zip(&mut watches) {
        let operations;
        (operations, token) = read_to(stream, WATCHES + 2).await;
        assert_eq!(indexes(&operations), [own, WATCHES + 2]);
    }
    assert!(metric(&program, "watch_messages_encoded_total") < WATCHES / 4);

    let fed = log.0.len();
    let encoded = metric(&program, "watch_messages_encoded_total");
    append(&mut log, "other", 1);
    feed(&mut node, &log, fed).await;
    assert_eq!(metric(&program, "watch_messages_encoded_total"), encoded);
    let idle = loop {
        match message(&mut watches[0]).await.unwrap() {
            idle if idle.searched_through == Some(WATCHES + 3) => break idle,
            idle => assert!(idle.operations.is_empty()),
        }
    };
    append(&mut log, "other", 1);
    feed(&mut node, &log, fed + 1).await;
    for (token, expected) in [
        (&token, &[WATCHES + 3, WATCHES + 4][..]),
        (&idle.resume_token, &[WATCHES + 4]),
    ] {
        let mut resumed = watch(&program, with(resume_after(token), "other")).await.unwrap();
        assert_eq!(indexes(&read_to(&mut resumed, WATCHES + 4).await.0), expected);
    }
}

#[test_support::test]
async fn a_stalled_watch_reads_its_matches_again_and_dropped_history_is_never_hidden() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &["--retain-operations", "1"]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let mut log = MockNodeLog::default();
    // Feeds large operations until the log begins after `index`.
    let drop_beyond = async |node: &mut MockNode, log: &mut MockNodeLog, index: u64| loop {
        let mut client = program.operation_log().await;
        let status = client.get_log_status(GetLogStatusRequest::default()).await;
        let dropped = status.unwrap().into_inner().dropped_index;
        if dropped > index {
            return dropped;
        }
        let fed = log.0.len();
        for _ in 0..8 {
            match index {
                0 => log.push(vec![1; MIB]),
                _ => append(log, "large", MIB - 100),
            }
        }
        feed(node, log, fed).await;
        let index = log.0.len() as u64;
        node.send(Message::SnapshotKept(SnapshotKept { index })).await;
    };
    // Operations from before level 3 have no subject, so it does not matter that they are gone.
    let dropped = drop_beyond(&mut node, &mut log, 0).await;
    let fed = log.0.len();
    // The message for "a" is longer than the piece that a connection takes.
    for (subject, bytes) in [("a", 100_000), ("b", 1), ("a", 100_000), ("b", 1)] {
        append(&mut log, subject, bytes);
    }
    append(&mut log, "large", MIB - 100);
    feed(&mut node, &log, fed).await;
    let a = vec![fed as u64 + 1, fed as u64 + 3];
    let end = log.0.len() as u64;
    assert_eq!(read(&program, of(&["a"], &[])).await.unwrap(), (a.clone(), end));
    assert_eq!(
        looked_up(&program, end, &[("a", 0)]).await,
        (vec![a[1]], dropped + 1, end)
    );

    let mut client = small_window_client(&program).await;
    let mut stalled = Vec::new();
    for subject in ["a"].into_iter().chain(["large"; 20]) {
        stalled.push(client.watch(with(from(0), subject)).await.unwrap().into_inner());
    }
    assert_eq!(
        indexes(&message(&mut stalled[20]).await.unwrap().operations),
        [end]
    );
    let before = metric(&program, "watch_messages_read_again_total");
    assert_eq!(indexes(&message(&mut stalled[0]).await.unwrap().operations), a);
    assert!(metric(&program, "watch_messages_read_again_total") > before);
    drop(stalled);

    let dropped = drop_beyond(&mut node, &mut log, end).await;
    let last = |last, subject| ReadRequest {
        last,
        ..of(&[subject], &[])
    };
    for request in [of(&["a"], &[]), last(1, "a"), last(1_000, "large")] {
        assert_eq!(
            first_index_of(&read(&program, request).await.unwrap_err()),
            Some(dropped + 1)
        );
    }
    let rejected = watch(&program, with(from(0), "a")).await.unwrap_err();
    assert_eq!(rejected.code(), Code::OutOfRange);
    let end = log.0.len() as u64;
    assert_eq!(read(&program, last(1, "large")).await.unwrap(), (vec![end], end));
    assert_eq!(
        looked_up(&program, end, &[("a", 0)]).await,
        (vec![0], dropped + 1, end)
    );
}
