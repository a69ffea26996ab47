//! The effects of expiry, and the results of its queries.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_replicate_log::expiry::ExpiryRecord;
use raftlog_replicate_log::history_requests::SubjectFilteredLogRange;
use raftlog_time::UnixMicros;

/// An effect that the driver has to perform for expiry.
#[derive(Debug)]
pub enum ExpiryEffect {
    /// Query the log, and pass the result to [`ExpiryPlanner::query_completed`](crate::ExpiryPlanner::query_completed). An
    /// earlier query needs no result any more.
    Query(ExpiryQueryId, ExpiryQuery),
    /// Send this response to the node.
    Respond(v1::ExpiryReviewResponse),
}

/// Identifies a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExpiryQueryId(pub(crate) u64);

/// A query about committed operations. The replicator may learn only later that they are committed.
#[derive(Debug, Clone)]
pub enum ExpiryQuery {
    /// For the last `$expire` operation up to this index. The result is [`ExpiryQueryResult::Record`].
    LatestRecord(OperationIndex),
    /// For the kept operations of a prefix, tombstones included. The result is [`ExpiryQueryResult::Span`].
    Span {
        /// The prefix.
        prefix: String,
        /// The range begins after this index. It may be empty.
        after: OperationIndex,
        /// Its last index.
        through: OperationIndex,
        /// The operations up to this time are *old*.
        old_through: UnixMicros,
    },
    /// For the end of the old operations in a range, or else the index before the first pending schedule of a prefix among them. The result is
    /// [`ExpiryQueryResult::FinishedThrough`].
    FinishedSchedules {
        /// The prefix of the rule, without `$schedule/`.
        prefix: String,
        /// The range begins after this index. It may be empty.
        after: OperationIndex,
        /// Its last index.
        through: OperationIndex,
        /// The operations up to this time are *old*.
        old_through: UnixMicros,
    },
    /// For the number of kept operations in each list of ranges, without tombstones. The result is [`ExpiryQueryResult::Counts`].
    Counts(Vec<Vec<SubjectFilteredLogRange>>),
}

/// The result of an [`ExpiryQuery`].
#[derive(Debug, Clone)]
pub enum ExpiryQueryResult {
    /// The record and the time of its operation. Both are the default if there is no such operation, or only its tombstone.
    Record(ExpiryRecord, UnixMicros),
    /// The operations of the prefix.
    Span(KeptOperationSpan),
    /// No schedule of the prefix is pending up to this index. If one that follows holds finished operations back, this has the first of them.
    FinishedThrough(OperationIndex, Option<TimedOperationIndex>),
    /// A number for each list.
    Counts(Vec<u64>),
    /// The log cannot be read now.
    Failed,
}

/// The kept operations of a prefix in a range.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeptOperationSpan {
    /// The first of them, old or not.
    pub first: Option<TimedOperationIndex>,
    /// The last that is old.
    pub last_old: Option<TimedOperationIndex>,
    /// The number of those that are old.
    pub old_operations: u64,
    /// The prefix may have kept operations of schedules, in the range or before it.
    pub has_schedules: bool,
}

/// The index and the time of an operation.
#[derive(Debug, Clone, Copy)]
pub struct TimedOperationIndex {
    /// Its index.
    pub index: OperationIndex,
    /// Its time.
    pub time: UnixMicros,
}
