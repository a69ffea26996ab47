//! The TLS settings of a process, as its files say at one moment.

use std::cmp::Ordering;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio_util::sync::CancellationToken;

use crate::certificate::expiry;
use crate::client::Client;
use crate::files::{authorities, key_pair};
use crate::mode::{Audience, Mode, Modes};
use crate::server::{self, Certificates};
use crate::serving::Serving;
use crate::trust::{Presented, Trust};

/// The files with certificates and keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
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
}

impl Files {
    /// All paths that are given.
    pub fn paths(&self) -> Vec<PathBuf> {
        let Self {
            peer_cert,
            peer_key,
            peer_ca,
            serving_cert,
            serving_key,
            client_ca,
            for_dialing: _,
        } = self;
        let paths = [peer_cert, peer_key, peer_ca, client_ca].into_iter().flatten();
        paths.chain(serving_cert).chain(serving_key).cloned().collect()
    }

    /// Checks that certificates and keys are given in pairs.
    pub fn check(&self) -> Result<(), String> {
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
            return Err(format!(
                "{given} is given without {missing}: give both, a certificate and its key"
            ));
        }
        Ok(())
    }
}

/// The certificates, keys and CAs in the files.
#[derive(Debug, Default)]
pub(crate) struct Material {
    trust: Trust,
    /// The earliest end of the validity of an own certificate, in seconds since 1970.
    pub(crate) expires: Option<i64>,
    server: Option<Arc<ServerConfig>>,
    client: Option<Client>,
    serving: Serving,
}

impl Material {
    /// Reads the files. Files that do not exist count as not given if `may_lack` says so: Kubernetes adds them later. `previous` is the
    /// material in force.
    pub(crate) fn read(files: &Files, may_lack: bool, previous: &Self) -> Result<Self, String> {
        let exists = |path: &&PathBuf| !may_lack || path.exists();
        let pair = |cert: &Option<PathBuf>, key: &Option<PathBuf>| {
            let (cert, key) = (cert.as_ref().filter(exists), key.as_ref().filter(exists));
            let pair = cert.zip(key).map(|(cert, key)| key_pair(cert, key));
            pair.transpose().map(|pair| pair.map(Arc::new))
        };
        let roots = |path: &Option<PathBuf>| {
            let path = path.as_ref().filter(exists);
            path.map(|path: &PathBuf| authorities(path)).transpose()
        };
        let peer = pair(&files.peer_cert, &files.peer_key)?;
        let serving: Vec<_> = files.serving_cert.iter().zip(&files.serving_key).collect();
        let serving = Serving::read(&serving, may_lack, &previous.serving)?;
        let (peer_ca, client_ca) = (roots(&files.peer_ca)?, roots(&files.client_ca)?);
        let trust = Trust::new(peer_ca.as_deref(), client_ca.as_deref())?;
        let own = peer.iter().chain(serving.pairs());
        let expires: Result<Vec<i64>, String> =
            own.filter_map(|pair| pair.cert.first()).map(expiry).collect();
        let client = match &peer_ca {
            Some(authorities) if peer.is_some() => Some(Client::new(authorities, peer.clone())?),
            _ => None,
        };
        let certificates = Certificates::new(peer, serving.pairs())?;
        let server = certificates.map(|certificates| server::config(certificates, &trust));
        Ok(Self {
            trust,
            expires: expires?.into_iter().min(),
            server: server.transpose()?.map(Arc::new),
            client,
            serving,
        })
    }

    /// Checks that the material suffices for the modes.
    fn check(&self, modes: Modes, for_dialing: bool) -> Result<(), String> {
        let Modes { peers, clients } = modes;
        let is_complete = self.server.is_some() && !self.trust.peer_authorities().is_empty();
        if peers != Mode::Off && !(is_complete && (self.client.is_some() || !for_dialing)) {
            return Err(format!(
                "TLS for members of the cluster is set to {peers}, which needs a certificate, its key and the peer CA: give --tls-cert, \
                 --tls-key and --tls-ca"
            ));
        }
        if clients != Mode::Off && self.server.is_none() {
            return Err(format!(
                "TLS for clients is set to {clients}, which needs a certificate and its key: give --serving-cert and --serving-key, or \
                 --tls-cert and --tls-key"
            ));
        }
        Ok(())
    }
}

/// The settings that are in force.
#[derive(Debug)]
pub struct Settings {
    /// Which connections are accepted, and made.
    pub modes: Modes,
    pub(crate) material: Arc<Material>,
    /// Cancelled once other settings are in force.
    pub(crate) end: CancellationToken,
}

impl Settings {
    pub(crate) fn new(modes: Modes, material: Arc<Material>, for_dialing: bool) -> Result<Self, String> {
        material.check(modes, for_dialing)?;
        Ok(Self {
            modes,
            material,
            end: CancellationToken::new(),
        })
    }

    /// The fingerprints of the peer CAs that are trusted.
    pub fn peer_authorities(&self) -> &[String] {
        self.material.trust.peer_authorities()
    }

    /// The earliest end of the validity of an own certificate, in seconds since 1970.
    pub fn expires(&self) -> Option<i64> {
        self.material.expires
    }

    /// Why a preferred certificate for clients is not in use.
    pub(crate) fn problem(&self) -> Option<&String> {
        self.material.serving.problem.as_ref()
    }

    /// The settings for handshakes on a port for this audience; `None` if the port accepts no TLS.
    pub fn server(&self, audience: Audience) -> Option<&Arc<ServerConfig>> {
        self.material
            .server
            .as_ref()
            .filter(|_| self.modes.accept_tls(audience))
    }

    /// How to connect to members with TLS; `None` without a certificate.
    pub fn client(&self) -> Option<&Client> {
        self.material.client.as_ref()
    }

    /// How to connect to members; `None` for connections without TLS.
    pub fn to_members(&self) -> Option<&Client> {
        self.client().filter(|_| self.modes.peers.dials_tls())
    }

    /// Returns once other settings are in force.
    pub fn replaced(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        self.end.clone().cancelled_owned()
    }

    /// Judges the certificate chain that a client has shown at that time.
    pub fn identify(&self, chain: &[CertificateDer<'static>], at: UnixTime) -> Presented {
        self.material.trust.identify(chain, at)
    }
}
