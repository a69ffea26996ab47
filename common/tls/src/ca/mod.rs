//! Creates CAs, and certificates for the members of a cluster and for clients.
//!
//! ```
//! use std::time::SystemTime;
//!
//! use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
//!
//! let authority = CertificateAuthority::create("demo", SystemTime::now())?;
//! let names = ["node1".to_owned(), "127.0.0.1".to_owned()];
//! let pair = authority.issue("node1", &names, CertificatePurpose::Member, SystemTime::now())?;
//! assert!(pair.certificate.starts_with("-----BEGIN CERTIFICATE-----"));
//! # Ok::<(), raftlog_tls::ca::CaError>(())
//! ```

mod renewal;

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::DnsName;
use time::OffsetDateTime;

use crate::text_encoding;

/// Certificates are valid this long before their creation, because clocks differ.
const BACKDATED: Duration = Duration::from_hours(24);
/// Certificates are valid this long after their creation. Members exchange them earlier.
pub const VALIDITY: Duration = Duration::from_hours(24 * 3_652);

/// Why a CA cannot be used, or a certificate cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The key of a stored CA cannot be parsed.
    #[error(
        "the key of the CA is invalid: give an unencrypted PEM file with BEGIN PRIVATE KEY and its line breaks"
    )]
    InvalidKey,
    /// The certificate of a stored CA cannot be parsed.
    #[error(
        "the certificate of the CA is invalid: give a PEM file with BEGIN CERTIFICATE and its line breaks"
    )]
    InvalidCertificate,
    /// The key of a stored CA is not that of its certificate.
    #[error("the key of the CA does not belong to its certificate: restore the key that was created with it")]
    OtherKey,
    /// No certificate can have this name.
    #[error("{0:?} is neither a DNS name, an IP address nor a URI")]
    InvalidName(String),
    /// A certificate has names or extensions that a renewal would change.
    #[error("another tool has made it: renew it with that tool")]
    Foreign,
    /// The library cannot generate a key, or sign.
    #[error("cannot create a certificate: {0}")]
    Creation(rcgen::Error),
}

/// A certificate and its private key, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct PemCertAndKey {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// The use of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificatePurpose {
    /// A member of a cluster, which accepts and makes connections.
    Member,
    /// A server for clients.
    Server,
    /// A client.
    Client,
}

/// A CA with its key.
pub struct CertificateAuthority {
    pair: PemCertAndKey,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Creates a CA with that name, which may sign certificates but no other CAs.
    pub fn create(name: &str, now: SystemTime) -> Result<Self, CaError> {
        let params = ca_params(name, now);
        let key = KeyPair::generate().map_err(CaError::Creation)?;
        let pair = PemCertAndKey {
            certificate: params.self_signed(&key).map_err(CaError::Creation)?.pem(),
            key: key.serialize_pem(),
        };
        Ok(Self {
            pair,
            issuer: Issuer::new(params, key),
        })
    }

    /// The CA whose certificate and key are stored.
    pub fn open(pair: PemCertAndKey) -> Result<Self, CaError> {
        // The errors of the parser can quote the key.
        let key =
            KeyPair::from_pem(&text_encoding::pem(pair.key.as_bytes())).map_err(|_| CaError::InvalidKey)?;
        let issuer = Issuer::from_ca_cert_pem(&text_encoding::pem(pair.certificate.as_bytes()), key)
            .map_err(|_| CaError::InvalidCertificate)?;
        Ok(Self { pair, issuer })
    }

    /// The certificate and the key of the CA.
    pub fn pair(&self) -> &PemCertAndKey {
        &self.pair
    }

    /// Signs a new certificate for these DNS names, IP addresses and URIs.
    pub fn issue(
        &self,
        common_name: &str,
        names: &[String],
        purpose: CertificatePurpose,
        now: SystemTime,
    ) -> Result<PemCertAndKey, CaError> {
        self.issue_in_group(common_name, None, names, purpose, now)
    }

    /// Like [`Self::issue`], with a group as the organization (O) of the subject.
    pub fn issue_in_group(
        &self,
        common_name: &str,
        group: Option<&str>,
        names: &[String],
        purpose: CertificatePurpose,
        now: SystemTime,
    ) -> Result<PemCertAndKey, CaError> {
        let params = leaf_params(common_name, group, names, purpose, now)?;
        let key = KeyPair::generate().map_err(CaError::Creation)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(CaError::Creation)?;
        Ok(PemCertAndKey {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// Whether TLS clients accept this DNS name as the host of a server.
pub fn is_host_name(name: &str) -> bool {
    DnsName::try_from(name).is_ok()
}

fn ca_params(name: &str, now: SystemTime) -> CertificateParams {
    let mut params = params(name, None, now);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn leaf_params(
    common_name: &str,
    group: Option<&str>,
    names: &[String],
    purpose: CertificatePurpose,
    now: SystemTime,
) -> Result<CertificateParams, CaError> {
    let mut params = params(common_name, group, now);
    params.subject_alt_names = names
        .iter()
        .map(|name| subject_alt_name(name))
        .collect::<Result<_, _>>()?;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let server = ExtendedKeyUsagePurpose::ServerAuth;
    let client = ExtendedKeyUsagePurpose::ClientAuth;
    params.extended_key_usages = match purpose {
        CertificatePurpose::Member => vec![server, client],
        CertificatePurpose::Server => vec![server],
        CertificatePurpose::Client => vec![client],
    };
    Ok(params)
}

fn params(common_name: &str, group: Option<&str>, now: SystemTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut subject = DistinguishedName::new();
    if let Some(group) = group {
        subject.push(DnType::OrganizationName, group);
    }
    subject.push(DnType::CommonName, common_name);
    params.distinguished_name = subject;
    params.not_before = OffsetDateTime::from(now - BACKDATED);
    params.not_after = OffsetDateTime::from(now + VALIDITY);
    params
}

fn subject_alt_name(name: &str) -> Result<SanType, CaError> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let invalid = |_| CaError::InvalidName(name.to_owned());
    if name.contains("://") {
        return name.try_into().map(SanType::URI).map_err(invalid);
    }
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte))
    };
    if !is_name(name) {
        return Err(CaError::InvalidName(name.to_owned()));
    }
    name.try_into().map(SanType::DnsName).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_authority_signs_certificates() {
        let now = SystemTime::now();
        let created = CertificateAuthority::create("demo", now).unwrap();
        let opened = CertificateAuthority::open(created.pair().clone()).unwrap();
        let pair = opened
            .issue(
                "ops",
                &["spiffe://shop/ops".to_owned()],
                CertificatePurpose::Client,
                now,
            )
            .unwrap();
        assert!(pair.key.contains("PRIVATE KEY"));
        let other = PemCertAndKey {
            key: "no key".to_owned(),
            ..created.pair().clone()
        };
        assert!(CertificateAuthority::open(other).is_err());
    }

    #[test]
    fn invalid_names_are_refused() {
        let authority = CertificateAuthority::create("demo", SystemTime::now()).unwrap();
        for name in ["", "a b", "é.example", "a\nb"] {
            let issued = authority.issue(
                "x",
                &[name.to_owned()],
                CertificatePurpose::Server,
                SystemTime::now(),
            );
            assert!(issued.err().unwrap().to_string().contains("neither"), "{name:?}");
        }
    }
}
