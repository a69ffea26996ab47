//! The flags that describe the requests to a URL.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::headers;
use super::url::{self, SecretUrl};

/// Operations are opaque bytes.
const CONTENT_TYPE: &str = "application/octet-stream";

/// The requests to a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct HttpDeliveryFlags {
    /// URL that operations are posted to, with --executor http or by deliver: http:// or https://
    #[arg(long, env = "REPLICATOR_HTTP_URL", value_name = "URL", hide_env_values = true)]
    pub http_url: Option<SecretUrl>,
    /// Proxy for all requests to --http-url: http:// or https://, optionally with USER:PASSWORD@. The variables HTTP_PROXY and
    /// HTTPS_PROXY are ignored [default: none]
    #[arg(long, env = "REPLICATOR_HTTP_PROXY", value_name = "URL", hide_env_values = true, value_parser = url::proxy)]
    #[allow(clippy::doc_markdown)]
    pub(super) http_proxy: Option<SecretUrl>,
    /// Format of the header Idempotency-Key in requests to --http-url [default: plain]
    #[arg(long, env = "REPLICATOR_HTTP_IDEMPOTENCY_KEY", value_name = "FORMAT")]
    pub(super) http_idempotency_key: Option<IdempotencyKeyFormat>,
    /// Content-Type of operations without one, in requests to --http-url [default: application/octet-stream]
    #[arg(long, env = "REPLICATOR_HTTP_CONTENT_TYPE", value_name = "TYPE", value_parser = headers::content_type)]
    pub(super) http_content_type: Option<String>,
    /// File with headers for each request to --http-url: a line NAME: VALUE for each. Read again when it
    /// changes
    #[arg(
        long,
        env = "REPLICATOR_HTTP_HEADERS",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(super) http_headers: Option<PathBuf>,
    /// File with a token for each request to --http-url, sent as Authorization: Bearer. Read again when it
    /// changes
    #[arg(
        long,
        env = "REPLICATOR_HTTP_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(super) http_token_file: Option<PathBuf>,
    /// File with the CA certificates to trust, in PEM format, if --http-url begins with https://.
    /// Read again when it changes [default: those that the system trusts]
    #[arg(long, env = "REPLICATOR_HTTP_CA", value_name = "FILE")]
    pub(super) http_ca: Option<PathBuf>,
    /// File with secrets of the form whsec_BASE64: each signs every request to --http-url, as Standard Webhooks specifies. Read
    /// again when it changes
    #[arg(
        long,
        env = "REPLICATOR_HTTP_SIGNING_SECRET_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    #[allow(clippy::doc_markdown)]
    pub(super) http_signing_secret_file: Option<PathBuf>,
}

/// The format of the header `Idempotency-Key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum IdempotencyKeyFormat {
    /// The key as it is
    #[default]
    Plain,
    /// The key in double quotes, as the IETF draft for the header requires it
    Quoted,
}

impl HttpDeliveryFlags {
    /// The first of these flags that is given.
    pub fn first_given(&self) -> Option<&'static str> {
        let flags = [
            (self.http_url.is_some(), "--http-url"),
            (self.http_proxy.is_some(), "--http-proxy"),
            (self.http_idempotency_key.is_some(), "--http-idempotency-key"),
            (self.http_content_type.is_some(), "--http-content-type"),
            (self.http_headers.is_some(), "--http-headers"),
            (self.http_token_file.is_some(), "--http-token-file"),
            (self.http_ca.is_some(), "--http-ca"),
            (
                self.http_signing_secret_file.is_some(),
                "--http-signing-secret-file",
            ),
        ];
        flags
            .into_iter()
            .find_map(|(is_given, flag)| is_given.then_some(flag))
    }

    pub(super) fn key_format(&self) -> IdempotencyKeyFormat {
        self.http_idempotency_key.unwrap_or_default()
    }

    pub(super) fn content_type(&self) -> &str {
        self.http_content_type.as_deref().unwrap_or(CONTENT_TYPE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_as_documented() {
        let flags = HttpDeliveryFlags::default();
        assert_eq!(flags.key_format(), IdempotencyKeyFormat::Plain);
        assert_eq!(flags.content_type(), "application/octet-stream");
    }
}
