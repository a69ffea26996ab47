//! Calls to a cluster, retried at different nodes until a response or the timeout.

pub(crate) mod batches;

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use raftlog_net::dns::DnsCache;
use raftlog_proto::{
    CLIENT_ID_BYTES_MAX, OPERATION_BYTES_MAX, QUERY_BYTES_MAX, reason,
    v1::{
        self, NodeStatus, QueryRequest, QueryResponse, SubmitClientRequestRequest, TransferLeadershipRequest,
        cluster_client::ClusterClient,
    },
};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::{
    cause::{Cause, ProbeError},
    channels::ConnectionPool,
    connection::{GrpcConnection, operations, status_through},
    credentials::Credentials,
    endpoint::Endpoint,
    error::{Class, Error, classify_status, describe, is_denied, reason_of, reason_of_denial},
    leader_preference::ReadRoutingLeaderHint,
    operation_log::OperationLog,
    options::Options,
    retry::{CallAttemptFailure, CallRetryDecision, CallRetryProperties, CallRetryState, FailedCallOutcome},
    security::{CallCredentials, CredentialProvider},
    sequences::SessionDeduplicationFields,
    targets::EndpointSelector,
    traced,
};
use batches::{
    BatchedSubmissionOutcome, DeduplicationMode, PriorAttemptsOutcome, SUBMISSION_BYTES_MAX,
    SubmissionBatcher,
};

/// An attempt of a query may take the remaining time divided by this.
pub(crate) const QUERY_ATTEMPTS: u32 = 3;
/// Minimum time limit for an attempt of a query.
pub(crate) const QUERY_ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// The error message for an endpoint that is not a node.
const NOT_A_NODE: &str = "not a node's client port; check --endpoints";

/// With these rejections, the server's message says what to do.
const EXPLAINED_REASONS: [&str; 7] = [
    reason::UNAUTHENTICATED,
    reason::FORBIDDEN,
    reason::NOT_APPLICABLE,
    reason::NO_SUCH_CONSUMER,
    reason::CONSUMER_DIFFERS,
    reason::TOO_MANY_CONSUMERS,
    reason::OUT_OF_RANGE,
];

/// The state of an operation that a submission waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WaitFor {
    /// A majority of the voters holds the operation on disk.
    #[default]
    Committed,
    /// The leader's replicator has executed the operation, or has skipped it: [`Client::submit_with_receipt`] tells which.
    Executed,
}

/// An operation to submit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Submission {
    /// The data of the operation: 1 to [`OPERATION_BYTES_MAX`] bytes.
    pub operation: Bytes,
    /// ID of the session; empty for none. Without a session, an attempt with an unknown outcome is not retried.
    pub client_id: String,
    /// Sequence in the session. The cluster appends each pair of `client_id` and sequence once.
    pub sequence: u64,
    /// The client no longer needs the responses to sequences up to this sequence.
    pub acknowledged_through: u64,
    /// The state to wait for.
    pub wait_for: WaitFor,
}

impl SessionDeduplicationFields {
    pub(crate) fn submission(self, operation: Bytes, wait_for: WaitFor) -> Submission {
        Submission {
            operation,
            client_id: self.client_id,
            sequence: self.sequence,
            acknowledged_through: self.acknowledged_through,
            wait_for,
        }
    }
}

impl Submission {
    /// Creates a submission without a session.
    pub fn new(operation: impl Into<Bytes>) -> Self {
        Self {
            operation: operation.into(),
            ..Self::default()
        }
    }

    /// Whether it can be sent in a shared message.
    fn can_share(&self) -> bool {
        self.client_id.is_empty()
            && self.wait_for == WaitFor::Committed
            && self.operation.len() <= SUBMISSION_BYTES_MAX
    }

    fn check(&self) -> Result<(), Error> {
        check_operation(&self.operation)?;
        check_client_id(&self.client_id)
    }
}

/// The position of a committed operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Operation index: 1, 2, 3, ...
    pub index: u64,
    /// Term in which the operation was appended.
    pub term: u64,
    /// Node number of the leader that responded.
    pub leader_node: u32,
    /// Client address that this leader advertises, as `HOST:PORT`.
    pub leader_address: String,
    /// Result of the execution, if it was waited for and is available.
    pub result: Option<Bytes>,
}

/// A committed operation, with what else the cluster says about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// Its position.
    pub committed: Committed,
    /// The session had used the sequence before, and the cluster could not compare the two operations. If they differ, the log has the
    /// earlier one.
    pub not_compared: bool,
    /// With [`WaitFor::Executed`]: whether the leader's replicator skipped the operation (`--on-failure skip`) instead of executing it.
    /// `None` if the leader does not know, as for a repeated submission after a failover.
    pub skipped: Option<bool>,
}

/// The response of an executor to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryAnswer {
    /// The result, in a format that depends on the executor.
    pub result: Bytes,
    /// Index of the last operation that the response reflects; 0 if there is none.
    pub index: u64,
    /// Term of that operation.
    pub term: u64,
}

