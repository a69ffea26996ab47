//! The TLS settings of a process, as its files say at one moment.

use std::cmp::Ordering;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;
use tokio_util::sync::CancellationToken;

use crate::certificate::{CertificateUsage, validity};
use crate::client::TlsClient;
use crate::error::TlsError;
use crate::files::{MissingFilePolicy, ca_certificates, key_pair};
use crate::flaws::{self, CertificateRequirements};
use crate::mode::{PortAudience, TlsMode, TlsModes};
use crate::server::{self, ServerCertResolver};
use crate::serving::ServingCertificates;
use crate::trust::{ClientCertIdentity, TrustStore};
use crate::version::TlsVersion;

/// The files with certificates and keys, and what they are used for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of this member, which other members see.
    pub peer_cert: Option<PathBuf>,
    /// Its key.
    pub peer_key: Option<PathBuf>,
    /// The CA of members.
    pub peer_ca: Option<PathBuf>,
    /// The certificates for clients, if they get others. A client gets the first of a CA that it lists, or else the first that can be
    /// used.
    pub serving_cert: Vec<PathBuf>,
    /// Their keys.
    pub serving_key: Vec<PathBuf>,
    /// The CA of clients.
    pub client_ca: Option<PathBuf>,
    /// Whether the process connects to members, and needs a certificate for that.
    pub for_dialing: bool,
    /// The host at which members reach the process, if that is certain.
    pub peer_host: Option<String>,
    /// Hosts at which clients may reach the process. A certificate need not be for them, but a renewal must not lose them.
    pub client_hosts: Vec<String>,
    /// The oldest version of TLS that clients may use.
    pub min_version: TlsVersion,
}

impl TlsFiles {
    /// All paths that are given.
    pub fn paths(&self) -> Vec<PathBuf> {
        let Self {
            peer_cert,
            peer_key,
            peer_ca,
            serving_cert,
            serving_key,
            client_ca,
            ..
        } = self;
        let paths = [peer_cert, peer_key, peer_ca, client_ca].into_iter().flatten();
        paths.chain(serving_cert).chain(serving_key).cloned().collect()
    }

    /// Checks that certificates and keys are given in pairs.
    pub fn check(&self) -> Result<(), TlsError> {
        let count = |file: &Option<PathBuf>| usize::from(file.is_some());
        for (certs, keys, flags) in [
            (
                count(&self.peer_cert),
                count(&self.peer_key),
                ["--tls-cert", "--tls-key"],
            ),
            (
                self.serving_cert.len(),
                self.serving_key.len(),
                ["--serving-cert", "--serving-key"],
            ),
        ] {
            let [given, missing] = match certs.cmp(&keys) {
                Ordering::Greater => flags,
                Ordering::Less => [flags[1], flags[0]],
                Ordering::Equal => continue,
            };
            return Err(TlsError::Unpaired(given, missing));
        }
        Ok(())
    }
}

/// The certificates, keys and CAs in the files.
#[derive(Debug, Default)]
pub(crate) struct TlsKeyMaterial {
    trust: TrustStore,
    /// The earliest end of the validity of an own certificate, in seconds since 1970.
    expires: Option<i64>,
    /// The earliest end of the validity of an own certificate, a certificate in its chain, or a trusted CA.
    pub(crate) any_expires: Option<i64>,
    peer: Option<Arc<CertifiedKey>>,
    server: Option<Arc<ServerConfig>>,
    /// For ports on which clients may use an older version of TLS.
    server_for_clients: Option<Arc<ServerConfig>>,
    client: Option<TlsClient>,
    serving: ServingCertificates,
}

