//! Sends the requests of `object_store` and `aws-config`, and explains the answers that they have no use for.

use std::{fs, path::Path, time::Duration};

use crate::{Error, object::OBJECT_BYTES_MAX};
use async_trait::async_trait;
use aws_smithy_runtime_api::client::{
    http::{self as sdk, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector},
    orchestrator::{HttpRequest as SdkRequest, HttpResponse as SdkResponse},
    result::ConnectorError,
    runtime_components::RuntimeComponents,
};
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use http::{StatusCode, response::Parts};
use http_body_util::{BodyExt as _, Limited};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use raftlog_text::one_line;
use raftlog_tls::{secrets, web};
use reqwest::{Body, Client, ClientBuilder, Request, redirect};
use rustls::pki_types::CertificateDer;

use super::failure::{self, Failure};

/// Time limit for a request and its answer: enough for the largest object at 150 kB/s.
const TIMEOUT: Duration = Duration::from_mins(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit on an answer, which is an object or a thousand names.
const ANSWER_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(OBJECT_BYTES_MAX < ANSWER_BYTES_MAX as u64);

/// An HTTP client. Clones share its connections.
#[derive(Debug, Clone)]
pub(crate) struct Http(Client);

impl Http {
    /// Trusts the servers of the CAs in this file, or else those that the system trusts.
    pub(crate) fn new(ca_file: Option<&Path>) -> Result<Self, Error> {
        Self::build(Client::builder(), ca_file)
    }

    /// Like [`Http::new`], but ignores the proxy variables of the environment.
    pub(crate) fn direct(ca_file: Option<&Path>) -> Result<Self, Error> {
        Self::build(Client::builder().no_proxy(), ca_file)
    }

    fn build(builder: ClientBuilder, ca_file: Option<&Path>) -> Result<Self, Error> {
        let authorities = ca_file.map_or_else(|| Ok(web::system_authorities()), certificates)?;
        let tls =
            web::config(authorities, None).map_err(|why| Error::lasting(format!("{why} (AWS_CA_BUNDLE)")))?;
        let builder = builder
            .tls_backend_preconfigured(tls)
            .redirect(redirect::Policy::none())
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(TIMEOUT);
        let client = builder.build().map_err(|error| {
            let why = Failure::explanation(&error);
            Error::lasting(format!(
                "cannot prepare connections to S3: {why}; set AWS_CA_BUNDLE"
            ))
        })?;
        Ok(Self(client))
    }

    /// Sends a request, and reads the whole answer.
    pub(crate) async fn exchange(&self, request: HttpRequest) -> Result<(Parts, Bytes), HttpError> {
        let request = Request::try_from(request.map(Body::wrap)).map_err(|error| failed(&error))?;
        let response = self.0.execute(request).await.map_err(|error| {
            let kind = match &error {
                error if error.is_timeout() => HttpErrorKind::Timeout,
                error if error.is_connect() => HttpErrorKind::Connect,
                // This kind is sent again even if it is a PUT, which at worst finds its own object.
                _ => HttpErrorKind::Request,
            };
            HttpError::new(kind, Failure::of_connection(&error))
        })?;
        let (parts, body) = http::Response::<Body>::from(response).into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| failed(&*error))?;
        Ok((parts, body.to_bytes()))
    }

    /// Sends a request to the security token service or to SSO. Requests and answers contain secrets, so both need TLS, and no message of
    /// the server is shown.
    async fn ask_for_credentials(&self, request: SdkRequest) -> Result<SdkResponse, Failure> {
        let request = request
            .try_into_http1x()
            .map_err(|error| Failure::of_connection(&error))?;
        let host = request.uri().host().unwrap_or_default().to_owned();
        if request.uri().scheme_str() != Some("https") {
            return Err(Failure::new(format!(
                "the token of a role must not be sent to {host} without TLS; set AWS_ENDPOINT_URL_STS or AWS_ENDPOINT_URL_SSO to an \
                 https:// URL"
            )));
        }
        let request = request.map(|body| body.bytes().unwrap_or_default().to_vec().into());
        let answer = self.exchange(request).await;
        let (parts, body) = answer
            .map_err(|error| Failure::new(format!("cannot ask {host}: {}", Failure::explanation(&error))))?;
        if !parts.status.is_success() {
            let code =
                failure::code(&body).map(|code| format!(" ({})", one_line(code, failure::TEXT_LENGTH_MAX)));
            return Err(Failure::new(format!(
                "{host} answers {}{}; check the role and its trust policy, or run 'aws sso login'",
                parts.status,
                code.unwrap_or_default()
            )));
        }
        let response = http::Response::from_parts(parts, SdkBody::from(body));
        response
            .try_into()
            .map_err(|error| Failure::of_connection(&error))
    }
}

