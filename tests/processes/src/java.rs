//! Builds the Java SDK and the programs that test its jar. A test that needs them is skipped without a JDK and Maven.
//!
//! The first build downloads Maven's plugins, so such tests have `#[ignore = "needs Maven"]`.

use std::process::Command;
use std::sync::Once;

use test_support::requirements;

use crate::binaries::workspace;

/// The command that runs a task of `sdk/java/tests/run`, such as `driver`. The first call builds the jar.
pub fn command(task: &str) -> Command {
    static BUILT: Once = Once::new();
    requirements::binary("javac");
    requirements::binary("mvn");
    let script = workspace().join("sdk/java/tests/run");
    BUILT.call_once(|| expect_success(Command::new(&script).arg("build")));
    let mut command = Command::new(script);
    command.arg(task);
    command
}

/// Runs a command, and panics with its output if it fails.
pub fn expect_success(command: &mut Command) {
    let output = command.output().expect("the command starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}:\n{text}{errors}");
}
