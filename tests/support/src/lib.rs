//! Helpers for the tests of several packages. This package has few dependencies, so that every package can use it.
//!
//! - [`requirements`] skips tests whose tools are missing, and [`harness`] reports them as ignored. [`group`] selects tests by their tools.
//! - [`cargo`] starts builds, and [`alerts`] shortens the durations in alert rules.
//! - [`variables`] reads numbers from environment variables.
//! - [`wait`] polls conditions, [`process`] reads `/proc` and sends signals, and [`port`] reserves ports.
//! - [`volume`] mounts disks that can be filled and frozen.

pub mod alerts;
pub mod cargo;
pub mod group;
pub mod harness;
pub mod port;
pub mod process;
pub mod requirements;
mod times;
pub mod variables;
pub mod volume;
pub mod wait;

pub use test_macros::test;
