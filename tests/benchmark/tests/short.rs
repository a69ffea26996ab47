//! Runs the whole binary with real clusters, for too short a time to measure anything. Cases are skipped if their tools are missing.

use std::{fs, path::Path};

use processes::{
    binaries,
    process::{self, FinishedProcess, TestProcess},
    python::PythonInterpreter,
    wait::eventually,
};
use rustix::process::Signal;
use test_support::{process::children, requirements};

const BENCHMARK: &str = env!("CARGO_BIN_EXE_benchmark");
const SHORT: &str = "--duration 1s --warm-up 100ms --clients 4";

/// The words of a command, with the binaries under test and all data in a directory. `BASELINE` stands for the same binaries.
fn flags(command: &str, data: &Path) -> Vec<String> {
    let programs = binaries::path("raft-node").parent();
    let programs = programs
        .expect("a binary is in a directory")
        .display()
        .to_string();
    let words = command.split(' ').map(|word| word.replace("BASELINE", &programs));
    let directories = [
        format!("--programs={programs}"),
        format!("--directory={}", data.display()),
    ];
    words.chain(directories).collect()
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut files| files.next().is_none())
}

/// Skips the test unless the dependencies of this directory of the checkout are installed.
fn require_npm_packages(directory: &str) {
    if !binaries::workspace()
        .join(directory)
        .join("node_modules")
        .exists()
    {
        requirements::skip(&format!("packages are missing: run npm ci in {directory}"));
    }
}

/// Runs a command, which has to delete its data.
async fn run(command: &str) -> FinishedProcess {
    let data = tempfile::tempdir().expect("a directory can be made");
    let finished = process::run_tool(Path::new(BENCHMARK), &flags(command, data.path())).await;
    assert!(is_empty(data.path()));
    finished
}

/// Runs a round of a command, whose tables have to have a positive median in each of these rows.
async fn expect_rows(command: &str, rows: &[&str]) {
    let finished = run(&format!("{command} --rounds 1")).await;
    finished.expect(0, &[]);
    let text = finished.text();
    for row in rows {
        let cells = text
            .lines()
            .find_map(|line| line.strip_prefix(&format!("| {row} | ")));
        let median = cells.and_then(|cells| cells.split(' ').next()?.parse::<f64>().ok());
        assert!(median > Some(0.0), "no {row} in {text}");
    }
}

#[test_support::test]
async fn speed_reports_the_work_of_each_role() {
    let rows = [
        "sdk | operations per fsync of the leader",
        "unary | µs of all followers per operation",
        "executed | operations/s",
        "sdk | MiB on disk per member",
        "subjects / sdk | operations/s",
        "subjects | bytes on disk per member and operation",
    ];
    expect_rows(
        &format!("speed --cases sdk,subjects,unary,executed --members 3 {SHORT}"),
        &rows,
    )
    .await;
}

#[test_support::test]
async fn builds_alternate_and_a_low_ratio_fails() {
    let command =
        format!("speed --cases sdk --members 1 --rounds 2 --baseline BASELINE --min-ratio 1000 {SHORT}");
    let finished = run(&command).await;
    assert_eq!(finished.code, 1, "{:?}", finished.stderr);
    let error = finished.stderr.last().expect("an error");
    assert!(
        error.contains("of the baseline's rate, less than 1000"),
        "{error}"
    );
    let measured = finished
        .stderr
        .iter()
        .filter_map(|line| line.strip_prefix("round "));
    let order: Vec<_> = measured.filter_map(|line| line.split(':').next()).collect();
    let expected = [
        "1 of 2, sdk",
        "1 of 2, sdk, baseline",
        "2 of 2, sdk, baseline",
        "2 of 2, sdk",
    ];
    assert_eq!(order, expected);
    assert!(finished.text().contains("| measured | baseline | ratio |"));
}

#[test_support::test]
async fn peers_are_called_through_their_go_clients() {
    for binary in ["go", "etcd", "nats-server"] {
        requirements::binary(binary);
    }
    let rows = [
        "go-sdk / etcd | operations/s",
        "go-unary / nats | p99 in ms",
        "go-sdk | MiB on disk per member",
        "etcd | bytes on disk per member and operation",
        "nats | bytes on disk per member and operation",
    ];
    expect_rows(
        &format!("speed --cases go-sdk,go-unary,etcd,nats --members 3 {SHORT}"),
        &rows,
    )
    .await;
    expect_rows(
        "delivery --cases nats --members 3 --operations 1000",
        &["nats | operations/s"],
    )
    .await;
    expect_rows(
        "consumers --cases workers,nats,many-subjects,nats-many-subjects --operations 1000",
        &[
            "workers / nats | operations/s",
            "many-subjects / nats-many-subjects | operations/s",
        ],
    )
    .await;
}

