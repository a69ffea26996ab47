//! Connections to a collector. The library encodes, compresses and retries requests. It gets its transport from here, because it neither
//! counts attempts nor tells why a connection failed, and because its own HTTP client follows proxy variables and needs system CAs.

use std::error::Error;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{anyhow, bail};
use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    Protocol, RetryPolicy, SpanExporter, WithExportConfig as _, WithHttpConfig as _, WithTonicConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::SpanExporter as _;
use prometheus_client::metrics::counter::Counter;
use raftlog_text::{causes, root_cause};
use raftlog_tls::web;
use rustls::{CertificateError, ClientConfig};
use tokio::time::error::Elapsed;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;

use crate::settings::OtlpDestination;

/// No retry of a batch begins later. This leaves time for the longest `Retry-After` that the library waits for, 30 seconds.
const RETRY_PERIOD: Duration = Duration::from_mins(1);

pub(crate) struct OtlpCollectorClient {
    to: OtlpDestination,
    tls: Arc<ClientConfig>,
    attempts: Arc<SpanExportAttempts>,
}

impl OtlpCollectorClient {
    pub(crate) fn new(to: OtlpDestination, failures: Counter) -> anyhow::Result<Self> {
        Ok(Self {
            tls: tls(&to)?,
            attempts: Arc::new(SpanExportAttempts {
                failures,
                timeout: to.timeout,
                ..SpanExportAttempts::default()
            }),
            to,
        })
    }

    /// Later exporters use renewed certificates, if their files can be read.
    pub(crate) fn reload_certificates(&mut self) {
        if let Ok(tls) = tls(&self.to) {
            self.tls = tls;
        }
    }

    /// An exporter with a connection of its own, which opens at the first request.
    pub(crate) fn exporter(&self, resource: &Resource, retries: RetryPolicy) -> anyhow::Result<SpanExporter> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // Shared by the addresses of a name, so that an unresponsive address leaves time for the others.
        tcp.set_connect_timeout(Some(self.to.timeout));
        let connector = HttpsConnector::from((tcp, Arc::clone(&self.tls)));
        let attempts = Arc::clone(&self.attempts);
        let built = if self.to.protocol == Protocol::Grpc {
            SpanExporter::builder()
                .with_tonic()
                .with_channel(
                    self.channel(connector)
                        .map_err(|error| anyhow!(root_cause(&error)))?,
                )
                .with_metadata(MetadataMap::from_headers(self.to.headers.clone()))
                .with_interceptor(move |request| {
                    attempts.begin();
                    Ok(request)
                })
                .with_retry_policy(retries)
                .with_timeout(RETRY_PERIOD)
                .build()
        } else {
            SpanExporter::builder()
                .with_http()
                .with_protocol(self.to.protocol)
                .with_endpoint(self.to.url.to_string())
                .with_http_client(OtlpHttpClient {
                    client: HyperClient::new(connector, self.to.timeout, None),
                    headers: self.to.headers.clone(),
                    attempts,
                })
                .with_retry_policy(retries)
                .with_timeout(RETRY_PERIOD)
                .build()
        };
        let mut exporter = built.map_err(|error| anyhow!("{error}"))?;
        exporter.set_resource(resource);
        Ok(exporter)
    }

    fn channel(&self, connector: HttpsConnector<HttpConnector>) -> Result<Channel, tonic::transport::Error> {
        let url = self.to.url.clone();
        let attempts = Arc::clone(&self.attempts);
        let connector = connector
            .map_request(move |_| url.clone())
            .map_err(move |error| attempts.note(error));
        // The connector ignores this address. With `https://`, tonic would add TLS again if an application enables that feature.
        Ok(
            raftlog_proto::http2::channel(Endpoint::from_shared("http://collector.invalid")?)
                .origin(self.to.url.clone())
                .connect_timeout(self.to.timeout)
                .timeout(self.to.timeout)
                .connect_with_connector_lazy(connector),
        )
    }

    /// Counts the last attempt of an export, and explains its failure.
    pub(crate) fn conclude(&self, result: OTelSdkResult) -> anyhow::Result<()> {
        let was_sent = self.attempts.is_exporting.swap(false, Ordering::Relaxed);
        let cause = self.attempts.cause().take();
        let Err(error) = result else { return Ok(()) };
        self.attempts.failures.inc_by(was_sent.into());
        bail!(cause.unwrap_or_else(|| match error {
            OTelSdkError::InternalFailure(why) => why,
            other => other.to_string(),
        }))
    }

    /// A collector may quote the headers that it received.
    pub(crate) fn without_secrets(&self, answer: &str) -> String {
        let sent = self.to.headers.values().filter_map(|value| value.to_str().ok());
        raftlog_tls::secrets::hide(answer.as_bytes(), sent)
    }
}

