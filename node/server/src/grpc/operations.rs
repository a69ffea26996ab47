//! The service Operations: for clients, on any node.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftlog_access::Guard;
use raftlog_proto::v1::{self, operations_client::OperationsClient, operations_server::Operations};
use raftlog_proto::{MESSAGE_BYTES_MAX, error, reason};
use raftlog_raft::attributes::Submitter;
use raftlog_raft::ids::OperationIndex;
use replicate_log::Cause;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::config::Config;
use crate::grpc::deadline;
use crate::grpc::forward::{Forwarder, Needed};
use crate::grpc::limits::Limits;
use crate::grpc::member_status::MemberStatuses;
use crate::grpc::operation;
use crate::grpc::origin::Origin;
use crate::grpc::refusal;
use crate::grpc::shortcut::Streamed;
use crate::grpc::submit_stream::Outgoing;
use crate::handle::Handle;
use crate::lifecycle::Lifecycle;
use crate::replicator::results::{Outcome, Results};
use crate::telemetry::lines::{Forward, Stories, Submit};
use crate::telemetry::metrics::Metrics;
use crate::wire;
use raftlog_core::{Committed, Input, Leader, Proposed, Refusal, Role};

/// Operations up to this length are copied out of the buffer in which they arrived.
pub(crate) const COPIED_BYTES_MAX: usize = 32 << 10;

/// The implementation of the service Operations. Clones share its state.
#[derive(Clone)]
pub(crate) struct OperationsService {
    pub(crate) config: Arc<Config>,
    pub(crate) core: Handle,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) members: Arc<MemberStatuses>,
    pub(crate) limits: Limits,
    pub(crate) metrics: Metrics,
    pub(crate) stories: Stories,
    pub(crate) executed: watch::Receiver<OperationIndex>,
    pub(crate) results: Results,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) guard: Guard,
}

/// The node that processes a request.
pub(crate) enum Route {
    ThisNode,
    Leader(Leader),
}

impl OperationsService {
    /// The node that processes a request now. A forwarded request is not forwarded again.
    pub(crate) fn route(&self, is_forwarded: bool) -> Result<Route, Status> {
        let status = self.core.published();
        match (&status.leader, status.role) {
            (_, Role::Leader) => Ok(Route::ThisNode),
            (Some(leader), _) if !is_forwarded && leader.member_id != status.member_id => {
                Ok(Route::Leader(leader.clone()))
            }
            (leader, _) => Err(refusal::no_leader(leader.as_ref())),
        }
    }

    /// The leader to forward to, if the core refused the request because this node does not lead.
    fn other_leader(refused: &Refusal, forwarded: bool) -> Option<Leader> {
        match refused {
            Refusal::NotLeader { leader } if !forwarded => leader.clone(),
            _ => None,
        }
    }

    fn origin<T>(&self, request: &Request<T>) -> Result<Origin, Status> {
        let origin = Origin::of(request, self.core.published().member_id);
        origin.inspect_err(|status| self.metrics.refused(status))
    }

    pub(crate) fn log(&self, method: &'static str) {
        self.stories.submit.say(Submit {
            node: self.config.node,
            method,
        });
    }

    /// A client of the leader's service Operations, and the request to forward for the session `client_id`, if any.
    pub(crate) fn to_leader<T>(
        &self,
        message: T,
        leader: &Leader,
        (origin, client_id): (&Origin, &str),
        timeout: Option<Duration>,
    ) -> Result<(OperationsClient<Channel>, Request<T>), Status> {
        self.to_leader_with(message, leader, (origin, Needed::to_submit(client_id)), timeout)
    }

    /// Like [`Self::to_leader`], for a request that needs these facts about its client.
    pub(crate) fn to_leader_with<T>(
        &self,
        message: T,
        leader: &Leader,
        (origin, needed): (&Origin, Needed),
        timeout: Option<Duration>,
    ) -> Result<(OperationsClient<Channel>, Request<T>), Status> {
        let (channel, request) = self.channel_to_leader(message, leader, (origin, needed), timeout)?;
        let client = OperationsClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok((client, request))
    }

    /// Like [`Self::to_leader_with`], for a caller that makes its own client.
    pub(crate) fn channel_to_leader<T>(
        &self,
        message: T,
        leader: &Leader,
        (origin, needed): (&Origin, Needed),
        timeout: Option<Duration>,
    ) -> Result<(Channel, Request<T>), Status> {
        self.stories.forward.say(Forward {
            node: self.config.node,
            leader: leader.node,
        });
        self.metrics.forwards.inc();
        let connection = self.forwarder.connection(leader)?;
        let to = (leader, connection.uses_tls());
        let request = self.forwarder.request(message, to, origin, needed, timeout)?;
        Ok((connection.channel, request))
    }

