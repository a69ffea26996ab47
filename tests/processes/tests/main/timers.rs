//! Timers of state machines, and the example of seat reservations in three languages.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig};
use processes::python::PythonInterpreter;
use processes::wait::{eventually, holds_for};
use processes::{binaries, events, go};
use raftlog_client::{Client, Options as ClientOptions, Session, WaitFor};
use raftlog_proto::v1::{AppendSubmission, ReadRequest};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use state_machine::{AppliedOperation, InMemory, Listen, QueryError, State, Timers, serve_until};
use tempfile::TempDir;
use test_support::requirements;
use tokio::runtime::Runtime;

use crate::outputs;

const NODES: [u32; 3] = [1, 2, 3];

/// Three members whose replicators expect state machines.
struct TimerClusterFixture {
    cluster: TestCluster,
    client: Client,
    session: Session,
    sockets: TempDir,
}

impl TimerClusterFixture {
    /// `prepare` may change the processes before they start.
    async fn start(prepare: impl FnOnce(&mut TestCluster)) -> Self {
        let sockets = tempfile::tempdir().unwrap();
        let url = format!("unix://{}/{{node}}", sockets.path().display());
        let mut options = TestClusterConfig::quick()
            .of(3)
            .with_cap()
            .with_node_flags(&["--snapshot-every-operations", "10"]);
        let flags = ["--executor", "state-machine", "--state-machine", &url];
        options.replicator_flags.extend(flags.map(str::to_owned));
        let mut cluster = TestCluster::prepare(options).await;
        prepare(&mut cluster);
        cluster.start_all();
        cluster.wait_until_ready().await;
        let client = cluster.client(ClientOptions::default());
        let session = client.session("timers", 1).unwrap();
        Self {
            cluster,
            client,
            session,
            sockets,
        }
    }

    fn listen(&self, node: u32) -> Listen {
        Listen::Unix(self.sockets.path().join(node.to_string()))
    }

    /// Starts a command as the state machine of a node.
    fn run(&self, node: u32, command: &[String]) -> RestartableProcess {
        let (binary, before) = command.split_last().unwrap();
        let mut launcher = vec![
            "env".to_owned(),
            format!("STATE_MACHINE_LISTEN={}", self.listen(node)),
        ];
        launcher.extend_from_slice(before);
        let mut program =
            RestartableProcess::launched(format!("machine{node}"), launcher, binary.into(), PathBuf::new());
        program.start();
        program
    }

    /// Submits an operation, and returns its result.
    async fn execute(&self, operation: &str) -> String {
        let done = self
            .session
            .submit_and_wait(operation.to_owned(), WaitFor::Executed)
            .await;
        String::from_utf8(done.unwrap().result.unwrap_or_default().into()).unwrap()
    }

    /// Waits until the own state machine of a node gives a response that `is_expected`. This appends nothing.
    async fn wait_for_response(&self, node: u32, query: &str, is_expected: impl Fn(&str) -> bool) -> String {
        eventually(&format!("state machine {node} to answer '{query}'"), async || {
            let response = processes::machines::query_locally(&self.cluster, node, query).await?;
            let response = String::from_utf8(response.result.into()).unwrap();
            if is_expected(&response) {
                Ok(response)
            } else {
                Err(response)
            }
        })
        .await
    }

    async fn last_index(&self) -> u64 {
        self.cluster.leader_among(&NODES).await.last_index
    }

    /// Submits operations without an effect until snapshots have replaced all earlier operations. Then the replicators lose their data.
    async fn leave_only_snapshots(&mut self) {
        let last = self.last_index().await;
        for node in NODES {
            eventually("the log to be compacted", async || {
                self.execute("nothing").await;
                let first = self
                    .cluster
                    .status(node)
                    .await
                    .map_err(|it| it.to_string())?
                    .first_index;
                (first > last)
                    .then_some(())
                    .ok_or(format!("it begins at {first}"))
            })
            .await;
        }
        self.cluster.wait_until_executed(self.last_index().await).await;
        for node in NODES {
            self.cluster.replicator(node).kill().await;
            self.cluster.replicator(node).delete_directory();
        }
    }

    /// Returns once the node leads and knows the clocks of the others.
    async fn transfer_to(&self, node: u32) {
        eventually(&format!("node {node} to lead"), async || {
            let leader = self.cluster.leader_among(&NODES).await;
            if leader.node != node {
                let transferred = self.client.transfer_leadership(Some(node)).await;
                return Err(format!("{transferred:?}"));
            }
            let metrics = processes::http::get(self.cluster.http_port(node), "/metrics")
                .await?
                .body;
            let clocks = metrics
                .lines()
                .filter(|line| line.starts_with("raftlog_node_clock_offset_seconds{"));
            let clocks = clocks.count();
            (clocks >= 2)
                .then_some(())
                .ok_or(format!("it knows {clocks} clocks"))
        })
        .await;
    }

