//! gRPC connections by host name. They also work while names cannot be resolved: [`DnsCache`] remembers the last addresses of each name,
//! for as long as the process runs.
//!
//! A remembered address may belong to another host by now. So callers check that the right server responds.

mod cache;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use std::vec;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use raftlog_proto::http2;
use raftlog_tls::{MaybeTlsConnector, TlsClient};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::codegen::BoxFuture;
use tonic::transport::{Channel, Endpoint, Error};
use tower::Service;

pub use cache::{DnsCache, DnsLookupFn, ResolvedAddresses};

/// A connection that is open.
#[derive(Debug)]
pub struct DialedChannel {
    /// The connection. When it reconnects by itself, it uses no remembered addresses.
    pub channel: Channel,
    /// The name could not be resolved: this is its last address.
    pub is_remembered: bool,
}

/// A connection without a protocol.
pub trait AsyncSocket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> AsyncSocket for S {}

impl DnsCache {
    /// Connects to `http://HOST:PORT` or `unix:///PATH`, and uses TLS if `tls` is given. `timeout` limits the time to resolve the name,
    /// and the time to connect.
    pub async fn connect(
        &self,
        url: &str,
        tls: Option<TlsClient>,
        timeout: Duration,
        settings: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<DialedChannel, Error> {
        let endpoint = settings(endpoint(url, tls.is_some())?);
        if is_socket(url) {
            let channel = open(endpoint).await?;
            return Ok(DialedChannel {
                channel,
                is_remembered: false,
            });
        }
        let memory = Arc::new(StaleAddressFallback::default());
        let connector = MaybeTlsConnector::new(self.connector(timeout, &memory), tls);
        let channel = open_with(endpoint, connector).await?;
        memory.is_closed.store(true, Ordering::Relaxed);
        Ok(DialedChannel {
            channel,
            is_remembered: memory.was_used.load(Ordering::Relaxed),
        })
    }

    /// Like [`DnsCache::connect`], for a caller that runs HTTP/2 itself. It may use a remembered address.
    pub async fn connect_socket(
        &self,
        url: &str,
        tls: Option<TlsClient>,
        timeout: Duration,
    ) -> Result<Box<dyn AsyncSocket>, Box<dyn std::error::Error + Send + Sync>> {
        if let Some(path) = url.strip_prefix("unix://").or_else(|| url.strip_prefix("unix:")) {
            return Ok(Box::new(UnixStream::connect(path).await?));
        }
        let mut connector = MaybeTlsConnector::new(self.connector(timeout, &Arc::default()), tls);
        std::future::poll_fn(|context| connector.poll_ready(context)).await?;
        Ok(Box::new(connector.call(url.parse()?).await?.into_inner()))
    }

    /// A connection to `http://HOST:PORT` that opens on first use, and again whenever it broke, if necessary to a remembered address.
    pub fn connect_lazy(
        &self,
        url: &str,
        tls: Option<TlsClient>,
        timeout: Duration,
        settings: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Channel, Error> {
        let endpoint = settings(endpoint(url, tls.is_some())?);
        let connector = MaybeTlsConnector::new(self.connector(timeout, &Arc::default()), tls);
        Ok(open_lazy(endpoint, connector))
    }

    fn connector(
        &self,
        timeout: Duration,
        memory: &Arc<StaleAddressFallback>,
    ) -> HttpConnector<CachingDnsResolver> {
        let mut connector = HttpConnector::new_with_resolver(CachingDnsResolver {
            names: self.clone(),
            timeout,
            fallback: Arc::clone(memory),
        });
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(timeout));
        connector
    }
}

/// [`Endpoint::connect`], with one copy of the HTTP/2 client for all callers. Each crate that awaits that function itself gets a copy of
/// its own, which adds about 300 kB to a binary. Like all channels of this module, it has the limits of [`http2::channel`].
pub fn open(endpoint: Endpoint) -> BoxFuture<Channel, Error> {
    Box::pin(async move { http2::channel(endpoint).connect().await })
}

/// Like [`open`], these are neither generic nor `async`.
fn open_with(
    endpoint: Endpoint,
    connector: MaybeTlsConnector<HttpConnector<CachingDnsResolver>>,
) -> BoxFuture<Channel, Error> {
    Box::pin(async move { http2::channel(endpoint).connect_with_connector(connector).await })
}

fn open_lazy(endpoint: Endpoint, connector: MaybeTlsConnector<HttpConnector<CachingDnsResolver>>) -> Channel {
    http2::channel(endpoint).connect_with_connector_lazy(connector)
}

/// Makes the sockets of a channel: the first, and another whenever a call finds the previous one broken.
pub type SocketDialer = Box<dyn FnMut() -> BoxFuture<Box<dyn AsyncSocket>, io::Error> + Send>;

/// Like [`open`], for a caller that makes the sockets itself.
pub fn open_over(endpoint: Endpoint, mut dial: SocketDialer) -> BoxFuture<Channel, Error> {
    let connector = tower::service_fn(move |_: Uri| {
        let socket = dial();
        async { socket.await.map(TokioIo::new) }
    });
    Box::pin(async move { http2::channel(endpoint).connect_with_connector(connector).await })
}

/// The host in `HOST:PORT` if it is a name that has to be resolved, and not an IP address.
pub fn name_in(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    let is_address = host.starts_with('[') || host.parse::<std::net::IpAddr>().is_ok();
    (!is_address && !host.is_empty()).then_some(host)
}

/// The settings for `http://HOST:PORT`.
///
/// Calls over TLS have the scheme `https`, which some proxies check. The address keeps `http`, because the connector adds TLS by itself.
pub fn endpoint(url: &str, is_tls: bool) -> Result<Endpoint, Error> {
    let endpoint = Endpoint::from_shared(url.to_owned())?;
    let origin = url.strip_prefix("http://").filter(|_| is_tls);
    let origin = origin.and_then(|address| format!("https://{address}").parse::<Uri>().ok());
    Ok(match origin {
        Some(origin) => endpoint.origin(origin),
        None => endpoint,
    })
}

fn is_socket(url: &str) -> bool {
    url.starts_with("unix:")
}

/// Whether a connection may use remembered addresses, and whether it has.
#[derive(Debug, Default)]
struct StaleAddressFallback {
    is_closed: AtomicBool,
    was_used: AtomicBool,
}

/// Resolves the host name of one connection.
#[derive(Debug, Clone)]
struct CachingDnsResolver {
    names: DnsCache,
    timeout: Duration,
    fallback: Arc<StaleAddressFallback>,
}

impl Service<Name> for CachingDnsResolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let Self {
            names,
            timeout,
            fallback: memory,
        } = self.clone();
        Box::pin(async move {
            let resolved = names.resolve(name.as_str(), timeout).await?;
            if let Some(why) = resolved.failure {
                if memory.is_closed.load(Ordering::Relaxed) {
                    return Err(io::Error::other(why));
                }
                memory.was_used.store(true, Ordering::Relaxed);
            }
            Ok(resolved.addresses.into_iter())
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_names_have_to_be_resolved() {
        for (address, name) in [
            ("node1:5001", Some("node1")),
            (
                "demo-0.demo-peers.shop.svc:5001",
                Some("demo-0.demo-peers.shop.svc"),
            ),
            ("127.0.0.1:5001", None),
            ("[::1]:5001", None),
            (":5001", None),
            ("node1", None),
        ] {
            assert_eq!(name_in(address), name, "{address}");
        }
    }

    /// A server that accepts connections and never responds. tonic connects as soon as the socket does.
    async fn server() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://node1:{}", listener.local_addr().unwrap().port());
        (listener, url)
    }

    #[tokio::test]
    async fn names_that_cannot_be_resolved_any_more_are_connected_to_at_their_last_address() {
        let works = Arc::new(AtomicBool::new(true));
        let dns = Arc::clone(&works);
        let names = DnsCache::new(Arc::new(move |_| {
            let response = if dns.load(Ordering::Relaxed) {
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))])
            } else {
                Err(io::Error::other("Name or service not known"))
            };
            Box::pin(async { response })
        }));
        let (_listener, url) = server().await;
        let timeout = Duration::from_secs(20);
        let before = names
            .connect(&url, None, timeout, |endpoint| endpoint)
            .await
            .unwrap();
        assert!(!before.is_remembered);
        works.store(false, Ordering::Relaxed);
        let after = names
            .connect(&url, None, timeout, |endpoint| endpoint)
            .await
            .unwrap();
        assert!(after.is_remembered);
        let unknown = url.replace("node1", "node2");
        let error = names.connect(&unknown, None, timeout, |endpoint| endpoint).await;
        assert!(format!("{:?}", error.unwrap_err()).contains("not known"));
    }
}
