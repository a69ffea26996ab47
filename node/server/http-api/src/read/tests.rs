//! Event streams that share a feed, at a mock of the replicator. The clock is simulated.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::Request;
use http_body_util::BodyExt as _;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prost::Message;
use raftlog_access::{AuthorizedReadScope, ReadAuthorizer};
use raftlog_net::budget::ClientFairnessKey;
use raftlog_net::streams::grpc::prefix;
use raftlog_net::streams::{
    BackpressuredHttpBody, BackpressuredHttpBodyWriter, StreamLimiter, StreamSlot, StreamSlotKind,
};
use raftlog_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::body::Body;

use super::upstream::ReplicatorReadClient;
use super::{HttpLogReadOptions, WatchFanoutRegistry, follow};
use crate::backend::ReplicatorReadBackend;
use crate::metrics::HttpApiMetrics;
use crate::shared::ResponseMemoryBudgets;

/// Sends each operation in a message of its own, and counts its calls.
struct MockReadBackend {
    data_bytes: usize,
    commit: watch::Sender<u64>,
    /// Watches break off.
    fails: watch::Sender<bool>,
    watches: AtomicUsize,
    reads: AtomicUsize,
    slots: Arc<StreamLimiter>,
    budgets: ResponseMemoryBudgets,
    groups: Arc<WatchFanoutRegistry>,
}

fn operation(index: u64, data_bytes: usize) -> v1::LoggedOperation {
    v1::LoggedOperation {
        index,
        running_hash: index,
        data: vec![b'.'; data_bytes].into(),
        ..Default::default()
    }
}

fn token(index: u64) -> String {
    format!("1.{:016x}{index:016x}{index:016x}", 0xc1)
}

async fn send(writer: &mut BackpressuredHttpBodyWriter, message: &impl Message) {
    writer.write(&prefix(message.encoded_len())).await;
    writer.write(&message.encode_to_vec()).await;
    writer.ready().await;
}

#[tonic::async_trait]
impl ReplicatorReadBackend for MockReadBackend {
    fn slot(
        &self,
        kind: StreamSlotKind,
        address: Option<SocketAddr>,
        client: ClientFairnessKey,
    ) -> Result<Arc<StreamSlot>, Status> {
        Ok(self.slots.take_for(kind, address, client).unwrap())
    }

    async fn read_many(
        &self,
        _: &Arc<StreamSlot>,
        _: &ReadAuthorizer,
        _: Vec<v1::ReadRequest>,
    ) -> Result<Body, Status> {
        Err(Status::unimplemented("it has only streams"))
    }

    async fn read(
        &self,
        _: &Arc<StreamSlot>,
        _: AuthorizedReadScope,
        request: &v1::ReadRequest,
    ) -> Result<Body, Status> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let first = v1::ReadResponse {
            operations: vec![operation(request.from_index, self.data_bytes)],
            commit_index: *self.commit.borrow(),
            searched_through: Some(request.from_index),
            ..Default::default()
        };
        let (mut writer, body) = BackpressuredHttpBodyWriter::open(None);
        tokio::spawn(async move { send(&mut writer, &first).await });
        Ok(Body::new(body))
    }

    async fn list_subjects(
        &self,
        _: &Arc<StreamSlot>,
        _: AuthorizedReadScope,
        _: &v1::ListSubjectsRequest,
    ) -> Result<Body, Status> {
        Err(Status::unimplemented("it has only operations"))
    }

    async fn watch(
        &self,
        _: &Arc<StreamSlot>,
        _: AuthorizedReadScope,
        request: &v1::WatchRequest,
    ) -> Result<Body, Status> {
        self.watches.fetch_add(1, Ordering::Relaxed);
        let from = request.from_index;
        let data_bytes = self.data_bytes;
        let mut commits = self.commit.subscribe();
        let (mut writer, body) = BackpressuredHttpBodyWriter::open(None);
        let closed = writer.closed();
        let mut fails = self.fails.subscribe();
        let sending = async move {
            // The first message is a keep-alive message.
            for index in from - 1..=u64::MAX {
                let commit_index = *commits.wait_for(|commit| *commit >= index).await.unwrap();
                let message = v1::WatchResponse {
                    operations: Vec::from_iter((index >= from).then(|| operation(index, data_bytes))),
                    commit_index,
                    resume_token: token(index),
                    searched_through: Some(index),
                    ..Default::default()
                };
                send(&mut writer, &message).await;
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                () = closed => {}
                _ = fails.changed() => {}
                () = sending => {}
            }
        });
        Ok(Body::new(body))
    }
}