impl fmt::Display for OtlpCollectorClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_grpc = self.to.protocol == Protocol::Grpc;
        write!(f, "{} by {}", self.to.url, if is_grpc { "gRPC" } else { "HTTP" })
    }
}

/// Observes the requests of the one export that runs at a time.
#[derive(Debug, Default)]
struct SpanExportAttempts {
    failures: Counter,
    timeout: Duration,
    /// Whether the export has made a request. Another one means that it failed.
    is_exporting: AtomicBool,
    /// Why the connection of the latest request failed.
    cause: Mutex<Option<String>>,
}

impl SpanExportAttempts {
    fn begin(&self) {
        let is_retry = self.is_exporting.swap(true, Ordering::Relaxed);
        self.failures.inc_by(is_retry.into());
        *self.cause() = None;
    }

    fn note(&self, error: HttpError) -> HttpError {
        let cause: &(dyn Error + 'static) = &*error;
        *self.cause() = Some(match causes(cause).find_map(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                "the server's certificate is signed by a CA that is not trusted here: give its CA (OTEL_EXPORTER_OTLP_CERTIFICATE)".to_owned()
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                "the server answers without TLS: connect without TLS, or enable TLS there".to_owned()
            }
            _ if cause.is::<Elapsed>() => format!("no answer within {:?}", self.timeout),
            _ => root_cause(cause),
        });
        error
    }

    fn cause(&self) -> MutexGuard<'_, Option<String>> {
        self.cause.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct OtlpHttpClient {
    client: HyperClient<HttpsConnector<HttpConnector>>,
    /// The library would percent-decode them a second time.
    headers: HeaderMap,
    attempts: Arc<SpanExportAttempts>,
}

#[async_trait]
impl HttpClient for OtlpHttpClient {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        self.attempts.begin();
        request.headers_mut().extend(self.headers.clone());
        let response = self.client.send_bytes(request).await;
        response.map_err(|error| self.attempts.note(error))
    }
}

/// The TLS settings for the collector. For `http://`, no file is read, and nothing is trusted.
fn tls(to: &OtlpDestination) -> anyhow::Result<Arc<ClientConfig>> {
    let has_tls = to.url.scheme_str() == Some("https");
    let authorities = match &to.ca_file {
        _ if !has_tls => Vec::new(),
        Some(file) => raftlog_tls::ca_certificates(file)?,
        None => web::system_ca_certificates(),
    };
    if has_tls && authorities.is_empty() {
        bail!("there is no usable CA; give the collector's CA in OTEL_EXPORTER_OTLP_CERTIFICATE");
    }
    let identity = to.identity.as_ref().filter(|_| has_tls);
    let identity = identity.map(|(certificate, key)| raftlog_tls::key_pair(certificate, key));
    let mut config = web::config(authorities, identity.transpose()?)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    if to.protocol != Protocol::Grpc {
        config.alpn_protocols.push(b"http/1.1".to_vec());
    }
    Ok(Arc::new(config))
}