    /// `SubmitClientRequest`, without the allocation of the trait's future.
    pub(crate) async fn submit_unary(
        &self,
        request: Request<v1::SubmitClientRequestRequest>,
    ) -> Result<Response<v1::SubmitClientRequestResponse>, Status> {
        self.log("SubmitClientRequest");
        let (timeout, origin) = (deadline::of(request.metadata()), self.origin(&request)?);
        self.answer(self.submit(request.into_inner(), origin, timeout).await)
    }

    /// `Append`, without the allocation of the trait's future.
    pub(crate) async fn append_unary(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        self.log("Append");
        let (timeout, origin) = (deadline::of(request.metadata()), self.origin(&request)?);
        self.answer(self.append_request(request.into_inner(), &origin, timeout).await)
    }

    async fn submit(
        &self,
        mut request: v1::SubmitClientRequestRequest,
        origin: Origin,
        timeout: Option<Duration>,
    ) -> Result<v1::SubmitClientRequestResponse, Status> {
        request.operation = unshared(&request.operation);
        let (data, client_id) = (request.operation.clone(), request.client_id.as_str().into());
        let operation = operation::checked(data, &client_id, request.sequence, request.acknowledged_through)?;
        let wait_for = v1::WaitFor::try_from(request.wait_for)
            .map_err(|_| operation::invalid(format!("wait_for {} is unknown", request.wait_for)))?;
        let started = Instant::now();
        let deadline = timeout.map(|timeout| started + timeout);
        let reservation = self
            .limits
            .try_reserve(operation.data.len())
            .ok_or_else(refusal::backpressure)?;
        let leader = match self.route(origin.is_forwarded)? {
            Route::Leader(leader) => leader,
            Route::ThisNode => {
                let operation = self.claim(&request.client_id, &origin)?.mark(operation);
                let submitter = origin.submitter.clone();
                match in_time(
                    deadline,
                    self.core.submit(Proposed::Operation(operation), submitter),
                )
                .await?
                {
                    Ok(committed) => {
                        // Clients that wait for results must not take room from others: an executor may take long.
                        drop(reservation);
                        let deadline = timeout.map(|timeout| started + deadline::for_execution(timeout));
                        return self.committed(&committed, wait_for, deadline).await;
                    }
                    Err(refused) => Self::other_leader(&refused, origin.is_forwarded)
                        .ok_or_else(|| self.refused(refused, &origin))?,
                }
            }
        };
        // Boxed, because this future is many times larger than the rest of the call, and few calls are forwarded.
        in_time(
            deadline,
            Box::pin(self.forward_submit(leader, request, origin, timeout)),
        )
        .await?
    }

    async fn forward_submit(
        &self,
        leader: Leader,
        request: v1::SubmitClientRequestRequest,
        origin: Origin,
        timeout: Option<Duration>,
    ) -> Result<v1::SubmitClientRequestResponse, Status> {
        let client_id = request.client_id.clone();
        let (mut client, request) = self.to_leader(request, &leader, (&origin, &client_id), timeout)?;
        let response = self
            .forwarder
            .answer(&leader, client.submit_client_request(request))
            .await?;
        Ok(response.into_inner())
    }

    async fn committed(
        &self,
        committed: &Committed,
        wait_for: v1::WaitFor,
        deadline: Option<Instant>,
    ) -> Result<v1::SubmitClientRequestResponse, Status> {
        let Outcome { result, skipped, .. } = match wait_for {
            v1::WaitFor::Committed => Outcome::default(),
            v1::WaitFor::Executed => self.result(committed.operation_index, deadline).await?,
        };
        let result_available = result.is_some();
        Ok(v1::SubmitClientRequestResponse {
            index: committed.operation_index.0,
            term: committed.term.0,
            leader_node: self.config.node,
            leader_address: self.config.client_address.clone(),
            result: result.unwrap_or_default(),
            result_available,
            not_compared: committed.not_compared,
            skipped,
        })
    }

    /// The result of a committed operation, once this node's replicator has executed it.
    async fn result(&self, index: OperationIndex, deadline: Option<Instant>) -> Result<Outcome, Status> {
        let outcome = self
            .awaited(index, self.results.wait_for(index), deadline)
            .await?;
        self.check_not_parked(index, &outcome)?;
        Ok(outcome)
    }

    /// For the calls that succeed after a skip: fails for an operation that is or may have been parked.
    pub(crate) fn check_not_parked(&self, index: OperationIndex, outcome: &Outcome) -> Result<(), Status> {
        match outcome.not_executed {
            None | Some(Cause::Skipped) => Ok(()),
            Some(Cause::Unknown) if !self.results.may_park() => Ok(()),
            Some(cause) => Err(refusal::not_executed(index, cause)),
        }
    }

