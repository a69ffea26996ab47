//! The rejections, counts and permissions of erasures.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::{ReleasedBinaries, upgrade_at_once};
use serde_json::json;

use super::{
    SUBJECT, append_other, append_secret, assert_fails, assert_no_secret, directories, erasable, erase,
    history, park, printed, with_tombstones,
};
use crate::http_api::client::TestHttpClient;

const ERASE: &str = "POST /v1/erasures";

/// A leader returns `NO_REPLICATOR` until its replicator has stored the promise to keep the history. `raftctl` retries then, and
/// `TestHttpClient` does not.
async fn wait_until_history_is_kept(cluster: &TestCluster, leader: u32) {
    cluster
        .wait_for(leader, "the promise of the replicator", |status| {
            status.history.is_some_and(|history| history.kept.is_some())
        })
        .await;
}

#[test_support::test]
async fn a_cluster_that_is_not_set_up_for_erasure_says_what_it_lacks() {
    let program = ["--executor=exec", r#"--exec-command=["true"]"#];
    for (options, advice) in [
        (TestClusterConfig::quick().of(1), "--allow-erasure"),
        (erasable(1).with_cap(), "node 1 has a cap"),
        (
            erasable(1).with_replicator_flags(&program),
            "may keep data outside the log",
        ),
    ] {
        let cluster = TestCluster::start(options).await;
        append_secret(&cluster).await;
        let before = history(&cluster, 1).await;

        assert_rejected(&cluster, advice).await;
        let body = json!({"subjects": [SUBJECT], "through": 1}).to_string();
        let response = TestHttpClient::at(cluster.address(1))
            .request(ERASE, &[], body)
            .await;
        response.problem(409, "NOT_APPLICABLE");
        assert_eq!(history(&cluster, 1).await, before, "{advice}");
    }
}

#[test_support::test]
async fn bad_selections_erase_nothing() {
    let cluster = TestCluster::start(erasable(1)).await;
    append_secret(&cluster).await;
    wait_until_history_is_kept(&cluster, 1).await;
    let before = history(&cluster, 1).await;
    let http = TestHttpClient::at(cluster.address(1));
    for body in [
        json!({"through": 1}),
        json!({"subjects": [], "before": "2999-01-01T00:00:00Z", "through": 1}),
        json!({"prefixes": [""], "through": 1}),
        json!({"subjects": [SUBJECT, ""], "through": 1}),
        json!({"subjects": [SUBJECT, "$erase"], "through": 1}),
        json!({"prefixes": ["$"], "through": 1}),
        json!({"prefixes": [SUBJECT], "through": 1}),
        json!({"subjects": ["customers/"], "through": 1}),
        json!({"subjects": [SUBJECT], "prefixes": ["customers/*"], "through": 1}),
        json!({"subjects": [SUBJECT], "before": "2999-01-01T00:00:00Z", "through": 1}),
        json!({"indexes": [1, 2], "through": 1}),
        json!({"subjects": [SUBJECT]}),
        json!({"subjects": [SUBJECT], "through": 0}),
        json!({"subjects": [SUBJECT], "through": 2}),
        json!({"subjects": [SUBJECT], "through": 1, "before": "yesterday"}),
        json!({"subjects": [SUBJECT], "through": 1, "until": "2001-01-01T00:00:00Z"}),
    ] {
        let response = http.request(ERASE, &[], body.to_string()).await;
        assert_eq!(response.status, 400, "{body}: {response:?}");
        response.problem(400, "INVALID_REQUEST");
    }
    for (flag, words) in [
        ("--before=1s", "selection is empty"),
        ("--prefix=", "prefix"),
        ("--subject=$erase", "$"),
        ("--index=0", "--index"),
        ("--prefix=customers/7", "\"customers/7/\""),
        ("--before=6m", "6min"),
    ] {
        cluster
            .raftctl(&["erase", "--yes", flag])
            .await
            .expect(2, &[words]);
    }
    for (flags, code, words) in [
        (["--prefix=customers/", "--before=0"], 2, "age is zero"),
        (["--prefix=customers/", "--before=0d"], 2, "age is zero"),
        (["--subject=customers/", "--wait"], 3, "begin with \"customers/\""),
        (["--prefix=customers/*", "--wait"], 3, "begin with \"customers/\""),
        (["--subject=*", "--wait"], 3, "no wildcards"),
    ] {
        let refused = cluster.raftctl(&[["erase", "--yes"], flags].concat()).await;
        refused.expect(code, &[words, "--force"]);
    }
    let forced = [
        "erase",
        "--prefix=customers/",
        "--before=0",
        "--force",
        "--dry-run",
    ];
    cluster.raftctl(&forced).await.expect(0, &["matches 1 operation"]);
    http.get("/v1/erasures/1").await.problem(404, "OUT_OF_RANGE");
    cluster
        .raftctl(&["erase", "status"])
        .await
        .expect(0, &["no erasure"]);
    assert_eq!(history(&cluster, 1).await, before);
}

#[test_support::test]
async fn erase_counts_first_and_erases_only_what_is_selected() {
    let cluster = TestCluster::start(erasable(1)).await;
    append_secret(&cluster).await;
    append_other(&cluster).await;
    park(&cluster, "mail", SUBJECT, "no address").await;
    for flags in [
        ["--subject", "customers"],
        ["--subject", "nobody/"],
        ["--subject=customers/", "--force"],
        ["--prefix=customers/", "--before=30d"],
    ] {
        let unmatched = cluster.raftctl(&[["erase", "--yes"], flags].concat()).await;
        unmatched.expect(0, &["matches nothing", "Nothing was erased"]);
    }
    assert_eq!(append_secret(&cluster).await, 3);
    let before = history(&cluster, 1).await;
    assert!(before.iter().all(|it| !it.erased));

    let unconfirmed = cluster.raftctl(&["erase", "--prefix=customers/"]).await;
    assert_fails(&unconfirmed, "--yes");
    let overlapping = cluster
        .raftctl(&["erase", "--prefix=customers/", "--index=1", "--dry-run"])
        .await;
    for text in [unconfirmed.text(), overlapping.expect(0, &[]).text()] {
        assert!(text.contains("3 operations of 2 subjects"), "{text}");
        assert!(text.contains("Consumer mail has not finished 2"), "{text}");
    }
    assert_eq!(history(&cluster, 1).await, before);

    let third = UNIX_EPOCH + Duration::from_micros(before[2].time_micros);
    erase(
        &cluster,
        &[&format!("--before={}", humantime::format_rfc3339_micros(third))],
    )
    .await;
    let erased = async || -> Vec<u64> {
        let log = history(&cluster, 1).await;
        log.iter().filter(|it| it.erased).map(|it| it.index).collect()
    };
    assert_eq!(erased().await, [1]);

    let http = TestHttpClient::at(cluster.address(1));
    for (subject, matched) in [(SUBJECT, true), ("nobody", false)] {
        let body = json!({"subjects": [subject], "through": 2}).to_string();
        assert_eq!(http.request(ERASE, &[], body).await.json(200)["matched"], matched);
    }
    assert_eq!(erased().await, [1]);

    // Operation 4 is the first erasure, which no other can erase.
    let flags = [
        "erase",
        "--index=1",
        "--index=2",
        "--index=4",
        "--yes",
        "--output=json",
    ];
    let outcome = printed(&cluster.raftctl(&flags).await, 0);
    assert!(
        outcome["operations"] == 1 && outcome["already_erased"] == 1,
        "{outcome}"
    );
    assert_eq!(erased().await, [1, 2]);
}

#[test_support::test]
async fn erasure_needs_its_own_permission_and_is_audited() {
    const RULES: &str = "
peers: require
clients: allow
anonymous: [submit, read]
rules:
  - {who: {commonName: ops}, may: [admin]}
  - {who: {commonName: officer}, may: [erase]}
";
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", RULES);
    let access = format!("--access={}", certificates.path("access.yaml").display());
    let mut options = erasable(2).with_node_flags(&[&access]);
    options.node_flags.extend(certificates.flags());
    let mut cluster = TestCluster::start(options).await;
    append_secret(&cluster).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let before = history(&cluster, leader).await;
    let [ops, officer] = ["ops", "officer"].map(|name| certificates.client(name, SystemTime::now()));
    let body = json!({"subjects": [SUBJECT], "through": 1}).to_string();

    for at in cluster.addresses() {
        TestHttpClient::at(at)
            .request(ERASE, &[], body.clone())
            .await
            .problem(401, "UNAUTHENTICATED");
        let admin = TestHttpClient::at(at).with_tls(&ops);
        for response in [
            admin.request(ERASE, &[], body.clone()).await,
            admin.get("/v1/erasures/1").await,
        ] {
            let problem = response.problem(403, "FORBIDDEN").to_string();
            assert!(problem.contains("may: [erase]"), "{problem}");
        }
    }
    assert_eq!(history(&cluster, leader).await, before);

    wait_until_history_is_kept(&cluster, leader).await;
    let http = TestHttpClient::at(cluster.address(follower)).with_tls(&officer);
    assert_eq!(http.request(ERASE, &[], body).await.json(200)["index"], 2);
    assert_eq!(http.get("/v1/erasures/2").await.json(200)["done"], false);
    let after = history(&cluster, follower).await;
    assert_eq!(after[..1], with_tombstones(before));
    assert_eq!(
        (&*after[1].subject, &*after[1].submitter),
        ("$erase", "cn:officer")
    );
    let words = ["Audit: Erase", "officer", "at index 2", SUBJECT];
    let is_audit = |line: &str| words.iter().all(|word| line.contains(word));
    cluster
        .node(leader)
        .process()
        .wait_for_line_after(0, "the audit line", is_audit)
        .await;
}

async fn assert_rejected(cluster: &TestCluster, words: &str) {
    let rejected = cluster.raftctl(&["erase", "--subject", SUBJECT, "--yes"]).await;
    assert!(
        rejected.code == 3 && rejected.stderr.concat().contains(words),
        "{} {:?}",
        rejected.code,
        rejected.stderr
    );
}

#[test_support::test]
async fn an_upgraded_cluster_erases_its_data_of_level_4() {
    let mut cluster = ReleasedBinaries::unpack().start_at_level_4(erasable(1)).await;
    append_secret(&cluster).await;
    upgrade_at_once(&mut cluster).await;
    erase(&cluster, &["--wait"]).await;
    let tombstone = TestHttpClient::at(cluster.address(1))
        .get("/v1/operations/1")
        .await;
    assert_eq!(tombstone.headers["raftlog-erased"], "true");
    for directory in directories(&mut cluster, 1) {
        assert_no_secret(&directory);
    }
}

#[test_support::test]
async fn a_history_that_begins_later_is_counted_from_there() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    append_secret(&cluster).await;
    let backup = cluster.directory().join("backup").display().to_string();
    cluster
        .raftctl(&["snapshot", "save", "--state-only", &backup])
        .await
        .expect(0, &[]);
    cluster.kill_all().await;
    cluster.node(1).delete_directory();
    cluster.replicator(1).delete_directory();
    let data = format!("--data-dir={}", cluster.node(1).directory().display());
    cluster
        .raftctl(&["snapshot", "restore", &backup, &data, "--id=1", "--yes"])
        .await
        .expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    append_secret(&cluster).await;
    let counted = cluster
        .raftctl(&["erase", "--subject", SUBJECT, "--dry-run", "--output=json"])
        .await;
    assert_eq!(printed(&counted, 0)["operations"], 1);
}
