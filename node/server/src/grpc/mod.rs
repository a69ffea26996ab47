//! The gRPC services. They check requests, pass them to the core or forward them to the leader, and return the answers; they decide
//! nothing about the log.
//!
//! - `serve` opens the ports for the services `operations`, `cluster` and `raft`, with their `health`. `callers` keeps clients from taking
//!   the connections that are reserved for nodes. `intake` reads the messages of clients as far as memory allows, and `shortcut`
//!   passes short submissions by the router.
//! - `append`, `submit_stream` with `runs`, `query`, `feature_level`, `parked`, `member_status`, `status_watch` and `download` implement
//!   single methods.
//! - `operation`, `deadline`, `limits`, `forward` and `refusal` are shared: validation, deadlines, requests in progress, forwarding to
//!   the leader, and errors. `sessions` binds sessions to their clients.

pub(crate) mod append;
pub(crate) mod callers;
pub(crate) mod cluster;
pub(crate) mod deadline;
mod done_early;
pub(crate) mod download;
mod feature_level;
pub(crate) mod forward;
mod forward_stream;
pub(crate) mod health;
pub(crate) mod intake;
pub(crate) mod limits;
pub(crate) mod member_status;
pub(crate) mod operation;
pub(crate) mod operations;
pub(crate) mod origin;
mod parked;
mod query;
pub(crate) mod raft;
pub(crate) mod refusal;
pub(crate) mod runs;
pub(crate) mod serve;
mod sessions;
mod shortcut;
mod status_watch;
pub(crate) mod submit_many;
pub(crate) mod submit_stream;
mod traced;
