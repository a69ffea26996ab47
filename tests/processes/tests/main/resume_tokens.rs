//! A token that is stored after any operation of a watch resumes exactly after that operation.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{api, binaries, events};
use raftlog_proto::v1::WatchRequest;
use serde_json::Value;

use crate::http_api::client::{EVENTS, TestHttpClient};

#[test_support::test]
async fn each_operation_of_a_watch_has_a_token() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let tokens = check_printed_tokens(&cluster).await;
    for (until_current, subjects, expected) in [
        (true, vec![], &tokens[0]),
        (false, vec![], &tokens[0]),
        (true, vec!["b".to_owned()], &tokens[1]),
    ] {
        let request = WatchRequest {
            until_current,
            subjects,
            ..WatchRequest::default()
        };
        let mut watch = api::operation_log(cluster.address(1))
            .watch(request)
            .await
            .unwrap();
        let message = watch.get_mut().message().await.unwrap().unwrap();
        // A filter adds to the token.
        assert_eq!(message.operations[0].resume_token[..expected.len()], **expected);
    }
    let read = events::log(cluster.replicator_address(1)).await;
    assert!(read.iter().all(|operation| operation.resume_token.is_empty()));
}

/// In each interface, a token continues with a narrower filter, and not with a wider one. A watch reports the operations that it passes.
#[test_support::test]
async fn a_token_belongs_to_its_filter_and_moves_with_other_operations() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let append = async |subjects: &[&str]| {
        let operations: Vec<_> = subjects.iter().map(|subject| (*subject, *subject)).collect();
        let request = events::request([events::submission(&operations, &[])]);
        events::append(cluster.address(1), request).await.unwrap();
    };
    append(&["b/1", "a/1"]).await;
    let file = format!("--resume-file={}", cluster.directory().join("cursor").display());
    let watch = async |filter: &[&str]| {
        cluster
            .raftctl(&[&["watch", "-o=raw", &file], filter].concat())
            .await
    };
    assert_eq!(watch(&["--prefix=a/"]).await.expect(0, &[]).text(), "a/1\n");
    append(&["a/1", "a/2"]).await;
    for wider in [&["--prefix=a/", "--prefix=b/"][..], &[]] {
        watch(wider)
            .await
            .expect(1, &["another filter", "--from 3", "remove the file"]);
    }
    assert_eq!(watch(&["--subject=a/2"]).await.expect(0, &[]).text(), "a/2\n");

    let http = TestHttpClient::at(cluster.address(1));
    // The first stream has a watch of its own, and the others share one.
    let mut streams = Vec::new();
    for parameters in ["prefix=a/&prefix=c/", "prefix=a/", "prefix=a/"] {
        let mut stream = http.events(&format!("{parameters}&from=4"), None).await;
        let (id, _) = stream.operation().await;
        let wider = http
            .request(
                "GET /v1/operations?prefix=a",
                &[EVENTS, ("last-event-id", &id)],
                "",
            )
            .await;
        wider.problem(400, "INVALID_REQUEST");
        streams.push(stream);
    }
    // Without reports of progress, each round would take the 5 seconds until a keep-alive message.
    let began = Instant::now();
    for (subjects, last) in [
        (&["b/1"][..], 5_u64),
        (&["b/1"], 6),
        (&["a/1", "b/1"], 8),
        (&["a/1", "b/1"], 10),
    ] {
        append(subjects).await;
        for stream in &mut streams {
            while !stream.message().await.contains(&format!("{last:016x}")) {}
        }
    }
    assert!(began.elapsed() < Duration::from_secs(9), "{:?}", began.elapsed());
}

/// Appends two submissions, and returns the tokens of their operations.
async fn check_printed_tokens(cluster: &TestCluster) -> Vec<String> {
    let submissions = [
        events::submission(&[("a", "1"), ("b", "2"), ("a", "3")], &[]),
        events::submission(&[("a", "4"), ("b", "5")], &[]),
    ];
    events::append(cluster.address(1), events::request(submissions))
        .await
        .unwrap();
    let watch = async |arguments: &[&[&str]]| -> Vec<Value> {
        let arguments = [&["watch", "-o", "json"][..], &arguments.concat()].concat();
        let text = cluster.raftctl(&arguments).await.expect(0, &[]).text();
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    };
    let token = |line: &Value| line["resume_token"].as_str().expect("a token").to_owned();
    for (filter, start, count) in [
        (&[][..], &[][..], 5),
        (&["--subject", "a"], &[], 3),
        (&["--subject", "a"], &["--last", "2"], 2),
    ] {
        let lines = watch(&[filter, start]).await;
        assert_eq!(lines.len(), count);
        for (at, line) in lines.iter().enumerate() {
            assert_eq!(
                watch(&[filter, &["--resume", &token(line)]]).await,
                lines[at + 1..]
            );
        }
    }
    let all = watch(&[]).await;
    let continues: Vec<_> = all
        .iter()
        .map(|line| line["submission_continues"].as_bool())
        .collect();
    assert_eq!(continues, [Some(true), Some(true), None, Some(true), None]);
    all.iter().map(token).collect()
}

#[test_support::test]
async fn a_resume_file_follows_each_operation_into_a_pipe() {
    /// One message, which is longer than a pipe and the buffer of its reader.
    const COUNT: usize = 200;
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let data = "x".repeat(1_000);
    let submission = events::submission(&[("a", data.as_str()); COUNT], &[]);
    events::append(cluster.address(1), events::request([submission]))
        .await
        .unwrap();
    for is_killed in [true, false] {
        let file = cluster
            .directory()
            .join(format!("cursor-{is_killed}"))
            .display()
            .to_string();
        let arguments = ["watch", "-o", "raw", "--resume-file", &file];
        let mut command = Command::new(binaries::path("raftctl"));
        command
            .args(cluster.with_addresses(&arguments))
            .stdout(Stdio::piped());
        let delivered = tokio::task::spawn_blocking(move || {
            let mut watch = command.spawn().unwrap();
            let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
            lines.nth(19).unwrap().unwrap();
            let rest = if is_killed {
                watch.kill().unwrap();
                lines.count()
            } else {
                drop(lines);
                0
            };
            watch.wait().unwrap();
            20 + rest
        });
        let delivered = delivered.await.unwrap();
        let later = cluster
            .raftctl(&arguments)
            .await
            .expect(0, &[])
            .text()
            .lines()
            .count();
        // A kill can come between an operation and its token. A reader that leaves loses the content of the pipe, which has to come again.
        let repeated_max = if is_killed { 1 } else { delivered };
        assert!(
            (COUNT..=COUNT + repeated_max).contains(&(delivered + later)),
            "{delivered} and {later}"
        );
    }
}
