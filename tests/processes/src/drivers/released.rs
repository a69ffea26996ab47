//! Builds the drivers of the last release from git.

use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::requirements;

use super::BuiltSdkTestDriver;
use crate::binaries::workspace;
use crate::python::PythonInterpreter;
use crate::released::LAST_RELEASE;

impl BuiltSdkTestDriver {
    /// The drivers for Go, Python and TypeScript of the last release, which need `directory` while they run.
    pub fn of_last_release(directory: &Path) -> Vec<Self> {
        let sdks = extract_sdks(directory);

        let go = directory.join("go-driver");
        run(crate::go::command("sdk/go")
            .current_dir(sdks.join("go"))
            .args(["build", "-o"])
            .arg(&go)
            .arg("./internal/driver"));

        let mut python = Command::new(PythonInterpreter::find().interpreter());
        python
            .arg(sdks.join("python/tests/driver.py"))
            .env("PYTHONPATH", sdks.join("python/src"));

        // The command of this checkout skips the test if its tools are missing.
        let mut node = Command::new(crate::typescript::command("driver").get_program());
        let package = sdks.join("typescript");
        let tools = workspace().join("sdk/typescript/node_modules");
        std::os::unix::fs::symlink(&tools, package.join("node_modules")).expect("git has no node_modules");
        run(Command::new(node.get_program())
            .arg(tools.join("typescript/bin/tsc"))
            .arg("--noCheck")
            .current_dir(&package));
        node.arg(package.join("build/test/driver.js"));

        [Command::new(go), python, node].map(Self::process).into()
    }

    /// The driver for Java of the last release, which needs `directory` while it runs.
    pub fn java_of_last_release(directory: &Path) -> Self {
        requirements::binary("javac");
        requirements::binary("mvn");
        let script = extract_sdks(directory).join("java/tests/run");
        crate::java::expect_success(Command::new(&script).arg("build"));
        let mut command = Command::new(script);
        command.arg("driver");
        Self::process(command)
    }
}

/// Returns the directory `sdk` of the last release. Skips the test without that commit.
///
/// The packages in `tests/released` would not do: they have no drivers, and no SDK for Go or Java.
fn extract_sdks(directory: &Path) -> PathBuf {
    let archive = directory.join("sdk.tar");
    let mut git = Command::new(requirements::binary("git"));
    git.current_dir(workspace())
        .args(["archive", "--output"])
        .arg(&archive)
        .args([LAST_RELEASE, "sdk"]);
    if !git.status().is_ok_and(|it| it.success()) {
        requirements::skip("the checkout lacks the released commit: run git fetch --unshallow");
    }
    run(Command::new("tar").arg("-xf").arg(archive).current_dir(directory));
    directory.join("sdk")
}

fn run(command: &mut Command) {
    assert!(
        command.status().is_ok_and(|it| it.success()),
        "{command:?} failed"
    );
}
