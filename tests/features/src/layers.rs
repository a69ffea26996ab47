//! Crates stay free of the dependencies that their role in the layout rules out.

use std::path::Path;
use std::process::Command;

/// The package and all that it is built from, each as its name, its version and, within the workspace, its directory.
fn dependencies(package: &str) -> Vec<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args([
            "tree",
            "--quiet",
            "--edges=normal",
            "--prefix=none",
            "--package",
            package,
        ])
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let lines = String::from_utf8(output.stdout).expect("cargo writes UTF-8");
    lines.lines().map(str::to_owned).collect()
}

#[test]
fn the_core_has_no_runtime_and_clients_have_no_consensus() {
    for (package, used, unused) in [
        ("raftlog-core", "raftlog-raft", "tokio"),
        ("raftlog-history", "raftlog-storage", "tokio"),
        ("raftlog-schedules", "raftlog-replicate-log", "raftlog-consumers"),
        (
            "raftlog-expiry-planner",
            "raftlog-replicate-log",
            "raftlog-consumers",
        ),
        ("raftlog-health", "raftlog-proto", "tokio"),
        ("raftlog-raft", "raftlog-time", "raftlog-application"),
        ("raft-operator", "tokio", "raftlog-raft"),
        ("raftlog-delivery", "tokio", "raftlog-raft"),
        ("raftlog-client", "tokio", "raftlog-raft"),
    ] {
        let all = dependencies(package);
        let has = |name| all.iter().any(|found| found.split(' ').next() == Some(name));
        assert!(
            has(used) && !has(unused),
            "{package} needs {used} and not {unused}: {all:?}"
        );
    }
}

#[test]
fn neither_process_imports_a_crate_of_the_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    for (package, own, other) in [
        ("raft-node", "node/server", "node/replicator"),
        ("raft-replicator", "node/replicator", "node/server"),
    ] {
        let all = dependencies(package);
        let count_in = |directory| {
            let start = format!("({}", root.join(directory).display());
            all.iter().filter(|line| line.contains(&start)).count()
        };
        assert!(count_in(own) > 1 && count_in(other) == 0, "{package}: {all:#?}");
    }
}
