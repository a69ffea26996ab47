//! An open connection with the identity of the client.

pub(crate) mod loads;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use http::{Request, Response, header::AUTHORIZATION};
use raftlog_proto::{
    MESSAGE_BYTES_MAX,
    v1::{GetStatusRequest, NodeStatus, operations_client::OperationsClient},
};
use raftlog_trace::TraceContext;
use tonic::Status;
use tonic::{body::Body, transport::Channel};
use tower::Service;

use crate::{
    activity::{
        ActivityTrackedResponseBody, ActivityTrackedResponseFuture, ConnectionActivity,
        InFlightRequestBytesGuard,
    },
    security::CallCredentials,
};
use loads::SubjectReadBatcher;

/// An open connection. Its calls carry the token of the client, and the trace context of their task.
#[derive(Clone, Debug)]
pub(crate) struct GrpcConnection {
    channel: Channel,
    activity: Arc<ConnectionActivity>,
    identity: CallCredentials,
    sends_token: bool,
    loads: Arc<SubjectReadBatcher>,
}

impl GrpcConnection {
    /// `identity` has a token only on a channel with TLS.
    pub(crate) fn new(
        channel: Channel,
        activity: Arc<ConnectionActivity>,
        identity: CallCredentials,
    ) -> Self {
        Self {
            channel,
            activity,
            identity,
            sends_token: true,
            loads: SubjectReadBatcher::new(),
        }
    }

    /// The same connection, for a call that needs no token.
    pub(crate) fn without_token(mut self) -> Self {
        self.sends_token = false;
        self
    }

    pub(crate) fn identity(&self) -> &CallCredentials {
        &self.identity
    }

    pub(crate) fn loads(&self) -> &SubjectReadBatcher {
        &self.loads
    }

    /// Announces the size of requests. Keep the result until their responses arrive, so that a slow link gets time for them.
    pub(crate) fn upload(&self, bytes: usize) -> InFlightRequestBytesGuard {
        InFlightRequestBytesGuard::new(Arc::clone(&self.activity), bytes)
    }

    /// The same connection with a newer token; `None` if the certificates are others, or if it takes no further calls.
    pub(crate) fn with_identity(&self, identity: &CallCredentials) -> Option<Self> {
        let is_usable = self.identity.has_same_certificates(identity) && !self.activity.needs_replacement();
        is_usable.then(|| Self {
            identity: identity.clone(),
            sends_token: true,
            ..self.clone()
        })
    }
}

impl Service<Request<Body>> for GrpcConnection {
    type Response = Response<ActivityTrackedResponseBody>;
    type Error = tonic::transport::Error;
    type Future = ActivityTrackedResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.sends_token
            && let Some(token) = self.identity.token()
        {
            request.headers_mut().insert(AUTHORIZATION, token.clone());
        }
        if let Some(context) = TraceContext::current() {
            context.add_to(request.headers_mut());
        }
        ActivityTrackedResponseFuture::new(Arc::clone(&self.activity), self.channel.call(request))
    }
}

pub(crate) fn operations(channel: GrpcConnection) -> OperationsClient<GrpcConnection> {
    OperationsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Sends no token: the status needs none, and is also requested from hosts that may not belong to this cluster.
pub(crate) async fn status_through(channel: GrpcConnection) -> Result<NodeStatus, Status> {
    let response = operations(channel.without_token())
        .get_status(GetStatusRequest {})
        .await?
        .into_inner();
    response.status.ok_or_else(|| {
        Status::internal("the node answered without a status: check that it is a raft-node of this version")
    })
}
