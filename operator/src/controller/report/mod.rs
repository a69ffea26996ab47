//! Reports on clusters: status, conditions, Events, log lines and metrics.

pub mod condition;
pub mod condition_metric;
pub mod conditions;
pub(super) mod debounce;
pub mod disks;
mod election;
pub mod events;
pub mod executors;
mod failure_message;
pub mod findings;
pub mod lag;
mod members;
pub mod memory;
pub mod metrics;
pub mod missing_nodes;
pub mod outcomes;
pub mod reporter;
pub mod stall;
pub mod status;
pub mod transitions;
pub mod waits;
