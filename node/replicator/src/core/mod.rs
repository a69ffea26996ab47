//! The replicator as a pure state machine: events in, effects out. No I/O, no clock, no threads.
//!
//! A driver opens it on a [`DiskBackend`](raftlog_storage::DiskBackend), passes events to it, and carries out the returned
//! effects:
//!
//! ```
//! # use raftlog_replicator::core::{ReplicatorCoreConfig, ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorCore};
//! # use raftlog_storage::DiskBackend;
//! fn step(replicator: &mut ReplicatorCore, disk: &mut dyn DiskBackend, event: ReplicatorCoreEvent) -> Vec<ReplicatorCoreEffect> {
//!     let mut others = Vec::new();
//!     replicator.handle(event);
//!     loop {
//!         let effects = replicator.effects();
//!         if effects.is_empty() {
//!             return others;
//!         }
//!         for effect in effects {
//!             match effect {
//!                 ReplicatorCoreEffect::Disk(id, op) => replicator.handle(ReplicatorCoreEvent::Disk(id, disk.execute(&op))),
//!                 ReplicatorCoreEffect::Compress(work) => replicator.handle(ReplicatorCoreEvent::Compressed(work.run())),
//!                 ReplicatorCoreEffect::Decompress(job) => replicator.handle(ReplicatorCoreEvent::Decompressed(job.run())),
//!                 ReplicatorCoreEffect::Search(search) => replicator.handle(ReplicatorCoreEvent::Searched(search.by_range())),
//!                 other => others.push(other),
//!             }
//!         }
//!     }
//! }
//! ```
//!
//! [`ReplicatorCore`] only routes events and coordinates its parts, each of which owns its state: the [log](raftlog_history), the pure
//! parts of the [executors](raftlog_executors), `node_stream` (the protocol with the node) and `requests` (reads of clients).
//! Their fields state further invariants, which are asserted after each event.
//!
//! Invariants:
//!
//! - The log has no gaps, and every operation continues the running hash and the attributes hash. Once an operation has attributes,
//!   all later operations have them, and their time never decreases.
//! - The log has only committed operations, so it ends at the commit index, which never decreases.
//! - Operations are executed in order.
//! - The executed index on disk is never ahead of the executor, nor of the operations on disk.
//! - If the log was compacted, the position before its first operation is on disk, and at or below the durable
//!   executed index. Everything up to that position is in a snapshot of the node, or was restored from a
//!   snapshot.
//!
//! Writes are delayed: neither execution nor progress waits for them, since the node can send operations
//! again that were lost in a crash.

mod config;
mod effect;
mod event;
mod node_stream;
mod replicator;
mod requests;
mod status;
#[cfg(test)]
mod tests;

pub use config::ReplicatorCoreConfig;
pub use effect::{
    NodeStreamRejection, OutgoingExecutorSnapshot, ReadIndexError, ReplicatorCoreEffect, ReplicatorNotice,
    ReplicatorProgressMessage,
};
pub use event::{OperationFetchId, ReadIndexId, ReplicatorCoreEvent};
pub use replicator::ReplicatorCore;
pub use status::{ReplicatorCoreStatus, ReplicatorReadiness};

pub use raftlog_model::lineage::RecoverySourceCluster;
pub use raftlog_replicate_log::{
    ExecutorSnapshotDescriptor, LeadershipUpdate, LogOperation, NodeHandshake, OperationPosition,
    ReplicatorPosition, ReplicatorProgress, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};
