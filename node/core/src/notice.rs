//! Events that a node reports as a line of its log.

use std::fmt;
use std::time::Duration;

use raftlog_raft::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};

/// One event. Its `Display` is the whole line.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// A data directory was used for the first time.
    NewMember {
        /// The reporting node.
        node: NodeNumber,
        /// The new member ID.
        member: MemberId,
    },
    /// The node formed or joined a cluster.
    Formed {
        /// The reporting node.
        node: NodeNumber,
        /// The cluster's ID.
        cluster: ClusterId,
    },
    /// A snapshot is on disk.
    SnapshotTaken {
        /// The reporting node.
        node: NodeNumber,
        /// The last operation in the snapshot.
        index: OperationIndex,
        /// The size of the snapshot.
        bytes: u64,
        /// Time since the first data from the replicator.
        took: Duration,
    },
    /// An event of the consensus core.
    Consensus(raftlog_raft::effect::Notice),
    /// Any other event.
    Plain {
        /// The reporting node.
        node: NodeNumber,
        /// The line without its beginning, "Node N".
        what: String,
    },
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NewMember { node, member } => write!(f, "Node {node} starts as new member {member}"),
            Self::Formed { node, cluster } => write!(f, "Node {node} belongs to cluster {cluster}"),
            Self::SnapshotTaken {
                node, index, bytes, ..
            } => write!(f, "Node {node} took a snapshot at index {index} ({bytes} bytes)"),
            Self::Consensus(notice) => notice.fmt(f),
            Self::Plain { node, what } => write!(f, "Node {node} {what}"),
        }
    }
}
