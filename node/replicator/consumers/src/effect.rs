//! The effects that the core asks its driver to carry out.

use std::sync::Arc;

use raftlog_consumer_model::calls::{ConsumerRejection, Response};
use raftlog_expiry_planner::ExpiryEffect;
use raftlog_replicate_log::proposal::ReplicatorProposal;

use crate::api::ConsumerCallId;
use crate::read::{ConsumerGeneration, ConsumerReadRequest};

/// An effect that the driver has to perform.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most effects are answers")]
pub enum ConsumerEffect {
    /// Respond to a call.
    Respond(ConsumerCallId, Result<Response, ConsumerRejection>),
    /// Read the log, and pass the result to [`ConsumerCore::read_completed`](crate::ConsumerCore::read_completed).
    Read(ConsumerReadRequest),
    /// Abandon the reads of this generation, whose results are no longer needed.
    CancelReads(ConsumerGeneration),
    /// Send this checkpoint or these cutoffs to the node, and pass its answer to [`ConsumerCore::answered`](crate::ConsumerCore::answered).
    Propose(ReplicatorProposal),
    /// Act for the expiry of operations.
    Expiry(ExpiryEffect),
    /// Log that subjects or prefixes were removed from a filter.
    FilterNarrowed {
        /// The name of the consumer.
        consumer: Arc<str>,
        /// The number of open queues that it has discarded.
        queues: usize,
    },
}
