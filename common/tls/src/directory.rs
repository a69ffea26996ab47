//! The files in the directory of a member, which `raftctl cert init` writes and `--tls-dir` reads.

/// The member's certificate, for other members and for clients.
pub const MEMBER_CERT: &str = "member.crt";
/// The key of [`MEMBER_CERT`].
pub const MEMBER_KEY: &str = "member.key";
/// The certificate of the CA of members.
pub const PEER_CA: &str = "peer-ca.crt";
/// The certificate of the CA of clients.
pub const CLIENT_CA: &str = "client-ca.crt";
/// The access rules.
pub const ACCESS: &str = "access.yaml";