/// A client of a cluster. Clones are cheap, and share connections and the address of the leader.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<SharedClientState>,
    pub(crate) proxy_denials: ProxyAuthErrorPolicy,
}

/// The meaning, for a call to the consumer API, of a status 401 or 403 that carries none of the cluster's error reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyAuthErrorPolicy {
    Refusal,
    /// A gateway denies every request while its authorizer is down.
    Outage,
}

#[derive(Debug)]
struct SharedClientState {
    options: Options,
    targets: Mutex<EndpointSelector>,
    channels: Arc<ConnectionPool>,
    load_target: Arc<ReadRoutingLeaderHint>,
    /// Held during an attempt to connect to the leader.
    following: tokio::sync::Mutex<()>,
    batches: Arc<SubmissionBatcher<Bytes>>,
    appends: AppendBatchers,
    appends_with_keys: AppendBatchers,
}

/// One batcher for each state to wait for, because all submissions of a request wait for the same state.
#[derive(Debug)]
struct AppendBatchers {
    committed: Arc<SubmissionBatcher<v1::AppendSubmission>>,
    executed: Arc<SubmissionBatcher<v1::AppendSubmission>>,
}

impl AppendBatchers {
    fn new(deduplication: DeduplicationMode) -> Self {
        Self {
            committed: SubmissionBatcher::new(deduplication, WaitFor::Committed),
            executed: SubmissionBatcher::new(deduplication, WaitFor::Executed),
        }
    }
}

impl Client {
    /// Creates a client that uses these endpoints. It connects with the first call, and with TLS if an endpoint is `https://HOST:PORT` or
    /// it uses [the volume of its pod](Credentials).
    pub fn new(endpoints: Vec<Endpoint>, options: Options) -> Result<Self, Error> {
        Self::with_credentials(endpoints, options, Credentials::default())
    }

    /// Creates a client that uses these endpoints and credentials. All its connections use TLS, or none does: also that to the leader,
    /// whose address the nodes name. Fails if a file of the credentials cannot be read.
    pub fn with_credentials(
        endpoints: Vec<Endpoint>,
        options: Options,
        credentials: Credentials,
    ) -> Result<Self, Error> {
        if endpoints.is_empty() {
            return Err(Error::Invalid(
                "a client needs at least one endpoint: give the HOST:PORT of a node".to_owned(),
            ));
        }
        let security = CredentialProvider::new(credentials, &endpoints)?;
        let names = DnsCache::of_process().clone();
        let channels = Arc::new(ConnectionPool::new(
            &endpoints,
            security,
            names,
            Arc::new(cluster_of),
        ));
        let targets = Mutex::new(EndpointSelector::new(endpoints, options.follow_leader));
        let following = tokio::sync::Mutex::new(());
        Ok(Self {
            proxy_denials: ProxyAuthErrorPolicy::Refusal,
            shared: Arc::new(SharedClientState {
                options,
                targets,
                channels,
                load_target: Arc::default(),
                following,
                batches: SubmissionBatcher::new(DeduplicationMode::Session, WaitFor::Committed),
                appends: AppendBatchers::new(DeduplicationMode::Session),
                appends_with_keys: AppendBatchers::new(DeduplicationMode::Keys),
            }),
        })
    }

