//! `raftctl demo`, which starts ten processes and a client, labels their output, and removes everything at the end.

use crate::console;
use processes::ports::ReservedPorts;
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use processes::{binaries, manual};
use rustix::process::{Pid, Signal};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use tempfile::TempDir;

/// Distances of the replicators' ports and of the HTTP ports from the nodes' ports.
const PORT_OFFSETS: [u16; 3] = [1_000, 3_000, 4_000];

struct DemoFixture {
    ports: ReservedPorts,
    /// `TMPDIR` of the demo.
    temporary: TempDir,
}

impl DemoFixture {
    fn prepare() -> Self {
        Self {
            ports: ReservedPorts::claim_with(&PORT_OFFSETS),
            temporary: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    fn arguments(&self, more: &[&str]) -> Vec<String> {
        let mut arguments = vec![
            "demo".to_owned(),
            "--base-port".into(),
            self.ports.at(1).to_string(),
        ];
        arguments.extend(more.iter().map(|&argument| argument.to_owned()));
        arguments
    }

    fn start(&self, more: &[&str]) -> TestProcess {
        let temporary = self.temporary.path().display().to_string();
        let raftctl = binaries::path("raftctl");
        TestProcess::spawn_with(
            "demo",
            raftctl,
            &self.arguments(more),
            &[("TMPDIR", &temporary)],
            Stdio::null(),
        )
    }

    async fn run(&self, more: &[&str]) -> FinishedProcess {
        process::run(binaries::path("raftctl"), &self.arguments(more), b"").await
    }

    fn leftovers(&self) -> usize {
        fs::read_dir(self.temporary.path())
            .expect("the directory can be listed")
            .count()
    }
}

/// The IDs of the demo's child processes.
fn children(demo: &TestProcess) -> Vec<u32> {
    let children = test_support::process::children(demo.id());
    children.into_iter().map(|(id, _)| id).collect()
}

async fn wait_until_gone(processes: &[u32]) {
    eventually("the demo's children to be gone", async || {
        let exists = |id: &&u32| test_support::process::state(**id).is_some();
        let left: Vec<&u32> = processes.iter().filter(exists).collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?} still run"))
        }
    })
    .await;
}

#[test_support::test]
async fn the_demo_executes_its_operations_on_every_replicator() {
    let demo = DemoFixture::prepare();
    let mut process = demo.start(&["--operations", "3", "--interval", "200ms"]);
    let status = process.wait().await;
    assert!(status.success(), "{status}: {:?}", process.stderr());
    let output = process.stdout();
    let said = |line: &str| {
        output
            .iter()
            .any(|said| said.split_once("| ").is_some_and(|_| said == line))
    };
    for number in 1..=3 {
        for node in 1..=5 {
            let line = format!("q4node{node} | Node {node} executes op=operation-{number} at index={number}");
            assert!(said(&line), "there is no line '{line}': {output:#?}");
        }
    }
    assert!(
        said("client | Client sends RPC SubmitClientRequest to Node Cluster Leader."),
        "{output:#?}"
    );
    for line in &output {
        let speaker = line.split_once(" | ").map(|(speaker, _)| speaker.trim_end());
        let known = speaker.is_some_and(|speaker| {
            ["client", "demo"].contains(&speaker) || speaker.trim_start_matches("q4").starts_with("node")
        });
        assert!(known, "a line without a known name: {line}");
        assert!(!line.contains('\u{1b}'), "colour is for terminals: {line:?}");
    }
    assert_eq!(demo.leftovers(), 0, "the temporary data are removed");
}

