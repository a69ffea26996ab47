//! Who can reach a server, and what a stranger may do there. Loopback needs nothing; the network needs certificates or `--insecure`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use raftlog_net::address;
use raftlog_tls::{TlsMode, TlsModes};

use crate::rules::{AccessRules, Permission};

/// The two ways to the network. They end each message about a server that has neither.
const BOTH_WAYS: &str =
    "give --tls-dir with a directory from 'raftctl cert init HOST...', or --insecure to let everybody in";

/// What the flags of a server say about the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// Neither certificates nor `--insecure`: the server stays on loopback.
    Loopback,
    /// Certificates: TLS is required unless a mode is given, and anonymous clients have only what the rules grant.
    Certificates,
    /// `--insecure`: nothing is implied.
    Insecure,
}

impl Protection {
    /// The address to listen on without `--listen`.
    pub fn default_address(self) -> IpAddr {
        match self {
            Self::Loopback => address::loopback(),
            Self::Certificates | Self::Insecure => Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    /// Checks that a server may have this address.
    pub fn check(self, address: &ServerAddress) -> Result<(), ExposureError> {
        if self == Self::Loopback && !address.is_loopback() {
            return Err(ExposureError::Unprotected(address.clone()));
        }
        Ok(())
    }
}

/// An address at which a server listens or is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAddress {
    /// Where it is from, such as `--listen`.
    pub origin: &'static str,
    /// `HOST:PORT`.
    pub address: String,
}

impl ServerAddress {
    /// The value `address` of the flag or other source `origin`.
    pub fn new(origin: &'static str, address: &impl ToString) -> Self {
        Self {
            origin,
            address: address.to_string(),
        }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        address::is_loopback(&self.address)
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} has {}", self.origin, self.address)
    }
}

/// Why a server must not start, in one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum ExposureError {
    /// The address is beyond loopback, and the server has neither certificates nor `--insecure`.
    #[error("{0}, which is beyond loopback, and this server has no certificates: {BOTH_WAYS}")]
    Unprotected(ServerAddress),
    /// Members are served beyond loopback, and the server cannot tell them from strangers.
    #[error(
        "without a peer CA, anybody in the network could act as a member: give --tls-cert, --tls-key and --tls-ca, or {BOTH_WAYS}"
    )]
    NoPeerCa,
}

/// How far the addresses of a server reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// Loopback, because no flag says otherwise.
    Localhost,
    /// Loopback, by its flags.
    Loopback,
    /// The network, except for its port for members.
    NetworkForClients,
    /// The network.
    Network,
}

/// The modes that are `require` only because a server has certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ImpliedModes {
    pub(crate) peers: bool,
    pub(crate) clients: bool,
}

/// The modes in an access file, which replace those of the flags.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FileModes {
    pub(crate) peers: Option<TlsMode>,
    pub(crate) clients: Option<TlsMode>,
}

/// How a server is exposed. Access files change, so what follows from them is decided anew for each version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exposure {
    pub(crate) protection: Protection,
    pub(crate) reach: Reach,
    /// By the flags alone.
    pub(crate) implied: ImpliedModes,
    /// Whoever gives `--tls-dir` asks for a closed server.
    pub(crate) has_directory: bool,
}

impl Exposure {
    fn implied_beside(self, file: FileModes) -> ImpliedModes {
        ImpliedModes {
            peers: self.implied.peers && file.peers.is_none(),
            clients: self.implied.clients && file.clients.is_none(),
        }
    }

    /// The rules in force if the access file has none, or if there is no file; `None` lets every client do everything.
    pub(crate) fn default_rules(self, file: FileModes) -> Option<AccessRules> {
        if self.has_directory {
            // `raftctl cert issue` promises that a client without a group needs a rule.
            return Some(AccessRules::default());
        }
        // Whoever chooses a mode for loopback wants to try TLS, and has nobody to keep out.
        let tries_tls = self.reach <= Reach::Loopback && !self.implied_beside(file).clients;
        (self.protection == Protection::Certificates && !tries_tls).then(AccessRules::for_certificates)
    }

    /// What a server says at its start if it may be more closed or more open than its user expects. Each line continues its name.
    pub(crate) fn warnings(
        self,
        modes: TlsModes,
        file: FileModes,
        rules: Option<&AccessRules>,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let implied = self.implied_beside(file);
        for (is_implied, callers, flag) in [
            (implied.peers, "members", "--tls-peers"),
            (implied.clients, "clients", "--tls-clients"),
        ] {
            if is_implied && !self.has_directory {
                warnings.push(format!(
                    "refuses {callers} without TLS, because it has certificates: give {flag} require to confirm that, or {flag} allow to \
                     serve them"
                ));
            }
        }
        if self.reach == Reach::Localhost {
            warnings.push(format!(
                "listens only on loopback, so other hosts cannot reach it: for that, {BOTH_WAYS}"
            ));
        }
        if self.reach > Reach::Loopback && rules.is_none_or(|rules| rules.allow_anonymous(Permission::Admin))
        {
            warnings.push(
                "is open to the network: every client may read and change everything. To close it, give --tls-dir with a directory from \
                 'raftctl cert init HOST...' instead of --insecure, and grant anonymous clients nothing"
                    .to_owned(),
            );
        } else if self.reach == Reach::Network && modes.peers.accepts_plaintext() {
            warnings.push(format!(
                "is open to the network: TLS for members is {}, so anybody can act as one and avoid the access rules. To close it, give \
                 it certificates, and set --tls-peers require",
                modes.peers
            ));
        }
        if rules.is_some_and(AccessRules::are_for_certificates) {
            warnings.push(
                "has certificates and no access rules, so it serves only clients with a certificate of --client-ca: to admit others, name \
                 their permissions in anonymous in the file of --access, or give --insecure"
                    .to_owned(),
            );
        }
        warnings
    }
}
