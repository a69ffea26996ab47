//! `completions`: prints a shell completion script.

use std::io::Write as _;

use clap_complete::Shell;

use crate::terminal::failure::CliError;

pub(crate) fn print(shell: Shell, mut root: clap::Command) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "raftctl", &mut script);
    std::io::stdout()
        .write_all(&script)
        .map_err(|error| CliError::output(&error))
}
