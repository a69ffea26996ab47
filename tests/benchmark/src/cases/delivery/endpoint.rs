//! An HTTP endpoint that counts operations and checks their order.

use std::{
    collections::HashMap,
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use axum::extract::{DefaultBodyLimit, State};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::timeout};

use crate::server::TIMEOUT;

/// How the endpoint responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MockHttpEndpointBehaviour {
    pub(super) latency: Duration,
    /// The subject for which the endpoint returns 500.
    pub(super) failing: Option<&'static str>,
}

/// Holds back all requests until it is opened, so that a backlog can be built first. Ends when it is dropped.
pub(super) struct CountingHttpEndpoint {
    pub(super) url: String,
    shared: Arc<CountingEndpointState>,
    _server: JoinSet<()>,
}

struct CountingEndpointState {
    behaviour: MockHttpEndpointBehaviour,
    is_open: watch::Sender<bool>,
    received: watch::Sender<HttpDeliveryTally>,
    /// While the endpoint is down: the number of requests that got 503.
    rejected: watch::Sender<Option<u64>>,
}

#[derive(Default)]
struct HttpDeliveryTally {
    /// The number of operations, without repeats and without those that came after a later one of their subject.
    operations: u64,
    /// The last index of each subject.
    last: HashMap<String, u64>,
}

#[derive(Deserialize)]
struct DeliveredCloudEvent<'a> {
    subject: &'a str,
    raftlogindex: &'a str,
}

impl CountingHttpEndpoint {
    pub(super) async fn start(behaviour: MockHttpEndpointBehaviour) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}/", listener.local_addr()?);
        let shared = Arc::new(CountingEndpointState {
            behaviour,
            is_open: watch::Sender::new(false),
            received: watch::Sender::default(),
            rejected: watch::Sender::default(),
        });
        let router = axum::Router::new()
            .fallback(receive)
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&shared));
        let mut server = JoinSet::new();
        server.spawn(async { drop(axum::serve(listener, router).await) });
        Ok(Self {
            url,
            shared,
            _server: server,
        })
    }

    /// Responds with 503 for this time from the first request on, and returns the number of those requests. The outage ends directly after
    /// the next request, which is the worst moment for a caller that waits between its attempts.
    pub(super) async fn be_down_for(&self, time: Duration) -> Result<u64> {
        let mut rejected = self.shared.rejected.subscribe();
        let mut more_than = async |requests| {
            let waited = timeout(TIMEOUT, rejected.wait_for(|now| *now > Some(requests))).await;
            waited
                .map(drop)
                .context("the endpoint gets no request; run with --keep and see the logs")
        };
        self.shared.rejected.send_replace(Some(0));
        self.shared.is_open.send_replace(true);
        more_than(0).await?;
        tokio::time::sleep(time).await;
        let requests = self.shared.rejected.borrow().unwrap_or_default();
        more_than(requests).await?;
        self.shared.rejected.send_replace(None);
        Ok(requests)
    }

    /// Opens the endpoint, and returns the time until this many operations have arrived, each in the order of its subject.
    pub(super) async fn time_for(&self, operations: u64) -> Result<Duration> {
        let mut received = self.shared.received.subscribe();
        let began = Instant::now();
        self.shared.is_open.send_replace(true);
        loop {
            let now = received.borrow_and_update().operations;
            if now >= operations {
                return Ok(began.elapsed());
            }
            if timeout(TIMEOUT, received.changed()).await.is_err() {
                bail!(
                    "only {now} of {operations} operations arrived in order; run with --keep and see the logs"
                );
            }
        }
    }
}

async fn receive(
    State(shared): State<Arc<CountingEndpointState>>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    // The sender lives as long as `shared`.
    let _ = shared.is_open.subscribe().wait_for(|is_open| *is_open).await;
    let count = |rejected: &mut Option<u64>| rejected.as_mut().map(|requests| *requests += 1).is_some();
    if shared.rejected.send_if_modified(count) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    let MockHttpEndpointBehaviour { latency, failing } = shared.behaviour;
    let due = tokio::time::Instant::now() + latency;
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let events = match (header("ce-subject"), header("ce-raftlogindex")) {
        (Some(subject), Some(raftlogindex)) => vec![DeliveredCloudEvent {
            subject,
            raftlogindex,
        }],
        _ => match serde_json::from_slice(&body) {
            Ok(events) => events,
            Err(_) => return StatusCode::BAD_REQUEST,
        },
    };
    if !latency.is_zero() {
        tokio::time::sleep_until(due).await;
    }
    if events.iter().any(|event| Some(event.subject) == failing) {
        return StatusCode::INTERNAL_SERVER_ERROR;
    }
    shared.received.send_modify(|received| {
        for event in events {
            let index = event.raftlogindex.parse::<u64>().unwrap_or_default();
            let last = received.last.entry(event.subject.to_owned()).or_default();
            received.operations += u64::from(index > *last);
            *last = index.max(*last);
        }
    });
    StatusCode::OK
}