fn failed(error: &(dyn std::error::Error + 'static)) -> HttpError {
    HttpError::new(HttpErrorKind::Request, Failure::of_connection(error))
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let token = request.headers().get("x-amz-security-token").cloned();
        let (parts, body) = self.exchange(request).await?;
        let code = if parts.status.is_success() {
            None
        } else {
            failure::code(&body)
        };
        match kind(parts.status, code) {
            None => Ok(http::Response::from_parts(parts, body.into())),
            Some(kind) => {
                let body = secrets::hide(&body, token.as_ref().and_then(|token| token.to_str().ok()));
                let failure = Failure::of_answer(parts.status, &parts.headers, body.as_bytes());
                Err(HttpError::new(kind, failure))
            }
        }
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl sdk::HttpConnector for Http {
    fn call(&self, request: SdkRequest) -> HttpConnectorFuture {
        let http = self.clone();
        HttpConnectorFuture::new(async move {
            let answer = http.ask_for_credentials(request).await;
            answer.map_err(|failure| ConnectorError::other(failure.into(), None))
        })
    }
}

impl sdk::HttpClient for Http {
    fn http_connector(&self, _: &HttpConnectorSettings, _: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(self.clone())
    }
}

/// The kind of error that an answer is. `None` if `object_store` interprets it.
fn kind(status: StatusCode, code: Option<&str>) -> Option<HttpErrorKind> {
    match status {
        StatusCode::NOT_MODIFIED | StatusCode::PRECONDITION_FAILED => None,
        // The object is missing, and not the bucket or the user.
        StatusCode::NOT_FOUND if matches!(code, None | Some("NoSuchKey")) => None,
        _ if status.is_success() => None,
        StatusCode::INSUFFICIENT_STORAGE => Some(HttpErrorKind::Unknown),
        // These requests are sent again.
        StatusCode::CONFLICT | StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => {
            Some(HttpErrorKind::Request)
        }
        _ if status.is_server_error() => Some(HttpErrorKind::Request),
        _ => Some(HttpErrorKind::Unknown),
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let failed = |why: &dyn std::fmt::Display| {
        Error::lasting(format!(
            "cannot use the certificates in {} (AWS_CA_BUNDLE): {why}",
            secrets::shown_path(file)
        ))
    };
    let text = fs::read(file).map_err(|error| failed(&error))?;
    web::authorities_in(&text).map_err(|why| failed(&why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_that_may_change_are_requested_again() {
        for (status, code, expected) in [
            (200, None, None),
            (404, None, None),
            (404, Some("NoSuchKey"), None),
            (404, Some("NoSuchBucket"), Some(HttpErrorKind::Unknown)),
            (412, Some("PreconditionFailed"), None),
            (
                409,
                Some("ConditionalRequestConflict"),
                Some(HttpErrorKind::Request),
            ),
            (503, Some("SlowDown"), Some(HttpErrorKind::Request)),
            (507, None, Some(HttpErrorKind::Unknown)),
            (403, Some("AccessDenied"), Some(HttpErrorKind::Unknown)),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(kind(status, code), expected, "{status} {code:?}");
        }
    }
}
