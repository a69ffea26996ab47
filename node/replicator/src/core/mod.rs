//! The replicator as a pure state machine: events in, effects out. No I/O, no clock, no threads.
//!
//! A driver opens it on a [`Disk`](raftlog_storage::Disk), passes events to it, and carries out the returned
//! effects:
//!
//! ```
//! # use raftlog_replicator::core::{Config, Effect, Event, Replicator};
//! # use raftlog_storage::Disk;
//! fn step(replicator: &mut Replicator, disk: &mut dyn Disk, event: Event) -> Vec<Effect> {
//!     let mut others = Vec::new();
//!     replicator.handle(event);
//!     loop {
//!         let effects = replicator.effects();
//!         if effects.is_empty() {
//!             return others;
//!         }
//!         for effect in effects {
//!             match effect {
//!                 Effect::Disk(id, op) => replicator.handle(Event::Disk(id, disk.execute(&op))),
//!                 Effect::Compress(work) => replicator.handle(Event::Compressed(work.run())),
//!                 Effect::Search(search) => replicator.handle(Event::Searched(search.by_range())),
//!                 other => others.push(other),
//!             }
//!         }
//!     }
//! }
//! ```
//!
//! [`Replicator`] only routes events and coordinates its parts, each of which owns its state: the [log](raftlog_history), the pure
//! parts of the [executors](raftlog_executors), `node_stream` (the protocol with the node) and `requests` (reads of clients).
//! Their fields state further invariants, which are asserted after each event.
//!
//! Invariants:
//!
//! - The log has no gaps, and every operation continues the running hash and the attributes hash. Once an operation has attributes,
//!   all later operations have them, and their time never decreases.
//! - The commit index never decreases, and operations at or below it are never replaced.
//! - Operations are executed in order, and only after they are committed.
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

pub use config::Config;
pub use effect::{Effect, Notice, ReadIndexError, Refusal, Snapshot, Story};
pub use event::{Event, FetchId, ReadIndexId};
pub use replicator::Replicator;
pub use status::{Readiness, Status};

pub use raftlog_application::replicated_state::Parent;
pub use raftlog_replicate_log::{
    LeadershipUpdate, LogOperation, NodeHandshake, OperationPosition, ReplicatorPosition, ReplicatorProgress,
    ReplicatorStartAction, ReplicatorStreamId, StateSnapshot, ToReplicator,
};
