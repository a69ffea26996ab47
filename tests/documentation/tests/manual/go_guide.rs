//! The guide to Go, typed into one shell. Its module is outside of the checkout.

use std::fs;

use raft_operator::crd::RaftCluster;
use regex::Regex;
use test_support::requirements;

use crate::commands::{blocks, network, run};

const PAGE: &str = "docs/guides/go.md";
/// The last command that needs the registry.
const BUILD: &str = "\ngo build -o locks .\n";

#[test_support::test]
fn commands_of_the_go_guide_pass_and_print_what_their_comments_say() {
    requirements::binary("go");
    let directory = tempfile::tempdir().unwrap();
    let temporary = directory.path().display();
    let commands = blocks(PAGE).concat();
    let with_output = Regex::new(r"(?m)^((?:raftctl -o raw|go run) .*?) +# (.*)$").unwrap();
    assert_eq!(with_output.find_iter(&commands).count(), 4);
    let commands = with_output.replace_all(&commands, r#"test "$$($1)" = '$2'"#);
    let (setup, rest) = commands.split_once(BUILD).unwrap();
    let save = format!("ln -s \"$PWD\" '{temporary}/module'\ndeclare -p PATH CGO_ENABLED > state");
    run(
        PAGE,
        &format!("export TMPDIR='{temporary}'\n{setup}{BUILD}{save}"),
    );
    let _network = network();
    run(PAGE, &format!("cd -P '{temporary}/module'\n. ./state\n{rest}"));

    let manifest = fs::read_to_string(directory.path().join("module/locks.yaml")).unwrap();
    let cluster: RaftCluster = serde_saphyr::from_str(&manifest).unwrap();
    let spec = serde_json::to_value(cluster.spec).unwrap();
    assert_eq!(spec["replicator"]["executor"]["stateMachine"]["image"], "locks:1");
}
