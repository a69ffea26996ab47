//! The lowest latency of a replicated commit on this host: the sum of its unavoidable parts, each measured separately.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use serde::Serialize;
use tokio::{net::TcpListener, sync::oneshot};

use crate::{LoadTestConnection as _, LoadTestUnaryClient, echo, fsync, latency::LatencyHistogram};

/// Maximum number of echoes, and the maximum time for them.
const ECHOES: u64 = 2000;
const ECHO_FOR: Duration = Duration::from_secs(2);
/// Echoes before the measurement.
const ECHOES_WARM_UP: u64 = 200;

/// The medians of a commit's parts, in microseconds, and their sum.
#[derive(Clone, Copy, Debug, Serialize, PartialEq)]
pub struct CommitLatencyFloor {
    /// A loopback gRPC echo with a payload of the benchmark's size, from the client.
    pub client_echo: f64,
    /// The same from the leader to a follower; 0 without followers.
    pub node_echo: f64,
    /// The time until a majority of concurrent fdatasyncs has completed, one per member, each after writing 512 bytes into an existing
    /// part of a file.
    pub majority_sync: f64,
    /// The sum of all parts.
    pub sum: f64,
}

/// A part could not be measured.
#[derive(Debug, thiserror::Error)]
pub enum LatencyFloorError {
    /// The gRPC echo on loopback.
    #[error("cannot measure the gRPC echo as part of the floor: {0}; try again")]
    Echo(Box<dyn std::error::Error + Send + Sync>),
    /// The fdatasync. The caller adds advice, which depends on how the directory was chosen.
    #[error("cannot measure fdatasync: {0}")]
    Fsync(io::Error),
}

/// Measures all parts one after the other, for a cluster of this size. Takes a few seconds. Creates files in `directory`, and removes them.
pub async fn measure(
    size: usize,
    members: usize,
    directory: &Path,
) -> Result<CommitLatencyFloor, LatencyFloorError> {
    let server = EchoServer::start().await.map_err(echo_error)?;
    let client_echo = server.measure(size).await?;
    let node_echo = if members > 1 {
        server.measure(size).await?
    } else {
        0.0
    };
    let directory = directory.to_owned();
    let fsync = tokio::task::spawn_blocking(move || fsync::measure(members, &directory)).await;
    let majority_sync = fsync
        .unwrap_or_else(|panicked| Err(io::Error::other(panicked)))
        .map_err(LatencyFloorError::Fsync)?;
    Ok(CommitLatencyFloor {
        client_echo,
        node_echo,
        majority_sync,
        sum: client_echo + node_echo + majority_sync,
    })
}

/// The name of the part [`CommitLatencyFloor::majority_sync`], such as `3rd of 5 fdatasyncs`.
pub fn name_of_fsync(members: usize) -> String {
    let majority = fsync::majority(members);
    let ordinal = match majority {
        1 => "st",
        2 => "nd",
        3 => "rd",
        _ => "th",
    };
    format!("{majority}{ordinal} of {members} fdatasyncs")
}

fn echo_error(error: impl std::error::Error + Send + Sync + 'static) -> LatencyFloorError {
    LatencyFloorError::Echo(Box::new(error))
}

/// An echo server on its own thread.
struct EchoServer {
    address: SocketAddr,
    /// Dropping it stops the server.
    _stop: oneshot::Sender<()>,
}

impl EchoServer {
    async fn start() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (bound, address) = oneshot::channel();
        thread::Builder::new().name("echo".to_owned()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                // The server listens at the first of these addresses that this host has.
                let local = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
                let local = local.map(|address: IpAddr| SocketAddr::new(address, 0));
                let listener = TcpListener::bind(&local[..]).await?;
                let _ = bound.send(listener.local_addr()?);
                echo::serve(listener, async { drop(stopped.await) }).await
            })
        })?;
        let address = address.await.map_err(io::Error::other)?;
        Ok(Self { address, _stop: stop })
    }

    /// The median latency of consecutive echoes, in microseconds.
    async fn measure(&self, size: usize) -> Result<f64, LatencyFloorError> {
        let caller = LoadTestUnaryClient::connect(self.address)
            .await
            .map_err(echo_error)?;
        let operation = Bytes::from(vec![b'x'; size]);
        for _ in 0..ECHOES_WARM_UP {
            caller.write(operation.clone()).await.map_err(echo_error)?;
        }
        let latencies = LatencyHistogram::new();
        let started = Instant::now();
        while latencies.count() < ECHOES && started.elapsed() < ECHO_FOR {
            let sent = Instant::now();
            caller.write(operation.clone()).await.map_err(echo_error)?;
            latencies.record(sent.elapsed());
        }
        Ok(latencies.summary().p50)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn floor_is_measured_and_leaves_no_files() {
        let directory = tempfile::tempdir().unwrap();
        let floor = measure(256, 5, directory.path()).await.unwrap();
        assert!(
            floor.client_echo > 0.0 && floor.node_echo > 0.0 && floor.majority_sync > 0.0,
            "{floor:?}"
        );
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            0,
            "all files are removed"
        );
    }

    #[test]
    fn majority_syncs_have_ordinal_names() {
        assert_eq!(
            [1, 3, 5, 7].map(name_of_fsync),
            [
                "1st of 1 fdatasyncs",
                "2nd of 3 fdatasyncs",
                "3rd of 5 fdatasyncs",
                "4th of 7 fdatasyncs"
            ]
        );
    }
}