    /// Like [`Self::result`], after [`Results::wait_for`] has returned `result`.
    pub(crate) async fn awaited(
        &self,
        index: OperationIndex,
        result: Option<oneshot::Receiver<Outcome>>,
        deadline: Option<Instant>,
    ) -> Result<Outcome, Status> {
        let Some(result) = result else {
            let why = "too many results are outstanding, as the executor of this node is far behind";
            return Err(refusal::maybe_executed(index, why));
        };
        match until(deadline, result).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => Err(refusal::maybe_executed(index, "this node is stopping")),
            None => {
                let replicator = &self.core.published().replicator;
                Err(refusal::not_executed_in_time(
                    index,
                    &self.config.replicator_name,
                    replicator,
                ))
            }
        }
    }

    /// Waits until this node's replicator has executed the operation `index`.
    pub(crate) async fn executed(&self, index: OperationIndex) -> Result<(), Status> {
        self.core.input(Input::ExecutionAwaited).await;
        let mut executed = self.executed.clone();
        match executed.wait_for(|&executed| executed >= index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(refusal::maybe_executed(index, "this node is stopping")),
        }
    }

    async fn open(
        &self,
        origin: Origin,
        timeout: Option<Duration>,
    ) -> Result<v1::OpenSessionResponse, Status> {
        let leader = match self.route(origin.is_forwarded)? {
            Route::Leader(leader) => leader,
            Route::ThisNode => match self
                .core
                .submit(Proposed::OpenSession, Submitter::default())
                .await
            {
                Ok(opened) => {
                    let client_id = opened.session_id();
                    self.reserve_session(&client_id, &origin);
                    return Ok(v1::OpenSessionResponse { client_id });
                }
                Err(refused) => Self::other_leader(&refused, origin.is_forwarded)
                    .ok_or_else(|| refusal::proposal(refused))?,
            },
        };
        let opening = v1::OpenSessionRequest {};
        let (mut client, request) = self.to_leader(opening, &leader, (&origin, "opened"), timeout)?;
        Ok(self
            .forwarder
            .answer(&leader, client.open_session(request))
            .await?
            .into_inner())
    }

    /// The answer to a call, which is counted if it failed.
    fn answer<T>(&self, result: Result<T, Status>) -> Result<Response<T>, Status> {
        result
            .map(Response::new)
            .inspect_err(|status| self.metrics.refused(status))
    }
}

/// Waits until the deadline for a call that may append an entry.
async fn in_time<T>(deadline: Option<Instant>, call: impl Future<Output = T>) -> Result<T, Status> {
    until(deadline, call).await.ok_or_else(timed_out)
}

pub(super) fn timed_out() -> Status {
    error::status(
        Code::DeadlineExceeded,
        reason::TIMED_OUT,
        "no answer within the deadline: the outcome is unknown; retry with the same session and sequence",
    )
}

/// The output of `future`, or `None` once the deadline has passed.
pub(crate) async fn until<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match deadline {
        None => Some(future.await),
        Some(deadline) => tokio::time::timeout_at(deadline, future).await.ok(),
    }
}

/// Copies a short operation into its own buffer: the buffer in which it arrived is many times longer, and would be kept for as long
/// as the log keeps the operation in memory.
pub(crate) fn unshared(operation: &Bytes) -> Bytes {
    if operation.len() <= COPIED_BYTES_MAX {
        Bytes::copy_from_slice(operation)
    } else {
        operation.clone()
    }
}

#[tonic::async_trait]
impl Operations for OperationsService {
    async fn submit_client_request(
        &self,
        request: Request<v1::SubmitClientRequestRequest>,
    ) -> Result<Response<v1::SubmitClientRequestResponse>, Status> {
        self.submit_unary(request).await
    }

    type SubmitStreamStream = Outgoing;

    async fn submit_stream(
        &self,
        request: Request<Streaming<v1::SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        self.log("SubmitStream");
        let origin = self.origin(&request)?;
        let messages = request.extensions().get().and_then(Streamed::take);
        let responses = self
            .clone()
            .stream(messages.expect("the shortcut takes the body"), origin);
        Ok(Response::new(responses))
    }

    async fn submit_many(
        &self,
        request: Request<v1::SubmitManyRequest>,
    ) -> Result<Response<v1::SubmitManyResponse>, Status> {
        self.log("SubmitMany");
        let (timeout, origin) = (deadline::of(request.metadata()), self.origin(&request)?);
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let call = self.many(request.into_inner(), origin, timeout);
        self.answer(in_time(deadline, call).await.flatten())
    }

    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        self.append_unary(request).await
    }

    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        self.log("OpenSession");
        let (timeout, origin) = (deadline::of(request.metadata()), self.origin(&request)?);
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        self.answer(in_time(deadline, self.open(origin, timeout)).await.flatten())
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Result<Response<v1::QueryResponse>, Status> {
        self.log("Query");
        let timeout = deadline::of(request.metadata());
        self.timed_query(request.into_inner(), timeout)
            .await
            .map(Response::new)
    }

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        if let Some(other) = self.members.requested(request.metadata()).await.transpose() {
            return self.answer(other.map(|status| v1::GetStatusResponse { status: Some(status) }));
        }
        let status = self.core.status().await;
        let status = wire::status_to_wire(
            &status,
            &self.core,
            &self.config,
            self.lifecycle.is_stopping(),
            &self.guard,
        );
        Ok(Response::new(v1::GetStatusResponse { status: Some(status) }))
    }
}
