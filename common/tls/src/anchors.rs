//! The CAs that are trusted for one purpose, and the verification of chains against them.

use std::sync::Arc;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, OtherError, RootCertStore};

use crate::certificate::{self, CertificateNames, CertificateUsage, public_key};
use crate::error::{TlsError, VERSION_1};
use crate::files::provider;

/// The most replaced CAs that stay rejected. No process sees that many CAs replaced.
const FORMERLY_DENIED_MAX: usize = 1_024;

/// Trusted certificates: those of CAs, and those that stand for themselves, such as a self-signed certificate of a server.
#[derive(Debug, Clone)]
pub(crate) struct TrustAnchors {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    /// `None` without certificates.
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// The public keys of CAs through which no chain may lead.
    denied_keys: Vec<Vec<u8>>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl TrustAnchors {
    /// Trusts these certificates, which may be none. `name` is for errors.
    pub(crate) fn new(
        name: &'static str,
        certificates: &[CertificateDer<'static>],
    ) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            let added = roots.add(certificate.clone());
            added.map_err(|error| TlsError::UnusableCa(name, error))?;
        }
        let roots = Arc::new(roots);
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let of_clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider);
        Ok(Self {
            certificates: certificates.to_vec(),
            roots,
            client_verifier: of_clients.build().ok(),
            denied_keys: Vec::new(),
            algorithms,
        })
    }

    /// Rejects chains that lead through one of these CAs. They are known by their keys, because a CA can have several certificates.
    pub(crate) fn denying(mut self, authorities: &[CertificateDer<'static>]) -> Result<Self, TlsError> {
        self.denied_keys = authorities.iter().map(public_key).collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Also rejects the CAs that `previous` rejected; of these, the latest [`FORMERLY_DENIED_MAX`].
    pub(crate) fn keep_denying(&mut self, previous: &Self) {
        let former = previous
            .denied_keys
            .iter()
            .filter(|key| !self.denied_keys.contains(key));
        let former: Vec<_> = former.take(FORMERLY_DENIED_MAX).cloned().collect();
        self.denied_keys.extend(former);
    }

    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.roots.subjects()
    }

    /// Verifies a certificate for this use, apart from its names.
    pub(crate) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: CertificateUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.has(certificate) {
            return verify_alone(certificate, usage, now);
        }
        let is_allowed = |link: &&CertificateDer<'_>| {
            self.denied_keys.is_empty() || public_key(link).is_ok_and(|key| !self.denied_keys.contains(&key))
        };
        let links: Vec<_> = intermediates.iter().filter(is_allowed).cloned().collect();
        let verified = match (usage, &self.client_verifier) {
            (CertificateUsage::Server, _) => ParsedCertificate::try_from(certificate).and_then(|parsed| {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &self.roots,
                    &links,
                    now,
                    self.algorithms.all,
                )
            }),
            (CertificateUsage::Client, Some(verifier)) => {
                verifier.verify_client_cert(certificate, &links, now).map(drop)
            }
            (CertificateUsage::Client, None) => Err(CertificateError::UnknownIssuer.into()),
        };
        verified.map_err(|error| with_cause(certificate, error))
    }

    /// Verifies that a certificate is for the server with this name.
    pub(crate) fn verify_name(
        &self,
        certificate: &CertificateDer<'_>,
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        // `openssl req -x509` writes only a common name. It counts if the user has chosen this very certificate.
        if self.has(certificate) && certificate::hosts(certificate).is_empty() {
            let common_name = CertificateNames::of(certificate)
                .ok()
                .and_then(|names| names.common_name);
            if common_name.is_some_and(|own| own.eq_ignore_ascii_case(&name.to_str())) {
                return Ok(());
            }
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
    }

    fn has(&self, certificate: &CertificateDer<'_>) -> bool {
        let mut trusted = self.certificates.iter();
        trusted.any(|trusted| trusted.as_ref() == certificate.as_ref())
    }
}

/// Verifies a certificate that is trusted itself. It needs no issuer, and may be marked as a CA, as `openssl req -x509` does.
fn verify_alone(
    certificate: &CertificateDer<'_>,
    usage: CertificateUsage,
    now: UnixTime,
) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(certificate);
    parsed.map_err(|error| with_cause(certificate, error))?;
    let validity = certificate::validity(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = certificate::seconds(now);
    let error = if now < *validity.start() {
        CertificateError::NotValidYet
    } else if now > *validity.end() {
        CertificateError::Expired
    } else if !certificate::allows(certificate, usage) {
        CertificateError::InvalidPurpose
    } else {
        return Ok(());
    };
    Err(error.into())
}

/// Replaces errors for which rustls has no readable message. The text of an [`Error::Other`] is a sentence about the certificate.
fn with_cause(certificate: &CertificateDer<'_>, error: Error) -> Error {
    if !matches!(error, Error::InvalidCertificate(CertificateError::Other(_))) {
        return error;
    }
    let why = if certificate::is_version_1(certificate) {
        VERSION_1
    } else if !certificate::is_ca(certificate) {
        return error;
    } else if certificate::is_self_issued(certificate) {
        return CertificateError::UnknownIssuer.into();
    } else {
        "is marked as a CA: issue it with basicConstraints=CA:FALSE"
    };
    let why: Box<dyn std::error::Error + Send + Sync> = format!("the certificate {why}").into();
    Error::Other(OtherError(why.into()))
}
