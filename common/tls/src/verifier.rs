//! The verification of servers, for all clients.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::anchors::TrustAnchors;
use crate::certificate::CertificateUsage;
use crate::error::TlsError;
use crate::files::provider;
use crate::version::TlsVersion;

#[derive(Debug)]
pub(crate) struct TlsServerVerifier {
    pub(crate) anchors: TrustAnchors,
    /// The CAs that the `ClientHello` lists: see the server's choice of a certificate.
    pub(crate) hints: Vec<DistinguishedName>,
}

impl TlsServerVerifier {
    /// The settings of a client that shows this certificate.
    pub(crate) fn into_config(
        self,
        oldest: TlsVersion,
        own: Option<Arc<CertifiedKey>>,
    ) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(oldest.and_later())
            .map_err(TlsError::Unavailable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self));
        Ok(match own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        })
    }
}

impl ServerCertVerifier for TlsServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.anchors
            .verify(certificate, intermediates, CertificateUsage::Server, now)?;
        self.anchors.verify_name(certificate, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.anchors.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.anchors.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.anchors.algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        // An empty list is a protocol error.
        (!self.hints.is_empty()).then_some(&self.hints)
    }
}
