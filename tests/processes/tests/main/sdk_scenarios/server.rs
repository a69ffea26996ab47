//! Nodes that share a log in memory. They keep the contract of sessions, conditions and resume tokens, and misbehave as they are told.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures::StreamExt as _;
use raftlog_proto::v1::consumers_server::ConsumersServer;
use raftlog_proto::v1::operation_log_server::{OperationLog, OperationLogServer};
use raftlog_proto::v1::operations_server::{Operations, OperationsServer};
use raftlog_proto::v1::{self, AppendRequest, LoggedOperation, SubmissionOutcome};
use raftlog_proto::{error, reason};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::codegen::BoxStream;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

/// The size of the result of an operation whose data begins with `large`.
pub(super) const LARGE_BYTES: usize = 60_000;
/// `ReadMany` responds to a load of this subject with `needs_stream`.
pub(super) const LONG_SUBJECT: &str = "long";
/// `ReadMany` rejects a load of this subject.
pub(super) const FORBIDDEN_SUBJECT: &str = "forbidden";
/// As in a real node.
const RESULT_BYTES_MAX: usize = 3 << 20;

/// The fault that a node injects into an `Append` request.
#[derive(Debug, Clone)]
pub(super) enum MockAppendFault {
    /// The call fails, and nothing is appended.
    Fail(Status),
    /// Each submission is rejected in its outcome, for this reason.
    Reject(&'static str),
    /// The submissions are appended, and the call fails.
    AppendAndFail(Status),
    /// The submissions are appended, and are `NOT_EXECUTED`, with this cause if any.
    NotExecuted(Option<&'static str>),
    /// The submissions are appended, and the response never comes.
    AppendAndHang,
}

/// The fault that a node injects into a read or a watch.
#[derive(Debug, Clone)]
pub(super) enum MockStreamFault {
    /// It fails after this many operations.
    FailAfter(usize, Status),
    /// It ends without an error after this many operations.
    EndAfter(usize),
    /// It leaves out the second operation.
    Gap,
}

/// Faults for the next calls, and for all calls after them.
#[derive(Debug)]
pub(super) struct FaultScript<T> {
    pub(super) next: VecDeque<T>,
    pub(super) always: Option<T>,
}

impl<T> Default for FaultScript<T> {
    fn default() -> Self {
        Self {
            next: VecDeque::new(),
            always: None,
        }
    }
}

impl<T: Clone> FaultScript<T> {
    fn take(&mut self) -> Option<T> {
        self.next.pop_front().or_else(|| self.always.clone())
    }
}

#[derive(Debug, Default)]
pub(super) struct MockSdkClusterState {
    pub(super) log: Vec<LoggedOperation>,
    pub(super) requests: Vec<AppendRequest>,
    pub(super) appends: FaultScript<MockAppendFault>,
    /// The faults of `appends` begin at the first request with more submissions than this.
    pub(super) faults_begin_above: Option<usize>,
    /// One of these is appended just before each submission.
    pub(super) rivals: Vec<v1::NewOperation>,
    /// The first index of each read, load and watch.
    pub(super) read_from: Vec<u64>,
    pub(super) streams: FaultScript<MockStreamFault>,
    /// The `expired_through` and `expiry_checksum` of all messages of streams, and those of each request for a stream.
    pub(super) expiry: (u64, u64),
    pub(super) requested_expiry: Vec<(Option<u64>, u64)>,
    /// The number of calls of `Read`.
    pub(super) read_streams: usize,
    /// Every call of `ReadMany` fails in this way.
    pub(super) read_many_rejection: Option<Status>,
    pub(super) queries: FaultScript<Status>,
    /// How the next pulls fail.
    pub(super) pulls: VecDeque<Status>,
    /// The nodes that have lost contact with the others.
    pub(super) isolated: BTreeSet<u32>,
    /// The node that has responded to the last append.
    pub(super) last_node: u32,
    /// For each open session, the index of each sequence.
    pub(super) sessions: BTreeMap<String, BTreeMap<u64, u64>>,
    pub(super) opened: u64,
}

#[derive(Debug, Clone)]
pub(super) struct MockSdkCluster {
    state: Arc<Mutex<MockSdkClusterState>>,
    /// While this is true, appends wait, without an effect or a response. `ReadMany` reads the log, and then waits.
    pub(super) held: watch::Sender<bool>,
    /// The number of loads in each call of `ReadMany`.
    pub(super) load_batches: watch::Sender<Vec<usize>>,
    /// An address at which nothing listens, as that of a leader behind a port-forward.
    pub(super) unreachable: String,
}

#[derive(Clone)]
pub(super) struct MockSdkNode(u32, MockSdkCluster);

impl MockSdkCluster {
    /// Starts two nodes, and returns their addresses too.
    pub(super) async fn start() -> (Self, Vec<String>) {
        let cluster = Self {
            state: Arc::default(),
            held: watch::Sender::new(false),
            load_batches: watch::Sender::default(),
            unreachable: format!("127.0.0.1:{}", test_support::port::reserve()),
        };
        let mut addresses = Vec::new();
        for number in 1..=2 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            let node = MockSdkNode(number, cluster.clone());
            let server = Server::builder()
                .add_service(OperationsServer::new(node.clone()))
                .add_service(ConsumersServer::new(node.clone()))
                .add_service(OperationLogServer::new(node));
            tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true))));
        }
        (cluster, addresses)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, MockSdkClusterState> {
        self.state.lock().unwrap()
    }
}

