//! TLS, certificates and tokens of a command.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
};

use clap::builder::{BoolishValueParser, TypedValueParser as _};
use clap::{Args, ValueEnum as _};
use raftlog_client::Credentials;
use raftlog_tls::{CertificateNames, TlsMode, directory};
use serde::{Deserialize, Serialize};

use crate::terminal::failure::CliError;

/// The name that the certificates of all members have in common on Kubernetes.
const LOCAL: &str = "localhost";

/// Flags for TLS, certificates and tokens. Saved clusters have the same fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CredentialFlags {
    /// Connect with TLS, and trust servers of the CAs in this PEM file [default: without --cert, --token-file and http://, ca.crt and
    /// token in `/var/run/secrets/raftlog.io` or `RAFTLOG_SECRETS_DIR`; otherwise TLS only with https:// endpoints, for which the CAs of
    /// the system are trusted]
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_CACERT",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    cacert: Option<PathBuf>,
    /// PEM file with your certificate, if the cluster knows its clients by certificates
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_CERT",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    cert: Option<PathBuf>,
    /// PEM file with the private key of --cert
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_KEY",
        hide_env_values = true,
        value_name = "FILE",
        help_heading = "TLS"
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<PathBuf>,
    /// File with a token, such as that of a Kubernetes ServiceAccount, to send with every call
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE",
        help_heading = "TLS"
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    token_file: Option<PathBuf>,
    /// Name to expect in the certificates of servers [default: the host of each address]
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_SERVER_NAME",
        value_name = "NAME",
        help_heading = "TLS"
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    server_name: Option<String>,
}

impl CredentialFlags {
    /// The flags --cacert, --cert and --key.
    pub(crate) fn of_files(cacert: PathBuf, cert: PathBuf, key: PathBuf) -> Self {
        Self {
            cacert: Some(cacert),
            cert: Some(cert),
            key: Some(key),
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Keeps the flags whose name is chosen.
    pub(crate) fn only(self, is_chosen: impl Fn(&str) -> bool) -> Self {
        Self {
            cacert: self.cacert.filter(|_| is_chosen("cacert")),
            cert: self.cert.filter(|_| is_chosen("cert")),
            key: self.key.filter(|_| is_chosen("key")),
            token_file: self.token_file.filter(|_| is_chosen("token_file")),
            server_name: self.server_name.filter(|_| is_chosen("server_name")),
        }
    }

    /// Takes missing settings from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            cacert: self.cacert.or(other.cacert),
            cert: self.cert.or(other.cert),
            key: self.key.or(other.key),
            token_file: self.token_file.or(other.token_file),
            server_name: self.server_name.or(other.server_name),
        }
    }

    /// The same files, whatever the working directory of a later command is.
    pub(crate) fn absolute(self) -> Result<Self, CliError> {
        let absolute = |file: Option<PathBuf>| {
            file.map(std::path::absolute).transpose().map_err(|error| {
                CliError::failed(format!(
                    "cannot find the working directory: {error}; give absolute paths"
                ))
            })
        };
        Ok(Self {
            cacert: absolute(self.cacert)?,
            cert: absolute(self.cert)?,
            key: absolute(self.key)?,
            token_file: absolute(self.token_file)?,
            server_name: self.server_name,
        })
    }

    /// The credentials of a command. Without flags, those of the node in whose container it runs, if any. The client uses
    /// the volume of its pod only without either.
    pub(crate) fn credentials(self) -> Result<Credentials, CliError> {
        if self.is_empty() {
            return Ok(of_node(|name| env::var_os(name)).unwrap_or_default());
        }
        let mut credentials = Credentials::default();
        if let Some(file) = self.cacert {
            credentials = credentials.with_authorities(file);
        }
        credentials = match (self.cert, self.key) {
            (Some(certificate), Some(key)) => credentials.with_certificate(certificate, key),
            (None, None) => credentials,
            (Some(_), None) => return Err(incomplete("--cert", "--key")),
            (None, Some(_)) => return Err(incomplete("--key", "--cert")),
        };
        if let Some(file) = self.token_file {
            credentials = credentials.with_token_file(file);
        }
        if let Some(name) = self.server_name {
            credentials = credentials.with_server_name(name);
        }
        Ok(credentials)
    }
}

