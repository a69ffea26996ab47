//! Facts about a certificate.

use rustls::pki_types::CertificateDer;
use x509_parser::der_parser::{Oid, oid};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The curve P-521, also called secp521r1.
const P521: Oid<'_> = oid!(1.3.132.0.35);
/// Maximum length of a name in messages.
const LABEL_CHARS_MAX: usize = 100;

/// The names for which a certificate was issued. Access rules refer to them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Names {
    /// The common name of the subject.
    pub common_name: Option<String>,
    /// DNS names.
    pub dns: Vec<String>,
    /// URIs, such as SPIFFE IDs.
    pub uris: Vec<String>,
}

impl Names {
    /// The names in a certificate. The error says what is wrong with it.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let certificate = parse(certificate)?;
        let common_names = certificate.subject().iter_common_name();
        // The last common name is the most specific.
        let common_name = common_names.filter_map(|name| name.as_str().ok()).last();
        let mut names = Self {
            common_name: common_name.map(str::to_owned),
            ..Self::default()
        };
        let alternatives = certificate.subject_alternative_name();
        let alternatives =
            alternatives.map_err(|error| format!("its alternative names are invalid: {error}"))?;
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

/// The end of a certificate's validity, in seconds since 1970.
pub(crate) fn expiry(certificate: &CertificateDer<'_>) -> Result<i64, String> {
    Ok(parse(certificate)?.validity().not_after.timestamp())
}

/// The distinguished name of a certificate's issuer, in DER.
pub(crate) fn issuer(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, String> {
    Ok(parse(certificate)?.issuer().as_raw().to_vec())
}

/// Whether both certificates have the same public key, or the first has signed the second. Then trust in the first implies trust in the
/// certificates of the second.
pub(crate) fn vouches_for(first: &CertificateDer<'_>, second: &CertificateDer<'_>) -> Result<bool, String> {
    let (first, second) = (parse(first)?, parse(second)?);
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
    let hash = ring::digest::digest(&ring::digest::SHA256, certificate);
    hex::encode(hash)
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|error| format!("it is not an X.509 certificate: {error}"))?;
    Ok(parsed)
}
