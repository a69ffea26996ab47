//! Which connections a process accepts, and how it connects to the members of its cluster.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The use of TLS. A cluster changes from `off` to `require` without an interruption, step by step: each step is safe once all members
/// have made the previous step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Plaintext only
    #[default]
    Off,
    /// Accept both, and connect without TLS
    Allow,
    /// Accept both, and connect with TLS
    Prefer,
    /// TLS only
    Require,
}

impl TlsMode {
    /// Whether calls without TLS are served.
    pub fn accepts_plaintext(self) -> bool {
        self != Self::Require
    }

    /// Whether TLS connections are accepted.
    pub fn accepts_tls(self) -> bool {
        self != Self::Off
    }

    /// Whether connections to members use TLS.
    pub fn dials_tls(self) -> bool {
        matches!(self, Self::Prefer | Self::Require)
    }

    /// The name in flags, files and status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Allow => "allow",
            Self::Prefer => "prefer",
            Self::Require => "require",
        }
    }
}

impl fmt::Display for TlsMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// The modes for the members of the cluster and for its clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TlsModes {
    /// For members.
    pub peers: TlsMode,
    /// For clients.
    pub clients: TlsMode,
}

impl TlsModes {
    /// Whether a port for this audience accepts TLS.
    pub fn accept_tls(self, audience: PortAudience) -> bool {
        self.of(audience).any(TlsMode::accepts_tls)
    }

    /// Whether a port for this audience accepts plaintext.
    pub fn accept_plaintext(self, audience: PortAudience) -> bool {
        self.of(audience).any(TlsMode::accepts_plaintext)
    }

    fn of(self, audience: PortAudience) -> impl Iterator<Item = TlsMode> {
        let peers = (audience != PortAudience::Clients).then_some(self.peers);
        let clients = (audience != PortAudience::Members).then_some(self.clients);
        peers.into_iter().chain(clients)
    }
}

/// The callers that a port is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortAudience {
    /// Members of the cluster.
    Members,
    /// Clients.
    Clients,
    /// Members and clients.
    Both,
    /// Members, and clients that administer the cluster.
    Administration,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_port_accepts_all_that_either_mode_accepts() {
        let modes = TlsModes {
            peers: TlsMode::Require,
            clients: TlsMode::Off,
        };
        for (audience, tls, plaintext) in [
            (PortAudience::Members, true, false),
            (PortAudience::Clients, false, true),
            (PortAudience::Both, true, true),
        ] {
            let accepted = (modes.accept_tls(audience), modes.accept_plaintext(audience));
            assert_eq!(accepted, (tls, plaintext), "{audience:?}");
        }
    }
}
