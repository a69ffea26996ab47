//! The executor `exec`, with real commands.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_proto::v1::ExecutorStatus;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use test_support::process::{Signal, children, is_running, is_stopped, signal};
use test_support::requirements;
use test_support::variables::{self, SEED};
use test_support::wait::eventually_within;

use crate::mock_node::{MockNode, MockNodeLog};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT, command};
use crate::runs::{self, ReplicatorLifetimeDeliveries};

/// A replicator, with a directory for scripts and the files that they write.
struct SubprocessExecutorFixture {
    directory: TempDir,
    program: Option<TestReplicatorProcess>,
    extra_flags: Vec<String>,
}

impl SubprocessExecutorFixture {
    /// Starts a replicator that runs `script` by `sh` in the directory.
    fn start(script: &str, more: &[&str]) -> Self {
        let directory = TempDir::new().unwrap();
        let script = format!("cd {}\n{script}", directory.path().display());
        fs::write(directory.path().join("script"), script).unwrap();
        let mut pod = Self {
            directory,
            program: None,
            extra_flags: more.iter().map(|&word| word.to_owned()).collect(),
        };
        pod.start_replicator();
        pod
    }

    /// Starts a replicator that runs one process for many operations.
    fn start_lines(script: &str, more: &[&str]) -> Self {
        Self::start(script, &[&["--exec-mode", "lines"], more].concat())
    }

    fn start_replicator(&mut self) {
        let mut command = command(&self.path("data"));
        command.args(["--executor", "exec", "--retry-backoff", "1ms..20ms"]);
        command.args(&self.extra_flags);
        command.args(["--", "sh"]).arg(self.path("script"));
        self.program = Some(TestReplicatorProcess::spawn(command));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn program(&mut self) -> &mut TestReplicatorProcess {
        self.program.as_mut().unwrap()
    }

    /// Returns what scripts wrote into a file; empty if there is none.
    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Returns the numbers in a file with a number on each line.
    fn numbers(&self, name: &str) -> Vec<u64> {
        self.text(name)
            .lines()
            .map(|line| line.parse().unwrap())
            .collect()
    }

    async fn node(&mut self, log: &MockNodeLog) -> MockNode {
        MockNode::start_with(self.program().clients, log).await
    }
}

/// Waits for a condition.
fn wait(what: &str, mut condition: impl FnMut() -> bool) {
    eventually_within(WAIT_TIMEOUT, what, || {
        condition().then_some(()).ok_or_else(|| "not yet".to_owned())
    });
}

#[test_support::test]
async fn a_command_gets_the_operation_on_stdin_and_its_metadata_as_variables() {
    let mut pod = SubprocessExecutorFixture::start(
        r#"echo "$RAFTLOG_INDEX $RAFTLOG_TERM $RAFTLOG_CLUSTER_ID $RAFTLOG_IDEMPOTENCY_KEY $RAFTLOG_NODE" >> calls
           cat > input-$RAFTLOG_INDEX
           printf 'did %s' $RAFTLOG_INDEX; echo noise >&2"#,
        &[],
    );
    let any_bytes: Vec<u8> = (0..=255).collect();
    let longest = vec![7; 1 << 20];
    let log = MockNodeLog::of([any_bytes.clone(), longest.clone(), b"x".to_vec()]);
    let mut node = pod.node(&log).await;
    let results = node.results(&[1, 2, 3]).await;
    let results: Vec<_> = results.iter().map(|result| &result.result[..]).collect();
    assert_eq!(results, [b"did 1", b"did 2", b"did 3"]);
    let line = |index| format!("{index} 1 00000000000000c1 00000000000000c1/{index} 1");
    assert!(pod.text("calls").lines().eq((1..=3).map(line)));
    for (index, body) in [(1, any_bytes), (2, longest), (3, b"x".to_vec())] {
        assert!(fs::read(pod.path(&format!("input-{index}"))).unwrap() == body);
    }
    let state = node.take_snapshot(1).await;
    assert_eq!(
        &state.data[..],
        [1, 3],
        "a snapshot holds the index, and no state"
    );
}

#[test_support::test]
async fn a_command_may_ignore_its_stdin_and_its_output_is_truncated() {
    let mut pod = SubprocessExecutorFixture::start("exec head -c 1000000 /dev/zero", &[]);
    let log = MockNodeLog::of(std::iter::repeat_n(vec![7; 1 << 20], 3));
    let mut node = pod.node(&log).await;
    for result in node.results(&[1, 2, 3]).await {
        assert!(
            result.result == vec![0; RESULT_BYTES_MAX],
            "{}",
            result.result.len()
        );
    }
}

#[test_support::test]
async fn the_exit_code_decides_about_retries_and_the_last_line_is_reported() {
    let mut pod = SubprocessExecutorFixture::start(
        r#"echo $RAFTLOG_INDEX >> calls
           [ -e right ] && exit 0
           times=$(grep -c "^$RAFTLOG_INDEX$" calls)
           case $RAFTLOG_INDEX-$times in
           2-1) exit 1;;
           3-1) kill -9 $$;;
           4-1) exit 255;;
           5-*) echo first >&2; echo last words >&2; exit 65;;
           esac"#,
        &[],
    );
    let log = MockNodeLog::numbered(6);
    let mut node = pod.node(&log).await;
    let status = node.executor(|status| status.stopped).await;
    let failure = status.failure.unwrap();
    assert_eq!((failure.index, failure.attempts), (5, 1));
    assert_eq!(failure.message, "exit code 65: last words");
    assert_eq!(pod.numbers("calls"), [1, 2, 2, 3, 3, 4, 4, 5]);
    assert_eq!(pod.program().get("/readyz").0, 200);
    assert!(pod.program().terminate().success());
    fs::write(pod.path("right"), "").unwrap();
    pod.start_replicator();
    let mut node = pod.node(&log).await;
    node.progress(|progress| progress.executed_index == 6).await;
    assert_eq!(pod.numbers("calls"), [1, 2, 2, 3, 3, 4, 4, 5, 5, 6]);
}

