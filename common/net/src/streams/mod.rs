//! Responses that stream the log to clients: those of a replicator, those that a node relays, and those of the HTTP API.
//!
//! A response takes a [`StreamSlot`], which bounds their number. Its task is started by [`StreamSlot::spawn`], so that few such tasks are
//! ready at a time, and writes to a [`BackpressuredHttpBodyWriter`], so that a client that does not read holds one piece. Whatever else it holds has a
//! share of a [budget](crate::budget). Responses at the end of the log take their operations from one [`LogTailCache`].

pub mod grpc;
pub mod loads;
mod paced_body;
mod progress;
mod slots;
mod tail;
mod throttle;

pub use paced_body::{
    BackpressuredHttpBody, BackpressuredHttpBodyWriter, BudgetedWriteError, EVICT_AFTER, PIECE_BYTES,
};
pub use progress::progress_interval;
pub use slots::{StreamLimitError, StreamLimiter, StreamSlot, StreamSlotKind};
pub use tail::{EncodedLogTailBatch, LogTailCache, LogTailCachePool};
