//! `raftctl state-machine test` passes correct state machines, and names the mistake of broken ones.

use processes::python::PythonInterpreter;
use processes::wait::eventually;
use processes::{binaries, process};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;

const COUNTERS: &str =
    "add a 1\nadd b 20\nreset a 60\nadd a 300\nadd c 4000\nnonsense\nreset c 90\nadd d 5\n";

/// The report about a state machine, whose exit code is checked.
async fn report(operations: &str, flags: &[&str], command: &[String]) -> Value {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("operations").display().to_string();
    fs::write(&file, operations).unwrap();
    let mut arguments = vec!["-o", "json", "state-machine", "test", "--operations", &file];
    arguments.extend(flags.iter().chain(&["--"]));
    arguments.extend(command.iter().map(String::as_str));
    let finished = process::run(binaries::path("raftctl"), &arguments, b"").await;
    let report: Value =
        serde_json::from_slice(&finished.stdout).unwrap_or_else(|_| panic!("{:?}", finished.stderr));
    assert_eq!(finished.code, i32::from(report["passed"] != true), "{report}");
    report
}

fn rules<'a>(report: &'a Value, status: &str) -> Vec<&'a str> {
    let rules = report["rules"].as_array().unwrap().iter();
    let rules = rules.filter(|rule| rule["status"] == status);
    rules.map(|rule| rule["rule"].as_str().unwrap()).collect()
}

/// Expects that `machine.py` with these arguments breaks exactly one rule, or none if that is empty.
async fn expect(python: &PythonInterpreter, arguments: &str, rule: &str) {
    let mut command = python.command("tests/processes/tests/main/state_machine_test/machine.py");
    command.extend(arguments.split_whitespace().map(str::to_owned));
    let kills = if rule == "position" { "24" } else { "3" };
    let report = report(COUNTERS, &["--kills", kills], &command).await;
    assert_eq!(
        rules(&report, "broken").join(" "),
        rule,
        "{arguments}: {report:#}"
    );
}

async fn expect_all(cases: &[(&str, &str)]) {
    let python = PythonInterpreter::find();
    for pair in cases.chunks(2) {
        let expect = async |case: Option<&(&str, &str)>| {
            if let Some((arguments, rule)) = case {
                expect(&python, arguments, rule).await;
            }
        };
        tokio::join!(expect(pair.first()), expect(pair.get(1)));
    }
}

