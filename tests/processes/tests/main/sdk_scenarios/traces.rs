//! Traces pass through the log. Each SDK tests that in its own language, with the real SDK of OpenTelemetry.

use std::path::Path;
use std::process::Command;

use processes::python::PythonInterpreter;
use processes::released::ReleasedBinaries;
use processes::{binaries, go, typescript};

#[test_support::test]
fn go_carries_traces_through_the_log() {
    let mut command = go::command("sdk/go/internal/tracetest");
    pass_with_both_versions(command.args(["test", "-count=1", "-vet=off", "-timeout=5m", "."]));
}

#[test_support::test]
fn python_carries_traces_through_the_log() {
    let words = PythonInterpreter::find().command("sdk/python/tests/with_traces.py");
    pass_with_both_versions(Command::new("/usr/bin/env").args(words));
}

#[test_support::test]
fn typescript_carries_traces_through_the_log() {
    pass_with_both_versions(&mut typescript::command("traces"));
}

pub(super) fn pass_with_both_versions(command: &mut Command) {
    pass(command, binaries::path("raftctl"));
    let released = ReleasedBinaries::unpack();
    pass(
        command.env("RAFT_TEST_LAST_RELEASE", "yes"),
        &released.path("raftctl"),
    );
}

pub(super) fn pass(command: &mut Command, raftctl: &Path) {
    let output = command.env("RAFTCTL", raftctl).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}:\n{text}{errors}");
}
