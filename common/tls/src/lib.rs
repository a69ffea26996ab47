//! TLS for connections between nodes, replicators and clients, and to other servers ([`web`]). Members of a cluster use mutual TLS (mTLS).
//!
//! Two CAs are kept apart. The peer CA signs only the certificates of the members of one cluster; the client CA signs
//! those of its clients. A server accepts the handshake of every client that holds the key of its certificate, and decides afterwards
//! whether to trust the certificate ([`Presented`]): so a call is refused with a message that says why, and a connection can be judged
//! again when trust changes.
//!
//! ```
//! use raftlog_tls::Mode;
//!
//! assert!(Mode::Allow.accepts_plaintext() && !Mode::Allow.dials_tls());
//! assert!(!Mode::Require.accepts_plaintext() && Mode::Require.dials_tls());
//! ```

mod anchors;
pub mod ca;
mod certificate;
mod client;
mod error;
mod files;
mod flaws;
mod mode;
mod reload;
pub mod saved;
pub mod secrets;
mod security;
mod server;
mod serving;
mod settings;
mod trust;
mod verifier;
mod version;
pub mod web;

pub use certificate::{Names, chain_expiry, fingerprint, sha256};
pub use client::{Client, Connector, Stream};
pub use error::{PemError, TlsError};
pub use files::{ca_certificates, key_pair};
pub use mode::{Audience, Mode, Modes};
pub use reload::Changes;
pub use security::Security;
pub use settings::{Files, Settings};
pub use trust::{Presented, Trust};
pub use version::Version;
