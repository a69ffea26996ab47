//! The listening sockets of one port.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::{Context, Poll};

use tokio::net::{TcpListener, TcpStream};

use crate::address;

/// The sockets of a port: one for the address that was asked for, and perhaps more for other addresses of loopback.
#[derive(Debug)]
pub struct PortSockets {
    first: TcpListener,
    others: Vec<TcpListener>,
}

impl From<TcpListener> for PortSockets {
    fn from(first: TcpListener) -> Self {
        Self {
            first,
            others: Vec::new(),
        }
    }
}

impl PortSockets {
    /// Also listens at `127.0.0.1` and `::1`, if the host has them, because `localhost` may stand for either.
    pub fn with_localhost(mut self) -> io::Result<Self> {
        let first = self.local_addr()?;
        let localhost: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        for other in localhost.into_iter().filter(|other| *other != first.ip()) {
            let other = SocketAddr::new(other, first.port());
            match address::listen(other) {
                Ok(listener) => self.others.push(listener),
                Err(error) if address::lacks_version(&error) => {}
                Err(error) => {
                    let why =
                        format!("cannot listen on {other}: {error}; give another address with --listen");
                    return Err(io::Error::new(error.kind(), why));
                }
            }
        }
        Ok(self)
    }

    /// The address of the first socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.first.local_addr()
    }

    /// The first socket is asked last: most clients use it, so it could keep the others waiting.
    pub(super) fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let sockets = self.others.iter().chain([&self.first]);
        let mut polled = sockets.map(|socket| socket.poll_accept(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }
}
