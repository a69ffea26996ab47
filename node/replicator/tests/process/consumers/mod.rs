//! Consumers, as the leader's replicator serves them.

mod leader;

use std::time::Instant;

use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTableDelta, TableGroup};
use raftlog_proto::error::{first_index_of, reason_of};
use raftlog_proto::reason;
use raftlog_proto::v1::consumer_call::Request;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::consumers_control::Event;
use raftlog_proto::v1::history_answer::Outcome;
use raftlog_proto::v1::history_question::{Selection, Wanted};
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{self, ConsumerStall};
use test_support::volume::TestVolume;
use tonic::{Code, Status};

use crate::mock_node::{MockNode, NODE_1};
use crate::program::WAIT_TIMEOUT;
use leader::{ConsumerLeaderFixture, MockPeerHistory, leases, pull};

const FIRST: At = At::First(true);

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(response: Result<T, Status>, code: Code, reason: &str) -> Status {
    let status = response.unwrap_err();
    assert_eq!(
        (status.code(), reason_of(&status).as_deref()),
        (code, Some(reason)),
        "{status:?}"
    );
    status
}

fn sorted(mut indexes: Vec<u64>) -> Vec<u64> {
    indexes.sort_unstable();
    indexes
}

fn has_consumers(metrics: &[String]) -> bool {
    metrics.iter().any(|line| line.contains("consumer="))
}

#[test_support::test]
async fn workers_get_their_operations_and_metrics_show_what_is_pending() {
    let mut leader = ConsumerLeaderFixture::start(&["--retain-operations", "10"]).await;
    leader.commit(&["a/1", "", "$own", "b", "a/2", "a/1"]).await;
    // A call may arrive before its epoch.
    let early = tokio::spawn(leader.send(pull("all", 0)));
    leader.begin().await;
    assert_rejected(
        leader.during(early).await.unwrap(),
        Code::NotFound,
        reason::NO_SUCH_CONSUMER,
    );
    for (name, prefixes, at, position, pending) in [
        ("all", &[][..], FIRST, 0, 5),
        ("a", &["a/"], At::TimeMicros(77), 0, 3),
        ("late", &[], At::TimeMicros(78), 6, 0),
    ] {
        assert_eq!(
            leader.declare(name, prefixes, at).await.unwrap(),
            position,
            "{name}"
        );
        assert_eq!(leader.pending(name).await, pending, "{name}");
    }
    let differs = leader.declare("a", &["b"], FIRST).await;
    assert_rejected(differs, Code::FailedPrecondition, reason::CONSUMER_DIFFERS);
    assert_eq!(sorted(leader.consume("a", 3).await), [1, 5, 6]);
    let metrics = leader.during(leader.scrape()).await;
    for line in [
        r#"position{consumer="a"} 6"#,
        r#"pending_operations{consumer="a"} 0"#,
        r#"pending_operations{consumer="all"} 5"#,
        r#"oldest_pending_index{consumer="all"} 1"#,
        r#"oldest_pending_age_seconds{consumer="a"} 0.0"#,
        r#"queues{consumer="all",state="parked"} 0"#,
        r#"waiting_pulls{consumer="all"} 0"#,
        r#"stalled{consumer="all",reason="OUT_OF_RANGE"} 0"#,
        r#"retention_used_ratio{consumer="all"} 0.5"#,
        r#"retention_used_ratio{consumer="a"} 0.0"#,
        r#"acknowledgements_total{action="ack"} 2"#,
        "leased_operations_total 3",
    ] {
        assert!(metrics.iter().any(|found| found == line), "{line}: {metrics:#?}");
    }
    assert_eq!(sorted(leader.consume("all", 5).await), [1, 2, 4, 5, 6]);

    // A pull whose client has gone gets nothing, and the next gets an operation that is committed while it waits.
    for name in ["a", "all"] {
        let gone = tokio::spawn(leader.send(pull(name, 60_000)));
        leader.status(name, |it| it.waiting_pulls == 1).await;
        gone.abort();
        leader.status(name, |it| it.waiting_pulls == 0).await;
        let waiting = tokio::spawn(leader.send(pull(name, 60_000)));
        leader.status(name, |it| it.waiting_pulls == 1).await;
        leader.commit(&["$own"]).await;
        leader.commit(&[if name == "a" { "a/3" } else { "c" }]).await;
        let pulled = leases(leader.during(waiting).await.unwrap());
        assert_eq!(pulled[0].operations[0].index, leader.log.0.len() as u64, "{name}");
        leader.acknowledge(name, pulled).await;
        if name == "a" {
            assert_eq!(leader.consume("all", 1).await, [8]);
        }
    }

    // A backlog that is larger than a result, with a long queue of the operations without a subject.
    let subjects: Vec<_> = (0..1_000)
        .map(|n| {
            if n % 2 == 0 {
                String::new()
            } else {
                format!("a/{}", n % 100)
            }
        })
        .collect();
    for _ in 0..6 {
        leader
            .commit(&subjects.iter().map(String::as_str).collect::<Vec<_>>())
            .await;
    }
    assert_eq!(
        (leader.pending("all").await, leader.pending("a").await),
        (6_000, 3_000)
    );
    assert_eq!(
        sorted(leader.consume("all", 6_000).await),
        (11..=6_010).collect::<Vec<_>>()
    );
    assert_eq!(
        sorted(leader.consume("a", 3_000).await),
        (12..=6_010).step_by(2).collect::<Vec<_>>()
    );

    // A node that hangs may not lead any more.
    assert!(!has_consumers(&leader.scrape().await));
    assert!(has_consumers(&leader.during(leader.scrape()).await));
}

