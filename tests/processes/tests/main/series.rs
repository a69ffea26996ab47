//! Series: setting them again, also during firings, and their way through outages and imports.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::events;
use processes::wait::eventually;
use raftlog_proto::schedule::ScheduleSubject;
use raftlog_proto::{reason, v1};
use raftlog_replicate_log::timestamp::UserTimestamp;
use serde_json::Value;

use crate::http_api::client::TestHttpClient;

pub(crate) const EACH_SECOND: &str = "* * * * * *";
const LEAP_DAY: &str = "0 12 29 2 *";
const SECOND: u64 = 1_000_000;

fn schedule(subject: &str) -> ScheduleSubject<'_> {
    ScheduleSubject { subject, name: "n" }
}

pub(crate) fn series(subject: &str, cron: &str, data: &str) -> v1::NewOperation {
    schedule(subject).series(cron, None, data.as_bytes(), BTreeMap::new())
}

fn submission(operations: impl Into<Vec<v1::NewOperation>>) -> v1::AppendSubmission {
    v1::AppendSubmission {
        operations: operations.into(),
        ..v1::AppendSubmission::default()
    }
}

fn after_start(setting: v1::NewOperation) -> v1::AppendSubmission {
    let mut submission = events::submission(&[("starts", "x")], &[]);
    submission.operations.push(setting);
    submission
}

async fn send(cluster: &TestCluster, node: u32, request: v1::AppendRequest) -> Vec<v1::SubmissionOutcome> {
    events::append(cluster.address(node), request).await.unwrap()
}

/// Appends at the first node, which has to succeed.
pub(crate) async fn set(
    cluster: &TestCluster,
    operations: impl Into<Vec<v1::NewOperation>>,
) -> v1::SubmissionOutcome {
    let outcome = send(cluster, 1, events::request([submission(operations)]))
        .await
        .remove(0);
    assert_eq!(outcome.error_message, "");
    outcome
}

/// The events of a subject, once it has this many.
pub(crate) async fn wait_for_events(
    cluster: &TestCluster,
    subject: &str,
    count: usize,
) -> Vec<v1::LoggedOperation> {
    eventually("a series to fire", async || {
        let mut log = events::log(cluster.replicator_address(1)).await;
        log.retain(|it| it.subject == subject);
        let found = format!("{} events", log.len());
        (log.len() >= count).then_some(log).ok_or(found)
    })
    .await
}

/// The pending schedules, as the HTTP API lists them.
pub(crate) async fn pending(cluster: &TestCluster) -> Vec<Value> {
    let listed = TestHttpClient::at(cluster.address(1))
        .get("/v1/schedules")
        .await
        .json(200);
    listed["schedules"].as_array().unwrap().clone()
}

fn scheduled_for(event: &v1::LoggedOperation) -> u64 {
    UserTimestamp::parse(&event.headers["scheduled-for"])
        .unwrap()
        .start_micros()
}

async fn wait_until_past(micros: u64) {
    let is_past = async || {
        (UNIX_EPOCH.elapsed().unwrap() > Duration::from_micros(micros))
            .then_some(())
            .ok_or(String::new())
    };
    eventually("a time to pass", is_past).await;
}

/// Each event is due after its predecessor, and no later than the first second after that has fired.
#[track_caller]
fn assert_each_occurrence_once(events: &[v1::LoggedOperation]) {
    for [earlier, later] in events.array_windows() {
        let allowed = scheduled_for(earlier) + SECOND..=earlier.time_micros + SECOND;
        assert!(allowed.contains(&scheduled_for(later)), "{earlier:?} {later:?}");
    }
}

#[test_support::test]
async fn replicas_may_declare_a_series_while_it_fires() {
    let cluster = TestCluster::start(TestClusterConfig::with_timings("3s..4s", "100ms").of(3)).await;
    let setting = series("ticks", EACH_SECOND, "x");
    let declare = async |node, submissions: Vec<_>| send(&cluster, node, events::request(submissions)).await;

    let at_once = [1, 2, 3].map(|node| declare(node, vec![submission([setting.clone()]); 4]));
    let outcomes = join_all(at_once).await.concat();
    assert!(outcomes.iter().all(|it| it.next_times.len() == 3), "{outcomes:?}");
    assert_eq!(
        outcomes.iter().filter(|it| !it.unchanged).count(),
        1,
        "{outcomes:?}"
    );

    let replica = async |node, submission: v1::AppendSubmission| {
        loop {
            let outcome = declare(node, vec![submission.clone()]).await.remove(0);
            let is_alone = submission.operations.len() == 1;
            if outcome.error_reason != reason::NOT_APPENDED {
                assert_eq!((&*outcome.error_message, outcome.unchanged), ("", is_alone));
            }
        }
    };
    let replicas = [
        replica(1, submission([setting.clone()])),
        replica(2, after_start(setting.clone())),
    ];
    tokio::select! {
        _ = join_all(replicas) => unreachable!("they never end"),
        events = wait_for_events(&cluster, "ticks", 4) => assert_each_occurrence_once(&events),
    }
}

