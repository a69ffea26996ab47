//! The parts that all programs share for reports and operation: log lines and their rate limits; health, metrics and status over
//! HTTP; listening ports; exit codes; signals; the space of volumes; and the clock.
//!
//! ```
//! use raftlog_telemetry::{bucket::Gate, clock};
//!
//! let mut gate = Gate::new(20, 10);
//! assert_eq!(gate.offer(clock::now(), "Node 1 runs RPC SubmitClientRequest called by a client.").is_some(), true);
//! ```

pub mod address;
pub mod bucket;
pub mod clock;
pub mod exit;
pub mod exposition;
pub mod heap;
pub mod hostname;
pub mod http;
pub mod lines;
pub mod listener;
pub mod logging;
pub mod process;
pub mod quantity;
pub mod signals;
pub mod story;
pub mod volume;
pub mod workers;
