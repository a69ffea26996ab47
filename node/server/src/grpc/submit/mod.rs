//! The common path of all calls that append to the log.
//!
//! A call is an adapter: it translates its message into [`Proposal`](raftlog_core::Proposal)s, and their responses back. Everything else
//! is here. [`OperationsService::submit`] applies the limits and the client's prefixes, and forwards the call unless this node leads.
//! So a leader that knows no prefixes gets nothing outside them. On the leader, the adapter gets a [`AppendPermit`], which checks the owner of
//! the session, and is the only way to the core.
//!
//! `single`, `many` and `append` are the adapters of the calls with one message; the HTTP API makes such calls too. A `stream` takes
//! one permit for all its messages.

pub(crate) mod append;
mod many;
mod permit;
mod single;
pub(crate) mod stream;

use raftlog_access::{Permission, PrefixAccessLimits};
use raftlog_core::{LeaderInfo, Proposal};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::AppendRequest;
use raftlog_proto::v1::operations_client::OperationsClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::grpc::deadline::until;
use crate::grpc::forward::{ForwardedAuthRequirement, RequestForwardingContext};
use crate::grpc::limits::MemoryReservation;
use crate::grpc::operations::{LocalOrLeaderRoute, OperationsService};
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;
pub(crate) use permit::AppendPermit;

/// The submissions that were taken out of a call, each with its position and its rejection.
pub(crate) type RejectedSubmissions = Vec<(usize, Status)>;

/// The message of a call that appends to the log.
pub(crate) trait AppendRpcRequest: Sized {
    type Response;
    /// The name of the method in log lines.
    const METHOD: &'static str;
    /// Whether the call waits while the queue of the core is full, instead of being rejected.
    const WAITS_FOR_QUEUE: bool = false;

    /// Checks the message as a whole. Returns the number and the bytes of its submissions, for the limit on requests in progress.
    fn check(&mut self) -> Result<(usize, usize), Status>;

    /// Removes the submissions that a client which is limited to prefixes may not make. By default, that is all of them.
    fn restrict(&mut self, limits: &PrefixAccessLimits) -> Result<RejectedSubmissions, Status> {
        Err(limits.reject(Permission::Submit))
    }

    /// Adds the outcomes of the submissions that [`AppendRpcRequest::restrict`] has removed.
    fn add_refused(_: &mut Self::Response, _: RejectedSubmissions) {}

    /// The session of the call, or the empty string if it has none.
    fn client_id(&self) -> &str;

    /// The facts about the client that the leader needs if the call is forwarded.
    fn auth_requirement(&self) -> ForwardedAuthRequirement {
        ForwardedAuthRequirement::to_submit(self.client_id())
    }

    /// The error for a call whose deadline has passed.
    fn timed_out() -> Status {
        rejection::timed_out()
    }

    /// Passes the call's proposals to [`AppendPermit::submit`], and builds the response from their results.
    async fn propose(
        self,
        permit: AppendPermit<'_>,
        reservation: MemoryReservation,
    ) -> Result<Self::Response, Status>;

    /// Makes the same call to the leader.
    async fn forward(
        request: Request<Self>,
        leader: OperationsClient<Channel>,
    ) -> Result<Response<Self::Response>, Status>;
}

impl OperationsService {
    /// Serves a gRPC call, without the allocation of the service's future.
    pub(crate) async fn unary<C: AppendRpcRequest>(
        &self,
        request: Request<C>,
    ) -> Result<Response<C::Response>, Status> {
        self.log(C::METHOD);
        let origin = self.origin(&request)?;
        self.respond(self.submit(request.into_inner(), &origin).await)
    }

    /// Appends what a call submits, or forwards it to the leader.
    pub(crate) async fn submit<C: AppendRpcRequest>(
        &self,
        mut call: C,
        origin: &RequestCallerInfo,
    ) -> Result<C::Response, Status> {
        let (count, bytes) = call.check()?;
        let reservation = self
            .limits
            .try_reserve(count, bytes)
            .ok_or_else(rejection::backpressure)?;
        let rejected = match &origin.limits {
            Some(limits) => call.restrict(limits)?,
            None => RejectedSubmissions::new(),
        };
        let route = self.route(origin.is_forwarded)?;
        // Forwarding is boxed, because its future is many times larger than the rest of the call.
        let mut response = match route {
            LocalOrLeaderRoute::Leader(leader) => Box::pin(self.forward(call, &leader, origin)).await?,
            LocalOrLeaderRoute::ThisNode => {
                let permit = AppendPermit::new(self, origin, call.client_id())?;
                call.propose(permit, reservation).await?
            }
        };
        C::add_refused(&mut response, rejected);
        Ok(response)
    }

    /// On the leader, appends operations with a reserved subject, which the node has made of a client's request of that many bytes.
    pub(crate) async fn append_internal(
        &self,
        operations: SubmissionOperations,
        bytes: usize,
        origin: &RequestCallerInfo,
    ) -> Result<OperationIndex, Status> {
        let reservation = self
            .limits
            .try_reserve(1, bytes)
            .ok_or_else(rejection::backpressure)?;
        let permit = AppendPermit::new(self, origin, "")?;
        let proposal = Proposal {
            operations: Some(operations),
            ..Proposal::default()
        };
        let responses = permit
            .submit::<AppendRequest>([proposal].into(), reservation)
            .await?;
        let answer =
            responses.and_then(|mut responses| responses.pop().expect("each proposal has an answer"));
        answer
            .map(|committed| committed.operation_index)
            .map_err(|rejected| permit.rejected(rejected))
    }

    async fn forward<C: AppendRpcRequest>(
        &self,
        call: C,
        leader: &LeaderInfo,
        origin: &RequestCallerInfo,
    ) -> Result<C::Response, Status> {
        let needed = call.auth_requirement();
        let timeout = origin.time.map(|(_, timeout)| timeout);
        let (channel, request) = self.to_leader(
            call,
            RequestForwardingContext {
                leader,
                origin,
                needed,
                timeout,
            },
        )?;
        let client = OperationsClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let answer = self.forwarder.await_response(leader, C::forward(request, client));
        let answer = until(origin.response_deadline(), answer)
            .await
            .ok_or_else(C::timed_out)?;
        answer.map(Response::into_inner)
    }
}
