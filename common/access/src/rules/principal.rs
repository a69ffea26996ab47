//! The names by which the access file selects clients: their own, and those of their groups.

use std::fmt;

use serde::Deserialize;

use super::YamlScalar;
use crate::identity::CallerIdentity;

/// A principal as the file has it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct PrincipalFields {
    #[serde(default)]
    pub(super) service_account: Option<String>,
    #[serde(default)]
    common_name: Option<String>,
    #[serde(default)]
    dns_name: Option<String>,
    #[serde(default)]
    uri: Option<String>,
    #[serde(default)]
    organization: Option<String>,
}

/// A name by which a rule selects identities.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum AccessPrincipal {
    ServiceAccount(String),
    CommonName(String),
    DnsName(String),
    Uri(String),
    /// The group of the `ServiceAccounts` of a namespace.
    Namespace(String),
    /// The group of the certificates with this O.
    Organization(String),
}

impl AccessPrincipal {
    /// The principal, if exactly one field is given.
    pub(super) fn of(fields: PrincipalFields) -> Option<Self> {
        let PrincipalFields {
            service_account,
            common_name,
            dns_name,
            uri,
            organization,
        } = fields;
        let accounts = |name: String| match name.strip_suffix("/*") {
            Some(namespace) => Self::Namespace(namespace.to_owned()),
            None => Self::ServiceAccount(name),
        };
        let mut given = [
            service_account.map(accounts),
            common_name.map(Self::CommonName),
            dns_name.map(Self::DnsName),
            uri.map(Self::Uri),
            organization.map(Self::Organization),
        ]
        .into_iter()
        .flatten();
        given.next().filter(|_| given.next().is_none())
    }

    pub(super) fn is_group(&self) -> bool {
        matches!(self, Self::Namespace(_) | Self::Organization(_))
    }

    /// A name of a certificate, in the form of a submitter.
    pub(super) fn as_certificate_name(&self) -> Option<String> {
        match self {
            Self::ServiceAccount(_) | Self::Namespace(_) | Self::Organization(_) => None,
            Self::CommonName(name) => Some(format!("cn:{name}")),
            Self::DnsName(name) => Some(format!("dns:{name}")),
            Self::Uri(name) => Some(format!("uri:{name}")),
        }
    }

    /// The client's own names.
    pub(super) fn names(identity: &CallerIdentity) -> Vec<Self> {
        match identity {
            CallerIdentity::Anonymous | CallerIdentity::Member => Vec::new(),
            CallerIdentity::ServiceAccount(name) => vec![Self::ServiceAccount(name.clone())],
            CallerIdentity::Certificate {
                common_name,
                dns_names,
                uris,
                ..
            } => {
                let common_name = common_name.iter().cloned().map(Self::CommonName);
                let dns_names = dns_names.iter().cloned().map(Self::DnsName);
                common_name
                    .chain(uris.iter().cloned().map(Self::Uri))
                    .chain(dns_names)
                    .collect()
            }
        }
    }

    /// The client's groups. The account `console` is in none, because every visitor of the web UI uses it. Nor is a certificate without a
    /// name, which could be neither revoked nor told apart from others as an owner.
    pub(super) fn groups(identity: &CallerIdentity, console: Option<&str>) -> Vec<Self> {
        match identity {
            CallerIdentity::ServiceAccount(name) if console != Some(name) => {
                let namespace = name.split_once('/').map(|(namespace, _)| namespace.to_owned());
                namespace.map(Self::Namespace).into_iter().collect()
            }
            CallerIdentity::Certificate {
                common_name,
                dns_names,
                uris,
                organizations,
            } if common_name
                .iter()
                .chain(uris)
                .chain(dns_names)
                .any(|name| !name.is_empty()) =>
            {
                organizations.iter().cloned().map(Self::Organization).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Writes the principal as the access file does.
impl fmt::Display for AccessPrincipal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (field, value) = match self {
            Self::ServiceAccount(value) => ("serviceAccount", value),
            Self::CommonName(value) => ("commonName", value),
            Self::DnsName(value) => ("dnsName", value),
            Self::Uri(value) => ("uri", value),
            Self::Namespace(namespace) => ("serviceAccount", &format!("{namespace}/*")),
            Self::Organization(value) => ("organization", value),
        };
        write!(formatter, "{{{field}: {}}}", YamlScalar(value))
    }
}
