//! The tests of the Go SDK, which are written in Go, and its generated code.

use std::process::Command;

use processes::{binaries, go};
use test_support::requirements;

/// Returns the standard output.
fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    // The lines about tests that pass would bury those about the failure.
    let is_routine = |line: &&str| line.starts_with("=== ") || line.trim_start().starts_with("--- PASS");
    let unusual = text.lines().filter(|line| !is_routine(line));
    let unusual = unusual.collect::<Vec<_>>().join("\n");
    assert!(
        output.status.success(),
        "{command:?} failed:\n{unusual}\n{errors}"
    );
    text
}

#[test_support::test]
fn go_tests_pass() {
    let mut command = go::command("sdk/go");
    // Go's cache does not know that results depend on the binaries. Lint runs go vet.
    command.args(["test", "-v", "-count=1", "-vet=off", "-timeout=5m", "./..."]);
    let output = succeed(command.env("RAFT_TEST_PROGRAMS", go::programs()));
    assert!(
        output.contains("--- PASS") && !output.contains("--- SKIP"),
        "{output}"
    );
}

#[test_support::test]
fn generated_go_code_is_current() {
    requirements::binary("go");
    requirements::binary("protoc");
    let mut command = Command::new(binaries::workspace().join("sdk/go/generate"));
    succeed(command.arg("--check").env("CGO_ENABLED", "0"));
}