fn rejected(reason: &str, metadata: &[(&str, String)]) -> SubmissionOutcome {
    let metadata = metadata
        .iter()
        .map(|(key, value)| ((*key).to_owned(), value.clone()));
    SubmissionOutcome {
        error_reason: reason.to_owned(),
        error_message: format!("the scenario says {reason}"),
        error_metadata: metadata.collect(),
        ..Default::default()
    }
}

impl MockSdkClusterState {
    /// Forgets everything but the sessions.
    pub(super) fn reset(&mut self) {
        *self = Self {
            sessions: std::mem::take(&mut self.sessions),
            opened: self.opened,
            ..Self::default()
        };
    }

    pub(super) fn push(&mut self, operation: v1::NewOperation) {
        self.log.push(LoggedOperation {
            index: self.log.len() as u64 + 1,
            term: 1,
            data: operation.data,
            subject: operation.subject,
            headers: operation.headers,
            time_micros: 1,
            ..Default::default()
        });
    }

    fn append(&mut self, request: &AppendRequest, submission: &v1::AppendSubmission) -> SubmissionOutcome {
        let committed = |first_index| SubmissionOutcome {
            first_index,
            term: 1,
            time_micros: 1,
            ..Default::default()
        };
        if let Some(rival) = self.rivals.pop() {
            self.push(rival);
        }
        let Some(session) = self.sessions.get_mut(&request.client_id) else {
            return rejected(reason::SESSION_EXPIRED, &[]);
        };
        if submission.sequence <= request.acknowledged_through {
            return rejected(reason::SEQUENCE_FORGOTTEN, &[]);
        }
        if let Some(&first_index) = session.get(&submission.sequence) {
            return committed(first_index);
        }
        for condition in &submission.conditions {
            let last = self.log.iter().rfind(|it| it.subject == condition.subject);
            if let Some(last) = last.filter(|last| last.index > condition.unchanged_since) {
                let metadata = [
                    ("subject", last.subject.clone()),
                    ("index", last.index.to_string()),
                ];
                return rejected(reason::CONDITION_FAILED, &metadata);
            }
        }
        let first_index = self.log.len() as u64 + 1;
        session.insert(submission.sequence, first_index);
        for operation in &submission.operations {
            self.push(operation.clone());
        }
        committed(first_index)
    }

    fn outcomes(
        &mut self,
        request: &AppendRequest,
        trick: Option<&MockAppendFault>,
    ) -> Vec<SubmissionOutcome> {
        let mut room = RESULT_BYTES_MAX;
        let outcome = |submission: &v1::AppendSubmission| {
            if let Some(MockAppendFault::Reject(reason)) = trick {
                let metadata = [
                    ("subject", "s".to_owned()),
                    ("index", "1".into()),
                    ("first_index", "1".into()),
                ];
                return rejected(reason, &metadata);
            }
            let mut outcome = self.append(request, submission);
            if outcome.first_index == 0 || request.wait_for() != v1::WaitFor::Executed {
                return outcome;
            }
            if let Some(MockAppendFault::NotExecuted(cause)) = trick {
                let mut metadata = vec![("index", outcome.first_index.to_string())];
                metadata.extend(cause.map(|cause| ("cause", cause.to_owned())));
                return SubmissionOutcome {
                    first_index: outcome.first_index,
                    ..rejected(reason::NOT_EXECUTED, &metadata)
                };
            }
            let results = submission
                .operations
                .iter()
                .map(|it| result_of(&it.data, &mut room));
            outcome.results = results.collect();
            outcome
        };
        request.submissions.iter().map(outcome).collect()
    }
}

fn result_of(data: &Bytes, room: &mut usize) -> v1::ExecutionResult {
    let result = if data.starts_with(b"large") {
        vec![b'x'; LARGE_BYTES]
    } else {
        [b"did ", &data[..]].concat()
    };
    let result_available = data != "silent" && result.len() <= *room;
    *room -= if result_available { result.len() } else { 0 };
    v1::ExecutionResult {
        result: if result_available {
            result.into()
        } else {
            Bytes::new()
        },
        result_available,
        skipped: Some(false),
    }
}

