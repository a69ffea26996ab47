//! The reads of committed operations that the core asks its driver for, and their results.

use std::num::NonZeroU32;
use std::sync::Arc;

use prost::Message as _;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::erasure::ErasureSelection;
pub use raftlog_replicate_log::selection::{OperationSelection, SubjectSelection, SurveyedGroup};
use raftlog_time::UnixMicros;

use crate::api::ConsumerCallId;

/// Identifies a consumer for as long as its start and its filter stay the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerGeneration(pub u64);

/// Why the core reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerReadPurpose {
    /// For the operations after the position. A scan replaces the previous scan of its generation, which then needs no result.
    Scan,
    /// For the next operations of this open queue.
    Refill(Arc<str>),
    /// For the next operations of all open queues that have already read the log up to the first index.
    RefillAll,
    /// For the next operations in the backlog of this group.
    RefillBacklog(Arc<str>),
    /// For the next operations of all backlogs that have already read the log up to the first index, as that of this group has.
    RefillAllBacklogs(Arc<str>),
    /// For the `$erase` operations that the consumer has not applied yet.
    Erasures,
    /// For the tombstones that this erasure by tags or indexes has made, whatever the selection of the read is. Only their indexes and subjects count.
    Tombstones(Arc<ErasureSelection>),
    /// To count the selected operations for the pending count with this number. The result is [`ConsumerReadResult::Count`].
    Count(u64),
    /// To count only those whose time is at most this. The result is [`ConsumerReadResult::Due`].
    CountDue(u64, UnixMicros),
    /// For operations, among which the pending count with this number counts those of the shallow group. No selection has only those.
    CountShallow(u64),
    /// For the first operation of the subject that this call asks about.
    Subject(ConsumerCallId),
}

/// A request for the selected operations from an index on, without tombstones. Each gets one result, unless it is replaced or cancelled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerReadRequest {
    /// The name of the consumer.
    pub consumer: Arc<str>,
    /// Its generation.
    pub generation: ConsumerGeneration,
    /// The purpose of the result.
    pub purpose: ConsumerReadPurpose,
    /// The operations that are wanted.
    pub selection: OperationSelection,
    /// The first index; at least 1.
    pub from: OperationIndex,
    /// The last index. It is committed, though the replicator may learn that only later. Only a scan may have no last index: it then waits
    /// until a selected operation is committed.
    pub to: Option<OperationIndex>,
    /// The result ends once its operations have this [`weight`].
    pub bytes_max: usize,
    /// Present if the result of this scan may be a [`ConsumerReadResult::Survey`] of the groups with this depth. The scan then has an end.
    pub survey_depth: Option<NonZeroU32>,
}

/// The result of a [`ConsumerReadRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerReadResult {
    /// All selected operations from the first index on. The result may end early, even without an operation.
    Operations {
        /// In ascending order.
        operations: Vec<LoggedOperation>,
        /// The last index that was searched. It is within the range of the read.
        through: OperationIndex,
    },
    /// Describes the selected operations from the first index on by their groups. That is far faster than reading a long range.
    Survey {
        /// Each group that has any, in any order. `None` if the operations up to `through` have to be read instead.
        groups: Option<Vec<SurveyedGroup>>,
        /// The last index that was searched. It is within the range of the read.
        through: OperationIndex,
    },
    /// The number of the selected operations in the whole range.
    Count(u64),
    /// The part of the range that is due.
    Due {
        /// The number of its selected operations.
        count: u64,
        /// Its last index, or the index before the range if nothing is due.
        through: OperationIndex,
    },
    /// No member has the first index.
    Gone {
        /// The oldest operation that a member has.
        first: OperationIndex,
    },
    /// The read needs a damaged chunk. It is repeated like one that has failed, because the file may be put back.
    Damaged,
    /// The read has failed with a transient error.
    Failed,
}

/// An upper bound of the size of an operation, in memory and in a response.
pub fn weight(operation: &LoggedOperation) -> usize {
    /// The size of an operation in memory, without its data, texts and headers.
    const FIXED_BYTES: usize = 256;
    /// The size of a node in the map of headers.
    const NODE_BYTES: usize = 640;
    /// If the map has several nodes, each is about half full.
    const HEADERS_PER_NODE: usize = 5;
    /// The size of a tag in memory, without its text.
    const TAG_BYTES: usize = 64;
    let headers = NODE_BYTES * operation.headers.len().div_ceil(HEADERS_PER_NODE);
    operation.encoded_len() + FIXED_BYTES + headers + TAG_BYTES * operation.tags.len()
}
