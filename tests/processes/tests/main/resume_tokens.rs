//! A token that is stored after any operation of a watch resumes exactly after that operation.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::{ReleasedBinaries, ReleasedVersion};
use processes::{api, binaries, events};
use raftlog_proto::v1::WatchRequest;
use serde_json::Value;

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
        assert_eq!(&message.operations[0].resume_token, expected);
    }
    let read = events::log(cluster.replicator_address(1)).await;
    assert!(read.iter().all(|operation| operation.resume_token.is_empty()));
}

#[test_support::test]
async fn the_client_makes_the_tokens_that_version_0_2_does_not_send() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_2);
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    cluster.node(1).install_from(&release.path("raft-node"));
    cluster
        .replicator(1)
        .install_from(&release.path("raft-replicator"));
    cluster.start_all();
    cluster.wait_until_ready().await;
    check_printed_tokens(&cluster).await;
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
