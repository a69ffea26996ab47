//! The connections on which calls are relayed. They are apart from that of `ReplicateLog`, so that no client can delay the node.
//!
//! This uses `h2` directly, because only it lets the receiver of a stream decide when flow control allows more: see [`super::pump`].

use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use raftlog_proto::v1::replicator_server::SERVICE_NAME as REPLICATOR;
use raftlog_proto::{error, reason};
use raftlog_text::root_cause;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderMap, HeaderValue, Request};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::peers::connect::Dialer;

/// Timeout of connection attempts.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// The largest that HTTP/2 allows. It is above the windows of all calls together, so stalled calls never hold up others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// One of the two connections to the replicator. All calls of a lane have the same flow control window, which bounds their memory and their
/// speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// For a few calls.
    Wide,
    /// For thousands of calls.
    Narrow,
}

impl Lane {
    fn window_bytes(self) -> u32 {
        match self {
            Self::Wide => 256 << 10,
            Self::Narrow => 16 << 10,
        }
    }
}

/// The connections for calls to the replicator. They exist only while the stream `ReplicateLog` is open, whose pings notice a replicator
/// that hangs. Clones share them.
#[derive(Clone)]
pub(crate) struct Upstream {
    dialer: Dialer,
    url: Arc<str>,
    route: Arc<Mutex<Option<Arc<Route>>>>,
}

struct Route {
    requires_tls: bool,
    wide: tokio::sync::Mutex<Option<Connection>>,
    narrow: tokio::sync::Mutex<Option<Connection>>,
    /// For `CallConsumers`. It connects again by itself.
    consumers: OnceCell<Channel>,
    /// Closes the connections.
    closed: CancellationToken,
}

struct Connection {
    requests: SendRequest<Bytes>,
    ended: CancellationToken,
}

/// The rest of a response whose headers were no error.
pub(super) struct ResponseBody(RecvStream);

impl Upstream {
    pub(crate) fn new(dialer: Dialer, url: &str) -> Self {
        Self {
            dialer,
            url: url.into(),
            route: Arc::default(),
        }
    }

    /// Allows calls, because the stream to the replicator has opened. They use TLS if the stream does.
    pub(crate) fn open(&self, requires_tls: bool) {
        self.close();
        *self.route() = Some(Arc::new(Route {
            requires_tls,
            wide: None.into(),
            narrow: None.into(),
            consumers: OnceCell::new(),
            closed: CancellationToken::new(),
        }));
    }

    /// Ends all calls, because the stream to the replicator has ended.
    pub(crate) fn close(&self) {
        if let Some(route) = self.route().take() {
            route.closed.cancel();
        }
    }

    fn route(&self) -> MutexGuard<'_, Option<Arc<Route>>> {
        self.route.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection for calls about consumers, which opens on first use.
    pub(crate) async fn for_consumers(&self) -> anyhow::Result<Channel> {
        let route = self.route().clone().context("it is not connected")?;
        let open = || {
            Box::pin(async {
                let opened = self
                    .dialer
                    .open_replicator(&self.url, route.requires_tls, CONNECT_MAX)
                    .await;
                opened.map(|connection| connection.channel)
            })
        };
        route.consumers.get_or_try_init(open).await.cloned()
    }

