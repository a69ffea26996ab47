//! The values that nodes, replicators and archives share, with their stored encodings. This crate is pure: no I/O, no clock, no threads.
//!
//! It says what these values are, and decides nothing. The rules by which a leader appends them are in `raftlog-application`.

pub mod archiver;
pub mod attributes;
pub mod clock;
pub mod codec;
pub mod entry_operations;
pub mod expiry;
pub mod feature;
pub mod ids;
pub mod lineage;
pub mod member;
pub mod outputs;
pub mod parked;
pub mod rejection;
pub mod schedule;
pub mod submission;
pub mod table;
