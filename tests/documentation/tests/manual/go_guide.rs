//! The guide to Go, typed into one shell. Its module is outside of the checkout.

use std::fs;

use raft_operator::crd::RaftCluster;
use test_support::requirements;

use crate::commands::{network, run, script_with_checks};

const PAGE: &str = "docs/guides/go.md";
/// The last command that needs the registry.
const BUILD: &str = "\ngo build -o locks .\n";

#[test_support::test]
fn commands_of_the_go_guide_pass_and_print_what_it_says() {
    requirements::binary("go");
    let directory = tempfile::tempdir().unwrap();
    let temporary = directory.path().display();
    let commands = script_with_checks(PAGE);
    let (setup, rest) = commands.split_once(BUILD).unwrap();
    let save = format!("ln -s \"$PWD\" '{temporary}/module'\ndeclare -p PATH CGO_ENABLED > state");
    run(
        PAGE,
        &format!("export TMPDIR='{temporary}'\n{setup}{BUILD}{save}"),
    );
    let _network = network();
    run(PAGE, &format!("cd -P '{temporary}/module'\n. ./state\n{rest}"));

    let manifest = fs::read_to_string(directory.path().join("module/locks.yaml")).unwrap();
    let manifest = serde_saphyr::from_str(&manifest).unwrap();
    let cluster: RaftCluster = serde_json::from_value(manifest).unwrap();
    let spec = serde_json::to_value(cluster.spec).unwrap();
    assert_eq!(spec["replicator"]["executor"]["stateMachine"]["image"], "locks:1");
}
