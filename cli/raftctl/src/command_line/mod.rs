//! Turns the arguments of `raftctl` or `kubectl raft` into a command, and runs it.

pub(crate) mod kubectl;
#[cfg(test)]
mod printed_commands;
pub(crate) mod run;
mod usage;