    /// The options of this client.
    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    /// The endpoints that were passed to [`Client::new`].
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.targets().endpoints().to_vec()
    }

    /// A reader of the committed operations that uses the endpoints, credentials and connections of this client. Make it once, and
    /// clone it: it remembers which node works.
    pub fn log(&self) -> OperationLog {
        OperationLog::with_channels(
            self.endpoints(),
            *self.options(),
            Arc::clone(&self.shared.channels),
            Arc::clone(&self.shared.load_target),
        )
    }

    /// The endpoint for the next call.
    pub fn target(&self) -> Endpoint {
        self.targets().current()
    }

    /// Selects the next endpoint in turn for the next call.
    pub fn advance(&self) {
        self.targets().advance();
    }

    /// Submits an operation and waits for the state in [`Submission::wait_for`].
    ///
    /// With a `client_id` it retries until a response or the timeout, and the operation is appended at most once.
    ///
    /// Concurrent submissions without a `client_id` share messages, which is several times faster. The client opens a session for them.
    pub async fn submit(&self, submission: Submission) -> Result<Committed, Error> {
        submission.check()?;
        let deadline = Instant::now() + self.options().timeout;
        if traced::has_context() {
            return Box::pin(traced::submit(self.submit_until(submission, deadline), |it| {
                (it.term, it.index)
            }))
            .await;
        }
        self.submit_until(submission, deadline).await
    }

    /// Submits an operation like [`Client::submit`], in a message of its own, and returns all that the cluster says about it.
    pub async fn submit_with_receipt(&self, submission: Submission) -> Result<Receipt, Error> {
        submission.check()?;
        let deadline = Instant::now() + self.options().timeout;
        traced::submit(
            self.receipt(submission, deadline, PriorAttemptsOutcome::NotAppended),
            |receipt| (receipt.committed.term, receipt.committed.index),
        )
        .await
    }

    async fn submit_until(&self, submission: Submission, deadline: Instant) -> Result<Committed, Error> {
        if !submission.can_share() {
            return self
                .submit_unbatched(submission, deadline, PriorAttemptsOutcome::NotAppended)
                .await;
        }
        let (_in_progress, shared) = self.batches().begin(self, &submission.operation);
        let answer = match shared {
            Some(shared) => shared.wait(deadline).await,
            None => Ok(BatchedSubmissionOutcome::Unsent),
        };
        let (sequence, earlier) = match answer {
            Ok(BatchedSubmissionOutcome::Final(committed)) => return Ok(committed),
            Ok(BatchedSubmissionOutcome::Repeat { sequence, earlier }) => (Some(sequence), earlier),
            Ok(BatchedSubmissionOutcome::Unsent) => {
                (self.batches().sequence(), PriorAttemptsOutcome::NotAppended)
            }
            Err(verdict) => {
                let call = submit_call(self.options().timeout, &submission);
                return Err(call.error_for(verdict, &self.target(), FailedCallAttempt::timed_out()));
            }
        };
        let Some(sequence) = sequence else {
            return self.submit_unbatched(submission, deadline, earlier).await;
        };
        let in_session = sequence
            .stamp()
            .submission(submission.operation.clone(), WaitFor::Committed);
        match self.submit_unbatched(in_session, deadline, earlier).await {
            // The session has ended, or belongs to an identity that this client had before. Nothing was appended.
            Err(Error::Refused { reason, .. })
                if [reason::SESSION_EXPIRED, reason::FORBIDDEN].contains(&reason.as_str()) =>
            {
                self.batches().forget_session();
                self.submit_unbatched(submission, deadline, PriorAttemptsOutcome::NotAppended)
                    .await
            }
            submitted => submitted,
        }
    }

    /// Submits an operation by a message of its own. `earlier` says whether an earlier message may have appended it.
    async fn submit_unbatched(
        &self,
        submission: Submission,
        deadline: Instant,
        earlier: PriorAttemptsOutcome,
    ) -> Result<Committed, Error> {
        Ok(self.receipt(submission, deadline, earlier).await?.committed)
    }

    async fn receipt(
        &self,
        submission: Submission,
        deadline: Instant,
        earlier: PriorAttemptsOutcome,
    ) -> Result<Receipt, Error> {
        let call = submit_call(self.options().timeout, &submission);
        let message = SubmitClientRequestRequest {
            operation: submission.operation,
            client_id: submission.client_id,
            sequence: submission.sequence,
            wait_for: wire_wait_for(submission.wait_for).into(),
            acknowledged_through: submission.acknowledged_through,
        };
        // Boxed, because this future is many times larger than a submission in a shared message needs.
        let (response, target) = Box::pin(self.call_until(deadline, earlier, call, |channel, remaining| {
            let mut request = Request::new(message.clone());
            request.set_timeout(remaining);
            async move {
                let _upload = channel.upload(request.get_ref().operation.len());
                operations(channel).submit_client_request(request).await
            }
        }))
        .await?;
        self.consider_leader(&target, &response.leader_address);
        let committed = Committed {
            index: response.index,
            term: response.term,
            leader_node: response.leader_node,
            leader_address: response.leader_address,
            result: response.result_available.then_some(response.result),
        };
        Ok(Receipt {
            committed,
            not_compared: response.not_compared,
            skipped: response.skipped,
        })
    }

    /// Sends a query to the executor of any replicator. Unless `allow_stale`, the response reflects every operation that was
    /// acknowledged before the call.
    ///
    /// Retries at the other endpoints until a response or the timeout. Each attempt gets only a part of the time, as a node may
    /// wait for a replicator that is stuck.
    pub async fn query(&self, query: impl Into<Bytes>, allow_stale: bool) -> Result<QueryAnswer, Error> {
        let query: Bytes = query.into();
        if query.len() > QUERY_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "the query has {} bytes: at most {QUERY_BYTES_MAX} are allowed",
                query.len()
            )));
        }
        let message = QueryRequest { query, allow_stale };
        let call = ClientCallSpec {
            action: "query",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let (response, _) = self
            .call(call, |channel, remaining| {
                let mut request = Request::new(message.clone());
                let timeout = (remaining / QUERY_ATTEMPTS).max(QUERY_ATTEMPT_MIN);
                request.set_timeout(timeout.min(remaining));
                async move { operations(channel).query(request).await }
            })
            .await?;
        let QueryResponse { result, index, term } = response;
        Ok(QueryAnswer { result, index, term })
    }

    /// Requests the status of a node. The request is neither forwarded nor retried.
    pub async fn status_of(&self, endpoint: &Endpoint, timeout: Duration) -> Result<NodeStatus, Error> {
        self.probe(endpoint, timeout)
            .await
            .map_err(|error| Error::Failed(format!("{endpoint}: {error}")))
    }

    /// Like [`Client::status_of`], with the cause of a failure. This is no stable interface.
    #[doc(hidden)]
    pub async fn probe(&self, endpoint: &Endpoint, timeout: Duration) -> Result<NodeStatus, ProbeError> {
        let fetch = async {
            let channel = self.connect_within(endpoint, timeout).await?;
            let status = status_through(channel).await;
            status.map_err(|status| self.attempt_failed(endpoint, &status))
        };
        match tokio::time::timeout(timeout, fetch).await {
            Ok(answer) => {
                answer.map_err(|FailedCallAttempt { cause, message, .. }| ProbeError { cause, message })
            }
            Err(_) => Err(ProbeError {
                cause: Cause::TimedOut,
                message: format!("no answer within {} ms", timeout.as_millis()),
            }),
        }
    }

    /// Transfers leadership to `node`, or to a voter that the leader selects. Returns the new leader and its term.
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn transfer_leadership(&self, node: Option<u32>) -> Result<(v1::Leader, u64), Error> {
        let message = TransferLeadershipRequest {
            node: node.unwrap_or(0),
        };
        let call = ClientCallSpec {
            action: "transfer leadership",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: false,
        };
        let response = self
            .call_cluster(call, message, |mut cluster, request| async move {
                cluster.transfer_leadership(request).await
            })
            .await?
            .0;
        let leader = response.leader.ok_or_else(|| {
            Error::Failed("the answer does not name the new leader: see `raftctl status`".to_owned())
        })?;
        Ok((leader, response.term))
    }

    /// Changes the members of the cluster, and returns the committed configuration after the change. Retries until a response or the
    /// timeout; a change that is already made is not made again.
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn change_membership(
        &self,
        request: v1::ChangeMembershipRequest,
    ) -> Result<v1::Configuration, Error> {
        let call = ClientCallSpec {
            action: "change the membership",
            timeout: self.options().timeout,
            writes: if request.dry_run {
                RpcMutationTarget::Nothing
            } else {
                RpcMutationTarget::Membership
            },
            repeatable: true,
        };
        let response = self
            .call_cluster(call, request, |mut cluster, request| async move {
                cluster.change_membership(request).await
            })
            .await?
            .0;
        Ok(response.configuration.unwrap_or_default())
    }

    /// Raises the feature level to the highest of the leader's version. This cannot be undone. Returns the levels before and after the
    /// call, or is rejected with `FEATURE_UNAVAILABLE` if a member holds the level back.
    pub async fn raise_feature_level(&self) -> Result<v1::RaiseFeatureLevelResponse, Error> {
        let call = ClientCallSpec {
            action: "raise the feature level",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::FeatureLevel,
            repeatable: true,
        };
        let message = v1::RaiseFeatureLevelRequest {};
        let raising = self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.raise_feature_level(request).await
        });
        Ok(raising.await?.0)
    }

    /// Lets a member that lacks history go on without it. This cannot be undone. It is rejected with `NOT_APPLICABLE` while another member
    /// has the history or may have it.
    pub async fn accept_history_loss(
        &self,
        message: v1::AcceptHistoryLossRequest,
    ) -> Result<v1::AcceptHistoryLossResponse, Error> {
        let call = ClientCallSpec {
            action: "accept the loss of history",
            timeout: self.options().timeout,
            writes: if message.dry_run {
                RpcMutationTarget::Nothing
            } else {
                RpcMutationTarget::History
            },
            repeatable: message.dry_run,
        };
        let accepting = self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.accept_history_loss(request).await
        });
        Ok(accepting.await?.0)
    }

    /// Has a node store a snapshot of all operations that it has executed. Returns its description, and the endpoint for
    /// [`Client::download_snapshot`].
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn take_snapshot(&self) -> Result<(v1::TakeSnapshotResponse, Endpoint), Error> {
        let call = ClientCallSpec {
            action: "take a snapshot",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let message = v1::TakeSnapshotRequest {};
        self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.take_snapshot(request).await
        })
        .await
    }

    /// Returns a page of the committed table of consumers, as an archive stores it.
    pub async fn export_consumers(
        &self,
        message: v1::ExportConsumersRequest,
    ) -> Result<v1::ExportConsumersResponse, Error> {
        let call = ClientCallSpec {
            action: "export the consumers",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let exporting = self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.export_consumers(request).await
        });
        Ok(exporting.await?.0)
    }

    /// Like [`Client::export_consumers`], as one attempt at one node. This is no stable interface.
    #[doc(hidden)]
    pub async fn export_consumers_of(
        &self,
        endpoint: &Endpoint,
        request: v1::ExportConsumersRequest,
        timeout: Duration,
    ) -> Option<v1::ExportConsumersResponse> {
        let export = async {
            let channel = self.connect_within(endpoint, timeout).await.ok()?;
            ClusterClient::new(channel).export_consumers(request).await.ok()
        };
        Some(tokio::time::timeout(timeout, export).await.ok()??.into_inner())
    }

    /// Downloads a snapshot from a node, starting at an offset. Errors are not retried, neither of this call nor of the stream.
    pub async fn download_snapshot(
        &self,
        endpoint: &Endpoint,
        request: v1::DownloadSnapshotRequest,
    ) -> Result<Streaming<v1::DownloadSnapshotResponse>, Status> {
        let timeout = self.options().timeout;
        let connected = self.connect_within(endpoint, timeout).await;
        let channel = connected.map_err(|failed| Status::unavailable(failed.message))?;
        let answer = match ClusterClient::new(channel.clone())
            .download_snapshot(request)
            .await
        {
            Err(status) if status.code() == Code::Unimplemented => {
                let peer = self.peer_channel(channel, timeout).await?;
                ClusterClient::new(peer).download_snapshot(request).await
            }
            answer => answer,
        };
        answer
            .map(Response::into_inner)
            .inspect_err(|status| drop(self.attempt_failed(endpoint, status)))
    }

    /// Calls the gRPC service `Cluster` at the endpoint, or at its peer address if the endpoint does not serve it.
    pub(crate) async fn call_cluster<M, T, F>(
        &self,
        call: ClientCallSpec,
        message: M,
        method: impl Fn(ClusterClient<GrpcConnection>, Request<M>) -> F,
    ) -> Result<(T, Endpoint), Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let method = &method;
        let message = &message;
        let answer = self.call(call, |channel, remaining| async move {
            let request = || {
                let mut request = Request::new(message.clone());
                request.set_timeout(remaining);
                request
            };
            match method(ClusterClient::new(channel.clone()), request()).await {
                Err(status) if status.code() == Code::Unimplemented => {
                    let peer = self.peer_channel(channel, remaining).await?;
                    method(ClusterClient::new(peer), request()).await
                }
                answer => answer,
            }
        });
        answer.await
    }

    /// Calls the endpoints in turn until a response or the timeout. `attempt` receives a connection and the remaining time.
    /// Returns the response and the endpoint that it is from.
    pub(crate) async fn call<T, F, A>(&self, call: ClientCallSpec, attempt: A) -> Result<(T, Endpoint), Error>
    where
        A: Fn(GrpcConnection, Duration) -> F,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + call.timeout;
        self.call_until(deadline, PriorAttemptsOutcome::NotAppended, call, attempt)
            .await
    }

    /// Like [`Client::call`], for a call that began earlier. `earlier` says whether an attempt may have appended the operation.
    pub(crate) async fn call_until<T, F, A>(
        &self,
        deadline: Instant,
        earlier: PriorAttemptsOutcome,
        call: ClientCallSpec,
        attempt: A,
    ) -> Result<(T, Endpoint), Error>
    where
        A: Fn(GrpcConnection, Duration) -> F,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut attempts = CallRetryState::new(
            self.options().backoff,
            self.targets().count(),
            CallRetryProperties {
                appends: call.writes != RpcMutationTarget::Nothing,
                repeatable: call.repeatable,
            },
        );
        if earlier != PriorAttemptsOutcome::NotAppended {
            attempts.mark_maybe_appended();
        }
        // An earlier failure that tells more than the last: that a submitted operation is committed, or what a read waits for. The last
        // attempt may have had too little time for a response.
        let mut best_error = None;
        loop {
            let target = self.targets().current();
            let remaining = deadline.saturating_duration_since(Instant::now());
            let failed = match self.connect(&target, remaining).await {
                Err(failed) => failed,
                Ok(channel) => {
                    let identity = channel.identity().clone();
                    let remaining = deadline.saturating_duration_since(Instant::now());
                    match tokio::time::timeout(remaining, attempt(channel, remaining)).await {
                        Ok(Ok(response)) => return Ok((response.into_inner(), target)),
                        Ok(Err(status)) => self.attempt_failed_as(&identity, &target, &status),
                        Err(_) => FailedCallAttempt::timed_out(),
                    }
                }
            };
            self.targets().failed(&target);
            if failed.reason == reason::NOT_EXECUTED {
                best_error = Some((target.clone(), failed.clone()));
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            let failure = match (call.writes, failed.reason.as_str()) {
                (RpcMutationTarget::Execution | RpcMutationTarget::Erasure, reason::NO_REPLICATOR) => {
                    CallAttemptFailure::Errored(Class::Retry)
                }
                (RpcMutationTarget::Execution | RpcMutationTarget::Erasure, reason::INVALID_REQUEST) => {
                    CallAttemptFailure::Errored(Class::Invalid)
                }
                _ => failed.failure,
            };
            match attempts.failed(failure, remaining, rand::random()) {
                CallRetryDecision::Retry(delay) => tokio::time::sleep(delay).await,
                CallRetryDecision::Stop(verdict) => {
                    let best_error = best_error
                        .filter(|_| call.writes == RpcMutationTarget::Log || failed.reason.is_empty());
                    let (target, failed) = best_error.unwrap_or((target, failed));
                    return Err(call.error_for(verdict, &target, failed));
                }
            }
        }
    }

    /// Connects to `target`, or returns the existing connection.
    pub(crate) async fn connect(
        &self,
        target: &Endpoint,
        remaining: Duration,
    ) -> Result<GrpcConnection, FailedCallAttempt> {
        self.connect_within(target, self.options().connect_timeout.min(remaining))
            .await
    }

    /// Like [`Client::connect`], for a call that has no other endpoint to try.
    async fn connect_within(
        &self,
        target: &Endpoint,
        timeout: Duration,
    ) -> Result<GrpcConnection, FailedCallAttempt> {
        self.shared
            .channels
            .get(target, self.options(), timeout)
            .await
            .map_err(|failed| FailedCallAttempt {
                failure: if failed.is_untrusted {
                    CallAttemptFailure::Errored(Class::NotANode)
                } else {
                    CallAttemptFailure::NotConnected
                },
                reason: String::new(),
                cause: failed.cause,
                message: format!("cannot connect: {}", failed.message),
            })
    }

    /// Classifies a failed attempt of a call that does not depend on who the client is.
    pub(crate) fn attempt_failed(&self, target: &Endpoint, status: &Status) -> FailedCallAttempt {
        self.attempt_failed_as(&self.shared.channels.identity(), target, status)
    }

    /// Classifies a failed attempt that was made with this identity. Drops the connection unless the failure has a reason, which proves
    /// that the connection works.
    pub(crate) fn attempt_failed_as(
        &self,
        identity: &CallCredentials,
        target: &Endpoint,
        status: &Status,
    ) -> FailedCallAttempt {
        let reason = reason_of(status);
        if reason.is_empty() {
            self.shared.channels.forget(target);
        }
        let message = describe(status);
        if is_denied(status.code()) {
            // A token that has expired meanwhile was replaced in time, and the call can succeed with the new token.
            let has_replaced = self.shared.channels.has_replaced(identity);
            let class = if has_replaced {
                Class::Retry
            } else {
                Class::Refused
            };
            return FailedCallAttempt {
                failure: CallAttemptFailure::Errored(class),
                cause: if status.code() == Code::Unauthenticated {
                    Cause::Untrusted
                } else {
                    Cause::Other
                },
                reason: reason_of_denial(status),
                message,
            };
        }
        let failure = if reason.is_empty() && raftlog_proto::error::never_sent(status) {
            CallAttemptFailure::NotConnected
        } else {
            CallAttemptFailure::Errored(classify_status(status))
        };
        let (cause, message) = match failure {
            CallAttemptFailure::Errored(Class::NotANode) if identity.certificates().is_none() => (
                Cause::NotANode,
                format!("{NOT_A_NODE}, or give the CA (--cacert) if it requires TLS"),
            ),
            CallAttemptFailure::Errored(Class::NotANode) => (Cause::NotANode, NOT_A_NODE.to_owned()),
            _ => (Cause::of(status), message),
        };
        FailedCallAttempt {
            failure,
            cause,
            reason,
            message,
        }
    }

    /// The plain submissions in progress.
    fn batches(&self) -> &Arc<SubmissionBatcher<Bytes>> {
        &self.shared.batches
    }

    /// The appends in progress. A request has either a session or idempotency keys.
    pub(crate) fn appends(
        &self,
        with_keys: bool,
        wait_for: WaitFor,
    ) -> &Arc<SubmissionBatcher<v1::AppendSubmission>> {
        let appends = if with_keys {
            &self.shared.appends_with_keys
        } else {
            &self.shared.appends
        };
        match wait_for {
            WaitFor::Committed => &appends.committed,
            WaitFor::Executed => &appends.executed,
        }
    }

    pub(crate) fn targets(&self) -> MutexGuard<'_, EndpointSelector> {
        self.shared.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Processes a response from `leader` that arrived through `target`. Uses the leader's address from now on if it is reachable
    /// within [`Options::follow_timeout`] and leads the same cluster. Checks this in the background.
    pub(crate) fn consider_leader(&self, target: &Endpoint, leader: &str) {
        let now = Instant::now();
        if self.options().follow_leader {
            self.shared.load_target.observe(target, leader, now);
        }
        let Some(leader) = self.targets().on_response(target, leader, now) else {
            return;
        };
        let client = self.clone();
        let target = target.clone();
        tokio::spawn(async move {
            let Ok(_guard) = client.shared.following.try_lock() else {
                return;
            };
            let timeout = client.options().follow_timeout;
            let confirmed =
                tokio::time::timeout(timeout, client.leads_same_cluster(&target, &leader, timeout)).await;
            if confirmed.unwrap_or(false) {
                client.targets().follow_leader(leader);
            } else {
                client.targets().avoid(leader, Instant::now());
            }
        });
    }

    /// Whether the node at `leader` leads the cluster of the node at `target`. On this network, the advertised address may belong
    /// to another host.
    async fn leads_same_cluster(&self, target: &Endpoint, leader: &Endpoint, timeout: Duration) -> bool {
        let (current, candidate) = tokio::join!(self.probe(target, timeout), self.probe(leader, timeout));
        matches!((current, candidate), (Ok(current), Ok(candidate))
            if current.cluster_id != 0
                && current.cluster_id == candidate.cluster_id
                && candidate.role() == v1::Role::Leader)
    }

    /// Connects to the peer address of the node that `channel` is connected to.
    async fn peer_channel(
        &self,
        channel: GrpcConnection,
        remaining: Duration,
    ) -> Result<GrpcConnection, Status> {
        let status = status_through(channel).await?;
        let peer = Endpoint::parse(&status.peer_address).map_err(Status::unavailable)?;
        let connected = self.connect(&peer, remaining).await;
        connected.map_err(|failed| Status::unavailable(format!("peer address {peer}: {}", failed.message)))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct FailedCallAttempt {
    pub(crate) failure: CallAttemptFailure,
    pub(crate) cause: Cause,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl FailedCallAttempt {
    /// The call timed out during the attempt.
    pub(crate) fn timed_out() -> Self {
        Self {
            failure: CallAttemptFailure::TimedOut,
            cause: Cause::TimedOut,
            reason: String::new(),
            message: "no answer in time".to_owned(),
        }
    }
}

/// The properties of a call that determine retries and error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientCallSpec {
    /// Verb phrase for error messages that start with "cannot".
    pub(crate) action: &'static str,
    pub(crate) timeout: Duration,
    pub(crate) writes: RpcMutationTarget,
    /// Whether an attempt with an unknown outcome may be retried.
    pub(crate) repeatable: bool,
}

/// The part of the cluster that a call changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RpcMutationTarget {
    Nothing,
    Log,
    Membership,
    Execution,
    Consumer,
    Erasure,
    FeatureLevel,
    History,
}

