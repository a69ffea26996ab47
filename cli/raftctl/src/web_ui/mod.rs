//! The web UI that shows the cluster, its events and its consumers, which `ui`, `dev` and `demo` serve.

mod collector;
mod consumer_page;
mod consumers;
mod events;
mod operations;
mod read_probe;
mod request;

use std::{net::SocketAddr, time::Duration};

use raftlog_net::address;
use raftlog_telemetry::http;
use raftlog_web_ui::consumer::UiActionPolicy;
use tokio::net::TcpListener;

use crate::{settings::common::CommandContext, terminal::failure::CliError};
use collector::UiStateCollector;
use consumer_page::UiConsumerClient;

/// Time limit for the response of each node and replicator. A paused node delays the web UI by this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(900);

/// A web UI that has its listener, and is not served yet.
pub(crate) struct WebUiServer {
    listener: TcpListener,
    address: SocketAddr,
    collector: UiStateCollector,
    events: events::UiEventReader,
    consumers: UiConsumerClient,
    names: Vec<String>,
}

/// An address that other hosts cannot connect to; port 0 chooses a free port.
pub(crate) fn on_localhost(port: u16) -> SocketAddr {
    SocketAddr::new(address::loopback(), port)
}

impl WebUiServer {
    /// Listens at the address, which is the value of `flag`. `names`: host names by which browsers may open the web UI, besides localhost.
    pub(crate) fn open(
        common: &CommandContext,
        flag: &str,
        address: SocketAddr,
        names: Vec<String>,
    ) -> Result<Self, CliError> {
        let collector = UiStateCollector::new(common)?;
        let events = events::UiEventReader::new(common)?;
        let listener = http::bind(flag, address).map_err(CliError::failed)?;
        let address = listener.local_addr().map_err(|error| {
            CliError::failed(format!(
                "cannot determine the address of the page: {error}; give {flag}"
            ))
        })?;
        Ok(Self {
            listener,
            address,
            collector,
            events,
            consumers: UiConsumerClient::new(common)?,
            names,
        })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    /// A line with the address of the view of events.
    pub(crate) fn events_line(&self) -> String {
        format!("{}events shows the events", self.url())
    }

    pub(crate) async fn serve(self, actions: UiActionPolicy) {
        raftlog_web_ui::serve(
            self.listener,
            self.collector,
            self.events,
            self.consumers,
            actions,
            self.names,
        )
        .await;
    }
}
