//! A client that sends any request, and keeps every byte of the response. It uses no client of the product, which would refuse some
//! requests, and decode only what it expects.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use super::calls::StrangerCall;

/// The web UI and the HTTP API reject other names, and everybody can send this one.
const HOST: &str = "localhost";
/// The most that is kept of a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

type Failure = Box<dyn Error + Send + Sync>;

/// What a stranger shows to a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Disguise {
    Plaintext,
    NoCertificate,
    /// The names of an administrator, signed by a CA of the stranger.
    ForeignCertificate,
    /// TLS, and this bearer token.
    Token(String),
}

impl Disguise {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Plaintext => "in plaintext",
            Self::NoCertificate => "without a certificate",
            Self::ForeignCertificate => "with a foreign certificate",
            Self::Token(_) => "with a foreign token",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HttpVersion {
    Http1,
    Http2,
}

/// A response, as far as it has arrived in time.
#[derive(Debug, Default)]
pub(super) struct RawResponse {
    pub(super) status: u16,
    pub(super) grpc_status: Option<String>,
    /// Headers, body and trailers.
    pub(super) bytes: Vec<u8>,
}

impl RawResponse {
    fn add_headers(&mut self, headers: &HeaderMap) {
        for (name, value) in headers {
            self.bytes.extend(format!("\n{name}: ").bytes());
            self.bytes.extend(value.as_bytes());
            if name == "grpc-status" {
                self.grpc_status = value.to_str().ok().map(str::to_owned);
            }
        }
    }
}

enum RequestSender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// Connects to one port in one way, and again whenever the server closes the connection.
pub(super) struct StrangerConnection {
    address: SocketAddr,
    version: HttpVersion,
    tls: Option<TlsConnector>,
    token: Option<String>,
    sender: Option<RequestSender>,
}

impl StrangerConnection {
    pub(super) fn new(address: SocketAddr, disguise: &Disguise, version: HttpVersion) -> Self {
        let token = match disguise {
            Disguise::Token(token) => Some(format!("Bearer {token}")),
            _ => None,
        };
        let tls = || tls_connector(disguise, version).expect("settings of TLS");
        Self {
            address,
            version,
            tls: (*disguise != Disguise::Plaintext).then(tls),
            token,
            sender: None,
        }
    }

    /// Makes the call. A stream that is still open after `patience` counts as far as it has come.
    pub(super) async fn call(
        &mut self,
        call: &StrangerCall,
        patience: Duration,
    ) -> Result<RawResponse, Failure> {
        let deadline = Instant::now() + patience;
        let (head, mut body) = timeout_at(deadline, self.send(call)).await??.into_parts();
        let mut response = RawResponse {
            status: head.status.as_u16(),
            ..RawResponse::default()
        };
        response.add_headers(&head.headers);
        while response.bytes.len() < RESPONSE_BYTES_MAX
            && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
        {
            match frame.into_data() {
                Ok(data) => response.bytes.extend(data),
                Err(frame) => response.add_headers(&frame.into_trailers().unwrap_or_default()),
            }
        }
        Ok(response)
    }

    async fn send(&mut self, call: &StrangerCall) -> Result<Response<Incoming>, Failure> {
        if let Some(sender) = self.sender.take()
            && let Ok(response) = self.send_on(sender, call).await
        {
            return Ok(response);
        }
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let sender = match &self.tls {
            None => handshake(stream, self.version).await?,
            Some(tls) => handshake(tls.connect(HOST.try_into()?, stream).await?, self.version).await?,
        };
        self.send_on(sender, call).await
    }

    async fn send_on(
        &mut self,
        mut sender: RequestSender,
        call: &StrangerCall,
    ) -> Result<Response<Incoming>, Failure> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut request = Request::builder().method(call.method.as_str());
        request = match self.version {
            HttpVersion::Http1 => request.uri(&call.path).header("host", HOST),
            HttpVersion::Http2 => request.uri(format!("{scheme}://{HOST}{}", call.path)),
        };
        let token = self.token.clone().map(|token| ("authorization", token));
        for (name, value) in call.headers.iter().chain(&token) {
            request = request.header(*name, value);
        }
        let request = request.body(Full::from(call.body.clone()))?;
        let response = match &mut sender {
            RequestSender::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request).await?
            }
            RequestSender::Http2(sender) => sender.send_request(request).await?,
        };
        self.sender = Some(sender);
        Ok(response)
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    version: HttpVersion,
) -> hyper::Result<RequestSender> {
    let stream = TokioIo::new(stream);
    Ok(match version {
        HttpVersion::Http1 => {
            let (sender, connection) = http1::handshake(stream).await?;
            tokio::spawn(connection);
            RequestSender::Http1(sender)
        }
        HttpVersion::Http2 => {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(connection);
            RequestSender::Http2(sender)
        }
    })
}

fn tls_connector(disguise: &Disguise, version: HttpVersion) -> Result<TlsConnector, Failure> {
    let builder = ClientConfig::builder_with_provider(raftlog_tls::provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServerVerifier));
    let mut config = if *disguise == Disguise::ForeignCertificate {
        let (certificate, key) = foreign_certificate()?;
        builder.with_client_auth_cert(vec![certificate], key)?
    } else {
        builder.with_no_client_auth()
    };
    config.alpn_protocols = vec![match version {
        HttpVersion::Http1 => b"http/1.1".to_vec(),
        HttpVersion::Http2 => b"h2".to_vec(),
    }];
    Ok(Arc::new(config).into())
}

fn foreign_certificate() -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = Issuer::new(authority, KeyPair::generate()?);
    let mut own = CertificateParams::new([HOST.to_owned()])?;
    own.distinguished_name.push(DnType::CommonName, "admin");
    own.distinguished_name
        .push(DnType::OrganizationName, "administrators");
    own.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ClientAuth,
        ExtendedKeyUsagePurpose::ServerAuth,
    ];
    let key = KeyPair::generate()?;
    let certificate = own.signed_by(&key, &authority)?;
    Ok((
        certificate.into(),
        PrivateKeyDer::Pkcs8(key.serialize_der().into()),
    ))
}

/// A stranger does not have the cluster's CA, and does not care who answers.
#[derive(Debug)]
struct AnyServerVerifier;

impl ServerCertVerifier for AnyServerVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        raftlog_tls::provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
