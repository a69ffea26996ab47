//! A mock node, for tests of a replicator.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
use raftlog_model::entry_operations::{EntryContent, EntryOperations};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::{ChainedHashes, running_hash};
use raftlog_model::submission::{Submission, SubmissionOperations};
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicate_log_response::Message as Answer;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::v1::{
    ExecutorStatus, NodeHello, OperationResult, Position, Progress, Query, QueryAnswer, ReadIndexAnswer,
    ReplicateLogRequest, ReplicateLogResponse, ResultsWanted, SealHistory, Snapshot, SnapshotChunk, Start,
    TakeSnapshot, start,
};
use raftlog_replicate_log::version::VERSION_KEY;
use raftlog_replicate_log::{LogOperation, PackedOperations, ToReplicator};
use raftlog_time::UnixMicros;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tokio_stream::{Stream, StreamExt as _};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::program::WAIT_TIMEOUT;

const TERM: Term = Term(1);

/// An operation in the log of the mock node.
#[derive(Clone)]
pub(crate) struct MockOperation {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) running_hash: u64,
    pub(crate) attributes_hash: u64,
    pub(crate) data: Bytes,
    /// The operations of a submission share it.
    entry: Arc<EntryOperations<'static>>,
}

/// The log of the mock node.
#[derive(Clone, Default)]
pub(crate) struct MockNodeLog(pub(crate) Vec<MockOperation>);

impl MockNodeLog {
    pub(crate) fn of(data: impl IntoIterator<Item = impl Into<Bytes>>) -> Self {
        let mut log = Self::default();
        for data in data {
            log.push(data);
        }
        log
    }

    pub(crate) fn push(&mut self, data: impl Into<Bytes>) {
        let data = data.into();
        let (after, before) = self.end();
        self.append(EntryOperations {
            term: TERM,
            last: after + 1,
            running_hash: running_hash(before.running, after + 1, TERM, &data),
            content: EntryContent::Plain(data),
        });
    }

    /// Appends a submission, whose operations have these data.
    pub(crate) fn submit(&mut self, envelope: &EncodedSubjectAndHeaders, data: &[Bytes]) {
        let operations: Vec<_> = data.iter().map(|data| (envelope.clone(), data.clone())).collect();
        let operations = SubmissionOperations::new(&operations).unwrap();
        let submitter = SubmitterIdentity::new("cn:billing".into()).unwrap();
        let mut submission = Submission::new(operations, submitter, UnixMicros(77));
        let (after, before) = self.end();
        let hashes = submission.hashes(after, TERM, before).last().unwrap();
        submission.attributes_hash = hashes.attributes;
        submission.before = before;
        self.append(EntryOperations {
            term: TERM,
            last: after + submission.operations.count(),
            running_hash: hashes.running,
            content: EntryContent::Submission(Cow::Owned(submission)),
        });
    }

    /// The index and the hashes of the last operation.
    fn end(&self) -> (OperationIndex, ChainedHashes) {
        self.0.last().map_or_default(|last| {
            let hashes = ChainedHashes {
                running: last.running_hash,
                attributes: last.attributes_hash,
            };
            (OperationIndex(last.index), hashes)
        })
    }

    fn append(&mut self, entry: EntryOperations<'static>) {
        let entry = Arc::new(entry);
        let mut operations = Vec::new();
        LogOperation::extend_from(&mut operations, &entry);
        self.0
            .extend(operations.into_iter().map(|operation| MockOperation {
                index: operation.index.0,
                term: operation.term.0,
                running_hash: operation.running_hash,
                attributes_hash: operation.position().attributes_hash,
                data: operation.data,
                entry: Arc::clone(&entry),
            }));
    }

    /// Returns the operations that a replicator at this position does not have.
    pub(crate) fn missing_at(&self, position: &Position) -> &[MockOperation] {
        let held = position.commit.unwrap_or_default().index;
        &self.0[usize::try_from(held).unwrap()..]
    }

