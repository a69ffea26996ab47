//! Crates stay free of the dependencies that their role in the layout rules out.

use std::process::Command;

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
    lines
        .lines()
        .filter_map(|line| line.split(' ').next())
        .map(str::to_owned)
        .collect()
}

#[test]
fn the_core_has_no_runtime_and_clients_have_no_consensus() {
    for (package, used, unused) in [
        ("raftlog-core", "raftlog-raft", "tokio"),
        ("raftlog-health", "raftlog-proto", "tokio"),
        ("raftlog-raft", "raftlog-time", "raftlog-application"),
        ("raft-operator", "tokio", "raftlog-raft"),
        ("raftlog-delivery", "tokio", "raftlog-raft"),
        ("raftlog-client", "tokio", "raftlog-raft"),
    ] {
        let all = dependencies(package);
        let has = |name| all.iter().any(|found| found == name);
        assert!(
            has(used) && !has(unused),
            "{package} needs {used} and not {unused}: {all:?}"
        );
    }
}