#[test_support::test]
async fn new_leader_leases_nothing_while_its_replicator_may_lack_an_erasure() {
    let mut leader = ConsumerLeaderFixture::start(&["--retain-all"]).await;
    let sealing = v1::SealHistory { retain_all: true };
    leader.node.send(Message::SealHistory(sealing)).await;
    leader.commit(&["a"]).await;
    leader.node.progress(|it| it.history.is_some()).await;
    leader.begin().await;
    leader.declare("all", &[], FIRST).await.unwrap();

    // Only the node has the second operation.
    let envelope = EncodedSubjectAndHeaders::new("b", []).unwrap();
    leader.log.submit(&envelope, &["x".into()]);
    assert_rejected(
        leader.call(pull("all", 20_000)).await,
        Code::ResourceExhausted,
        reason::BACKPRESSURE,
    );

    leader.node.feed(&leader.log.0[1..]).await;
    assert_eq!(leader.pending("all").await, 2);
    assert_eq!(sorted(leader.consume("all", 2).await), [1, 2]);
}

#[test_support::test]
async fn a_survey_waits_for_the_end_of_its_range_which_may_expire_the_start() {
    for _ in 0..3 {
        if check_survey_of_lagging_replicator().await.is_some() {
            return;
        }
    }
    panic!("no attempt was quick enough to show whether a survey waits");
}

/// Returns `None` if the attempt was too slow to prove anything.
async fn check_survey_of_lagging_replicator() -> Option<()> {
    let mut leader = ConsumerLeaderFixture::start(&[]).await;
    leader.commit(&["other"]).await;
    let began = Instant::now();
    leader.begin().await;
    let filter = v1::ConsumerFilter {
        subjects: Vec::new(),
        prefixes: vec!["jobs/".into(), "late/".into()],
    };
    let settings = v1::ConsumerSettings {
        filter: Some(filter),
        start: Some(v1::ConsumerStart { at: Some(FIRST) }),
        group_depth: Some(1),
        ..Default::default()
    };
    let declaration = v1::DeclareConsumerRequest {
        name: "jobs".into(),
        settings: Some(settings),
        ..Default::default()
    };
    leader.call(Request::Declare(declaration)).await.unwrap();
    leader.declare("other", &["other"], FIRST).await.unwrap();
    // Without workers, the consumer reads only the first of these.
    for _ in 0..10 {
        leader.commit(&["jobs/1"; 1_000]).await;
    }
    leader.commit(&["late/1", "other"]).await;
    assert_eq!(leader.consume("other", 2).await.len(), 2);

    // Only the node has the last operation.
    let fed = leader.log.0.len();
    let envelope = EncodedSubjectAndHeaders::new("other", []).unwrap();
    leader.log.submit(&envelope, &["x".into()]);
    let mut subjects = Vec::new();
    for _ in 0..2 {
        let leases = leases(leader.call(pull("jobs", 500)).await);
        subjects.extend(leases.into_iter().map(|lease| lease.subject));
    }
    // Five seconds into an epoch, positions are stored. That may have found the late job while the replicator had the whole log.
    if subjects == ["jobs/1", "late/1"] && began.elapsed().as_secs() >= 5 {
        return None;
    }
    assert_eq!(subjects, ["jobs/1"]);

    leader.node.feed(&leader.log.0[fed..]).await;
    assert_eq!(
        leases(leader.call(pull("jobs", 20_000)).await)[0].subject,
        "late/1"
    );
    Some(())
}

