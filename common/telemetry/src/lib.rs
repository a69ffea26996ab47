//! The reports of a process: log lines and their rate limits, and health, metrics and status over HTTP.

pub mod exposition;
pub mod http;
pub mod lines;
pub mod logging;
pub mod process;
pub mod rate_limited_log;
