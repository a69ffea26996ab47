//! Signs a certificate again, with the same key and names, and a new validity.

use std::time::SystemTime;

use rcgen::{SerialNumber, SubjectPublicKeyInfo};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::X509Certificate;

use super::{CaError, CertificateAuthority, CertificatePurpose, ca_params, leaf_params};
use crate::certificate::{CertificateNames, CertificateUsage, allows, ip_address, parse};
use crate::files::certificates_in;

impl CertificateAuthority {
    /// Whether the certificate of this CA has expired by that time.
    pub fn has_expired_at(&self, time: SystemTime) -> bool {
        let time = OffsetDateTime::from(time).unix_timestamp();
        self.read(|own| own.validity().not_after.timestamp() < time)
    }

    /// Whether this CA has signed the certificate, which may be its own.
    pub fn has_signed(&self, certificate: &CertificateDer<'_>) -> bool {
        parse(certificate).is_ok_and(|certificate| {
            self.read(|own| certificate.verify_signature(Some(own.public_key())).is_ok())
        })
    }

    fn read(&self, is_true: impl FnOnce(&X509Certificate<'_>) -> bool) -> bool {
        let own = certificates_in(self.pair.certificate.as_bytes()).unwrap_or_default();
        let own = own.first().and_then(|own| parse(own).ok());
        own.is_some_and(|own| is_true(&own))
    }

    /// Signs a certificate of this CA again, and returns it as PEM. It keeps its key and names. So does the CA's own certificate, under
    /// which all that it has signed stay valid.
    ///
    /// # Errors
    /// If the CA has not signed the certificate, or more than the validity would change.
    pub fn renew(&self, certificate: &CertificateDer<'_>, now: SystemTime) -> Result<String, CaError> {
        let previous = parse(certificate).map_err(|_| CaError::Foreign)?;
        let names = CertificateNames::of(certificate).map_err(|_| CaError::Foreign)?;
        let name = names.common_name.as_deref().unwrap_or_default();
        let mut params = if previous.is_ca() {
            ca_params(name, now)
        } else {
            let group = names.organizations.first().map(String::as_str);
            leaf_params(
                name,
                group,
                &alternative_names(&previous),
                purpose(certificate),
                now,
            )?
        };
        // The default follows from the key, and no two certificates of a CA may have the same number.
        let mut serial = [0; 16];
        let filled = SystemRandom::new().fill(&mut serial);
        filled.map_err(|_| CaError::Creation(rcgen::Error::RingUnspecified))?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let key = SubjectPublicKeyInfo::from_der(previous.public_key().raw).map_err(|_| CaError::Foreign)?;
        let renewed = params.signed_by(&key, &self.issuer).map_err(CaError::Creation)?;
        let is_same = parse(renewed.der()).is_ok_and(|renewed| {
            renewed.subject().as_raw() == previous.subject().as_raw()
                && renewed.issuer().as_raw() == previous.issuer().as_raw()
                && renewed.extensions() == previous.extensions()
        });
        if !is_same || !self.has_signed(certificate) {
            return Err(CaError::Foreign);
        }
        if !self.has_signed(renewed.der()) {
            return Err(CaError::OtherKey);
        }
        Ok(renewed.pem())
    }
}

fn purpose(certificate: &CertificateDer<'_>) -> CertificatePurpose {
    match [CertificateUsage::Server, CertificateUsage::Client].map(|usage| allows(certificate, usage)) {
        [true, true] => CertificatePurpose::Member,
        [true, false] => CertificatePurpose::Server,
        [false, _] => CertificatePurpose::Client,
    }
}

/// The DNS names, IP addresses and URIs, in their order.
fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let listed = certificate.subject_alternative_name().ok().flatten();
    let names = listed.iter().flat_map(|listed| &listed.value.general_names);
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) | GeneralName::URI(name) => Some(name.to_owned()),
        GeneralName::IPAddress(octets) => ip_address(octets).map(|address| address.to_string()),
        _ => None,
    };
    names.filter_map(text).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{DnType, KeyPair};
    use rustls::pki_types::UnixTime;

    use super::*;
    use crate::ca::{PemCertAndKey, VALIDITY};
    use crate::certificate::public_key;
    use crate::{ClientCertIdentity, TrustStore};

    fn der(pem: &str) -> CertificateDer<'static> {
        certificates_in(pem.as_bytes()).unwrap().remove(0)
    }

    #[test]
    fn expired_certificates_and_cas_are_renewed_with_their_keys_and_names() {
        let now = SystemTime::now();
        let then = now - VALIDITY - VALIDITY / 10;
        let ca = CertificateAuthority::create("clients", then).unwrap();
        assert!(ca.has_expired_at(now) && !ca.has_expired_at(then));
        let renewed_ca = ca.renew(&der(&ca.pair().certificate), now).unwrap();
        let trust = TrustStore::new(None, Some(&[der(&renewed_ca)])).unwrap();
        let names = ["spiffe://a", "::1", "a.example", "10.0.0.1"].map(str::to_owned);
        for purpose in [CertificatePurpose::Client, CertificatePurpose::Member] {
            let pair = ca
                .issue_in_group("a", Some("group"), &names, purpose, then)
                .unwrap();
            let previous = der(&pair.certificate);
            let renewed = der(&ca.renew(&previous, now).unwrap());
            assert_eq!(public_key(&renewed).unwrap(), public_key(&previous).unwrap());
            let expected = CertificateNames::of(&previous).unwrap();
            assert_eq!(expected.organizations, ["group"]);
            assert_eq!(
                trust.identify(&[renewed], UnixTime::now()),
                ClientCertIdentity::Client(expected.into())
            );
        }
    }

    #[test]
    fn nothing_is_renewed_that_another_ca_or_tool_has_made() {
        let now = SystemTime::now();
        let [ca, namesake] = ["ca", "ca"].map(|name| CertificateAuthority::create(name, now).unwrap());
        let forged = namesake.issue("a", &[], CertificatePurpose::Client, now).unwrap();
        let mut params = leaf_params("a", None, &[], CertificatePurpose::Client, now).unwrap();
        params.distinguished_name.push(DnType::CountryName, "NL");
        let richer = params
            .signed_by(&KeyPair::generate().unwrap(), &ca.issuer)
            .unwrap();
        for certificate in [&der(&forged.certificate), richer.der()] {
            assert!(matches!(ca.renew(certificate, now), Err(CaError::Foreign)));
        }
        let mixed = CertificateAuthority::open(PemCertAndKey {
            key: namesake.pair().key.clone(),
            ..ca.pair().clone()
        });
        let renewed = mixed.unwrap().renew(&der(&ca.pair().certificate), now);
        assert!(matches!(renewed, Err(CaError::OtherKey)), "{renewed:?}");
    }
}
