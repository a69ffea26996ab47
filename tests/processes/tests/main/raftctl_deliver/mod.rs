//! `raftctl deliver` with real endpoints and commands. `delivery::libraries` checks its events and signatures, and `security::deliver`
//! its credentials.

mod answers;
mod commands;
mod contents;
mod limits;
mod outages;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use axum::http::{HeaderMap, StatusCode, Uri};
use bytes::Bytes;
use processes::cluster::TestCluster;
use processes::http;
use processes::process::TestProcess;
use processes::wait::eventually;
use raftlog_client::NewOperation;
use rustix::process::Signal;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::delivery::append;

#[derive(Clone, Debug)]
struct RecordedHttpDeliveryRequest {
    at: Instant,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
}

impl RecordedHttpDeliveryRequest {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    fn index(&self) -> u64 {
        self.header("raftlog-index").parse().unwrap()
    }
}

/// A status, the value of `Retry-After`, and a body.
type MockWebhookResponse = (u16, &'static str, String);

fn status(code: u16) -> MockWebhookResponse {
    (code, "", String::new())
}

/// An HTTP server that records its requests. It ends when it is dropped.
struct MockHttpDeliveryEndpoint {
    address: String,
    requests: Arc<Mutex<Vec<(RecordedHttpDeliveryRequest, u16)>>>,
    _server: JoinSet<std::io::Result<()>>,
}

impl MockHttpDeliveryEndpoint {
    async fn start<F>(
        response: impl Fn(RecordedHttpDeliveryRequest) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = MockWebhookResponse> + Send,
    {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        let handler = move |uri, headers, body| async move {
            let at = Instant::now();
            let request = RecordedHttpDeliveryRequest {
                at,
                uri,
                headers,
                body,
            };
            let (code, retry_after, text) = response(request.clone()).await;
            recorded.lock().unwrap().push((request, code));
            (
                StatusCode::from_u16(code).unwrap(),
                [("retry-after", retry_after)],
                text,
            )
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        Self {
            address,
            requests,
            _server: server,
        }
    }

    /// The requests that got this status, in the order of the responses.
    fn requests_with_status(&self, code: u16) -> Vec<RecordedHttpDeliveryRequest> {
        let requests = self.requests.lock().unwrap();
        let chosen = requests.iter().filter(|(_, own)| *own == code);
        chosen.map(|(request, _)| request.clone()).collect()
    }

    /// The indexes that got 200, by subject, in the order of their first delivery.
    fn accepted(&self) -> BTreeMap<String, Vec<u64>> {
        let mut all = BTreeMap::<_, Vec<u64>>::new();
        for request in self.requests_with_status(200) {
            let own = all.entry(request.header("ce-subject").to_owned()).or_default();
            if !own.contains(&request.index()) {
                own.push(request.index());
            }
        }
        all
    }
}

/// Appends operations to the subjects `PREFIX0`, `PREFIX1` and so on in turn. Returns their indexes by subject.
async fn append_rounds(
    cluster: &TestCluster,
    prefix: &str,
    subjects: u64,
    rounds: u64,
) -> BTreeMap<String, Vec<u64>> {
    let subject = |number: u64| format!("{prefix}{}", number % subjects);
    let numbers = 0..subjects * rounds;
    let operations = numbers
        .clone()
        .map(|number| NewOperation::new("x").subject(subject(number)));
    let first = append(cluster, operations).await;
    let mut all = BTreeMap::<_, Vec<u64>>::new();
    numbers.for_each(|number| all.entry(subject(number)).or_default().push(first + number));
    all
}

/// Starts `raftctl deliver` with arguments that white space separates.
pub(crate) fn deliver(cluster: &TestCluster, line: &str) -> TestProcess {
    let words: Vec<&str> = ["deliver"].into_iter().chain(line.split_whitespace()).collect();
    cluster.start_raftctl("deliver", &words)
}

/// Sends SIGTERM, expects a clean end, and returns all output.
pub(crate) async fn stop(process: &mut TestProcess) -> String {
    process.signal(Signal::TERM);
    assert_eq!(process.wait().await.code(), Some(0));
    [process.stdout(), process.stderr()].concat().join("\n")
}

/// Waits until `/status` has these values at these JSON pointers, and returns it.
pub(crate) async fn wait_for_status(port: u16, expected: Value) -> Value {
    eventually(&format!("the status to have {expected}"), async || {
        let status: Value = serde_json::from_str(&http::get(port, "/status").await?.body).unwrap();
        let mut values = expected.as_object().unwrap().iter();
        if values.all(|(pointer, value)| status.pointer(pointer) == Some(value)) {
            Ok(status)
        } else {
            Err(status.to_string())
        }
    })
    .await
}

async fn wait_until_declared(process: &mut TestProcess) {
    let is_start = |line: &str| line.contains("delivering the operations of consumer");
    process.wait_for_line_after(0, "its start", is_start).await;
}
