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
use prost::Message;
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::grpc::PREFIX_BYTES;
use raftlog_net::streams::loads::RESPONSE_BYTES_MAX;
use raftlog_proto::v1::replicator_server::SERVICE_NAME as REPLICATOR;
use raftlog_proto::{error, reason};
use raftlog_text::root_cause;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderMap, HeaderValue, Request};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::peers::connect::PeerDialer;

/// Timeout of connection attempts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest window that HTTP/2 allows. It is above the windows of all calls together, so stalled calls never block others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// One of the two connections to the replicator. All calls of a lane have the same flow control window, which bounds their memory and their
/// speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadRelayWindowClass {
    /// For a few calls.
    Wide,
    /// For thousands of calls.
    Narrow,
}

impl ReadRelayWindowClass {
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
pub(crate) struct ReplicatorHttp2Client {
    dialer: PeerDialer,
    url: Arc<str>,
    connections: Arc<Mutex<Option<Arc<ReplicatorHttp2ConnectionSet>>>>,
}

struct ReplicatorHttp2ConnectionSet {
    requires_tls: bool,
    wide: tokio::sync::Mutex<Option<ReplicatorHttp2Connection>>,
    narrow: tokio::sync::Mutex<Option<ReplicatorHttp2Connection>>,
    /// For `CallConsumers`. It connects again by itself.
    consumers: OnceCell<Channel>,
    /// Closes the connections.
    closed: CancellationToken,
}

struct ReplicatorHttp2Connection {
    requests: SendRequest<Bytes>,
    ended: CancellationToken,
}

/// The rest of a response whose headers were no error.
pub(super) struct ReplicatorHttp2ResponseBody(RecvStream);

impl ReplicatorHttp2Client {
    pub(crate) fn new(dialer: PeerDialer, url: &str) -> Self {
        Self {
            dialer,
            url: url.into(),
            connections: Arc::default(),
        }
    }

    /// Allows calls, because the stream to the replicator has opened. They use TLS if the stream does.
    pub(crate) fn open(&self, requires_tls: bool) {
        self.close();
        *self.connections() = Some(Arc::new(ReplicatorHttp2ConnectionSet {
            requires_tls,
            wide: None.into(),
            narrow: None.into(),
            consumers: OnceCell::new(),
            closed: CancellationToken::new(),
        }));
    }

    /// Ends all calls, because the stream to the replicator has ended.
    pub(crate) fn close(&self) {
        if let Some(route) = self.connections().take() {
            route.closed.cancel();
        }
    }

    fn connections(&self) -> MutexGuard<'_, Option<Arc<ReplicatorHttp2ConnectionSet>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection for calls about consumers, which opens on first use.
    pub(crate) async fn for_consumers(&self) -> anyhow::Result<Channel> {
        let route = self.connections().clone().context("it is not connected")?;
        let open = || {
            Box::pin(async {
                let opened = self
                    .dialer
                    .open_replicator(&self.url, route.requires_tls, CONNECT_TIMEOUT)
                    .await;
                opened.map(|connection| connection.channel)
            })
        };
        route.consumers.get_or_try_init(open).await.cloned()
    }

    /// Sends an encoded gRPC message, and waits for the headers of the response. An error of the replicator keeps its details.
    pub(super) async fn call(
        &self,
        lane: ReadRelayWindowClass,
        method: &str,
        metadata: HeaderMap,
        message: Bytes,
    ) -> Result<ReplicatorHttp2ResponseBody, Status> {
        let route = self.connections().clone();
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
            // This fails if the replicator has already responded.
            let _ = body.send_data(message, message_ends_stream);
            response.await
        };
        let (head, body) = exchange
            .await
            .map_err(|error| connection_broken(&error))?
            .into_parts();
        match Status::from_header_map(&head.headers) {
            None if head.status.is_success() => Ok(ReplicatorHttp2ResponseBody(body)),
            None => Err(no_replicator(format!(
                "it answers with HTTP status {}",
                head.status
            ))),
            // This is about the node's certificate, and not the client's.
            Some(status) if status.code() == Code::Unauthenticated => Err(no_replicator(status.message())),
            Some(status) => Err(status),
        }
    }