    /// Sends an encoded gRPC message, and waits for the headers of the response. An error of the replicator keeps its details.
    pub(super) async fn call(
        &self,
        lane: Lane,
        method: &str,
        metadata: HeaderMap,
        message: Bytes,
    ) -> Result<ResponseBody, Status> {
        let route = self.route().clone();
        let route = route.ok_or_else(|| no_replicator("it is not connected"))?;
        let requests = tokio::select! {
            requests = self.connection(&route, lane) => requests?,
            () = route.closed.cancelled() => return Err(no_replicator("it is not connected")),
        };
        let mut request = Request::post(format!("http://replicator/{REPLICATOR}/{method}"))
            .body(())
            .expect("the names are valid in a URI");
        let headers = request.headers_mut();
        *headers = metadata;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        let exchange = async {
            let headers_end_stream = false;
            let (response, mut body) = requests
                .ready()
                .await?
                .send_request(request, headers_end_stream)?;
            let message_ends_stream = true;
            // This fails if the replicator has already answered.
            let _ = body.send_data(message, message_ends_stream);
            response.await
        };
        let (head, body) = exchange.await.map_err(|error| broken(&error))?.into_parts();
        match Status::from_header_map(&head.headers) {
            None if head.status.is_success() => Ok(ResponseBody(body)),
            None => Err(no_replicator(format!(
                "it answers with HTTP status {}",
                head.status
            ))),
            Some(status) if status.code() == Code::Unimplemented => Err(Status::unimplemented(
                "this node's replicator is too old to be read through the node: upgrade it, or read at its own port",
            )),
            // This is about the node's certificate, and not the client's.
            Some(status) if status.code() == Code::Unauthenticated => Err(no_replicator(status.message())),
            Some(status) => Err(status),
        }
    }

    /// The connection of a lane, which opens on first use, and again after it broke.
    async fn connection(&self, route: &Route, lane: Lane) -> Result<SendRequest<Bytes>, Status> {
        let opening = async {
            let mut kept = match lane {
                Lane::Wide => route.wide.lock().await,
                Lane::Narrow => route.narrow.lock().await,
            };
            if let Some(open) = kept.as_ref().filter(|open| !open.ended.is_cancelled()) {
                return Ok(open.requests.clone());
            }
            Ok(kept.insert(self.connect(route, lane).await?).requests.clone())
        };
        let opened = tokio::time::timeout(CONNECT_MAX, opening).await;
        opened.map_err(|_| no_replicator(format!("no connection within {CONNECT_MAX:?}")))?
    }

    async fn connect(&self, route: &Route, lane: Lane) -> Result<Connection, Status> {
        let socket = self
            .dialer
            .replicator_socket(&self.url, route.requires_tls, CONNECT_MAX)
            .await
            .map_err(no_replicator)?;
        let handshake = h2::client::Builder::new()
            .initial_window_size(lane.window_bytes())
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // Until the replicator has told its limit.
            .initial_max_send_streams(1)
            .enable_push(false)
            // Data that arrives for cancelled calls must not close the connection of all others.
            .max_concurrent_reset_streams(raftlog_proto::http2::REMEMBERED_RESETS_MAX)
            .max_local_error_reset_streams(None)
            .handshake(socket);
        let (requests, connection) = handshake.await.map_err(|error| broken(&error))?;
        let ended = route.closed.child_token();
        let guard = ended.clone().drop_guard();
        let running = ended.clone().run_until_cancelled_owned(connection);
        tokio::spawn(async move {
            // The calls report an error of the connection.
            let _ = running.await;
            drop(guard);
        });
        Ok(Connection { requests, ended })
    }
}

impl ResponseBody {
    /// The next bytes of the messages. They count against the window until they are [released](Self::release).
    pub(super) async fn data(&mut self) -> Result<Option<Bytes>, Status> {
        self.0.data().await.transpose().map_err(|error| broken(&error))
    }

    /// Lets the replicator send this many more bytes.
    pub(super) fn release(&mut self, bytes: usize) {
        // This fails if the stream has ended.
        let _ = self.0.flow_control().release_capacity(bytes);
    }

    /// The end of the call, after the last data.
    pub(super) async fn trailers(&mut self) -> Result<HeaderMap, Status> {
        let trailers = self.0.trailers().await.map_err(|error| broken(&error))?;
        trailers.ok_or_else(|| no_replicator("it ended the call without a status"))
    }
}

fn broken(error: &h2::Error) -> Status {
    no_replicator(root_cause(error))
}

pub(super) fn no_replicator(why: impl Display) -> Status {
    let message = format!("this node cannot read from its replicator ({why:#}): continue at another node");
    error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
}
