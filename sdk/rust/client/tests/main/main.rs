//! The client against simulated nodes and replicators. The tests share one binary, because linking takes long.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod common;
mod early_operations;
mod event_store;
mod lost_contact;
mod secured;
mod unreliable_nodes;
