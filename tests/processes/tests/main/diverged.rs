//! State machines that give different results after an upgrade, the commands that find them, and new members after an upgrade.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_client::{Options as ClientOptions, WaitFor};
use state_machine::{Batch, Failed, Listen, Position, QueryError, Snapshot, StateMachine, serve_until};
use tokio::runtime::Runtime;

const NODES: usize = 3;
/// A placeholder for `--replay` in the arguments, which changes nothing.
const NO_REPLAY: &str = "--log-format=plain";

/// The state of a [`SumStateMachine`], which outlives its process.
type SharedSumState = Arc<Mutex<(Position, u64)>>;

/// Adds up numbers, and returns the sum.
struct SumStateMachine {
    state: SharedSumState,
    /// Since the upgrade, a negative number counts as 0.
    is_upgraded: bool,
    results_may_differ: bool,
}

impl StateMachine for SumStateMachine {
    fn position(&mut self) -> Result<Position, Failed> {
        Ok(self.state.lock().expect("no panic").0)
    }

    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
        let mut state = self.state.lock().expect("no panic");
        let results = batch.iter().map(|operation| {
            let text = String::from_utf8_lossy(&operation.data);
            let number = match text.strip_prefix('-') {
                Some(_) if self.is_upgraded => "0",
                Some(number) => number,
                None => &text,
            };
            state.1 += number.parse::<u64>().expect("a number");
            state.1.to_string().into_bytes()
        });
        let results = results.collect();
        state.0 = batch.position();
        Ok(results)
    }

    fn query(&mut self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Err(QueryError::Invalid(
            "this state machine is not queried".to_owned(),
        ))
    }

    fn snapshot(&mut self) -> Result<Snapshot, Failed> {
        let sum = self.state.lock().expect("no panic").1;
        Ok(Box::new(move |to: &mut dyn Write| {
            to.write_all(&sum.to_le_bytes())
                .map_err(|_| Failed::new("the replicator has gone"))
        }))
    }

    fn restore(&mut self, position: Position, snapshot: &mut dyn Read) -> Result<(), Failed> {
        let mut sum = [0; 8];
        snapshot.read_exact(&mut sum).expect("a whole snapshot");
        *self.state.lock().expect("no panic") = (position, u64::from_le_bytes(sum));
        Ok(())
    }

    fn results_may_differ(&self) -> bool {
        self.results_may_differ
    }
}

/// A state machine with its own runtime. When it is dropped, its connections break as if its process had been killed.
pub(crate) struct InProcessStateMachine(Option<Runtime>);

impl InProcessStateMachine {
    pub(crate) fn start(socket: &Path, machine: impl StateMachine) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let listen = Listen::Unix(socket.to_owned());
        runtime.spawn(async move { serve_until(&listen, machine, std::future::pending()).await });
        Self(Some(runtime))
    }
}

