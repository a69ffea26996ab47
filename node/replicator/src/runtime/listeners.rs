//! The ports and sockets of the process.

use std::io;

use raftlog_net::listener::PortSockets;
use raftlog_telemetry::http;
use tracing::info;

use super::config::ReplicatorConfig;
use super::grpc::serve::PortServices;
use super::listen::{self, ListenAddress, TcpOrUnixListener};
use crate::core::ReplicatorCoreStatus;

/// All listeners. They are bound before the log announces them.
pub(super) struct ReplicatorListeners {
    /// The first is that of `--listen`.
    pub(super) grpc: Vec<(TcpOrUnixListener, PortServices)>,
    pub(super) http: tokio::net::TcpListener,
}

impl ReplicatorListeners {
    pub(super) async fn bind(config: &ReplicatorConfig) -> anyhow::Result<Self> {
        let mut clients =
            PortSockets::from(http::bind("--listen", config.listen).map_err(anyhow::Error::msg)?);
        if config.security.listens_on_localhost() {
            clients = clients.with_localhost()?;
        }
        let own = config.replicate_listen.as_ref();
        let mut grpc = vec![(
            TcpOrUnixListener::Tcp(clients),
            PortServices {
                operation_log: true,
                replicator: own.is_none(),
            },
        )];
        if let Some(address) = own {
            let listener = listen::bind("--replicate-listen", address).await?;
            grpc.push((
                listener,
                PortServices {
                    operation_log: false,
                    replicator: true,
                },
            ));
        }
        let http = http::bind("--http-listen", config.http_listen).map_err(anyhow::Error::msg)?;
        Ok(Self { grpc, http })
    }

    /// The TCP port for clients, which is known only now if `--listen` has port 0.
    pub(super) fn client_port(&self) -> Option<u16> {
        match self.grpc.first()?.0.address() {
            Ok(ListenAddress::Tcp(address)) => Some(address.port()),
            _ => None,
        }
    }

    /// Prints one line with the name, the addresses and the state of the log.
    pub(super) fn announce(
        &self,
        config: &ReplicatorConfig,
        status: &ReplicatorCoreStatus,
    ) -> io::Result<()> {
        let mut serves = Vec::new();
        for (listener, services) in &self.grpc {
            let who = match (services.operation_log, services.replicator) {
                (true, true) => "clients and its node",
                (true, false) => "clients",
                (false, _) => "its node",
            };
            serves.push(format!("{who} on {}", listener.address()?));
        }
        info!(
            last_index = status.commit.index.0,
            commit_index = status.commit.index.0,
            executed_index = status.executed.index.0,
            "Node {}: its replicator {} serves {}, HTTP on {}, from {}: total entries={}, commitIndex={}, executed={}",
            config.node,
            config.name,
            serves.join(", "),
            self.http.local_addr()?,
            config.data_dir.display(),
            status.commit.index,
            status.commit.index,
            status.executed.index
        );
        Ok(())
    }
}
