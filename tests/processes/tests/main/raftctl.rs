//! Output and exit codes of raftctl.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, TestProcess};
use processes::wait::eventually;
use raftlog_proto::v1::{Role, SubmitClientRequestRequest};
use rustix::process::Signal;
use serde_json::Value;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;

#[test_support::test]
async fn raftctl_submits_reads_and_reports() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let leader = cluster.leader().await;

    let status = cluster.raftctl(&["status"]).await;
    let table = status.expect(0, &[]).text();
    assert!(table.to_lowercase().contains("leader"), "{table}");
    let status = cluster.raftctl(&["status", "-o", "json"]).await;
    let status: Value = serde_json::from_str(&status.expect(0, &[]).text()).expect("-o json is JSON");
    assert!(status.to_string().contains("127.0.0.1"), "{status}");
    for format in ["yaml", "raw"] {
        assert!(
            !cluster
                .raftctl(&["status", "-o", format])
                .await
                .expect(0, &[])
                .stdout
                .is_empty(),
            "-o {format}"
        );
    }

    cluster.raftctl(&["health"]).await.expect(0, &[]);
    cluster
        .raftctl(&["submit", "first", "second"])
        .await
        .expect(0, &[]);
    let all = cluster.raftctl(&["-o", "raw", "watch"]).await;
    assert_eq!(all.expect(0, &[]).text(), "first\nsecond\n");
    let some = cluster.raftctl(&["-o", "raw", "watch", "--from", "2"]).await;
    assert_eq!(some.expect(0, &[]).text(), "second\n");
    let json = cluster.raftctl(&["-o", "json", "watch", "--from", "2"]).await;
    for line in json.expect(0, &[]).text().lines() {
        let _: Value = serde_json::from_str(line).expect("each line is JSON");
    }
    let watched = json.text();

    for (query, expected) in [("last", "second\n"), ("1", "first\n")] {
        for more in [&[][..], &["--stale"]] {
            let response = cluster
                .raftctl(&[&["-o", "raw", "query", query], more].concat())
                .await;
            assert_eq!(response.expect(0, &[]).text(), expected);
        }
    }
    let response = cluster.raftctl(&["-o", "json", "query", "last"]).await;
    let response: Value = serde_json::from_str(&response.expect(0, &[]).text()).expect("-o json is JSON");
    assert_eq!(
        (&response["index"], &response["result"]),
        (&2.into(), &"second".into())
    );
    for format in ["table", "yaml"] {
        let response = cluster.raftctl(&["-o", format, "query", "last"]).await;
        assert!(response.expect(0, &[]).text().contains("second"), "-o {format}");
    }
    cluster.raftctl(&["query", "first"]).await.expect(3, &["'last'"]);
    cluster.raftctl(&["query", "3"]).await.expect(1, &["index 2"]);

    check_resumed_watches(&cluster, &watched).await;

    let follower = cluster.others(&[leader])[0];
    cluster.node(follower).kill().await;
    cluster
        .raftctl(&["health"])
        .await
        .expect(1, &[&follower.to_string()]);
    cluster
        .raftctl(&["submit", "two are enough"])
        .await
        .expect(0, &[]);
    cluster
        .raftctl(&["leader", "transfer", &follower.to_string()])
        .await
        .expect(1, &[]);
    cluster.node(follower).start();
    cluster
        .raftctl(&["health", "--wait", "--timeout", "60s"])
        .await
        .expect(0, &[]);
    cluster.check_history(&[]).await;
}

/// Resumes a watch after the token of its last line, at any replicator, and from a file.
async fn check_resumed_watches(cluster: &TestCluster, json: &str) {
    let last: Value = serde_json::from_str(json.lines().last().expect("a line")).expect("it is JSON");
    let token = last["resume_token"].as_str().expect("the last line has a token");
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("cursor").display().to_string();
    let watch = |more: [&str; 2]| {
        let arguments = [&["-o", "raw", "watch"][..], &more].concat();
        let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
        async move {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            cluster.raftctl(&arguments).await
        }
    };
    assert_eq!(
        watch(["--resume-file", &file]).await.expect(0, &[]).text(),
        "first\nsecond\n"
    );
    for _ in 0..2 {
        assert_eq!(watch(["--resume-file", &file]).await.expect(0, &[]).text(), "");
    }
    cluster.raftctl(&["submit", "third"]).await.expect(0, &[]);
    for more in [["--resume", token], ["--resume-file", &file]] {
        assert_eq!(watch(more).await.expect(0, &[]).text(), "third\n");
    }
    let noted = std::fs::read_to_string(&file).expect("the file");
    let (_, position) = noted.trim().split_at("1.".len() + 16);
    let other = format!("1.00000000000000c1{position}");
    watch(["--resume", &other])
        .await
        .expect(1, &["cluster 00000000000000c1"]);
    watch(["--resume", &noted.trim()[1..]])
        .await
        .expect(1, &["resume_token"]);
    std::fs::write(&file, "no token").expect("the file");
    watch(["--resume-file", &file])
        .await
        .expect(1, &["resume_token", &file, "start from the beginning"]);
}

