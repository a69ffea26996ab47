//! Calls to the Kubernetes API server. Each has a timeout, and is counted in a metric.

use std::error::Error as _;
use std::future::Future;
use std::time::Duration;

use anyhow::anyhow;
use http::{Method, Request};
use kube::client::{Body, ClientBuilder, RustlsTlsError};
use kube::config::KubeconfigError;
use kube::{Client, Config};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use raftlog_tls::secrets::pem_problem;
use thiserror::Error;
use tower::util::MapRequestLayer;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Label `verb` of a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ApiVerbLabel {
    verb: &'static str,
}

/// Number of calls by verb.
pub type ApiCallCounters = Family<ApiVerbLabel, Counter>;

/// A failed call.
#[derive(Debug, Error)]
pub enum KubeApiError {
    /// The API server rejected the call or could not be reached.
    #[error("{}", message(.0))]
    Kube(#[from] kube::Error),
    /// The API server did not respond in time.
    #[error("the API server did not answer within {} s", CALL_TIMEOUT.as_secs())]
    TimedOut,
}

impl KubeApiError {
    /// The HTTP status code of the response, if any.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Kube(kube::Error::Api(status)) => Some(status.code),
            _ => None,
        }
    }

    /// Whether server-side apply may have rejected a field that the CRD lacks. Other failures have the same codes.
    pub fn may_be_undeclared_field(&self) -> bool {
        matches!(self.code(), Some(400 | 500))
    }

    /// Whether the object has changed since it was observed.
    pub fn is_stale(&self) -> bool {
        matches!(self.code(), Some(404 | 409)) || self.is_uid_mismatch()
    }

    /// Whether the API server has rejected an object because a required field below this path is missing.
    pub fn lacks_field_below(&self, path: &str) -> bool {
        let Self::Kube(kube::Error::Api(status)) = self else {
            return false;
        };
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        causes.any(|cause| cause.reason == "FieldValueRequired" && cause.field.starts_with(path))
    }

    /// Whether another object has replaced the object with the UID in the request. For a patch, the API server reports this as an invalid
    /// change of an immutable field.
    fn is_uid_mismatch(&self) -> bool {
        let Self::Kube(kube::Error::Api(status)) = self else {
            return false;
        };
        let details = status.details.iter();
        let mut causes = details.flat_map(|details| &details.causes);
        status.code == 422 && causes.any(|cause| cause.field == "metadata.uid")
    }
}

/// The message of the response, without its other fields.
fn message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => other.to_string(),
    }
}

/// A client for the Kubernetes cluster that this pod runs in, or that KUBECONFIG points to.
pub async fn client(calls: &ApiCallCounters) -> anyhow::Result<Client> {
    let mut config = Config::infer().await.map_err(|error| {
        let error = match error.source().and_then(|source| source.downcast_ref()) {
            // The parsers quote the file, with its tokens and keys.
            Some(KubeconfigError::Parse(_)) => "the kubeconfig is not valid YAML, or has fields of the wrong type".to_owned(),
            Some(KubeconfigError::ParseCertificates(_)) => "a certificate in the kubeconfig is not valid PEM".to_owned(),
            _ => error.to_string(),
        };
        anyhow!("no Kubernetes cluster is configured: {error}; run the operator in a pod with a service account, or set KUBECONFIG")
    })?;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    // After a failure, the operator decides again on a newer view.
    config.default_retry = false;
    let calls = calls.clone();
    let count = MapRequestLayer::new(move |request: Request<Body>| {
        let label = ApiVerbLabel {
            verb: verb(request.method(), request.uri().query()),
        };
        calls.get_or_create(&label).inc();
        request
    });
    let builder = ClientBuilder::try_from(config).map_err(|error| {
        let error = match error {
            kube::Error::RustlsTls(RustlsTlsError::InvalidIdentityPem(error)) => {
                format!(
                    "the client's key or certificate is invalid: {}",
                    pem_problem(&error)
                )
            }
            other => other.to_string(),
        };
        anyhow!("cannot create a client for the API server: {error}; check KUBECONFIG")
    })?;
    Ok(builder.with_layer(&count).build())
}

/// Whether a request with that query is a watch.
pub(crate) fn is_watch(query: Option<&str>) -> bool {
    query.is_some_and(|query| {
        query
            .split('&')
            .any(|part| matches!(part, "watch=true" | "watch=1"))
    })
}

fn verb(method: &Method, query: Option<&str>) -> &'static str {
    match *method {
        Method::GET if is_watch(query) => "watch",
        Method::GET => "get",
        Method::POST => "post",
        Method::PUT => "put",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "other",
    }
}

/// Waits for the response until the timeout.
pub async fn call<T>(response: impl Future<Output = kube::Result<T>>) -> Result<T, KubeApiError> {
    match tokio::time::timeout(CALL_TIMEOUT, response).await {
        Ok(response) => Ok(response?),
        Err(_) => Err(KubeApiError::TimedOut),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_object_is_stale_and_an_invalid_object_is_not() {
        for (code, field, expected) in [
            (404, "", true),
            (409, "", true),
            (422, "metadata.uid", true),
            (422, "spec.ports", false),
            (403, "metadata.uid", false),
        ] {
            let status = serde_json::json!({
                "status": "Failure", "code": code, "reason": "Invalid", "message": "no",
                "details": {"causes": [{"reason": "FieldValueInvalid", "message": "field is immutable", "field": field}]},
            });
            let status: kube::core::Status = serde_json::from_value(status).unwrap();
            let error = KubeApiError::from(kube::Error::Api(Box::new(status)));
            assert_eq!(error.is_stale(), expected, "{code} {field}");
        }
    }

    #[test]
    fn watches_and_lists_are_counted_separately() {
        for (method, query, expected) in [
            (Method::GET, None, "get"),
            (Method::GET, Some("watch=true&a=b"), "watch"),
            (Method::GET, Some("fieldSelector=watch%3Dtrue"), "get"),
            (Method::PATCH, Some("force=true"), "patch"),
        ] {
            assert_eq!(verb(&method, query), expected, "{query:?}");
        }
    }
}
