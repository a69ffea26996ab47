//! The executor `http`: posts each operation to a URL, with a key by which the endpoint recognizes a repeat.

mod answer;
mod file;
pub(in crate::runtime) mod headers;
pub(in crate::runtime) mod url;

use std::fmt;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_tls::{secrets, web};
use reqwest::header::{self, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, Url, redirect, retry};
use tokio::time::{Instant, timeout_at};

use super::calling::{Call, Endpoint, Executed, Failed, Outcome, printable_line};
use crate::runtime::executor_config::HttpConfig;
use crate::runtime::executor_flags::KeyFormat;
use answer::{Head, Meaning, meaning};
use file::FromFile;

/// Timeout for connecting.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Limits for reading the body of a failure, whose first line goes into messages.
const REASON_BYTES_MAX: usize = 4 << 10;
const REASON_TIME_MAX: Duration = Duration::from_secs(1);
const USER_AGENT: &str = concat!("raft-replicator/", env!("CARGO_PKG_VERSION"));
const CLOUD_EVENT_TYPE: &str = "io.raftlog.operation";

/// One URL, and at most one connection to it.
pub(in crate::runtime) struct Http {
    client: HttpClient,
    url: Url,
    content_type: String,
    key_format: KeyFormat,
    /// The user's headers. The last file has precedence.
    headers: Vec<FromFile<HeaderMap>>,
    /// The URL for log lines and statuses.
    shown: String,
}

impl fmt::Display for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the endpoint {}", self.shown)
    }
}

enum HttpClient {
    /// Trusts the CAs that the system trusts.
    System(Client),
    /// Trusts the CAs in a file.
    Private(FromFile<Client>),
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
        let url = url::parse(&config.url)?;
        let client = match &config.ca {
            Some(path) => HttpClient::Private(FromFile::new("--http-ca", path.clone(), trusting)),
            None => HttpClient::System(trusting_the_system(&url)?),
        };
        let lines = config.headers.clone();
        let lines = lines.map(|path| FromFile::new("--http-headers", path, headers::of_lines));
        let token = config.token_file.clone();
        let token = token.map(|path| FromFile::new("--http-token-file", path, headers::of_token));
        Ok(Self {
            client,
            shown: url::shown(&url),
            url,
            content_type: config.content_type.clone(),
            key_format: config.key_format,
            headers: lines.into_iter().chain(token).collect(),
        })
    }

    /// The operation as a CloudEvent in binary mode: its attributes are headers, its data are the body.
    /// The error is one line.
    async fn request(&mut self, call: &Call<'_>) -> Result<RequestBuilder, String> {
        let client = match &mut self.client {
            HttpClient::System(client) => client,
            HttpClient::Private(client) => client.value().await?,
        };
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
            .post(self.url.clone())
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

    /// The first line in the body of a failure. Endpoints answer "invalid token ..." and the like, so the user's headers, query and
    /// password are hidden in it.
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
        let query = self
            .url
            .query()
            .into_iter()
            .flat_map(|query| query.split(['&', '=']));
        let sent = headers
            .filter_map(|value| value.to_str().ok())
            .chain(query)
            .chain(self.url.password());
        printable_line(secrets::hide(&text, sent).as_bytes())
    }
}

impl Endpoint for Http {
    async fn attempt(&mut self, call: &Call<'_>) -> Outcome {
        let until = Instant::now() + call.timeout;
        let sending = async {
            let request = self.request(call).await.map_err(Failed::unsent)?;
            let sent = request.send().await;
            sent.map_err(|error| Failed::unreached(format!("no answer: {}", chain(&error))))
        };
        let Ok(sent) = timeout_at(until, sending).await else {
            return Err(Failed::unreached(format!("no answer within {:?}", call.timeout)));
        };
        let response = sent?;
        let (kind, message) = match meaning(head(&response), call.leader_term.is_some(), SystemTime::now()) {
            // The endpoint has executed the operation, even where its body breaks off.
            Meaning::Executed => {
                let result = match body(response, RESULT_BYTES_MAX, until).await {
                    Body::Read(result) => Some(result),
                    Body::Broken => None,
                };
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

/// A client with these additional settings. An attempt is a single request to exactly this URL: no proxy, no
/// redirect, no retry.
fn client(settings: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Result<Client, String> {
    let builder = Client::builder()
        .no_proxy()
        .redirect(redirect::Policy::none())
        .retry(retry::never())
        .referer(false)
        .http1_only()
        .tcp_nodelay(true)
        .pool_max_idle_per_host(1)
        .connect_timeout(CONNECT_MAX)
        .user_agent(USER_AGENT);
    settings(builder).build().map_err(|error| chain(&error))
}

/// A client that trusts these CAs only.
fn trusting(authorities: &[u8]) -> Result<Client, String> {
    let tls = web::config(web::authorities_in(authorities)?, None)?;
    client(|builder| builder.tls_backend_preconfigured(tls))
}

/// A client that trusts the CAs of the system, which `http://` does not need.
fn trusting_the_system(url: &Url) -> Result<Client, String> {
    let authorities = web::system_authorities();
    if authorities.is_empty() && url.scheme() == "https" {
        return Err(
            "cannot call --http-url: this system trusts no CA; give the endpoint's CA with --http-ca"
                .to_owned(),
        );
    }
    let tls = web::config(authorities, None)?;
    client(|builder| builder.tls_backend_preconfigured(tls))
        .map_err(|error| format!("cannot call --http-url: {error}"))
}

fn head(response: &Response) -> Head<'_> {
    let header = |name| response.headers().get(name)?.to_str().ok();
    let location = header(header::LOCATION).and_then(|location| response.url().join(location).ok());
    Head {
        status: response.status().as_u16(),
        retry_after: header(header::RETRY_AFTER),
        location: location.as_ref().map(url::shown),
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
