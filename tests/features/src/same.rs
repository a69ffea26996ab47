//! Every way in which this workspace is usually built enables the same features of the dependencies that it shares.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// Packages that people build or run by themselves.
const BUILT_ALONE: [&str; 3] = ["benchmark", "simulation", "processes"];
/// Packages that people test by themselves. Those without network or HTTP have so few dependencies that it costs nothing.
const TESTED_ALONE: [&str; 11] = [
    "key-value",
    "kubernetes-tests",
    "processes",
    "raft-node",
    "raft-operator",
    "raft-replicator",
    "raftlog-client",
    "raftctl",
    "raftlog-load",
    "raftlog-replicate-log",
    "state-machine",
];

/// The sets of features with which each package is compiled: more than one where build scripts or macros have their own.
fn features(arguments: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["tree", "--quiet", "--prefix", "none", "--format", "{p}|{f}"])
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .expect("cargo runs");
    let text = String::from_utf8(output.stdout).expect("cargo writes UTF-8");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in text.lines() {
        let line = line.trim_end_matches(" (*)");
        if let Some((package, features)) = line.split_once('|') {
            found
                .entry(package.to_owned())
                .or_default()
                .insert(features.to_owned());
        }
    }
    found
}

#[test]
fn no_dependency_is_compiled_twice() {
    let tests = features(&["--workspace", "--edges", "normal,build,dev"]);
    let mut builds = vec![(
        "cargo build".to_owned(),
        features(&["--workspace", "--edges", "normal,build"]),
    )];
    for package in BUILT_ALONE {
        let chosen = features(&["--package", package, "--edges", "normal,build"]);
        builds.push((format!("cargo build -p {package}"), chosen));
    }
    for package in TESTED_ALONE {
        let chosen = features(&["--package", package, "--edges", "normal,build,dev"]);
        builds.push((format!("cargo test -p {package}"), chosen));
    }
    let mut differences = String::new();
    for (build, chosen) in builds {
        for (package, sets) in chosen {
            let expected = &tests[&package];
            if !sets.is_subset(expected) {
                differences += &format!("{build}: {package} has {sets:?} instead of {expected:?}\n");
            }
        }
    }
    assert!(
        differences.is_empty(),
        "these would be compiled again; run cargo hakari generate:\n{differences}"
    );
}
