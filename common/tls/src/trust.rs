//! Verification of a client's certificate.

use std::sync::{Arc, Once};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};

use crate::anchors::TrustAnchors;
use crate::certificate::{CertificateNames, CertificateUsage, fingerprint, vouches_for};
use crate::error::{TlsError, USABLE_KEYS};

/// The identity that a client has shown by a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientCertIdentity {
    /// The client presented no certificate.
    Nothing,
    /// A member of the cluster, or its operator: its chain leads to the peer CA, and not through the client CA.
    Member,
    /// A client: the client CA has signed its certificate.
    Client(Arc<CertificateNames>),
    /// The certificate is not accepted. The text says why, for the client.
    Rejected(String),
}

/// The CAs that a server trusts.
#[derive(Debug, Clone, Default)]
pub struct TrustStore {
    /// Trusts no chain through the client CA, which a common root may have signed.
    pub(crate) peers: Option<TrustAnchors>,
    clients: Option<TrustAnchors>,
    /// The fingerprints of the peer CAs.
    fingerprints: Vec<String>,
}

impl TrustStore {
    /// Trusts the certificates of these CAs. A client CA must not be a peer CA, nor be signed by a peer CA.
    pub fn new(
        peers: Option<&[CertificateDer<'static>]>,
        clients: Option<&[CertificateDer<'static>]>,
    ) -> Result<Self, TlsError> {
        for client in clients.unwrap_or_default() {
            for peer in peers.unwrap_or_default() {
                if vouches_for(peer, client)? {
                    return Err(TlsError::SharedCa);
                }
            }
        }
        let of_peers = |roots| TrustAnchors::new("peer CA", roots)?.denying(clients.unwrap_or_default());
        Ok(Self {
            peers: peers.map(of_peers).transpose()?,
            clients: clients
                .map(|roots| TrustAnchors::new("client CA", roots))
                .transpose()?,
            fingerprints: peers.unwrap_or_default().iter().map(fingerprint).collect(),
        })
    }

    /// Also rejects as members those that `previous` rejected: replacing a client CA revokes its clients, and must not promote them.
    pub(crate) fn after(mut self, previous: &Self) -> Self {
        if let (Some(peers), Some(previous)) = (&mut self.peers, &previous.peers) {
            peers.keep_denying(previous);
        }
        self
    }

    /// Warns once if only the client CA keeps this client from being a member.
    fn warn_of_common_root(
        &self,
        certificate: &CertificateDer<'_>,
        links: &[CertificateDer<'_>],
        now: UnixTime,
    ) {
        static WARNED: Once = Once::new();
        if WARNED.is_completed() || links.is_empty() {
            return;
        }
        let peers = self.peers.clone().and_then(|peers| peers.denying(&[]).ok());
        if peers.is_some_and(|peers| {
            peers
                .verify(certificate, links, CertificateUsage::Client, now)
                .is_ok()
        }) {
            WARNED.call_once(|| {
                tracing::warn!(
                    "The CA in --tls-ca is also above the client CA. Certificates of any other CA below it count as members, after a \
                     restart also those of a client CA that was replaced: give the CA that signs only members as --tls-ca"
                );
            });
        }
    }

    /// The fingerprints of the peer CAs.
    pub fn peer_ca_fingerprints(&self) -> &[String] {
        &self.fingerprints
    }

    /// Verifies the certificate chain of a client.
    pub fn identify(&self, chain: &[CertificateDer<'static>], now: UnixTime) -> ClientCertIdentity {
        let Some((certificate, intermediates)) = chain.split_first() else {
            return ClientCertIdentity::Nothing;
        };
        let judge = |anchors: &Option<TrustAnchors>| match anchors {
            Some(anchors) => anchors.verify(certificate, intermediates, CertificateUsage::Client, now),
            None => Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)),
        };
        let as_member = judge(&self.peers);
        if as_member.is_ok() {
            return ClientCertIdentity::Member;
        }
        let names = CertificateNames::of(certificate);
        let label = names
            .as_ref()
            .map_or_else(|_| "without a name".to_owned(), CertificateNames::label);
        let as_client = judge(&self.clients);
        match (as_client, names) {
            (Ok(()), Ok(names)) => {
                self.warn_of_common_root(certificate, intermediates, now);
                ClientCertIdentity::Client(Arc::new(names))
            }
            (Ok(()), Err(why)) => {
                ClientCertIdentity::Rejected(format!("the client's certificate is refused: {why}"))
            }
            (Err(as_client), _) => {
                let errors = [as_member.err(), Some(as_client)].into_iter().flatten();
                // The error of a CA that knows the certificate is more informative.
                let why = errors.max_by_key(|error| !is_unknown(error));
                ClientCertIdentity::Rejected(rejection(&label, why.as_ref()))
            }
        }
    }

    /// The names of the CAs, which servers send so that clients choose the right certificate.
    pub(crate) fn hints(&self) -> Vec<DistinguishedName> {
        self.all().flat_map(TrustAnchors::subjects).collect()
    }

    /// The certificates of all CAs.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.all().flat_map(TrustAnchors::certificates)
    }

    fn all(&self) -> impl Iterator<Item = &TrustAnchors> {
        self.peers.iter().chain(&self.clients)
    }
}

fn is_unknown(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer))
}

