//! Requirements of tests, besides Rust and a C compiler. A test without them is skipped, which needs [`harness`](crate::harness).

use std::path::{Path, PathBuf};

use crate::harness::TestSkipReason;

/// With any value, a skipped test fails. It is for hosts that have everything that tests need.
const REQUIRE_ALL: &str = "RAFT_TEST_REQUIRE_ALL";

/// Ends the test, which is reported as ignored for this reason.
///
/// # Panics
/// When `RAFT_TEST_REQUIRE_ALL` is set.
pub fn skip(why: &str) -> ! {
    assert!(
        std::env::var_os(REQUIRE_ALL).is_none(),
        "the test would be skipped, and {REQUIRE_ALL} is set: {why}"
    );
    unsupported(why)
}

/// Like [`skip`], even with `RAFT_TEST_REQUIRE_ALL`: for a reason that no installation can remove, such as a feature of the kernel.
pub fn unsupported(why: &str) -> ! {
    std::panic::resume_unwind(Box::new(TestSkipReason(why.to_owned())))
}

/// Returns the path of a binary on PATH, or skips the test.
pub fn binary(name: &str) -> PathBuf {
    find_on_path(name).unwrap_or_else(|| skip(&format!("{name} is not on PATH")))
}

/// Returns the path of a binary on PATH or in the directory of `go install`, or skips the test.
pub fn go_binary(name: &str) -> PathBuf {
    let installed = std::env::home_dir().map(|home| home.join("go/bin").join(name));
    let found = find_on_path(name).or(installed.filter(|path| path.is_file()));
    found.unwrap_or_else(|| skip(&format!("{name} is not on PATH: see docs/internals/testing.md")))
}

/// Returns a path among the tools that `.ci/run tools` installs, such as `http_libraries/node_modules`, or skips the test.
pub fn installed(path: &str) -> PathBuf {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools");
    let found = tools.canonicalize().map(|tools| tools.join(path));
    let found = found.ok().filter(|found| found.exists());
    found.unwrap_or_else(|| skip(&format!("target/tools/{path} is missing: run .ci/run tools")))
}

/// Skips the test unless this process is root. `purpose` completes "root is needed to".
pub fn root(purpose: &str) {
    if !is_root() {
        skip(&format!("root is needed to {purpose}"));
    }
}

/// Returns the path of a binary on PATH.
pub fn find_on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|candidate| candidate.is_file())
}

/// Returns the directory with PostgreSQL's `initdb` and `postgres`, which Debian does not put on PATH.
pub fn find_postgres() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let directories = versions.map(|version| version.path().join("bin"));
    directories
        .filter(|directory| directory.join("initdb").is_file())
        .max()
}

/// Whether this process has the permissions of root, for example to mount file systems and run containers.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The path of libfaketime, which fakes the wall clock of a process that preloads it. Skips the test without it.
pub fn faketime() -> String {
    let library = format!(
        "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
        std::env::consts::ARCH
    );
    if !Path::new(&library).exists() {
        skip("it needs the package faketime");
    }
    library
}
