//! A member of a cluster, as configurations and the identity file of a data directory name it.

use crate::ids::{MemberId, NodeNumber};

/// One member of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMember {
    /// Its ID.
    pub id: MemberId,
    /// Its node number.
    pub node: NodeNumber,
    /// `HOST:PORT` of the services for nodes.
    pub peer_address: String,
    /// `HOST:PORT` of the services for clients.
    pub client_address: String,
    /// Whether it is a voter; otherwise it is a learner.
    pub voter: bool,
}