impl TlsKeyMaterial {
    /// Reads the files. `previous` is the material in force: this fails if others would reject a certificate now for a new reason.
    pub(crate) fn read(
        files: &TlsFiles,
        missing: MissingFilePolicy,
        previous: &Self,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let exists = |path: &&PathBuf| missing.is_given(path);
        let pair = |cert: &Option<PathBuf>, key: &Option<PathBuf>| {
            let cert = cert.as_ref().filter(exists);
            let key = key.as_ref().filter(exists);
            let pair = cert.zip(key).map(|(cert, key)| key_pair(cert, key));
            pair.transpose().map(|pair| pair.map(Arc::new))
        };
        let roots = |path: &Option<PathBuf>| {
            let path = path.as_ref().filter(exists);
            path.map(|path: &PathBuf| ca_certificates(path)).transpose()
        };
        let peer = pair(&files.peer_cert, &files.peer_key)?;
        let serving: Vec<_> = files.serving_cert.iter().zip(&files.serving_key).collect();
        let serving =
            ServingCertificates::read(&serving, missing, &previous.serving, &files.client_hosts, now)?;
        let peer_ca = roots(&files.peer_ca)?;
        let client_ca = roots(&files.client_ca)?;
        let trust = TrustStore::new(peer_ca.as_deref(), client_ca.as_deref())?.after(&previous.trust);
        let chains = || peer.iter().chain(serving.pairs()).map(|pair| &pair.cert);
        let expires = earliest_end(chains().filter_map(|chain| chain.first()));
        let any_expires = earliest_end(chains().flatten().chain(trust.certificates()));
        let client = match &trust.peers {
            Some(anchors) if peer.is_some() => Some(TlsClient::trusting(anchors.clone(), peer.clone())?),
            _ => None,
        };
        let certificates = ServerCertResolver::new(peer.clone(), serving.pairs())?.map(Arc::new);
        let server = |oldest| {
            let config = certificates
                .clone()
                .map(|all| server::config(all, &trust, oldest));
            config.transpose().map(|config| config.map(Arc::new))
        };
        let material = Self {
            expires,
            any_expires,
            peer,
            server: server(TlsVersion::Tls13)?,
            server_for_clients: server(files.min_version)?,
            client,
            serving,
            trust,
        };
        let worsening = material.new_flaw(files, previous, now);
        worsening.map(TlsError::Worse).map_or(Ok(material), Err)
    }

    /// The requirements for the certificate of a member. Without a peer CA, the certificate only serves clients.
    fn of_member<'a>(&'a self, files: &TlsFiles, hosts: &'a [String]) -> CertificateRequirements<'a> {
        let peers = self.trust.peers.as_ref();
        let usages: &[CertificateUsage] = if peers.is_some() && files.for_dialing {
            &[CertificateUsage::Server, CertificateUsage::Client]
        } else {
            &[CertificateUsage::Server]
        };
        CertificateRequirements { usages, hosts, peers }
    }

    /// Why others would reject the certificate of this member, if they had no such reason before. The cause may also be the peer CA.
    fn new_flaw(&self, files: &TlsFiles, previous: &Self, now: UnixTime) -> Option<String> {
        let new = &self.peer.as_ref()?.cert;
        let before = &previous.peer.as_ref()?.cert;
        let mut hosts = Vec::from_iter(files.peer_host.clone());
        if files.serving_cert.is_empty() {
            hosts.extend_from_slice(&files.client_hosts);
        }
        let needs = self.of_member(files, &hosts);
        let known = previous.of_member(files, &hosts).flaws(before, now);
        let defect = flaws::added(needs.flaws(new, now), &known).or_else(|| needs.renaming(new, before))?;
        Some(defect.in_file(files.peer_cert.as_ref()?))
    }