#[test_support::test]
async fn mistakes_in_operations_and_timers_are_named() {
    expect_all(&[
        ("clock", "determinism"),
        ("hidden-random", "determinism"),
        ("batches", "batches"),
        ("query-fires", "queries"),
        ("fails", "apply"),
        ("timers-by-clock", "timers"),
        ("timers-by-tick", "timers"),
        ("silent-deadline", "reconnection"),
    ])
    .await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn mistakes_in_storage_and_snapshots_are_named() {
    expect_all(&[
        ("stored position-apart", "position"),
        ("stored stores-late", "durability"),
        ("no-timers", "restore"),
        ("binary live-snapshot", "snapshot-stable"),
        ("silent merges", "restore-replaces"),
        ("moves-first", "restore-incomplete"),
        ("stored restores-in-memory", "restore-durable"),
        // Snapshots may differ in order, and contain more than the state.
        ("shuffled", ""),
        ("stamped", ""),
    ])
    .await;
}

#[test_support::test]
async fn mistakes_in_outputs_are_named() {
    expect_all(&[
        ("emits stored", ""),
        ("emits invalid-outputs", "outputs"),
        ("emits keeps-outputs", "outputs"),
        ("emits loops", "outputs"),
        ("emits outputs-fire-none", "timers"),
        ("emits binary random-outputs", "determinism"),
        ("emits no-queue", "restore"),
    ])
    .await;
}

#[test_support::test]
async fn upgrade_needs_the_same_results_and_outputs_also_from_an_old_snapshot() {
    let machine =
        PythonInterpreter::find().command("tests/processes/tests/main/state_machine_test/machine.py");
    let previous: String = machine.iter().map(|word| format!("'{word}' ")).collect();
    for (argument, evidence) in [
        ("stamped", None),
        ("new-results", Some(" new' instead of")),
        ("silent", Some("this version gives none")),
        ("emits", Some("instead of 0")),
        ("forgets-sums", Some("with a snapshot of the previous version")),
    ] {
        let command = [&machine[..], &[argument.to_owned()]].concat();
        let report = report(COUNTERS, &["--previous", &previous], &command).await;
        let upgrade = report["rules"].as_array().unwrap().last().unwrap();
        assert_eq!(upgrade["rule"], "upgrade");
        if let Some(evidence) = evidence {
            assert_eq!(rules(&report, "broken"), ["upgrade"], "{report:#}");
            assert!(
                upgrade["detail"].as_str().unwrap().contains(evidence),
                "{report:#}"
            );
        } else {
            assert_eq!(upgrade["status"], "holds", "{report:#}");
        }
    }

    // Without results, deadlines and queries, nothing shows that the sums are lost.
    let command = [&machine[..], &["silent".to_owned(), "forgets-sums".to_owned()]].concat();
    let report = report(
        "add a 1\n",
        &["--previous", &format!("{previous} silent")],
        &command,
    )
    .await;
    assert!(rules(&report, "not_checked").contains(&"upgrade"), "{report:#}");
}

fn example(file: &str) -> String {
    fs::read_to_string(binaries::workspace().join("sdk/examples").join(file)).unwrap()
}

async fn expect_seats_to_pass(command: &[String]) {
    let report = report(&example("seats/operations.txt"), &[], command).await;
    assert_eq!(report["passed"], true, "{report:#}");
    assert_eq!(rules(&report, "not_checked"), ["durability", "restore-durable"]);
    assert!(rules(&report, "holds").contains(&"outputs"), "{report:#}");
}

fn words(binary: &Path) -> [String; 1] {
    [binary.display().to_string()]
}

#[test_support::test]
async fn the_examples_in_rust_pass() {
    expect_seats_to_pass(&words(binaries::path("seats"))).await;
    let operations = "put a 1\ncas a 1 2\nget a\nput b 1\ndelete a\nget b\nnonsense\n";
    let report = report(operations, &[], &words(binaries::path("key-value"))).await;
    assert_eq!(report["passed"], true, "{report:#}");
    assert_eq!(rules(&report, "not_checked"), ["timers"]);
}

#[test_support::test]
async fn the_example_in_go_passes() {
    expect_seats_to_pass(&words(processes::go::seats())).await;
}

#[test_support::test]
async fn the_examples_in_python_pass() {
    let python = PythonInterpreter::find();
    let seats = python.command("sdk/examples/seats/python/seats.py");
    let operations = example("ledger/operations.txt");
    let ledger = python.command("sdk/examples/ledger/ledger.py");
    let ((), report) = tokio::join!(
        expect_seats_to_pass(&seats),
        report(&operations, &["--kills", "6"], &ledger)
    );
    assert_eq!(report["passed"], true, "{report:#}");
    assert_eq!(rules(&report, "not_checked"), ["timers"]);
}

#[test_support::test]
async fn commands_that_do_not_serve_are_explained() {
    for (command, words) in [
        (&["/no/such/binary"][..], "cannot start /no/such/binary"),
        (
            &["sh", "-c", "echo out of order >&2; exit 7"],
            "exit status: 7; its last line: out of order",
        ),
        (&["sleep", "600"], "did not listen within 2s"),
    ] {
        let command: Vec<String> = command.iter().map(|&word| word.to_owned()).collect();
        let report = report("a", &["--timeout", "2s"], &command).await;
        assert_eq!(rules(&report, "broken"), ["start"]);
        assert!(
            report["rules"][0]["detail"].as_str().unwrap().contains(words),
            "{report:#}"
        );
    }
}

/// Also for `demo`, and also if raftctl is killed.
#[test_support::test]
async fn no_process_of_the_command_is_left_behind() {
    let directory = tempfile::tempdir().unwrap();
    let operations = directory.path().join("operations");
    let id = directory.path().join("id");
    fs::write(&operations, "a").unwrap();
    let script = format!("sleep 600 & echo $! > {}; wait", id.display());
    let ports = processes::ports::ReservedPorts::claim_with(&[1_000, 3_000, 4_000]);
    let operations = operations.display().to_string();
    let port = ports.at(1).to_string();
    let test = ["state-machine", "test", "--operations", &operations];
    let demo = ["demo", "--nodes", "1", "--base-port", &port, "--state-machine"];
    let temporary = [("TMPDIR", directory.path().to_str().unwrap())];
    for signal in [Signal::INT, Signal::KILL] {
        for arguments in [&test[..], &demo] {
            let _ = fs::remove_file(&id);
            let arguments = [arguments, &["--", "sh", "-c", &script]].concat();
            let raftctl = binaries::path("raftctl");
            let stdin = std::process::Stdio::null();
            let mut raftctl =
                process::TestProcess::spawn_with("raftctl", raftctl, &arguments, &temporary, stdin);
            let sleeper: u32 = eventually("the command to start", async || {
                let has_guard = test_support::process::children(raftctl.id()).len() >= 2;
                let text = fs::read_to_string(&id)
                    .ok()
                    .filter(|_| has_guard)
                    .unwrap_or_default();
                text.trim().parse().map_err(|_| "it has not".to_owned())
            })
            .await;
            raftctl.signal(signal);
            raftctl.wait().await;
            eventually("the command's child to end", async || {
                let has_ended = !test_support::process::is_running(sleeper);
                has_ended.then_some(()).ok_or(format!("{sleeper} runs"))
            })
            .await;
        }
        if signal == Signal::INT {
            assert_eq!(
                fs::read_dir(directory.path()).unwrap().count(),
                2,
                "temporary files are removed"
            );
        }
    }
}
