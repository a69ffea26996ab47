//! Checks whether anything listens at an address, and reports commands that wait for a cluster.

use std::{future::Future, time::Duration};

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
        while !accepts(endpoint).await {
            sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(limit, accepted).await;
}

async fn accepts(endpoint: &Endpoint) -> bool {
    for address in lookup_host(endpoint.as_str()).await.into_iter().flatten() {
        if let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            return true;
        }
    }
    false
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

async fn any_accepts(endpoints: &[Endpoint]) -> bool {
    let mut attempts = JoinSet::new();
    for endpoint in endpoints {
        let endpoint = endpoint.clone();
        attempts.spawn(async move { accepts(&endpoint).await });
    }
    while let Some(attempt) = attempts.join_next().await {
        if attempt.unwrap_or(false) {
            return true;
        }
    }
    false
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

    pub(crate) fn describe(&self) -> String {
        let endpoints: Vec<&str> = self.endpoints.iter().map(Endpoint::as_str).collect();
        let limit = self
            .limit
            .map_or_else(String::new, |limit| format!(" for {} s", limit.as_secs()));
        format!(
            "nothing listens at {} yet: trying{limit}{}",
            endpoints.join(", "),
            crate::terminal::advice::demo(&endpoints)
        )
    }
}

/// Runs a command, and reports in a line on stderr if it waits because nothing listens at its endpoints.
pub(crate) async fn report<T>(wait: Option<EndpointConnectWait>, command: impl Future<Output = T>) -> T {
    let Some(wait) = wait else {
        return command.await;
    };
    let is_waiting = async {
        sleep(REPORT_AFTER).await;
        !any_accepts(&wait.endpoints).await
    };
    tokio::pin!(command);
    tokio::select! {
        biased;
        result = &mut command => return result,
        is_waiting = is_waiting => if is_waiting {
            eprintln!("raftctl: {}", wait.describe());
        }
    }
    command.await
}
