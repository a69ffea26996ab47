//! The gRPC services. They check requests, pass them to the core or forward them to the leader, and return the responses; they decide
//! nothing about the log.
//!
//! - `serve` opens the ports for the services Operations (`methods`), `cluster` and `raft`, with their `health`. `callers` keeps clients
//!   from taking the connections that are reserved for nodes. `intake` reads the messages of clients as far as memory allows, and
//!   `fast_path` lets short submissions bypass the router.
//! - `submit` serves all calls that append to the log, and `consumers` all calls about consumers.
//! - `query`, `feature_level`, `parked` and `member_status` implement single methods.
//! - `operations`, `operation`, `deadline`, `level`, `limits`, `forward` and `rejection` are shared: the parts of the node, validation,
//!   deadlines, the feature level, requests in progress, forwarding to the leader, and errors.

pub(crate) mod callers;
pub(crate) mod cluster;
pub(crate) mod consumers;
pub(crate) mod deadline;
pub(crate) mod erasures;
mod fast_path;
mod feature_level;
pub(crate) mod forward;
pub(crate) mod health;
pub(crate) mod intake;
pub(crate) mod limits;
pub(crate) mod member_status;
mod methods;
pub(crate) mod operation;
pub(crate) mod operations;
pub(crate) mod origin;
mod parked;
mod query;
pub(crate) mod query_forward;
pub(crate) mod raft;
pub(crate) mod rejection;
pub(crate) mod serve;
pub(crate) mod submit;
pub(crate) mod traced;
