//! The certificates and the token of a client.

use std::path::PathBuf;

use crate::error::Error;

/// How a client proves its identity, and recognises the servers. Without any of it, a client connects without TLS, unless an endpoint is
/// `https://HOST:PORT`.
///
/// The files are read again when they change, as a Kubernetes token does every hour. If a new version cannot be read, the previous version
/// stays in use.
///
/// ```
/// use raftlog_client::{Client, Credentials, Endpoint, Options};
///
/// let nodes = Endpoint::parse_list("https://demo.shop.svc:5001")?;
/// let credentials = Credentials::default()
///     .with_authorities("/etc/raftlog/ca.crt")
///     .with_token_file("/var/run/secrets/raftlog/token");
/// let client = Client::with_credentials(nodes, Options::default(), credentials);
/// assert!(client.is_err(), "there are no such files");
/// # Ok::<(), String>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    pub(crate) has_tls: bool,
    pub(crate) authorities: Vec<PathBuf>,
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
    pub(crate) server_name: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
}

impl Credentials {
    /// Connects with TLS, also if no endpoint begins with `https://`. Trusts the CAs of the system unless others are
    /// given.
    #[must_use]
    pub fn with_tls(self) -> Self {
        Self {
            has_tls: true,
            ..self
        }
    }

    /// Connects with TLS, and trusts only servers of the CAs in this PEM file, and in those of other such calls.
    #[must_use]
    pub fn with_authorities(mut self, file: impl Into<PathBuf>) -> Self {
        self.authorities.push(file.into());
        self.with_tls()
    }

    /// Shows servers the certificate in a PEM file, whose private key is in another.
    #[must_use]
    pub fn with_certificate(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            certificate: Some((certificate.into(), key.into())),
            ..self
        }
    }

    /// Expects this name in the certificates of servers, whatever their addresses are.
    #[must_use]
    pub fn with_server_name(self, name: impl Into<String>) -> Self {
        Self {
            server_name: Some(name.into()),
            ..self
        }
    }

    /// Sends the token in this file with every call, for example that of a Kubernetes `ServiceAccount`.
    #[must_use]
    pub fn with_token_file(self, file: impl Into<PathBuf>) -> Self {
        Self {
            token_file: Some(file.into()),
            ..self
        }
    }

    /// Fails if anything would have no effect without TLS. A token must never be readable on the network.
    pub(crate) fn check_without_tls(&self) -> Result<(), Error> {
        let (given, flag) = if self.token_file.is_some() {
            ("a token is", "--token-file")
        } else if self.certificate.is_some() {
            ("a certificate is", "--cert")
        } else if self.server_name.is_some() {
            ("the name of a server is", "--server-name")
        } else {
            return Ok(());
        };
        Err(Error::Invalid(format!(
            "{given} used only with TLS ({flag}): give the CA of the servers (--cacert), or endpoints that begin with https://"
        )))
    }
}
