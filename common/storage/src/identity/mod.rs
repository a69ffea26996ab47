//! The identity of a data directory: a short text in the file `identity`, which is replaced as a whole and fsynced at every
//! change.

mod text;

use std::fmt;

use bytes::Bytes;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, NodeNumber};
use raftlog_model::member::RaftMember;

use crate::disk::{DataFileName, DiskBackend, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::StorageOpenError;
use crate::wal::WalRecoveryReport;

/// The version of the directory as a whole: which files it contains and their meaning.
pub const DIRECTORY_VERSION: u32 = 1;

const FILE: DataFileName = DataFileName::named("identity");
/// Longer than any valid identity.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The binary that created a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerBinaryKind {
    /// `raft-node`.
    Node,
    /// `raft-replicator`.
    Replicator,
}

impl fmt::Display for ServerBinaryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "raft-node",
            Self::Replicator => "raft-replicator",
        })
    }
}

/// The owner of a data directory.
///
/// A node forms in an order that distinguishes a lost log from an empty log. First the log gets its first batch, for
/// example a state. Only when that is persisted, `formed` is stored, and this happens before the first vote, the first
/// acknowledgement and the first record. [`DataDirectoryIdentity::check_log`] relies on it.
///
/// A replicator does the same with `cluster`. But its log may already contain any number of records, because they come
/// from the node, and the log also contains whether the replicator was paired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDirectoryIdentity {
    /// The binary that created the directory.
    pub binary: ServerBinaryKind,
    /// The node number from `--id`.
    pub node: NodeNumber,
    /// The member ID, created when the directory was first used. It owns the log.
    pub member: MemberId,
    /// The cluster to which it belongs, if any.
    pub cluster: Option<ClusterId>,
    /// For a node: it belongs to a formed cluster, and may vote and acknowledge.
    pub formed: bool,
    /// For a node: the members with which the cluster was bootstrapped.
    pub bootstrap: Vec<RaftMember>,
    /// For a replicator: the member ID of its node.
    pub paired: Option<MemberId>,
    /// For a node: it continued alone with the log of a cluster that had lost its majority.
    pub recovered: Option<IdentityBeforeForcedRecovery>,
    /// For a node: the version of a committed configuration that does not list it, reported by a voter. That
    /// configuration removed the node, unless its own log contains a later configuration.
    pub removed_by: Option<LogIndex>,
}

/// The identity of a member before it continued alone under a new identity. The log remains unchanged, and so does its
/// owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdentityBeforeForcedRecovery {
    /// The previous cluster.
    pub cluster: ClusterId,
    /// The owner of the log: the member that first used the directory.
    pub log_owner: MemberId,
    /// The index of the last record of the previous cluster. The next record starts the new cluster, and must be
    /// appended if it does not exist yet.
    pub after: LogIndex,
}

impl DataDirectoryIdentity {
    /// The identity of a new directory.
    pub fn new(binary: ServerBinaryKind, node: NodeNumber, member: MemberId) -> Self {
        Self {
            binary,
            node,
            member,
            cluster: None,
            formed: false,
            bootstrap: Vec::new(),
            paired: None,
            recovered: None,
            removed_by: None,
        }
    }

    /// The owner of the log in this directory.
    pub fn log_owner(&self) -> MemberId {
        self.recovered.map_or(self.member, |from| from.log_owner)
    }

