//! A driver that is a process.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::oneshot;

/// The calls without a response, by `id`; `None` once the process has ended.
type PendingDriverCalls = Arc<Mutex<Option<BTreeMap<u64, oneshot::Sender<Value>>>>>;

#[derive(Debug)]
pub(super) struct SdkTestDriverProcess {
    input: tokio::sync::Mutex<ChildStdin>,
    waiting: PendingDriverCalls,
    calls: AtomicU64,
    _process: Child,
}

impl SdkTestDriverProcess {
    pub(super) fn start(command: std::process::Command, addresses: &str) -> Self {
        let mut command = Command::from(command);
        command
            .arg(addresses)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let started = command.kill_on_drop(true).spawn();
        let mut process = started.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        let waiting = Arc::new(Mutex::new(Some(BTreeMap::new())));
        let output = process.stdout.take().expect("it is piped");
        tokio::spawn(dispatch_responses(output, Arc::clone(&waiting)));
        // Node.js makes its stderr non-blocking. If that were the pipe of the tests, their writes would fail whenever it is full.
        let errors = process.stderr.take().expect("it is piped");
        tokio::spawn(relay_stderr(errors));
        Self {
            input: process.stdin.take().expect("it is piped").into(),
            waiting,
            calls: AtomicU64::new(1),
            _process: process,
        }
    }

    pub(super) async fn call(&self, mut call: Value) -> Value {
        let id = self.calls.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        if let Some(waiting) = &mut *self.waiting.lock().expect("nothing panics with it") {
            waiting.insert(id, sender);
        } else {
            drop(sender);
        }
        call["id"] = json!(id);
        let line = format!("{call}\n");
        let written = self.input.lock().await.write_all(line.as_bytes()).await;
        written.expect("the driver has ended");
        response.await.expect("the driver has ended")
    }
}

async fn dispatch_responses(output: ChildStdout, waiting: PendingDriverCalls) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let response: Value = serde_json::from_str(&line).unwrap_or_default();
        let mut waiting = waiting.lock().expect("nothing panics with it");
        let caller = response["id"]
            .as_u64()
            .and_then(|id| waiting.as_mut()?.remove(&id));
        let Some(caller) = caller else {
            eprintln!("the driver printed a line that answers no call: {line}");
            break;
        };
        // The caller may have stopped waiting.
        let _ = caller.send(response);
    }
    *waiting.lock().expect("nothing panics with it") = None;
}

async fn relay_stderr(errors: ChildStderr) {
    let mut lines = BufReader::new(errors).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        eprintln!("{}", String::from_utf8_lossy(&line));
    }
}
