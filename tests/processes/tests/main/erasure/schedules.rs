//! Schedules under erasure, restores and expiry.

use std::time::{Duration, UNIX_EPOCH};

use processes::cluster::TestCluster;
use processes::wait::eventually;
use raftlog_client::consumer::operation_id;
use raftlog_proto::v1::LoggedOperation;
use serde_json::{Value, json};

use super::archives::ErasureArchiveFixture;
use super::{DATA, SUBJECT, assert_no_secret, directories, erasable, history, printed, wait_until_done};
use crate::expired_reads::wait_until_expired;
use crate::http_api::client::{TestHttpClient, TestHttpResponse};

/// Returns the index of the setting.
async fn set(client: &TestHttpClient, subject: &str, name: &str, after: &str, data: &'static str) -> u64 {
    let line = format!("PUT /v1/schedules?subject={subject}&name={name}&after={after}");
    client.request(&line, &[], data).await.json(200)["index"]
        .as_u64()
        .unwrap()
}

async fn cancel(client: &TestHttpClient, subject: &str, key: &str) -> TestHttpResponse {
    let line = format!("DELETE /v1/schedules?subject={subject}&name=distant");
    client.request(&line, &[("idempotency-key", key)], "").await
}

/// The indexes of the operations of a subject, once it has any.
pub(super) async fn wait_until_fired(cluster: &TestCluster, subject: &str) -> Vec<u64> {
    eventually("a schedule to fire", async || {
        let log = history(cluster, 1).await;
        let fired: Vec<_> = log
            .iter()
            .filter(|it| it.subject == subject)
            .map(|it| it.index)
            .collect();
        (!fired.is_empty()).then_some(fired).ok_or(format!("{log:?}"))
    })
    .await
}

/// Returns the indexes of the tombstones that the erasure adds.
pub(super) async fn erase_selection(cluster: &TestCluster, selection: Value) -> Vec<u64> {
    let tombstones = async || -> Vec<u64> {
        let log = history(cluster, 1).await;
        log.iter().filter(|it| it.erased).map(|it| it.index).collect()
    };
    let earlier = tombstones().await;
    let client = TestHttpClient::at(cluster.address(1));
    let headers = [("content-type", "application/json")];
    client
        .request("POST /v1/erasures", &headers, selection.to_string())
        .await
        .json(200);
    let mut added = tombstones().await;
    added.retain(|index| !earlier.contains(index));
    added
}

#[test_support::test]
async fn erasures_follow_schedules_to_their_copies() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let client = TestHttpClient::at(cluster.address(1));

    let distant = set(&client, SUBJECT, "distant", "30d", DATA).await;
    set(&client, &format!("{SUBJECT}%23x"), "other", "30d", "kept").await;
    let counted = cluster
        .raftctl(&["erase", "--subject", SUBJECT, "--dry-run", "--output=json"])
        .await;
    assert_eq!(printed(&counted, 0)["operations"], 1);
    let due = set(&client, SUBJECT, "due", "1ms", DATA).await;
    let fired = wait_until_fired(&cluster, SUBJECT).await[0];
    client.append(SUBJECT, "kept").await;
    let up_to_marker = json!({"subjects": [SUBJECT], "through": fired - 1});
    assert_eq!(
        erase_selection(&cluster, up_to_marker).await,
        [distant, due, fired]
    );

    let due = set(&client, "by-index", "due", "1ms", DATA).await;
    let fired = wait_until_fired(&cluster, "by-index").await[0];
    let by_index = json!({"indexes": [fired], "through": fired});
    assert_eq!(erase_selection(&cluster, by_index).await, [due, fired]);

    let distant = set(&client, "by-time", "distant", "30d", DATA).await;
    let old = client.append("by-time", DATA).await;
    let now = UNIX_EPOCH + Duration::from_micros(history(&cluster, 1).await[0].time_micros);
    for (days, expected) in [(29, old), (31, distant)] {
        let before = humantime::format_rfc3339(now + Duration::from_hours(24 * days)).to_string();
        let by_time = json!({"subjects": ["by-time"], "through": old, "before": before, "force": true});
        assert_eq!(erase_selection(&cluster, by_time).await, [expected]);
    }

    wait_until_done(&cluster).await;
    for directory in directories(&mut cluster, 1) {
        assert_no_secret(&directory);
    }
}

