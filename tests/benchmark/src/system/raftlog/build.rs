//! Builds the binaries with cargo.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use test_support::cargo;

/// The binaries that a cluster needs.
pub(super) const SERVERS: [&str; 2] = ["raft-node", "raft-replicator"];

/// Builds binaries with the profile `dist`, and returns their directory. They must include raft-node.
pub(crate) fn programs(programs: &[&str]) -> Result<PathBuf, String> {
    let output = cargo::command()
        .args([
            "build",
            "--profile=dist",
            "--message-format=json-render-diagnostics",
        ])
        // Without packages, which would have different features, and be compiled again.
        .args(programs.iter().flat_map(|program| ["--bin", program]))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| {
            format!("cannot run cargo: {error}; give a directory with raft-node with --programs")
        })?;
    if !output.status.success() {
        return Err(format!("cargo cannot build raft-node ({})", output.status));
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    messages
        .lines()
        .find_map(directory_of_node)
        .ok_or_else(|| "cargo built no raft-node; give a directory with it with --programs".to_owned())
}

/// Returns the directory of raft-node if the message from cargo contains its path.
fn directory_of_node(message: &str) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let path = Path::new(message.get("executable")?.as_str()?);
    (path.file_name()? == "raft-node").then(|| path.parent().map(Path::to_owned))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_that_of_raft_node() {
        for (message, expected) in [
            (
                r#"{"reason":"compiler-artifact","executable":"/t/release/raft-node"}"#,
                Some("/t/release"),
            ),
            (
                r#"{"reason":"compiler-artifact","executable":"/t/release/raft-replicator"}"#,
                None,
            ),
            (r#"{"reason":"compiler-artifact","executable":null}"#, None),
            (r#"{"reason":"build-finished","success":true}"#, None),
            ("not json", None),
        ] {
            assert_eq!(
                directory_of_node(message).as_deref(),
                expected.map(Path::new),
                "{message}"
            );
        }
    }
}