impl RpcMutationTarget {
    /// Ends the message of an error that changed nothing.
    fn unchanged(self) -> &'static str {
        match self {
            Self::Nothing => "",
            Self::Log => "; nothing was appended",
            Self::Erasure => "; nothing was erased",
            Self::Membership | Self::Execution | Self::Consumer | Self::FeatureLevel | Self::History => {
                "; nothing was changed"
            }
        }
    }
}

impl ClientCallSpec {
    /// The error of a call that ended with `verdict` after the failed attempt `last`.
    pub(crate) fn error_for(
        &self,
        verdict: FailedCallOutcome,
        target: &Endpoint,
        last: FailedCallAttempt,
    ) -> Error {
        let FailedCallAttempt {
            cause,
            reason,
            message,
            ..
        } = last;
        let action = self.action;
        let seconds = self.timeout.as_secs_f64();
        let unchanged = self.writes.unchanged();
        let separator = if unchanged.is_empty() { ";" } else { "," };
        match verdict {
            FailedCallOutcome::Invalid => {
                Error::Invalid(format!("cannot {action}: {target}: {message}{unchanged}"))
            }
            FailedCallOutcome::Refused if EXPLAINED_REASONS.contains(&reason.as_str()) => Error::Refused {
                message: format!("cannot {action}: {target}: {message}{unchanged}"),
                reason,
            },
            FailedCallOutcome::Refused => Error::Refused {
                message: format!(
                    "cannot {action}: {target}: {message}{unchanged}{separator} {}",
                    remedy(&reason)
                ),
                reason,
            },
            FailedCallOutcome::TimedOut if reason == reason::BACKPRESSURE => Error::Refused {
                message: format!(
                    "cannot {action}: still refused after {seconds} s; last {target}: {message}{unchanged}{separator} {}",
                    remedy(&reason)
                ),
                reason,
            },
            FailedCallOutcome::TimedOut
                if [reason::NOT_EXECUTED, reason::NO_REPLICATOR, reason::NO_SNAPSHOT]
                    .contains(&reason.as_str()) =>
            {
                Error::Failed(format!(
                    "cannot {action}: no answer within {seconds} s; last {target}: {message}; see `raftctl status`"
                ))
            }
            FailedCallOutcome::TimedOut if reason.is_empty() && self.writes == RpcMutationTarget::Nothing => {
                Error::NoLeader(format!(
                    "cannot {action}: no node answered within {seconds} s; last {target}: {message}; see `raftctl status`"
                ))
            }
            FailedCallOutcome::TimedOut => Error::NoLeader(format!(
                "cannot {action}: no leader was reachable within {seconds} s; last {target}: {message}{unchanged}{separator} \
                 see `raftctl status`"
            )),
            FailedCallOutcome::NoNode => {
                let is = if cause == Cause::NotANode { " is" } else { ":" };
                Error::NoLeader(format!("cannot {action}: {target}{is} {message}{unchanged}"))
            }
            FailedCallOutcome::Unknown => self.unknown(target, &message, reason),
        }
    }

