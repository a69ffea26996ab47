//! Creates and checks certificates. All texts are in the format PEM.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use anyhow::anyhow;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose, PemCertAndKey, VALIDITY};
use raftlog_tls::secrets::pem_problem;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// Seconds since 1970.
pub type UnixSeconds = i64;

/// A day.
pub const DAY: UnixSeconds = 86_400;
/// A year.
pub const YEAR: UnixSeconds = 365 * DAY;

/// A certificate with its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct CertificateWithKey {
    pair: PemCertAndKey,
    expires: UnixSeconds,
}

impl fmt::Debug for CertificateWithKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "certificate until {}", self.expires)
    }
}

impl CertificateWithKey {
    /// Parses a certificate and its key. The error says what is corrupt.
    pub fn new(pair: PemCertAndKey) -> anyhow::Result<Self> {
        let certificate = der(&pair.certificate)?;
        let (_, parsed) = X509Certificate::from_der(&certificate).map_err(anyhow::Error::msg)?;
        let expires = parsed.validity().not_after.timestamp();
        let certified = Self { pair, expires };
        certified.certified_key()?;
        Ok(certified)
    }

    /// The certificate and its key in the form that rustls uses. Fails if the key belongs to another certificate.
    pub fn certified_key(&self) -> anyhow::Result<CertifiedKey> {
        let key = PrivateKeyDer::from_pem_slice(self.pair.key.as_bytes())
            .map_err(|error| anyhow!(pem_problem(&error)))?;
        let chain = vec![der(&self.pair.certificate)?];
        let certified = CertifiedKey::from_der(chain, key, &raftlog_tls::provider());
        certified.map_err(anyhow::Error::msg)
    }

    /// A new CA with that name.
    pub fn new_ca(name: &str, now: UnixSeconds) -> anyhow::Result<Self> {
        // Nodes tell CAs apart by their names, so each has its own.
        let ca = CertificateAuthority::create(&format!("{name} {now}"), time(now))?;
        Self::new(ca.pair().clone())
    }

    /// A new certificate that this CA signs.
    pub fn issue(
        &self,
        purpose: CertificatePurpose,
        name: &str,
        names: &[String],
        now: UnixSeconds,
    ) -> anyhow::Result<Self> {
        let ca = CertificateAuthority::open(self.pair.clone())?;
        Self::new(ca.issue(name, names, purpose, time(now))?)
    }

    /// The certificate without its key.
    pub fn certificate(&self) -> &str {
        &self.pair.certificate
    }

    /// The private key.
    pub fn key(&self) -> &str {
        &self.pair.key
    }

    /// The end of its validity.
    pub fn expires(&self) -> UnixSeconds {
        self.expires
    }

    /// The time of its creation.
    pub fn issued(&self) -> UnixSeconds {
        created(self.expires)
    }

    /// Whether the CA with that certificate signed it, and it is valid now.
    pub fn is_signed_by(&self, ca: &str, now: UnixSeconds) -> bool {
        let verify = || {
            let mut roots = RootCertStore::empty();
            roots.add(der(ca).ok()?).ok()?;
            let own = der(&self.pair.certificate).ok()?;
            let own = ParsedCertificate::try_from(&own).ok()?;
            let algorithms = raftlog_tls::provider().signature_verification_algorithms.all;
            let now = UnixTime::since_unix_epoch(since_1970(now));
            verify_server_cert_signed_by_trust_anchor(&own, &roots, &[], now, algorithms).ok()
        };
        verify().is_some()
    }