    /// Reads the identity; `None` if the directory has none.
    pub fn load(disk: &mut dyn DiskBackend) -> Result<Option<Self>, StorageOpenError> {
        let data = match disk.execute(&DiskIoOp::Read {
            file: FILE,
            offset: 0,
            length: FILE_BYTES_MAX,
        }) {
            Ok(DiskOpOutcome::Data(data)) => data,
            Ok(other) => unreachable!("expected data, not {other:?}"),
            Err(error) if error.kind == DiskErrorKind::Missing => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let file = format!("{}/{FILE}", disk.directory());
        match text::parse(&data) {
            Ok(identity) => Ok(Some(identity)),
            Err(text::IdentityFileParseError::Version(found)) => Err(StorageOpenError::Version {
                file,
                found,
                expected: DIRECTORY_VERSION,
            }),
            Err(text::IdentityFileParseError::Bad { offset, problem }) => Err(StorageOpenError::Corrupt {
                file,
                offset: offset as u64,
                problem,
            }),
        }
    }

    /// The operation that stores the identity.
    pub fn store(&self) -> DiskIoOp {
        DiskIoOp::Replace {
            file: FILE,
            data: Bytes::from(self.to_string()),
        }
    }

    /// Returns an error if the directory belongs to another binary or node.
    pub fn check(
        &self,
        binary: ServerBinaryKind,
        node: NodeNumber,
        directory: &str,
    ) -> Result<(), StorageOpenError> {
        if self.binary != binary {
            return Err(StorageOpenError::Identity(format!(
                "data directory {directory} belongs to {}, not to {binary}: give each process its own --data-dir",
                self.binary
            )));
        }
        if self.node != node {
            return Err(StorageOpenError::Identity(format!(
                "data directory {directory} belongs to node {}, not to node {node}: start it with --id {}, or choose another --data-dir",
                self.node, self.node
            )));
        }
        Ok(())
    }

    /// Returns an error if the log does not match the identity. `identity` is `None` if the directory has none.
    pub fn check_log(
        identity: Option<&Self>,
        recovery: &WalRecoveryReport,
        directory: &str,
    ) -> Result<(), StorageOpenError> {
        const NODE_ADVICE: &str = "restore the missing file, or, if you can lose the operations that no other member has, move the directory away and start \
             empty, as a new member";
        let is = |binary| identity.is_some_and(|of| of.binary == binary);
        let belongs = identity.is_some_and(Self::belongs_to_cluster);
        let (problem, advice) = match identity {
            None if recovery.batches > 0 => ("a log but no identity file", NODE_ADVICE),
            Some(_) if is(ServerBinaryKind::Node) && belongs && recovery.batches == 0 => {
                ("the identity of a formed member but no log", NODE_ADVICE)
            }
            Some(_) if is(ServerBinaryKind::Node) && !belongs && recovery.last_index > 0 => (
                "a log with records but the identity of a member that was never formed",
                NODE_ADVICE,
            ),
            Some(_) if is(ServerBinaryKind::Replicator) && belongs && recovery.batches == 0 => (
                "the identity of a replicator that has executed but no log",
                "restore the log, or, if you can lose its parked operations and dead letters, move the directory away, and keep it, \
                 because it may be the only copy of the history; the replicator then receives and executes all operations again",
            ),
            _ => return Ok(()),
        };
        Err(StorageOpenError::Identity(format!(
            "data directory {directory} is corrupt: it has {problem}: {advice}"
        )))
    }

    fn belongs_to_cluster(&self) -> bool {
        match self.binary {
            ServerBinaryKind::Node => self.formed,
            ServerBinaryKind::Replicator => self.cluster.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, peer_address: &str) -> RaftMember {
        let client_address = "node1:5001".to_owned();
        RaftMember {
            id: MemberId::new(id).unwrap(),
            node: 1,
            peer_address: peer_address.into(),
            client_address,
            voter: id == 1,
        }
    }

    pub(super) fn formed() -> DataDirectoryIdentity {
        DataDirectoryIdentity {
            cluster: ClusterId::new(0xc1),
            formed: true,
            bootstrap: vec![
                member(1, "demo-0.demo-peers:5002"),
                member(2, "a b\n% ü"),
                member(3, ""),
            ],
            paired: MemberId::new(9),
            ..DataDirectoryIdentity::new(ServerBinaryKind::Node, 1, MemberId::new(1).unwrap())
        }
    }

    pub(super) fn recovered() -> DataDirectoryIdentity {
        let from = IdentityBeforeForcedRecovery {
            cluster: ClusterId::new(0xc0).unwrap(),
            log_owner: MemberId::new(7).unwrap(),
            after: LogIndex(9),
        };
        DataDirectoryIdentity {
            recovered: Some(from),
            removed_by: Some(LogIndex(12)),
            ..formed()
        }
    }

    #[test]
    fn recovered_member_keeps_the_owner_of_its_log() {
        assert_eq!(formed().log_owner(), formed().member);
        assert_eq!(recovered().log_owner(), MemberId::new(7).unwrap());
    }

    #[test]
    fn directory_of_another_binary_or_node_is_refused() {
        let identity = formed();
        assert_eq!(identity.check(ServerBinaryKind::Node, 1, "/d"), Ok(()));
        for (binary, node, names) in [
            (ServerBinaryKind::Node, 2, "node 1, not to node 2"),
            (
                ServerBinaryKind::Replicator,
                1,
                "raft-node, not to raft-replicator",
            ),
        ] {
            let line = identity.check(binary, node, "/d").unwrap_err().to_string();
            assert!(
                line.contains(names) && line.contains("/d") && !line.contains('\n'),
                "{line}"
            );
        }
    }

    #[test]
    fn log_must_match_the_identity() {
        let formed = formed();
        let unformed = DataDirectoryIdentity {
            formed: false,
            ..formed.clone()
        };
        let replicator = DataDirectoryIdentity {
            binary: ServerBinaryKind::Replicator,
            ..unformed.clone()
        };
        let alone = DataDirectoryIdentity {
            cluster: None,
            ..replicator.clone()
        };
        let log = |batches, last_index| WalRecoveryReport {
            last_index,
            batches,
            ..WalRecoveryReport::default()
        };
        for (identity, recovery, fits) in [
            (None, log(0, 0), true),
            (None, log(1, 0), false),
            (Some(&formed), log(0, 0), false),
            (Some(&formed), log(1, 0), true),
            (Some(&formed), log(2, 1), true),
            (Some(&unformed), log(0, 0), true),
            // The process died between the first batch and the identity.
            (Some(&unformed), log(1, 0), true),
            (Some(&unformed), log(2, 1), false),
            (Some(&replicator), log(0, 0), false),
            (Some(&replicator), log(1, 0), true),
            (Some(&replicator), log(2, 1), true),
            (Some(&alone), log(0, 0), true),
            // The process died between the first batch and the identity.
            (Some(&alone), log(1, 0), true),
            (Some(&alone), log(2, 1), true),
        ] {
            let checked = DataDirectoryIdentity::check_log(identity, &recovery, "/d");
            assert_eq!(checked.is_ok(), fits, "{identity:?} with {recovery:?}");
        }
    }
}