fn incomplete(given: &str, missing: &str) -> CliError {
    CliError::usage(format!(
        "{given} is given without {missing}: give both, a certificate and its key"
    ))
}

/// The certificate of a node, from the variables of `raft-node`. With it, raftctl connects like the node itself.
fn of_node(variable: impl Fn(&str) -> Option<OsString>) -> Option<Credentials> {
    let file = |name, in_directory: &str| {
        let given = variable(name).map(PathBuf::from);
        let file = given.or_else(|| Some(Path::new(&variable("RAFT_TLS_DIR")?).join(in_directory)));
        file.filter(|file| file.is_file())
    };
    let authorities = file("RAFT_TLS_CA", directory::PEER_CA)?;
    let certificate = file("RAFT_TLS_CERT", directory::MEMBER_CERT)?;
    let key = file("RAFT_TLS_KEY", directory::MEMBER_KEY)?;
    let mode = |name| TlsMode::from_str(variable(name)?.to_str()?, true).ok();
    let given = NodeTlsModes {
        peers: mode("RAFT_TLS_PEERS"),
        clients: mode("RAFT_TLS_CLIENTS"),
        anonymous: None,
    };
    let in_file = file("RAFT_ACCESS", directory::ACCESS).map(|access| NodeTlsModes::in_file(&access));
    let mut modes = in_file.unwrap_or_default().or(given);
    let is_true = |value: OsString| {
        BoolishValueParser::new()
            .parse_ref(&clap::Command::default(), None, &value)
            .unwrap_or(false)
    };
    if variable("RAFT_TLS_DIR").is_some() || !variable("RAFT_INSECURE").is_some_and(is_true) {
        modes = modes.or(NodeTlsModes::REQUIRED);
    }
    if !modes.need_tls() {
        return None;
    }
    // The peer CA signs only members, so any name proves that the server is a member. The addresses of Services are in none of these
    // certificates.
    let is_local = has_local_name(&certificate);
    let mut credentials = Credentials::default()
        .with_authorities(authorities)
        .with_certificate(certificate, key);
    // Replicators have only the certificate for clients.
    for authority in serving_authorities(&variable("RAFT_SERVING_CERT").unwrap_or_default()) {
        credentials = credentials.with_authorities(authority);
    }
    Some(if is_local {
        credentials.with_server_name(LOCAL)
    } else {
        credentials
    })
}

/// The CAs of certificates for clients, where cert-manager and the operator put them: `ca.crt` next to the certificate.
fn serving_authorities(certificates: &OsStr) -> Vec<PathBuf> {
    let certificates = certificates.to_string_lossy();
    let beside = |certificate: &str| Path::new(certificate).with_file_name("ca.crt");
    let files = certificates
        .split(',')
        .filter(|path| !path.is_empty())
        .map(beside);
    files.filter(|file| file.is_file()).collect()
}

fn has_local_name(certificate: &Path) -> bool {
    let chain = raftlog_tls::ca_certificates(certificate).unwrap_or_default();
    let names = chain.first().and_then(|first| CertificateNames::of(first).ok());
    names.is_some_and(|names| names.dns.iter().any(|name| name == LOCAL))
}

/// The TLS modes of a node, as far as they are known.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct NodeTlsModes {
    peers: Option<TlsMode>,
    clients: Option<TlsMode>,
    /// The permissions of a client without an identity.
    anonymous: Option<Vec<String>>,
}

impl NodeTlsModes {
    /// What certificates imply without `--insecure`.
    const REQUIRED: Self = Self {
        peers: Some(TlsMode::Require),
        clients: Some(TlsMode::Require),
        anonymous: None,
    };

    /// The modes in an access file, which replace those of the flags.
    fn in_file(file: &Path) -> Self {
        let contents = std::fs::read(file).unwrap_or_default();
        serde_saphyr::from_str(&String::from_utf8_lossy(&raftlog_tls::text_encoding::decode(
            &contents,
        )))
        .unwrap_or_default()
    }

    fn or(self, other: Self) -> Self {
        Self {
            peers: self.peers.or(other.peers),
            clients: self.clients.or(other.clients),
            anonymous: self.anonymous.or(other.anonymous),
        }
    }

