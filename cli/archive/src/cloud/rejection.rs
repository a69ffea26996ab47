//! The error response of a store or of a credential service.

use std::fmt;

use http::{HeaderMap, StatusCode};
use raftlog_text::one_line;
use serde_json::Value;

/// Maximum length of a text from a server in a message. AWS needs about 400 characters to say who may not use which key.
pub(super) const TEXT_LENGTH_MAX: usize = 500;

/// A server's error response. Each text is a single line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CloudErrorResponse {
    pub(super) status: StatusCode,
    /// The name of the error; empty if it has none.
    pub(super) code: String,
    /// The text for people; empty if there is none.
    pub(super) message: String,
    /// The region of an S3 bucket.
    pub(super) region: Option<String>,
}

impl CloudErrorResponse {
    /// Reads the XML of stores and of STS, and the JSON of OAuth and of SSO. `body` must not contain secrets.
    pub(super) fn new(status: StatusCode, headers: &HeaderMap, body: &str) -> Self {
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let field = |name: &str| Some(json.pointer(name)?.as_str()?.to_owned());
        let header = |name: &str| Some(headers.get(name)?.to_str().ok()?.to_owned());
        let line = |text: String| one_line(&text, TEXT_LENGTH_MAX);
        let code = element(body, "Code")
            .or_else(|| header("x-ms-error-code"))
            .or_else(|| field("/error"));
        let message = element(body, "Details")
            .or_else(|| element(body, "Message"))
            .or_else(|| {
                ["/error_description", "/error/message", "/message"]
                    .into_iter()
                    .find_map(field)
            });
        Self {
            status,
            code: code.map_or_default(line),
            message: message.map_or_default(line),
            region: header("x-amz-bucket-region")
                .or_else(|| element(body, "Region"))
                .map(line),
        }
    }

    /// Whether the same request may succeed in a moment.
    pub(super) fn is_transient(&self) -> bool {
        match self.status {
            StatusCode::BAD_REQUEST => matches!(
                self.code.as_str(),
                "RequestTimeout"
                    | "Throttling"
                    | "ThrottlingException"
                    | "KMS.ThrottlingException"
                    | "IDPCommunicationError"
            ),
            StatusCode::CONFLICT => !self.is_of_cold_object(),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => true,
            status => status.is_server_error() && status != StatusCode::INSUFFICIENT_STORAGE,
        }
    }

    /// Whether the object is in S3 Glacier, or in the archive tier of Azure.
    pub(super) fn is_of_cold_object(&self) -> bool {
        matches!(
            self.code.as_str(),
            "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated"
        )
    }

    /// Whether the key that encrypts the object is disabled or deleted.
    pub(super) fn is_of_retired_key(&self) -> bool {
        matches!(
            self.code.as_str(),
            "KMS.DisabledException" | "KMS.KMSInvalidStateException" | "KMS.NotFoundException"
        )
    }
}

impl fmt::Display for CloudErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.status)?;
        if !self.code.is_empty() {
            write!(f, " ({})", self.code)?;
        }
        if !self.message.is_empty() {
            write!(f, ": {}", self.message.trim_end_matches('.'))?;
        }
        Ok(())
    }
}

/// The text in an element of an XML document without attributes.
fn element(document: &str, name: &str) -> Option<String> {
    const ENTITIES: [(&str, &str); 7] = [
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once('<')?;
    Some(
        ENTITIES
            .iter()
            .fold(text.to_owned(), |text, (entity, character)| {
                text.replace(entity, character)
            }),
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::cloud) fn rejection(status: u16, body: &str) -> CloudErrorResponse {
        CloudErrorResponse::new(StatusCode::from_u16(status).unwrap(), &HeaderMap::new(), body)
    }

    #[test]
    fn answers_are_shown_in_one_line() {
        for (body, expected) in [
            (
                "<Error><Code>X</Code><Message>a\n&quot;b&quot;\u{1b}[1m.</Message></Error>",
                " (X): a \"b\" [1m",
            ),
            (
                "<Code>X</Code><Message>Denied.</Message><Details>why</Details>",
                " (X): why",
            ),
            (
                r#"{"error": "invalid_client", "error_description": "why"}"#,
                " (invalid_client): why",
            ),
            (r#"{"error": {"message": "why"}}"#, ": why"),
            ("<Error><Code>", ""),
        ] {
            assert_eq!(
                rejection(403, body).to_string(),
                format!("403 Forbidden{expected}")
            );
        }
        assert!(
            rejection(500, &format!("<Code>{}</Code>", "x".repeat(9999)))
                .to_string()
                .len()
                < 600
        );
    }

    #[test]
    fn only_answers_that_may_change_are_requested_again() {
        for (status, code, is_transient) in [
            (400, "RequestTimeout", true),
            (400, "Throttling", true),
            (400, "InvalidRequest", false),
            (403, "AccessDenied", false),
            (404, "NoSuchBucket", false),
            (409, "ConditionalRequestConflict", true),
            (409, "BlobArchived", false),
            (503, "SlowDown", true),
            (507, "", false),
        ] {
            let found = rejection(status, &format!("<Code>{code}</Code>"));
            assert_eq!(found.is_transient(), is_transient, "{found}");
        }
    }
}
