//! Posts operations to a URL, with a key by which the endpoint recognizes a repeat.

mod appended_event;
mod connection;
mod event;
mod file;
mod flags;
mod headers;
mod media_type;
mod response;
mod short_secrets;
mod signature;
mod url;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_tls::{secrets, web};
use reqwest::header::{self, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Request, Response, StatusCode};
use rustls::ClientConfig;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::endpoint::{DeliveryCall, DeliveryCaller, DeliveryEndpoint, printable_line};
use crate::outcome::{
    DeliveryAttemptOutcomes, DeliveryFailure, DeliveryFailureKind, DeliveryOutcome, DeliverySuccess,
};
use connection::{HttpDeliveryConnection, SingleConnectionClient};
use event::CloudEventRequest;
use file::FileBackedSetting;
use response::{HttpResponseHead, HttpResponseOutcome, classify, is_about_endpoint};
use signature::HttpDeliverySigningSecrets;

pub use flags::HttpDeliveryFlags;
use flags::IdempotencyKeyFormat;
pub use url::SecretUrl;

/// Limits for reading the body of a failure, whose first line goes into messages.
const REASON_BYTES_MAX: usize = 4 << 10;
const REASON_TIME_MAX: Duration = Duration::from_secs(1);

/// An endpoint that posts to one URL, over at most one connection.
pub struct HttpDeliveryEndpoint {
    connection: HttpDeliveryConnection,
    url: SecretUrl,
    content_type: String,
    key_format: IdempotencyKeyFormat,
    /// Statuses of failures that count like 503.
    down_statuses: Vec<u16>,
    /// Shared by all instances for the same URL.
    files: Arc<Mutex<HttpDeliveryCredentialFiles>>,
}

/// The settings that can change while the replicator runs.
struct HttpDeliveryCredentialFiles {
    trust: HttpDeliveryTrustRoots,
    /// The user's headers. The last file has precedence.
    headers: Vec<FileBackedSetting<HeaderMap>>,
    secrets: Option<FileBackedSetting<HttpDeliverySigningSecrets>>,
    /// The last result, and the time just before the files were read for it.
    last: Option<(Instant, Result<HttpDeliveryCredentials, DeliveryFailure>)>,
}

/// The contents of the files for an attempt.
#[derive(Clone)]
struct HttpDeliveryCredentials {
    tls: Arc<ClientConfig>,
    headers: Vec<Arc<HeaderMap>>,
    secrets: Option<Arc<HttpDeliverySigningSecrets>>,
}

impl HttpDeliveryCredentialFiles {
    /// The contents of the files, as read after `begin`. Attempts that have waited during one read share the next read.
    async fn since(&mut self, begin: Instant) -> Result<HttpDeliveryCredentials, DeliveryFailure> {
        if let Some((_, settings)) = self.last.as_ref().filter(|(read, _)| *read > begin) {
            return settings.clone();
        }
        let now = Instant::now();
        let settings = self.read().await.map_err(unsent);
        self.last = Some((now, settings.clone()));
        settings
    }

    async fn read(&mut self) -> anyhow::Result<HttpDeliveryCredentials> {
        let tls = match &mut self.trust {
            HttpDeliveryTrustRoots::System(tls) => Arc::clone(tls),
            HttpDeliveryTrustRoots::Private(file) => file.value().await?,
        };
        let mut headers = Vec::new();
        for file in &mut self.headers {
            headers.push(file.value().await?);
        }
        let secrets = match &mut self.secrets {
            Some(file) => Some(file.value().await?),
            None => None,
        };
        Ok(HttpDeliveryCredentials {
            tls,
            headers,
            secrets,
        })
    }
}

impl fmt::Display for HttpDeliveryEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the endpoint {}", self.url)
    }
}

enum HttpDeliveryTrustRoots {
    /// The CAs that the system trusts.
    System(Arc<ClientConfig>),
    /// The CAs in a file.
    Private(FileBackedSetting<ClientConfig>),
}

