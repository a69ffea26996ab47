//! Addresses on hosts that have IPv4, IPv6 or both.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use rustix::io::Errno;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

use crate::listener::CONNECTIONS_MAX;

/// Maximum number of connections that wait until they are accepted; Linux lowers it to `net.core.somaxconn`. Beyond it, the kernel drops
/// the attempt, and the client retries only after a second, when many clients have timed out. So the backlog lets all connections of a port
/// arrive at once.
const BACKLOG: u16 = 8_192;
const _: () = assert!(BACKLOG as usize >= CONNECTIONS_MAX);

/// Listens at an address. `[::]` stands for all addresses of the host, of both versions of IP, or of IPv4 where IPv6 is missing.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    match listen_at(address) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && lacks_version(&error) => {
            listen_at((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        result => result,
    }
}

fn listen_at(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // As `TcpListener::bind` does, so that a restarted process can listen at once.
    socket.set_reuseaddr(true)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG.into())
}

/// Whether an error means that the host lacks this version of IP.
pub(crate) fn lacks_version(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error())
}

/// Whether a process that listens at `own` also listens at `other`, so that one port serves both. Only `[::]` includes another address.
pub fn includes(own: SocketAddr, other: SocketAddr) -> bool {
    let is_any = own.ip() == Ipv6Addr::UNSPECIFIED && other.ip().is_unspecified();
    own == other || (is_any && own.port() == other.port())
}

/// The address of this host for its own processes: `127.0.0.1`, or `::1` where IPv4 is missing.
pub fn loopback() -> IpAddr {
    let exists = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    let v4 = Ipv4Addr::LOCALHOST.into();
    let v6 = Ipv6Addr::LOCALHOST.into();
    if !exists(v4) && exists(v6) { v6 } else { v4 }
}

/// Whether the host of `HOST:PORT` is `localhost` or an address of loopback. Other names are not resolved, because that may change.
pub fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_canonical().is_loopback(),
        Err(_) => address
            .rsplit_once(':')
            .is_some_and(|(host, _)| host.eq_ignore_ascii_case("localhost")),
    }
}

/// The name of the `RaftCluster`, if this is the address that the operator gives one of its pods, such as `demo-0.demo-peers.shop.svc:5001`.
pub fn raft_cluster(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    let [pod, service, _, "svc"] = host.split('.').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (name, _) = pod.rsplit_once('-')?;
    (service.strip_suffix("-peers") == Some(name)).then_some(name)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn all_addresses_include_those_of_ipv4() {
        let listener = listen("[::]:0".parse().unwrap()).unwrap();
        let port = listener.local_addr().unwrap().port();
        for address in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            // A host may lack one of them.
            if UdpSocket::bind((address, 0)).is_ok() {
                TcpStream::connect((address, port)).await.unwrap();
            }
        }
        let taken = listen(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port));
        assert_eq!(taken.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn burst_of_connections_waits_until_the_process_accepts_them() {
        let system_max = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let burst = CONNECTIONS_MAX.min(system_max.trim().parse().unwrap());
        for address in [loopback(), Ipv6Addr::UNSPECIFIED.into()] {
            let listener = listen(SocketAddr::new(address, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            for waiting in 0..burst {
                // A closed connection keeps its slot in the queue. Nothing accepts, so one without a slot never connects.
                let connect = TcpStream::connect((loopback(), port));
                let connected = tokio::time::timeout(std::time::Duration::from_secs(20), connect).await;
                assert!(
                    matches!(connected, Ok(Ok(_))),
                    "{address}, behind {waiting}: {connected:?}"
                );
            }
        }
    }

    #[test]
    fn missing_version_is_recognized() {
        for (error, expected) in [
            (Errno::AFNOSUPPORT, true),
            (Errno::ADDRNOTAVAIL, true),
            (Errno::ADDRINUSE, false),
            (Errno::ACCESS, false),
        ] {
            assert_eq!(lacks_version(&error.into()), expected, "{error}");
        }
    }

    #[test]
    fn address_includes_itself_and_the_wildcard_that_of_ipv4() {
        for (own, other, expected) in [
            ("[::]:1", "[::]:1", true),
            ("[::]:1", "0.0.0.0:1", true),
            ("10.0.0.1:1", "10.0.0.1:1", true),
            ("[::]:1", "0.0.0.0:2", false),
            ("[::]:1", "10.0.0.1:1", false),
            ("0.0.0.0:1", "[::]:1", false),
        ] {
            let addresses = (own.parse().unwrap(), other.parse().unwrap());
            assert_eq!(includes(addresses.0, addresses.1), expected, "{own} {other}");
        }
    }

    #[test]
    fn loopback_address_exists() {
        assert!(UdpSocket::bind((loopback(), 0)).is_ok());
    }

    #[test]
    fn pods_of_the_operator_are_recognized_by_their_addresses() {
        for (address, expected) in [
            ("my-log-2.my-log-peers.shop.svc:5001", Some("my-log")),
            ("demo-0.headless.shop.svc:5001", None),
            ("demo-0.other-peers.shop.svc:5001", None),
            ("127.0.0.1:5001", None),
        ] {
            assert_eq!(raft_cluster(address), expected, "{address}");
        }
    }
}
