//! The certificates and the token of a client.

use std::path::PathBuf;

use crate::{endpoint::Endpoint, error::Error};

/// How a client proves its identity, and recognises the servers.
///
/// Without a CA, a certificate, a token or an endpoint that begins with `http://`, a client uses the volume `/var/run/secrets/raftlog.io` if
/// its pod has it: it connects with TLS, trusts only `ca.crt`, and sends `token`. The variable `RAFTLOG_SECRETS_DIR` names another directory,
/// or none if it is empty. Without the volume and without any of these settings, a client uses TLS only if an endpoint is `https://HOST:PORT`.
///
/// The files are read again when they change, as a Kubernetes token does every hour. If a new version cannot be read, the previous version
/// stays in use.
///
/// ```
/// use raftlog_client::{Client, Credentials, Endpoint, Options};
///
/// let nodes = Endpoint::parse_list("node1:5001")?;
/// let credentials = Credentials::default()
///     .with_authorities("peer-ca.crt")
///     .with_certificate("app.crt", "app.key");
/// let client = Client::with_credentials(nodes, Options::default(), credentials);
/// assert!(client.is_err(), "there are no such files");
/// # Ok::<(), String>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    pub(crate) has_tls: bool,
    ignores_volume: bool,
    pub(crate) authorities: Vec<PathBuf>,
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
    pub(crate) server_name: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
}

impl Credentials {
    /// Connects with TLS, also if no endpoint begins with `https://`. Trusts the CAs of the system, unless others are given or
    /// the volume is used.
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

    /// Does not use the volume, as if an endpoint began with `http://`.
    #[must_use]
    pub fn without_volume(self) -> Self {
        Self {
            ignores_volume: true,
            ..self
        }
    }

    /// Adds what `https://` and `http://` in these endpoints ask for. A client does so for its own endpoints. Call this for a second client
    /// of addresses that nodes report, which have no scheme.
    #[must_use]
    pub fn with_schemes_of(self, endpoints: &[Endpoint]) -> Self {
        Self {
            has_tls: self.has_tls || endpoints.iter().any(Endpoint::is_tls),
            ignores_volume: self.ignores_volume || endpoints.iter().any(Endpoint::is_http),
            ..self
        }
    }

    /// The volume is used whole or not at all, so that its token reaches only servers of its CA.
    pub(crate) fn may_use_volume(&self) -> bool {
        !self.ignores_volume
            && self.authorities.is_empty()
            && self.certificate.is_none()
            && self.token_file.is_none()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volume_is_for_programs_that_give_no_ca_credential_or_http() {
        let none = Credentials::default;
        for (addresses, credentials, expected) in [
            ("a:1", none(), true),
            ("https://a:1", none(), true),
            ("a:1", none().with_tls().with_server_name("b"), true),
            ("a:1,http://b:1", none(), false),
            ("a:1", none().without_volume(), false),
            ("a:1", none().with_authorities("ca"), false),
            ("https://a:1", none().with_token_file("token"), false),
            ("https://a:1", none().with_certificate("crt", "key"), false),
        ] {
            let credentials = credentials.with_schemes_of(&Endpoint::parse_list(addresses).unwrap());
            assert_eq!(
                credentials.may_use_volume(),
                expected,
                "{addresses} {credentials:?}"
            );
        }
    }
}