/// The nodes name the other members and the replicators, so that a single address is enough.
#[test_support::test]
async fn a_saved_address_leads_to_all_members_and_replicators() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let other = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let config = cluster.directory().join("saved/clusters.json");
    let config = format!("RAFTCTL_CONFIG={}", config.display());
    let raftctl = async |arguments: &[&str]| {
        let program = binaries::path("raftctl").display().to_string();
        let all = [&["-u", "RAFTCTL_ENDPOINTS", &config, &program], arguments].concat();
        process::run(Path::new("/usr/bin/env"), &all, &[]).await
    };
    for (name, address) in [("shop", cluster.address(follower)), ("other", other.address(1))] {
        let saved = raftctl(&["context", "save", name, "--endpoints", &address.to_string()]).await;
        saved.expect(0, &[name]);
    }
    raftctl(&["submit", "first"]).await.expect(0, &[]);
    raftctl(&["--context", "other", "submit", "elsewhere"])
        .await
        .expect(0, &[]);
    for (context, expected) in [("shop", "first\n"), ("other", "elsewhere\n")] {
        let watched = raftctl(&["-o", "raw", "watch", "--context", context]).await;
        assert_eq!(watched.expect(0, &[]).text(), expected);
    }

    let status = raftctl(&["-o", "json", "status"]).await;
    let status: Value = serde_json::from_str(&status.expect(0, &[]).text()).expect("-o json is JSON");
    assert_eq!(
        status["nodes"].as_array().map(Vec::len),
        Some(cluster.numbers().len()),
        "{status}"
    );
    raftctl(&["health"]).await.expect(0, &[]);
    let dead = cluster.others(&[leader, follower])[0];
    cluster.node(dead).kill().await;
    eventually("the dead member to be reported", async || {
        let health = raftctl(&["health"]).await;
        let text = health.text();
        (health.code == 1 && text.contains(&format!("node {dead} ")))
            .then_some(())
            .ok_or(text)
    })
    .await;

    raftctl(&["context", "use", "other"]).await.expect(0, &[]);
    let listed = raftctl(&["context", "list"]).await.expect(0, &[]).text();
    assert!(
        listed.lines().any(|line| line.starts_with("*  other")),
        "{listed}"
    );
    raftctl(&["context", "remove", "other"]).await.expect(0, &[]);
    raftctl(&["--context", "other", "status"])
        .await
        .expect(2, &["other", "shop"]);
}

/// With exit code 1 alone, a script would repeat the operation.
#[test_support::test]
async fn errors_say_whether_anything_was_changed() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster
        .raftctl_to_a_full_disk(&["submit", "once"])
        .await
        .expect(1, &["cannot write to stdout", "is committed, at index 1"]);
    for no_node in [
        cluster.replicator_address(1).to_string(),
        format!("127.0.0.1:{}", cluster.spare_port(0)),
    ] {
        cluster
            .raftctl(&["member", "add", &no_node])
            .await
            .expect(1, &[&no_node, "nothing was changed"]);
    }
}

#[test_support::test]
async fn an_unreachable_cluster_is_reported_in_one_line() {
    let cluster = TestCluster::prepare(TestClusterConfig::quick().of(3)).await;
    let table: [(&[&str], i32, &str); 6] = [
        (&["submit", "--timeout", "1s", "x"], 3, "127.0.0.1"),
        (&["query", "--timeout", "1s", "last"], 3, "127.0.0.1"),
        (&["status", "--timeout", "1s"], 1, "127.0.0.1"),
        (&["health"], 1, "unavailable"),
        (&["watch", "--timeout", "1s"], 1, "127.0.0.1"),
        (&["leader", "transfer", "--timeout", "1s"], 3, "127.0.0.1"),
    ];
    // Most of them wait for their timeout, so they run at the same time.
    let runs = table.map(|(command, _, _)| cluster.raftctl(command));
    let all_finished = futures::future::join_all(runs).await;
    for ((command, code, named), finished) in table.into_iter().zip(all_finished) {
        println!("{command:?}");
        finished.expect(code, &[named]);
    }
}

