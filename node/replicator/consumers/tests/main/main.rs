//! Small examples of the core's behavior toward clients, and tests of its cost. `tests/simulation` tests it with random faults.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod bulk;
mod checkpoints;
mod commands;
mod cost;
mod delay;
mod deployments;
mod erasure;
mod expiry;
mod groups;
mod handlers;
mod handover;
mod leases;
mod limits;
mod pause;
mod permissions;
mod pool;
mod position;
mod postponing;
mod redelivery;
mod rig;
mod settings;
mod subject;
mod tags;
