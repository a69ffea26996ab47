//! Sends the requests of `object_store` and `aws-config`, and explains the responses that they have no use for.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use async_trait::async_trait;
use aws_smithy_runtime_api::client::{
    http::{self as sdk, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector},
    orchestrator::{HttpRequest as SdkRequest, HttpResponse as SdkResponse},
    result::ConnectorError,
    runtime_components::RuntimeComponents,
};
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use http::{Method, StatusCode, response::Parts};
use http_body_util::{BodyExt as _, Limited};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use raftlog_tls::{secrets, web};
use reqwest::{Body, Client, ClientBuilder, Request, Url, redirect};
use rustls::{ClientConfig, pki_types::CertificateDer};

use super::{failure::CloudRequestError, rejection::CloudErrorResponse};
use crate::{ArchiveError, object::OBJECT_BYTES_MAX};

/// Time limit for a request and its response: enough for the largest object at 150 kB/s.
const TIMEOUT: Duration = Duration::from_mins(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// No request begins on an older connection. Only a new one resolves the name again, which may have moved to another server.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(30);
/// Limit on a response, which is an object or a page of names.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(OBJECT_BYTES_MAX < RESPONSE_BYTES_MAX as u64);
/// The headers, and the parameters of queries and forms, that contain secrets. A server may repeat them in its message.
const SECRET_HEADERS: [&str; 5] = [
    "authorization",
    "x-amz-security-token",
    "x-amz-sso_bearer_token",
    "x-aws-ec2-metadata-token",
    "x-identity-header",
];
const SECRET_PARAMETERS: [&str; 5] = [
    "WebIdentityToken",
    "client_assertion",
    "client_secret",
    "refresh_token",
    "sig",
];

/// The CAs of servers.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrustedCas<'a> {
    /// The variable with which users choose them, for messages.
    pub(super) variable: &'static str,
    /// The file that has them; `None` for those that the system trusts.
    pub(super) file: Option<&'a Path>,
}

impl TrustedCas<'_> {
    /// The TLS library reads this variable itself.
    pub(super) const SYSTEM: Self = Self {
        variable: "SSL_CERT_FILE",
        file: None,
    };
}

/// An HTTP client. Clones share its connections.
#[derive(Debug, Clone)]
pub(super) struct CloudHttpClient {
    connections: Arc<CloudConnectionPool>,
    ca_variable: &'static str,
    /// Set if the client requests credentials instead of objects: what to do if the request is rejected.
    advice: Option<&'static str>,
}

#[derive(Debug)]
struct CloudConnectionPool {
    builder: fn() -> ClientBuilder,
    tls: ClientConfig,
    /// The client that holds the connections, and when it was created.
    current: Mutex<Option<(Client, Instant)>>,
}

impl CloudConnectionPool {
    /// The client for a request that begins `now`. Earlier requests go on with theirs.
    fn client(&self, now: Instant) -> reqwest::Result<Client> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((client, since)) = &*current
            && now < *since + CONNECTION_AGE_MAX
        {
            return Ok(client.clone());
        }
        let client = (self.builder)()
            .tls_backend_preconfigured(self.tls.clone())
            .redirect(redirect::Policy::none())
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(TIMEOUT)
            .build()?;
        *current = Some((client.clone(), now));
        Ok(client)
    }
}

impl CloudHttpClient {
    /// A client for a store.
    pub(super) fn new(trust: TrustedCas<'_>) -> Result<Self, ArchiveError> {
        Self::build(Client::builder, trust)
    }

    /// Like [`CloudHttpClient::new`], but ignores the proxy variables of the environment.
    pub(super) fn direct(trust: TrustedCas<'_>) -> Result<Self, ArchiveError> {
        Self::build(|| Client::builder().no_proxy(), trust)
    }

    /// The same client for a service that issues credentials. `advice` says what to do if that service rejects a request.
    pub(super) fn for_credentials(&self, advice: &'static str) -> Self {
        Self {
            advice: Some(advice),
            ..self.clone()
        }
    }