    async fn verify(&self) {
        self.cluster.wait_until_executed(self.last_index().await).await;
        let verified = self.cluster.raftctl(&["verify"]).await;
        verified.expect(0, &["equal results of", "on 3 of 3 replicators"]);
    }
}

fn seats_in_rust() -> Vec<String> {
    vec![binaries::path("seats").display().to_string()]
}

/// The operation `KEY MILLISECONDS` sets a timer. The query returns [`TimerTestStateMachine::fired`].
#[derive(Default, Serialize, Deserialize)]
struct TimerTestStateMachine {
    operations: u64,
    deadlines: BTreeMap<String, u64>,
    fired: Vec<FiredTimer>,
}

#[derive(Debug, Serialize, Deserialize)]
struct FiredTimer {
    key: String,
    deadline: u64,
    /// The time of the operation before which it fired, and the number of earlier operations of clients.
    position: (u64, u64),
}

impl State for TimerTestStateMachine {
    fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8> {
        self.operations += 1;
        let Some((key, after)) = str::from_utf8(&operation.data).unwrap().split_once(' ') else {
            return Vec::new();
        };
        let deadline = operation.time_micros + 1_000 * after.parse::<u64>().unwrap();
        timers.set_at(key, deadline);
        self.deadlines.insert(key.to_owned(), deadline);
        Vec::new()
    }

    fn fire(&mut self, key: &str, timers: &mut Timers) {
        self.fired.push(FiredTimer {
            key: key.to_owned(),
            deadline: self.deadlines[key],
            position: (timers.now_micros(), self.operations),
        });
    }

    fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(serde_json::to_vec(&self.fired)?)
    }
}

/// An [`TimerTestStateMachine`] on its own runtime. When this is dropped, its connections break as if its process had been killed.
struct TimerStateMachineServer(Option<Runtime>);

impl TimerStateMachineServer {
    fn start(listen: Listen) -> Self {
        let runtime = Runtime::new().unwrap();
        runtime.spawn(async move {
            serve_until(
                &listen,
                InMemory::<TimerTestStateMachine>::default(),
                std::future::pending(),
            )
            .await
        });
        Self(Some(runtime))
    }
}

impl Drop for TimerStateMachineServer {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

impl TimerClusterFixture {
    fn serve_alarms(&self) -> [TimerStateMachineServer; 3] {
        NODES.map(|node| TimerStateMachineServer::start(self.listen(node)))
    }

