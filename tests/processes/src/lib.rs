//! Helpers for the tests in `tests/`. They start the real binaries on localhost with real data directories, kill and pause
//! them, and check the acknowledgements of clients against the log of every replicator.
//!
//! - [`binaries`] builds the binaries once per test run. [`process`] runs a process and captures its output. [`reaper`]
//!   kills remaining processes after a killed test run. [`cluster`] runs nodes and replicators together.
//! - [`network`] gives every pod a separate host on a network that can be cut ([`links`]) and delayed ([`relay`]).
//! - [`containers`] builds images and runs them. [`volume`] mounts disks that can be filled and frozen.
//! - [`s3`] runs a real S3 server. [`released`] has the binaries of the last release, and the data of every release.
//! - [`streams`] submits as fast as possible, for the tests of memory.
//! - [`machines`] runs state machines next to replicators: [`key_value`] stores and [`ledger`]s, each with clients and a
//!   checker.
//! - [`load`] submits in sessions and records every acknowledgement, and [`readers`] reads. [`history`],
//!   [`linearizability`] and [`executed_lines`] are the checkers. They are pure functions with their own tests, because
//!   a checker that cannot fail proves nothing.
//! - [`events`] appends and reads with subjects. [`accounts`] has clients that rely on conditions, and their checker.
//! - [`curl`] has clients of the HTTP API, and [`manual`] runs the examples of the manual.
//! - [`drivers`] calls the SDKs of all languages in the same way.
//! - [`secrets`] searches files for data that should be gone.
//! - [`stranger`] makes every call on a port without credentials.
//! - [`wait`] polls a condition until a deadline, or checks that it holds for a while. Tests do not sleep instead.

pub mod accounts;
pub mod address;
pub mod api;
pub mod binaries;
pub mod browser;
pub mod certificates;
pub mod cluster;
pub mod collector;
pub mod containers;
pub mod curl;
pub mod drivers;
pub mod events;
pub mod executed_lines;
pub mod go;
pub mod history;
pub mod http;
pub mod java;
pub mod key_value;
pub mod ledger;
pub mod linearizability;
pub mod links;
pub mod load;
pub mod machines;
pub mod manual;
pub mod namespace;
pub mod network;
pub mod orders;
pub mod permit;
pub mod ports;
pub mod process;
pub mod python;
pub mod readers;
mod real_time;
pub mod reaper;
pub mod relay;
pub mod released;
pub mod s3;
pub mod secrets;
pub mod seed;
pub mod stateless;
pub mod stranger;
pub mod streams;
pub mod tokens;
pub mod typescript;
pub mod wait;

pub use test_support::volume;