/// The demo continues without the web UI if that port is in use.
#[test_support::test]
async fn the_demo_serves_a_page_that_shows_its_cluster() {
    let demo = DemoFixture::prepare();
    let usual = demo.ports.at(1) + 2_999;
    for (flags, is_busy) in [
        (
            &[
                "--nodes",
                "3",
                "--event-store",
                "--allow-erasure",
                "--expire=jobs/=1h",
            ][..],
            false,
        ),
        (&["--nodes", "3", "--retain-all", "--tls"], true),
    ] {
        let _holder = is_busy.then(|| TcpListener::bind(("127.0.0.1", usual)).expect("the port is reserved"));
        let mut process = demo.start(flags);
        let address = console::address_of_page(&mut process).await;
        assert_eq!(address == format!("127.0.0.1:{usual}"), !is_busy, "{address}");
        let is_ready = |line: &str| line.ends_with("| ready at feature level 3");
        process
            .wait_for_line_after(0, "the demo to be ready", is_ready)
            .await;
        eventually(
            "three members and an executed operation on the page",
            async || {
                let state = console::state(&address).await?;
                let members = state["members"].as_array().into_iter().flatten();
                let executed = members
                    .filter(|member| member["executed"].as_u64() >= Some(1))
                    .count();
                (executed == 3).then_some(()).ok_or_else(|| state.to_string())
            },
        )
        .await;
        process.signal(Signal::INT);
        assert_eq!(process.wait().await.code(), Some(0), "{:?}", process.stderr());
    }
}

