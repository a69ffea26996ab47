//! The client side of connections.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, ClientConfig, DistinguishedName, Error};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower::Service;

use crate::anchors::TrustAnchors;
use crate::certificate::{CertificateUsage, issuer, server_name};
use crate::error::TlsError;
use crate::flaws::{self, CertificateRequirements};
use crate::server::PROTOCOL;
use crate::verifier::TlsServerVerifier;
use crate::version::TlsVersion;

/// Limits on the CAs that a `ClientHello` lists. Some servers and proxies reject a long one, and a system trusts over a hundred CAs.
const HINTS_MAX: usize = 16;
const HINTS_BYTES_MAX: usize = 2 << 10;

/// How a process connects with TLS. Clones share it.
#[derive(Debug, Clone)]
pub struct TlsClient {
    config: Arc<ClientConfig>,
    own: Option<Arc<CertifiedKey>>,
    /// The name in the server's certificate, if it is not the host of the address.
    server_name: Option<ServerName<'static>>,
}

impl TlsClient {
    /// Trusts the servers of these CAs, and shows them this certificate.
    pub fn new(
        authorities: &[CertificateDer<'static>],
        own: Option<Arc<CertifiedKey>>,
    ) -> Result<Self, TlsError> {
        Self::trusting(TrustAnchors::new("server's CA", authorities)?, own)
    }

    pub(crate) fn trusting(anchors: TrustAnchors, own: Option<Arc<CertifiedKey>>) -> Result<Self, TlsError> {
        let hints = hints(anchors.subjects(), own.as_deref());
        let mut config = TlsServerVerifier { anchors, hints }.into_config(TlsVersion::Tls13, own.clone())?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self {
            config: Arc::new(config),
            own,
            server_name: None,
        })
    }

    /// Whether its certificate is no worse than that of `previous`: servers would not reject it as expired, for example.
    pub fn may_replace(&self, previous: &Self) -> bool {
        let needs = CertificateRequirements {
            usages: &[CertificateUsage::Client],
            hosts: &[],
            peers: None,
        };
        let flaws = |client: &Self| {
            let own = client.own.as_ref();
            own.map_or_else(Vec::new, |own| needs.flaws(&own.cert, UnixTime::now()))
        };
        flaws::added(flaws(self), &flaws(previous)).is_none()
    }

    /// Expects this name in certificates of servers, whatever their addresses are.
    pub fn with_server_name(mut self, name: &str) -> Result<Self, TlsError> {
        self.server_name = Some(server_name(name)?);
        Ok(self)
    }

    /// Connects over an open connection to `host`.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => server_name(host).map_err(io::Error::other)?,
        };
        let expected = name.to_str().into_owned();
        let connected = TlsConnector::from(Arc::clone(&self.config))
            .connect(name, stream)
            .await;
        connected.map_err(|error| explained(&expected, error))
    }
}

/// The trusted CAs that the `ClientHello` lists, so that a server can choose among its certificates. Of a large bundle, these are only the
/// CAs of the client's own certificate, which is enough for a member.
fn hints(mut trusted: Vec<DistinguishedName>, own: Option<&CertifiedKey>) -> Vec<DistinguishedName> {
    let bytes: usize = trusted.iter().map(|name| name.as_ref().len()).sum();
    if trusted.len() > HINTS_MAX || bytes > HINTS_BYTES_MAX {
        let chain = own.iter().flat_map(|own| &own.cert);
        let issuers: Vec<_> = chain.filter_map(|link| issuer(link).ok()).collect();
        trusted.retain(|name| issuers.iter().any(|issuer| issuer == name.as_ref()));
    }
    trusted
}

/// The error of a handshake, with the next step.
fn explained(expected: &str, error: io::Error) -> io::Error {
    use rustls::CertificateError as Why;
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let message = match inner {
        Some(Error::InvalidCertificate(why)) => match why {
            Why::UnknownIssuer => "the server's certificate is signed by a CA that is not trusted here: \
                give its CA (raftctl: --cacert; servers: --tls-ca)"
                .to_owned(),
            Why::NotValidForName | Why::NotValidForNameContext { .. } => {
                format!(
                    "the server's certificate is not for {expected}: connect by a name in it, or give --server-name"
                )
            }
            Why::Expired | Why::ExpiredContext { .. } => "the server's certificate has expired".to_owned(),
            Why::NotValidYet | Why::NotValidYetContext { .. } => {
                "the server's certificate is not valid yet: check the clocks of both hosts".to_owned()
            }
            other => format!("the server's certificate is invalid: {other}"),
        },
        Some(Error::Other(why)) => format!("the server is not trusted, as {why}"),
        Some(Error::AlertReceived(AlertDescription::ProtocolVersion) | Error::PeerIncompatible(_)) => {
            "the server does not support TLS 1.3: enable it there".to_owned()
        }
        Some(Error::InvalidMessage(_)) => {
            "the server answers without TLS: connect without TLS, or give that server certificates (--tls-dir)".to_owned()
        }
        _ if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the server closed the connection during the TLS handshake: it may not support TLS".to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), message)
}

/// A connection without TLS (`Left`), or with it (`Right`).
pub type MaybeTlsStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Adds TLS to a connector of gRPC channels. Without a [`TlsClient`], connections stay as they are.
#[derive(Debug, Clone)]
pub struct MaybeTlsConnector<C> {
    inner: C,
    client: Option<TlsClient>,
}

impl<C> MaybeTlsConnector<C> {
    /// Connects by `inner`.
    pub fn new(inner: C, client: Option<TlsClient>) -> Self {
        Self { inner, client }
    }
}

type TlsConnectError = Box<dyn std::error::Error + Send + Sync>;
type TlsConnectFuture =
    Pin<Box<dyn Future<Output = Result<TokioIo<MaybeTlsStream>, TlsConnectError>> + Send>>;

impl<C> Service<Uri> for MaybeTlsConnector<C>
where
    C: Service<Uri, Response = TokioIo<TcpStream>>,
    C::Future: Send + 'static,
    C::Error: Into<TlsConnectError>,
{
    type Response = TokioIo<MaybeTlsStream>;
    type Error = TlsConnectError;
    type Future = TlsConnectFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), TlsConnectError>> {
        self.inner.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let host = uri.host().unwrap_or_default().to_owned();
        let connecting = self.inner.call(uri);
        let client = self.client.clone();
        Box::pin(async move {
            let stream = connecting.await.map_err(Into::into)?.into_inner();
            Ok(TokioIo::new(match client {
                None => MaybeTlsStream::Left(stream),
                Some(client) => MaybeTlsStream::Right(Box::new(client.connect(&host, stream).await?)),
            }))
        })
    }
}
