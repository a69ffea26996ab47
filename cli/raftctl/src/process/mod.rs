//! Processes on this host: the binaries that are linked into raftctl, and the programs of users.

pub(crate) mod binary;
pub(crate) mod user_process;
