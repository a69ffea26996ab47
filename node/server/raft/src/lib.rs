//! Raft consensus as a pure, deterministic state machine.
//!
//! This crate orders entries, and does not know what they mean. An [`RaftApplication`] supplies them, and the [`log::RaftLogState`] that they
//! lead to. `raftlog-application` is that of `raft-node`; it has an example. The scenarios in `src/tests` run whole clusters with a toy
//! application.
//!
//! # Events and effects
//!
//! The runtime calls a method of [`Raft`] for every event: [`message`](Raft::message), [`read_index`](Raft::read_index),
//! [`tick`](Raft::tick) when [`deadline`](Raft::deadline) has passed, and [`persisted`](Raft::persisted) when a write has reached the
//! disk. It then calls [`flush`](Raft::flush) and carries out the returned [`RaftEffect`]s. All events between two flushes share one write
//! and one AppendEntries per follower. In terms of etcd's raft, `message` is `Step`, `flush` returns the `Ready`, and `persisted` is
//! `Advance`.
//!
//! An entry takes this path on the leader:
//!
//! 1. The application [appends](Raft::append) it to the in-memory [log](log::RaftLog).
//! 2. `flush` returns [`RaftEffect::Persist`] for the own disk and [`RaftEffect::Send`] with AppendEntries for the followers, so
//!    that all disks write at the same time.
//! 3. `persisted` and the followers' responses advance match indexes. The leader counts its own log only as far as it is
//!    on disk.
//! 4. Once a quorum has the entry on disk, the commit index advances, and the application [learns that](RaftApplication::committed).
//!
//! # Terms
//!
//! - An *entry* is a record of the log, and has a log index. It carries any number of the application's *operations*, which have indexes of
//!   their own. Its *weight* is its approximate size in memory.
//! - The *running hash* of an entry covers all operations through that entry. Members compare it to detect corruption.
//! - The *base* is the last entry that a snapshot covers. The log in memory begins after it.
//! - A *round* is the set of messages that a leader sends in one flush. A follower's response acknowledges the round.
//! - A member's *replicator* is the process next to it that executes committed operations. Consensus knows only its health.
//!
//! # Rules
//!
//! - No I/O, no clock, no threads, no unordered iteration. Time and the random generator are passed in, so a run can be
//!   repeated exactly.
//! - A member votes or acknowledges entries only after the write that this promises is on disk.
//! - Messages may come from a corrupt or newer member: invalid messages are rejected and never cause a panic. Assertions
//!   guard only invariants of this crate.
//! - A rule that changes the meaning of an entry or of a message waits for a [feature level](raftlog_model::feature).

mod application;
pub mod config;
pub mod durability;
pub mod effect;
pub mod load;
pub mod log;
pub mod membership;
pub mod message;
mod raft;
#[cfg(test)]
mod tests;

// `tests/cluster.rs` is shared with another crate, and so names this crate as others do.
#[cfg(test)]
extern crate self as raftlog_raft;

pub use application::{RaftApplication, RaftEffectOf, RaftMessageOf};
pub use config::RaftConfig;
pub use effect::RaftEffect;
pub use raft::{
    AcknowledgedHeartbeatRound, ExhaustedStorageKind, FollowerExecutionHealth, FollowerProgress,
    FollowerReportedStatus, ProposalCapacity, Raft, RaftRole, ReadIndexCounts, SnapshotConflict,
    SnapshotInstallOutcome,
};
