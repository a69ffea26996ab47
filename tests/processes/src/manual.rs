//! The examples in the manual, so that tests run what users paste.

use crate::binaries;
use crate::process::TestProcess;
use serde_json::Value;
use std::path::Path;

/// The blocks of code in a language on a page, given its path in the workspace.
///
/// # Panics
/// When the page cannot be read.
pub fn blocks(page: &str, language: &str) -> Vec<String> {
    let text = std::fs::read_to_string(binaries::workspace().join(page));
    let text = text.unwrap_or_else(|error| panic!("{page}: {error}"));
    let fence = format!("```{language}\n");
    let blocks = text.split(&fence).skip(1);
    blocks
        .map(|rest| rest.split("```").next().unwrap_or_default().to_owned())
        .collect()
}

/// Runs shell commands whose last one follows the log, until it has printed an operation with these data.
///
/// # Panics
/// When a command fails, or the operation does not come.
pub async fn follow(commands: &str, data: &str) {
    let mut shell = TestProcess::spawn("terminal", Path::new("/bin/sh"), &["-e", "-c", commands]);
    let is_it = |line: &str| serde_json::from_str(line).is_ok_and(|line: Value| line["data"] == data);
    shell.wait_for_line_after(0, data, is_it).await;
    assert!(shell.is_running(), "the last command does not follow: {commands}");
}
