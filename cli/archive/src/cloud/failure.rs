//! The reason why a request failed, as it passes through `object_store` and `aws-config`.

use std::error::Error;

use raftlog_text::{causes, one_line, root_cause};
use rustls::CertificateError;

use super::rejection::{CloudErrorResponse, TEXT_LENGTH_MAX};

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloudRequestError {
    /// The store has rejected it. The next step depends on the provider and on the request.
    #[error("it answers {0}")]
    Rejected(CloudErrorResponse),
    /// Any other reason, also a rejection of credentials, with the next step.
    #[error("{0}")]
    Explained(String),
}

impl CloudRequestError {
    pub(super) fn new(why: impl Into<String>) -> Self {
        Self::Explained(why.into())
    }

    /// The explanation of a connection that failed. `ca_variable` is where users give the CA of the server.
    pub(super) fn of_connection(error: &(dyn Error + 'static), ca_variable: &str) -> Self {
        let root = causes(error).last().unwrap_or(error);
        let why = root.to_string();
        Self::new(match root.downcast_ref::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => format!(
                "its certificate is signed by a CA that is not trusted here: set {ca_variable} to a file with its CA"
            ),
            Some(rustls::Error::InvalidCertificate(_)) => {
                format!("its certificate is not accepted: {why}; check the endpoint")
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                "it answers without TLS: use an endpoint with http://".to_owned()
            }
            _ => format!("{why}; check the endpoint and the network"),
        })
    }

    /// Explains an error, which may have a failure among its causes.
    pub(super) fn explanation(error: &(dyn Error + 'static)) -> String {
        match causes(error).find_map(|cause| cause.downcast_ref::<Self>()) {
            Some(failure) => failure.to_string(),
            None => one_line(&root_cause(error), TEXT_LENGTH_MAX),
        }
    }

    /// The response of the store, if that is the cause of an error.
    pub(super) fn rejection<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a CloudErrorResponse> {
        match causes(error).find_map(|cause| cause.downcast_ref::<Self>())? {
            Self::Rejected(rejection) => Some(rejection),
            Self::Explained(_) => None,
        }
    }
}

impl From<CloudRequestError> for object_store::Error {
    fn from(failure: CloudRequestError) -> Self {
        Self::Generic {
            store: "archive",
            source: Box::new(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn explanation_is_found_below_other_errors() {
        let inner = io::Error::other(CloudRequestError::new("why"));
        let error = object_store::Error::Generic {
            store: "S3",
            source: Box::new(inner),
        };
        assert_eq!(CloudRequestError::explanation(&error), "why");
        assert_eq!(CloudRequestError::explanation(&io::Error::other("a\nb")), "a b");
    }
}