    /// The connection of a lane, which opens on first use, and again after it broke.
    async fn connection(
        &self,
        route: &ReplicatorHttp2ConnectionSet,
        lane: ReadRelayWindowClass,
    ) -> Result<SendRequest<Bytes>, Status> {
        let opening = async {
            let mut kept = match lane {
                ReadRelayWindowClass::Wide => route.wide.lock().await,
                ReadRelayWindowClass::Narrow => route.narrow.lock().await,
            };
            if let Some(open) = kept.as_ref().filter(|open| !open.ended.is_cancelled()) {
                return Ok(open.requests.clone());
            }
            Ok(kept.insert(self.connect(route, lane).await?).requests.clone())
        };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, opening).await;
        opened.map_err(|_| no_replicator(format!("no connection within {CONNECT_TIMEOUT:?}")))?
    }

    async fn connect(
        &self,
        route: &ReplicatorHttp2ConnectionSet,
        lane: ReadRelayWindowClass,
    ) -> Result<ReplicatorHttp2Connection, Status> {
        let socket = self
            .dialer
            .replicator_socket(&self.url, route.requires_tls, CONNECT_TIMEOUT)
            .await
            .map_err(no_replicator)?;
        let handshake = h2::client::Builder::new()
            .initial_window_size(lane.window_bytes())
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // This applies until the replicator has announced its limit.
            .initial_max_send_streams(1)
            .enable_push(false)
            // Data that arrives for cancelled calls must not close the connection of all others.
            .max_concurrent_reset_streams(raftlog_proto::http2::REMEMBERED_RESETS_MAX)
            .max_local_error_reset_streams(None)
            .handshake(socket);
        let (requests, connection) = handshake.await.map_err(|error| connection_broken(&error))?;
        let ended = route.closed.child_token();
        let guard = ended.clone().drop_guard();
        let running = ended.clone().run_until_cancelled_owned(connection);
        tokio::spawn(async move {
            // The calls report an error of the connection.
            let _ = running.await;
            drop(guard);
        });
        Ok(ReplicatorHttp2Connection { requests, ended })
    }
}

impl ReplicatorHttp2ResponseBody {
    /// Receives the only message of a unary call. `share` measures its bytes.
    pub(super) async fn into_message<M: Message + Default>(
        mut self,
        share: &mut MemoryBudgetReservation,
    ) -> Result<M, Status> {
        let mut bytes = Vec::new();
        while let Some(data) = self.data().await? {
            if bytes.len() + data.len() > PREFIX_BYTES + RESPONSE_BYTES_MAX {
                return Err(no_replicator("its response is too long"));
            }
            share.try_grow(data.len());
            bytes.extend_from_slice(&data);
            self.release(data.len());
        }
        let trailers = self.trailers().await?;
        if let Some(status) = Status::from_header_map(&trailers).filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
        if bytes.len() < PREFIX_BYTES {
            return Err(no_replicator("its response has no message"));
        }
        M::decode(Bytes::from(bytes).slice(PREFIX_BYTES..)).map_err(no_replicator)
    }

    /// The next bytes of the messages. They count against the window until they are [released](Self::release).
    pub(super) async fn data(&mut self) -> Result<Option<Bytes>, Status> {
        self.0
            .data()
            .await
            .transpose()
            .map_err(|error| connection_broken(&error))
    }

    /// Lets the replicator send this many more bytes.
    pub(super) fn release(&mut self, bytes: usize) {
        // This fails if the stream has ended.
        let _ = self.0.flow_control().release_capacity(bytes);
    }

    /// The end of the call, after the last data.
    pub(super) async fn trailers(&mut self) -> Result<HeaderMap, Status> {
        let trailers = self
            .0
            .trailers()
            .await
            .map_err(|error| connection_broken(&error))?;
        trailers.ok_or_else(|| no_replicator("it ended the call without a status"))
    }
}

fn connection_broken(error: &h2::Error) -> Status {
    no_replicator(root_cause(error))
}

pub(super) fn no_replicator(why: impl Display) -> Status {
    let message = format!("this node cannot read from its replicator ({why:#}): continue at another node");
    error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
}
