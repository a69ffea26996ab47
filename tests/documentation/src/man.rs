//! Manual pages of all binaries, in roff.

use std::fs;
use std::path::Path;

/// Writes `PROGRAM.1` for every binary and `raftctl-COMMAND.1` for its commands.
///
/// # Errors
/// When the directory cannot be written.
pub fn write(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory)
        .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
    for command in [
        raftctl::command(),
        raftlog_server::command(),
        raftlog_replicator::command(),
        raft_operator::command(),
    ] {
        clap_mangen::generate_to(command, directory)
            .map_err(|error| format!("cannot write manual pages to {}: {error}", directory.display()))?;
    }
    Ok(())
}
