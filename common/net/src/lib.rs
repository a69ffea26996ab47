//! Connections: the ports that accept them, the memory that their clients share, addresses, and a DNS cache for those that a process opens.

pub mod address;
pub mod budget;
pub mod dns;
pub mod home;
pub mod listener;
pub mod streams;
