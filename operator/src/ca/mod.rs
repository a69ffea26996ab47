//! The certificates of a cluster, as pure functions of the existing certificates, the time and the nodes' reports.
//!
//! A cluster has two CAs. The peer CA signs the certificate by which nodes recognize each other. The serving CA signs the
//! certificate for clients, whose key other containers of the pod have, too: it must not be a way to pass for a node.

pub mod certificate;
pub mod certificate_set;
pub mod mode;
pub mod trust;

pub use certificate::{CertificateWithKey, UnixSeconds};
pub use certificate_set::CaAndNodeCertificates;
pub use trust::{MemberTlsState, NodeTlsReport};