#[test_support::test]
async fn a_missing_command_is_reported_and_retried() {
    let directory = TempDir::new().unwrap();
    let missing = directory.path().join("missing");
    let mut command = command(&directory.path().join("data"));
    command.args(["--executor", "exec", "--retry-backoff", "1ms..20ms", "--"]);
    command.arg(&missing);
    let program = TestReplicatorProcess::spawn(command);
    let (mut node, _) = MockNode::start(program.clients, 1).await;
    node.feed(&MockNodeLog::numbered(1).0).await;
    let status = node.executor(|status| status.failure.is_some()).await;
    let why = status.failure.unwrap().message;
    assert!(why.contains("cannot run") && why.contains("missing"), "{why}");
    // The replicator runs the command once it exists.
    fs::write(&missing, "#!/bin/sh\n").unwrap();
    fs::set_permissions(&missing, fs::Permissions::from_mode(0o755)).unwrap();
    node.progress(|progress| progress.executed_index == 1).await;
}

/// Starts more processes than a command should: one in the background, and others that leave its process group and
/// session and lose their parent.
const PROCESS_TREE_SCRIPT: &str = r#"echo $$ >> pids
   sleep 1000 & echo $! >> pids
   setsid sh -c 'sleep 1000 & echo $! >> pids; echo $$ >> pids; exit' &
   setsid sh -c '(trap "" TERM HUP; echo $$ > /dev/null; exec sleep 1000) & echo $! >> pids'
"#;

#[test_support::test]
async fn a_command_that_takes_too_long_is_killed_with_its_descendants_before_a_retry() {
    // Each run checks whether a process of an earlier run still exists.
    let script = format!(
        r"for pid in $(cat pids); do kill -0 $pid 2>> /dev/null && echo $pid >> overlaps; done
           {PROCESS_TREE_SCRIPT}
           echo this takes long >&2
           [ $(wc -l < pids) -lt 15 ] && sleep 1000
           exit 0"
    );
    let mut pod = SubprocessExecutorFixture::start(&script, &["--attempt-timeout", "1s"]);
    let mut node = pod.node(&MockNodeLog::numbered(1)).await;
    let expected = "it is killed, as it has not ended within 1s: this takes long";
    let is_told = |status: &ExecutorStatus| status.failure.as_ref().is_some_and(|it| it.message == expected);
    node.executor(is_told).await;
    node.progress(|progress| progress.executed_index == 1).await;
    assert_eq!(pod.text("overlaps"), "");
    // Processes that a successful command leaves behind are killed as well.
    let pids = pod.numbers("pids");
    assert!(pids.len() >= 15, "{pids:?}");
    assert!(pids.iter().all(|pid| !is_running(*pid)), "{pids:?}");
}

