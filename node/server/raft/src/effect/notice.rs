//! Notices: events for the log of the process.

use std::fmt;
use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, NodeNumber, Term};
use raftlog_model::member::RaftMember;

use crate::membership::MembershipConfig;

/// How a leader was elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionCause {
    /// By an election after a timeout.
    Election,
    /// By a leadership transfer from the previous leader.
    Transfer,
}

impl fmt::Display for ElectionCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Election => "election",
            Self::Transfer => "transfer",
        })
    }
}

/// An event for the log of the process. [`fmt::Display`] formats its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftNotice {
    /// This member became leader.
    BecameLeader {
        /// Its node number.
        node: NodeNumber,
        /// The term.
        term: Term,
        /// How it was elected.
        by: ElectionCause,
    },
    /// This leader stepped down.
    SteppedDown {
        /// Its node number.
        node: NodeNumber,
        /// The term in which it led.
        term: Term,
        /// The reason.
        why: &'static str,
    },
    /// This member follows a new leader.
    FollowsLeader {
        /// Its node number.
        node: NodeNumber,
        /// The leader's node number; 0 if no configuration that this member holds lists the leader.
        leader: NodeNumber,
        /// The term.
        term: Term,
    },
    /// This member starts an election.
    CampaignStarted {
        /// Its node number.
        node: NodeNumber,
        /// The term.
        term: Term,
        /// Whether the leader asked for it (TimeoutNow).
        transfer: bool,
    },
    /// The entries of the leader contradict this member's log: one of the two is corrupt.
    EntriesRejected {
        /// Its node number.
        node: NodeNumber,
        /// The leader's node number.
        leader: NodeNumber,
        /// The contradiction.
        why: String,
    },
    /// This leader has started a leadership transfer.
    TransferStarted {
        /// Its node number.
        node: NodeNumber,
        /// The target's node number.
        target: NodeNumber,
        /// The reason, if the leader started the transfer itself.
        why: Option<&'static str>,
    },
    /// The disk has pending writes and completes none.
    DiskStalled {
        /// Its node number.
        node: NodeNumber,
        /// For how long.
        stalled_for: Duration,
    },
    /// A stalled disk has completed a write.
    DiskRecovered {
        /// Its node number.
        node: NodeNumber,
        /// The length of the stall.
        after: Duration,
    },
    /// This leader has started a membership change.
    MembershipChangeStarted {
        /// Its node number.
        node: NodeNumber,
        /// Members before the change.
        before: MembershipSummary,
        /// Members after the change.
        after: MembershipSummary,
    },
    /// A member has moved, and this leader changes its addresses in the configuration.
    MemberMoved {
        /// The leader's node number.
        node: NodeNumber,
        /// The member's node number.
        member: NodeNumber,
        /// The new address for nodes.
        peer_address: String,
        /// The new address for clients.
        client_address: String,
    },
    /// The last configuration of a membership change is committed.
    MembershipChangeCommitted {
        /// Its node number.
        node: NodeNumber,
        /// Version of the configuration.
        version: LogIndex,
        /// Its members.
        members: MembershipSummary,
    },
    /// All members support a higher feature level, and this leader has appended it.
    FeatureLevelRaised {
        /// Its node number.
        node: NodeNumber,
        /// The previous level.
        from: FeatureLevel,
        /// The new level.
        to: FeatureLevel,
    },
    /// The cluster is at a feature level that this member does not support.
    FeatureLevelUnsupported {
        /// Its node number.
        node: NodeNumber,
        /// The level of the cluster.
        level: FeatureLevel,
        /// The levels that this member supports.
        supports: FeatureLevelRange,
    },
}

