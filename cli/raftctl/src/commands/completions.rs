//! `completions`: prints a shell completion script.

use std::io::Write as _;

use clap_complete::Shell;

use crate::failure::Failure;

pub(crate) fn print(shell: Shell, mut root: clap::Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "raftctl", &mut script);
    std::io::stdout()
        .write_all(&script)
        .map_err(|error| Failure::output(&error))
}
