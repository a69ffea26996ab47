//! A caller's knowledge of one node: its status, or the reason why there is none and the evidence that the node works nevertheless.

use raftlog_proto::v1::{Member, NodeStatus};
use serde::Serialize;

/// One node. Without a status, it counts as down unless `liveness_evidence` or the leader says otherwise.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeObservation {
    /// The address at which the node was queried.
    pub endpoint: String,
    /// Its status.
    pub status: Option<NodeStatus>,
    /// The error, if there is no status.
    pub unreachable: Option<StatusFetchError>,
    /// The node number of a member that another member lists, if it cannot be reached.
    pub unreachable_node: Option<u32>,
    /// That member.
    pub unreachable_member: Option<Member>,
    /// Another member lists it, and it is not among the endpoints.
    pub is_discovered: bool,
    /// The endpoint that has relayed the status, if `endpoint` cannot be reached from here.
    pub relayed_by: Option<String>,
    /// Present if the member is unreachable from here, but does not count as down.
    pub liveness_evidence: Option<LivenessEvidence>,
    /// The member is unreachable from here, and a probe shows that it serves no clients.
    pub fails_probe: bool,
}

impl NodeObservation {
    /// A node that has given its status.
    pub fn responded(endpoint: String, status: NodeStatus) -> Self {
        Self {
            endpoint,
            status: Some(status),
            ..Self::default()
        }
    }

    /// The number of the node, if it or another member tells.
    pub fn number(&self) -> Option<u32> {
        self.status
            .as_ref()
            .map(|status| status.node)
            .or(self.unreachable_node)
    }

    /// Why there is no status.
    pub fn unreachable_reason(&self) -> Option<UnreachableReason> {
        self.unreachable.as_ref().map(|error| error.kind)
    }

    /// Why there is no status, as one line for users.
    pub fn error(&self) -> &str {
        self.unreachable
            .as_ref()
            .map_or("no answer", |error| &error.message)
    }
}

/// Why an address gives no status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreachableReason {
    /// Nothing listens there.
    ConnectionRefused,
    /// The connection or the response takes too long.
    TimedOut,
    /// Another member responds there.
    OtherNode,
    /// No port-forward leads to it.
    NoPortForward,
    /// The server and raftctl disagree about TLS or credentials.
    Untrusted,
    /// Any other error.
    Failed,
}

/// The error of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusFetchError {
    kind: UnreachableReason,
    message: String,
}

impl StatusFetchError {
    /// `message` is one line.
    pub fn new(kind: UnreachableReason, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }
}

/// The evidence about a member that gives no status here, and that nothing shows to be down.
#[derive(Clone, Copy, Debug, Serialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum LivenessEvidence {
    /// It has completed a call as leader, through a follower.
    Leads,
    /// A follower has heard from it as leader since the caller began to ask.
    HeardByFollower,
    /// The leader hears from it.
    AnswersLeader,
    /// Nothing else is known.
    Unknown,
}

impl LivenessEvidence {
    pub(crate) const ALL: [Self; 4] = [
        Self::Leads,
        Self::HeardByFollower,
        Self::AnswersLeader,
        Self::Unknown,
    ];

    pub(crate) fn leads(self) -> bool {
        matches!(self, Self::Leads | Self::HeardByFollower)
    }

    /// Describes the evidence, as a clause that fits any number of members.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Leads => "only its leadership was confirmed, through a follower",
            Self::HeardByFollower => {
                "only a follower's contact with it was checked; confirming the leader needs the permission submit or read"
            }
            Self::AnswersLeader => "only contact with the leader was checked",
            Self::Unknown => "nothing else was checked",
        }
    }
}
