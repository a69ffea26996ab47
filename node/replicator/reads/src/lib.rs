//! Serves the committed log to readers, watches and consumers. The [`reader`] finds and caches operations, and the index of [`subjects`]
//! tells it where to look. Both run on tokio, and see the log of a running replicator only as a [`committed::CommittedLog`]. That
//! gets sealed operations from [`chunks`], and the others from the core.

pub mod chunks;
pub mod committed;
mod disk_wait;
pub mod reader;
pub mod subjects;
