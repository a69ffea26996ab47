//! Connections to the other members of the cluster.
//!
//! `outbox` queues messages for each peer, and `link` sends them over one connection to it, together with `calls` for unary calls and
//! `snapshot_stream` for snapshots. `header` checks that a message is from and for the right member. `connect` also
//! serves the link to the replicator and forwarding.
//!
//! `reach` finds a peer that may have moved, at one of its `addresses`. `announce` tells the others where this node has moved to, and
//! `dns_refresh` prepares for an outage of DNS.

pub(crate) mod addresses;
pub(crate) mod announce;
mod calls;
pub(crate) mod connect;
pub(crate) mod connections;
pub(crate) mod dns_refresh;
pub(crate) mod header;
pub(crate) mod link;
pub(crate) mod outbox;
pub(crate) mod reach;
pub(crate) mod snapshot_stream;
