//! The server side of connections.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};

use crate::certificate::issuer;
use crate::error::TlsError;
use crate::files::provider;
use crate::trust::TrustStore;
use crate::version::TlsVersion;

/// The only protocol after the handshake: HTTP/2.
pub(crate) const PROTOCOL: &[u8] = b"h2";

/// A certificate with the names of all issuers in its chain.
type CertWithIssuers = (Vec<Vec<u8>>, Arc<CertifiedKey>);

#[derive(Debug)]
pub(crate) struct ServerCertResolver {
    /// The certificate for members of the cluster, and then those for clients.
    all: Vec<CertWithIssuers>,
    /// The certificate for clients that list no CA, or no CA of these certificates.
    default: Arc<CertifiedKey>,
}

impl ServerCertResolver {
    /// If there is no certificate for clients, they get the certificate for members. Returns `None` if there is no certificate at all.
    pub(crate) fn new<'a>(
        peer: Option<Arc<CertifiedKey>>,
        mut serving: impl Iterator<Item = &'a Arc<CertifiedKey>>,
    ) -> Result<Option<Self>, TlsError> {
        let first = serving.next().cloned();
        let Some(default) = first.clone().or_else(|| peer.clone()) else {
            return Ok(None);
        };
        let with_issuers = |pair: Arc<CertifiedKey>| -> Result<CertWithIssuers, TlsError> {
            let issuers: Result<Vec<_>, TlsError> = pair.cert.iter().map(issuer).collect();
            Ok((issuers?, pair))
        };
        let all = peer.into_iter().chain(first).chain(serving.cloned());
        let all: Result<Vec<CertWithIssuers>, TlsError> = all.map(with_issuers).collect();
        Ok(Some(Self { all: all?, default }))
    }
}

/// Clients of this project list the CAs that they trust in their `ClientHello`. So a member gets the certificate for members, on a port
/// that serves clients as well.
impl ResolvesServerCert for ServerCertResolver {
    fn resolve(&self, greeting: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let accepted = greeting.certificate_authorities().unwrap_or_default();
        let is_accepted = |issuer: &Vec<u8>| accepted.iter().any(|name| name.as_ref() == issuer.as_slice());
        let mut all = self.all.iter();
        let chosen = all.find(|(issuers, _)| issuers.iter().any(is_accepted));
        Some(Arc::clone(chosen.map_or(&self.default, |(_, pair)| pair)))
    }
}

/// The settings for the handshakes of a server.
pub(crate) fn config(
    certificates: Arc<ServerCertResolver>,
    trust: &TrustStore,
    oldest: TlsVersion,
) -> Result<ServerConfig, TlsError> {
    let provider = provider();
    let verifier = DeferredClientCertVerifier {
        algorithms: provider.signature_verification_algorithms,
        hints: trust.hints(),
    };
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(oldest.and_later());
    let mut config = builder
        .map_err(TlsError::Unavailable)?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(certificates);
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    // A resumed session would skip the check of the certificate.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

/// Accepts every client that holds the key of its certificate, if it presents one. [`TrustStore::identify`] verifies the certificate later.
#[derive(Debug)]
struct DeferredClientCertVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for DeferredClientCertVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