/// The body of a response.
enum HttpDeliveryResponseBody {
    /// The whole body, or as much as was requested.
    Read(Bytes),
    /// The connection broke, or the time ran out.
    Broken,
}

impl HttpDeliveryEndpoint {
    /// Posts to `url`, as the other flags say. The error is one line.
    pub fn new(url: SecretUrl, flags: &HttpDeliveryFlags) -> anyhow::Result<Self> {
        let trust = match &flags.http_ca {
            Some(path) => {
                HttpDeliveryTrustRoots::Private(FileBackedSetting::new("--http-ca", path.clone(), trusting))
            }
            None => HttpDeliveryTrustRoots::System(Arc::new(trusting_the_system(&url, flags)?)),
        };
        let lines = flags.http_headers.clone();
        let lines = lines.map(|path| FileBackedSetting::new("--http-headers", path, headers::of_lines));
        let token = flags.http_token_file.clone();
        let token = token.map(|path| FileBackedSetting::new("--http-token-file", path, headers::of_token));
        let secrets = flags.http_signing_secret_file.clone();
        let secrets = secrets.map(|path| {
            FileBackedSetting::new(
                "--http-signing-secret-file",
                path,
                HttpDeliverySigningSecrets::parse,
            )
        });
        Ok(Self {
            connection: HttpDeliveryConnection::new(flags.http_proxy.clone()),
            url,
            content_type: flags.content_type().to_owned(),
            key_format: flags.key_format(),
            down_statuses: Vec::new(),
            files: Arc::new(Mutex::new(HttpDeliveryCredentialFiles {
                trust,
                headers: lines.into_iter().chain(token).collect(),
                secrets,
                last: None,
            })),
        })
    }

    /// Makes these statuses of failures mean that the endpoint is down, as 503 does.
    #[must_use]
    pub fn with_down_statuses(mut self, statuses: Vec<u16>) -> Self {
        self.down_statuses = statuses;
        self
    }

    /// Fails with one line if a file of the flags cannot be used. After one success, no attempt fails for that reason.
    pub async fn check_files(&self) -> anyhow::Result<()> {
        self.files.lock().await.read().await.map(drop)
    }

    /// Sends the request, and returns the head of the response with its connection.
    async fn send(
        &mut self,
        call: &DeliveryCall<'_>,
    ) -> Result<(Response, SingleConnectionClient, HttpDeliveryCredentials), DeliveryFailure> {
        let begin = Instant::now();
        let settings = self.files.lock().await.since(begin).await?;
        let open = self.connection.take(&settings.tls, begin);
        let open = open
            .map_err(|error| DeliveryFailure::unsent(format!("cannot call --http-url: {}", chain(&error))))?;
        let request = self.request(&open, call, &settings).map_err(unsent)?;
        match open.client.execute(request).await {
            Ok(response) => Ok((response, open, settings)),
            Err(error) => Err(self.no_response(&format!(": {}", chain(&error)))),
        }
    }

    fn no_response(&self, detail: &str) -> DeliveryFailure {
        DeliveryFailure::no_response(match self.connection.proxy() {
            Some(proxy) => format!("no answer through the proxy {proxy}{detail}"),
            None => format!("no answer{detail}"),
        })
    }

