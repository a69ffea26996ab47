//! Relays the connections between pods, and can delay their data. It listens at each [`peer_address`], identifies the
//! sender by its source address, and connects to the receiver from the sender's [`peer_address`].

use crate::links::{DirectedLink, InjectedNetworkDelays, node_at, peer_address, pod_address};
use bytes::{Bytes, BytesMut};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const CHUNK_BYTES: usize = 16 << 10;
/// The highest number of chunks in transit, in each direction of a connection.
const CHUNKS_MAX: usize = 256;
/// Connect timeout, which is similar to that of the processes.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The listeners and their connections, which are closed when this is dropped.
#[derive(Debug)]
pub struct LatencyInjectingProxy {
    _listeners: JoinSet<()>,
}

impl LatencyInjectingProxy {
    /// Starts a relay for pods that listen on these ports, given as node number and port.
    ///
    /// # Errors
    /// When it cannot listen.
    pub async fn start(ports: &[(u32, u16)], delays: &InjectedNetworkDelays) -> Result<Self, String> {
        let mut listeners = JoinSet::new();
        for &(to, port) in ports {
            let at = SocketAddr::from((peer_address(to), port));
            let listener = TcpListener::bind(at)
                .await
                .map_err(|error| format!("the relay cannot listen at {at}: {error}"))?;
            listeners.spawn(accept(listener, to, port, delays.clone()));
        }
        Ok(Self {
            _listeners: listeners,
        })
    }
}

async fn accept(listener: TcpListener, to: u32, port: u16, delays: InjectedNetworkDelays) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => {
                let Ok((stream, source)) = accepted else { continue };
                if let IpAddr::V4(source) = source.ip()
                    && let Some(from) = node_at(source)
                {
                    connections.spawn(relay(stream, (from, to), port, delays.clone()));
                }
            }
        }
    }
}

/// Copies data in both directions until a side fails or both have closed.
async fn relay(
    near: TcpStream,
    link: DirectedLink,
    port: u16,
    delays: InjectedNetworkDelays,
) -> io::Result<()> {
    let (from, to) = link;
    sleep(delays.next(link)).await;
    let socket = TcpSocket::new_v4()?;
    socket.bind((peer_address(from), 0).into())?;
    let far = timeout(CONNECT_MAX, socket.connect((pod_address(to), port).into())).await??;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    tokio::try_join!(
        forward(near_read, far_write, link, &delays),
        forward(far_read, near_write, (to, from), &delays),
    )?;
    Ok(())
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    link: DirectedLink,
    delays: &InjectedNetworkDelays,
) -> io::Result<()> {
    let (queue, mut due) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_MAX);
    let read = async move {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            if from.read_buf(&mut chunk).await? == 0 {
                return Ok(());
            }
            if queue
                .send((Instant::now() + delays.next(link), chunk.freeze()))
                .await
                .is_err()
            {
                return Ok(());
            }
        }
    };
    let write = async move {
        while let Some((at, chunk)) = due.recv().await {
            sleep_until(at).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write)?;
    Ok(())
}
