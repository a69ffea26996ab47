//! The effects that the core asks its driver to carry out.

use std::sync::Arc;

use raftlog_replicate_log::EpochCheckpoint;

use crate::api::{CallId, Refusal, Response};
use crate::read::{Generation, Read};

/// An effect that the driver has to perform.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most effects are answers")]
pub enum Effect {
    /// Answer a call.
    Answer(CallId, Result<Response, Refusal>),
    /// Read the log, and pass the result to [`ConsumerCore::found`](crate::ConsumerCore::found).
    Read(Read),
    /// Abandon the reads of this generation, whose results are no longer needed.
    Forget(Generation),
    /// Send this checkpoint to the node, which appends it to the log.
    Checkpoint(EpochCheckpoint),
    /// Log that subjects or prefixes were removed from a filter.
    Narrowed {
        /// The name of the consumer.
        consumer: Arc<str>,
        /// The number of open queues that it has given up.
        queues: usize,
    },
}