impl fmt::Display for RaftNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BecameLeader { node, term, by } => {
                write!(f, "Node {node} became Leader of term {term} by {by}")
            }
            Self::SteppedDown { node, term, why } => {
                write!(f, "Node {node} stepped down as Leader of term {term}: {why}")
            }
            Self::FollowsLeader {
                node,
                leader: 0,
                term,
            } => {
                // A new member does not hold the configuration with its leader yet.
                write!(f, "Node {node} follows the Leader of term {term}")
            }
            Self::FollowsLeader { node, leader, term } => {
                write!(f, "Node {node} follows Leader {leader} in term {term}")
            }
            Self::CampaignStarted {
                node,
                term,
                transfer: false,
            } => {
                write!(
                    f,
                    "Node {node} heard of no Leader in time and campaigns for term {term}"
                )
            }
            Self::CampaignStarted {
                node,
                term,
                transfer: true,
            } => {
                write!(
                    f,
                    "Node {node} was told by the Leader to take over and campaigns for term {term}"
                )
            }
            Self::EntriesRejected { node, leader, why } => {
                write!(
                    f,
                    "Node {node} refuses entries of Leader {leader}: {why}; compare the replicas by 'raftctl verify' before \
                     restarting either"
                )
            }
            Self::TransferStarted { node, target, why } => {
                write!(f, "Leader Node {node} hands leadership over to Node {target}")?;
                why.map_or(Ok(()), |why| write!(f, ": {why}"))
            }
            Self::DiskStalled { node, stalled_for } => {
                write!(
                    f,
                    "Node {node} waits for its disk, which has completed nothing for {stalled_for:.1?}, and stands in no \
                     election until it does"
                )
            }
            Self::DiskRecovered { node, after } => {
                write!(
                    f,
                    "Node {node} goes on: its disk completed a write after {after:.1?}"
                )
            }
            Self::MembershipChangeStarted { node, before, after } => {
                write!(
                    f,
                    "Leader Node {node} changes the members: from {before} to {after}"
                )
            }
            Self::MemberMoved {
                node,
                member,
                peer_address,
                client_address,
            } => {
                write!(
                    f,
                    "Leader Node {node} lists Node {member} at its new address {peer_address}"
                )?;
                if client_address == peer_address {
                    return Ok(());
                }
                write!(f, ", and for clients at {client_address}")
            }
            Self::MembershipChangeCommitted {
                node,
                version,
                members,
            } => {
                write!(
                    f,
                    "Leader Node {node} committed configuration {version}: {members}"
                )
            }
            Self::FeatureLevelRaised { node, from, to } => {
                let why = if *to == FeatureLevel::SERVED_MIN {
                    "this version serves at no lower level"
                } else {
                    "every member supports it"
                };
                write!(
                    f,
                    "Leader Node {node} raises the cluster's feature level from {from} to {to}, as {why}"
                )
            }
            Self::FeatureLevelUnsupported {
                node,
                level,
                supports,
            } => {
                let why = supports.check(*level).err();
                let why = why.map_or_default(|why| why.to_string());
                write!(f, "Node {node} cannot follow any more: {why}")
            }
        }
    }
}

/// The members of a configuration as node numbers, in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipSummary {
    /// The voters.
    pub voters: Vec<NodeNumber>,
    /// The learners.
    pub learners: Vec<NodeNumber>,
}

impl MembershipSummary {
    /// The members of a configuration; of a joint configuration, those after the change.
    pub fn of(configuration: &MembershipConfig) -> Self {
        let numbers = |is_listed: fn(&RaftMember) -> bool| {
            let members = configuration
                .remaining_members()
                .filter(|member| is_listed(member));
            let mut numbers: Vec<NodeNumber> = members.map(|member| member.node).collect();
            numbers.sort_unstable();
            numbers
        };
        Self {
            voters: numbers(|member| member.voter),
            learners: numbers(|member| !member.voter),
        }
    }
}

/// `voters 1, 2, 3` or `voters 1, 2, 3 and learners 4`.
impl fmt::Display for MembershipSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |numbers: &[NodeNumber]| {
            let texts: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            texts.join(", ")
        };
        write!(f, "voters {}", list(&self.voters))?;
        if !self.learners.is_empty() {
            write!(f, " and learners {}", list(&self.learners))?;
        }
        Ok(())
    }
}
