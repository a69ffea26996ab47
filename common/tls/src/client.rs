//! The client side of connections.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower::Service;

use crate::files::provider;
use crate::server::PROTOCOL;

/// How a process connects with TLS. Clones share it.
#[derive(Debug, Clone)]
pub struct Client {
    config: Arc<ClientConfig>,
    /// The name in the server's certificate, if it is not the host of the address.
    server_name: Option<ServerName<'static>>,
}

impl Client {
    /// Trusts the servers of these CAs, and shows them this certificate.
    pub fn new(
        authorities: &[CertificateDer<'static>],
        own: Option<Arc<CertifiedKey>>,
    ) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for certificate in authorities {
            let added = roots.add(certificate.clone());
            added.map_err(|error| format!("a certificate of the server's CA cannot be used: {error}"))?;
        }
        let hints = roots.subjects();
        let provider = provider();
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build();
        let verifier = verifier.map_err(|error| format!("the server's CA cannot be used: {error}"))?;
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]);
        let builder = builder
            .map_err(|error| format!("TLS 1.3 is not available: {error}"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(WithHints { verifier, hints }));
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self {
            config: Arc::new(config),
            server_name: None,
        })
    }

    /// Expects this name in certificates of servers, whatever their addresses are.
    pub fn with_server_name(mut self, name: &str) -> Result<Self, String> {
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

fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(bare.to_owned()).map_err(|_| format!("{host:?} is not a host name or an address"))
}

/// The error of a handshake, with the next step.
fn explained(expected: &str, error: io::Error) -> io::Error {
    use rustls::CertificateError as Why;
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let message = match inner {
        Some(Error::InvalidCertificate(why)) => match why {
            Why::UnknownIssuer => "the server's certificate is signed by a CA that is not trusted here: \
                give its CA (--cacert or --tls-ca)"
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
        Some(Error::InvalidMessage(_)) => {
            "the server answers without TLS: connect without TLS, or enable TLS there".to_owned()
        }
        _ if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the server closed the connection during the TLS handshake: it may not support TLS".to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), message)
}

/// Verifies servers as usual, and tells them which CAs are trusted: see the server's choice of a certificate.
#[derive(Debug)]
struct WithHints {
    verifier: Arc<WebPkiServerVerifier>,
    hints: Vec<DistinguishedName>,
}

impl ServerCertVerifier for WithHints {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verifier
            .verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        Some(&self.hints)
    }
}

/// A connection with or without TLS.
#[derive(Debug)]
pub enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS.
    Tls(Box<TlsStream<TcpStream>>),
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// Adds TLS to a connector of gRPC channels. Without a [`Client`], connections stay as they are.
#[derive(Debug, Clone)]
pub struct Connector<C> {
    inner: C,
    client: Option<Client>,
}

impl<C> Connector<C> {
    /// Connects by `inner`.
    pub fn new(inner: C, client: Option<Client>) -> Self {
        Self { inner, client }
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Connecting = Pin<Box<dyn Future<Output = Result<TokioIo<Stream>, Failure>> + Send>>;

impl<C> Service<Uri> for Connector<C>
where
    C: Service<Uri, Response = TokioIo<TcpStream>>,
    C::Future: Send + 'static,
    C::Error: Into<Failure>,
{
    type Response = TokioIo<Stream>;
    type Error = Failure;
    type Future = Connecting;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        self.inner.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let host = uri.host().unwrap_or_default().to_owned();
        let (connecting, client) = (self.inner.call(uri), self.client.clone());
        Box::pin(async move {
            let stream = connecting.await.map_err(Into::into)?.into_inner();
            Ok(TokioIo::new(match client {
                None => Stream::Plain(stream),
                Some(client) => Stream::Tls(Box::new(client.connect(&host, stream).await?)),
            }))
        })
    }
}
