//! Helpers for the tests of several packages. This package has few dependencies, so that every package can use it.
//!
//! - [`requirements`] skips tests whose tools are missing, and [`turn`] leaves long tests to other runs.
//! - [`cargo`] starts builds, and [`alerts`] shortens the durations in alert rules.
//! - [`variables`] reads numbers from environment variables.
//! - [`wait`] polls conditions, [`process`] reads `/proc`, and [`port`] reserves ports.

pub mod alerts;
pub mod cargo;
pub mod port;
pub mod process;
pub mod requirements;
pub mod turn;
pub mod variables;
pub mod wait;
