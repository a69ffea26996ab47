//! Wrong flags, unusable files and invalid messages: an error in one line, the right exit code, and no panic.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};

use raftlog_model::entry_operations::{EntryContent, EntryOperations};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;

use crate::mock_node::{MockNode, MockNodeLog, NODE_1, feed_of};
use crate::program::{TestReplicatorProcess, command, executed, output};

fn rejected(what: &str, output: &Output, code: i32, expected: &str) {
    let errors = String::from_utf8(output.stderr.clone()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{what}: {errors}");
    assert_eq!(errors.lines().count(), 1, "{what}: {errors}");
    assert!(
        errors.starts_with("raft-replicator: ") && errors.contains(expected),
        "{what}: {errors}"
    );
}

#[test_support::test]
fn wrong_usage_prints_one_line_and_exits_with_2() {
    for (args, expected) in [
        (&["--frobnicate"][..], "--frobnicate"),
        (&["--id", "0"], "--id"),
        (&[], "--id"),
        (&["--id", "1", "--executor", "magic"], "state-machine"),
        (&["--id", "1", "--executor", "http"], "--http-url"),
        (
            &["--id", "1", "--http-url", "ftp://h"],
            "not an http:// or https:// URL",
        ),
        (&["--id", "1", "--executor", "exec"], "after --"),
        (&["--id", "1", "--", "true"], "--executor exec"),
        (&["--id", "1", "--listen", "x"], "--listen"),
        (&["--id", "1", "--replicate-listen", "unix:x"], "unix:///PATH"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-replicator"));
        command.args(args).env_remove("RAFT_ID");
        rejected(&format!("{args:?}"), &output(command), 2, expected);
    }
    let mut help = Command::new(env!("CARGO_BIN_EXE_raft-replicator"));
    help.arg("--help");
    let help = output(help);
    assert_eq!(help.status.code(), Some(0));
    assert!(
        String::from_utf8(help.stdout)
            .unwrap()
            .contains("REPLICATOR_DATA_DIR")
    );
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
fn a_directory_in_use_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let _holder = TestReplicatorProcess::start(directory.path());
    rejected(
        "the directory",
        &output(command(directory.path())),
        1,
        "in use by process",
    );
}

#[test_support::test]
fn ports_and_sockets_in_use_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let other = tempfile::tempdir().unwrap();
    for (flag, address) in [("--listen", program.clients), ("--http-listen", program.http)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-replicator"));
        let taken = address.to_string();
        let (listen, http) = if flag == "--listen" {
            (taken.as_str(), "127.0.0.1:0")
        } else {
            ("127.0.0.1:0", taken.as_str())
        };
        command
            .args([
                "--id",
                "1",
                "--listen",
                listen,
                "--http-listen",
                http,
                "--data-dir",
            ])
            .arg(other.path());
        let expected = format!("cannot listen on {taken} ({flag})");
        rejected(flag, &output(command), 1, &expected);
    }
    let socket = other.path().join("s");
    let _holder = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let mut command = command(&other.path().join("data"));
    command
        .arg("--replicate-listen")
        .arg(format!("unix://{}", socket.display()));
    rejected("a socket", &output(command), 1, "another process listens there");
}

#[test_support::test]
async fn an_unusable_directory_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "x").unwrap();
    rejected("a file", &output(command(&file)), 1, file.to_str().unwrap());

    let used = directory.path().join("used");
    let program = TestReplicatorProcess::start(&used);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    // Each operation is written separately, so that corruption of the first is not a torn end.
    for operation in &MockNodeLog::numbered(3).0 {
        node.feed(std::slice::from_ref(operation)).await;
        node.progress(|progress| progress.durable_executed_index == operation.index)
            .await;
    }
    program.kill();
    let mut other = Command::new(env!("CARGO_BIN_EXE_raft-replicator"));
    other
        .args([
            "--id",
            "2",
            "--listen",
            "127.0.0.1:0",
            "--http-listen",
            "127.0.0.1:0",
            "--data-dir",
        ])
        .arg(&used);
    rejected("another node's", &output(other), 1, "belongs to node 1");

    let log = segment(&used);
    let whole = fs::read(&log).unwrap();
    for (what, at) in [("the segment's head", 12), ("the first batch", 600)] {
        let mut corrupt = whole.clone();
        corrupt[at] ^= 0xff;
        fs::write(&log, corrupt).unwrap();
        rejected(what, &output(command(&used)), 1, used.to_str().unwrap());
    }
    fs::write(&log, &whole).unwrap();
    fs::remove_file(used.join("identity")).unwrap();
    rejected("no identity", &output(command(&used)), 1, used.to_str().unwrap());
}

