//! Log lines, metrics, health and status.

pub(super) mod metrics;
pub(super) mod probe;
pub(super) mod trace_lines;
