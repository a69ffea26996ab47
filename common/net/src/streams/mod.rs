//! Responses that stream the log to clients: those of a replicator, those that a node relays, and those of the HTTP API.
//!
//! A response takes a [`Slot`], which bounds their number. Its task is started by [`Slot::spawn`], so that few such tasks are ready at a
//! time, and writes to an [`Outlet`], so that a client that does not read holds one piece. Whatever else it holds has a share of a
//! [budget](crate::budget). Responses at the end of the log take their operations from one [`Tail`].

pub mod grpc;
mod outlet;
mod slots;
mod tail;
mod writers;

pub use outlet::{Outlet, PIECE_BYTES, PacedBody};
pub use slots::{Full, Kind, Slot, Slots};
pub use tail::{Tail, TailBatch, Tails};
