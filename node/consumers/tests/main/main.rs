//! Small examples of the core's behavior toward clients, and tests of its cost. `tests/simulation` tests it with random faults.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod checkpoints;
mod commands;
mod cost;
mod deployments;
mod handlers;
mod handover;
mod leases;
mod permissions;
mod position;
mod rig;
mod settings;