/// An operation, if any, and how far the log was searched.
type MockReadMessage = (Option<LoggedOperation>, u64);

fn with_token(operation: LoggedOperation) -> LoggedOperation {
    LoggedOperation {
        resume_token: format!("after-{}", operation.index),
        ..operation
    }
}

impl MockSdkNode {
    pub(super) fn state(&self) -> Result<MutexGuard<'_, MockSdkClusterState>, Status> {
        let state = self.1.state();
        if state.isolated.contains(&self.0) {
            return Err(error::status(
                Code::Unavailable,
                reason::NO_LEADER,
                "this node is cut off",
            ));
        }
        Ok(state)
    }

    /// Records the `expired_through` and `expiry_checksum` of a request, and returns those of its response.
    fn expiry(&self, through: Option<u64>, checksum: u64) -> (u64, u64) {
        let mut state = self.1.state();
        state.requested_expiry.push((through, checksum));
        state.expiry
    }

    /// Merges the messages of a stream, so that the faults of streams apply to loads too.
    async fn load(&self, read: &v1::ReadRequest) -> Result<v1::ReadOutcome, Status> {
        if read.subjects == [FORBIDDEN_SUBJECT] {
            return Err(error::status(
                Code::PermissionDenied,
                reason::FORBIDDEN,
                "the scenario says so",
            ));
        }
        let mut outcome = v1::ReadOutcome {
            needs_stream: read.subjects == [LONG_SUBJECT],
            ..Default::default()
        };
        if !outcome.needs_stream {
            let response = outcome.response.insert(v1::ReadResponse::default());
            let mut messages = self.messages(read.from_index, (&read.subjects, &[]), false)?;
            while let Some((operation, commit_index)) = messages.next().await.transpose()? {
                response.operations.extend(operation);
                response.commit_index = commit_index;
                response.searched_through = Some(commit_index);
            }
        }
        Ok(outcome)
    }

    /// A message for each operation, with its position; then one without operations. A watch stays open after that.
    fn messages(
        &self,
        from: u64,
        filter: (&[String], &[String]),
        follows: bool,
    ) -> Result<BoxStream<MockReadMessage>, Status> {
        let mut state = self.state()?;
        state.read_from.push(from.max(1));
        let broken = state.streams.take();
        let (subjects, prefixes) = filter;
        let matches = |subject: &String| {
            let is_all = subjects.is_empty() && prefixes.is_empty();
            is_all || subjects.contains(subject) || prefixes.iter().any(|prefix| subject.starts_with(prefix))
        };
        let found = state
            .log
            .iter()
            .filter(|it| it.index >= from && matches(&it.subject));
        let mut messages: Vec<_> = found.map(|it| Ok((Some(it.clone()), it.index))).collect();
        messages.push(Ok((None, state.log.len() as u64)));
        let stays_open = follows && !matches!(broken, Some(MockStreamFault::EndAfter(_)));
        match broken {
            Some(MockStreamFault::FailAfter(0, status)) => return Err(status),
            Some(MockStreamFault::FailAfter(count, status)) => {
                messages.truncate(count);
                messages.push(Err(status));
            }
            Some(MockStreamFault::EndAfter(count)) => messages.truncate(count),
            Some(MockStreamFault::Gap) => drop(messages.remove(1)),
            None => {}
        }
        let messages = futures::stream::iter(messages);
        Ok(if stays_open {
            messages.chain(futures::stream::pending()).boxed()
        } else {
            messages.boxed()
        })
    }
}

#[tonic::async_trait]
impl Operations for MockSdkNode {
    type SubmitStreamStream = BoxStream<v1::SubmitStreamResponse>;

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<v1::AppendResponse>, Status> {
        let request = request.into_inner();
        self.state()?.requests.push(request.clone());
        self.1
            .held
            .subscribe()
            .wait_for(|is_held| !is_held)
            .await
            .unwrap();
        let (trick, outcomes) = {
            let mut state = self.state()?;
            state.last_node = self.0;
            let count = request.submissions.len();
            state.faults_begin_above.take_if(|above| count > *above);
            let has_begun = state.faults_begin_above.is_none();
            let trick = has_begun.then(|| state.appends.take()).flatten();
            if let Some(MockAppendFault::Fail(status)) = trick {
                return Err(status);
            }
            let outcomes = state.outcomes(&request, trick.as_ref());
            (trick, outcomes)
        };
        match trick {
            Some(MockAppendFault::AppendAndFail(status)) => Err(status),
            Some(MockAppendFault::AppendAndHang) => std::future::pending().await,
            _ => Ok(Response::new(v1::AppendResponse {
                outcomes,
                leader_node: 3,
                leader_address: self.1.unreachable.clone(),
            })),
        }
    }