#[test_support::test]
async fn processes_of_a_command_end_with_the_replicator() {
    let script = format!("{PROCESS_TREE_SCRIPT}\nsleep 1000");
    for lines in [false, true] {
        for end in ["-TERM", "-KILL", "guard"] {
            let more: &[&str] = if lines { &["--exec-mode", "lines"] } else { &[] };
            let mut pod = SubprocessExecutorFixture::start(&script, more);
            let _node = pod.node(&MockNodeLog::numbered(1)).await;
            wait("all processes of the command", || pod.numbers("pids").len() == 5);
            let program = pod.program.take().unwrap();
            let id = program.id();
            let guard = children(id)[0].0;
            let target = if end == "guard" { guard } else { id };
            let sent = if end == "-TERM" {
                Signal::TERM
            } else {
                Signal::KILL
            };
            signal(target, sent).unwrap();
            let pids = pod.numbers("pids");
            // After the guard is killed, processes that left their group are not found.
            let found = if end == "guard" { &pids[..2] } else { &pids[..] };
            wait(&format!("the end of {pids:?} after {end}"), || {
                found.iter().all(|pid| !is_running(*pid))
            });
            drop(program);
            for pid in pids.iter().filter(|pid| is_running(**pid)) {
                let _ = signal(*pid, Signal::KILL);
            }
        }
    }
}

/// A replicator that is process 1 adopts all processes that lose their parent.
#[test_support::test]
async fn a_replicator_that_is_process_1_leaves_no_zombies() {
    requirements::root("create a PID namespace");
    let directory = TempDir::new().unwrap();
    let inner = command(&directory.path().join("data"));
    let mut outer = Command::new("unshare");
    outer.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
    outer.arg(inner.get_program()).args(inner.get_args());
    outer.args(["--executor", "exec", "--", "sh", "-c"]);
    // Each command leaves a process that ends soon, a process that has ended, and a process that would stay.
    outer.arg("(sleep 0.01 &); (true &); (setsid sleep 1000 &); exit 0");
    outer
        .stdin(std::process::Stdio::null())
        .stdout(std::process::Stdio::piped());
    let program = TestReplicatorProcess::spawn(outer);
    let replicator = children(program.id())[0].0;
    let (mut node, _) = MockNode::start(program.clients, 30).await;
    node.feed(&MockNodeLog::numbered(30).0).await;
    node.progress(|progress| progress.executed_index == 30).await;
    let left = children(replicator);
    assert!(left.is_empty(), "{left:?}");
}