    fn build(builder: fn() -> ClientBuilder, trust: TrustedCas<'_>) -> Result<Self, ArchiveError> {
        let authorities = match trust.file {
            Some(file) => certificates(file, trust.variable)?,
            None => web::system_ca_certificates(),
        };
        let tls = web::config(authorities, None)
            .map_err(|why| ArchiveError::permanent(format!("{why} ({})", trust.variable)))?;
        let current = Mutex::default();
        Ok(Self {
            connections: Arc::new(CloudConnectionPool {
                builder,
                tls,
                current,
            }),
            ca_variable: trust.variable,
            advice: None,
        })
    }

    /// Sends a request, and reads the whole response.
    pub(super) async fn exchange(&self, request: HttpRequest) -> Result<(Parts, Bytes), HttpError> {
        // This kind is sent again even if it is a PUT, which at worst finds its own object.
        let again = HttpErrorKind::Request;
        let failed = |kind, error: &(dyn std::error::Error + 'static)| {
            HttpError::new(kind, CloudRequestError::of_connection(error, self.ca_variable))
        };
        let request = Request::try_from(request.map(Body::wrap)).map_err(|error| failed(again, &error))?;
        let client = self
            .connections
            .client(Instant::now())
            .map_err(|error| failed(again, &error))?;
        let response = client.execute(request).await.map_err(|error| {
            let kind = match &error {
                error if error.is_timeout() => HttpErrorKind::Timeout,
                error if error.is_connect() => HttpErrorKind::Connect,
                _ => again,
            };
            // The query may contain a secret.
            failed(kind, &error.without_url())
        })?;
        let (parts, body) = http::Response::<Body>::from(response).into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| failed(again, &*error))?;
        Ok((parts, body.to_bytes()))
    }

    /// Like [`CloudHttpClient::exchange`], but a rejection is an error, unless `object_store` interprets it.
    pub(super) async fn send(&self, request: HttpRequest) -> Result<(Parts, Bytes), HttpError> {
        let sent = secrets_in(&request);
        let host = request.uri().host().unwrap_or_default().to_owned();
        let (parts, body) = self.exchange(request).await.map_err(|error| {
            if self.advice.is_none() {
                return error;
            }
            let why = CloudRequestError::explanation(&error);
            HttpError::new(
                error.kind(),
                CloudRequestError::new(format!("cannot ask {host} for credentials: {why}")),
            )
        })?;
        if parts.status.is_success() {
            return Ok((parts, body));
        }
        let text = secrets::hide(&body, sent.iter().map(String::as_str));
        let rejection = CloudErrorResponse::new(parts.status, &parts.headers, &text);
        let kind = if rejection.is_transient() {
            HttpErrorKind::Request
        } else {
            HttpErrorKind::Unknown
        };
        let failure = match self.advice {
            Some(advice) => CloudRequestError::new(format!(
                "{host} is asked for credentials, and answers {rejection}; {advice}"
            )),
            None if is_interpreted(&rejection) => return Ok((parts, body)),
            None => CloudRequestError::Rejected(rejection),
        };
        Err(HttpError::new(kind, failure))
    }

    /// Sends a request to the security token service or to SSO. Requests and responses contain secrets, so both need TLS.
    async fn request_credentials(&self, request: SdkRequest) -> Result<SdkResponse, CloudRequestError> {
        let request = request
            .try_into_http1x()
            .map_err(|error| CloudRequestError::of_connection(&error, self.ca_variable))?;
        if request.uri().scheme_str() != Some("https") {
            return Err(CloudRequestError::new(format!(
                "the token of a role must not be sent to {} without TLS; set AWS_ENDPOINT_URL_STS or AWS_ENDPOINT_URL_SSO to an \
                 https:// URL",
                request.uri().host().unwrap_or_default()
            )));
        }
        let request = request.map(|body| body.bytes().unwrap_or_default().to_vec().into());
        let answer = self.send(request).await;
        let (parts, body) =
            answer.map_err(|error| CloudRequestError::new(CloudRequestError::explanation(&error)))?;
        let response = http::Response::from_parts(parts, SdkBody::from(body));
        response
            .try_into()
            .map_err(|error| CloudRequestError::of_connection(&error, self.ca_variable))
    }
}

#[async_trait]
impl HttpService for CloudHttpClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = self.send(request).await?;
        Ok(http::Response::from_parts(parts, body.into()))
    }
}

