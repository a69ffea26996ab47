//! Clients and a linearizability check for the key-value store in `sdk/examples`.

mod check;
mod clients;

pub use check::{Query, Submitted, Violation, check, values};
pub use clients::{QueryClients, Writes, key};