/// Responds to each line as documented, unless the function `act` does something else.
const LINES_SCRIPT: &str = r#"echo $$ >> starts
   answer() { echo "{\"index\":$1,\"ok\":true,\"result\":\"$(printf 'did %s' $1 | base64)\"}"; }
   while read -r line; do
     index=${line#*\"index\":}; index=${index%%,*}
     echo "$line" >> lines; echo $index >> calls
     times=$(grep -c "^$index$" calls)
     act $index-$times
   done
"#;

fn script(act: &str) -> String {
    format!("act() {{\n index=${{1%-*}}\n case $1 in\n{act}\n *) answer $index;;\n esac\n}}\n{LINES_SCRIPT}")
}

#[test_support::test]
async fn a_process_in_lines_mode_answers_each_operation_with_a_line() {
    let mut pod = SubprocessExecutorFixture::start_lines(&script(""), &[]);
    let mut log = MockNodeLog::of([&b"\x00\xff\n"[..], b"two", b"three"]);
    let mut node = pod.node(&log).await;
    let results = node.results(&[1, 2, 3]).await;
    let results: Vec<_> = results.iter().map(|result| &result.result[..]).collect();
    assert_eq!(results, [b"did 1", b"did 2", b"did 3"]);
    let text = pod.text("lines");
    let first = r#"{"index":1,"term":1,"key":"00000000000000c1/1","operation":"AP8K"}"#;
    assert_eq!(text.lines().next(), Some(first));
    assert_eq!(pod.numbers("starts").len(), 1);
    // A process that ends without a pending operation causes no failure.
    let process = pod.numbers("starts")[0];
    signal(process, Signal::KILL).unwrap();
    wait("the end of the process", || {
        !Path::new(&format!("/proc/{process}")).exists()
    });
    // A process can be waited for only after all its threads have ended, and its first thread may end before the others.
    let threads = |id: &u32| fs::read_dir(format!("/proc/{id}/task")).map_or(0, Iterator::count);
    let guard_has_ended = |id| {
        children(id)
            .iter()
            .all(|(guard, state)| *state == 'Z' && threads(guard) <= 1)
    };
    let id = pod.program().id();
    wait("the end of its guard", || guard_has_ended(id));
    log.push(&b"four"[..]);
    node.feed(&log.0[3..]).await;
    node.progress(|progress| progress.executed_index == 4).await;
    assert_eq!(pod.numbers("starts").len(), 2);
    let metrics = pod.program().get("/metrics").1;
    assert!(
        metrics.contains("\nraft_replicator_attempts_failed_total 0\n"),
        "{metrics}"
    );
}

#[test_support::test]
async fn after_any_failure_a_new_process_starts_with_the_unanswered_operation() {
    let act = r#"2-1) exit 3;;
       3-1) echo "{\"index\":4,\"ok\":true}";;
       4-1) echo what;;
       5-1) sleep 1000;;
       6-1) echo "{\"index\":6,\"error\":\"busy\"}";;
       7-1) answer 7; answer 7;;
       9-1) kill -9 $$;;
       10-1) head -c 3000000 /dev/zero | tr '\0' x; echo;;"#;
    let mut pod = SubprocessExecutorFixture::start_lines(&script(act), &["--attempt-timeout", "1s"]);
    let mut node = pod.node(&MockNodeLog::numbered(12)).await;
    node.progress(|progress| progress.executed_index == 12).await;
    let calls = pod.numbers("calls");
    let all = ReplicatorLifetimeDeliveries {
        recorded_before: 0,
        executed_before: 0,
        indexes: calls.clone(),
    };
    runs::check(&[all]).unwrap();
    for (index, times) in [
        (1, 1),
        (2, 2),
        (3, 2),
        (4, 2),
        (5, 2),
        (6, 2),
        (9, 2),
        (10, 2),
        (12, 1),
    ] {
        let found = calls.iter().filter(|call| **call == index).count();
        assert_eq!(found, times, "{index} in {calls:?}");
    }
    // Every failure but 'busy' ends the process.
    assert_eq!(pod.numbers("starts").len(), 8, "{calls:?}");
    assert!(pod.numbers("starts")[..7].iter().all(|pid| !is_running(*pid)));
}

/// A response above 1 MiB must not be an error, or the operation would be executed again and again.
#[test_support::test]
async fn an_answer_of_any_length_ends_its_operation() {
    let act = r#"1-*) printf '{"result":"'; head -c 3000000 /dev/zero | base64 -w 0; echo '","ok":true,"index":1}';;
       2-*) printf '{"index":2,"ok":true,"trace":[0'; yes ,1 | head -n 2000000 | tr -d '\n'; echo ']}';;
       3-*) printf '{"index":3,"retry":false,"error":"no such account: '; yes 'é' | head -n 2000000 | tr -d '\n'; echo '"}';;
       4-*) printf '{"index":4,"ok":true'; yes ',"a":1' | head -n 400000 | tr -d '\n'; echo '}';;"#;
    let mut pod = SubprocessExecutorFixture::start_lines(&script(act), &["--on-failure", "skip"]);
    let mut node = pod.node(&MockNodeLog::numbered(5)).await;
    let results = node.results(&[1, 2, 3, 4, 5]).await;
    assert!(results[0].result == vec![0; RESULT_BYTES_MAX]);
    let available: Vec<_> = results.iter().map(|result| result.available).collect();
    assert_eq!(available, [true, true, false, false, true]);
    assert_eq!(pod.numbers("calls"), [1, 2, 3, 4, 5]);
    assert_eq!(pod.numbers("starts").len(), 1);
    let letters = pod.text("data/dead-letters.jsonl");
    assert!(
        letters.contains("no such account: éé") && letters.contains("too long"),
        "{letters}"
    );
}

