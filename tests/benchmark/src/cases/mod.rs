//! The subcommands. Each has its flags, and a [`Benchmark`](crate::rounds::Benchmark) with its cases.

pub(crate) mod commands;
pub(crate) mod consumers;
pub(crate) mod delivery;
pub(crate) mod events;
pub(crate) mod expiry;
pub(crate) mod failover;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod mixed;
pub(crate) mod outputs;
pub(crate) mod schedules;
pub(crate) mod speed;
pub(crate) mod storage;
pub(crate) mod stuck;
pub(crate) mod subjects;
pub(crate) mod tags;
pub(crate) mod timeouts;