    /// Waits until exactly these timers have fired, at the same position on every member, and returns the last.
    async fn fired(&self, keys: &[&str]) -> FiredTimer {
        let parse = |response: &str| serde_json::from_str::<Vec<FiredTimer>>(response).unwrap();
        let mut responses = Vec::new();
        for node in NODES {
            responses.push(
                self.wait_for_response(node, "fired", |it| parse(it).len() >= keys.len())
                    .await,
            );
        }
        assert!(responses.iter().all(|it| *it == responses[0]), "{responses:#?}");
        let mut fired = parse(&responses[0]);
        assert_eq!(fired.iter().map(|it| &it.key).collect::<Vec<_>>(), keys);
        assert!(fired.iter().all(|it| it.position.0 >= it.deadline), "{fired:?}");
        fired.pop().unwrap()
    }
}

/// No operation follows a fault, so only a deadline that is reported again can fire its timer.
#[test_support::test]
async fn timers_fire_once_and_at_the_same_position_through_failovers_restarts_and_restores() {
    let mut members = TimerClusterFixture::start(|_| {}).await;
    let machines = members.serve_alarms();
    members.execute("idle 50").await;
    members.fired(&["idle"]).await;
    let ticks = members
        .cluster
        .raftctl(&["-o", "json", "watch", "--subject", "$tick", "--to", "2"])
        .await;
    ticks.expect(
        0,
        &[r#""index":2"#, r#""subject":"$tick""#, r#""submitter":"member""#],
    );
    let leader = members.cluster.leader().await;
    eventually("the metric of the tick", async || {
        let metrics = processes::http::get(members.cluster.http_port(leader), "/metrics")
            .await?
            .body;
        let line = metrics
            .lines()
            .find(|line| line.starts_with("raftlog_node_ticks_total"));
        line.filter(|line| line.ends_with(" 1"))
            .map(drop)
            .ok_or(format!("{line:?}"))
    })
    .await;

    members.execute("failover 700").await;
    members.cluster.node(leader).kill().await;
    members
        .cluster
        .leader_among(&members.cluster.others(&[leader]))
        .await;
    members.cluster.node(leader).start();
    members.fired(&["idle", "failover"]).await;

    // The state machines keep running, and report their deadlines with their positions.
    members.execute("restart 700").await;
    members.cluster.kill_all().await;
    members.cluster.start_all();
    members.fired(&["idle", "failover", "restart"]).await;
    assert_eq!(members.last_index().await, 6, "one tick for each timer");

    members.execute("restore 2000").await;
    members.leave_only_snapshots().await;
    drop(machines);
    let _machines = members.serve_alarms();
    for node in NODES {
        members.cluster.replicator(node).start();
    }
    members.fired(&["idle", "failover", "restart", "restore"]).await;
}

#[test_support::test]
async fn timers_fire_on_time_under_a_leader_whose_clock_is_wrong() {
    let library = requirements::faketime();
    let members = TimerClusterFixture::start(|cluster| {
        for (node, offset) in [(1, "+400d"), (2, "-400d")] {
            cluster.node(node).launch_with(vec![
                "env".to_owned(),
                format!("LD_PRELOAD={library}"),
                format!("FAKETIME={offset}"),
                "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            ]);
        }
    })
    .await;
    let _machines = members.serve_alarms();
    let keys = ["ahead", "behind"];
    for (node, key) in (1..).zip(keys) {
        members.transfer_to(3).await;
        members.execute(&format!("{key} 1500")).await;
        members.transfer_to(node).await;
        let fired = members.fired(&keys[..node as usize]).await;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        let time = Duration::from_micros(fired.position.0);
        assert!(
            time <= now && now < time + Duration::from_hours(1),
            "{fired:?} at {now:?}"
        );
    }
}

impl TimerClusterFixture {
    /// Waits until `health` and `explain` report that problem, and the leader's metric has that offset.
    async fn log_time_is_off(&self, problem: &str, days: f64) {
        eventually(problem, async || {
            let leader = self.cluster.http_port(self.cluster.leader().await);
            let metrics = processes::http::get(leader, "/metrics").await?.body;
            let offset = metrics.lines().find_map(|line| {
                let seconds = line.strip_prefix("raftlog_node_log_time_offset_seconds ")?;
                seconds.parse::<f64>().ok()
            });
            let is_found = offset.is_some_and(|seconds| (seconds / 86_400.0 - days).abs() < 0.01);
            is_found.then_some(()).ok_or(format!("{offset:?}"))
        })
        .await;
        // Only the first problem is named, and a replicator that has just started may not have reached its state machine yet.
        let health = eventually("health to name the time of the log", async || {
            let health = self.cluster.raftctl(&["health"]).await;
            let said = health.stderr.join("\n");
            said.contains("time of the log").then_some(health).ok_or(said)
        })
        .await;
        health.expect(1, &["degraded", "time of the log"]);
        let explained = self.cluster.raftctl(&["explain", "-o", "json"]).await;
        let explained = String::from_utf8(explained.stdout).unwrap();
        assert!(explained.contains(problem), "{explained}");
    }

    /// The index of a submission whose key is always the same.
    async fn pay(&self) -> u64 {
        let payment = AppendSubmission {
            idempotency_key: "payment".to_owned(),
            ..events::submission(&[("paid", "nothing")], &[])
        };
        let leader = self.cluster.address(self.cluster.leader().await);
        let outcomes = events::append(leader, events::request([payment])).await.unwrap();
        outcomes[0].first_index
    }
}

#[test_support::test]
async fn timers_and_keys_outlast_clocks_that_are_all_ahead_for_a_while() {
    let library = requirements::faketime();
    let directory = tempfile::tempdir().unwrap();
    let clock = directory.path().join("clock");
    let set_clocks = |offset: &str| {
        let aside = clock.with_extension("new");
        std::fs::write(&aside, offset).unwrap();
        std::fs::rename(aside, &clock).unwrap();
    };
    set_clocks("+0");
    let mut members = TimerClusterFixture::start(|cluster| {
        for node in NODES {
            cluster.node(node).launch_with(vec![
                "env".to_owned(),
                format!("LD_PRELOAD={library}"),
                format!("FAKETIME_TIMESTAMP_FILE={}", clock.display()),
                "FAKETIME_NO_CACHE=1".to_owned(),
                "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            ]);
        }
    })
    .await;
    let _machines = members.serve_alarms();
    let first = members.pay().await;
    members.execute("never 3600000").await;

    set_clocks("+2d");
    members.log_time_is_off("log-time-behind", -2.0).await;
    let leader = members.cluster.leader().await;
    members.cluster.node(leader).kill().await;
    members.cluster.node(leader).start();
    members.cluster.wait_until_ready().await;
    members.execute("during 50").await;
    members.fired(&["during"]).await;
    assert_eq!(members.pay().await, first);

    // For nodes that all start now, two days have passed.
    members.cluster.kill_all().await;
    members.cluster.start_all();
    members.fired(&["during", "never"]).await;
    set_clocks("+0");
    members.cluster.wait_until_ready().await;
    members.log_time_is_off("log-time-ahead", 2.0).await;
    members.execute("after 50").await;
    members.fired(&["during", "never", "after"]).await;
    assert_eq!(members.pay().await, first);
}

#[test_support::test]
async fn stuck_state_machines_cause_a_single_tick() {
    let members = TimerClusterFixture::start(|_| {}).await;
    let mut machines = NODES.map(|node| members.run(node, &seats_in_rust()));
    assert_eq!(members.execute("hold A1 ada 1").await, "held");
    for machine in &mut machines {
        machine.process().signal(Signal::STOP);
    }
    let has_one_tick = async || match members.last_index().await {
        2 => Ok(()),
        last => Err(format!("the log ends at {last}")),
    };
    eventually("a tick", has_one_tick).await;
    holds_for(Duration::from_secs(1), "no further tick", has_one_tick).await;
    for (node, machine) in (1..).zip(&mut machines) {
        machine.process().signal(Signal::CONT);
        members
            .wait_for_response(node, "A1", |response| response == "free")
            .await;
    }
    outputs::expect(&members.cluster, 1, 1, &["expired/A1 ada"]).await;
    assert_eq!(members.last_index().await, 3, "the hold, the tick and the output");
}

#[test_support::test]
async fn members_that_run_the_example_in_three_languages_stay_equal_and_read_each_others_snapshots() {
    let example = binaries::workspace().join("sdk/examples/seats");
    let mut languages = [
        seats_in_rust(),
        vec![go::seats().display().to_string()],
        PythonInterpreter::find().command("sdk/examples/seats/python/seats.py"),
    ];

    let mut members = TimerClusterFixture::start(|_| {}).await;
    let mut machines = NODES.map(|node| members.run(node, &languages[node as usize - 1]));
    let operations = std::fs::read_to_string(example.join("operations.txt")).unwrap();
    let mut results = Vec::new();
    for operation in operations.lines() {
        results.push(members.execute(operation).await);
    }
    for expected in ["held", "taken", "confirmed", "not held", "invalid"] {
        assert!(results.iter().any(|result| result == expected), "{results:?}");
    }
    let not_text = members
        .session
        .submit_and_wait(&b"hold \xff ada 1"[..], WaitFor::Executed)
        .await;
    assert_eq!(not_text.unwrap().result.unwrap(), "invalid");
    members.verify().await;

    // After two rounds, each language has restored a snapshot of both others.
    for round in 1..=2 {
        assert_eq!(
            members
                .execute(&format!("hold long-{round} zoë\u{2028} 9999"))
                .await,
            "held"
        );
        assert_eq!(
            members.execute(&format!("hold short-{round} bob 2")).await,
            "held"
        );
        members.leave_only_snapshots().await;
        languages.rotate_left(round);
        for (node, machine) in (1..).zip(&mut machines) {
            machine.kill().await;
            *machine = members.run(node, &languages[node as usize - 1]);
            members.cluster.replicator(node).start();
        }
        for node in NODES {
            members
                .wait_for_response(node, "long-1", |it| it == "held by zoë\u{2028}")
                .await;
            members
                .wait_for_response(node, "B2", |it| it == r#"confirmed by <cy>&"co""#)
                .await;
            members
                .wait_for_response(node, &format!("short-{round}"), |it| it == "free")
                .await;
        }
        for operation in operations.lines() {
            members.execute(operation).await;
        }
        members.verify().await;
    }

    // Each language continues with the numbers of a restored snapshot.
    for node in NODES {
        members.transfer_to(node).await;
        let from = members.last_index().await + 1;
        assert_eq!(members.execute(&format!("hold last-{node} cy 0")).await, "held");
        eventually("the output", async || {
            let found = outputs::read(&members.cluster, node, from).await?;
            let is_there = found.contains(&format!("expired/last-{node} cy"));
            is_there.then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
        let request = ReadRequest {
            from_index: from,
            subjects: vec![format!("expired/last-{node}")],
            ..ReadRequest::default()
        };
        let mut log = processes::api::operation_log(members.cluster.replicator_address(node));
        let (found, _) = events::read(&mut log, request).await.unwrap();
        assert!(found[0].derived_id.ends_with("-emitted"), "{found:?}");
    }
}
