//! Runs `kubectl`, `helm` and other commands.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The root directory of the checkout.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs a command in the checkout, and returns its stdout, or all its output if it fails.
pub fn try_run(binary: &str, arguments: &[&str]) -> Result<String, String> {
    let output = in_checkout(binary, arguments).stdin(Stdio::null()).output();
    check_output(binary, arguments, output)
}

/// Like [`try_run`], with `input` on stdin.
pub fn try_run_with(binary: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let spawned = in_checkout(binary, arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let output = spawned.and_then(|mut child| {
        // The input is short enough for the pipe, so this does not block.
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        child.wait_with_output()
    });
    check_output(binary, arguments, output)
}

/// Prepares a command with a time limit, because `kubectl delete` may wait forever for a pod that was created again at
/// the same time.
fn in_checkout(binary: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("timeout");
    command.args(["5m", binary]).args(arguments).current_dir(root());
    command
}

fn check_output(binary: &str, arguments: &[&str], output: std::io::Result<Output>) -> Result<String, String> {
    let output = output.map_err(|error| format!("cannot run {binary}: {error}"))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(said);
    }
    let error_output = String::from_utf8_lossy(&output.stderr);
    Err(format!(
        "`{binary} {}` failed: {}\n{error_output}{said}",
        arguments.join(" "),
        output.status
    ))
}

/// Runs a command in the checkout, and returns its stdout.
///
/// # Panics
/// When it fails, with all its output.
pub fn run(binary: &str, arguments: &[&str]) -> String {
    try_run(binary, arguments).unwrap_or_else(|why| panic!("{why}"))
}
