//! The executor `http`: posts each operation to a URL, with a key by which the endpoint recognizes a repeat.

mod answer;
mod connection;
mod file;
pub(in crate::runtime) mod headers;
pub(in crate::runtime) mod url;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_tls::{secrets, web};
use reqwest::header::{self, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, RequestBuilder, Response};
use rustls::ClientConfig;
use tokio::time::{Instant, timeout_at};

use super::calling::{Call, Endpoint, Executed, Failed, Outcome, printable_line};
use crate::runtime::executor_config::HttpConfig;
use crate::runtime::executor_flags::KeyFormat;
use answer::{Head, Meaning, meaning};
use connection::{Connection, Lease};
use file::FromFile;
use url::SecretUrl;

/// Limits for reading the body of a failure, whose first line goes into messages.
const REASON_BYTES_MAX: usize = 4 << 10;
const REASON_TIME_MAX: Duration = Duration::from_secs(1);
const CLOUD_EVENT_TYPE: &str = "io.raftlog.operation";

/// One URL, and at most one connection to it.
pub(in crate::runtime) struct Http {
    trust: Trust,
    connection: Connection,
    url: SecretUrl,
    content_type: String,
    key_format: KeyFormat,
    /// The user's headers. The last file has precedence.
    headers: Vec<FromFile<HeaderMap>>,
}

impl fmt::Display for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the endpoint {}", self.url)
    }
}

enum Trust {
    /// The CAs that the system trusts.
    System(Arc<ClientConfig>),
    /// The CAs in a file.
    Private(FromFile<Arc<ClientConfig>>),
}

/// The body of a response.
enum Body {
    /// The whole body, or as much as was requested.
    Read(Bytes),
    /// The connection broke, or the time ran out.
    Broken,
}

impl Http {
    /// The error is one line.
    pub(in crate::runtime) fn new(config: &HttpConfig) -> Result<Self, String> {
        let trust = match &config.ca {
            Some(path) => Trust::Private(FromFile::new("--http-ca", path.clone(), trusting)),
            None => Trust::System(trusting_the_system(config)?),
        };
        let lines = config.headers.clone();
        let lines = lines.map(|path| FromFile::new("--http-headers", path, headers::of_lines));
        let token = config.token_file.clone();
        let token = token.map(|path| FromFile::new("--http-token-file", path, headers::of_token));
        Ok(Self {
            trust,
            connection: Connection::new(config.proxy.clone()),
            url: config.url.clone(),
            content_type: config.content_type.clone(),
            key_format: config.key_format,
            headers: lines.into_iter().chain(token).collect(),
        })
    }

    /// Sends an operation, and returns the head of the response with its connection.
    async fn send(&mut self, call: &Call<'_>) -> Result<(Response, Lease), Failed> {
        let tls = match &mut self.trust {
            Trust::System(tls) => tls,
            Trust::Private(file) => file.value().await.map_err(Failed::unsent)?,
        };
        let lease = self.connection.take(tls, Instant::now());
        let lease =
            lease.map_err(|error| Failed::unsent(format!("cannot call --http-url: {}", chain(&error))))?;
        let request = self.request(&lease.client, call).await.map_err(Failed::unsent)?;
        match request.send().await {
            Ok(response) => Ok((response, lease)),
            Err(error) => Err(self.no_answer(&format!(": {}", chain(&error)))),
        }
    }

    fn no_answer(&self, detail: &str) -> Failed {
        Failed::unreached(match self.connection.proxy() {
            Some(proxy) => format!("no answer through the proxy {proxy}{detail}"),
            None => format!("no answer{detail}"),
        })
    }

    /// The operation as a CloudEvent in binary mode: its attributes are headers, its data are the body.
    /// The error is one line.
    async fn request(&mut self, client: &Client, call: &Call<'_>) -> Result<RequestBuilder, String> {
        let (operation, key) = (call.operation, call.key());
        let idempotency_key = match self.key_format {
            KeyFormat::Plain => key.clone(),
            KeyFormat::Quoted => format!("\"{key}\""),
        };
        let header = HeaderName::from_static;
        let leader_term = call.leader_term.into_iter().flat_map(|term| {
            let names = ["raftlog-leader-term", "ce-raftlogleaderterm"];
            names.map(|name| (header(name), HeaderValue::from(term.0)))
        });
        let mut request = client
            .post(self.url.expose().clone())
            .header(header("idempotency-key"), idempotency_key)
            .header(header("raftlog-index"), operation.index.0)
            .header(header("raftlog-term"), operation.term.0)
            .header(header("ce-specversion"), "1.0")
            .header(header("ce-id"), &key)
            .header(header("ce-source"), format!("/raftlog/{}", call.cluster))
            .header(header("ce-type"), CLOUD_EVENT_TYPE)
            .header(header("ce-raftlogindex"), operation.index.0)
            .header(header("ce-raftlogterm"), operation.term.0)
            .header(header::CONTENT_TYPE, &self.content_type)
            .headers(leader_term.collect())
            .body(operation.data.clone());
        for headers in &mut self.headers {
            request = request.headers(headers.value().await?.clone());
        }
        if let Some(trace) = &call.trace {
            let mut headers = HeaderMap::new();
            trace.add_to(&mut headers);
            request = request.headers(headers);
        }
        Ok(request)
    }

