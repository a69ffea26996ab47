//! Log lines, metrics, health and status.

mod escape;
pub(super) mod metrics;
pub(super) mod probe;
pub(super) mod spans;
pub(super) mod story;