    /// Whether all members accept TLS, as far as this node knows, or a command needs an identity. Before, some members may understand only
    /// plaintext, which all accept until then.
    fn need_tls(&self) -> bool {
        let is_closed = self
            .anonymous
            .as_ref()
            .is_some_and(|may| !may.iter().any(|permission| permission == "admin"));
        match (self.peers, self.clients) {
            (None, None) | (_, Some(TlsMode::Require)) => true,
            (peers, clients) => {
                peers.is_some_and(TlsMode::dials_tls)
                    || (is_closed && clients.is_some_and(|mode| mode != TlsMode::Off))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs, time::SystemTime};

    use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};

    use super::*;

    #[test]
    fn commands_in_the_container_of_a_node_connect_as_the_node_does() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let authority = CertificateAuthority::create("peers", SystemTime::now()).unwrap();
        let names = [LOCAL.to_owned()];
        let pair = authority.issue("node", &names, CertificatePurpose::Member, SystemTime::now());
        let certificate = pair.unwrap().certificate;
        let mut variables = BTreeMap::from([
            ("RAFT_TLS_CA", path("ca")),
            ("RAFT_TLS_CERT", path("cert")),
            ("RAFT_TLS_KEY", path("key")),
        ]);
        let found = |variables: &BTreeMap<&str, PathBuf>| {
            of_node(|name| variables.get(name).map(|value| value.clone().into()))
        };
        assert_eq!(found(&variables), None, "the files do not exist");
        for name in ["ca", "cert", "key"] {
            fs::write(path(name), &certificate).unwrap();
        }
        let expected = Credentials::default()
            .with_authorities(path("ca"))
            .with_certificate(path("cert"), path("key"))
            .with_server_name(LOCAL);
        assert_eq!(found(&variables).as_ref(), Some(&expected));
        variables.insert("RAFT_SERVING_CERT", path("tls.crt"));
        assert_eq!(found(&variables).as_ref(), Some(&expected), "without a CA");
        fs::write(path("ca.crt"), &certificate).unwrap();
        let expected = expected.with_authorities(path("ca.crt"));
        assert_eq!(found(&variables).as_ref(), Some(&expected));
        variables.insert("RAFT_ACCESS", path("access"));
        for (modes, is_used) in [
            ("{peers: off, clients: off}", false),
            ("{peers: off, clients: allow, anonymous: [admin]}", false),
            ("{peers: off, clients: allow, anonymous: []}", true),
            ("{peers: off, clients: off, anonymous: [read]}", false),
            ("{peers: allow, clients: allow}", false),
            ("{peers: prefer, clients: off}", true),
            ("peers: allow\nclients: require\n", true),
            ("{\"peers\":\"require\",\"clients\":\"allow\",\"rules\":[]}", true),
            ("anonymous: []", true),
        ] {
            fs::write(path("access"), modes).unwrap();
            assert_eq!(found(&variables).is_some(), is_used, "{modes}");
        }
        variables.insert("RAFT_TLS_PEERS", "off".into());
        assert!(found(&variables).is_some(), "clients need TLS");
        variables.insert("RAFT_INSECURE", "true".into());
        assert_eq!(found(&variables), None);
    }

    #[test]
    fn the_files_of_a_node_may_be_in_its_directory() {
        let folder = tempfile::tempdir().unwrap();
        let [ca, certificate, key] = [directory::PEER_CA, directory::MEMBER_CERT, directory::MEMBER_KEY]
            .map(|name| folder.path().join(name));
        for file in [&ca, &certificate, &key] {
            fs::write(file, "").unwrap();
        }
        let expected = Credentials::default()
            .with_authorities(ca)
            .with_certificate(certificate, key);
        assert_eq!(
            of_node(|name| (name == "RAFT_TLS_DIR").then(|| folder.path().into())),
            Some(expected)
        );
    }

    #[test]
    fn certificate_and_key_belong_together() {
        let flags = CredentialFlags {
            key: Some("a.key".into()),
            ..CredentialFlags::default()
        };
        let Err(CliError::Exit { message, .. }) = flags.clone().credentials() else {
            panic!("accepted");
        };
        assert!(message.contains("--cert"), "{message}");
        let saved = CredentialFlags {
            cert: Some("a.crt".into()),
            key: Some("b.key".into()),
            ..CredentialFlags::default()
        };
        let both = Credentials::default().with_certificate("a.crt", "a.key");
        assert_eq!(flags.or(saved).credentials().ok(), Some(both));
    }
}
