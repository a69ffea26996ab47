//! Finds the commit: in `RAFTLOG_COMMIT`, for builds without `.git`, or else by git.

use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "RAFTLOG_COMMIT";
const WORKSPACE: &str = "../..";

/// The version shows this many digits of the commit.
const SHOWN_DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out).unwrap_or_default();
    assert!(
        commit.bytes().all(|byte| byte.is_ascii_hexdigit()),
        "{VARIABLE} is no commit: give the output of git rev-parse HEAD"
    );
    let short = commit.get(..SHOWN_DIGITS).unwrap_or(&commit);
    println!(
        "cargo::rustc-env=COMMIT={}",
        if short.is_empty() { "unknown" } else { short }
    );
}

fn checked_out() -> Option<String> {
    // Git would otherwise find a repository that only contains a copy of this source.
    if !Path::new(WORKSPACE).join(".git").exists() {
        return None;
    }
    // A checkout changes HEAD, and a commit its log or its branch. Cargo would build every time for a path that does not exist.
    let branch = git(&["symbolic-ref", "HEAD"]);
    for name in ["HEAD", "logs/HEAD", "reftable"]
        .into_iter()
        .chain(branch.as_deref())
    {
        let path = git(&["rev-parse", "--path-format=absolute", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        .current_dir(WORKSPACE)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
