//! Runs Python with the SDK of this checkout.

use crate::binaries;
use std::path::PathBuf;
use std::process::Command;
use test_support::requirements;

/// A Python interpreter that can import the SDK.
#[derive(Debug, Clone)]
pub struct PythonInterpreter {
    interpreter: PathBuf,
}

/// A version of grpcio.
#[derive(Debug, Clone, Copy)]
pub enum GrpcioVersion {
    /// The version in Debian.
    Oldest,
    /// The version in `sdk/python/requirements-newest.txt`.
    Newest,
}

impl PythonInterpreter {
    /// The interpreter with this version, and with `sdk/python/requirements-settings.txt`. Skips the test without it.
    pub fn with(grpcio: GrpcioVersion) -> Self {
        let name = match grpcio {
            GrpcioVersion::Oldest => "oldest",
            GrpcioVersion::Newest => "newest",
        };
        let interpreter = requirements::installed(&format!("python_settings/{name}/bin/python"));
        Self { interpreter }
    }

    /// Finds an interpreter, or skips the test. `RAFT_TEST_PYTHON` selects one.
    pub fn find() -> Self {
        if let Some(interpreter) = std::env::var_os("RAFT_TEST_PYTHON") {
            let interpreter = interpreter.into();
            return Self { interpreter };
        }
        // The first interpreter on PATH may not be that of the system, for which the packages are installed.
        let candidates = requirements::find_on_path("python3").into_iter();
        let check =
            "import sys, grpc.aio, google.protobuf.internal.builder; assert sys.version_info >= (3, 10)";
        candidates
            .chain(["/usr/bin/python3".into()])
            .map(|interpreter| Self { interpreter })
            .find(|python| python.succeeds(check))
            .unwrap_or_else(|| {
                requirements::skip(
                    "no python3 has grpcio and protobuf: install python3-grpcio, or sdk/python",
                )
            })
    }

    /// Whether this code runs without an error.
    pub fn succeeds(&self, code: &str) -> bool {
        let output = Command::new(&self.interpreter).args(["-c", code]).output();
        output.is_ok_and(|output| output.status.success())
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