#[test_support::test]
async fn commands_are_compared_with_postgresql_and_jetstream() {
    for binary in ["go", "nats-server"] {
        requirements::binary(binary);
    }
    if requirements::find_postgres().is_none() {
        requirements::skip("PostgreSQL is not installed");
    }
    let rows = [
        "raftlog, 100 subjects / postgres, 100 subjects | commands/s",
        "raftlog, 100 subjects / nats, 100 subjects | µs for one load",
        "raftlog, 100 subjects / postgres, 100 subjects | new subjects/s",
        "raftlog, 100 subjects / nats, 100 subjects | µs to load the long subject",
    ];
    let chosen = "--rows cold-loads,commands,one-load,new-subjects,long-load";
    expect_rows(
        &format!("commands {chosen} --subjects 100 --long-events 1500 {SHORT}"),
        &rows,
    )
    .await;
}

#[test_support::test]
async fn tags_are_compared_with_subjects_postgresql_and_umadb() {
    for binary in ["go", "umadb"] {
        requirements::binary(binary);
    }
    if requirements::find_postgres().is_none() {
        requirements::skip("PostgreSQL is not installed");
    }
    let command = format!("tags --events 2000 {SHORT}");
    let rows = [
        "raftlog, tag-commands / postgres, tag-commands | commands/s",
        "raftlog-single, tag-commands / umadb, tag-commands | commands/s",
    ];
    expect_rows(&format!("{command} --rows tag-commands"), &rows).await;
    let rows = [
        "raftlog, tag-commands / raftlog, subject-commands | commands/s",
        "raftlog, one-tag-read / raftlog, one-subject-load | µs for one read",
        "raftlog, tag-reads / raftlog, subject-loads | reads/s",
        "raftlog, tagged-appends / raftlog, untagged-appends | appends/s",
        "one member | peak MiB with tags",
    ];
    expect_rows(&format!("{command} --systems raftlog"), &rows).await;
}

#[test_support::test]
async fn commands_with_tls_and_tokens_are_compared_with_plaintext() {
    requirements::binary("go");
    expect_rows(
        &format!("commands --systems raftlog,raftlog-closed --rows commands --subjects 100 {SHORT}"),
        &["raftlog-closed, 100 subjects / raftlog, 100 subjects | commands/s"],
    )
    .await;
}

#[test_support::test]
async fn commands_are_measured_with_each_client() {
    for binary in ["go", "node"] {
        requirements::binary(binary);
    }
    require_npm_packages("sdk/typescript");
    // Tests run in the directory of their package.
    let sdks = "../../sdk";
    let python = PythonInterpreter::find().interpreter();
    let rows = [
        "raftlog, 100 subjects | loads/s with the baseline's SDK",
        "raftlog, 100 subjects | loads/s over HTTP",
        "raftlog, 100 subjects | commands/s over HTTP",
        "raftlog, 100 subjects | commands/s from Rust",
        "raftlog, 100 subjects | commands/s from Python",
        "raftlog, 100 subjects | commands/s from TypeScript",
        "raftlog, 1000 subjects | loads/s",
    ];
    let chosen = "--systems raftlog --event-bytes 2000 --rows baseline-sdk-loads,http-loads,many-loads \
        --rows http-commands,rust-commands,python-commands,typescript-commands";
    let command =
        format!("commands {chosen} --subjects 100 --baseline-sdks {sdks} --python {python} {SHORT}");
    expect_rows(&command, &rows).await;
}

#[test_support::test]
async fn commands_run_from_java() {
    for program in ["go", "javac", "mvn"] {
        requirements::binary(program);
    }
    let rows = [
        "raftlog, 100 subjects | loads/s from Java",
        "raftlog, 100 subjects | commands/s from Java",
    ];
    let command =
        format!("commands --systems raftlog --rows java-loads,java-commands --subjects 100 {SHORT}");
    expect_rows(&command, &rows).await;
}

