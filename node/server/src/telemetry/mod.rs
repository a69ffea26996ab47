//! How a node reports its state: `lines` prints the log lines that trace operations, `metrics` counts, `readiness` decides whether the node
//! is ready, `probe` serves HTTP requests for all of it, and `waiting` reports a node without a cluster. `commits` times and traces
//! commits, `backlog` tracks execution lag, and `timings` holds both for the status. `prefix_warnings` logs conditions that guard less than
//! they seem to.

mod backlog;
pub(crate) mod commits;
pub(crate) mod lines;
pub(crate) mod metrics;
pub(crate) mod prefix_warnings;
pub(crate) mod probe;
pub(crate) mod readiness;
pub(crate) mod timings;
pub(crate) mod waiting;