fn rejection(label: &str, why: Option<&Error>) -> String {
    let why = match why {
        Some(Error::InvalidCertificate(why)) => match why {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "has expired: use a new certificate".to_owned()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "is not valid yet: check the clocks of both hosts".to_owned()
            }
            CertificateError::UnknownIssuer => {
                "is signed by no CA that this server trusts (--client-ca): use a certificate of the client CA"
                    .to_owned()
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                "is not for clients: its extended key usage has to include clientAuth".to_owned()
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                format!("is signed with a key that is not supported: {USABLE_KEYS}")
            }
            other => format!("is invalid: {other}"),
        },
        Some(Error::Other(why)) => format!("is refused, as {why}"),
        Some(other) => format!("is invalid: {other}"),
        None => "is invalid".to_owned(),
    };
    format!("the client's certificate ({label}) {why}")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use crate::ca::{CertificateAuthority, CertificatePurpose, VALIDITY};
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    fn certificate(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    fn chain(
        signer: &CertificateAuthority,
        purpose: CertificatePurpose,
        at: SystemTime,
    ) -> Vec<CertificateDer<'static>> {
        let names = ["ops.example".to_owned(), "spiffe://shop/ops".to_owned()];
        vec![certificate(
            &signer.issue("ops", &names, purpose, at).unwrap().certificate,
        )]
    }

    #[test]
    fn certificates_are_classified_by_their_authority() {
        let now = SystemTime::now();
        let day = Duration::from_hours(24);
        let [peers, clients, other] =
            ["peers", "clients", "other"].map(|name| CertificateAuthority::create(name, now).unwrap());
        let [of_peers, of_clients] =
            [&peers, &clients].map(|signer| [certificate(&signer.pair().certificate)]);
        let trust = TrustStore::new(Some(&of_peers), Some(&of_clients)).unwrap();
        let identify = |chain: &[CertificateDer<'static>]| trust.identify(chain, UnixTime::now());
        assert_eq!(identify(&[]), ClientCertIdentity::Nothing);
        assert_eq!(
            identify(&chain(&peers, CertificatePurpose::Member, now)),
            ClientCertIdentity::Member
        );
        let names = CertificateNames {
            common_name: Some("ops".to_owned()),
            dns: vec!["ops.example".to_owned()],
            uris: vec!["spiffe://shop/ops".to_owned()],
            organizations: Vec::new(),
        };
        let client = identify(&chain(&clients, CertificatePurpose::Client, now));
        assert_eq!(client, ClientCertIdentity::Client(Arc::new(names)));
        for (chain, why) in [
            (
                chain(&other, CertificatePurpose::Client, now),
                "no CA that this server trusts",
            ),
            (
                chain(&clients, CertificatePurpose::Server, now),
                "not for clients",
            ),
            (
                chain(&clients, CertificatePurpose::Client, now - VALIDITY - day),
                "has expired",
            ),
            (
                chain(&peers, CertificatePurpose::Member, now - VALIDITY - day),
                "has expired",
            ),
            (
                chain(&clients, CertificatePurpose::Client, now + day * 2),
                "not valid yet",
            ),
        ] {
            match identify(&chain) {
                ClientCertIdentity::Rejected(text) => {
                    assert!(text.contains(why) && text.contains("(\"ops\")"), "{text}");
                }
                other => panic!("{why}: {other:?}"),
            }
        }
    }

    #[test]
    fn chain_expires_with_its_first_certificate_that_was_valid() {
        let now = SystemTime::now();
        let day = Duration::from_hours(24);
        let clients = CertificateAuthority::create("clients", now).unwrap();
        let trust = TrustStore::new(None, Some(&[certificate(&clients.pair().certificate)])).unwrap();
        let [late, soon, expired] =
            [now, now - day, now - VALIDITY - day].map(|at| chain(&clients, CertificatePurpose::Client, at));
        let all = [late, soon.clone(), expired].concat();
        let expiry = crate::chain_expiry(&all, UnixTime::now()).unwrap();
        let identify_at = |time| trust.identify(&soon, UnixTime::since_unix_epoch(time));
        let just_before = expiry.saturating_sub(Duration::from_millis(1));
        assert!(matches!(identify_at(just_before), ClientCertIdentity::Client(_)));
        assert!(matches!(identify_at(expiry), ClientCertIdentity::Rejected(_)));
    }

    #[test]
    fn clients_and_members_have_different_authorities() {
        let now = SystemTime::now();
        let peers = CertificateAuthority::create("peers", now).unwrap();
        let roots = [certificate(&peers.pair().certificate)];
        let derived = chain(&peers, CertificatePurpose::Client, now);
        for clients in [&roots[..], &derived] {
            let error = TrustStore::new(Some(&roots), Some(clients)).unwrap_err();
            assert!(error.to_string().contains("--client-ca"), "{error}");
        }
    }
}
