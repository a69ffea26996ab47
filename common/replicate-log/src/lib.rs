//! The protocol of `ReplicateLog`, the stream between a node and its own replicator.
//!
//! The node opens the stream with a [`Hello`]. The replicator answers with its [`Position`], and the node
//! with [`ToReplicator::Start`]. After that, both sides send [`ToReplicator`] and [`FromReplicator`] at any
//! time. All indexes are operation indexes.
//!
//! `encode` creates the message of `raftlog.v1`, and `decode` checks a received message.

mod consumers;
mod copied;
pub mod erasure;
mod from_replicator;
mod hello;
mod history;
mod operation;
mod outputs;
mod packed;
mod parking;
mod record;
pub mod relayed;
mod to_replicator;

pub use consumers::{Checkpoint, ConsumersControl};
pub use copied::{COPIED_BYTES_MAX, CopiedOperations};
pub use from_replicator::{
    FromReplicator, OperationResult, Position, Progress, QueryRefused, SnapshotChunk, WhyRefused,
};
pub use hello::{Hello, PROTOCOL_VERSION, StreamId, parent_from_wire, parent_to_wire};
pub use history::{ChunkRange, ErasureProgress, KeptHistory};
pub use operation::{Operation, OperationPosition, STATE_HEADER_BYTES, StateSnapshot};
pub use outputs::Outputs;
pub use packed::{ACCEPTS_PACKED_FEED, PackedOperations, unpack_feed};
pub use parking::{Cause, CommittedParking, ParkingReport};
pub use record::InvalidRecord;
pub use to_replicator::{Leading, StartAction, ToReplicator};

use thiserror::Error;

/// With this key in the metadata of `HashOperations`, a node asks for hashes that leave out trace contexts. A node of 0.3.0 needs hashes
/// of all headers.
pub const ACCEPTS_UNTRACED_HASHES: &str = "raftlog-untraced-hashes";

/// The reason why a message violates the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Malformed(&'static str);
