//! Events that a node reports as a line of its log.

use std::fmt;
use std::time::Duration;

use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_raft::effect::RaftNotice;

/// One event. Its `Display` is the whole line.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeDiagnosticNotice {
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
    /// A warning: the state machine emits the cluster's first outputs for old operations.
    OutputsForHistory {
        /// The reporting node.
        node: NodeNumber,
        /// The last of the old operations.
        through: OperationIndex,
    },
    /// An event of consensus.
    Consensus(RaftNotice),
    /// Any other event that an administrator should look into.
    Warning {
        /// The reporting node.
        node: NodeNumber,
        /// The line without its beginning, "Node N".
        what: String,
    },
    /// Any other event.
    Info {
        /// The reporting node.
        node: NodeNumber,
        /// The line without its beginning, "Node N".
        what: String,
    },
}

impl NodeDiagnosticNotice {
    /// Whether an administrator should look into it.
    pub fn is_warning(&self) -> bool {
        matches!(
            self,
            Self::Warning { .. }
                | Self::OutputsForHistory { .. }
                | Self::Consensus(
                    RaftNotice::EntriesRejected { .. }
                        | RaftNotice::DiskStalled { .. }
                        | RaftNotice::FeatureLevelUnsupported { .. }
                )
        )
    }

    /// The term that the event is about. It can differ from the node's term by the time that the event is logged.
    pub fn term(&self) -> Option<Term> {
        match self {
            Self::Consensus(
                RaftNotice::BecameLeader { term, .. }
                | RaftNotice::SteppedDown { term, .. }
                | RaftNotice::FollowsLeader { term, .. }
                | RaftNotice::CampaignStarted { term, .. },
            ) => Some(*term),
            _ => None,
        }
    }

    /// The other node that the event is about, if its number is known.
    pub fn peer(&self) -> Option<NodeNumber> {
        match self {
            Self::Consensus(
                RaftNotice::FollowsLeader { leader: peer, .. }
                | RaftNotice::EntriesRejected { leader: peer, .. }
                | RaftNotice::TransferStarted { target: peer, .. }
                | RaftNotice::MemberMoved { member: peer, .. },
            ) => Some(*peer).filter(|&peer| peer != 0),
            _ => None,
        }
    }

    /// The operation that the event is about.
    pub fn index(&self) -> Option<OperationIndex> {
        match self {
            Self::SnapshotTaken { index, .. } => Some(*index),
            _ => None,
        }
    }
}

impl fmt::Display for NodeDiagnosticNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NewMember { node, member } => write!(f, "Node {node} starts as new member {member}"),
            Self::Formed { node, cluster } => write!(f, "Node {node} belongs to cluster {cluster}"),
            Self::SnapshotTaken {
                node, index, bytes, ..
            } => write!(f, "Node {node} took a snapshot at index {index} ({bytes} bytes)"),
            Self::OutputsForHistory { node, through } => write!(
                f,
                "Node {node}: its state machine emits outputs for the history up to operation {through}. They are appended once it has \
                 caught up and this node leads, and consumers deliver them: unless that is wanted, stop it, and emit only for later operations"
            ),
            Self::Consensus(notice) => notice.fmt(f),
            Self::Warning { node, what } | Self::Info { node, what } => write!(f, "Node {node} {what}"),
        }
    }
}
