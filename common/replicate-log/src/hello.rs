//! The first message of a stream.

use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{self, ReplicateLogRequest};

use crate::{MalformedReplicationMessage, OperationPosition};

/// Identifies the node that opened the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeHandshake {
    /// The cluster of the node.
    pub cluster_id: ClusterId,
    /// The node's identity.
    pub member_id: MemberId,
    /// The node's number, at least 1.
    pub node: NodeNumber,
    /// The cluster that the node's cluster was recovered from, if it was.
    pub parent: Option<RecoverySourceCluster>,
    /// With a parent: the position before the log of the node, if that is known.
    pub log_start: Option<OperationPosition>,
}

impl NodeHandshake {
    /// The message that opens the stream.
    pub fn encode(self) -> ReplicateLogRequest {
        let hello = v1::NodeHello {
            cluster_id: self.cluster_id.get(),
            member_id: self.member_id.get(),
            node: self.node,
            parent: self.parent.map(parent_to_wire),
            log_start: self.log_start.map(Into::into),
        };
        ReplicateLogRequest {
            message: Some(Message::Hello(hello)),
        }
    }

    /// Checks the first message of a stream.
    pub fn decode(request: &ReplicateLogRequest) -> Result<Self, MalformedReplicationMessage> {
        let Some(Message::Hello(hello)) = &request.message else {
            return Err(MalformedReplicationMessage(
                "the first message of ReplicateLog must be hello",
            ));
        };
        match (ClusterId::new(hello.cluster_id), MemberId::new(hello.member_id)) {
            (Some(cluster_id), Some(member_id)) if hello.node > 0 => Ok(Self {
                cluster_id,
                member_id,
                node: hello.node,
                parent: hello.parent.and_then(parent_from_wire),
                log_start: hello.log_start.map(Into::into),
            }),
            _ => Err(MalformedReplicationMessage(
                "hello lacks the cluster, the member or the node: only a node of a formed cluster calls its replicator",
            )),
        }
    }
}

/// The message for a parent.
pub fn parent_to_wire(parent: RecoverySourceCluster) -> v1::Parent {
    v1::Parent {
        cluster_id: parent.cluster.get(),
        index: parent.operation_index.0,
        running_hash: parent.running_hash,
    }
}

/// The parent in a message; `None` if it names no cluster.
pub fn parent_from_wire(parent: v1::Parent) -> Option<RecoverySourceCluster> {
    Some(RecoverySourceCluster {
        cluster: ClusterId::new(parent.cluster_id)?,
        operation_index: OperationIndex(parent.index),
        running_hash: parent.running_hash,
    })
}

/// Identifies a `ReplicateLog` stream from a node. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicatorStreamId(pub u64);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ToReplicator;

    fn hello(parent: Option<RecoverySourceCluster>) -> NodeHandshake {
        NodeHandshake {
            cluster_id: ClusterId::new(1).unwrap(),
            member_id: MemberId::new(11).unwrap(),
            node: 1,
            parent,
            log_start: parent.map(|_| OperationPosition::default()),
        }
    }

    #[test]
    fn hello_survives_a_round_trip() {
        let parent = RecoverySourceCluster {
            cluster: ClusterId::new(2).unwrap(),
            operation_index: OperationIndex(7),
            running_hash: 9,
        };
        for hello in [hello(None), hello(Some(parent))] {
            assert_eq!(NodeHandshake::decode(&hello.encode()), Ok(hello));
        }
    }

    #[test]
    fn incomplete_hello_is_refused() {
        let complete = v1::NodeHello {
            cluster_id: 1,
            member_id: 11,
            node: 1,
            ..v1::NodeHello::default()
        };
        let decode = |hello| {
            let message = Some(Message::Hello(hello));
            NodeHandshake::decode(&ReplicateLogRequest { message })
        };
        assert!(decode(complete).is_ok());
        for incomplete in [
            v1::NodeHello {
                cluster_id: 0,
                ..complete
            },
            v1::NodeHello {
                member_id: 0,
                ..complete
            },
            v1::NodeHello { node: 0, ..complete },
        ] {
            assert!(decode(incomplete).is_err(), "{incomplete:?}");
        }
    }

    #[test]
    fn hello_is_only_valid_as_the_first_message() {
        let other = ToReplicator::TakeSnapshot { id: 1 }.encode();
        assert!(NodeHandshake::decode(&other).is_err());
        assert!(NodeHandshake::decode(&ReplicateLogRequest::default()).is_err());
        assert!(ToReplicator::decode(hello(None).encode()).is_err());
    }
}
