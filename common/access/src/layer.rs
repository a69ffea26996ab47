//! The guard as a layer of a gRPC server.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Frame, SizeHint};
use raftlog_net::listener::CallerConnection;
use raftlog_process::clock;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use crate::audit::AuditLog;
use crate::call::CallAuthContext;
use crate::forwarded::FORWARDED_BY;
use crate::guard::{AccessChangeWatcher, AccessGuard};
use crate::method::{is_pull, is_stream};

/// Time for a call to end after its permission was removed. After that, it is cancelled, or the connection of a stream is closed.
pub(crate) const REVOCATION_GRACE: Duration = Duration::from_secs(3);

/// Puts the guard before all services of a port. Services find the client's [`CallerIdentity`](crate::CallerIdentity) in a request's extensions,
/// and also its [`PrefixAccessLimits`](crate::PrefixAccessLimits) and [`ReadAuthorizer`](crate::ReadAuthorizer).
#[derive(Clone)]
pub struct AccessGuardLayer(pub AccessGuard);

impl<S> Layer<S> for AccessGuardLayer {
    type Service = AccessGuardService<S>;

    fn layer(&self, inner: S) -> AccessGuardService<S> {
        AccessGuardService {
            guard: self.0.clone(),
            inner,
        }
    }
}

/// Services behind a guard.
#[derive(Clone)]
pub struct AccessGuardService<S> {
    guard: AccessGuard,
    inner: S,
}

type ResponseFuture<E> = Pin<Box<dyn Future<Output = Result<Response<Body>, E>> + Send>>;

impl<S> Service<Request<Body>> for AccessGuardService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if !self.guard.is_active() {
            AuditLog::unguarded(&request);
            return Box::pin(self.inner.call(request));
        }
        // The clone may not be ready, and the original is.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let guard = self.guard.clone();
        Box::pin(async move {
            let changed = guard.watch();
            let changed_before_response = guard.watch();
            let caller = request.extensions().get::<CallerConnection>().cloned();
            let mut call = CallAuthContext::new(request.uri().path(), request.headers(), caller);
            let identity = match guard.authorize(&mut call, request.headers()).await {
                Ok(identity) => identity,
                Err(status) => return Ok(status.into_http()),
            };
            if call.is_forwarded && !guard.is_by_member(&call) {
                // Services give members more than clients, such as their own share of the connections.
                request.headers_mut().remove(FORWARDED_BY);
            }
            request.extensions_mut().insert(identity);
            if let Some(limits) = call.limits.clone() {
                request.extensions_mut().insert(limits);
            }
            if let Some(reader) = call.reader.clone() {
                request.extensions_mut().insert(reader);
            }
            let response = tokio::select! {
                biased;
                response = inner.call(request) => response?,
                status = cancellation(&guard, &call, changed_before_response) => return Ok(status.into_http()),
            };
            Ok(if is_stream(&call.path) {
                response.map(|body| Body::new(AccessRevocableResponseBody::new(body, guard, call, changed)))
            } else {
                response
            })
        })
    }
}

/// The body of a stream, which ends with an error once the rules do not allow the call any more.
struct AccessRevocableResponseBody {
    inner: Body,
    /// The error; `None` after it was sent.
    revoked: Option<oneshot::Receiver<Status>>,
    task: AbortHandle,
}

impl AccessRevocableResponseBody {
    /// `changed` notices the changes since the first check of the call.
    fn new(inner: Body, guard: AccessGuard, call: CallAuthContext, changed: AccessChangeWatcher) -> Self {
        let (sender, revoked) = oneshot::channel();
        let task = tokio::spawn(async move {
            let status = revocation(&guard, &call, changed).await;
            // The receiver lives as long as this task.
            let _ = sender.send(status);
            // A client that does not read its stream does not let it end.
            tokio::time::sleep(REVOCATION_GRACE).await;
            call.close();
        });
        Self {
            inner,
            revoked: Some(revoked),
            task: task.abort_handle(),
        }
    }
}

impl Drop for AccessRevocableResponseBody {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Cancels a call that has no response soon after its permission was revoked: a client could delay its request indefinitely.
pub(crate) async fn cancellation(
    guard: &AccessGuard,
    call: &CallAuthContext,
    changed: AccessChangeWatcher,
) -> Status {
    let revoked = revocation(guard, call, changed).await;
    if is_pull(&call.path) {
        return revoked;
    }
    tokio::time::sleep(REVOCATION_GRACE).await;
    // FORBIDDEN would promise that nothing was appended.
    let message = format!(
        "the call lost its permission, and its outcome is unknown: {}",
        revoked.message()
    );
    raftlog_proto::error::status(
        tonic::Code::DeadlineExceeded,
        raftlog_proto::reason::TIMED_OUT,
        message,
    )
}

/// Waits until the rules do not allow the call any more, or its credentials have expired.
pub(crate) async fn revocation(
    guard: &AccessGuard,
    call: &CallAuthContext,
    mut changed: AccessChangeWatcher,
) -> Status {
    loop {
        tokio::select! {
            () = guard.changed(&mut changed) => {}
            () = clock::wait_for_wall(call.expiry()) => {}
        }
        if let Err(status) = guard.check_again(call) {
            return status;
        }
    }
}

impl http_body::Body for AccessRevocableResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(revoked) = &mut self.revoked else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(Ok(status)) = Pin::new(revoked).poll(context) {
            self.revoked = None;
            let mut trailers = HeaderMap::new();
            return Poll::Ready(Some(
                status
                    .add_header(&mut trailers)
                    .map(|()| Frame::trailers(trailers)),
            ));
        }
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