    /// The error is one line.
    fn request(
        &self,
        open: &SingleConnectionClient,
        call: &DeliveryCall<'_>,
        settings: &HttpDeliveryCredentials,
    ) -> anyhow::Result<Request> {
        let CloudEventRequest {
            key,
            mut headers,
            body,
        } = CloudEventRequest::of(call, &self.content_type)?;
        let invalid = |error| anyhow!("cannot make the request: {error}");
        let idempotency_key = match self.key_format {
            IdempotencyKeyFormat::Plain => HeaderValue::from_str(&key),
            IdempotencyKeyFormat::Quoted => format!("\"{key}\"").try_into(),
        };
        headers.insert(
            HeaderName::from_static("idempotency-key"),
            idempotency_key.map_err(invalid)?,
        );
        // The builder turns a user and a password in the URL into a header, which the user's headers replace.
        let mut request = open.client.post(self.url.expose().clone()).headers(headers);
        for headers in &settings.headers {
            request = request.headers(HeaderMap::clone(headers));
        }
        let mut last = HeaderMap::new();
        if let Some(secrets) = &settings.secrets {
            last.extend(secrets.sign(&key, &body, SystemTime::now()).map_err(invalid)?);
        }
        if let Some(trace) = call.operations.iter().find_map(|operation| operation.trace) {
            trace.add_to(&mut last);
        }
        let request = request.headers(last).body(body).build();
        request.map_err(|error| anyhow!("cannot call --http-url: {}", chain(&error)))
    }

    /// The first line in the body of a failure. Endpoints respond with "invalid token ..." and the like, so the user's headers, the signing
    /// secrets and the secrets of both URLs are redacted from it.
    async fn reason(
        &self,
        caller: DeliveryCaller<'_>,
        response: Response,
        settings: &HttpDeliveryCredentials,
        until: Instant,
    ) -> String {
        let until = until.min(Instant::now() + REASON_TIME_MAX);
        let HttpDeliveryResponseBody::Read(text) = body(response, REASON_BYTES_MAX, until).await else {
            return String::new();
        };
        let headers = settings.headers.iter().flat_map(|headers| headers.values());
        let headers: Vec<&str> = headers.filter_map(|value| value.to_str().ok()).collect();
        let signing = settings.secrets.iter().flat_map(|secrets| secrets.texts());
        let text = secrets::hide(&text, headers.iter().copied().chain(signing));
        let urls = || self.connection.proxy().into_iter().chain([&self.url]);
        let mut text = urls().fold(text, |text, url| url.hide_in(&text));
        // The errors of a worker go to the cluster, where other teams may read them.
        if matches!(caller, DeliveryCaller::Consumer(_)) {
            let of_urls: Vec<String> = urls().flat_map(SecretUrl::credentials_and_query).collect();
            text = short_secrets::hide(&text, of_urls.iter().map(String::as_str).chain(headers));
        }
        printable_line(text.as_bytes())
    }

    async fn post(&mut self, call: &DeliveryCall<'_>) -> DeliveryOutcome {
        let until = Instant::now() + call.timeout;
        let Ok(sent) = timeout_at(until, self.send(call)).await else {
            return Err(self.no_response(&format!(" within {:?}", call.timeout)));
        };
        let (response, open, settings) = sent?;
        let head = head(&response, &self.url);
        let now = SystemTime::now();
        let asked_wait = head.requested_wait(now).unwrap_or_default();
        let is_down = self.down_statuses.contains(&head.status);
        let (kind, message) = match classify(head, call.leader_term, now) {
            // The endpoint has executed the operation, even where its body breaks off.
            HttpResponseOutcome::Executed => {
                let result = match body(response, RESULT_BYTES_MAX, until).await {
                    HttpDeliveryResponseBody::Read(result) if !call.is_batch => Some(result),
                    HttpDeliveryResponseBody::Read(_) | HttpDeliveryResponseBody::Broken => None,
                };
                self.connection.keep(open);
                return Ok(DeliverySuccess { result });
            }
            HttpResponseOutcome::Failed(..) if is_down => (DeliveryFailureKind::Transient(asked_wait), None),
            HttpResponseOutcome::Failed(kind, message) => (kind, message),
        };
        let status = response.status();
        if let Some(message) = message {
            return Err(DeliveryFailure::new(kind, format!("{status}: {message}")));
        }
        let reason = self.reason(call.caller, response, &settings, until).await;
        let why = match status {
            StatusCode::UNSUPPORTED_MEDIA_TYPE if event::uses_default_type(call) => format!(
                "{status} (the operation has no content type: set --http-content-type, or http.contentType of a RaftConsumer)"
            ),
            _ => status.to_string(),
        };
        let mut failed = DeliveryFailure::new(kind, why);
        if is_down || is_about_endpoint(status.as_u16()) {
            failed = failed.about_endpoint();
        }
        if status == StatusCode::TOO_MANY_REQUESTS {
            failed = failed.rate_limit();
        }
        Err(failed.quoting(&reason))
    }
}