impl Drop for InProcessStateMachine {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[test_support::test]
async fn verify_finds_a_state_machine_that_diverged_after_its_upgrade() {
    let sockets = tempfile::tempdir().expect("a directory");
    let states: Vec<SharedSumState> = (0..NODES).map(|_| SharedSumState::default()).collect();
    let start = |node: usize, is_upgraded, results_may_differ| {
        let summer = SumStateMachine {
            state: Arc::clone(&states[node - 1]),
            is_upgraded,
            results_may_differ,
        };
        InProcessStateMachine::start(&sockets.path().join(node.to_string()), summer)
    };
    let mut programs: Vec<InProcessStateMachine> =
        (1..=NODES).map(|node| start(node, false, false)).collect();
    let mut options = TestClusterConfig::quick().of(3);
    let url = format!("unix://{}/{{node}}", sockets.path().display());
    let flags = ["--executor", "state-machine", "--state-machine", &url];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let cluster = TestCluster::start(options).await;
    let client = cluster.client(ClientOptions::default());
    let session = client.session("sums", 1).expect("a session");
    let submit = async |numbers: &[&'static str]| {
        for &number in numbers {
            let submitted = session.submit_and_wait(number, WaitFor::Committed).await;
            submitted.expect("it is committed");
        }
        cluster.settled_logs(&cluster.numbers()).await;
    };
    submit(&["3", "-1", "4", "1", "5"]).await;
    let equal = cluster.raftctl(&["verify"]).await;
    equal.expect(0, &[]);
    let line = "equal results of 5 operations, up to index 5, on 3 of 3 replicators";
    assert!(equal.text().contains(line), "{equal:?}");

    // The versions agree about operation 6, and the results after operation 7 contain the difference.
    programs[2] = start(3, true, false);
    submit(&["9", "-2", "6"]).await;
    let different = cluster.raftctl(&["verify", "-o", "json"]).await;
    different.expect(1, &["index 7", "minority: 3", "member replace 3"]);
    let report: serde_json::Value = serde_json::from_slice(&different.stdout).expect("JSON");
    assert_eq!(report["equal"], false, "{report}");
    assert_eq!(
        report["differences"],
        serde_json::json!([]),
        "the logs are equal: {report}"
    );
    let results = &report["results"];
    assert_eq!(results["compared_up_to"], 8, "{report}");
    assert_eq!(
        results["differences"],
        serde_json::json!([{"index": 7, "majority": true, "minority": [3], "sides": [{"nodes": [1, 2]}, {"nodes": [3]}]}])
    );

    // A state machine without deterministic results has to say so.
    programs[2] = start(3, true, true);
    let allowed = eventually("the state machine to connect again", async || {
        let verified = cluster.raftctl(&["verify"]).await;
        let is_declared = verified.text().contains("declares that results may differ");
        is_declared.then_some(()).ok_or_else(|| format!("{verified:?}"))?;
        Ok(verified)
    })
    .await;
    allowed.expect(0, &[]);
    assert!(
        allowed.text().contains("index 7, in the minority: 3"),
        "{allowed:?}"
    );
}

#[test_support::test]
async fn state_machine_of_a_new_member_starts_from_a_snapshot_and_changed_results_are_reported() {
    let sockets = tempfile::tempdir().expect("a directory");
    let start = |node: usize, state: &SharedSumState, is_upgraded| {
        let summer = SumStateMachine {
            state: Arc::clone(state),
            is_upgraded,
            results_may_differ: false,
        };
        InProcessStateMachine::start(&sockets.path().join(node.to_string()), summer)
    };
    let mut programs: Vec<InProcessStateMachine> = (1..=NODES)
        .map(|node| start(node, &SharedSumState::default(), false))
        .collect();
    let mut options = TestClusterConfig::quick().of(3);
    let url = format!("unix://{}/{{node}}", sockets.path().display());
    let flags = ["--executor", "state-machine", "--state-machine", &url, NO_REPLAY];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let mut cluster = TestCluster::start(options).await;
    let client = cluster.client(ClientOptions::default());
    let session = client.session("sums", 1).expect("a session");
    for number in ["3", "-1", "4"] {
        let submitted = session.submit_and_wait(number, WaitFor::Committed).await;
        submitted.expect("it is committed");
    }
    cluster.wait_until_executed(3).await;

    // A state in memory is rebuilt by the new rules, and then by the old rules again.
    for (is_upgraded, code) in [(true, 1), (false, 0)] {
        programs[1] = start(2, &SharedSumState::default(), is_upgraded);
        eventually("the verdict to follow the version", async || {
            let health = cluster.raftctl(&["health", "-o", "json"]).await;
            let report: serde_json::Value = serde_json::from_slice(&health.stdout).expect("JSON");
            let is_reported = health.text().contains("results-changed");
            let is_expected = is_reported == is_upgraded && report["healthy"] == !is_upgraded;
            is_expected.then_some(()).ok_or_else(|| format!("{health:?}"))
        })
        .await;
        let words: &[&str] = if is_upgraded {
            &["node 2 applied operation 2 again"]
        } else {
            &[]
        };
        cluster.raftctl(&["verify"]).await.expect(code, words);
    }

    // The old rules give the sum 8, and the new rules 7.
    for (flag, sum) in [(NO_REPLAY, 8), ("--replay", 7)] {
        cluster.make_leader(1).await;
        let file = sockets.path().join(format!("snapshot-{sum}"));
        let saved = cluster
            .raftctl(&["snapshot", "save", "--state-only", file.to_str().expect("UTF-8")])
            .await;
        saved.expect(0, &[]);
        cluster.node(3).kill().await;
        cluster.replicator(3).kill().await;
        cluster.node(3).delete_directory();
        cluster.replicator(3).delete_directory();
        cluster
            .replicator(3)
            .change_arguments(|argument| argument.replace(NO_REPLAY, flag));
        let state = SharedSumState::default();
        programs[2] = start(3, &state, true);
        cluster.start_all();
        cluster.wait_until_unready(3, &["does not list member"]).await;
        cluster.raftctl(&["member", "replace", "3"]).await.expect(0, &[]);
        cluster.wait_until_executed(3).await;
        assert_eq!(state.lock().expect("no panic").1, sum, "{flag}");
        let status = cluster.status(3).await.expect("it runs");
        let replicator = status.replicator.expect("it has a replicator");
        assert_eq!((status.first_index, replicator.first_index), (1, 1));
    }
}
