//! The first steps of a user, with the commands of the README.

use std::collections::BTreeSet;

use kubernetes_tests::command::{root, run, try_run};
use kubernetes_tests::installation::{OperatorInstallation, RELEASE};
use kubernetes_tests::lines::{CLIENT, ELECTION, NODES, REPLICATOR, missing};
use kubernetes_tests::logs::ContainerLog;
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::wait::eventually;

use crate::applications::PortForward;

const PODS: [&str; 5] = ["demo-0", "demo-1", "demo-2", "demo-3", "demo-4"];

pub(crate) fn the_sample_cluster_prints_the_documented_log_lines(images: &ImagesUnderTest) {
    let readme = std::fs::read_to_string(root().join("README.md")).unwrap();
    let block = readme
        .split("```shell\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    let [install, apply, wait, get, logs] = block.lines().collect::<Vec<_>>()[..] else {
        panic!("expected the five commands for Kubernetes: {block}");
    };
    let installed = OperatorInstallation::by_command("first", images, install);
    let typed = |command: &str| {
        let script = format!("kubectl() {{ command kubectl --namespace \"$0\" \"$@\"; }}\n{command}");
        try_run("bash", &["-c", &script, installed.namespace()])
    };
    typed(apply).unwrap();
    typed(wait).unwrap();
    // Without --follow, which would not end.
    typed(logs.trim_end_matches("--follow")).unwrap();
    check_columns(|| typed(get));
    // The command follows the log until `grep` has ended.
    let logs = format!("{logs} | grep --max-count=1 operation-");
    eventually("a line of the test client", || typed(&logs));
    check_curl(&installed, &readme);
    check_logs(&installed);
    check_addresses(&installed);
    run("helm", &["test", RELEASE, "--namespace", installed.namespace()]);
}

/// The README's calls of curl, through a port-forward.
fn check_curl(installed: &OperatorInstallation, readme: &str) {
    let forward = PortForward::open(installed);
    let calls = readme.lines().filter(|line| line.starts_with("curl "));
    let responses = calls.map(|call| {
        let call = call.replace("localhost:5001", &forward.address);
        // A call that follows the log does not end by itself.
        run(
            "bash",
            &[
                "-c",
                &format!("grep --max-count=1 . <({call} --silent --noproxy '*' --max-time 60 2>&-)"),
            ],
        )
    });
    let [submitted, followed] = &responses.collect::<Vec<_>>()[..] else {
        panic!("expected two calls of curl");
    };
    assert!(submitted.contains("\"index\""), "{submitted}");
    assert!(followed.contains("hello"), "{followed}");
}

/// Ready pods, leader, term and commit index.
fn check_columns(get: impl Fn() -> Result<String, String>) {
    eventually("the columns of kubectl get raft", || {
        let table = get()?;
        let rows: Vec<Vec<&str>> = table
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        let [head, row] = rows.as_slice() else {
            return Err(format!("not two lines:\n{table}"));
        };
        assert_eq!(
            head.as_slice(),
            ["NAME", "READY", "LEADER", "TERM", "COMMIT", "AGE"]
        );
        let [name, ready, leader, term, commit, _age] = row.as_slice() else {
            return Err(format!("not complete:\n{table}"));
        };
        let positive = |number: &str| number.parse::<u64>().is_ok_and(|number| number > 0);
        let told =
            (*name, *ready) == ("demo", "5/5") && PODS.contains(leader) && positive(term) && positive(commit);
        told.then_some(()).ok_or(table)
    });
}

/// Checks that nodes, client and replicators print all documented lines.
fn check_logs(installed: &OperatorInstallation) {
    let mut nodes = PODS.map(|pod| ContainerLog::new(format!("pod/{pod}"), "node"));
    eventually("the lines of an election", || {
        let missing = missing(&ELECTION, &together(&mut nodes, installed));
        if !missing.is_empty() {
            // The log may have been truncated after the first election, so this causes another.
            let _ = installed.try_kubectl(&raftctl("demo:5001", &["leader", "transfer"]));
        }
        expect_none(&missing)
    });
    eventually("the lines of the nodes", || {
        expect_none(&missing(&NODES, &together(&mut nodes, installed)))
    });
    let mut client = ContainerLog::new("deployment/demo-client".to_owned(), "client");
    eventually("the lines of the client", || {
        expect_none(&missing(&CLIENT, client.read(installed)))
    });
    for pod in PODS {
        let mut replicator = ContainerLog::new(format!("pod/{pod}"), "replicator");
        eventually(&format!("the lines of the replicator of {pod}"), || {
            expect_none(&missing(&REPLICATOR, replicator.read(installed)))
        });
    }
}

fn together(logs: &mut [ContainerLog], installed: &OperatorInstallation) -> BTreeSet<String> {
    logs.iter_mut()
        .flat_map(|log| log.read(installed).clone())
        .collect()
}

fn expect_none(missing: &[&str]) -> Result<(), String> {
    let all = missing.is_empty().then_some(());
    all.ok_or_else(|| format!("not printed yet: {missing:#?}"))
}

/// Every pod, ready pods as a Service, and the leader's Service.
fn check_addresses(installed: &OperatorInstallation) {
    let pods = PODS.map(|pod| format!("{pod}.demo-peers:5001"));
    let services = ["demo:5001", "demo-leader:5001"].map(str::to_owned);
    for address in pods.iter().chain(&services) {
        installed.kubectl(&raftctl(address, &["submit", "through any address"]));
    }
}

/// Arguments of `kubectl` that run `raftctl` where it reaches everything.
fn raftctl<'a>(address: &'a str, arguments: &[&'a str]) -> Vec<&'a str> {
    let raftctl = [
        "exec",
        "demo-0",
        "--container",
        "node",
        "--",
        "/raftctl",
        "--endpoints",
        address,
    ];
    [&raftctl, arguments].concat()
}
