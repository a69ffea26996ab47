//! Addresses to serve a state machine at, and their sockets.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use tokio::net::{TcpListener, UnixListener};

/// The address that a state machine is served at: `unix:///PATH` or `IP:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listen {
    /// A unix socket at an absolute path.
    Unix(PathBuf),
    /// A TCP port. Use a loopback address, as every process that can connect can change the state.
    Tcp(SocketAddr),
}

impl FromStr for Listen {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("'{text}' is not an address to listen at: give unix:///PATH or IP:PORT");
        match text.strip_prefix("unix://") {
            Some(path) if path.len() > 1 && path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(_) => Err(invalid()),
            None => text.parse().map(Self::Tcp).map_err(|_| invalid()),
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => address.fmt(f),
        }
    }
}

/// An open socket.
pub(crate) enum StateMachineListener {
    Unix(UnixListener),
    Tcp(TcpListener),
}

impl Listen {
    pub(crate) async fn bind(&self) -> io::Result<StateMachineListener> {
        match self {
            Self::Tcp(address) => bind_tcp(*address).await.map(StateMachineListener::Tcp),
            Self::Unix(path) => {
                remove_socket(path)?;
                UnixListener::bind(path).map(StateMachineListener::Unix)
            }
        }
    }
}

/// Listens at an address, or at its counterpart on a host that lacks this version of IP.
async fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let exists = |error: &io::Error| {
        matches!(
            error.kind(),
            io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied
        )
    };
    match (TcpListener::bind(address).await, other_version(address)) {
        (Err(error), Some(other)) if !exists(&error) => TcpListener::bind(other).await,
        (result, _) => result,
    }
}

/// The counterpart of an address in the other version of IP: `::1` for `127.0.0.1`, and `0.0.0.0` for `::`.
fn other_version(address: SocketAddr) -> Option<SocketAddr> {
    let other = match address.ip() {
        IpAddr::V4(Ipv4Addr::LOCALHOST) => Ipv6Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv4Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    Some(SocketAddr::new(other, address.port()))
}

/// Removes the socket that an earlier process left behind, but no other kind of file.
fn remove_socket(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.file_type().is_socket() => std::fs::remove_file(path),
        Ok(_) => Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "the path exists, and is not a socket",
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_and_printed() {
        for (text, expected) in [
            ("unix:///run/s.sock", Some(Listen::Unix("/run/s.sock".into()))),
            ("127.0.0.1:7001", Some(Listen::Tcp(([127, 0, 0, 1], 7001).into()))),
            (
                "[::]:7001",
                Some(Listen::Tcp((Ipv6Addr::UNSPECIFIED, 7001).into())),
            ),
            ("unix://run/s.sock", None),
            ("unix:///", None),
            ("localhost", None),
            ("", None),
        ] {
            let found: Result<Listen, String> = text.parse();
            assert_eq!(found.clone().ok(), expected, "{text}");
            if let Ok(listen) = found {
                assert_eq!(listen.to_string(), text);
            }
        }
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_file_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let listen = Listen::Unix(directory.path().join("socket"));
        drop(listen.bind().await.unwrap());
        assert!(listen.bind().await.is_ok());
        let file = directory.path().join("file");
        std::fs::write(&file, "precious").unwrap();
        assert!(Listen::Unix(file.clone()).bind().await.is_err());
        assert_eq!(std::fs::read(file).unwrap(), b"precious");
    }
}