    /// `operation-1` to `operation-COUNT`.
    pub(crate) fn numbered(count: u64) -> Self {
        Self::of((1..=count).map(|index| format!("operation-{index}")))
    }
}

/// The message with these entries, which need not be valid.
pub(crate) fn feed_of(entries: &[EntryOperations<'_>], first_index: u64) -> Message {
    let feed = ToReplicator::Feed(PackedOperations::new(
        entries.iter().cloned(),
        OperationIndex(first_index),
    ));
    feed.encode().message.unwrap()
}

/// The identity of a node.
#[derive(Clone, Copy)]
pub(crate) struct MockNodeIdentity {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    pub(crate) node: u32,
}

pub(crate) const NODE_1: MockNodeIdentity = MockNodeIdentity {
    cluster_id: 0xc1,
    member_id: 0x11,
    node: 1,
};

/// An open stream to a replicator.
pub(crate) struct MockNode {
    pub(crate) requests: mpsc::Sender<ReplicateLogRequest>,
    responses: Pin<Box<dyn Stream<Item = Result<ReplicateLogResponse, Status>> + Send + Sync>>,
    executor: ExecutorStatus,
    /// The executed index that would survive a crash, as the replicator last reported it.
    pub(crate) durable_executed_index: u64,
}

impl MockNode {
    /// Opens a stream with an identity.
    pub(crate) async fn open(to: SocketAddr, identity: MockNodeIdentity) -> Self {
        let channel = Endpoint::from_shared(format!("http://{to}"))
            .unwrap()
            .connect()
            .await
            .unwrap();
        Self::open_on(channel, identity).await
    }

    pub(crate) async fn open_on(channel: Channel, identity: MockNodeIdentity) -> Self {
        Self::try_open(channel, identity, Some(raftlog_version::VERSION))
            .await
            .unwrap()
    }

    async fn try_open(
        channel: Channel,
        identity: MockNodeIdentity,
        version: Option<&str>,
    ) -> Result<Self, Status> {
        let (requests, queue) = mpsc::channel(16);
        let MockNodeIdentity {
            cluster_id,
            member_id,
            node,
        } = identity;
        let hello = Message::Hello(NodeHello {
            cluster_id,
            member_id,
            node,
            parent: None,
            log_start: None,
        });
        requests
            .send(ReplicateLogRequest { message: Some(hello) })
            .await
            .unwrap();
        let mut request = Request::new(ReceiverStream::new(queue));
        if let Some(version) = version {
            request
                .metadata_mut()
                .insert(VERSION_KEY, version.parse().unwrap());
        }
        let responses = ReplicatorClient::new(channel)
            .replicate_log(request)
            .await?
            .into_inner();
        Ok(Self {
            requests,
            responses: Box::pin(responses),
            executor: ExecutorStatus::default(),
            durable_executed_index: 0,
        })
    }

    /// Returns the error of a port without the service.
    pub(crate) async fn rejected(to: SocketAddr) -> Status {
        Self::rejected_with(to, Some(raftlog_version::VERSION)).await
    }

    /// Returns the error for a node that states this version.
    pub(crate) async fn rejected_with(to: SocketAddr, version: Option<&str>) -> Status {
        let channel = Endpoint::from_shared(format!("http://{to}"))
            .unwrap()
            .connect()
            .await
            .unwrap();
        Self::try_open(channel, NODE_1, version).await.err().unwrap()
    }

    /// Opens a stream, and continues after the last operation of the replicator. `commit` is the commit index of the
    /// node.
    pub(crate) async fn start(to: SocketAddr, commit: u64) -> (Self, Position) {
        Self::start_as(to, NODE_1, commit).await
    }

    /// Opens a stream, and feeds all operations of a log that the replicator does not have.
    pub(crate) async fn start_with(to: SocketAddr, log: &MockNodeLog) -> Self {
        let commit = log.0.len() as u64;
        let (node, position) = Self::start(to, commit).await;
        for batch in log.missing_at(&position).chunks(100) {
            node.feed(batch).await;
        }
        node
    }

    /// Like [`MockNode::start`], with another identity.
    pub(crate) async fn start_as(
        to: SocketAddr,
        identity: MockNodeIdentity,
        commit: u64,
    ) -> (Self, Position) {
        let mut node = Self::open(to, identity).await;
        let position = node.position().await;
        let resume_from = position.commit.unwrap_or_default().index + 1;
        node.send(Message::Start(Start {
            action: Some(start::Action::ResumeFrom(resume_from)),
            commit_index: commit,
            attributes_from: 0,
            snapshot_follows: false,
            new_member_after: 0,
        }))
        .await;
        if position.cap.is_some() {
            // A cap drops only chunks.
            let sealing = SealHistory { retain_all: false };
            node.send(Message::SealHistory(sealing)).await;
        }
        (node, position)
    }

    /// From now on, a task responds to all requests for a read index. Otherwise, watches end after 5 s without an operation.
    pub(crate) fn keep_confirming_contact(&mut self) {
        let (others, queue) = mpsc::unbounded_channel::<Result<ReplicateLogResponse, Status>>();
        let mut responses =
            std::mem::replace(&mut self.responses, Box::pin(UnboundedReceiverStream::new(queue)));
        let requests = self.requests.clone();
        tokio::spawn(async move {
            while let Some(response) = responses.next().await {
                let message = response.as_ref().ok().and_then(|it| it.message.as_ref());
                let is_open = if let Some(Answer::ReadIndex(request)) = message {
                    let message = Some(Message::ReadIndex(ReadIndexAnswer {
                        id: request.id,
                        ..Default::default()
                    }));
                    requests.send(ReplicateLogRequest { message }).await.is_ok()
                } else {
                    others.send(response).is_ok()
                };
                if !is_open {
                    return;
                }
            }
        });
    }

    pub(crate) async fn send(&self, message: Message) {
        self.requests
            .send(ReplicateLogRequest {
                message: Some(message),
            })
            .await
            .unwrap();
    }

    /// Feeds consecutive operations. Like a real node, it also sends the rest of the last submission.
    pub(crate) async fn feed(&self, operations: &[MockOperation]) {
        let of_entries = operations.chunk_by(|one, next| Arc::ptr_eq(&one.entry, &next.entry));
        let entries: Vec<_> = of_entries
            .map(|operations| (*operations[0].entry).clone())
            .collect();
        let first_index = operations.first().map_or(0, |first| first.index);
        self.send(feed_of(&entries, first_index)).await;
    }

    /// Returns the next response, or the error that ended the stream. Statuses of the executor are stored. While clients watch, requests
    /// for a read index come at any time.
    pub(crate) async fn next(&mut self) -> Result<Option<Answer>, Status> {
        loop {
            let response = timeout(WAIT_TIMEOUT, self.responses.try_next())
                .await
                .expect("the replicator answers");
            match response?.and_then(|response| response.message) {
                Some(Answer::Executor(status)) => self.executor = status,
                Some(Answer::Volume(_)) => {}
                other => {
                    if let Some(Answer::Progress(progress)) = &other {
                        self.durable_executed_index = progress.durable_executed_index;
                    }
                    return Ok(other);
                }
            }
        }
    }

    /// Waits for a status of the executor that `enough` accepts.
    pub(crate) async fn executor(&mut self, enough: impl Fn(&ExecutorStatus) -> bool) -> ExecutorStatus {
        while !enough(&self.executor) {
            let response = timeout(WAIT_TIMEOUT, self.responses.try_next()).await;
            let response = response.unwrap_or_else(|_| panic!("the executor stays as {:?}", self.executor));
            if let Some(Answer::Executor(status)) = response.unwrap().unwrap().message {
                self.executor = status;
            }
        }
        self.executor.clone()
    }

    /// Requests the results of operations, and waits for them. Returns them by index: that of a skipped operation waits for the disk, so
    /// it may come after later ones.
    pub(crate) async fn results(&mut self, indexes: &[u64]) -> Vec<OperationResult> {
        let indexes = indexes.to_vec();
        let mut results = Vec::new();
        let count = indexes.len();
        self.send(Message::ResultsWanted(ResultsWanted { indexes })).await;
        while results.len() < count {
            match self.next().await.unwrap() {
                Some(Answer::Results(more)) => results.extend(more.results),
                Some(Answer::Progress(_) | Answer::ReadIndex(_)) => {}
                other => panic!("{other:?}"),
            }
        }
        results.sort_by_key(|result| result.index);
        results
    }

    /// Sends a query to the executor, and waits for the response.
    pub(crate) async fn query(&mut self, id: u64, query: &'static str) -> QueryAnswer {
        let query = query.into();
        self.send(Message::Query(Query { id, query })).await;
        loop {
            match self.next().await.unwrap() {
                Some(Answer::Query(response)) => return response,
                Some(Answer::Progress(_) | Answer::ReadIndex(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Requests a snapshot, and waits for it.
    pub(crate) async fn take_snapshot(&mut self, id: u64) -> SnapshotChunk {
        self.send(Message::TakeSnapshot(TakeSnapshot { id })).await;
        loop {
            match self.next().await.unwrap() {
                Some(Answer::Snapshot(chunk)) => return chunk,
                Some(Answer::Progress(_) | Answer::ReadIndex(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Sends the first `bytes` bytes of a snapshot, one at a time.
    pub(crate) async fn restore(&self, snapshot: Snapshot, state: &Bytes, bytes: usize) {
        let commit_index = snapshot.place.unwrap_or_default().index;
        self.send(Message::Start(Start {
            action: Some(start::Action::Restore(snapshot)),
            commit_index,
            attributes_from: 0,
            snapshot_follows: false,
            new_member_after: 0,
        }))
        .await;
        for at in 0..bytes {
            let message = Some(Message::Restore(SnapshotChunk {
                offset: at as u64,
                data: state.slice(at..=at),
                ..SnapshotChunk::default()
            }));
            // The replicator ends the stream as soon as it sees that a snapshot is invalid. The test then reads why.
            if self.requests.send(ReplicateLogRequest { message }).await.is_err() {
                return;
            }
        }
    }

    pub(crate) async fn position(&mut self) -> Position {
        match self.next().await.unwrap() {
            Some(Answer::Position(position)) => position,
            other => panic!("{other:?}"),
        }
    }

    /// Waits for a position in the middle of a stream.
    pub(crate) async fn position_again(&mut self) -> Position {
        loop {
            match self.next().await.unwrap() {
                Some(Answer::Position(position)) => return position,
                Some(Answer::Progress(_) | Answer::ReadIndex(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Waits for progress that `enough` accepts.
    pub(crate) async fn progress(&mut self, enough: impl Fn(&Progress) -> bool) -> Progress {
        loop {
            match self.next().await.unwrap() {
                Some(Answer::Progress(progress)) if enough(&progress) => return progress,
                Some(Answer::Progress(_) | Answer::ReadIndex(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Waits for a request for the read index, and responds to it. `None` means that there is no leader.
    pub(crate) async fn serve_read_index(&mut self, index: Option<u64>) {
        loop {
            match self.next().await.unwrap() {
                Some(Answer::ReadIndex(request)) => {
                    let refused = index.is_none();
                    let index = index.unwrap_or(0);
                    return self
                        .send(Message::ReadIndex(ReadIndexAnswer {
                            id: request.id,
                            index,
                            refused,
                        }))
                        .await;
                }
                Some(Answer::Progress(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Waits until the replicator ends the stream, and returns the error.
    pub(crate) async fn ended(&mut self) -> Status {
        loop {
            match self.next().await {
                Err(status) => return status,
                Ok(None) => panic!("the stream ended without a reason"),
                Ok(Some(_)) => {}
            }
        }
    }
}
