//! The tests of the Python SDK, which are written in Python, and the demo with a state machine.

use processes::binaries;
use processes::ports::Ports;
use processes::process::{self, Process};
use processes::python::Python;

fn demo(ports: &Ports, flags: &[&str], command: &[String]) -> Process {
    let port = ports.at(1).to_string();
    let mut arguments = vec!["demo", "--nodes", "3", "--base-port", &port, "--state-machine"];
    arguments.extend(flags.iter().chain(&["--"]));
    arguments.extend(command.iter().map(String::as_str));
    Process::spawn("demo", binaries::path("raftctl"), &arguments)
}

#[test_support::test]
async fn the_python_tests_without_a_cluster_pass() {
    let python = Python::find();
    let directory = binaries::workspace()
        .join("sdk/python/tests")
        .display()
        .to_string();
    let mut command = python.launcher();
    command.extend(["-m", "unittest", "discover", "-s", &directory].map(str::to_owned));
    processes::python::expect_tests_to_pass(&command).await;
}

#[test_support::test]
async fn the_python_tests_with_a_cluster_pass() {
    let python = Python::find();
    let ports = Ports::claim_with(&[1_000, 3_000, 4_000]);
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

#[test_support::test]
async fn the_demo_ends_when_its_state_machines_have_executed_its_operations() {
    let ports = Ports::claim_with(&[1_000, 3_000, 4_000]);
    let command = [binaries::path("key-value").display().to_string()];
    let mut demo = demo(&ports, &["--operations", "2", "--interval", "10ms"], &command);
    assert!(demo.wait().await.success(), "{:?}", demo.stderr());
    let last = "demo | 2 operations executed on all replicators; stopping".to_owned();
    assert!(demo.stdout().contains(&last), "{:#?}", demo.stdout());
}