/// A command that waits for a cluster says so at once, and succeeds when the cluster has started.
#[test_support::test]
async fn a_command_reports_that_nothing_listens_yet() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let mut submit = cluster.start_raftctl("submit", &["submit", "--timeout", "60s", "early"]);
    let address = cluster.address(1).to_string();
    eventually("the report on stderr", async || {
        let stderr = submit.stderr();
        let is_reported = |line: &String| {
            ["nothing listens", &address, "60 s", "raftctl demo"]
                .iter()
                .all(|words| line.contains(words))
        };
        stderr
            .iter()
            .any(is_reported)
            .then_some(())
            .ok_or(format!("{stderr:?}"))
    })
    .await;
    assert!(submit.is_running(), "it still tries");
    cluster.start_all();
    assert_eq!(submit.wait().await.code(), Some(0), "{:?}", submit.stderr());
    assert_eq!(submit.stderr().len(), 1, "{:?}", submit.stderr());
}

/// Operations from files as Windows and editors save them, from standard input, and from whole files.
#[test_support::test]
async fn saved_files_are_submitted_as_their_text() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let submit = async |arguments: &[&str], stdin: &[u8]| {
        let arguments = [&["submit"], arguments].concat();
        cluster.raftctl_with(&arguments, stdin).await
    };
    submit(&["-"], b"first\n").await.expect(0, &[]);
    submit(&["--stdin"], b"\xef\xbb\xbfsecond\r\n\r\nthird\r\n")
        .await
        .expect(0, &[]);
    let utf_16: Vec<u8> = "no\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (arguments, stdin) in [
        (&["-"][..], [b"\xff\xfe", &utf_16[..]].concat()),
        (&["-"], utf_16.clone()),
        (&["--file", "-"], utf_16),
    ] {
        submit(arguments, &stdin).await.expect(3, &["iconv", "--raw"]);
    }
    submit(&["-", "--raw"], b"\xff\xfe\0\r\n").await.expect(0, &[]);
    submit(&["a", "-"], b"").await.expect(2, &["standard input"]);
    submit(&["-", "--wait-for", "executed"], b"")
        .await
        .expect(2, &["--wait-for"]);
    let file = cluster.directory().join("operation").display().to_string();
    std::fs::write(&file, "two\nlines\n").expect("the directory can be written");
    submit(&["--file", &file], b"").await.expect(0, &[]);
    submit(&["--file", "/no/such/file"], b"")
        .await
        .expect(3, &["/no/such/file"]);

    let watched = cluster.raftctl(&["-o", "raw", "watch"]).await;
    assert_eq!(
        watched.expect(0, &[]).stdout,
        b"first\nsecond\nthird\n\xff\xfe\0\r\ntwo\nlines\n\n"
    );
}

/// Ctrl-C ends a submission at a known line.
#[test_support::test]
async fn an_interrupted_submission_says_how_to_continue() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let input = format!("/proc/self/fd/{}", reader.as_raw_fd());
    let mut submit = cluster.start_raftctl_reading("submit", &["submit", "--stdin"], Path::new(&input));
    writer.write_all(b"one\n\nthree\nfour").expect("it is read");
    cluster
        .wait_for(1, "two operations to be committed", |status| {
            status.commit_index == 2
        })
        .await;
    submit.signal(Signal::INT);
    assert_eq!(submit.wait().await.code(), Some(130));
    let told = submit.stderr().join("\n");
    for part in ["2 operations up to line 3 are committed", "tail -n +4 FILE"] {
        assert!(told.contains(part), "{told}");
    }
}