#[test_support::test]
async fn new_leader_with_a_full_disk_leases_unless_it_lacks_an_erasure() {
    let volume = TestVolume::mount(64);
    let directory = tempfile::tempdir_in(volume.path()).unwrap();
    let mut leader = ConsumerLeaderFixture::start_in(directory, &["--retain-all"]).await;
    let sealing = v1::SealHistory { retain_all: true };
    leader.node.send(Message::SealHistory(sealing)).await;
    leader.commit(&["a"]).await;
    leader.node.progress(|it| it.history.is_some()).await;
    volume.fill(0);
    let envelope = EncodedSubjectAndHeaders::new("b", []).unwrap();
    for fed in 1..4 {
        leader.log.submit(&envelope, &[vec![0; 900 << 10].into()]);
        leader.node.feed(&leader.log.0[fed..]).await;
    }
    leader.node.progress(|it| it.disk_full).await;
    leader.last_possible_erasure = Some(0);
    leader.begin().await;
    leader.declare("a", &["a"], FIRST).await.unwrap();
    // The next epoch finds an open queue, which it can fill without a look at the end of the log.
    let release = v1::Acknowledgement {
        token: leases(leader.call(pull("a", 20_000)).await).remove(0).token,
        action: v1::LeaseAction::Release.into(),
        ..Default::default()
    };
    let release = v1::AcknowledgeRequest {
        name: "a".into(),
        acks: vec![release],
    };
    leader.call(Request::Acknowledge(release)).await.unwrap();
    leader.control(Event::Handover(true)).await;
    leader.until(|leader| leader.has_handed_over).await;
    leader.control(Event::End(true)).await;
    leader.begin().await;
    // The calls do not travel on the node's stream, so they may still find the previous epoch.
    let get = Request::Get(v1::GetConsumerRequest { name: "a".into() });
    let began = Instant::now();
    while let Err(status) = leader.call(get.clone()).await {
        assert!(began.elapsed() < WAIT_TIMEOUT, "{status:?}");
    }

    // Only the node has the next operation, because the other members are down, or their disks are full too.
    leader.log.submit(&envelope, &["x".into()]);
    leader.last_possible_erasure = Some(5);
    let pulled = leader.call(pull("a", 20_000)).await;
    assert_rejected(pulled, Code::ResourceExhausted, reason::BACKPRESSURE);
    leader.last_possible_erasure = Some(0);
    assert_eq!(leader.consume("a", 1).await, [1]);
}

