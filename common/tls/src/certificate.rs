//! Facts about a certificate.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use x509_parser::der_parser::{Oid, oid};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

use crate::error::TlsError;

/// The curve P-521, also called secp521r1.
const P521: Oid<'_> = oid!(1.3.132.0.35);
/// Maximum length of a name in messages.
const LABEL_CHARS_MAX: usize = 100;

/// The side of a connection on which a certificate is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CertificateUsage {
    Server,
    Client,
}

/// The names for which a certificate was issued. Access rules refer to them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct CertificateNames {
    /// The common name of the subject.
    pub common_name: Option<String>,
    /// DNS names.
    pub dns: Vec<String>,
    /// URIs, such as SPIFFE IDs.
    pub uris: Vec<String>,
    /// The organizations (O) of the subject: the groups of a client.
    pub organizations: Vec<String>,
}

impl CertificateNames {
    /// The names in a certificate. The error says what is wrong with it.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let certificate = parse(certificate)?;
        let common_names = certificate.subject().iter_common_name();
        // The last common name is the most specific.
        let common_name = common_names.filter_map(|name| name.as_str().ok()).last();
        let organizations = certificate.subject().iter_organization();
        let organizations = organizations.filter_map(|name| name.as_str().ok());
        let mut names = Self {
            common_name: common_name.map(str::to_owned),
            organizations: organizations.map(str::to_owned).collect(),
            ..Self::default()
        };
        let alternatives = certificate.subject_alternative_name();
        let alternatives = alternatives.map_err(TlsError::AlternativeNames)?;
        for name in alternatives
            .iter()
            .flat_map(|extension| &extension.value.general_names)
        {
            match name {
                GeneralName::DNSName(name) => names.dns.push((*name).to_owned()),
                GeneralName::URI(uri) => names.uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        Ok(names)
    }

    /// The most descriptive name, for messages: shortened and escaped, because it is untrusted input.
    pub fn label(&self) -> String {
        let names = self.common_name.iter().chain(&self.uris).chain(&self.dns);
        let mut names = names.filter(|name| !name.is_empty());
        names.next().map_or_else(
            || "without a name".to_owned(),
            |name| {
                let short: String = name.chars().take(LABEL_CHARS_MAX).collect();
                format!("{short:?}")
            },
        )
    }
}

/// The time in which a certificate is valid, in seconds since 1970.
pub(crate) fn validity(certificate: &CertificateDer<'_>) -> Result<RangeInclusive<i64>, TlsError> {
    let certificate = parse(certificate)?;
    let validity = certificate.validity();
    Ok(validity.not_before.timestamp()..=validity.not_after.timestamp())
}

/// The first moment after `verified_at` at which a certificate of the chain is no longer valid, as the time since 1970. Certificates that had
/// expired before do not count, because the verification cannot have used them.
pub fn chain_expiry(chain: &[CertificateDer<'_>], verified_at: UnixTime) -> Option<Duration> {
    let last_valid_second = chain
        .iter()
        .filter_map(|link| u64::try_from(*validity(link).ok()?.end()).ok())
        .filter(|&end| end >= verified_at.as_secs())
        .min()?;
    Some(Duration::from_secs(last_valid_second + 1))
}

/// A time in the unit of [`validity`].
pub(crate) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Whether the extended key usage allows this use. A certificate without that extension allows all.
pub(crate) fn allows(certificate: &CertificateDer<'_>, usage: CertificateUsage) -> bool {
    parse(certificate).is_ok_and(|certificate| match (certificate.extended_key_usage(), usage) {
        (Ok(None), _) => true,
        (Ok(Some(listed)), CertificateUsage::Server) => listed.value.server_auth,
        (Ok(Some(listed)), CertificateUsage::Client) => listed.value.client_auth,
        (Err(_), _) => false,
    })
}

/// The DNS names and IP addresses in a certificate.
pub(crate) fn hosts(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = parse(certificate) else {
        return Vec::new();
    };
    let listed = certificate.subject_alternative_name().ok().flatten();
    let names = listed.iter().flat_map(|listed| &listed.value.general_names);
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(octets) => ip_address(octets).map(|address| address.to_string()),
        _ => None,
    };
    names.filter_map(host).collect()
}

/// The IP address in an alternative name.
pub(crate) fn ip_address(octets: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    short
        .or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}

/// The name that the certificate of the server at `host` needs. An IPv6 address may be in brackets.
pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(bare.to_owned()).map_err(|_| TlsError::InvalidHost(host.to_owned()))
}

/// Whether a client that connects to `host` accepts the names in the certificate.
pub(crate) fn is_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    match (ParsedCertificate::try_from(certificate), server_name(host)) {
        (Ok(certificate), Ok(name)) => verify_server_name(&certificate, &name).is_ok(),
        _ => false,
    }
}

/// The public key of a certificate, without its algorithm, which has several encodings.
pub(crate) fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, TlsError> {
    Ok(parse(certificate)?.public_key().subject_public_key.data.to_vec())
}

pub(crate) fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_ok_and(|certificate| certificate.version() == X509Version::V1)
}

pub(crate) fn is_ca(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_ok_and(|certificate| certificate.is_ca())
}

/// Whether the certificate names itself as its issuer, as a root does.
pub(crate) fn is_self_issued(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate)
        .is_ok_and(|certificate| certificate.subject().as_raw() == certificate.issuer().as_raw())
}

/// Whether the certificate has this key, given as a `SubjectPublicKeyInfo` in DER.
pub(crate) fn has_key(certificate: &CertificateDer<'_>, key: &[u8]) -> bool {
    parse(certificate).is_ok_and(|certificate| certificate.public_key().raw == key)
}

/// The distinguished name of a certificate's issuer, in DER.
pub(crate) fn issuer(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, TlsError> {
    Ok(parse(certificate)?.issuer().as_raw().to_vec())
}

/// Whether both certificates have the same public key, or the first has signed the second. Then trust in the first implies trust in the
/// certificates of the second.
pub(crate) fn vouches_for(first: &CertificateDer<'_>, second: &CertificateDer<'_>) -> Result<bool, TlsError> {
    let first = parse(first)?;
    let second = parse(second)?;
    let has_same_key = first.public_key().raw == second.public_key().raw;
    let has_signed = first.subject().as_raw() == second.issuer().as_raw()
        && second.verify_signature(Some(first.public_key())).is_ok();
    Ok(has_same_key || has_signed)
}

/// Whether the certificate has a key on the curve P-521, for which [`provider`](crate::files::provider) has neither signatures nor their
/// verification.
pub(crate) fn has_p521_key(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_ok_and(|certificate| {
        let parameters = certificate.public_key().algorithm.parameters.as_ref();
        let curve = parameters.and_then(|parameters| parameters.as_oid().ok());
        curve == Some(P521)
    })
}

/// The SHA-256 hash of a certificate, in lower-case hexadecimal digits.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    sha256(certificate)
}

/// The SHA-256 hash of any bytes, as `sha256sum` prints it.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

pub(crate) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, TlsError> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(TlsError::NotX509)?;
    Ok(parsed)
}
