//! The status of a node as JSON, converted from the gRPC message. `raftctl status` prints [`NodeStatusJson`], and the node serves it on its
//! status port and in the HTTP API, apart from some released differences. So a new field of it appears in all three.
//!
//! Released fields keep their names and their order, so a new field goes last.

mod executor;
mod node;
mod storage;

pub use executor::{FailedAttemptsJson, RestoreProgressJson};
pub use node::{FeatureLevelWaitJson, NodeStatusJson, role};

/// 0 and the empty text stand for an unknown value.
pub fn known<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}
