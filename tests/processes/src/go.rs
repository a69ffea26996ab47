//! Builds Go packages of the checkout. A test that needs them is skipped without Go.
//!
//! The first build may download modules, so call these functions before entering a network namespace.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use test_support::requirements;

use crate::binaries::{self, workspace};

/// The command `go` in a module of the checkout, such as `sdk/go`.
pub fn command(module: &str) -> Command {
    let mut command = Command::new(requirements::binary("go"));
    // As in the guide, so that all tests share one compilation of gRPC.
    command
        .current_dir(workspace().join(module))
        .env("CGO_ENABLED", "0");
    command
}

/// Builds a package of a module, such as `./internal/driver` of `sdk/go`.
pub fn build(module: &str, package: &str, binary: &Path) -> Result<(), String> {
    let mut command = command(module);
    let built = command.arg("build").arg("-o").arg(binary).arg(package).output();
    let built = built.map_err(|error| format!("cannot run go: {error}"))?;
    if built.status.success() {
        return Ok(());
    }
    Err(format!(
        "cannot build {package} in {module}: {}",
        String::from_utf8_lossy(&built.stderr).trim()
    ))
}

/// The driver of the Go SDK.
pub fn driver() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| next_to_the_test("go-driver", "sdk/go", "./internal/driver"))
}

/// The seat reservation example, which serves at `STATE_MACHINE_LISTEN`.
pub fn seats() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| next_to_the_test("go-seats", "sdk/examples/seats/go", "."))
}

/// The directory for `RAFT_TEST_PROGRAMS`, in which Go's tests find the servers.
pub fn programs() -> &'static Path {
    binaries::path("raft-node")
        .parent()
        .expect("a binary is in a directory")
}

fn next_to_the_test(name: &str, module: &str, package: &str) -> PathBuf {
    let binary = std::env::current_exe()
        .expect("the test's own path")
        .with_file_name(name);
    build(module, package, &binary).unwrap_or_else(|why| panic!("{why}"));
    binary
}
