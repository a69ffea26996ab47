//! Compiles the TypeScript SDK with its tests. A test that needs them is skipped without Node.js and the SDK's tools.

use std::process::Command;
use std::sync::Once;

use test_support::requirements;

use crate::binaries::workspace;

/// The command that runs a file of `sdk/typescript/test`, such as `driver`.
pub fn command(name: &str) -> Command {
    static COMPILED: Once = Once::new();
    let node = requirements::binary("node");
    let package = workspace().join("sdk/typescript");
    let compiler = package.join("node_modules/typescript/bin/tsc");
    if !compiler.exists() {
        requirements::skip("the TypeScript SDK lacks its tools: run npm ci in sdk/typescript");
    }
    COMPILED.call_once(|| {
        // Lint checks the types.
        let mut command = Command::new(&node);
        let status = command
            .arg(compiler)
            .arg("--noCheck")
            .current_dir(&package)
            .status();
        assert!(status.expect("node runs").success(), "{command:?} failed");
    });
    let mut command = Command::new(node);
    command.arg(package.join(format!("build/test/{name}.js")));
    command
}
