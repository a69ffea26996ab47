//! Snapshots: how they are built from the replicator's state and the log, their contents, and how a leader sends them to followers
//! (Raft 7).

pub(super) mod builder;
pub(super) mod contents;
pub(super) mod gate;
pub(super) mod receiver;
pub(super) mod replicated_state;
pub(super) mod sender;

pub(super) use contents::{SnapshotContentsInfo, SnapshotOrigin};
