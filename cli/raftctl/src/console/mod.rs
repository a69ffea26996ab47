//! The page that shows the cluster and its events, which `ui` and `demo` serve.

mod consumers;
mod events;
mod gatherer;
mod operations;
mod reads;

use std::{net::SocketAddr, time::Duration};

use raftlog_net::address;
use raftlog_telemetry::http;
use tokio::net::TcpListener;

use crate::{common::Common, failure::Failure};
use gatherer::Gatherer;

/// Time limit for the answer of each node and replicator. A paused node delays the page by this time.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(900);

/// A page that waits to be served.
pub(crate) struct Page {
    listener: TcpListener,
    address: SocketAddr,
    gatherer: Gatherer,
    events: events::Reader,
    names: Vec<String>,
}

/// An address that other hosts cannot connect to; port 0 chooses a free port.
pub(crate) fn on_localhost(port: u16) -> SocketAddr {
    SocketAddr::new(address::loopback(), port)
}

impl Page {
    /// Listens at the address, which is the value of `flag`. `names`: host names by which browsers may open the page, besides localhost.
    pub(crate) fn open(
        common: &Common,
        flag: &str,
        address: SocketAddr,
        names: Vec<String>,
    ) -> Result<Self, Failure> {
        let gatherer = Gatherer::new(common)?;
        let events = events::Reader::new(common)?;
        let listener = http::bind(flag, address).map_err(Failure::failed)?;
        let address = listener.local_addr().map_err(|error| {
            Failure::failed(format!(
                "cannot determine the address of the page: {error}; give {flag}"
            ))
        })?;
        Ok(Self {
            listener,
            address,
            gatherer,
            events,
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

    pub(crate) async fn serve(self) {
        raftlog_web_ui::serve(self.listener, self.gatherer, self.events, self.names).await;
    }
}
