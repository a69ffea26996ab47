//! Erasure by tags.

use std::time::{Duration, UNIX_EPOCH};

use processes::cluster::TestCluster;
use serde_json::{Value, json};

use super::archives::ErasureArchiveFixture;
use super::schedules::{erase_selection, wait_until_fired};
use super::{DATA, ERROR, assert_no_secret, directories, erasable, history, park, printed, wait_until_done};
use crate::http_api::client::TestHttpClient;

/// Returns the index of the appended operation.
async fn send(client: &TestHttpClient, line: &str, data: &'static str) -> u64 {
    let response = client.request(line, &[], data).await.json(200);
    response["index"].as_u64().unwrap()
}

async fn append(client: &TestHttpClient, query: &str, data: &'static str) -> u64 {
    send(client, &format!("POST /v1/operations?{query}"), data).await
}

async fn set(client: &TestHttpClient, query: &str, data: &'static str) -> u64 {
    send(client, &format!("PUT /v1/schedules?name=n&{query}"), data).await
}

async fn tombstones(cluster: &TestCluster) -> Vec<(u64, String)> {
    let log = history(cluster, 1).await;
    let erased = log.iter().filter(|it| it.data == "erased");
    erased.map(|it| (it.index, it.tags.join(","))).collect()
}

#[test_support::test]
async fn erasure_by_tags_reaches_schedules_consumers_files_and_restores() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let client = TestHttpClient::at(cluster.address(1));
    let schedule = [
        "schedule",
        "set",
        "--subject=s",
        "--name=n",
        "--after=30d",
        "--tag=t",
        DATA,
        "-o=json",
    ];
    let pending = printed(&cluster.raftctl(&schedule).await, 0)["index"]
        .as_u64()
        .unwrap();
    set(&client, "subject=other&after=30d&tag=u", "kept").await;
    let tagged = append(&client, "subject=a&tag=t&tag=u", DATA).await;
    let without_subject = append(&client, "tag=t", DATA).await;
    let of_restore = append(&client, "subject=b&tag=u&tag=v", "kept").await;
    append(&client, "subject=a", "kept").await;
    let freed = park(&cluster, "freed", "a", ERROR).await;
    park(&cluster, "parked", "b", "another error").await;

    let report = printed(
        &cluster.raftctl(&["erase", "--tags=t", "--yes", "-o=json"]).await,
        0,
    );
    assert_eq!(
        (&report["operations"], &report["unfinished"]),
        (&json!(3), &json!({"freed": 1}))
    );
    let mut expected = vec![
        (pending, "t".into()),
        (tagged, "t,u".into()),
        (without_subject, "t".into()),
    ];
    assert_eq!(tombstones(&cluster).await, expected);
    wait_until_done(&cluster).await;
    for directory in directories(&mut cluster, 1) {
        assert_no_secret(&directory);
    }
    freed.lease("").await;
    let queues = cluster.raftctl(&["consumer", "show", "parked"]).await;
    queues.expect(0, &["another error"]);

    let archive = ErasureArchiveFixture::beside(&cluster);
    archive.run(&cluster, &["--once"]).await;
    let read = archive.run(&cluster, &["read", "--tags=u,v", "-o=json"]).await;
    let line: Value = printed(&read, 0);
    assert_eq!(
        (&line["index"], &line["tags"]),
        (&json!(of_restore), &json!(["u", "v"]))
    );
    archive.restore(&mut cluster, true, &["--erase-tags=v"]).await;
    expected.push((of_restore, "u,v".into()));
    assert_eq!(tombstones(&cluster).await, expected);
}

#[test_support::test]
async fn erasure_by_tags_follows_only_its_own_firings_and_predecessors() {
    let cluster = TestCluster::start(erasable(1)).await;
    let client = TestHttpClient::at(cluster.address(1));
    let mut settings = Vec::new();
    for query in ["subject=late&tag=t", "subject=spared&tag=u"] {
        settings.push(set(&client, &format!("{query}&after=1s"), DATA).await);
    }
    let run = wait_until_fired(&cluster, "late").await[0];
    wait_until_fired(&cluster, "spared").await;
    let next = format!("subject=late&after=30d&tag=t&schedule_unchanged_since={run}");
    let next = set(&client, &next, DATA).await;
    let selection = json!({"tags": [["t"]], "through": settings[1]});
    assert_eq!(
        erase_selection(&cluster, selection).await,
        [settings[0], run, next]
    );

    let first = append(&client, "subject=v/1&tag=x", DATA).await;
    let second = append(&client, "subject=v/1&tag=y", DATA).await;
    append(&client, "subject=w/1&tag=x", "kept").await;
    let through = append(&client, "subject=v/1&tag=x", "kept").await;
    let micros = history(&cluster, 1).await.last().unwrap().time_micros;
    let before = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(micros)).to_string();
    for (tag, expected) in [("x", first), ("y", second)] {
        let selection = json!({"prefixes": ["v/"], "tags": [[tag]], "before": before, "through": through});
        assert_eq!(erase_selection(&cluster, selection).await, [expected]);
    }
}
