//! The interface of the core: the calls of clients.

use std::sync::Arc;

use raftlog_consumer_model::calls::{ConsumerRejection, Request};
use raftlog_model::attributes::TagFilter;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_time::UnixMicros;

/// Identifies a call. The driver chooses it and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerCallId(pub u64);

/// A call of a client. The core checks the request.
#[derive(Debug, Clone)]
pub struct ConsumerApiCall {
    /// The client's permissions.
    pub caller: v1::ConsumerCaller,
    /// The client's request.
    pub request: Request,
    /// The leader's commit index when the call arrived. The replicator may not know it yet.
    pub commit: OperationIndex,
    /// The wall clock.
    pub time: UnixMicros,
    /// If the start of the request is "first" or a time: the result of the driver's search for that index in the log. The driver may leave
    /// it `None` until the core asks for it with [`ConsumerCallAdmission::StartNeeded`]. A failed search matters only if the core uses the start.
    ///
    /// For a redelivery, it is the subject's first operation from the given index on, or a rejection if there is none, or no member keeps that index.
    pub start: Option<Result<OperationIndex, ConsumerRejection>>,
}

/// Whether the core has accepted a call.
#[derive(Debug)]
pub enum ConsumerCallAdmission {
    /// The call gets exactly one [`ConsumerEffect::Respond`](crate::ConsumerEffect::Respond), unless it is cancelled.
    Accepted,
    /// The core returns the call, and has changed nothing. The driver has to fill in [`ConsumerApiCall::start`], and make the call again.
    StartNeeded(ConsumerStartSearch),
}

/// A call whose start has to be looked up.
#[derive(Debug)]
pub struct ConsumerStartSearch {
    /// The call.
    pub call: Box<ConsumerApiCall>,
    /// For a redelivery, the tags of the consumer. Its start is an operation that matches them.
    pub tags: Option<Arc<TagFilter>>,
}