impl MockReadBackend {
    fn new(data_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            data_bytes,
            commit: watch::Sender::new(0),
            fails: watch::Sender::new(false),
            watches: AtomicUsize::new(0),
            reads: AtomicUsize::new(0),
            slots: StreamLimiter::new(4_096, 2, &Gauge::default(), &Counter::default()),
            budgets: ResponseMemoryBudgets::new(&HttpApiMetrics::default()),
            groups: WatchFanoutRegistry::new(),
        })
    }

    /// Opens streams, and reads their first operation. In an empty log, they have subscribed then.
    async fn streams(self: &Arc<Self>, count: usize) -> Vec<TestSseResponse> {
        let request = Request::get("/").header("accept", "text/event-stream");
        let (request, ()) = request.body(()).unwrap().into_parts();
        let mut streams = Vec::new();
        for _ in 0..count {
            let slot = self
                .slot(StreamSlotKind::Following, None, ClientFairnessKey::default())
                .unwrap();
            let calls = ReplicatorReadClient {
                replicator: Arc::clone(self) as _,
                slot: Arc::clone(&slot),
                budgets: self.budgets.clone(),
                reader: ReadAuthorizer::default(),
                visibility: AuthorizedReadScope::Full,
            };
            let selection = HttpLogReadOptions::of(&request).unwrap();
            let following = Gauge::default();
            let follower = follow::start(selection, calls, &self.groups, &following).await;
            let follower = follower.unwrap().unwrap();
            let (mut writer, body) = BackpressuredHttpBodyWriter::open(None);
            slot.spawn(async move {
                drop(follower.run(&mut writer).await);
                writer.ready().await;
            });
            streams.push(TestSseResponse(body, String::new()));
        }
        self.commit.send_modify(|commit| *commit = (*commit).max(1));
        for stream in &mut streams {
            stream.expect(1).await;
        }
        streams
    }

    fn calls(&self) -> [usize; 2] {
        [&self.watches, &self.reads].map(|count| count.load(Ordering::Relaxed))
    }
}

/// A response, and its text that is not taken yet.
struct TestSseResponse(BackpressuredHttpBody, String);

impl TestSseResponse {
    /// Takes the next event with an operation, and checks its ID.
    async fn expect(&mut self, index: u64) {
        loop {
            if let Some((event, rest)) = self.1.split_once("\n\n") {
                let id = format!("id: {}\n", token(index));
                let is_position = event.contains("\nevent: position");
                assert!(is_position || event.starts_with(&id), "{index}: {event:.99}");
                self.1 = rest.to_owned();
                if !is_position {
                    return;
                }
            } else {
                let piece = self.0.frame().await.unwrap().unwrap().into_data().unwrap();
                self.1.push_str(str::from_utf8(&piece).unwrap());
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn streams_of_a_large_group_do_not_pause() {
    let mock = MockReadBackend::new(1);
    let mut streams = mock.streams(200).await;
    let began = Instant::now();
    for index in 2..5 {
        mock.commit.send_replace(index);
        for stream in &mut streams {
            stream.expect(index).await;
        }
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn late_streams_catch_up_from_the_tail_without_a_call() {
    let mock = MockReadBackend::new(100);
    let mut streams = mock.streams(3).await;
    mock.commit.send_replace(1_000);
    sleep(Duration::from_mins(1)).await;
    for stream in &mut streams {
        for index in 2..=1_000 {
            stream.expect(index).await;
        }
    }
    assert_eq!(mock.calls(), [3, 0]);
}

#[tokio::test(start_paused = true)]
async fn streams_behind_the_tail_share_their_reads_and_open_no_watch() {
    const LAST: u64 = 150;
    let mock = MockReadBackend::new(64 << 10);
    let mut streams = mock.streams(3).await;
    mock.commit.send_replace(LAST);
    sleep(Duration::from_mins(1)).await;
    for index in 2..=LAST + 1 {
        mock.commit.send_replace(index.max(LAST));
        for stream in &mut streams {
            stream.expect(index).await;
        }
    }
    let [watches, reads] = mock.calls();
    assert_eq!(watches, 3);
    assert!((1..LAST).contains(&(reads as u64)), "{reads} reads");
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_begins_behind_the_tail_keeps_its_watch_until_it_is_there() {
    let mock = MockReadBackend::new(64 << 10);
    let _early = mock.streams(2).await;
    mock.commit.send_replace(150);
    sleep(Duration::from_mins(1)).await;
    let before = mock.calls();
    let mut late = mock.streams(1).await;
    for index in 2..=150 {
        late[0].expect(index).await;
    }
    assert_eq!(mock.calls(), [before[0] + 1, before[1]]);
}

#[tokio::test(start_paused = true)]
async fn a_late_stream_gets_what_a_failed_feed_has_seen() {
    let mock = MockReadBackend::new(64 << 10);
    let mut streams = mock.streams(2).await;
    mock.commit.send_replace(150);
    sleep(Duration::from_secs(1)).await;
    mock.fails.send_replace(true);
    sleep(Duration::from_secs(1)).await;
    for stream in &mut streams {
        for index in 2..=150 {
            stream.expect(index).await;
        }
    }
}
