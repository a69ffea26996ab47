//! TLS towards servers outside the cluster: HTTP endpoints, object stores and collectors.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore};

use crate::anchors::TrustAnchors;
use crate::error::TlsError;
use crate::files::certificates_in;
use crate::verifier::TlsServerVerifier;
use crate::version::TlsVersion;

/// The CAs that this system trusts. A minimal container has none.
pub fn system_ca_certificates() -> Vec<CertificateDer<'static>> {
    usable(rustls_native_certs::load_native_certs().certs)
}

/// The CAs in the contents of a PEM file; at least one. The error is a phrase about the file.
pub fn ca_certificates_in(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates_in(contents).map_err(TlsError::Contents)
}

/// The settings of a client with TLS 1.2 and 1.3 that trusts these CAs, and shows this certificate. Without CAs it trusts no server, and
/// still serves for `http://`. They name no application protocol, which means HTTP/1.1.
pub fn config(
    authorities: Vec<CertificateDer<'static>>,
    own: Option<CertifiedKey>,
) -> Result<ClientConfig, TlsError> {
    let is_given = !authorities.is_empty();
    let authorities = usable(authorities);
    if is_given && authorities.is_empty() {
        return Err(TlsError::NoValidCa);
    }
    let verifier = TlsServerVerifier {
        anchors: TrustAnchors::new("server's CA", &authorities)?,
        hints: Vec::new(),
    };
    verifier.into_config(TlsVersion::Tls12, own.map(Arc::new))
}

/// Large bundles contain old certificates that cannot be parsed.
fn usable(mut certificates: Vec<CertificateDer<'static>>) -> Vec<CertificateDer<'static>> {
    certificates.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    certificates
}
