//! Series under erasure, restores and expiry.

use std::time::{Duration, UNIX_EPOCH};

use processes::cluster::TestCluster;
use processes::events;
use raftlog_proto::schedule::ScheduleSubject;
use raftlog_proto::v1::LoggedOperation;
use serde_json::{Value, json};

use super::archives::ErasureArchiveFixture;
use super::schedules::erase_selection;
use super::{DATA, SECRET, erasable, history, printed};
use crate::consumers::ConsumerHttpClient;
use crate::expired_reads::wait_until_expired;
use crate::http_api::client::TestHttpClient;
use crate::series::{EACH_SECOND, pending, series, set, wait_for_events};

/// The operations of a subject and of its schedules that still have the secret.
fn copies(log: &[LoggedOperation], subject: &str) -> Vec<u64> {
    let copies = log
        .iter()
        .filter(|it| it.subject.contains(subject) && String::from_utf8_lossy(&it.data).contains(SECRET));
    copies.map(|it| it.index).collect()
}

async fn pending_subjects(cluster: &TestCluster) -> Value {
    pending(cluster)
        .await
        .iter()
        .map(|it| it["subject"].clone())
        .collect()
}

#[test_support::test]
async fn an_erasure_ends_a_series_unless_it_has_before() {
    let cluster = TestCluster::start(erasable(1)).await;
    let mut tagged = series("by-tag", EACH_SECOND, DATA);
    tagged.headers.insert("$tags".into(), "t".into());
    let others =
        ["by-subject", "by-event", "by-setting", "by-time", "spared"].map(|it| series(it, EACH_SECOND, DATA));
    let first = set(&cluster, [&others[..], &[tagged]].concat()).await.first_index;
    wait_for_events(&cluster, "by-tag", 2).await;
    // A series that is set again in a larger submission stays the same.
    set(&cluster, others).await;
    let events = wait_for_events(&cluster, "by-event", 4).await;

    let last = events[3].index;
    erase_selection(&cluster, json!({"subjects": ["by-subject"], "through": first})).await;
    erase_selection(&cluster, json!({"tags": [["t"]], "through": events[1].index})).await;
    erase_selection(
        &cluster,
        json!({"indexes": [first + 2, events[1].index], "through": last}),
    )
    .await;
    let before = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(events[2].time_micros));
    let by_time =
        json!({"subjects": ["by-time"], "through": last, "before": before.to_string(), "force": true});
    assert!(!erase_selection(&cluster, by_time).await.is_empty());

    assert_eq!(pending_subjects(&cluster).await, json!(["by-time", "spared"]));
    let count = wait_for_events(&cluster, "by-time", 1).await.len();
    assert!(!wait_for_events(&cluster, "by-time", count + 1).await[count].erased);
    let log = history(&cluster, 1).await;
    for subject in ["by-subject", "by-tag", "by-setting"] {
        assert_eq!(copies(&log, subject), [0; 0], "{subject}");
    }
    assert_eq!(copies(&log, "by-event"), [first + 1, events[0].index]);
    assert!(!log.iter().any(|it| it.erased && it.subject.contains("spared")));
    assert!(
        !set(&cluster, [series("by-event", EACH_SECOND, DATA)])
            .await
            .unchanged
    );
}

#[test_support::test]
async fn a_restore_continues_a_series_unless_it_erases_a_part() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let subjects = ["by-event", "by-subject", "earlier", "kept"];
    let first = set(&cluster, subjects.map(|it| series(it, EACH_SECOND, DATA)))
        .await
        .first_index;
    let events = wait_for_events(&cluster, "by-event", 3).await;
    erase_selection(&cluster, json!({"indexes": [first + 2], "through": first + 2})).await;
    let archive = ErasureArchiveFixture::beside(&cluster);
    archive.run(&cluster, &["--once"]).await;
    let by_event = format!("--erase-index={}", events[1].index);
    archive
        .restore(&mut cluster, true, &[&by_event, "--erase-subject=by-subject"])
        .await;

    assert_eq!(pending_subjects(&cluster).await, json!(["kept"]));
    let count = wait_for_events(&cluster, "kept", 1).await.len();
    wait_for_events(&cluster, "kept", count + 1).await;
    let log = history(&cluster, 1).await;
    assert_eq!(copies(&log, "by-event"), [first, events[0].index]);
    assert_eq!(
        [copies(&log, "by-subject"), copies(&log, "earlier")].concat(),
        [0; 0]
    );
    assert!(set(&cluster, [series("kept", EACH_SECOND, DATA)]).await.unchanged);
}

