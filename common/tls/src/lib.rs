//! TLS for connections between nodes, replicators and clients, and to other servers ([`web`]). Members of a cluster use mutual TLS (mTLS).
//!
//! Two CAs are kept apart. The peer CA signs only the certificates of the members of one cluster; the client CA signs those of its clients.
//! A server accepts the handshake of every client that holds the key of its certificate, and decides afterwards whether to trust the
//! certificate ([`ClientCertIdentity`]): so a call is rejected with a message that says why, and a connection can be verified again when
//! trust changes.
//!
//! ```
//! use raftlog_tls::TlsMode;
//!
//! assert!(TlsMode::Allow.accepts_plaintext() && !TlsMode::Allow.dials_tls());
//! assert!(!TlsMode::Require.accepts_plaintext() && TlsMode::Require.dials_tls());
//! ```

mod anchors;
pub mod ca;
mod certificate;
mod client;
pub mod directory;
mod error;
mod files;
mod flaws;
mod mode;
mod reload;
pub mod secrets;
mod security;
mod server;
mod serving;
mod settings;
pub mod text_encoding;
mod trust;
mod verifier;
mod version;
pub mod web;

pub use certificate::{CertificateNames, chain_expiry, fingerprint, sha256};
pub use client::{MaybeTlsConnector, MaybeTlsStream, TlsClient};
pub use error::{PemError, TlsError};
pub use files::{ca_certificates, key_pair, provider};
pub use mode::{PortAudience, TlsMode, TlsModes};
pub use reload::FileChangeDetector;
pub use security::TlsReloader;
pub use settings::{ActiveTlsSettings, TlsFiles};
pub use trust::{ClientCertIdentity, TrustStore};
pub use version::TlsVersion;