    /// Whether it lists all these DNS names and IP addresses. They are compared literally: no client could verify some names of users, such
    /// as `10.0.0.999`, and the certificate would never be good enough.
    pub fn has_names(&self, names: &[String]) -> bool {
        let Ok(own) = der(&self.pair.certificate) else {
            return false;
        };
        let Ok((_, own)) = X509Certificate::from_der(&own) else {
            return false;
        };
        let Ok(Some(listed)) = own.subject_alternative_name() else {
            return names.is_empty();
        };
        let listed = &listed.value.general_names;
        names.iter().all(|name| match name.parse::<IpAddr>() {
            Ok(address) => listed.contains(&GeneralName::IPAddress(&octets(address))),
            Err(_) => listed.contains(&GeneralName::DNSName(name)),
        })
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

fn created(expires: UnixSeconds) -> UnixSeconds {
    expires.saturating_sub(UnixSeconds::try_from(VALIDITY.as_secs()).unwrap_or_default())
}

/// When the operator created the certificate.
pub fn issued(certificate: &str) -> Option<UnixSeconds> {
    let certificate = der(certificate).ok()?;
    let (_, parsed) = X509Certificate::from_der(&certificate).ok()?;
    Some(created(parsed.validity().not_after.timestamp()))
}

/// The certificate in binary form.
pub fn der(certificate: &str) -> anyhow::Result<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|error| anyhow!(pem_problem(&error)))
}

fn since_1970(seconds: UnixSeconds) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
}

fn time(seconds: UnixSeconds) -> SystemTime {
    SystemTime::UNIX_EPOCH + since_1970(seconds)
}

/// The hash of a certificate, as nodes report it.
pub fn fingerprint(certificate: &str) -> Option<String> {
    Some(raftlog_tls::fingerprint(&der(certificate).ok()?))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const NOW: UnixSeconds = 1_800_000_000;

    pub(crate) fn ca(now: UnixSeconds) -> CertificateWithKey {
        CertificateWithKey::new_ca("demo", now).unwrap()
    }

    #[test]
    fn certificates_are_checked_by_ca_time_and_names() {
        let ca = ca(NOW - YEAR);
        let names = ["*.demo-peers.shop.svc", "10.0.0.7", "fd00::1"].map(str::to_owned);
        let issued = ca.issue(CertificatePurpose::Server, "demo", &names, NOW).unwrap();
        assert_eq!(issued.issued(), NOW);
        assert!(issued.expires() >= NOW + 10 * YEAR);
        for (at, expected) in [
            (NOW - DAY - 1, false),
            (NOW - DAY, true),
            (issued.expires(), true),
            (issued.expires() + 1, false),
        ] {
            assert_eq!(issued.is_signed_by(ca.certificate(), at), expected, "{at}");
        }
        let other = super::tests::ca(NOW - YEAR);
        assert!(!issued.is_signed_by(other.certificate(), NOW));
        assert!(issued.has_names(&names));
        for missing in ["demo", "10.0.0.8", "a.demo-0.demo-peers.shop.svc", ""] {
            assert!(!issued.has_names(&[missing.into()]), "{missing}");
        }
    }

    #[test]
    fn a_certificate_has_the_names_that_it_was_issued_for_even_if_no_client_can_verify_them() {
        let names = [
            "*.demo-peers.2024",
            "demo.2024",
            "*.internal",
            "10.0.0.999",
            "FD00::0:1",
        ];
        for name in names.map(str::to_owned) {
            let names = [name];
            let issued = ca(NOW)
                .issue(CertificatePurpose::Server, "demo", &names, NOW)
                .unwrap();
            assert!(issued.has_names(&names), "{names:?}");
        }
    }

    #[test]
    fn corrupt_certificates_and_keys_of_others_are_recognized() {
        let one = ca(NOW);
        let other = ca(NOW);
        let parse = |certificate: &str, key: &str| {
            CertificateWithKey::new(PemCertAndKey {
                certificate: certificate.into(),
                key: key.into(),
            })
        };
        assert_eq!(parse(one.certificate(), one.key()).unwrap(), one);
        let corrupt = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for (certificate, key) in [
            (one.certificate(), other.key()),
            (one.certificate(), ""),
            ("", one.key()),
            (corrupt, one.key()),
        ] {
            assert!(parse(certificate, key).is_err(), "{certificate}");
        }
        let joined = one.key().replace('\n', " ");
        for (certificate, key) in [(one.certificate(), &joined[..]), (&joined, one.key())] {
            let error = parse(certificate, key).unwrap_err().to_string();
            assert!(
                error.contains("line breaks") && !error.contains("45, 45"),
                "{error}"
            );
        }
        assert!(!format!("{one:?}").contains("KEY"), "logs contain no keys");
    }
}
