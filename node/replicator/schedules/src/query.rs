//! The effects of the walk, and the results of its queries.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::ScheduleWalkObstacle;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::proposal::ReplicatorProposal;
use raftlog_replicate_log::schedule::{ScheduleCursor, ScheduleKey};
use raftlog_time::UnixMicros;

/// An effect that the driver has to perform. It replaces the previous effect, if that is still in progress.
#[derive(Debug)]
pub enum ScheduleEffect {
    /// Pass the result to [`ScheduleWalker::query_completed`](super::ScheduleWalker::query_completed).
    Query(ScheduleQueryId, ScheduleQuery),
    /// Send this batch to the node, and pass its answer to [`ScheduleWalker::answered`](super::ScheduleWalker::answered). It may be lost
    /// only with the stream.
    Propose(ReplicatorProposal),
}

/// The number of a query within its process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScheduleQueryId(pub(crate) u64);

/// A request for committed operations. Expired operations count as absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleQuery {
    /// Waits until the operations from `first` to `last` are committed and indexed.
    NewOperations {
        /// At most `last`.
        first: OperationIndex,
        /// The end of the node's log.
        last: OperationIndex,
    },
    /// Visits the keys of settings in ascending order.
    DueKeys {
        /// No lower key is visited.
        from: ScheduleKey,
        /// No key with a later time is visited.
        time: UnixMicros,
        /// No later setting is visited.
        through: OperationIndex,
        /// Maximum number of visited keys.
        count: usize,
    },
    /// Reads the settings with these indexes, which ascend.
    Settings(Vec<OperationIndex>),
}

/// The result of the [`ScheduleQuery`] with the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleQueryResult {
    /// The operations are indexed.
    NewOperations {
        /// No setting among them has an earlier time.
        first_time: UnixMicros,
        /// The time of the last of them, or an earlier time.
        last_time: UnixMicros,
        /// The highest cursor of this cluster in the log. Without one, its key is the lowest.
        cursor: ScheduleCursor,
    },
    /// The keys were visited.
    DueKeys {
        /// The settings that are the latest operations of their subjects, each with its [weight](LogOperation::weight). Some may be erased.
        latest: Vec<(ScheduleKey, usize)>,
        /// The number of visited keys.
        visited: usize,
        /// The last of them.
        last: Option<ScheduleKey>,
    },
    /// The settings, in any order. Those that are erased are tombstones, or absent.
    Settings(Vec<LogOperation>),
    /// Any query may fail. The walk tries again.
    Failed(ScheduleWalkObstacle),
}