    fn unknown(&self, target: &Endpoint, message: &str, reason: String) -> Error {
        let action = self.action;
        let advice = match self.writes {
            RpcMutationTarget::Nothing => {
                return Error::Failed(format!(
                    "cannot {action}: {target}: {message}; see `raftctl status`"
                ));
            }
            RpcMutationTarget::Log if reason == reason::NOT_EXECUTED => {
                return Error::Unknown {
                    message: format!(
                        "no result of the operation: {target}: {message}; do not submit it again"
                    ),
                    reason,
                };
            }
            RpcMutationTarget::Log => "; it may have been appended, check the log before you submit it again",
            RpcMutationTarget::Membership => "; it may have been changed, see `raftctl member list`",
            RpcMutationTarget::FeatureLevel => "; it may have been raised, see `raftctl feature-level`",
            RpcMutationTarget::History => "; it may have taken effect, see `raftctl status`",
            RpcMutationTarget::Erasure => {
                "; see `raftctl erase status`, or repeat the command, which is safe"
            }
            RpcMutationTarget::Consumer => "; it may have taken effect, see `raftctl consumer list`",
            // The node has given the same advice.
            RpcMutationTarget::Execution if message.contains("raftctl parked list") => "",
            RpcMutationTarget::Execution => {
                "; it may have taken effect, see `raftctl parked list` and `raftctl status`"
            }
        };
        Error::Unknown {
            message: format!("cannot {action}: outcome unknown; last {target}: {message}{advice}"),
            reason,
        }
    }
}