impl HttpConnector for CloudHttpClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl sdk::HttpConnector for CloudHttpClient {
    fn call(&self, request: SdkRequest) -> HttpConnectorFuture {
        let http = self.clone();
        HttpConnectorFuture::new(async move {
            let answer = http.request_credentials(request).await;
            answer.map_err(|failure| ConnectorError::other(failure.into(), None))
        })
    }
}

impl sdk::HttpClient for CloudHttpClient {
    fn http_connector(&self, _: &HttpConnectorSettings, _: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(self.clone())
    }
}

/// Whether a response only says that an object exists, or that it does not.
fn is_interpreted(rejection: &CloudErrorResponse) -> bool {
    matches!(
        (rejection.status, rejection.code.as_str()),
        (StatusCode::NOT_MODIFIED | StatusCode::PRECONDITION_FAILED, _)
            // The object is missing, and not the bucket or the user.
            | (StatusCode::NOT_FOUND, "" | "NoSuchKey" | "BlobNotFound")
            | (StatusCode::CONFLICT, "BlobAlreadyExists" | "BlobImmutableDueToPolicy")
    )
}

/// The secrets in a request, as they are sent and decoded.
fn secrets_in(request: &HttpRequest) -> Vec<String> {
    let headers = SECRET_HEADERS
        .iter()
        .filter_map(|name| request.headers().get(*name)?.to_str().ok());
    let mut found: Vec<_> = headers.map(str::to_owned).collect();
    let form = request
        .body()
        .as_bytes()
        .filter(|_| request.method() == Method::POST);
    let form = form.and_then(|form| std::str::from_utf8(form).ok());
    for pair in [request.uri().query(), form]
        .into_iter()
        .flatten()
        .flat_map(|pairs| pairs.split('&'))
    {
        if let Some((name, value)) = pair.split_once('=')
            && SECRET_PARAMETERS.contains(&name)
        {
            found.push(value.to_owned());
            if let Ok(url) = Url::parse(&format!("form:?{pair}")) {
                found.extend(url.query_pairs().map(|(_, decoded)| decoded.into_owned()));
            }
        }
    }
    found
}

fn certificates(file: &Path, variable: &str) -> Result<Vec<CertificateDer<'static>>, ArchiveError> {
    let failed = |why: &dyn std::fmt::Display| {
        ArchiveError::permanent(format!(
            "cannot use the certificates in {} ({variable}): {why}",
            secrets::redacted_path(file)
        ))
    };
    let text = fs::read(file).map_err(|error| failed(&error))?;
    web::ca_certificates_in(&text).map_err(|why| failed(&why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud::rejection::tests::rejection;

    #[test]
    fn only_answers_about_the_existence_of_an_object_are_passed_on() {
        for (status, code, expected) in [
            (404, "", true),
            (404, "NoSuchKey", true),
            (404, "BlobNotFound", true),
            (404, "NoSuchBucket", false),
            (404, "ContainerNotFound", false),
            (412, "PreconditionFailed", true),
            (409, "BlobAlreadyExists", true),
            (409, "ConditionalRequestConflict", false),
            (403, "AccessDenied", false),
        ] {
            let found = rejection(status, &format!("<Code>{code}</Code>"));
            assert_eq!(is_interpreted(&found), expected, "{found}");
        }
    }

    #[tokio::test]
    async fn an_old_connection_is_replaced() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
            for number in 1..=u32::MAX {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{number}");
                tokio::spawn(async move {
                    while let Ok(Some(line)) = lines.next_line().await {
                        if line.is_empty() {
                            lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
                        }
                    }
                });
            }
        });
        let http = CloudHttpClient::direct(TrustedCas::SYSTEM).unwrap();
        let start = Instant::now();
        for (second, connection) in [(0, "1"), (29, "1"), (30, "2"), (59, "2")] {
            let client = http
                .connections
                .client(start + Duration::from_secs(second))
                .unwrap();
            let answer = client.get(&url).send().await.unwrap();
            assert_eq!(answer.text().await.unwrap(), connection);
        }
    }

    #[test]
    fn secrets_are_found_in_headers_query_and_form() {
        let request = http::Request::post("https://host.invalid/?sv=1&sig=a%2Bb")
            .header("x-amz-security-token", "token")
            .body("client_id=id&client_secret=c".to_owned().into());
        assert_eq!(secrets_in(&request.unwrap()), ["token", "a%2Bb", "a+b", "c", "c"]);
    }
}
