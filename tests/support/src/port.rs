//! Single TCP ports for tests.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// Reserves a port of 127.0.0.1 until this process ends. The kernel gives it to no other socket, and it refuses connections until a
/// server listens there. Servers may stop and start again.
///
/// # Panics
/// When no port is free.
pub fn reserve() -> u16 {
    let socket = bound((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    std::mem::forget(socket);
    address.expect("the socket is bound").port()
}

/// Whether a server could listen on this port. A probe that listens would block the port if a new child process inherits it.
pub fn is_free(port: u16) -> bool {
    bound((Ipv4Addr::UNSPECIFIED, port).into()).is_ok()
}

fn bound(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_refuses_connections_until_a_server_listens() {
        let port = reserve();
        let address = (Ipv4Addr::LOCALHOST, port);
        assert!(TcpStream::connect(address).is_err());
        assert!(is_free(port));
        let _listener = TcpListener::bind(address).unwrap();
        assert!(TcpStream::connect(address).is_ok());
        assert!(!is_free(port));
    }
}
