//! The gRPC services and servers.

mod contact;
mod encoded;
mod lookups;
mod matches;
pub(super) mod operation_log;
pub(super) mod outlet;
mod parked;
mod relayed;
pub(super) mod replicate_log;
mod reports;
mod result_log;
mod resume_token;
mod sending;
pub(super) mod serve;
mod unread;
pub(super) mod watchers;
pub(super) mod wire;