fn remedy(reason: &str) -> &'static str {
    match reason {
        reason::DISK_FULL => "free space on the leader's volume and submit again",
        reason::SESSION_EXPIRED => {
            "open a new session and submit again, but first look for it in the log if an earlier attempt had an unknown outcome"
        }
        reason::SEQUENCE_REUSED => "if it is not a retry, submit it with a new sequence",
        // The advice is not to lower the rate, because an executor that fails or is missing causes this at any rate.
        reason::BACKPRESSURE => {
            "if this lasts, `raftctl explain` shows whether an executor holds the cluster up"
        }
        reason::CONFIGURATION_CHANGED | reason::NOT_CAUGHT_UP | reason::WOULD_LOSE_QUORUM => {
            "see `raftctl member list`"
        }
        reason::FEATURE_UNAVAILABLE => "see `raftctl feature-level`",
        reason::CONDITION_TOO_OLD => "see `raftctl status` for where the history begins",
        _ => "submit again later",
    }
}

/// The call that sends this submission. It may be repeated only if the submission belongs to a session.
fn submit_call(timeout: Duration, submission: &Submission) -> ClientCallSpec {
    ClientCallSpec {
        action: "submit the operation",
        timeout,
        writes: RpcMutationTarget::Log,
        repeatable: !submission.client_id.is_empty(),
    }
}

