//! The protocol of `ReplicateLog`, the stream between a node and its own replicator.
//!
//! The node opens the stream with a [`NodeHandshake`]. The replicator responds with its [`ReplicatorPosition`], and the node with
//! [`ToReplicator::Start`]. After that, both sides send [`ToReplicator`] and [`FromReplicator`] at any time. All indexes are operation
//! indexes.
//!
//! `encode` creates the message of `raftlog.v1`, and `decode` checks a received message.

pub mod archivers;
mod consumers;
mod copied;
pub mod erasure;
pub mod expiry;
mod from_replicator;
mod hello;
mod history;
pub mod history_requests;
pub mod hole;
mod operation;
mod outputs;
mod packed;
mod parking;
mod record;
pub mod relayed;
pub mod schedule;
pub mod schedule_batch;
pub mod selection;
mod to_replicator;

pub use consumers::{ConsumerStateDeltaCheckpoint, ConsumersControl};
pub use copied::{COPIED_BYTES_MAX, CopiedOperations};
pub use from_replicator::{
    ExecutorQueryRejection, FromReplicator, OperationResult, QueryRejectionKind, ReplicatorPosition,
    ReplicatorProgress, SnapshotChunk,
};
pub use hello::{NodeHandshake, PROTOCOL_VERSION, ReplicatorStreamId, parent_from_wire, parent_to_wire};
pub use history::{ChunkRange, ErasureProgress, RetainedHistory};
pub use operation::{ExecutorSnapshotDescriptor, LogOperation, OperationPosition, STATE_HEADER_BYTES};
pub use outputs::StateMachineOutputBatch;
pub use packed::{ACCEPTS_PACKED_FEED, PackedOperations, unpack_feed};
pub use parking::{CommittedParkedOperations, NotExecutedReason, ParkedOperationsReport};
pub use record::OperationDecodeError;
pub use to_replicator::{LeadershipUpdate, ReplicatorStartAction, ToReplicator};

use thiserror::Error;

/// With this key in the metadata of `HashOperations`, a node asks for hashes that leave out trace contexts. A node of 0.3.0 needs hashes
/// of all headers.
pub const ACCEPTS_UNTRACED_HASHES: &str = "raftlog-untraced-hashes";

/// The reason why a message violates the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct MalformedReplicationMessage(&'static str);
