//! Listening addresses: a TCP port or a unix socket.

use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use anyhow::anyhow;
use raftlog_net::listener::PortSockets;
use raftlog_telemetry::http;
use tokio::net::{UnixListener, UnixStream};

/// `IP:PORT`, or `unix:///PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ListenAddress {
    Tcp(SocketAddr),
    /// A unix socket at an absolute path.
    Unix(PathBuf),
}

impl FromStr for ListenAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        if let Some(path) = text.strip_prefix("unix://") {
            return if path.len() > 1 && path.starts_with('/') {
                Ok(Self::Unix(path.into()))
            } else {
                Err(anyhow!("a unix socket is given as unix:///PATH"))
            };
        }
        text.parse()
            .map(Self::Tcp)
            .map_err(|_| anyhow!("an address is IP:PORT or unix:///PATH"))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

pub(super) enum TcpOrUnixListener {
    Tcp(PortSockets),
    Unix(UnixListener, UnixSocketCleanupGuard),
}

impl TcpOrUnixListener {
    /// The address of the listener. For port 0, it has the port that the system chose.
    pub(super) fn address(&self) -> io::Result<ListenAddress> {
        match self {
            Self::Tcp(listener) => listener.local_addr().map(ListenAddress::Tcp),
            Self::Unix(_, UnixSocketCleanupGuard(path)) => Ok(ListenAddress::Unix(path.clone())),
        }
    }
}

/// Removes the socket's file when it is dropped.
pub(super) struct UnixSocketCleanupGuard(PathBuf);

impl Drop for UnixSocketCleanupGuard {
    fn drop(&mut self) {
        // The file may be gone already.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Binds an address. The error mentions the flag and says what to do.
pub(super) async fn bind(flag: &str, address: &ListenAddress) -> anyhow::Result<TcpOrUnixListener> {
    match address {
        ListenAddress::Tcp(address) => http::bind(flag, *address)
            .map(|listener| TcpOrUnixListener::Tcp(listener.into()))
            .map_err(anyhow::Error::msg),
        ListenAddress::Unix(path) => {
            let failed = |error: io::Error| {
                anyhow!(
                    "cannot listen on {address} ({flag}): {error}; give a path in a directory that this user can write"
                )
            };
            remove_stale(path).await.map_err(failed)?;
            let listener = UnixListener::bind(path).map_err(failed)?;
            Ok(TcpOrUnixListener::Unix(
                listener,
                UnixSocketCleanupGuard(path.clone()),
            ))
        }
    }
}

/// Removes the socket of a killed process, on which no process listens. Any other file stays, so that
/// binding fails.
async fn remove_stale(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.file_type().is_socket() => {
            if UnixStream::connect(path).await.is_ok() {
                return Err(io::Error::new(
                    io::ErrorKind::AddrInUse,
                    "another process listens there",
                ));
            }
            std::fs::remove_file(path)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_port_or_a_socket() {
        for (text, expected) in [
            (
                "127.0.0.1:6001",
                Some(ListenAddress::Tcp("127.0.0.1:6001".parse().unwrap())),
            ),
            (
                "[::1]:6001",
                Some(ListenAddress::Tcp("[::1]:6001".parse().unwrap())),
            ),
            (
                "unix:///run/replicator.sock",
                Some(ListenAddress::Unix("/run/replicator.sock".into())),
            ),
            ("unix://", None),
            ("unix:///", None),
            ("unix://run", None),
            ("6001", None),
            ("localhost", None),
            ("", None),
        ] {
            assert_eq!(text.parse().ok(), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn stale_sockets_are_replaced_and_sockets_in_use_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("r.sock");
        // Dropping this listener leaves the file, as a kill does.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let address = ListenAddress::Unix(path.clone());
        let first = bind("--replicate-listen", &address).await.unwrap();
        let error = bind("--replicate-listen", &address)
            .await
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains("another process listens there"), "{error}");
        drop(first);
        assert!(!path.exists());
        std::fs::write(&path, "not a socket").unwrap();
        assert!(bind("--replicate-listen", &address).await.is_err());
        assert!(path.exists());
    }
}