/// The first Ctrl-C leaves no operation without a response, also after the end of the input.
#[test_support::test]
async fn an_interrupted_submission_waits_for_its_answers() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let input = format!("/proc/self/fd/{}", reader.as_raw_fd());
    let mut submit = cluster.start_raftctl_reading("submit", &["submit", "--stdin"], Path::new(&input));
    writer.write_all(b"one\n").expect("it is read");
    cluster
        .wait_for(1, "an operation to be committed", |status| {
            status.commit_index == 1
        })
        .await;
    cluster.node(1).process().signal(Signal::STOP);
    writer.write_all(b"two\n").expect("it is read");
    drop(writer);
    let threads = format!("/proc/{}/task", submit.id());
    eventually("the thread that reads the input to end", async || {
        let threads = std::fs::read_dir(&threads).map_err(|error| error.to_string())?;
        let is_reading = threads
            .flatten()
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok())
            .any(|name| name.trim() == "stdin");
        (!is_reading).then_some(()).ok_or("it still reads".to_owned())
    })
    .await;
    submit.signal(Signal::INT);
    cluster.node(1).process().signal(Signal::CONT);
    let ended = submit.wait().await;
    let told = submit.stderr().join("\n");
    assert!(
        ended.success() || told.contains("up to line 2 are committed"),
        "{ended}: {told}"
    );
    assert!(!told.contains("may be, too"), "{told}");
}

#[test_support::test]
async fn parts_of_the_log_are_printed() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster
        .raftctl(&["submit", "1", "2", "3", "4", "5"])
        .await
        .expect(0, &[]);
    for (arguments, expected) in [
        (&["watch", "--last", "2"][..], "4\n5\n"),
        (&["watch", "--last", "9"], "1\n2\n3\n4\n5\n"),
        (&["watch", "--limit", "2"], "1\n2\n"),
        (&["watch", "--from", "2", "--to", "3"], "2\n3\n"),
        (&["watch", "--last", "3", "--limit", "1"], "3\n"),
        (&["watch", "-f", "--from", "2", "--limit", "3"], "2\n3\n4\n"),
        (&["watch", "-f", "--last", "1", "--to", "5"], "5\n"),
        (&["get", "4"], "4\n"),
    ] {
        let printed = cluster.raftctl(&[&["-o", "raw"], arguments].concat()).await;
        assert_eq!(printed.expect(0, &[]).text(), expected, "{arguments:?}");
    }
    for index in ["6", "7"] {
        cluster.raftctl(&["get", index]).await.expect(1, &[index]);
    }
}

#[test_support::test]
async fn a_promotion_waits_until_the_learner_has_caught_up_and_is_ready() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let learner = cluster.start_new_node().await;
    cluster
        .wait_until_unready(learner, &["waits to be bootstrapped or added"])
        .await;
    let address = format!("127.0.0.1:{}", cluster.port(learner));
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    cluster.node(learner).process().signal(Signal::STOP);
    let promote = ["member", "promote", &learner.to_string()].map(str::to_owned);
    let promote: Vec<&str> = promote.iter().map(String::as_str).collect();
    let in_vain = [&promote[..], &["--timeout", "1s"]].concat();
    cluster.raftctl(&in_vain).await.expect(3, &[]);

    cluster.replicator(learner).kill().await;
    cluster.node(learner).process().signal(Signal::CONT);
    cluster.wait_until_unready(learner, &["is not connected"]).await;
    cluster
        .wait_for(1, "the learner to catch up", |leader| {
            leader.progress.iter().any(|it| it.caught_up)
        })
        .await;
    let replace = ["member", "replace", "1", &address, "--timeout", "1s"];
    cluster
        .raftctl(&replace)
        .await
        .expect(1, &["replaces no voter", "is not connected"]);
    // In a dry run, only the leader checks.
    let dry_run = [&in_vain[..], &["--dry-run"]].concat();
    cluster
        .raftctl(&dry_run)
        .await
        .expect(3, &["NOT_CAUGHT_UP", "is not connected"]);
    let forced = [&dry_run[..], &["--force"]].concat();
    cluster.raftctl(&forced).await.expect(0, &[]);

    let mut waiting = cluster.start_raftctl("promote", &promote);
    cluster.replicator(learner).start();
    assert_eq!(waiting.wait().await.code(), Some(0), "{:?}", waiting.stderr());
}

#[test_support::test]
async fn help_and_version_need_no_cluster() {
    let raftctl = async |arguments: &[&str]| process::run(binaries::path("raftctl"), arguments, b"").await;
    for group in [&[][..], &["member"]] {
        let help = raftctl(group).await;
        assert!(
            help.code == 2 && help.text().contains("Usage: raftctl"),
            "{help:?}"
        );
    }
    let version = raftctl(&["version", "-o", "raw"]).await;
    assert_eq!(version.expect(0, &[]).text().trim(), env!("CARGO_PKG_VERSION"));
}

