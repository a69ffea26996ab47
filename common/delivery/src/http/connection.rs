//! The connection to the endpoint or its proxy.
//!
//! A name is resolved only for a new connection, and a retired server may keep an old connection open for ever. So a connection is
//! used neither after a failure nor beyond [`AGE_MAX`].

use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, Proxy, redirect, retry};
use rustls::ClientConfig;
use tokio::time::Instant;

use super::url::SecretUrl;

/// Timeout for connecting.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// No attempt begins on an older connection. Kubernetes lets DNS responses be cached for as long.
const AGE_MAX: Duration = Duration::from_secs(30);
const USER_AGENT: &str = concat!("raft-replicator/", env!("CARGO_PKG_VERSION"));

pub(super) struct HttpDeliveryConnection {
    proxy: Option<SecretUrl>,
    /// Absent during an attempt, so that one that fails or is dropped closes the connection.
    idle: Option<SingleConnectionClient>,
}

/// A client with at most one connection, which it opens at its first request.
pub(super) struct SingleConnectionClient {
    pub(super) client: Client,
    tls: Arc<ClientConfig>,
    since: Instant,
}

impl HttpDeliveryConnection {
    pub(super) fn new(proxy: Option<SecretUrl>) -> Self {
        Self { proxy, idle: None }
    }

    pub(super) fn proxy(&self) -> Option<&SecretUrl> {
        self.proxy.as_ref()
    }

    /// The client for an attempt that begins `now`.
    pub(super) fn take(
        &mut self,
        tls: &Arc<ClientConfig>,
        now: Instant,
    ) -> reqwest::Result<SingleConnectionClient> {
        let is_current =
            |idle: &SingleConnectionClient| now < idle.since + AGE_MAX && Arc::ptr_eq(&idle.tls, tls);
        if let Some(idle) = self.idle.take().filter(is_current) {
            return Ok(idle);
        }
        // An attempt is a single request to exactly one URL: no redirect, no retry, and no proxy of the environment.
        let mut builder = Client::builder()
            .no_proxy()
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .referer(false)
            .http1_only()
            .tcp_nodelay(true)
            .pool_max_idle_per_host(1)
            .connect_timeout(CONNECT_MAX)
            .user_agent(USER_AGENT)
            .tls_backend_preconfigured(ClientConfig::clone(tls));
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(Proxy::all(proxy.expose().clone())?);
        }
        Ok(SingleConnectionClient {
            client: builder.build()?,
            tls: Arc::clone(tls),
            since: now,
        })
    }

    /// Keeps the connection of an attempt that has succeeded.
    pub(super) fn keep(&mut self, open: SingleConnectionClient) {
        self.idle = Some(open);
    }
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;

    use super::*;

    #[test]
    fn a_connection_that_works_is_replaced_when_it_is_old() {
        let tls = ClientConfig::builder_with_provider(raftlog_tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty());
        let tls = Arc::new(tls.with_no_client_auth());
        let mut connection = HttpDeliveryConnection::new(None);
        let start = Instant::now();
        for (second, opened) in [(0, 0), (29, 0), (30, 30), (59, 30), (600, 600)] {
            let open = connection
                .take(&tls, start + Duration::from_secs(second))
                .unwrap();
            assert_eq!(open.since, start + Duration::from_secs(opened), "{second}");
            connection.keep(open);
        }
    }
}
