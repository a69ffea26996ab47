//! The protocol of `ReplicateLog`, the stream between a node and its own replicator.
//!
//! Once both sides have checked their [versions](version), the node sends a [`NodeHandshake`]. The replicator responds with its
//! [`ReplicatorPosition`], and the node with [`ToReplicator::Start`]. After that, both sides send [`ToReplicator`] and [`FromReplicator`]
//! at any time. The node sends only committed operations, and the replicator changes the log only by a [proposal]. All indexes are
//! operation indexes.
//!
//! `encode` creates the message of `raftlog.v1`, and `decode` checks a received message.

pub mod archivers;
mod cap;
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
pub mod proposal;
mod record;
pub mod relayed;
pub mod schedule;
pub mod schedule_batch;
pub mod selection;
pub mod timestamp;
mod to_replicator;
pub mod version;

pub use cap::RetentionCap;
pub use consumers::{ConsumerCheckpoint, ConsumersControl};
pub use copied::{COPIED_BYTES_MAX, CopiedOperations, CopyRefusal};
pub use from_replicator::{
    ExecutorQueryRejection, FromReplicator, OperationResult, QueryRejectionKind, ReplicatorPosition,
    ReplicatorProgress, SnapshotChunk,
};
pub use hello::{NodeHandshake, ReplicatorStreamId, parent_from_wire, parent_to_wire};
pub use history::{ChunkRange, ErasureProgress, RetainedHistory};
pub use operation::{ExecutorSnapshotDescriptor, LogOperation, OperationPosition, STATE_HEADER_BYTES};
pub use outputs::StateMachineOutputBatch;
pub use packed::PackedOperations;
pub use parking::{CommittedParkedOperations, NotExecutedReason};
pub use record::OperationDecodeError;
pub use to_replicator::{LeadershipUpdate, ReplicatorStartAction, ToReplicator};

use std::sync::Arc;

use raftlog_model::clock::ClockCorrections;
use raftlog_model::feature::FeatureLevel;
use thiserror::Error;

/// The reason why a message violates the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct MalformedReplicationMessage(&'static str);

/// The feature level in a message. 0 stands for the first level, and a number beyond all levels for the highest.
fn decode_level(level: u32) -> FeatureLevel {
    FeatureLevel::new(level.try_into().unwrap_or(u8::MAX)).unwrap_or_default()
}

fn decode_corrections(field: &[u8]) -> Result<Arc<ClockCorrections>, MalformedReplicationMessage> {
    let corrections = ClockCorrections::decode(field).map(Arc::new);
    corrections.ok_or(MalformedReplicationMessage(
        "the corrections for wrong clocks are invalid",
    ))
}
