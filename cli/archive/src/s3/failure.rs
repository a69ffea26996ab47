//! Explains in a few words why a request to S3 failed, and what to do next.

use std::{error::Error, fmt};

use http::{HeaderMap, StatusCode};
use raftlog_text::causes;
use rustls::CertificateError;

/// Maximum length of a text from a server in a message.
pub(crate) const TEXT_LENGTH_MAX: usize = 200;

/// The reason why a request failed, with the next step.
#[derive(Debug)]
pub(crate) struct Failure {
    why: String,
    /// The status of the answer, if there was any.
    status: Option<StatusCode>,
}

impl Failure {
    pub(crate) fn new(why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            status: None,
        }
    }

    /// The explanation of an answer other than the expected.
    pub(crate) fn of_answer(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let region = headers
            .get("x-amz-bucket-region")
            .and_then(|region| region.to_str().ok())
            .or_else(|| element(&body, "Region"));
        let code = element(&body, "Code").unwrap_or_default();
        Self {
            why: explain(status, code, region, element(&body, "Message")),
            status: Some(status),
        }
    }

    /// The explanation of a connection that failed.
    pub(crate) fn of_connection(error: &(dyn Error + 'static)) -> Self {
        let root = causes(error).last().unwrap_or(error);
        let why = root.to_string();
        Self::new(match root.downcast_ref::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                "its certificate is signed by a CA that is not trusted here: set AWS_CA_BUNDLE to a file with its CA"
                    .to_owned()
            }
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
    pub(crate) fn explanation(error: &(dyn Error + 'static)) -> String {
        match causes(error).find_map(|cause| cause.downcast_ref::<Self>()) {
            Some(failure) => failure.why.clone(),
            None => causes(error)
                .last()
                .map_or_else(String::new, |root| line(&root.to_string())),
        }
    }

    /// Whether the cause of an error is an answer with this status.
    pub(crate) fn is_answer(error: &(dyn Error + 'static), status: StatusCode) -> bool {
        let failure = causes(error).find_map(|cause| cause.downcast_ref::<Self>());
        failure.is_some_and(|failure| failure.status == Some(status))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl Error for Failure {}

impl From<Failure> for object_store::Error {
    fn from(failure: Failure) -> Self {
        Self::Generic {
            store: "S3",
            source: Box::new(failure),
        }
    }
}

/// The code in the answer to a request that failed.
pub(crate) fn code(body: &[u8]) -> Option<&str> {
    element(std::str::from_utf8(body).ok()?, "Code")
}

/// The text in an element of an XML document without attributes.
fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    rest.split_once('<').map(|(text, _)| text.trim())
}

/// A text from a server in one line.
fn line(text: &str) -> String {
    let text = text.chars().take(TEXT_LENGTH_MAX);
    text.map(|character| if character.is_control() { ' ' } else { character })
        .collect()
}

fn explain(status: StatusCode, code: &str, region: Option<&str>, message: Option<&str>) -> String {
    let wrong_region = matches!(
        code,
        "PermanentRedirect" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException"
    ) || status.is_redirection();
    if wrong_region {
        return match region {
            Some(region) => {
                let region = line(region);
                format!("the bucket is in the region {region}: set AWS_REGION={region}")
            }
            None => "the bucket is in another region: set AWS_REGION".to_owned(),
        };
    }
    let advice = match code {
        "NoSuchBucket" => "there is no such bucket: create it, or check the URL and the endpoint",
        "InvalidAccessKeyId" | "XAdminUserNotFound" => {
            "the access key is unknown: check AWS_ACCESS_KEY_ID and the endpoint"
        }
        "SignatureDoesNotMatch" => "the secret key is wrong: check AWS_SECRET_ACCESS_KEY",
        "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" | "InvalidToken" => {
            "the credentials have expired: renew them"
        }
        "RequestTimeTooSkewed" => "its clock differs from the clock of this host: correct the clock",
        "AccessDenied" | "AllAccessDisabled" => {
            "access is denied: the key needs s3:ListBucket, s3:GetObject and s3:PutObject, and for --keep s3:DeleteObject"
        }
        "QuotaExceeded" | "XMinioStorageFull" | "InsufficientStorage" => "it is full: make room",
        _ if status == StatusCode::INSUFFICIENT_STORAGE => "it is full: make room",
        _ => {
            let message = message.or(Some(code)).filter(|text| !text.is_empty());
            let message = message.map_or_else(String::new, |text| format!(": {}", line(text)));
            return format!("it answers {status}{message}; check its log and the endpoint");
        }
    };
    advice.to_owned()
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn explained(status: u16, body: &str) -> String {
        let status = StatusCode::from_u16(status).unwrap();
        Failure::of_answer(status, &HeaderMap::new(), body.as_bytes()).to_string()
    }

    #[test]
    fn answers_are_explained_in_one_line() {
        for (status, body, expected) in [
            (404, "<Error><Code>NoSuchBucket</Code></Error>", "create it"),
            (
                403,
                "<Error><Code>SignatureDoesNotMatch</Code></Error>",
                "AWS_SECRET_ACCESS_KEY",
            ),
            (
                400,
                "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-1</Region></Error>",
                "AWS_REGION=eu-1",
            ),
            (301, "", "AWS_REGION"),
            (
                500,
                "<Error><Code>X</Code><Message>a\nb\u{1b}[1m</Message></Error>",
                "500 Internal Server Error: a b [1m;",
            ),
            (500, "<Error><Code>", "500 Internal Server Error;"),
            (502, "", "502"),
        ] {
            let found = explained(status, body);
            assert!(found.contains(expected), "{body}: {found}");
        }
        assert!(explained(500, &format!("<Code>{}</Code>", "x".repeat(9999))).len() < 300);
    }

    #[test]
    fn explanation_is_found_below_other_errors() {
        let inner = io::Error::other(Failure::new("why"));
        let error = object_store::Error::Generic {
            store: "S3",
            source: Box::new(inner),
        };
        assert_eq!(Failure::explanation(&error), "why");
        assert_eq!(Failure::explanation(&io::Error::other("a\nb")), "a b");
    }
}