    /// Why others reject a certificate that is in use in these modes.
    fn flaw(&self, files: &TlsFiles, modes: TlsModes, now: UnixTime) -> Option<String> {
        let of_peer = |needs: CertificateRequirements<'_>| {
            let flaws = needs.flaws(&self.peer.as_ref()?.cert, now);
            Some(flaws.first()?.in_file(files.peer_cert.as_ref()?))
        };
        let for_members = || of_peer(self.of_member(files, files.peer_host.as_slice()));
        let for_clients = || match self.serving.pairs().next() {
            Some(_) => self.serving.flaw(&files.serving_cert, now),
            None => of_peer(CertificateRequirements {
                usages: &[CertificateUsage::Server],
                hosts: &[],
                peers: None,
            }),
        };
        let defect = modes.peers.accepts_tls().then(for_members).flatten();
        defect.or_else(|| modes.clients.accepts_tls().then(for_clients).flatten())
    }

    /// Checks that the material suffices for the modes.
    fn check(&self, modes: TlsModes, for_dialing: bool) -> Result<(), TlsError> {
        let TlsModes { peers, clients } = modes;
        let is_complete = self.server.is_some() && !self.trust.peer_ca_fingerprints().is_empty();
        if peers != TlsMode::Off && !(is_complete && (self.client.is_some() || !for_dialing)) {
            return Err(TlsError::IncompleteForMembers(peers));
        }
        if clients != TlsMode::Off && self.server.is_none() {
            return Err(TlsError::IncompleteForClients(clients));
        }
        Ok(())
    }
}

fn earliest_end<'a>(certificates: impl Iterator<Item = &'a CertificateDer<'static>>) -> Option<i64> {
    let validities = certificates.filter_map(|certificate| validity(certificate).ok());
    validities.map(|validity| *validity.end()).min()
}

/// The settings that are in force.
#[derive(Debug)]
pub struct ActiveTlsSettings {
    /// Which connections are accepted, and made.
    pub modes: TlsModes,
    pub(crate) material: Arc<TlsKeyMaterial>,
    /// Why others reject a certificate in use, or why a preferred certificate for clients is not in use.
    pub(crate) problem: Option<String>,
    /// Cancelled once other settings are in force.
    pub(crate) end: CancellationToken,
}

impl ActiveTlsSettings {
    /// A flawed certificate is better than none: the clock may be wrong for a moment, or nobody may depend on what it lacks.
    pub(crate) fn new(
        modes: TlsModes,
        material: Arc<TlsKeyMaterial>,
        files: &TlsFiles,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        material.check(modes, files.for_dialing)?;
        let defect = material.flaw(files, modes, now);
        let defect = defect.map(|defect| format!("connections with TLS may fail, as {defect}"));
        Ok(Self {
            modes,
            problem: defect.or_else(|| material.serving.problem.clone()),
            material,
            end: CancellationToken::new(),
        })
    }

    /// The fingerprints of the peer CAs that are trusted.
    pub fn peer_ca_fingerprints(&self) -> &[String] {
        self.material.trust.peer_ca_fingerprints()
    }

    /// The earliest end of the validity of an own certificate, in seconds since 1970. The operator tells by it which certificate is in use, so
    /// CAs do not count.
    pub fn expires(&self) -> Option<i64> {
        self.material.expires
    }

    /// The settings for handshakes on a port for this audience; `None` if the port accepts no TLS.
    pub fn server(&self, audience: PortAudience) -> Option<&Arc<ServerConfig>> {
        let config = match audience {
            PortAudience::Clients | PortAudience::Both if self.modes.clients.accepts_tls() => {
                &self.material.server_for_clients
            }
            _ => &self.material.server,
        };
        config.as_ref().filter(|_| self.modes.accept_tls(audience))
    }

    /// How to connect to members with TLS; `None` without a certificate.
    pub fn client(&self) -> Option<&TlsClient> {
        self.material.client.as_ref()
    }

    /// How to connect to members; `None` for connections without TLS.
    pub fn to_members(&self) -> Option<&TlsClient> {
        self.client().filter(|_| self.modes.peers.dials_tls())
    }

    /// Returns once other settings are in force.
    pub fn replaced(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        self.end.clone().cancelled_owned()
    }

    /// Verifies the certificate chain that a client presented at that time.
    pub fn identify(&self, chain: &[CertificateDer<'static>], at: UnixTime) -> ClientCertIdentity {
        self.material.trust.identify(chain, at)
    }
}