#[test_support::test]
async fn consumers_are_served_only_in_an_epoch_of_the_current_stream() {
    let mut leader = ConsumerLeaderFixture::start(&["--retain-all"]).await;
    leader.commit(&["a", "b", "", ""]).await;
    leader.begin().await;
    leader.declare("all", &[], FIRST).await.unwrap();
    let status = leader.status("all", |it| it.oldest_pending_index == 1).await;
    assert!(status.retention_used.abs() < f64::EPSILON);
    let stranger = v1::ConsumerCall {
        member_id: NODE_1.member_id + 1,
        request: Some(pull("all", 0)),
        ..Default::default()
    };
    assert_rejected(
        leader.client.call_consumers(stranger).await,
        Code::Unavailable,
        reason::NO_REPLICATOR,
    );

    // The node learns of a worker, although nothing is committed.
    let pulled = leases(leader.call(pull("all", 20_000)).await);
    leader.until(|leader| leader.is_watched).await;
    let (done, running): (Vec<_>, Vec<_>) = pulled.into_iter().partition(|lease| lease.subject == "a");
    leader.acknowledge("all", done).await;
    let waiting = tokio::spawn(leader.send(pull("all", 60_000)));
    leader.status("all", |it| it.waiting_pulls == 1).await;
    leader.control(Event::Handover(true)).await;
    assert_rejected(
        leader.during(waiting).await.unwrap(),
        Code::Unavailable,
        reason::NO_LEADER,
    );
    leader.until(|leader| leader.has_handed_over).await;

    // Another stream ends the epoch, and the next continues from the table, which has the running leases.
    let (node, _) = MockNode::start(leader.program.clients, 4).await;
    let mut replaced = std::mem::replace(&mut leader.node, node);
    assert_eq!(
        reason_of(&replaced.ended().await).as_deref(),
        Some(reason::REPLACED)
    );
    assert!(!has_consumers(&leader.during(leader.scrape()).await));
    leader.begin().await;
    assert_eq!(leader.pending("all").await, 3);
    let leased = running.iter().flat_map(|lease| &lease.operations);
    let mut indexes: Vec<_> = leased.map(|operation| operation.index).collect();
    leader.acknowledge("all", running).await;
    indexes.extend(leader.consume("all", 3 - indexes.len()).await);
    assert_eq!(sorted(indexes), [2, 3, 4]);
    assert_eq!(leader.pending("all").await, 0);
    let waiting = tokio::spawn(leader.send(pull("all", 60_000)));
    leader.status("all", |it| it.waiting_pulls == 1).await;
    leader.until(|leader| leader.is_watched).await;
    let (node, _) = MockNode::start(leader.program.clients, 4).await;
    leader.node = node;
    assert_rejected(
        leader.during(waiting).await.unwrap(),
        Code::Unavailable,
        reason::NO_LEADER,
    );
    leader.until(|leader| !leader.is_watched).await;

    // After a part that is too large, the valid parts alone begin no epoch.
    let group = TableGroup::from_iter([("k".into(), "v".into())]);
    let part = |numbers: std::ops::Range<u32>| {
        let mut encoded = Vec::new();
        let groups = numbers.map(|number| KvTableGroupChange::replacing(&number.to_string().into(), &group));
        ReplicatedKvTableDelta(groups.collect()).encode(&mut encoded);
        Event::Load(encoded.into())
    };
    for _ in 0..2 {
        leader.control(part(0..100)).await;
        leader.control(part(100..200)).await;
        leader.begin().await;
    }
    assert_rejected(
        leader.call(pull("all", 0)).await,
        Code::Unavailable,
        reason::NO_LEADER,
    );
    leader.begin().await;
    leader.commit(&["c"]).await;
    assert!(leader.pending("all").await >= 1);
    let is_warning = |line: &&String| line.contains("their table is invalid");
    let lines = leader
        .program
        .lines
        .wait("the warning", |lines| lines.iter().any(|line| is_warning(&line)));
    assert_eq!(lines.iter().filter(is_warning).count(), 1);
}