#[test_support::test]
async fn the_demo_prints_commands_that_work_and_admits_listed_origins() {
    let curl = test_support::requirements::binary("curl");
    test_support::requirements::binary("jq");
    let demo = DemoFixture::prepare();
    let origin = "http://localhost:3000";
    for more in [&["--cors-origin", origin][..], &["--tls"]] {
        let mut process = demo.start(&[&["--nodes", "1"], more].concat());
        let is_last = |line: &str| line.ends_with(" consumer list");
        process.wait_for_line_after(0, "the commands", is_last).await;
        let output = process.stdout();
        let lines = output.iter().filter_map(|line| line.strip_prefix("demo | "));
        let commands: Vec<&str> = lines.clone().filter(|line| line.starts_with("curl ")).collect();
        let commands = commands.join("\n") + "\n";
        manual::follow(&commands, "hello").await;
        let consumer: Vec<&str> = lines
            .skip_while(|line| !line.contains("try a consumer"))
            .skip(1)
            .collect();
        let tried = process::run(Path::new("/bin/sh"), &["-e", "-c", &consumer.join("\n")], b"").await;
        tried.expect(0, &["was created", r#""data":"hello""#, r#"{"lost":[]}"#]);
        let listed = tried.text();
        let row: Vec<&str> = listed
            .lines()
            .last()
            .expect("a table")
            .split_whitespace()
            .collect();
        assert_eq!(row[..2], ["greeter", "0"], "{listed}");
        if more.contains(&origin) {
            let node = format!("localhost:{}", demo.ports.at(1));
            assert_eq!(
                commands.replace(&node, "localhost:5001"),
                manual::blocks("README.md", "sh")[3]
            );
            let flags = [
                "--fail",
                "-H",
                &format!("Origin: {origin}"),
                &format!("{node}/v1/operations"),
            ];
            process::run(&curl, &flags, b"").await.expect(0, &["hello"]);
        }
        process.signal(Signal::INT);
        assert_eq!(process.wait().await.code(), Some(0), "{:?}", process.stderr());
    }
    let rejected = demo.run(&["--cors-origin", "localhost:3000/"]).await;
    rejected.expect(2, &["--cors-origin"]);
}

#[test_support::test]
async fn heartbeats_can_be_hidden() {
    let demo = DemoFixture::prepare();
    let mut process = demo.start(&[
        "--nodes",
        "3",
        "--operations",
        "2",
        "--interval",
        "1500ms",
        "--no-heartbeats",
    ]);
    assert!(process.wait().await.success());
    let output = process.stdout();
    assert!(
        !output
            .iter()
            .any(|line| line.contains("(Heartbeat)") || line.contains("runs RPC AppendEntries")),
        "{output:#?}"
    );
    assert!(output.iter().any(|line| line.contains("executes op=operation-2")));
}

#[test_support::test]
async fn ctrl_c_stops_all_processes_and_deletes_temporary_data() {
    let demo = DemoFixture::prepare();
    let mut process = demo.start(&["--interval", "100ms"]);
    process
        .wait_for_line_after(0, "the execution of the second operation", |line| {
            line.contains("executes op=operation-2")
        })
        .await;
    let children = children(&process);
    assert_eq!(children.len(), 11, "five nodes, five replicators and the client");
    process.signal(Signal::INT);
    let status = process.wait().await;
    assert_eq!(status.code(), Some(0), "{:?}", process.stderr());
    wait_until_gone(&children).await;
    assert_eq!(demo.leftovers(), 0, "the temporary data are removed");
}

#[test_support::test]
async fn a_given_data_directory_is_kept_and_used_again() {
    let demo = DemoFixture::prepare();
    let directory = demo.temporary.path().join("kept");
    let directory = directory.to_str().expect("UTF-8");
    for last in ["operation-2", "operation-4"] {
        let mut process = demo.start(&[
            "--nodes",
            "3",
            "--data-dir",
            directory,
            "--operations",
            "2",
            "--interval",
            "100ms",
        ]);
        assert!(process.wait().await.success(), "{:?}", process.stderr());
        let output = process.stdout();
        assert!(
            output
                .iter()
                .any(|line| line.contains(&format!("executes op={last} "))),
            "no {last}: {output:#?}"
        );
    }
}

#[test_support::test]
async fn a_port_in_use_stops_the_demo() {
    let demo = DemoFixture::prepare();
    for distance in [0, 1_000, 3_000, 4_000] {
        let port = demo.ports.at(3) + distance;
        let _holder = TcpListener::bind(("127.0.0.1", port)).expect("the port is reserved");
        demo.run(&["--operations", "1"])
            .await
            .expect(1, &[&port.to_string()]);
    }
}

/// The demo reports the end of a process, continues without it, and starts it again with its data.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_killed_process_is_started_again() {
    let demo = DemoFixture::prepare();
    let mut process = demo.start(&["--nodes", "3", "--interval", "100ms"]);
    process
        .wait_for_line_after(0, "the execution of the first operation", |line| {
            line.contains("executes op=operation-1 ")
        })
        .await;
    let before = children(&process);
    assert_eq!(before.len(), 7, "three nodes, three replicators and the client");
    let mark = process.mark();
    let commands: Vec<(u32, String)> = before.iter().map(|&child| (child, command_line(child))).collect();
    for name in ["--name q4node1 ", "--replicator-name q4node1 ", " client "] {
        let child = commands.iter().find(|(_, command)| command.contains(name));
        let (child, _) = child.unwrap_or_else(|| panic!("no process has {name:?} in its command line"));
        let child = Pid::from_raw(child.cast_signed()).expect("not 0");
        rustix::process::kill_process(child, Signal::KILL).expect("it runs");
    }
    for name in ["q4node1", "node1", "client"] {
        let reported = format!("demo | {name} ended: killed by signal 9; starting it again in 5 s");
        process
            .wait_for_line_after(mark, &reported, |line| line == reported)
            .await;
    }
    // The client submits, and the replicator executes, only after both and the node have started again.
    let mark = process.mark();
    process
        .wait_for_line_after(mark, "an execution on the replicator that was killed", |line| {
            line.starts_with("q4node1 | Node 1 executes op=operation-")
        })
        .await;
    let after = children(&process);
    assert_eq!(after.len(), 7, "every process runs again");
    process.signal(Signal::INT);
    let status = process.wait().await;
    assert_eq!(status.code(), Some(0), "{:?}", process.stderr());
    wait_until_gone(&after).await;
    assert_eq!(demo.leftovers(), 0, "the temporary data are removed");
}

fn command_line(process: u32) -> String {
    let arguments = fs::read(format!("/proc/{process}/cmdline")).expect("it runs");
    String::from_utf8_lossy(&arguments).replace('\0', " ")
}

#[test_support::test]
async fn a_process_that_keeps_failing_ends_the_demo() {
    let demo = DemoFixture::prepare();
    let directory = demo.temporary.path().join("kept");
    fs::create_dir(&directory).expect("a new directory");
    fs::write(directory.join("node2"), "not a directory").expect("a new file");
    let directory = directory.to_str().expect("UTF-8");
    let finished = demo.run(&["--nodes", "3", "--data-dir", directory]).await;
    finished.expect(
        1,
        &["node2 (raft-node) ended unexpectedly: exit code 1", directory],
    );
    let text = finished.text();
    let restarts = text.matches("node2 ended: exit code 1; starting it again in 1 s");
    assert_eq!(restarts.count(), 2, "{text}");
    assert!(text.contains("node2 ended: exit code 1; stopping"), "{text}");
}