/// With an empty log, the replicator would execute all operations again.
#[test_support::test]
async fn a_directory_without_its_log_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let used = directory.path().join("used");
    for life in 0..2 {
        let mut program = TestReplicatorProcess::start(&used);
        let (mut node, _) = MockNode::start(program.clients, 0).await;
        if life == 0 {
            node.feed(&MockNodeLog::numbered(3).0).await;
        }
        node.progress(|progress| progress.durable_executed_index == 3)
            .await;
        assert_eq!(program.terminate().code(), Some(0));
    }
    let log = segment(&used);
    let kept = fs::read(&log).unwrap();
    fs::remove_file(&log).unwrap();
    for _ in 0..2 {
        let expected = "move the directory away, and keep it, because it may be the only copy of the history";
        rejected("no log", &output(command(&used)), 1, expected);
    }
    fs::write(&log, kept).unwrap();
    let program = TestReplicatorProcess::start(&used);
    let (_node, position) = MockNode::start(program.clients, 3).await;
    assert_eq!(position.executed.unwrap().index, 3);
}

fn segment(directory: &Path) -> std::path::PathBuf {
    let names = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    names
        .into_iter()
        .find(|path| path.file_name().unwrap().to_string_lossy().starts_with("log-"))
        .unwrap()
}

#[test_support::test]
fn garbage_on_a_port_does_not_affect_the_replicator() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    for address in [program.clients, program.http] {
        for garbage in [
            &b"\0\x01\x02garbage\r\n\r\n"[..],
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff",
            b"",
        ] {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(garbage).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            // The replicator responds, or closes the connection.
            let _ = stream.read_to_end(&mut Vec::new());
        }
    }
    assert_eq!(program.get("/livez"), (200, "ok\n".to_owned()));
}

#[test_support::test]
async fn an_invalid_feed_ends_only_its_stream() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let entry = |index: u64, data: Vec<u8>| EntryOperations {
        term: Term(1),
        last: OperationIndex(index),
        running_hash: running_hash(0, OperationIndex(index), Term(1), &data),
        content: EntryContent::Plain(data.into()),
    };
    for (what, entry) in [
        ("an empty operation", entry(1, Vec::new())),
        ("1 MiB and 1", entry(1, vec![0; (1 << 20) + 1])),
        ("a gap", entry(2, vec![1])),
        ("the largest index", entry(u64::MAX, vec![1])),
    ] {
        let (mut node, _) = MockNode::start(program.clients, 0).await;
        let first_index = entry.last.0;
        node.send(feed_of(&[entry], first_index)).await;
        let status = node.ended().await;
        assert_eq!(
            reason_of(&status).as_deref(),
            Some(reason::INVALID_REQUEST),
            "{what}: {status}"
        );
    }
    let mut again = MockNode::open(program.clients, NODE_1).await;
    assert_eq!(again.position().await.commit.unwrap().index, 0);
}

#[test_support::test]
async fn special_bytes_are_escaped_on_one_line() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (node, _) = MockNode::start(program.clients, 0).await;
    let odd: [&[u8]; 4] = [
        b"a\nNode 1 executes op=fake at index=9",
        b"\xff\\\x1b[31m",
        "grün".as_bytes(),
        &[b'x'; 300],
    ];
    let log = MockNodeLog::of(odd.map(<[u8]>::to_vec));
    node.feed(&log.0).await;
    let lines = program
        .lines
        .wait("the executes lines", |lines| executed(lines).len() == 4);
    let shown: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.strip_prefix("Node 1 executes op="))
        .collect();
    let cut = format!("{}…(+44 bytes) at index=4", "x".repeat(256));
    assert_eq!(
        shown,
        [
            "a\\x0aNode 1 executes op=fake at index=9 at index=1",
            "\\xff\\x5c\\x1b[31m at index=2",
            "grün at index=3",
            &cut,
        ]
    );
}

#[test_support::test]
fn a_port_in_use_leaves_the_directory_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap().to_string();
    let rejected_start = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-replicator"));
        command
            .args(["--id", "1", "--listen", &taken, "--data-dir"])
            .arg(directory.path());
        rejected("a port", &output(command), 1, &taken);
    };
    // The lock is taken before the ports, because the previous process may still hold both.
    let files = || -> BTreeMap<_, _> {
        let entries = fs::read_dir(directory.path()).unwrap().map(Result::unwrap);
        let data = entries.filter(|entry| entry.file_name() != "LOCK");
        data.map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap()))
            .collect()
    };
    rejected_start();
    assert_eq!(files().into_keys().next(), None);

    drop(TestReplicatorProcess::start(directory.path()));
    let before = files();
    assert!(!before.is_empty());
    rejected_start();
    assert!(files() == before);
}
