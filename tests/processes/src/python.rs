//! Runs Python with the SDK of this checkout.

use crate::binaries;
use std::path::PathBuf;
use test_support::requirements;

/// A Python interpreter that can import the SDK.
#[derive(Debug, Clone)]
pub struct PythonInterpreter {
    interpreter: PathBuf,
}

impl PythonInterpreter {
    /// The interpreter with `sdk/python/requirements-test.txt`. Skips the test without it. `RAFT_TEST_PYTHON` selects another.
    pub fn find() -> Self {
        let interpreter = std::env::var_os("RAFT_TEST_PYTHON").map_or_else(
            || requirements::installed("python_tests/python/bin/python"),
            PathBuf::from,
        );
        Self { interpreter }
    }

    /// The interpreter itself, which does not find the SDK of the checkout.
    pub fn interpreter(&self) -> String {
        self.interpreter.display().to_string()
    }

    /// The command that runs a script.
    pub fn launcher(&self) -> Vec<String> {
        let sdk = binaries::workspace().join("sdk/python/src");
        vec![
            "env".to_owned(),
            format!("PYTHONPATH={}", sdk.display()),
            // Compiled files are kept, but not next to the sources.
            "PYTHONDONTWRITEBYTECODE=".to_owned(),
            format!(
                "PYTHONPYCACHEPREFIX={}",
                binaries::workspace().join("target/python").display()
            ),
            self.interpreter(),
        ]
    }

    /// The command that runs a script of the checkout, such as `sdk/python/tests/driver.py`.
    pub fn command(&self, script: &str) -> Vec<String> {
        let mut words = self.launcher();
        words.push(binaries::workspace().join(script).display().to_string());
        words
    }
}

/// Runs a command of `unittest`.
///
/// # Panics
/// When a test fails, or none runs.
pub async fn expect_tests_to_pass(command: &[String]) {
    let finished = crate::process::run_tool("/usr/bin/env".as_ref(), command).await;
    let output = finished.stderr.join("\n");
    assert_eq!(finished.code, 0, "{output}");
    let has_run = |line: &String| line.starts_with("Ran ") && !line.starts_with("Ran 0 ");
    assert!(finished.stderr.iter().any(has_run), "{output}");
}
