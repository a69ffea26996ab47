//! The custom resources `RaftCluster` and `RaftConsumer`: their spec, which users write, and their status, which the operator writes.

pub mod access;
mod bounds;
#[allow(unreachable_pub)]
pub mod clients;
#[allow(unreachable_pub)]
pub mod consumer;
#[cfg(test)]
mod consumer_rules;
pub mod duration;
#[allow(unreachable_pub)]
pub mod executor;
#[allow(unreachable_pub)]
pub mod expiry;
#[allow(unreachable_pub)]
pub mod extras;
#[allow(unreachable_pub)]
pub mod http_api;
pub mod manifest;
mod pod_rules;
pub mod prunable;
#[allow(unreachable_pub)]
pub mod replicator;
mod request_fields;
pub mod resources;
#[cfg(test)]
mod rules;
#[cfg(test)]
mod samples;
pub mod slips;
// The derive macro repeats the types in unreachable code.
#[allow(unreachable_pub)]
pub mod spec;
#[allow(unreachable_pub)]
pub mod state_machine;
pub mod status;
pub mod tls;
#[cfg(test)]
mod validator;

pub use consumer::RaftConsumer;
pub use spec::{RaftCluster, RaftClusterSpec};
pub use status::RaftClusterStatus;