#[test_support::test]
async fn erasure_by_time_takes_withdrawn_schedules_and_old_imports() {
    let cluster = TestCluster::start(erasable(1)).await;
    let client = TestHttpClient::at(cluster.address(1));
    let replaced = set(&client, SUBJECT, "replaced", "30d", DATA).await;
    let cancelled = set(&client, SUBJECT, "cancelled", "30d", DATA).await;
    set(&client, SUBJECT, "pending", "30d", "kept").await;
    let replacement = set(&client, SUBJECT, "replaced", "30d", "kept").await;
    let cancellation = format!("DELETE /v1/schedules?subject={SUBJECT}&name=cancelled");
    client.request(&cancellation, &[], "").await.json(200);
    let log = history(&cluster, 1).await;
    let micros = log.iter().find(|it| it.index == replacement).unwrap().time_micros;
    let before = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(micros)).to_string();

    let flags = [
        "erase",
        "--subject",
        SUBJECT,
        "--before",
        &before,
        "--yes",
        "--output=json",
    ];
    assert_eq!(printed(&cluster.raftctl(&flags).await, 0)["operations"], 2);
    let log = history(&cluster, 1).await;
    let erased: Vec<_> = log.iter().filter(|it| it.erased).map(|it| it.index).collect();
    assert_eq!(erased, [replaced, cancelled]);

    let original_time = "--header=original-time=2001-01-01T01:00:00+01:00";
    let submitted = cluster
        .raftctl(&["submit", "--subject", SUBJECT, original_time, DATA])
        .await;
    submitted.expect(0, &[]);
    let through = client.append(SUBJECT, "kept").await;
    let by_time = json!({"subjects": [SUBJECT], "through": through, "before": before});
    assert_eq!(erase_selection(&cluster, by_time).await, [through - 1]);
}

#[test_support::test]
async fn restore_fires_what_was_pending_and_expiry_takes_only_finished_schedules() {
    let config = erasable(1).with_node_flags(&["--expire=jobs/=1s..1s", "--expire-grace=0s"]);
    let mut cluster = TestCluster::start(config).await;
    let client = TestHttpClient::at(cluster.address(1));
    set(&client, "first", "due", "1ms", "x").await;
    let first = wait_until_fired(&cluster, "first").await;
    let setting = set(&client, "second", "due", "1ms", "x").await;
    wait_until_fired(&cluster, "second").await;
    let log = history(&cluster, 1).await;
    let fired_id =
        |log: &[LoggedOperation]| operation_id(log.iter().find(|it| it.subject == "second").unwrap());
    let set_micros = log.iter().find(|it| it.index == setting).unwrap().time_micros;
    let target = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(set_micros));
    let archive = ErasureArchiveFixture::beside(&cluster);
    archive.run(&cluster, &["--once"]).await;
    let report = archive
        .restore(&mut cluster, true, &["--at", &target.to_string()])
        .await;
    assert_eq!(report["overdue_schedules"]["count"], 1, "{report}");
    assert_eq!(wait_until_fired(&cluster, "second").await.len(), 1);
    assert_eq!(wait_until_fired(&cluster, "first").await, first);
    assert_eq!(fired_id(&history(&cluster, 1).await), fired_id(&log));

    let replaced = set(&client, "jobs/1", "distant", "30d", "x").await;
    let pending = set(&client, "jobs/1", "distant", "30d", "x").await;
    let job = client.append("jobs/2", "x").await;
    wait_until_expired(&client, job).await;
    wait_until_expired(&client, replaced).await;
    assert_eq!(
        cancel(&client, "jobs/1", "key").await.json(200)["cancelled"],
        true
    );
    wait_until_expired(&client, pending).await;
    cancel(&client, "jobs/1", "key")
        .await
        .problem(410, "SEQUENCE_FORGOTTEN");
    assert_eq!(
        cancel(&client, "jobs/1", "other").await.json(200)["cancelled"],
        false
    );
}

#[test_support::test]
async fn erasure_ends_a_recurring_job_and_changes_no_response() {
    let cluster = TestCluster::start(erasable(1)).await;
    let client = TestHttpClient::at(cluster.address(1));
    let set_next = async |subject: &str, run: u64| {
        let line =
            format!("PUT /v1/schedules?subject={subject}&name=cron&after=30d&schedule_unchanged_since={run}");
        client.request(&line, &[], DATA).await
    };
    let mut runs = Vec::new();
    for subject in ["running", "continued", "spared"] {
        set(&client, subject, "cron", "1ms", DATA).await;
        runs.push(wait_until_fired(&cluster, subject).await[0]);
    }
    // One handler sets its next run between the end of the range and the erasure, and the others afterwards.
    let next = set_next("continued", runs[1]).await.json(200)["index"]
        .as_u64()
        .unwrap();
    let selection = json!({"subjects": ["running", "continued"], "through": runs[2]});
    assert!(erase_selection(&cluster, selection.clone()).await.contains(&next));
    set_next("running", runs[0])
        .await
        .problem(412, "CONDITION_FAILED");
    set_next("spared", runs[2]).await.json(200);
    set(&client, "running", "cron", "30d", "a new series").await;
    assert_eq!(erase_selection(&cluster, selection).await, [0; 0]);

    let setting = set(&client, "a", "distant", "30d", DATA).await;
    assert_eq!(cancel(&client, "a", "key").await.json(200)["cancelled"], true);
    erase_selection(&cluster, json!({"indexes": [setting], "through": setting})).await;
    let repeated = cancel(&client, "a", "key").await;
    assert_eq!(repeated.problem(410, "SEQUENCE_FORGOTTEN")["appended"], "unknown");
}