#[test_support::test]
async fn consumers_compare_with_their_baselines() {
    requirements::binary("go");
    let rows = [
        "prefix / workers | operations/s",
        "one-subject / writers | operations/s",
        "delay | p50 in ms",
        "backlog / workers | operations/s after the first",
        "slow-backlog / workers | operations/s",
        "failing / workers | operations/s",
        "idle / writers | operations/s",
        "dead / writers | operations/s",
        "long / workers | peak MiB of the leader's replicator",
        "downloads | bytes downloaded per byte handled",
    ];
    let cases =
        "workers,prefix,one-subject,delay,backlog,slow-backlog,failing,writers,idle,dead,long,downloads";
    let sizes = "--members 1 --operations 1000 --backlog 2000 --duration 500ms --warm-up 100ms";
    expect_rows(&format!("consumers --cases {cases} {sizes}"), &rows).await;
    expect_rows(
        "consumers --cases kill,restart-5ms --operations 1000",
        &[
            "kill | deliveries in the second before the kill",
            "restart-5ms | longest pause in ms",
        ],
    )
    .await;
}

#[test_support::test]
async fn groups_are_compared_with_the_order_of_the_log_and_a_shorter_backlog() {
    requirements::binary("go");
    let rows = [
        "few-groups / jobs | operations/s",
        "many-groups / jobs | operations/s",
        "flood | ms until a later new tenant's job begins, most",
        "tenant-backlog / short-tenant-backlog | peak MiB of the leader's replicator",
        "tenant-backlog / short-tenant-backlog | bytes per checkpoint",
    ];
    let cases = "jobs,few-groups,many-groups,flood,tenant-backlog,short-tenant-backlog";
    let sizes = "--members 1 --operations 1000 --tenants 100 --backlog 20000 --concurrency 2 --duration 1s";
    expect_rows(&format!("consumers --cases {cases} {sizes}"), &rows).await;
}

#[test_support::test]
async fn jobs_from_typescript_are_compared_with_pg_boss() {
    requirements::binary("node");
    if requirements::find_postgres().is_none() {
        requirements::skip("PostgreSQL is not installed");
    }
    require_npm_packages("sdk/typescript");
    require_npm_packages("tests/benchmark/typescript");
    let rows = [
        "typescript / pg-boss | operations/s",
        "typescript-batches / pg-boss-batches | operations/s",
    ];
    let cases = "typescript,pg-boss,typescript-batches,pg-boss-batches";
    expect_rows(
        &format!("consumers --cases {cases} --members 1 --duration 2s"),
        &rows,
    )
    .await;
}

#[test_support::test]
async fn workers_of_all_sdks_share_a_rate() {
    // This skips the test if the tools of an SDK are missing.
    drop(processes::drivers::BuiltSdkTestDriver::of_all_sdks());
    expect_rows(
        "consumers --cases max-rate-failover",
        &["max-rate-failover | most operations in 10 s"],
    )
    .await;
}

#[test_support::test]
async fn stuck_subjects_are_compared_with_a_fresh_backlog() {
    let rows = [
        "parked / fresh | ms from a kill of the leader to a healthy delivery",
        "failing / fresh | commits/s",
        "failing / fresh | s until all are done",
        "many-parked / fresh | healthy operations/s",
    ];
    let sizes = "--stuck 200 --many 400 --operations 200 --duration 200ms --backoff-max 1s";
    expect_rows(&format!("stuck {sizes}"), &rows).await;
}

#[test_support::test]
async fn timeouts_are_compared_with_a_log_without_a_consumer() {
    let rows = [
        "2000 waiting / 2000 without a consumer | peak MiB of the leader's replicator",
        "2000 waiting | KiB in the consumer's cache",
        "single | ms late, most",
    ];
    expect_rows("timeouts --members 1 --waiting 2000 --single 2", &rows).await;
}

#[test_support::test]
async fn history_compares_lengths() {
    let rows = [
        "2000 operations / 1000 operations | ms to read a subject",
        "2000 operations / 1000 operations | ms to restart",
        "2000 operations / 2000 without subjects | peak MiB of node and replicator",
    ];
    expect_rows("history --operations 2000 --shorter 1000", &rows).await;
}

#[test_support::test]
async fn storage_is_compared_with_jetstream() {
    for binary in ["go", "nats-server"] {
        requirements::binary(binary);
    }
    let rows = [
        "store / nats | bytes of all files per byte",
        "store | bytes of archive per byte",
        "commits | CPU s per GiB to add a member",
    ];
    expect_rows("storage --mebibytes 1 --duration 1s", &rows).await;
}

#[test_support::test]
async fn storage_reports_the_cost_of_erasures() {
    let rows = [
        "erasure | subject, whole: chunks replaced",
        "erasure | 1,000 erasures: passes",
        "erasure | commits/s, during / without",
        "erasure | pass: chunks replaced",
        "erasure | daily: chunks replaced",
    ];
    expect_rows("storage --cases erasure --mebibytes 1 --duration 200ms", &rows).await;
}

