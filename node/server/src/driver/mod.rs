//! The driver of the pure [`node`](crate::node).
//!
//! `core_task` owns the node: it takes commands from the [`handle`](crate::handle) and carries out the node's outputs. `disk_thread`
//! executes disk operations, `formation` calls peers while the cluster forms, `responses` knows the streams on which leaders
//! receive this node's responses, and `requests` collects the answers to the submissions of a request.

pub(crate) mod core_task;
pub(crate) mod disk_thread;
pub(crate) mod formation;
mod held;
mod requests;
mod responses;
