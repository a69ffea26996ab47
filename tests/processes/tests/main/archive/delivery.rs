//! Tests of the operations that the executor had not delivered when its cluster was lost.

use std::fs;

use processes::cluster::TestCluster;
use processes::process;
use serde_json::{Value, json as value};

use super::{archive, json, restore_with};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;
use crate::parked;

#[test_support::test]
async fn a_restore_says_from_which_index_operations_may_not_have_been_delivered() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::start(parked::options(1, directory.path(), "leader")).await;
    let http = TestHttpClient::at(cluster.address(1));
    let plan = async |cluster: &TestCluster, format| {
        archive(cluster, &["--once"]).await.expect(0, &[]);
        dry_run(cluster, format).await
    };
    cluster.wait_until_executed(http.append("a", "good").await).await;
    assert_eq!(json(&plan(&cluster, "json").await)["undelivered"], Value::Null);

    // The destination rejects operation 2, takes operation 3, and is down for operation 4.
    http.append("b", "bad").await;
    cluster.wait_until_executed(http.append("a", "good").await).await;
    fs::write(directory.path().join("down-SELF"), "").unwrap();
    http.append("a", "good").await;
    let undelivered = |from: u64| {
        let command = format!("raftctl deliver undelivered-{from}-4 --start {from} -- COMMAND");
        value!({"executor": "exec", "from_index": from, "recorded": true, "command": command})
    };
    assert_eq!(json(&plan(&cluster, "json").await)["undelivered"], undelivered(2));
    cluster.raftctl(&["parked", "drop", "2"]).await.expect(0, &[]);
    processes::wait::eventually("the drop to be archived", async || {
        let found = json(&plan(&cluster, "json").await)["undelivered"].take();
        (found == undelivered(4)).then_some(()).ok_or(found.to_string())
    })
    .await;
    let text = dry_run(&cluster, "table").await.text();
    assert!(
        text.contains("from 4 to 4 may not have been delivered") && text.contains("--start 4 -- COMMAND"),
        "{text}"
    );
    assert!(
        text.contains("Add --order log unless it had --parallel"),
        "{text}"
    );

    // An archiver of version 0.2.0 writes no records.
    let id = cluster.status(1).await.unwrap().cluster_id;
    let records = cluster.directory().join(format!("archive/{id:016x}/executor"));
    fs::rename(&records, directory.path().join("records")).unwrap();
    let unknown = dry_run(&cluster, "json").await;
    let found =
        &json(unknown.expect(0, &["does not record how far the executor exec had got"]))["undelivered"];
    assert_eq!(
        (&found["from_index"], &found["recorded"]),
        (&value!(1), &value!(false))
    );
    fs::rename(directory.path().join("records"), &records).unwrap();

    assert_eq!(
        restore_with(&mut cluster, &[]).await["undelivered"],
        undelivered(4)
    );
    cluster.wait_until_ready().await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "undelivered-4-4");
    let consumer = consumer.create(value!({"start": {"index": 4}})).await;
    assert_eq!(consumer.consume(1).await, [4]);
}

async fn dry_run(cluster: &TestCluster, format: &str) -> process::FinishedProcess {
    let directory = format!("--data-dir={}/unused", cluster.directory().display());
    archive(
        cluster,
        &["restore", &directory, "--id=1", "--dry-run", "-o", format],
    )
    .await
}
