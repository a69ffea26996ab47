//! The versions of TLS.

use clap::ValueEnum;
use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

/// A version of TLS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum TlsVersion {
    /// TLS 1.2
    #[value(name = "1.2", alias = "TLS1.2")]
    Tls12,
    /// TLS 1.3
    #[default]
    #[value(name = "1.3", alias = "TLS1.3")]
    Tls13,
}

impl TlsVersion {
    pub(crate) fn and_later(self) -> &'static [&'static SupportedProtocolVersion] {
        static BOTH: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
        match self {
            Self::Tls12 => &BOTH,
            Self::Tls13 => &BOTH[..1],
        }
    }
}
