//! Clients and a linearizability check for the key-value store in `sdk/examples`.

mod check;
mod clients;

pub use check::{KeyValueViolation, RecordedKeyValueQuery, RecordedKeyValueWrites, check, values};
pub use clients::{KeyValueQueryClients, KeyValueWriteGenerator, key};
