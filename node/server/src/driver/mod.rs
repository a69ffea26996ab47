//! The driver of the pure core, [`raftlog_core::NodeCore`].
//!
//! `core_task` owns the node: it takes commands from the [`handle`](crate::handle) and carries out the node's outputs. `formation` calls
//! peers while the cluster forms, `admission` queues submissions that wait for space in the log, `leader_commit` publishes the commit
//! index, `responses` knows the streams on which leaders receive this node's responses, and `requests` collects the responses to the
//! submissions of a request.

mod admission;
pub(crate) mod core_task;
pub(crate) mod formation;
pub(crate) mod leader_commit;
mod requests;
mod responses;