/// Without its guard, a process that moved to its own session is not found. It keeps the output of the other process
/// open.
#[test_support::test]
async fn a_process_that_outlives_a_killed_guard_does_not_block_execution() {
    let act = r"2-1) setsid sh -c 'echo $$ > left; exec sleep 600' & while [ ! -s left ]; do :; done; kill -KILL $PPID; sleep 600;;";
    let mut pod = SubprocessExecutorFixture::start_lines(&script(act), &[]);
    let mut node = pod.node(&MockNodeLog::numbered(3)).await;
    node.progress(|progress| progress.executed_index == 3).await;
    assert_eq!(pod.numbers("calls"), [1, 2, 2, 3]);
    let left = pod.numbers("left")[0];
    assert!(is_running(left), "it has the output open");
    signal(left, Signal::KILL).unwrap();
}

#[test_support::test]
async fn a_skipped_operation_is_recorded_with_the_error_of_the_process() {
    let act = r#"2-*) echo "{\"index\":2,\"error\":\"no such account\",\"retry\":false}";;
       3-*) echo out of luck >&2; exit 4;;"#;
    let more = ["--on-failure", "skip", "--attempts-max", "2"];
    let mut pod = SubprocessExecutorFixture::start_lines(&script(act), &more);
    let mut node = pod.node(&MockNodeLog::numbered(4)).await;
    node.progress(|progress| progress.executed_index == 4).await;
    assert_eq!(pod.numbers("calls"), [1, 2, 3, 3, 4]);
    let letters = fs::read_to_string(pod.path("data/dead-letters.jsonl")).unwrap();
    let errors: Vec<String> = letters
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["error"].to_string())
        .collect();
    assert_eq!(
        errors,
        [
            r#""no such account""#,
            r#""it ended without an answer, by exit code 4: out of luck""#
        ]
    );
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn after_a_kill_only_unrecorded_operations_are_repeated_and_none_is_lost() {
    let seed = variables::number(SEED).unwrap_or_else(rand::random);
    println!("{SEED}={seed}");
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for lines in [false, true] {
        // Each run of the replicator has its own file.
        let act = "*) echo $index >> calls-$(cat run); answer $index;;";
        let mut pod = if lines {
            SubprocessExecutorFixture::start_lines(&script(act), &[])
        } else {
            SubprocessExecutorFixture::start("echo $RAFTLOG_INDEX >> calls-$(cat run)", &[])
        };
        let count = if lines { 500 } else { 200 };
        let log = MockNodeLog::numbered(count);
        let mut executed_before = Vec::new();
        let mut recorded_before = vec![0];
        for run in 0..6 {
            fs::write(pod.path("run"), run.to_string()).unwrap();
            if run > 0 {
                pod.start_replicator();
            }
            let (mut node, position) = MockNode::start(pod.program().clients, count).await;
            executed_before.push(position.executed.unwrap_or_default().index);
            node.feed(log.missing_at(&position)).await;
            if run == 5 {
                node.progress(|progress| progress.executed_index == count).await;
                break;
            }
            let life = Duration::from_millis(random.random_range(0..500));
            let _ = tokio::time::timeout(life, node.progress(|_| false)).await;
            recorded_before.push(node.durable_executed_index);
            // The replicator is stopped, so that it starts no further processes.
            let id = pod.program().id();
            signal(id, Signal::STOP).unwrap();
            wait("the replicator to stop", || is_stopped(id));
            let guards = children(id);
            pod.program.take().unwrap().kill();
            // Remaining processes must not write into the file of the next run.
            for (guard, _) in guards {
                wait("the end of the guard", || !is_running(guard));
            }
        }
        let runs: Vec<ReplicatorLifetimeDeliveries> = executed_before
            .iter()
            .enumerate()
            .map(|(run, &executed_before)| ReplicatorLifetimeDeliveries {
                recorded_before: recorded_before[run],
                executed_before,
                indexes: pod.numbers(&format!("calls-{run}")),
            })
            .collect();
        runs::check(&runs).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}: {runs:?}"));
        let last = runs.last().unwrap().indexes.last();
        assert!(last.is_none_or(|last| *last == count), "seed {seed}");
    }
}