impl DeliveryEndpoint for HttpDeliveryEndpoint {
    fn new_instance(&self) -> Self {
        Self {
            connection: HttpDeliveryConnection::new(self.connection.proxy().cloned()),
            url: self.url.clone(),
            content_type: self.content_type.clone(),
            key_format: self.key_format,
            down_statuses: self.down_statuses.clone(),
            files: Arc::clone(&self.files),
        }
    }

    async fn attempt(&mut self, call: &DeliveryCall<'_>) -> DeliveryAttemptOutcomes {
        DeliveryAttemptOutcomes::Whole(self.post(call).await)
    }

    /// Nothing to do: dropping an attempt closes its connection.
    async fn end(&mut self) {}
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unsent(error: anyhow::Error) -> DeliveryFailure {
    DeliveryFailure::unsent(format!("{error:#}"))
}

/// Trusts these CAs only.
fn trusting(authorities: &[u8]) -> anyhow::Result<ClientConfig> {
    let authorities = web::ca_certificates_in(authorities).map_err(anyhow::Error::msg)?;
    web::config(authorities, None).map_err(anyhow::Error::msg)
}

/// Trusts the CAs of the system, which `http://` does not need.
fn trusting_the_system(url: &SecretUrl, flags: &HttpDeliveryFlags) -> anyhow::Result<ClientConfig> {
    let authorities = web::system_ca_certificates();
    let mut urls = flags.http_proxy.iter().chain([url]);
    if let Some(url) = urls.find(|url| url.expose().scheme() == "https")
        && authorities.is_empty()
    {
        bail!("cannot call {url}: this system trusts no CA; give the server's CA with --http-ca");
    }
    web::config(authorities, None).map_err(anyhow::Error::msg)
}

fn head<'a>(response: &'a Response, url: &SecretUrl) -> HttpResponseHead<'a> {
    let header = |name| response.headers().get(name)?.to_str().ok();
    HttpResponseHead {
        status: response.status().as_u16(),
        retry_after: header(header::RETRY_AFTER),
        location: header(header::LOCATION).and_then(|location| url.shown_redirect(location)),
    }
}

/// Reads at most `bytes_max` bytes of the body. The connection is closed if there is more, and reused
/// otherwise.
async fn body(mut response: Response, bytes_max: usize, until: Instant) -> HttpDeliveryResponseBody {
    let mut read = Vec::new();
    loop {
        match timeout_at(until, response.chunk()).await {
            Ok(Ok(Some(chunk))) => {
                let free = bytes_max.saturating_sub(read.len());
                read.extend_from_slice(chunk.get(..free).unwrap_or(&chunk));
                if chunk.len() > free {
                    return HttpDeliveryResponseBody::Read(read.into());
                }
            }
            Ok(Ok(None)) => return HttpDeliveryResponseBody::Read(read.into()),
            Ok(Err(_)) | Err(_) => return HttpDeliveryResponseBody::Broken,
        }
    }
}

/// The causes of an error. The outermost error is left out: it says little, and contains the URL with its
/// password.
fn chain(error: &reqwest::Error) -> String {
    let mut causes: Vec<String> = Vec::new();
    for source in raftlog_text::causes(error).skip(1) {
        let text = source.to_string();
        // Some errors repeat their source.
        if !causes.iter().any(|before| before.contains(&text)) {
            causes.push(text);
        }
    }
    if causes.is_empty() {
        return "it broke off".to_owned();
    }
    causes.join(": ")
}