#[test_support::test]
async fn a_replaced_replicator_reads_at_another_member_and_skips_nothing() {
    let mut member = ConsumerLeaderFixture::start(&[]).await;
    member.commit(&["a", "b", "", "$own", "a"]).await;
    member.node.progress(|it| it.durable_executed_index == 5).await;
    let snapshot = member.node.take_snapshot(1).await;
    let mut leader = ConsumerLeaderFixture::start(&["--retain-all=false"]).await;
    leader.node = MockNode::open(leader.program.clients, NODE_1).await;
    leader.node.position().await;
    leader
        .node
        .restore(snapshot.snapshot.unwrap(), &snapshot.data, snapshot.data.len())
        .await;
    leader.node.progress(|it| it.durable_executed_index == 5).await;
    leader.log = member.log.clone();
    leader.commit(&["a", "c"]).await;
    leader.begin().await;

    // No member has the first five.
    assert_eq!(leader.declare("kept", &[], FIRST).await.unwrap(), 5);
    let rejected = leader.declare("timed", &[], At::TimeMicros(77)).await;
    assert_eq!(
        first_index_of(&assert_rejected(rejected, Code::OutOfRange, reason::OUT_OF_RANGE)),
        Some(6)
    );
    leader.peers = MockPeerHistory::FixedOutcome(Some(Outcome::FirstIndex(3)));
    leader.declare("stalled", &[], At::Index(1)).await.unwrap();
    let status = leader
        .status("stalled", |it| it.stalled() == ConsumerStall::OutOfRange)
        .await;
    assert_eq!((status.position, status.retention_used >= 1.0), (0, true));
    let rejected = assert_rejected(
        leader.call(pull("stalled", 0)).await,
        Code::OutOfRange,
        reason::OUT_OF_RANGE,
    );
    assert_eq!(first_index_of(&rejected), Some(3));

    // Neither a busy member nor an invalid response decides anything. A consumer that exists needs no start.
    let beyond = v1::HistoryPart {
        through_index: 6,
        ..Default::default()
    };
    for outcome in [None, Some(Outcome::Part(beyond))] {
        leader.peers = MockPeerHistory::FixedOutcome(outcome);
        assert_rejected(
            leader.declare("all", &[], FIRST).await,
            Code::ResourceExhausted,
            reason::BACKPRESSURE,
        );
        assert_eq!(leader.declare("kept", &[], FIRST).await.unwrap(), 5);
    }

    leader.peers = MockPeerHistory::Replicator(member.client.clone());
    assert_eq!(leader.declare("all", &[], FIRST).await.unwrap(), 0);
    assert_eq!(leader.declare("a", &["a"], At::TimeMicros(77)).await.unwrap(), 0);
    assert_eq!((leader.pending("all").await, leader.pending("a").await), (6, 3));
    assert_eq!(sorted(leader.consume("all", 6).await), [1, 2, 3, 5, 6, 7]);
    assert_eq!(leader.consume("a", 3).await, [1, 5, 6]);

    // The responses that a member gives by itself.
    let count = || Some(Wanted::Count(true));
    let since = || Some(Wanted::SinceMicros(78));
    let part = |through_index, count| {
        Some(Outcome::Part(v1::HistoryPart {
            through_index,
            count,
            ..Default::default()
        }))
    };
    for (is_replaced, from_index, to_index, subject, wanted, expected) in [
        (false, 1, u64::MAX, "a", count(), part(5, 2)),
        (false, 6, 7, "a", count(), Some(Outcome::FirstIndex(0))),
        (false, 1, 7, "", since(), Some(Outcome::FirstIndex(0))),
        (false, 1, 5, "", since(), part(5, 0)),
        (true, 1, 7, "a", count(), Some(Outcome::FirstIndex(6))),
        (false, 0, 5, "a", count(), None),
        (false, 3, 2, "a", count(), None),
        (false, 1, 5, "a\n", count(), None),
        (false, 1, 5, "a", None, None),
    ] {
        let question = v1::HistoryQuestion {
            from_index,
            to_index,
            selection: Some(Selection::Subject(subject.into())),
            wanted,
            ..Default::default()
        };
        let request = v1::ReadOwnHistoryRequest {
            member_id: NODE_1.member_id,
            question: Some(question.clone()),
        };
        let asked = if is_replaced { &mut leader } else { &mut member };
        let response = asked.client.read_own_history(request).await;
        if expected.is_some() {
            assert_eq!(response.unwrap().into_inner().outcome, expected, "{question:?}");
        } else {
            assert_rejected(response, Code::InvalidArgument, reason::INVALID_REQUEST);
        }
    }
}
