//! Runs programs that end by themselves, such as compilers and load generators.

use std::process::Command;

use anyhow::{Context as _, Result, bail};

/// Returns the standard output. The error has the last line that the program has printed.
pub(crate) async fn run(command: Command) -> Result<Vec<u8>> {
    let name = command.get_program().display().to_string();
    let mut command = tokio::process::Command::from(command);
    let output = command.kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("cannot run {name}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    bail!("{name} failed: {}", printed.lines().last().unwrap_or_default())
}