#[test_support::test]
async fn expiry_compares_with_a_member_without_a_rule() {
    let rows = ["expiring / keeping | operations/s", "expiring | files at age 10"];
    expect_rows("expiry --age 1s", &rows).await;
}

#[test_support::test]
async fn mixed_load_is_sampled_in_each_quarter() {
    let rows = ["mixed | MiB of replicators, 4th", "mixed | orders/s"];
    expect_rows("mixed --duration 4s --rate 20", &rows).await;
}

#[test_support::test]
async fn schedules_are_set_kept_fired_and_cancelled() {
    let rows = [
        "idle | p99 in ms",
        "setting / appending | operations/s",
        "due | firings/s",
        "series | s until all have fired",
        "cancelled | ms late",
        "many | ms from a kill of the leader to a firing",
    ];
    let cases = "idle,appending,setting,due,series,cancelled,many";
    let command = format!("schedules --cases {cases} --pending 2000 --together 2000 --series 2000");
    expect_rows(&format!("{command} --duration 1s --warm-up 100ms"), &rows).await;
}

#[test_support::test]
async fn subjects_compares_pages() {
    let rows = [
        "11000 subjects / 10000 subjects | ms for a page",
        "a subject with 1000 operations / 10000 subjects | ms for a page with operations",
    ];
    expect_rows("subjects --subjects 11000 --busy 1000", &rows).await;
}

#[test_support::test]
async fn import_compares_with_the_sdk() {
    let rows = ["import / sdk | operations/s", "import | peak MiB of raftctl"];
    expect_rows(&format!("import --operations 5000 --members 1 {SHORT}"), &rows).await;
}

#[test_support::test]
async fn events_compares_many_streams_with_one() {
    let command = "events --streams 3 --members 2 --duration 300ms --warm-up 100ms";
    expect_rows(
        command,
        &["3 streams / 1 stream | p99 from submission to event in ms"],
    )
    .await;
}

#[test_support::test]
async fn outputs_are_compared_with_commits_and_with_a_silent_state_machine() {
    let rows = [
        "idle | p50 of an output / p50 of a commit",
        "emitting / silent | operations/s",
    ];
    expect_rows(&format!("outputs --members 1 {SHORT}"), &rows).await;
}

#[test_support::test]
async fn delivery_drains_a_backlog() {
    let command = "delivery --cases failing,batch --members 1 --operations 1000";
    expect_rows(
        command,
        &["failing | operations/s", "batch | peak MiB of the leader"],
    )
    .await;
}

#[test_support::test]
async fn push_compares_workers_and_survives_an_outage() {
    let command = "push --members 1 --operations 1000 --backlog 1000 --waiting 1000 --outage 100ms";
    let rows = [
        "deliver / executor | operations/s",
        "two-copies / one-copy | operations/s",
        "outage | requests to the endpoint that is down",
        "backlog | peak MiB of deliver",
    ];
    expect_rows(command, &rows).await;
}

#[test_support::test]
async fn failover_measures_the_gap() {
    // With the default of 150 ms, leaders change while the other tests flush the disk.
    let command = "failover --members 3 --election-timeout=1s..2s --heartbeat-interval=200ms";
    expect_rows(command, &["kill -9 of the leader | ms without commits"]).await;
}

#[test_support::test]
async fn interrupted_run_stops_its_servers_and_deletes_its_data() {
    let data = tempfile::tempdir().expect("a directory can be made");
    let flags = flags("speed --members 1 --clients 1 --duration 1h", data.path());
    let mut benchmark = TestProcess::spawn("benchmark", Path::new(BENCHMARK), &flags);
    let servers = eventually("a node and its replicator to start", async || {
        assert!(
            benchmark.is_running(),
            "the benchmark ended: {:?}",
            benchmark.stderr()
        );
        let servers = servers_of(benchmark.id());
        (servers.len() == 2)
            .then_some(servers)
            .ok_or("they do not run".to_owned())
    })
    .await;
    benchmark.signal(Signal::INT);
    let status = benchmark.wait().await;
    assert_eq!(status.code(), Some(1), "{:?}", benchmark.stderr());
    assert!(is_empty(data.path()));
    for id in servers {
        assert!(!Path::new(&format!("/proc/{id}")).exists(), "{id} runs");
    }
}

/// The servers among the children of a process, which also include the shell of the reaper.
fn servers_of(id: u32) -> Vec<u32> {
    let is_server = |child: &u32| {
        fs::read_to_string(format!("/proc/{child}/cmdline"))
            .is_ok_and(|command| command.contains("--data-dir"))
    };
    let children = children(id).into_iter().map(|(child, _)| child);
    children.filter(is_server).collect()
}

test_support::main!();
