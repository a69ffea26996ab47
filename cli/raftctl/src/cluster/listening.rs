//! Checks whether anything listens at an address, and reports commands that wait for a cluster.

use std::{future::Future, io, time::Duration};

use raftlog_client::Endpoint;
use raftlog_net::dns::{DnsCache, name_in};
use tokio::{
    net::{TcpStream, lookup_host},
    task::JoinSet,
    time::{sleep, timeout},
};

/// The time limit for a connection. It is long, because the command itself may fill the queue of a slow link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A command that ends sooner reports nothing but its result.
const REPORT_AFTER: Duration = Duration::from_millis(300);
/// Commands with a shorter time limit report nothing but their error.
const LIMIT_MIN: Duration = Duration::from_secs(3);

/// Waits until a server accepts connections at `endpoint`, or until the time limit.
pub(crate) async fn wait_for(endpoint: &Endpoint, limit: Duration) {
    let accepted = async {
        while try_connect(endpoint).await != ConnectOutcome::Accepted {
            sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(limit, accepted).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectOutcome {
    Accepted,
    /// The host is there, and nothing listens at its port.
    Refused,
    Failed,
}

async fn try_connect(endpoint: &Endpoint) -> ConnectOutcome {
    let mut outcome = ConnectOutcome::Failed;
    for address in lookup_host(endpoint.as_str()).await.into_iter().flatten() {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => return ConnectOutcome::Accepted,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                outcome = ConnectOutcome::Refused;
            }
            _ => {}
        }
    }
    outcome
}

/// Waits until one of the endpoints has an address, or DNS has responded for all. Clients remember the responses, so slow DNS does not use
/// up the short time that a command then gives each node.
pub(crate) async fn wait_for_names(endpoints: &[Endpoint], limit: Duration) {
    let mut lookups = JoinSet::new();
    for endpoint in endpoints {
        let Some(host) = name_in(endpoint.as_str()).map(str::to_owned) else {
            return;
        };
        lookups.spawn(async move { DnsCache::of_process().resolve(&host, limit).await.is_ok() });
    }
    while let Some(Ok(false)) = lookups.join_next().await {}
}

/// The endpoints that refuse connections; `None` if any accepts one.
async fn refusing_unless_any_accepts(endpoints: &[Endpoint]) -> Option<Vec<Endpoint>> {
    let mut attempts = JoinSet::new();
    for endpoint in endpoints {
        let endpoint = endpoint.clone();
        attempts.spawn(async move { (try_connect(&endpoint).await, endpoint) });
    }
    let mut refusing = Vec::new();
    while let Some(attempt) = attempts.join_next().await {
        match attempt {
            Ok((ConnectOutcome::Accepted, _)) => return None,
            Ok((ConnectOutcome::Refused, endpoint)) => refusing.push(endpoint),
            _ => {}
        }
    }
    Some(refusing)
}

/// The endpoints that a command tries to reach, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EndpointConnectWait {
    endpoints: Vec<Endpoint>,
    /// `None` if it tries until it is stopped.
    limit: Option<Duration>,
}

impl EndpointConnectWait {
    /// Returns `None` if the command fails soon without a cluster.
    pub(crate) fn new(endpoints: &[Endpoint], limit: Option<Duration>) -> Option<Self> {
        let is_short = limit.is_some_and(|limit| limit < LIMIT_MIN);
        (!is_short).then(|| Self {
            endpoints: endpoints.to_vec(),
            limit,
        })
    }

    pub(crate) fn describe(&self, refusing: &[Endpoint]) -> String {
        let refusing: Vec<&str> = refusing.iter().map(Endpoint::as_str).collect();
        let endpoints: Vec<&str> = self.endpoints.iter().map(Endpoint::as_str).collect();
        let limit = self
            .limit
            .map_or_else(String::new, |limit| format!(" for {} s", limit.as_secs()));
        format!(
            "nothing listens at {} yet: trying{limit}{}",
            endpoints.join(", "),
            crate::terminal::advice::when_nothing_listens(&endpoints, &refusing)
        )
    }
}

/// Runs a command, and reports in a line on stderr if it waits because nothing listens at its endpoints.
pub(crate) async fn report<T>(wait: Option<EndpointConnectWait>, command: impl Future<Output = T>) -> T {
    let Some(wait) = wait else {
        return command.await;
    };
    let refusing = async {
        sleep(REPORT_AFTER).await;
        refusing_unless_any_accepts(&wait.endpoints).await
    };
    tokio::pin!(command);
    tokio::select! {
        biased;
        result = &mut command => return result,
        refusing = refusing => if let Some(refusing) = refusing {
            eprintln!("raftctl: {}", wait.describe(&refusing));
        }
    }
    command.await
}
