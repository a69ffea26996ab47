//! Clients and a linearizability check for the key-value store in `sdk/examples`.

mod check;
mod clients;

pub use check::{KeyValueQuery, KeyValueViolation, KeyValueWrites, check, values};
pub use clients::{KeyValueWriteGenerator, QueryClients, key};
