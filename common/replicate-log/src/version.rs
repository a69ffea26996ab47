//! A node and its own replicator have the same version, so they negotiate nothing.
//!
//! Both state their version in the headers of `ReplicateLog`. A replicator rejects the call of another version. A node sends its hello
//! only after the headers of the response, because a replicator that makes no check may act on a hello.

use std::fmt;

/// Metadata of the request and of the response of `ReplicateLog`, also of a rejection: the version of the sender.
pub const VERSION_KEY: &str = "raftlog-version";

/// A longer version is cut, because it appears in logs and in the status.
const VERSION_BYTES_MAX: usize = 64;
/// The versions that state none.
const UNSTATED: &str = "0.5.0 or earlier";

/// A node and its replicator have different versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionMismatch {
    node: String,
    replicator: String,
}

impl VersionMismatch {
    /// Checks the version that a node has stated to a replicator of version `own`.
    pub fn check_node(own: &str, stated: Option<&[u8]>) -> Result<(), Self> {
        other_version(own, stated).map_or(Ok(()), |node| {
            let replicator = own.to_owned();
            Err(Self { node, replicator })
        })
    }

    /// Checks the version that a replicator has stated to a node of version `own`.
    pub fn check_replicator(own: &str, stated: Option<&[u8]>) -> Result<(), Self> {
        other_version(own, stated).map_or(Ok(()), |replicator| {
            let node = own.to_owned();
            Err(Self { node, replicator })
        })
    }
}

/// The stated version in printable form, unless it is `own`.
fn other_version(own: &str, stated: Option<&[u8]>) -> Option<String> {
    let Some(stated) = stated else {
        return Some(UNSTATED.to_owned());
    };
    let shown = stated.get(..VERSION_BYTES_MAX).unwrap_or(stated);
    (stated != own.as_bytes()).then(|| shown.escape_ascii().to_string())
}

impl fmt::Display for VersionMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, replicator } = self;
        write!(
            f,
            "the node has version {node} and its replicator has version {replicator}: run both with the same version"
        )
    }
}

impl std::error::Error for VersionMismatch {}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "0.6.0";

    #[test]
    fn only_the_same_version_is_accepted() {
        for check in [VersionMismatch::check_node, VersionMismatch::check_replicator] {
            assert_eq!(check(OWN, Some(OWN.as_bytes())), Ok(()));
            for other in [None, Some(""), Some("0.6.1"), Some("0.6.0-dev"), Some("0.6")] {
                assert!(check(OWN, other.map(str::as_bytes)).is_err(), "{other:?}");
            }
        }
    }

    #[test]
    fn both_sides_name_both_versions_in_the_same_words() {
        let at_replicator = VersionMismatch::check_node("0.6.1", Some(b"0.6.0"));
        let at_node = VersionMismatch::check_replicator("0.6.0", Some(b"0.6.1"));
        assert_eq!(at_replicator, at_node);
        assert_eq!(
            VersionMismatch::check_node(OWN, None).unwrap_err().to_string(),
            "the node has version 0.5.0 or earlier and its replicator has version 0.6.0: run both with the same version"
        );
    }

    #[test]
    fn odd_version_is_shown_in_one_short_line() {
        let odd = b"\t\xff".repeat(10_000);
        let line = VersionMismatch::check_node(OWN, Some(&odd))
            .unwrap_err()
            .to_string();
        assert!(line.len() < 400, "{line}");
        assert!(
            line.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()),
            "{line}"
        );
    }
}
