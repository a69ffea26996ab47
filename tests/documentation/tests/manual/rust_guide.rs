//! The guide to a state machine in Rust, typed into one shell.
//!
//! Cargo would compile all dependencies of the new project again. So its `cargo build` links the libraries of this workspace, unless
//! `RAFT_TEST_REAL_BUILD` is set.

use documentation::root;
use regex::Regex;
use test_support::cargo;

use crate::commands::{network, run, script_with_checks};

const PAGE: &str = "docs/guides/rust.md";

#[test_support::test]
fn commands_of_the_rust_guide_pass_and_print_what_it_says() {
    let directory = tempfile::tempdir().unwrap();
    let commands = script_with_checks(PAGE);
    let (setup, rest) = commands.split_once("\ncargo build\n").unwrap();
    // The rest runs in a network without the registry.
    let first = format!(
        "export TMPDIR='{}'\n{setup}\n{}\n",
        directory.path().display(),
        build()
    );
    let state = directory.path().join("state").display().to_string();
    run(
        PAGE,
        &format!("{first}{{ declare -p RAFTLOG PATH; printf 'cd %q\\n' \"$PWD\"; }} > '{state}'"),
    );
    let _network = network();
    run(PAGE, &format!(". '{state}'\n{rest}"));
}

/// The commands that build the project in the current directory.
fn build() -> String {
    if std::env::var_os("RAFT_TEST_REAL_BUILD").is_some() {
        return "cargo build".to_owned();
    }
    let arguments = ["build", "--workspace", "--bins", "--message-format=json"];
    let built = cargo::command()
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(
        built.status.success(),
        "{}",
        String::from_utf8_lossy(&built.stderr)
    );
    let messages = String::from_utf8(built.stdout).unwrap();
    let libraries = |name: &str| {
        let file = Regex::new(&format!(r#""([^"]*/lib{name}-[0-9a-f]+\.rlib)""#)).unwrap();
        file.captures_iter(&messages)
            .map(|found| found[1].to_owned())
            .collect::<Vec<_>>()
    };
    let sdk = libraries("state_machine").pop().unwrap();
    // Each crate has a directory of its own.
    let directories = Regex::new(r#""([^"]*)/lib\w+-[0-9a-f]+\.(?:rlib|so)""#).unwrap();
    let all: String = directories
        .captures_iter(&messages)
        .map(|found| format!("-L 'dependency={}' ", &found[1]))
        .collect();
    // Macros may have a serde of their own.
    let with_serde = |serde| {
        format!(
            "rustc --edition 2024 -D warnings -C strip=debuginfo src/main.rs -o target/debug/locks {all}\
             --extern 'state_machine={sdk}' --extern 'serde={serde}'"
        )
    };
    let attempts: Vec<String> = libraries("serde").into_iter().map(with_serde).collect();
    format!(
        "cargo metadata --no-deps --format-version 1 > /dev/null\nmkdir -p target/debug\n{}",
        attempts.join(" || ")
    )
}