    /// The first line in the body of a failure. Endpoints answer "invalid token ..." and the like, so the user's headers and the secrets
    /// of both URLs are hidden in it.
    async fn reason(&self, response: Response, until: Instant) -> String {
        let until = until.min(Instant::now() + REASON_TIME_MAX);
        let Body::Read(text) = body(response, REASON_BYTES_MAX, until).await else {
            return String::new();
        };
        let headers = self
            .headers
            .iter()
            .filter_map(FromFile::last_value)
            .flat_map(HeaderMap::values);
        let text = secrets::hide(&text, headers.filter_map(|value| value.to_str().ok()));
        let urls = self.connection.proxy().into_iter().chain([&self.url]);
        printable_line(urls.fold(text, |text, url| url.hide_in(&text)).as_bytes())
    }
}

impl Endpoint for Http {
    async fn attempt(&mut self, call: &Call<'_>) -> Outcome {
        let until = Instant::now() + call.timeout;
        let Ok(sent) = timeout_at(until, self.send(call)).await else {
            return Err(self.no_answer(&format!(" within {:?}", call.timeout)));
        };
        let (response, lease) = sent?;
        let head = head(&response, &self.url);
        let (kind, message) = match meaning(head, call.leader_term.is_some(), SystemTime::now()) {
            // The endpoint has executed the operation, even where its body breaks off.
            Meaning::Executed => {
                let result = match body(response, RESULT_BYTES_MAX, until).await {
                    Body::Read(result) => Some(result),
                    Body::Broken => None,
                };
                self.connection.keep(lease);
                return Ok(Executed { result });
            }
            Meaning::Failed(kind, message) => (kind, message),
        };
        let status = response.status();
        let message = match message {
            Some(message) => message,
            None => self.reason(response, until).await,
        };
        let why = match message.as_str() {
            "" => status.to_string(),
            message => format!("{status}: {message}"),
        };
        Err(Failed { why, kind })
    }

    /// Nothing to do: dropping an attempt closes its connection.
    async fn end(&mut self) {}
}

/// Trusts these CAs only.
fn trusting(authorities: &[u8]) -> Result<Arc<ClientConfig>, String> {
    web::config(web::authorities_in(authorities)?, None).map(Arc::new)
}

/// Trusts the CAs of the system, which `http://` does not need.
fn trusting_the_system(config: &HttpConfig) -> Result<Arc<ClientConfig>, String> {
    let authorities = web::system_authorities();
    let mut urls = config.proxy.iter().chain([&config.url]);
    if let Some(url) = urls.find(|url| url.expose().scheme() == "https")
        && authorities.is_empty()
    {
        return Err(format!(
            "cannot call {url}: this system trusts no CA; give the server's CA with --http-ca"
        ));
    }
    web::config(authorities, None).map(Arc::new)
}

fn head<'a>(response: &'a Response, url: &SecretUrl) -> Head<'a> {
    let header = |name| response.headers().get(name)?.to_str().ok();
    Head {
        status: response.status().as_u16(),
        retry_after: header(header::RETRY_AFTER),
        location: header(header::LOCATION).and_then(|location| url.shown_redirect(location)),
    }
}

/// Reads at most `bytes_max` bytes of the body. The connection is closed if there is more, and reused
/// otherwise.
async fn body(mut response: Response, bytes_max: usize, until: Instant) -> Body {
    let mut read = Vec::new();
    loop {
        match timeout_at(until, response.chunk()).await {
            Ok(Ok(Some(chunk))) => {
                let room = bytes_max.saturating_sub(read.len());
                read.extend_from_slice(chunk.get(..room).unwrap_or(&chunk));
                if chunk.len() > room {
                    return Body::Read(read.into());
                }
            }
            Ok(Ok(None)) => return Body::Read(read.into()),
            Ok(Err(_)) | Err(_) => return Body::Broken,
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
