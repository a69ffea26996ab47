//! A gateway in front of one node, for gRPC and HTTP alike. It can hold responses back, cut connections, be slow, and deny requests.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::http::{StatusCode, Uri};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;
use tonic::transport::Server;

/// A slow gateway passes one such piece in each interval, which is 1 Mbit/s.
const PIECE_BYTES: usize = 4 << 10;
const SLOW_INTERVAL: Duration = Duration::from_millis(32);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MockGatewayMode {
    #[default]
    Passes,
    Slow,
    /// Each request gets this status, without a reason.
    Denies(StatusCode),
}

/// Connections are numbered in the order of their arrival.
#[derive(Clone, Copy, Debug, Default)]
struct MockGatewayState {
    mode: MockGatewayMode,
    connections: u64,
    held_below: u64,
    cut_below: u64,
}

#[derive(Debug)]
struct SharedMockGatewayState {
    state: watch::Sender<MockGatewayState>,
    downloaded: AtomicUsize,
    denied_pulls: AtomicUsize,
}

/// A running gateway, which stops when it is dropped.
pub(super) struct MockGateway {
    pub(super) address: String,
    shared: Arc<SharedMockGatewayState>,
    _servers: JoinSet<()>,
}

impl MockGateway {
    pub(super) async fn start(node: SocketAddr) -> Self {
        let shared = Arc::new(SharedMockGatewayState {
            state: watch::Sender::new(MockGatewayState::default()),
            downloaded: AtomicUsize::new(0),
            denied_pulls: AtomicUsize::new(0),
        });
        let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let denials = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = front.local_addr().unwrap().to_string();
        let mut servers = JoinSet::new();
        servers.spawn(accept(
            front,
            node,
            denials.local_addr().unwrap(),
            Arc::clone(&shared),
        ));
        servers.spawn(deny(denials, Arc::clone(&shared)));
        Self {
            address,
            shared,
            _servers: servers,
        }
    }

    /// Cuts all connections, and serves new ones in this mode.
    pub(super) fn restart(&self, manner: MockGatewayMode) {
        self.shared.state.send_modify(|state| {
            state.mode = manner;
            state.cut_below = state.connections;
        });
    }

    /// Holds back what the node sends on the present connections. Their requests still arrive.
    pub(super) fn hold(&self) {
        let state = &self.shared.state;
        state.send_modify(|state| state.held_below = state.connections);
    }

    pub(super) fn resume(&self) {
        self.shared.state.send_modify(|state| state.held_below = 0);
    }

    /// The bytes that it has passed to its clients.
    pub(super) fn downloaded(&self) -> usize {
        self.shared.downloaded.load(Relaxed)
    }

    pub(super) fn denied_pulls(&self) -> usize {
        self.shared.denied_pulls.load(Relaxed)
    }
}

async fn accept(
    listener: TcpListener,
    node: SocketAddr,
    denials: SocketAddr,
    shared: Arc<SharedMockGatewayState>,
) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let mut before = MockGatewayState::default();
        shared.state.send_modify(|state| {
            before = *state;
            state.connections += 1;
        });
        let far = match before.mode {
            MockGatewayMode::Denies(_) => denials,
            MockGatewayMode::Passes | MockGatewayMode::Slow => node,
        };
        connections.spawn(relay(near, far, before.connections, Arc::clone(&shared)));
    }
}

async fn relay(
    near: TcpStream,
    far: SocketAddr,
    number: u64,
    shared: Arc<SharedMockGatewayState>,
) -> io::Result<()> {
    let far = TcpStream::connect(far).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (mut near_read, near_write) = near.into_split();
    let (far_read, mut far_write) = far.into_split();
    tokio::select! {
        _ = shared.until(move |state| number < state.cut_below) => Ok(()),
        ended = tokio::io::copy(&mut near_read, &mut far_write) => ended.map(drop),
        ended = download(far_read, near_write, number, &shared) => ended,
    }
}

async fn download(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    number: u64,
    shared: &SharedMockGatewayState,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let bytes = from.read(&mut piece).await?;
        let state = shared.until(move |state| number >= state.held_below).await;
        if bytes == 0 {
            return Ok(());
        }
        if state.mode == MockGatewayMode::Slow {
            tokio::time::sleep(SLOW_INTERVAL).await;
        }
        shared.downloaded.fetch_add(bytes, Relaxed);
        to.write_all(&piece[..bytes]).await?;
    }
}

impl SharedMockGatewayState {
    async fn until(&self, condition: impl FnMut(&MockGatewayState) -> bool) -> MockGatewayState {
        let mut changes = self.state.subscribe();
        *changes.wait_for(condition).await.unwrap()
    }

    fn denial(&self, uri: &Uri) -> StatusCode {
        if uri.path().to_lowercase().ends_with("/pull") {
            self.denied_pulls.fetch_add(1, Relaxed);
        }
        let manner = self.state.borrow().mode;
        match manner {
            MockGatewayMode::Denies(status) => status,
            MockGatewayMode::Passes | MockGatewayMode::Slow => StatusCode::BAD_GATEWAY,
        }
    }
}

async fn deny(listener: TcpListener, shared: Arc<SharedMockGatewayState>) {
    let handler = move |uri: Uri| std::future::ready(shared.denial(&uri));
    let routes = Routes::from(axum::Router::new().fallback(handler));
    let server = Server::builder().accept_http1(true).add_routes(routes);
    let served = server.serve_with_incoming(TcpListenerStream::new(listener));
    served.await.unwrap();
}
