//! Builds the binaries under test once per test run, with the cargo that runs the tests. `RAFT_TEST_PROGRAMS` points to a
//! directory with binaries to use instead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;

use test_support::cargo;

/// Returns the path of a binary, such as `raft-node`, `raft-replicator` or `raftctl`.
///
/// # Panics
/// When the build fails or makes no such binary.
pub fn path(name: &str) -> &'static Path {
    static BUILT: OnceLock<BTreeMap<String, PathBuf>> = OnceLock::new();
    let built = BUILT.get_or_init(|| {
        std::env::var_os("RAFT_TEST_PROGRAMS")
            .map_or_else(build, |directory| in_directory(directory.as_ref()))
    });
    built
        .get(name)
        .unwrap_or_else(|| panic!("the workspace builds no binary {name}: it builds {built:?}"))
}

fn in_directory(directory: &Path) -> BTreeMap<String, PathBuf> {
    let entries = workspace()
        .join(directory)
        .read_dir()
        .expect("RAFT_TEST_PROGRAMS points to a directory");
    entries
        .flatten()
        .map(|entry| (entry.file_name().display().to_string(), entry.path()))
        .collect()
}

fn build() -> BTreeMap<String, PathBuf> {
    let output = cargo::command()
        .args([
            "build",
            "--workspace",
            "--bins",
            "--message-format=json-render-diagnostics",
        ])
        .args(["--profile", &cargo::profile()])
        .current_dir(workspace())
        .stderr(Stdio::inherit())
        .output()
        .expect("cannot run cargo");
    assert!(
        output.status.success(),
        "cargo build --workspace --bins failed, see above: {}",
        output.status
    );
    let messages = String::from_utf8(output.stdout).expect("cargo writes UTF-8");
    messages.lines().filter_map(executable).collect()
}

fn executable(message: &str) -> Option<(String, PathBuf)> {
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let is_program =
        message.get("target")?.get("kind")?.get(0)? == "bin" && message.get("profile")?.get("test")? == false;
    let path = PathBuf::from(message.get("executable").filter(|_| is_program)?.as_str()?);
    let name = path.file_name()?.to_str()?.to_owned();
    Some((name, path))
}

/// The root of the workspace.
pub fn workspace() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize()
        .expect("the workspace is where it was compiled")
}
