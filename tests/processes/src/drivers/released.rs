//! Builds the drivers of a released version from git.

use std::path::Path;
use std::process::Command;

use test_support::requirements;

use super::BuiltSdkTestDriver;
use crate::binaries::workspace;
use crate::python::PythonInterpreter;
use crate::released::ReleasedVersion;

impl BuiltSdkTestDriver {
    /// The drivers for Go, Python and TypeScript of a release, which need `directory` while they run. Skips the test without that commit.
    pub fn of_release(version: ReleasedVersion, directory: &Path) -> Vec<Self> {
        let archive = directory.join("sdk.tar");
        let mut git = Command::new(requirements::binary("git"));
        git.current_dir(workspace())
            .args(["archive", "--output"])
            .arg(&archive);
        if !git
            .args([version.commit(), "sdk"])
            .status()
            .is_ok_and(|it| it.success())
        {
            requirements::skip("the checkout lacks the released commits: run git fetch --unshallow");
        }
        run(Command::new("tar").arg("-xf").arg(archive).current_dir(directory));
        let sdks = directory.join("sdk");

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
}

fn run(command: &mut Command) {
    assert!(
        command.status().is_ok_and(|it| it.success()),
        "{command:?} failed"
    );
}