    async fn open_session(
        &self,
        _: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let mut state = self.state()?;
        state.opened += 1;
        let client_id = format!("~{}", state.opened);
        state.sessions.insert(client_id.clone(), BTreeMap::new());
        Ok(Response::new(v1::OpenSessionResponse { client_id }))
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Result<Response<v1::QueryResponse>, Status> {
        let mut state = self.state()?;
        state.queries.take().map_or(Ok(()), Err)?;
        let result = [b"answer to ", &request.get_ref().query[..]].concat().into();
        Ok(Response::new(v1::QueryResponse {
            result,
            index: state.log.len() as u64,
            term: 1,
        }))
    }

    async fn get_status(
        &self,
        _: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let status = v1::NodeStatus {
            node: self.0,
            cluster_id: 7,
            ..Default::default()
        };
        Ok(Response::new(v1::GetStatusResponse { status: Some(status) }))
    }

    async fn submit_client_request(
        &self,
        _: Request<v1::SubmitClientRequestRequest>,
    ) -> Result<Response<v1::SubmitClientRequestResponse>, Status> {
        Err(Status::unimplemented("the scenarios use Append"))
    }

    async fn submit_stream(
        &self,
        _: Request<tonic::Streaming<v1::SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        Err(Status::unimplemented("the scenarios use Append"))
    }
}

#[tonic::async_trait]
impl OperationLog for MockSdkNode {
    type WatchStream = BoxStream<v1::WatchResponse>;
    type ReadStream = BoxStream<v1::ReadResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let request = request.into_inner();
        let from = match request.resume_token.strip_prefix("after-") {
            Some(index) if request.from_index == 0 => index.parse::<u64>().unwrap() + 1,
            None if request.resume_token.is_empty() => request.from_index,
            _ => {
                return Err(error::status(
                    Code::InvalidArgument,
                    reason::INVALID_REQUEST,
                    "a wrong token",
                ));
            }
        };
        let (expired_through, expiry_checksum) =
            self.expiry(request.expired_through, request.expiry_checksum);
        let messages = self.messages(
            from,
            (&request.subjects, &request.subject_prefixes),
            !request.until_current,
        )?;
        let response = move |(operation, through): MockReadMessage| v1::WatchResponse {
            operations: operation.into_iter().map(with_token).collect(),
            commit_index: through,
            resume_token: format!("after-{through}"),
            searched_through: Some(through),
            expired_through,
            expiry_checksum,
            ..Default::default()
        };
        Ok(Response::new(
            messages.map(move |message| message.map(response)).boxed(),
        ))
    }

    async fn read(&self, request: Request<v1::ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let request = request.into_inner();
        self.1.state().read_streams += 1;
        let (expired_through, expiry_checksum) =
            self.expiry(request.expired_through, request.expiry_checksum);
        let messages = self.messages(
            request.from_index,
            (&request.subjects, &request.subject_prefixes),
            false,
        )?;
        let response = move |(operation, commit_index): MockReadMessage| v1::ReadResponse {
            operations: operation.into_iter().collect(),
            commit_index,
            searched_through: Some(commit_index),
            since_index: 0,
            expired_through,
            expiry_checksum,
        };
        Ok(Response::new(
            messages.map(move |message| message.map(response)).boxed(),
        ))
    }

    async fn read_many(
        &self,
        request: Request<v1::ReadManyRequest>,
    ) -> Result<Response<v1::ReadManyResponse>, Status> {
        let rejection = self.state()?.read_many_rejection.clone();
        let mut outcomes = Vec::new();
        for read in request.into_inner().reads {
            outcomes.push(self.load(&read).await.unwrap_or_else(|status| v1::ReadOutcome {
                code: status.code().into(),
                message: status.message().to_owned(),
                details: Bytes::copy_from_slice(status.details()),
                ..Default::default()
            }));
        }
        self.1
            .load_batches
            .send_modify(|sizes| sizes.push(outcomes.len()));
        rejection.map_or(Ok(()), Err)?;
        self.1
            .held
            .subscribe()
            .wait_for(|is_held| !is_held)
            .await
            .unwrap();
        Ok(Response::new(v1::ReadManyResponse { outcomes }))
    }

    async fn get_log_status(
        &self,
        _: Request<v1::GetLogStatusRequest>,
    ) -> Result<Response<v1::GetLogStatusResponse>, Status> {
        let commit_index = self.1.state().log.len() as u64;
        Ok(Response::new(v1::GetLogStatusResponse {
            cluster_id: 7,
            node: self.0,
            commit_index,
            ..Default::default()
        }))
    }
}
