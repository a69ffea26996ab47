//! The gRPC services and servers.

mod archivers;
mod contact;
mod erasure;
mod expired_reads;
#[cfg(test)]
mod filter_tests;
mod loads;
mod lookups;
mod message;
pub(super) mod operation_log;
mod parked;
mod relayed;
pub(super) mod replicate_log;
mod reports;
mod result_log;
mod schedule_outcomes;
mod sending;
pub(super) mod serve;
pub(super) mod shared;
mod volume_reports;
pub(super) mod watchers;
pub(super) mod wire;