#[test_support::test]
async fn a_restore_before_an_erasure_by_time_continues_a_series_or_names_it() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let subjects = ["jobs/cancelled", "jobs/kept", "spared"];
    set(&cluster, subjects.map(|it| series(it, EACH_SECOND, DATA))).await;
    let target = wait_for_events(&cluster, "spared", 1).await[0].index + 1;
    let cancellation = ScheduleSubject::new("jobs/cancelled", "n")
        .unwrap()
        .cancellation();
    set(&cluster, [cancellation]).await;
    let count = wait_for_events(&cluster, "jobs/kept", 1).await.len();
    let events = wait_for_events(&cluster, "jobs/kept", count + 3).await;
    let before = UNIX_EPOCH + Duration::from_micros(events[count + 1].time_micros);
    let before = humantime::format_rfc3339_micros(before).to_string();
    let archive = ErasureArchiveFixture::beside(&cluster);
    archive.run(&cluster, &["--once"]).await;
    let through = events[count + 2].index + 1;
    let by_time = json!({"prefixes": ["jobs/"], "through": through, "before": before, "force": true});
    erase_selection(&cluster, by_time).await;
    archive.run(&cluster, &["--once"]).await;
    // This archive has only the tombstones, like one in which the erasure is applied.
    let late = ErasureArchiveFixture::named(&cluster, "late");
    late.run(&cluster, &["--once"]).await;

    let at = format!("--at={target}");
    let directory = format!("--data-dir={}", cluster.directory().join("plan").display());
    let dry_run = ["restore", &at, &directory, "--id=1", "--dry-run", "--output=json"];
    let [cancelled, kept] = ["jobs/cancelled", "jobs/kept"].map(|it| json!({"subject": it, "name": "n"}));
    let plan = printed(&late.run(&cluster, &dry_run).await, 0);
    let report = archive.restore(&mut cluster, true, &[&at]).await;

    assert_eq!(pending_subjects(&cluster).await, json!(["jobs/kept", "spared"]));
    assert_eq!(report["erased_schedules"]["schedules"], json!([cancelled]));
    assert_eq!(plan["erased_schedules"]["schedules"], json!([kept, cancelled]));
    let warnings = plan["warnings"].to_string();
    assert!(warnings.contains("jobs/kept#n"), "{warnings}");
    let fired = wait_for_events(&cluster, "jobs/kept", 2).await;
    assert!(fired[0].erased && fired[1].data == DATA, "{fired:?}");
    let log = history(&cluster, 1).await;
    assert_eq!(copies(&log, "jobs/cancelled"), [0; 0]);
    let restored = copies(&log, "jobs/kept").into_iter().filter(|it| *it <= target);
    assert_eq!(restored.count(), 1, "only the pending setting comes back");
}

#[test_support::test]
async fn expiry_ends_no_series_and_an_erasure_finds_it_without_its_beginning() {
    let config = erasable(1).with_node_flags(&["--expire=jobs/=1s", "--expire-grace=0s"]);
    let cluster = TestCluster::start(config).await;
    let client = TestHttpClient::at(cluster.address(1));
    // This consumer has no worker, so it keeps the first event from expiring, but not the first setting.
    let settings = json!({"start": "first", "subjects": ["jobs/held"]});
    ConsumerHttpClient::at(&cluster, 1, "idle").create(settings).await;
    let old = events::submission(&[("jobs/old", "x")], &[]).operations.remove(0);
    let setting = set(&cluster, [series("jobs/held", EACH_SECOND, DATA), old])
        .await
        .first_index;
    let event = client
        .get("/v1/operations?subject=jobs/held&follow=true&limit=1")
        .await
        .lines()[0]["index"]
        .as_u64()
        .unwrap();
    let rare = set(&cluster, [series("jobs/rare", "0 12 29 2 *", "x")])
        .await
        .first_index;
    wait_until_expired(&client, setting).await;

    let selection = json!({"indexes": [event], "through": event}).to_string();
    client
        .request(
            "POST /v1/erasures",
            &[("content-type", "application/json")],
            selection,
        )
        .await
        .json(200);
    assert_eq!(pending_subjects(&cluster).await, json!(["jobs/rare"]));

    client.request("DELETE /v1/consumers/idle", &[], "").await;
    wait_until_expired(&client, client.append("jobs/new", "x").await).await;
    let again = set(&cluster, [series("jobs/rare", "0 12 29 2 *", "x")]).await;
    assert_eq!((again.unchanged, again.first_index), (true, rare));
}
