//! An operation with everything that the cluster knows about it.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_proto::v1;

/// The subject of a tick. Clients cannot submit it.
const TICK_SUBJECT: &str = "$tick";
/// The submitter of an output. No client has it.
const OUTPUT_SUBMITTER: &str = "state-machine";

/// A committed operation with its subject, headers, time and submitter. Operations from before feature level 3
/// have none of the four.
///
/// For a test, make one with [`AppliedOperation::new`] or [`AppliedOperation::tick`], and set its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppliedOperation {
    /// The operation index: 1, 2, 3, ... without gaps.
    pub index: u64,
    /// The term of the leader that appended it.
    pub term: u64,
    /// The bytes that a client submitted: 1 byte to 1 MiB.
    pub data: Bytes,
    /// The subject of the operation, such as `orders/42`; empty if it has none.
    pub subject: String,
    /// The headers that the client has set.
    pub headers: BTreeMap<String, String>,
    /// Unix time in microseconds. It is the same on every member, and never below that of the previous operation.
    pub time_micros: u64,
    /// The identity of the client; empty for an anonymous client.
    pub submitter: String,
    /// Whether the next operation belongs to the same submission.
    pub submission_continues: bool,
    /// The ID that a fired schedule or an output has from its cause; otherwise empty.
    pub derived_id: String,
    /// The tags that the client has set, in byte order.
    pub tags: Vec<String>,
}

impl AppliedOperation {
    /// An operation with these data and this time, for tests of a state machine.
    pub fn new(data: impl Into<Bytes>, time_micros: u64) -> Self {
        Self {
            data: data.into(),
            time_micros,
            ..Self::default()
        }
    }

    /// A tick with this time, for tests of a state machine.
    pub fn tick(time_micros: u64) -> Self {
        Self {
            subject: TICK_SUBJECT.to_owned(),
            ..Self::new("tick", time_micros)
        }
    }

    /// Whether the leader has appended this operation only to tell the time, because a deadline was due. Its
    /// result is empty.
    pub fn is_tick(&self) -> bool {
        self.subject == TICK_SUBJECT
    }

    /// Whether this is an [`Output`](crate::Output) of the state machine itself, which the leader has appended. Its
    /// result is empty.
    pub fn is_output(&self) -> bool {
        self.submitter == OUTPUT_SUBMITTER
    }

    /// Tells this operation from all others. It stays after a restore, also if that makes a schedule fire again.
    pub fn id(&self) -> String {
        if self.derived_id.is_empty() {
            return format!("{}-{}", self.index, self.time_micros);
        }
        self.derived_id.clone()
    }

    pub(crate) fn received(operation: v1::AppliedOperation) -> Self {
        Self {
            index: operation.index,
            term: operation.term,
            data: operation.data,
            subject: operation.subject,
            headers: operation.headers,
            time_micros: operation.time_micros,
            submitter: operation.submitter,
            submission_continues: operation.submission_continues,
            derived_id: operation.derived_id,
            tags: operation.tags,
        }
    }
}
