//! The driver of the pure core, [`raftlog_core::Node`].
//!
//! `core_task` owns the node: it takes commands from the [`handle`](crate::handle) and carries out the node's outputs. `formation` calls
//! peers while the cluster forms, `held` keeps submissions that wait for space in the log, `leader_commit` publishes the commit index,
//! `responses` knows the streams on which leaders receive this node's responses, and `requests` collects the answers to the submissions of
//! a request.

pub(crate) mod core_task;
pub(crate) mod formation;
mod held;
pub(crate) mod leader_commit;
mod requests;
mod responses;
