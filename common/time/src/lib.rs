//! Time as a value, and the pacing that is computed from it. Nothing here reads a clock, so pure cores can use it.

mod backoff;
pub mod bucket;
mod time;

pub use backoff::{ExponentialBackoff, jitter};
pub use time::{MonotonicTime, UnixMicros, milliseconds};
