//! The tests of the Python SDK, which are written in Python, and the demo with a state machine.

use std::path::Path;

use processes::binaries;
use processes::ports::ReservedPorts;
use processes::process::{self, TestProcess};
use processes::python::PythonInterpreter;
use processes::released::ReleasedBinaries;

fn demo(ports: &ReservedPorts, flags: &[&str], command: &[String]) -> TestProcess {
    let port = ports.at(1).to_string();
    let mut arguments = vec!["demo", "--nodes", "3", "--base-port", &port, "--state-machine"];
    arguments.extend(flags.iter().chain(&["--"]));
    arguments.extend(command.iter().map(String::as_str));
    TestProcess::spawn("demo", binaries::path("raftctl"), &arguments)
}

#[test_support::test]
async fn the_python_tests_without_a_cluster_pass() {
    let python = PythonInterpreter::find();
    let directory = binaries::workspace()
        .join("sdk/python/tests")
        .display()
        .to_string();
    let mut command = python.launcher();
    command.extend(["-m", "unittest", "discover", "-s", &directory].map(str::to_owned));
    processes::python::expect_tests_to_pass(&command).await;
}

async fn expect_tests_with_raftctl_to_pass(script: &str) {
    let mut command = PythonInterpreter::find().command(script);
    command.push(binaries::path("raftctl").display().to_string());
    processes::python::expect_tests_to_pass(&command).await;
}

#[test_support::test]
async fn the_python_tests_with_raftctl_dev_pass() {
    expect_tests_with_raftctl_to_pass("sdk/python/tests/with_dev_server.py").await;
}

#[test_support::test]
async fn the_recorder_for_eventsourcing_passes_the_tests_of_that_library() {
    expect_tests_with_raftctl_to_pass("sdk/python/tests/with_eventsourcing.py").await;
}

#[test_support::test]
async fn the_python_tests_with_a_cluster_pass() {
    let python = PythonInterpreter::find();
    let ports = ReservedPorts::claim_with(&[1_000, 3_000, 4_000]);
    let mut demo = demo(
        &ports,
        &["--no-heartbeats"],
        &python.command("sdk/examples/seats/python/seats.py"),
    );
    demo.wait_for_line("demo | ready at feature level 3").await;
    let addresses = [1, 2, 3]
        .map(|node| format!("127.0.0.1:{}", ports.at(node)))
        .join(",");
    let mut command = python.command("sdk/python/tests/with_cluster.py");
    command.push(addresses.clone());
    processes::python::expect_tests_to_pass(&command).await;
    let verified = process::run(
        binaries::path("raftctl"),
        &["--endpoints", &addresses, "verify"],
        b"",
    )
    .await;
    verified.expect(0, &[]);
    let from_client = demo
        .stdout()
        .into_iter()
        .find(|line| line.starts_with("client | "));
    assert_eq!(from_client, None, "the test client runs only on request");
    demo.signal(rustix::process::Signal::INT);
    assert!(demo.wait().await.success(), "{:?}", demo.stderr());
}

/// Starts a cluster of one member, whose client port is `ports.at(1)`.
async fn one_member(raftctl: &Path, ports: &ReservedPorts) -> TestProcess {
    let port = ports.at(1).to_string();
    let mut arguments = vec!["demo", "--nodes", "1", "--base-port", &port];
    arguments.extend(["--no-heartbeats", "--interval", "1h"]);
    let mut demo = TestProcess::spawn("demo", raftctl, &arguments);
    demo.wait_for_line("demo | ready at feature level 3").await;
    demo
}

async fn run_tests(python: &PythonInterpreter, script: &str, ports: &ReservedPorts, arguments: &[&str]) {
    let mut command = python.command(&format!("sdk/python/tests/{script}"));
    command.push(format!("127.0.0.1:{}", ports.at(1)));
    command.extend(arguments.iter().copied().map(str::to_owned));
    processes::python::expect_tests_to_pass(&command).await;
}

#[test_support::test]
async fn the_python_clients_work_in_forks_loops_and_frameworks() {
    let python = PythonInterpreter::find();
    let ports = ReservedPorts::claim_with(&[1_000, 3_000, 4_000]);
    let _demo = one_member(binaries::path("raftctl"), &ports).await;
    let metrics = format!("http://127.0.0.1:{}/metrics", ports.at(1) + 3_000);
    for class in ["ScriptTests", "FrameworkTests"] {
        run_tests(&python, "with_settings.py", &ports, &[&metrics, class]).await;
    }
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn the_python_clients_work_on_slow_networks() {
    let python = PythonInterpreter::find();
    let ports = ReservedPorts::claim_with(&[1_000, 3_000, 4_000]);
    let _demo = one_member(binaries::path("raftctl"), &ports).await;
    run_tests(&python, "with_slow_network.py", &ports, &[]).await;
}

#[test_support::test]
async fn a_python_watch_resumes_exactly_after_each_operation() {
    resumes_exactly(binaries::path("raftctl")).await;
}

#[test_support::test]
async fn a_python_watch_resumes_exactly_with_the_last_release() {
    let released = ReleasedBinaries::unpack();
    resumes_exactly(&released.path("raftctl")).await;
}

async fn resumes_exactly(raftctl: &Path) {
    let python = PythonInterpreter::find();
    let ports = ReservedPorts::claim_with(&[1_000, 3_000, 4_000]);
    let _demo = one_member(raftctl, &ports).await;
    run_tests(&python, "with_tokens.py", &ports, &[]).await;
}

#[test_support::test]
async fn the_demo_ends_when_its_state_machines_have_executed_its_operations() {
    let ports = ReservedPorts::claim_with(&[1_000, 3_000, 4_000]);
    let command = [binaries::path("key-value").display().to_string()];
    let mut demo = demo(&ports, &["--operations", "2", "--interval", "10ms"], &command);
    assert!(demo.wait().await.success(), "{:?}", demo.stderr());
    let last = "demo | 2 operations executed on all replicators; stopping".to_owned();
    assert!(demo.stdout().contains(&last), "{:#?}", demo.stdout());
}