pub(crate) fn check_operation(operation: &Bytes) -> Result<(), Error> {
    match operation.len() {
        0 => Err(Error::Invalid(format!(
            "the operation is empty: it must have 1 to {OPERATION_BYTES_MAX} bytes; nothing was appended"
        ))),
        1..=OPERATION_BYTES_MAX => Ok(()),
        bytes => Err(Error::Invalid(format!(
            "the operation has {bytes} bytes: at most {OPERATION_BYTES_MAX} are allowed; nothing was appended"
        ))),
    }
}

pub(crate) fn check_client_id(client_id: &str) -> Result<(), Error> {
    if client_id.len() <= CLIENT_ID_BYTES_MAX {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the client_id has {} bytes: at most {CLIENT_ID_BYTES_MAX} are allowed; nothing was appended",
        client_id.len()
    )))
}

pub(crate) fn wire_wait_for(wait_for: WaitFor) -> v1::WaitFor {
    match wait_for {
        WaitFor::Committed => v1::WaitFor::Committed,
        WaitFor::Executed => v1::WaitFor::Executed,
    }
}

/// The cluster that a node belongs to.
fn cluster_of(channel: GrpcConnection) -> Pin<Box<dyn Future<Output = Option<u64>> + Send>> {
    Box::pin(async {
        let status = status_through(channel).await.ok()?;
        Some(status.cluster_id).filter(|&cluster| cluster != 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_of_the_node_is_not_repeated() {
        let call = ClientCallSpec {
            action: "skip the operation",
            timeout: Duration::from_secs(1),
            writes: RpcMutationTarget::Execution,
            repeatable: false,
        };
        let node = Endpoint::parse("node:5001").unwrap();
        for message in [
            "no answer in time",
            "it may still take effect; see 'raftctl parked list' and 'raftctl status'",
        ] {
            let error = call.unknown(&node, message, String::new()).to_string();
            assert_eq!(error.matches("raftctl parked list").count(), 1, "{error}");
        }
    }
}