#[test_support::test]
async fn a_retry_gets_the_first_response_and_conditions_count() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let keyed = |data| v1::AppendSubmission {
        idempotency_key: "key".into(),
        ..submission([series("keyed", EACH_SECOND, data)])
    };
    let in_session = |data| v1::AppendRequest {
        client_id: "session".into(),
        ..events::request([v1::AppendSubmission {
            sequence: 1,
            ..submission([series("in-session", EACH_SECOND, data)])
        }])
    };
    for (subject, request, other, refusal) in [
        (
            "keyed",
            events::request([keyed("x")]),
            events::request([keyed("y")]),
            reason::IDEMPOTENCY_KEY_REUSED,
        ),
        (
            "in-session",
            in_session("x"),
            in_session("y"),
            reason::SEQUENCE_REUSED,
        ),
    ] {
        let first = send(&cluster, 1, request.clone()).await.remove(0);
        wait_for_events(&cluster, subject, 1).await;
        for is_cancelled in [false, true] {
            let again = send(&cluster, 1, request.clone()).await.remove(0);
            let response = |it: &v1::SubmissionOutcome| (it.first_index, it.due_time_micros, it.unchanged);
            assert_eq!(response(&again), response(&first), "{again:?}");
            let cancellation = set(&cluster, [schedule(subject).cancellation()]).await;
            assert_eq!(cancellation.cancelled, !is_cancelled);
        }
        assert_eq!(send(&cluster, 1, other).await[0].error_reason, refusal);
    }

    let leap = series("leap", LEAP_DAY, "x");
    let first = set(&cluster, [leap.clone()]).await;
    let only_if_new = v1::AppendSubmission {
        operations: vec![leap.clone()],
        ..events::submission(&[], &[(&leap.subject, 0)])
    };
    let invalid = submission([series("leap", "0 0 30 2 *", "x")]);
    let cancellation = submission([schedule("leap").cancellation()]);
    let outcomes = send(
        &cluster,
        1,
        events::request([only_if_new, invalid, cancellation, submission([leap])]),
    )
    .await;
    let reasons: Vec<_> = outcomes.iter().map(|it| &*it.error_reason).collect();
    assert_eq!(
        reasons,
        [reason::CONDITION_FAILED, reason::INVALID_OPERATION, "", ""]
    );
    assert_eq!(
        (outcomes[3].first_index, outcomes[3].unchanged),
        (first.first_index + 2, false)
    );
}

#[test_support::test]
async fn occurrences_that_an_outage_has_missed_fire_once() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    set(&cluster, [series("ticks", EACH_SECOND, "x")]).await;
    wait_for_events(&cluster, "ticks", 1).await;
    cluster.kill_all().await;
    let end = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap() + 3 * SECOND;
    wait_until_past(end).await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    let count = wait_for_events(&cluster, "ticks", 1).await.len();
    let events = wait_for_events(&cluster, "ticks", count + 2).await;
    assert_each_occurrence_once(&events);
    let missed = events
        .iter()
        .filter(|it| scheduled_for(it) < end && it.time_micros > end);
    assert_eq!(missed.count(), 1, "{events:?}");
}

#[test_support::test]
async fn an_import_continues_a_series_with_its_pending_occurrence() {
    let start = || TestCluster::start(TestClusterConfig::quick().of(1));
    let (source, target) = tokio::join!(start(), start());
    set(&source, [series("o/1", EACH_SECOND, "x")]).await;
    wait_for_events(&source, "o/1", 1).await;
    let export = ["watch", "-ojson", "--prefix=o/", "--prefix=$schedule/o/"];
    let export = source.raftctl(&export).await.expect(0, &[]).text();
    let exported = export.matches("\"scheduled-for\"").count();
    let last = wait_for_events(&source, "o/1", exported + 2)
        .await
        .remove(exported);
    for expected in ["set", "already_set"] {
        let imported = target
            .raftctl_with(&["import", "-", "-ojson", "--timeout=60s"], export.as_bytes())
            .await;
        let summary: Value = serde_json::from_str(&imported.expect(0, &[]).text()).unwrap();
        assert_eq!(summary["schedules"][expected], 1, "{summary}");
        let events = wait_for_events(&target, "o/1", exported + 2).await;
        assert_eq!(scheduled_for(&events[exported]), scheduled_for(&last));
    }
    assert_eq!(pending(&target).await[0]["cron"], EACH_SECOND);
    assert!(set(&target, [series("o/1", EACH_SECOND, "x")]).await.unchanged);
}

#[test_support::test]
async fn submissions_keep_their_order_when_a_series_has_to_be_read_again() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    // There are more versions than attempts for one submission, and each outdates the read for the next.
    let versions = (0..20).map(|version| submission([series("a", LEAP_DAY, &version.to_string())]));
    let last = [
        events::submission(&[("b", "x")], &[]),
        submission([schedule("a").cancellation()]),
    ];
    let outcomes = send(
        &cluster,
        1,
        events::request(versions.chain(last).collect::<Vec<_>>()),
    )
    .await;
    assert!(
        outcomes.iter().map(|it| it.first_index).eq(1..=22),
        "{outcomes:?}"
    );
    assert_eq!(pending(&cluster).await, [] as [Value; 0]);
}
