//! Requests to a collector, by gRPC or HTTP.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use raftlog_net::names::Names;
use raftlog_tls::Client;
use tokio::net::TcpStream;
use tonic::Code;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::otlp::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use crate::settings::Destination;

const GRPC_METHOD: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const RESPONSE_BYTES_MAX: usize = 64 << 10;

type Answer = Result<ExportTraceServiceResponse, Failure>;

pub(crate) struct Failure {
    pub(crate) why: String,
    /// Whether a retry may succeed.
    pub(crate) is_transient: bool,
}

pub(crate) struct Collector {
    to: Destination,
    /// `HOST:PORT`.
    address: String,
    tls: Option<Client>,
    /// For gRPC and for HTTPS, which both use HTTP/2.
    channel: Option<Channel>,
}

impl Collector {
    pub(crate) fn new(to: Destination) -> Result<Self, String> {
        let has_tls = to.url.scheme_str() == Some("https");
        let port = to.url.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
        Ok(Self {
            address: format!("{}:{port}", to.url.host().unwrap_or_default()),
            tls: has_tls.then(|| tls(&to)).transpose()?,
            to,
            channel: None,
        })
    }

    /// Makes a single attempt.
    pub(crate) async fn export(&mut self, request: &ExportTraceServiceRequest) -> Answer {
        let limit = self.to.timeout;
        let attempt = async {
            if self.to.is_grpc {
                self.call(request).await
            } else {
                self.post(request).await
            }
        };
        let answer = tokio::time::timeout(limit, attempt).await;
        let answer = answer.unwrap_or_else(|_| {
            Err(Failure {
                why: format!("no answer within {limit:?}"),
                is_transient: true,
            })
        });
        if answer.is_err() {
            // The collector may have moved, and certificates may have been renewed.
            self.channel = None;
            self.tls = self.tls.take().map(|before| tls(&self.to).unwrap_or(before));
        }
        answer
    }

    async fn channel(&mut self) -> Result<Channel, Failure> {
        if let Some(channel) = &self.channel {
            return Ok(channel.clone());
        }
        let url = format!("http://{}", self.address);
        let connection = Names::of_process()
            .connect(&url, self.tls.clone(), self.to.timeout, |endpoint| endpoint)
            .await?;
        if connection.is_remembered {
            // Another server may have the collector's last address by now.
            return Err(std::io::Error::other("its name cannot be resolved").into());
        }
        Ok(self.channel.insert(connection.channel).clone())
    }

    async fn call(&mut self, message: &ExportTraceServiceRequest) -> Answer {
        let mut client = tonic::client::Grpc::new(self.channel().await?);
        client.ready().await?;
        let mut request = tonic::Request::new(message.clone());
        *request.metadata_mut().as_mut() = self.to.headers.clone();
        let method = PathAndQuery::from_static(GRPC_METHOD);
        match client
            .unary(request, method, tonic_prost::ProstCodec::default())
            .await
        {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.source().is_some() => Err(status.into()),
            Err(status) => Err(Failure {
                why: format!("{:?}: {}", status.code(), status.message()),
                is_transient: matches!(
                    status.code(),
                    Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled
                ),
            }),
        }
    }

    async fn post(&mut self, message: &ExportTraceServiceRequest) -> Answer {
        let body = Body::new(Full::new(Bytes::from(message.encode_to_vec())));
        let request = Request::post(self.to.url.path().parse::<Uri>()?);
        let mut request = request
            .header(header::CONTENT_TYPE, "application/x-protobuf")
            .body(body)?;
        request.headers_mut().extend(self.to.headers.clone());
        if self.tls.is_some() {
            return read(self.channel().await?.oneshot(request).await?).await;
        }
        request.headers_mut().insert(header::HOST, self.address.parse()?);
        let stream = TcpStream::connect(self.address.as_str()).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The connection ends when its sender is dropped.
        let exchange = async move { read(sender.send_request(request).await?.map(Body::new)).await };
        tokio::join!(exchange, connection).0
    }
}

impl fmt::Display for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} by {}",
            self.to.url,
            if self.to.is_grpc { "gRPC" } else { "HTTP" }
        )
    }
}

/// An error of the connection, described by its first cause.
impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Self {
        let mut cause: &dyn Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        // Errors of handshakes name the flags for connections to the cluster.
        let why = cause
            .to_string()
            .replace("--cacert or --tls-ca", "OTEL_EXPORTER_OTLP_CERTIFICATE");
        Self {
            why: why.replace(", or give --server-name", ""),
            is_transient: true,
        }
    }
}

async fn read(response: Response<Body>) -> Answer {
    let status = response.status();
    if !status.is_success() {
        return Err(Failure {
            why: status.to_string(),
            is_transient: matches!(status.as_u16(), 429 | 502..=504),
        });
    }
    // The spans have arrived, even if the body cannot be read.
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .unwrap_or_default();
    Ok(ExportTraceServiceResponse::decode(body.to_bytes()).unwrap_or_default())
}

fn tls(to: &Destination) -> Result<Client, String> {
    let authorities = if let Some(file) = &to.authorities {
        raftlog_tls::authorities(file)?
    } else {
        let mut found = rustls_native_certs::load_native_certs().certs;
        found.retain(|certificate| rustls::RootCertStore::empty().add(certificate.clone()).is_ok());
        found
    };
    let identity = to
        .identity
        .as_ref()
        .map(|(certificate, key)| raftlog_tls::key_pair(certificate, key));
    let client = Client::new(&authorities, identity.transpose()?.map(Arc::new));
    client.map_err(|why| format!("{why}; give the collector's CA in OTEL_EXPORTER_OTLP_CERTIFICATE"))
}
