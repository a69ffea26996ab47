//! An open connection with the identity of the client.

use std::task::{Context, Poll};

use http::{Request, Response, header::AUTHORIZATION};
use raftlog_trace::TraceContext;
use tonic::{body::Body, transport::Channel};
use tower::Service;

use crate::security::Identity;

/// An open connection. Its calls carry the token of the client, and the trace context of their task.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    channel: Channel,
    identity: Identity,
    sends_token: bool,
}

impl Connection {
    /// `identity` has a token only on a channel with TLS.
    pub(crate) fn new(channel: Channel, identity: Identity) -> Self {
        Self {
            channel,
            identity,
            sends_token: true,
        }
    }

    /// The same connection, for a call that needs no token.
    pub(crate) fn without_token(mut self) -> Self {
        self.sends_token = false;
        self
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The same connection with a newer token; `None` if the certificates are others.
    pub(crate) fn with_identity(&self, identity: &Identity) -> Option<Self> {
        let is_usable = self.identity.has_same_certificates(identity);
        is_usable.then(|| Self::new(self.channel.clone(), identity.clone()))
    }
}

impl Service<Request<Body>> for Connection {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = <Channel as Service<Request<Body>>>::Future;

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
        self.channel.call(request)
    }
}