#[test_support::test]
async fn completions_are_generated_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = process::run(binaries::path("raftctl"), &["completions", shell], b"").await;
        assert!(script.expect(0, &[]).text().contains("raftctl"), "{shell}");
    }
}

/// The test client resumes its count, so that no number is submitted twice.
#[test_support::test]
async fn the_test_client_resumes_its_count() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let start = |cluster: &TestCluster| cluster.start_raftctl("client", &["client", "--interval", "50ms"]);
    let accepted = async |client: &mut TestProcess, number: u64| {
        let operation = format!("Operation 'operation-{number}' committed at index {number}");
        client
            .wait_for_line_after(0, &operation, |line| line.ends_with(&operation))
            .await;
    };
    let mut client = start(&cluster);
    accepted(&mut client, 5).await;
    client.kill().await;
    let held = cluster.settled_logs(&cluster.numbers()).await[&1].len() as u64;
    let mut client = start(&cluster);
    accepted(&mut client, held + 3).await;
    client.signal(Signal::TERM);
    assert_eq!(
        client.wait().await.code(),
        Some(0),
        "a stopped client exits with 0"
    );
    let log = cluster.check_history(&[]).await;
    for logged in log {
        assert_eq!(
            logged.data,
            format!("operation-{}", logged.index),
            "the count has no gap and no repeat"
        );
    }
}

#[test_support::test]
async fn the_test_client_ends_when_another_client_uses_its_id() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let other = SubmitClientRequestRequest {
        operation: "of another client".into(),
        client_id: "raftctl-client".into(),
        sequence: 3,
        ..Default::default()
    };
    let mut client = processes::api::operations(cluster.port(1));
    client
        .submit_client_request(other)
        .await
        .expect("the cluster works");
    cluster.raftctl(&["client", "--interval", "1ms"]).await.expect(
        3,
        &["index 1", "SEQUENCE_REUSED", "raftctl-client", "--client-id"],
    );
    let log = cluster.check_history(&[]).await;
    assert_eq!(log.len(), 3, "operation-1 and operation-2 were appended: {log:?}");
}

/// The test client does not prefer the leader.
#[test_support::test]
async fn the_test_client_submits_to_all_nodes_in_turn() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let mut client = cluster.start_raftctl("client", &["client", "--interval", "50ms", "--count", "10"]);
    assert_eq!(client.wait().await.code(), Some(0));
    for node in cluster.numbers() {
        let called = format!("Node {node} runs RPC SubmitClientRequest called by a client.");
        cluster.node(node).process().wait_for_line(&called).await;
    }
}

#[test_support::test]
async fn bench_appends_nothing_to_a_cluster_in_use_without_force() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let bench = ["bench", "--duration=1s", "--warm-up=1ms"];
    for (command, sign) in [
        (&["submit", "real"][..], "operation 1 "),
        (
            &["consumer", "add", "mailer", "--prefix=users/", "--start=first"],
            "consumer mailer",
        ),
    ] {
        cluster.raftctl(command).await.expect(0, &[]);
        cluster.raftctl(&bench).await.expect(3, &[sign, "--force"]);
    }
    assert_eq!(cluster.status(1).await.unwrap().last_index, 1);
    let forced = cluster.raftctl(&[&bench[..], &["--force"]].concat()).await;
    forced.expect(0, &["p50"]);
}

#[test_support::test]
async fn bench_prints_throughput_latency_and_the_limits_of_the_machine() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(3)).await;
    let runs = [&[][..], &["--stream"], &["--shared"]].map(async |more| {
        let bench = [
            "bench",
            "--clients",
            "4",
            "--size",
            "64",
            "--duration",
            "3s",
            "--warm-up",
            "100ms",
        ];
        let finished = cluster.raftctl(&[&bench, more].concat()).await;
        let text = finished.expect(0, &[]).text();
        for word in ["p50", "p99", "max", "fdatasync", "echo"] {
            assert!(text.to_lowercase().contains(word), "no {word} in {text}");
        }
    });
    futures::future::join_all(runs).await;
    // All operations are equal, so the history cannot be checked, but the logs must be equal.
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    assert!(logs.values().all(|log| log == &logs[&1]));
    assert_eq!(
        cluster
            .status(1)
            .await
            .map(|status| status.role() == Role::Unformed)
            .ok(),
        Some(false)
    );
    assert!(cluster.node(1).is_running());
}
