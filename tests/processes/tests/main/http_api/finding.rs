//! The list of subjects and reading from a time, by HTTP and with raftctl, which uses the Rust client.

use std::fs;
use std::path::Path;

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::{ReleasedBinaries, upgrade_at_once};
use processes::wait::eventually;
use raftlog_client::{Append, NewOperation};
use serde_json::{Value, json};

use super::client::TestHttpClient;
use super::{indexes, stable};

/// The subjects of a page with their indexes, as `a:1 b:2`.
fn summary(page: &Value) -> String {
    let subjects = page["subjects"].as_array().unwrap().iter();
    let words: Vec<_> = subjects
        .map(|it| format!("{}:{}", it["subject"].as_str().unwrap(), it["index"]))
        .collect();
    words.join(" ")
}

/// The output of a command that succeeds, with spaces for line ends.
async fn raftctl(cluster: &TestCluster, line: &str) -> String {
    let finished = cluster.raftctl(&line.split(' ').collect::<Vec<_>>()).await;
    finished.expect(0, &[]).text().trim_end().replace('\n', " ")
}

#[test_support::test]
async fn subjects_are_listed_and_reads_begin_at_a_time() {
    let cluster = TestCluster::start(stable(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    let empty = json!({"subjects": [], "next": null, "searched_through": 0});
    assert_eq!(http.get("/v1/subjects").await.json(200), empty);
    for (subject, data) in [("o/2", "a"), ("o/1", "b"), ("", "c"), ("o/2", "d"), ("p", "e")] {
        http.append(subject, data).await;
    }
    let log = http.get("/v1/operations").await.lines();
    read_since(&cluster, &http, &log).await;

    let first = http.get("/v1/subjects?limit=1&data=true").await.json(200);
    let listed = json!({"subject": "o/1", "index": 2, "time": log[1]["time"], "operation": log[1]});
    assert_eq!(
        first,
        json!({"subjects": [listed], "next": "o/1", "searched_through": 5})
    );
    http.append("o/2", "f").await;
    for (parameters, expected) in [
        ("after=o/1&to=5", "o/2:4 p:5"),
        ("prefix=o/&limit=2", "o/1:2 o/2:6"),
        ("from=3&to=99&limit=5000", "o/2:6 p:5"),
        ("prefix=o/&after=p", ""),
    ] {
        let page = http.get(&format!("/v1/subjects?{parameters}")).await.json(200);
        assert_eq!(
            (&*summary(&page), &page["next"]),
            (expected, &Value::Null),
            "{parameters}"
        );
    }
    for parameters in [
        "limit=0",
        "prefix=%0A",
        "prefix=a&prefix=b",
        "from=3&to=2",
        "subject=a",
    ] {
        http.get(&format!("/v1/subjects?{parameters}"))
            .await
            .problem(400, "INVALID_REQUEST");
    }
    for address in [cluster.address(1), cluster.replicator_address(1)] {
        let arguments = [
            "subjects",
            "-o",
            "raw",
            "--after",
            "o/1",
            "--replicators",
            &address.to_string(),
        ];
        let listed = processes::process::run(binaries::path("raftctl"), &arguments, b"").await;
        assert_eq!(listed.expect(0, &[]).text(), "o/2\np\n");
    }
    let one: Value =
        serde_json::from_str(&raftctl(&cluster, "subjects --limit 1 --data -o json").await).unwrap();
    assert_eq!(
        (&one["time"], &one["operation"]["operation"]),
        (&log[1]["time"], &json!("b"))
    );
    for command in [
        "subjects --prefix o/*",
        "watch --subject o/>",
        "watch --prefix o/* --last 1",
    ] {
        let arguments: Vec<_> = command.split(' ').collect();
        cluster.raftctl(&arguments).await.expect(0, &["use --prefix o/"]);
    }

    // Four of these exceed a page.
    for number in 0..5 {
        http.append(&format!("q/{number}"), vec![b'x'; (1 << 20) - 3])
            .await;
    }
    let long = http.get("/v1/subjects?prefix=q/&data=true").await.json(200);
    assert_eq!(
        (&*summary(&long), &long["next"]),
        ("q/0:7 q/1:8 q/2:9", &json!("q/2"))
    );
    assert_eq!(
        raftctl(&cluster, "subjects --prefix q/ --data -o raw").await,
        "q/0 q/1 q/2 q/3 q/4"
    );
}

async fn read_since(cluster: &TestCluster, http: &TestHttpClient, log: &[Value]) {
    let time = log[2]["time"].as_str().unwrap();
    let future = "2999-01-01T00:00:00%2B01:00";
    for (parameters, expected, through) in [
        (format!("since={time}"), &[3, 4, 5][..], "5"),
        (format!("since={}", time.replace('Z', "1Z")), &[4, 5], "5"),
        (format!("since={time}&from=5"), &[5], "5"),
        (format!("since={time}&prefix=o/&last=2"), &[4], "5"),
        (format!("since={time}&to=2"), &[], "2"),
        (format!("since={future}"), &[], "5"),
        ("since=1900-01-01T00:00:00Z&to=1".to_owned(), &[1], "1"),
    ] {
        let read = http.get(&format!("/v1/operations?{parameters}")).await;
        assert_eq!(indexes(&read.lines()), expected, "{parameters}");
        assert_eq!(read.headers["raftlog-searched-through"], through, "{parameters}");
        let page = http
            .get(&format!("/v1/operations?page=true&{parameters}"))
            .await
            .json(200);
        assert_eq!(indexes(page["operations"].as_array().unwrap()), expected);
    }
    http.get("/v1/operations?since=yesterday")
        .await
        .problem(400, "INVALID_REQUEST");
    let since = format!("since={time}");
    assert_eq!(http.events(&since, None).await.operation().await.1, 3);
    assert_eq!(http.events(&since, Some("1")).await.operation().await.1, 2);
    for (flags, expected) in [
        (format!("{time} --to 4"), "c d"),
        (format!("{time} --prefix o/"), "d"),
        ("1h".to_owned(), "a b c d e"),
        ("2999-01-01T00:00:00".to_owned(), ""),
    ] {
        assert_eq!(
            raftctl(cluster, &format!("watch -o raw --since {flags}")).await,
            expected
        );
    }
}

/// Enough subjects for a file of the index.
async fn fill(cluster: &TestCluster, prefix: &str) {
    let client = cluster.client(raftlog_client::Options::default());
    for batch in 0..24 {
        let operation =
            |number| NewOperation::new("x").subject(format!("{prefix}/{:0240}", batch * 1_000 + number));
        client
            .append(Append::new((0..1_000).map(operation)))
            .await
            .unwrap();
    }
}

/// Waits until a file of the index describes an operation.
async fn file_with(directory: &Path, index: u64) {
    let describes = |name: &str| {
        let (first, last) = name.strip_prefix("subjects-")?.split_once('-')?;
        let [first, last] = [first, last].map(|hex| u64::from_str_radix(hex, 16).ok());
        (first?..=last?).contains(&index).then_some(())
    };
    eventually("a file of the index", async || {
        let mut names = fs::read_dir(directory)
            .unwrap()
            .map(|file| file.unwrap().file_name());
        let found = names.find_map(|name| describes(name.to_str()?));
        found.ok_or_else(|| format!("none has operation {index}"))
    })
    .await;
}

#[test_support::test]
async fn the_last_release_shares_the_index_of_subjects() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = release.start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    let directory = cluster.replicator(1).directory().to_owned();
    fill(&cluster, "old").await;
    file_with(&directory, 8).await;

    upgrade_at_once(&mut cluster).await;
    fill(&cluster, "new").await;
    file_with(&directory, 24_008).await;
    for (prefix, index) in [("old", 1), ("new", 24_001)] {
        let line = format!("subjects --prefix {prefix}/ --limit 1 -o json");
        let listed: Value = serde_json::from_str(&raftctl(&cluster, &line).await).unwrap();
        let read = http
            .get(&format!("/v1/operations?from={index}&limit=1"))
            .await
            .lines();
        assert_eq!(
            (&listed["index"], &listed["time"]),
            (&json!(index), &read[0]["time"])
        );
    }

    release.roll_back_at_once(&mut cluster).await;
    let read = http.get(&format!("/v1/operations?subject=new/{:0240}", 7)).await;
    assert_eq!(indexes(&read.lines()), [24_008]);
    let metrics = processes::http::get(cluster.replicator_http_port(1), "/metrics")
        .await
        .unwrap();
    assert!(
        metrics.body.contains("subject_index_discarded_files_total 0"),
        "{}",
        metrics.body
    );
}
