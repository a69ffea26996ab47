//! Connections: the ports that accept them, addresses, and a DNS cache for those that a process opens.

pub mod address;
pub mod listener;
pub mod names;
