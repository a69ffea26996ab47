//! Consumers with tags, over the real index, and beside versions that lack tags.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::{ReleasedBinaries, install_current};
use raftlog_client::Error;
use raftlog_client::consumer::{Start, Worker};
use raftlog_proto::reason;
use serde_json::json;

use super::ConsumerHttpClient;
use crate::upgrade_from_release::raise_by_command;

/// Appends an operation for each word, which is a subject, and `+` before each tag.
async fn append(consumer: &ConsumerHttpClient, words: &str) {
    let operations = words.split(' ').map(|word| {
        let mut parts = word.split('+');
        let subject = parts.next().filter(|subject| !subject.is_empty());
        json!({"subject": subject, "tags": parts.collect::<Vec<_>>(), "data": "x"})
    });
    let body = json!({"operations": operations.collect::<Vec<_>>()}).to_string();
    let response = consumer.http.request("POST /v1/submissions", &[], body).await;
    response.json(200);
}

async fn raftctl(cluster: &TestCluster, line: &str, code: i32, words: &[&str]) {
    let finished = cluster.raftctl(&line.split(' ').collect::<Vec<_>>()).await;
    let said = finished.text() + &finished.stderr.concat();
    finished.expect(code, &[]);
    assert!(words.iter().all(|word| said.contains(word)), "{line}: {said}");
}

#[test_support::test]
async fn consumers_get_exactly_the_matches_of_their_tags_also_from_the_next_leader() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let follower = cluster.others(&[cluster.leader().await])[0];
    let settings = json!({"start": "first", "tags": [["y", "x"], ["z"]], "prefixes": ["a"], "order": "log"});
    let ordered = ConsumerHttpClient::at(&cluster, follower, "ordered");
    let ordered = ordered.create(settings).await;
    raftctl(
        &cluster,
        "consumer add all --start first --tags z --tags x,y",
        0,
        &[],
    )
    .await;
    raftctl(&cluster, "consumer add all --update --tags z", 3, &["other tags"]).await;
    raftctl(&cluster, "consumer add all --max-attempts 9", 0, &[]).await;
    let all = ConsumerHttpClient::at(&cluster, follower, "all");
    append(&all, "a1+x a1+x+y b +z +x a2+z b+y a1+w+x+y").await;
    all.wait_for(json!({"pending": 4, "tags": [["x", "y"], ["z"]]}))
        .await;

    cluster.make_leader(follower).await;
    assert_eq!(ordered.consume(3).await, [2, 6, 8]);
    assert_eq!(all.consume(4).await, [2, 8, 4, 6]);
    let pull = all.waiting_pull().await;
    append(&all, "b+x b+z").await;
    let leases = pull.await.unwrap().json(200);
    assert_eq!(super::indexes(&leases["leases"][0]), [10]);
    assert!(all.end(&leases["leases"][0], json!({})).await);

    let redeliver = async |subject: &str, from: u64| {
        let body = json!({"subject": subject, "from": from});
        all.request("POST /redeliver", body).await
    };
    redeliver("", 1).await.json(200);
    assert_eq!(all.consume(1).await, [4]);
    redeliver("", 5).await.json(400);
    all.wait_for(json!({"pending": 0})).await;
    raftctl(&cluster, "consumer show all", 0, &["Tags:", "x,y or z"]).await;
    raftctl(&cluster, "explain --subject b", 0, &["lack its tags"]).await;
}

/// Checks that a worker with tags ends with `FEATURE_UNAVAILABLE`, and leaves no consumer.
async fn expect_refusal(cluster: &TestCluster) {
    let client = cluster.client(raftlog_client::Options::default());
    let worker = Worker::new("c", Start::First).tags(["a"]);
    let ended = client
        .consume(worker, std::future::pending::<()>(), async |_| Ok(()))
        .await;
    assert!(
        matches!(&ended, Err(Error::Refused { reason, .. }) if reason == reason::FEATURE_UNAVAILABLE),
        "{ended:?}"
    );
    assert_eq!(client.list_consumers().await, Ok(Vec::new()));
}

#[test_support::test]
async fn the_last_release_and_its_level_refuse_tags_and_store_nothing() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = release.start(TestClusterConfig::quick().of(1)).await;
    expect_refusal(&cluster).await;
    cluster.kill_all().await;
    install_current(&mut cluster, 1);
    cluster.start_all();
    cluster.wait_until_ready().await;
    expect_refusal(&cluster).await;
    raise_by_command(&cluster, 6).await;
    raftctl(&cluster, "consumer add c --start first --tags a", 0, &[]).await;
}
