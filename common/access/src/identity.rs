//! The identity of a call.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use raftlog_net::budget::ClientFairnessKey;
use raftlog_tls::CertificateNames;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

/// Limit on the names of a certificate, in bytes: they travel with every forwarded request.
const NAMES_BYTES_MAX: usize = 4_096;
/// Bytes of the hash that stands for the owner of a session.
const OWNER_HASH_BYTES: usize = 16;

/// The identity of a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CallerIdentity {
    /// A client that has shown no identity.
    Anonymous,
    /// A client with a certificate of the client CA.
    Certificate {
        /// The common name of the subject.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        common_name: Option<String>,
        /// DNS names.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        dns_names: Vec<String>,
        /// URIs.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        uris: Vec<String>,
        /// The groups of the client. They grant permissions, and are no part of its name as submitter or owner.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        organizations: Vec<String>,
    },
    /// A Kubernetes ServiceAccount, as `NAMESPACE/NAME`.
    ServiceAccount(String),
    /// A member of the cluster, or its operator.
    Member,
}

impl CallerIdentity {
    /// Identifies this client as the owner of sessions: a hash of its names, in any order. It is empty for an anonymous client, and `None`
    /// for a member, which may use every session. Logs store it, so the formula must not change.
    pub fn as_owner(&self) -> Option<String> {
        let mut names: Vec<(u8, &String)> = match self {
            Self::Member => return None,
            Self::Anonymous => return Some(String::new()),
            Self::ServiceAccount(name) => vec![(b's', name)],
            Self::Certificate {
                common_name,
                dns_names,
                uris,
                ..
            } => {
                let names = common_name.iter().map(|name| (b'c', name));
                let names = names.chain(dns_names.iter().map(|name| (b'd', name)));
                names.chain(uris.iter().map(|name| (b'u', name))).collect()
            }
        };
        names.sort_unstable();
        let mut hash = Context::new(&SHA256);
        for (kind, name) in names {
            hash.update(&[kind]);
            hash.update(&(name.len() as u64).to_le_bytes());
            hash.update(name.as_bytes());
        }
        Some(STANDARD_NO_PAD.encode(&hash.finish().as_ref()[..OWNER_HASH_BYTES]))
    }

    /// The submitter that the operations of this client record; empty for an anonymous client. The prefixes keep a certificate from naming
    /// a ServiceAccount, a member or the state machine.
    pub fn as_submitter(&self) -> String {
        match self {
            Self::Anonymous => String::new(),
            Self::Member => "member".to_owned(),
            Self::ServiceAccount(name) => format!("serviceaccount:{name}"),
            Self::Certificate {
                common_name,
                dns_names,
                uris,
                ..
            } => {
                let names = common_name.iter().map(|name| ("cn:", name));
                let names = names.chain(uris.iter().map(|name| ("uri:", name)));
                let mut names = names.chain(dns_names.iter().map(|name| ("dns:", name)));
                let first = names.find(|(_, name)| !name.is_empty());
                first.map_or_else(String::new, |(kind, name)| [kind, name].concat())
            }
        }
    }

    /// The key by which memory budgets queue this client fairly. Anonymous clients differ only by their hosts.
    pub fn fairness_key(&self, from: Option<SocketAddr>) -> ClientFairnessKey {
        match self {
            Self::Anonymous => ClientFairnessKey::named(from.map(|from| from.ip())),
            named => ClientFairnessKey::named(named),
        }
    }

    /// The identity of a client with these names in its certificate.
    pub(crate) fn of_certificate(names: &Arc<CertificateNames>) -> Result<Self, AuthenticationError> {
        let CertificateNames {
            common_name,
            dns,
            uris,
            organizations,
        } = &**names;
        let all = common_name.iter().chain(dns).chain(uris).chain(organizations);
        let bytes: usize = all.map(String::len).sum();
        if bytes > NAMES_BYTES_MAX {
            return Err(AuthenticationError::LongNames(bytes));
        }
        Ok(Self::Certificate {
            common_name: common_name.clone(),
            dns_names: dns.clone(),
            uris: uris.clone(),
            organizations: organizations.clone(),
        })
    }
}

/// Why the authentication of a call failed. The text is for the caller.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthenticationError {
    #[error(
        "{method} is for members of the cluster, which have to use TLS here: start the caller with --tls-dir or its certificates, and --tls-peers require"
    )]
    MemberWithoutTls { method: String },
    #[error("{method} is for members of the cluster: {why}")]
    MemberRejected { method: String, why: String },
    #[error(
        "{method} is for members of the cluster, and this caller has shown no certificate of the peer CA"
    )]
    NoMember { method: String },
    #[error("the request gives the identity of another client, which only members of the cluster may do")]
    Impersonation,
    #[error("this port requires TLS")]
    ClientWithoutTls,
    #[error("{0}")]
    ClientRejected(String),
    #[error(
        "the names in the client's certificate have {0} bytes; the maximum is {NAMES_BYTES_MAX}: use a certificate with fewer"
    )]
    LongNames(usize),
}

/// Shows the identity in log lines and messages. Names from certificates are escaped, because they may contain any characters.
impl fmt::Display for CallerIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => formatter.write_str("an anonymous client"),
            Self::Certificate {
                common_name,
                dns_names,
                uris,
                ..
            } => {
                let mut names = common_name
                    .iter()
                    .chain(uris)
                    .chain(dns_names)
                    .filter(|name| !name.is_empty());
                write!(formatter, "client {:?}", names.next().map_or("", String::as_str))
            }
            Self::ServiceAccount(name) => write!(formatter, "ServiceAccount {name}"),
            Self::Member => formatter.write_str("a member of the cluster"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submitter_is_the_first_name_with_its_kind() {
        let certificate =
            |common_name: Option<&str>, uris: &[&str], dns_names: &[&str]| CallerIdentity::Certificate {
                common_name: common_name.map(str::to_owned),
                dns_names: dns_names.iter().map(|&name| name.to_owned()).collect(),
                uris: uris.iter().map(|&name| name.to_owned()).collect(),
                organizations: vec!["group".to_owned()],
            };
        for (identity, expected) in [
            (CallerIdentity::Anonymous, ""),
            (CallerIdentity::Member, "member"),
            (
                CallerIdentity::ServiceAccount("a/b".to_owned()),
                "serviceaccount:a/b",
            ),
            (certificate(Some("member"), &["u"], &["d"]), "cn:member"),
            (certificate(Some("state-machine"), &[], &[]), "cn:state-machine"),
            (
                certificate(Some(""), &["spiffe://a", "v"], &["d"]),
                "uri:spiffe://a",
            ),
            (certificate(None, &[], &["d", "e"]), "dns:d"),
            (certificate(None, &[], &[]), ""),
        ] {
            assert_eq!(identity.as_submitter(), expected);
        }
    }

    #[test]
    fn owner_depends_on_the_names_and_not_on_their_order() {
        let owner = |names: &[&str]| {
            let dns_names = names.iter().map(|&name| name.to_owned()).collect();
            CallerIdentity::Certificate {
                common_name: None,
                dns_names,
                uris: Vec::new(),
                organizations: Vec::new(),
            }
            .as_owner()
        };
        let account = CallerIdentity::ServiceAccount("a/b".to_owned()).as_owner();
        assert_eq!(account.as_deref(), Some("NShs3KvvqAbYzyx+4ytaHQ"));
        assert_ne!(owner(&["a/b"]), account);
        assert_eq!(owner(&["a", "b"]), owner(&["b", "a"]));
        assert_ne!(owner(&["a", "b"]), owner(&["ab"]));
    }
}
