//! Messages of a replicator.

use bytes::Bytes;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, MemberId, OperationIndex, Term};
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_proto::v1::replicate_log_response::Message;
use raftlog_proto::v1::{self, ExecutorStatus, ReplicateLogResponse};
use raftlog_time::UnixMicros;

use crate::proposal::ReplicatorProposal;
use crate::{
    ExecutorSnapshotDescriptor, MalformedReplicationMessage, NotExecutedReason, OperationPosition,
    RetainedHistory, RetentionCap, decode_level,
};

/// Maximum size of a chunk of a snapshot, in bytes.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Maximum length of the name of an executor, in bytes.
const KIND_BYTES_MAX: usize = 32;
/// Maximum length of an error of an executor or of its snapshots, in bytes.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// A message from a replicator to its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromReplicator {
    /// The replicator's position; the response is [`ToReplicator::Start`](crate::ToReplicator::Start). It is the first message, and is
    /// repeated after the replicator has restored a snapshot while its log went further.
    Position(ReplicatorPosition),
    /// The replicator's progress.
    Progress(ReplicatorProgress),
    /// The status of its executor.
    Executor(Box<ExecutorStatus>),
    /// A change for the log; the response is [`ToReplicator::Answer`](crate::ToReplicator::Answer).
    Proposal(ReplicatorProposal),
    /// The response to [`ConsumersControl::ReviewExpiry`](crate::ConsumersControl::ReviewExpiry).
    Expiry(v1::ExpiryReviewResponse),
    /// A client of the replicator needs a read index; the response is
    /// [`ToReplicator::ReadIndexResponse`](crate::ToReplicator::ReadIndexResponse).
    ReadIndex {
        /// The replicator's number for the request.
        id: u64,
    },
    /// The response to [`ToReplicator::Query`](crate::ToReplicator::Query).
    QueryResponse {
        /// The query's ID.
        id: u64,
        /// The last executed operation at the time of the response.
        index: OperationIndex,
        /// The term of that operation.
        term: Term,
        /// At most [`RESULT_BYTES_MAX`] long.
        result: Result<Bytes, ExecutorQueryRejection>,
    },
    /// Results that [`ToReplicator::ResultsWanted`](crate::ToReplicator::ResultsWanted) asked for.
    Results(Vec<OperationResult>),
    /// The next chunk of the snapshot that [`ToReplicator::TakeSnapshot`](crate::ToReplicator::TakeSnapshot) requested.
    Snapshot(SnapshotChunk),
}

/// The state of a replicator's log when a stream opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct ReplicatorPosition {
    /// Absent for a replicator that has never met a node.
    pub cluster_id: Option<ClusterId>,
    /// The member that it was last paired with.
    pub member_id: Option<MemberId>,
    /// The first index in the log; 0 if it is empty.
    pub first_index: OperationIndex,
    /// The last operation before the log, including those that it is about to drop.
    pub base: OperationPosition,
    /// The last operation in the log.
    pub commit: OperationPosition,
    /// The last executed operation.
    pub executed: OperationPosition,
    /// The log begins after the operations that the executor needs, so the replicator needs a snapshot.
    pub needs_state: bool,
    /// The replicator executes only while its node leads, so the node has to send
    /// [`ToReplicator::Leading`](crate::ToReplicator::Leading).
    pub on_leader: bool,
    /// The TCP port at which the replicator serves clients; 0 if it is not known.
    pub client_port: u16,
    /// The cap in its flags. Without one, it drops no operation, and restores no snapshot that would leave a gap.
    pub cap: Option<RetentionCap>,
    /// The replicator must not skip operations by restoring a snapshot, as long as its node runs.
    pub executes_all: bool,
    /// Its executor prefers the newest snapshot to the operations before it, as a new state machine does.
    pub awaits_snapshot: bool,
    /// With `awaits_snapshot`: the log lacks this operation, which the executor needs, so only a snapshot that covers it helps.
    pub lacking_operation: Option<OperationIndex>,
    /// The feature level that a version has to support to read its directory.
    pub directory_level: FeatureLevel,
}

impl ReplicatorPosition {
    /// The last operation before the log.
    pub fn log_begins_after(&self) -> OperationIndex {
        self.first_index.checked_sub(1).unwrap_or(self.commit.index)
    }
}

/// The progress of a replicator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicatorProgress {
    /// The last operation that has arrived. It is above the commit index only while a copy has brought a part of a submission.
    pub last_index: OperationIndex,
    /// The last operation in the log.
    pub commit_index: OperationIndex,
    /// The last executed operation.
    pub executed_index: OperationIndex,
    /// The executed index that would survive a crash.
    pub durable_executed_index: OperationIndex,
    /// The term in which the node leads and the replicator executes, if it executes only while its node
    /// leads.
    pub leading_term: Option<Term>,
    /// The first operation in the log, or the next if the log is empty.
    pub first_index: OperationIndex,
    /// The disk is full.
    pub disk_full: bool,
    /// The earliest deadline of the state machine after `executed_index`, if it has one and that is known.
    pub wake_at: Option<UnixMicros>,
    /// The number of the proposal with the parked set that belongs to the durable executed index; 0 if the replicator sends none.
    pub parking_proposal: u64,
    /// The number of the state machine's newest output; 0 if it has none, or is not connected.
    pub last_output: u64,
    /// Present once the replicator's promise to keep all operations is on its disk.
    pub history: Option<RetainedHistory>,
    /// Expiry frees the operations up to here only once a snapshot of the state machine covers them; otherwise 0.
    pub wanted_snapshot: OperationIndex,
}

/// A chunk of an executor's state. Chunks arrive in order and without gaps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The ID of the request for the snapshot.
    pub id: u64,
    /// Describes the whole snapshot. Present only in the first chunk.
    pub snapshot: Option<ExecutorSnapshotDescriptor>,
    /// Offset of the first byte.
    pub offset: u64,
    /// Only empty if the whole state is.
    pub data: Bytes,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationResult {
    /// Index of the operation.
    pub index: OperationIndex,
    /// At most [`RESULT_BYTES_MAX`] long; absent if the executor has no result, or no longer.
    pub result: Option<Bytes>,
    /// Whether the operation was skipped instead of executed; absent if that is unknown.
    pub skipped: Option<bool>,
    /// Absent if the operation was executed.
    pub not_executed: Option<NotExecutedReason>,
}

/// Why an executor has no result for a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorQueryRejection {
    /// The kind of rejection.
    pub why: QueryRejectionKind,
    /// One line for users.
    pub message: String,
}

/// Kinds of [`ExecutorQueryRejection`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryRejectionKind {
    /// The executor is busy or unavailable.
    Busy,
    /// The executor does not support the query.
    Invalid,
    /// The query asks for data that is not available yet, or no longer.
    OutOfRange,
    /// The result would be longer than [`RESULT_BYTES_MAX`].
    TooLong,
}

impl FromReplicator {
    /// The message for the wire.
    pub fn encode(self) -> ReplicateLogResponse {
        let message = match self {
            Self::Position(position) => Message::Position(position.encode()),
            Self::Progress(progress) => Message::Progress(v1::Progress {
                last_index: progress.last_index.0,
                commit_index: progress.commit_index.0,
                executed_index: progress.executed_index.0,
                durable_executed_index: progress.durable_executed_index.0,
                leading_term: progress.leading_term.unwrap_or(Term(0)).0,
                first_index: progress.first_index.0,
                disk_full: progress.disk_full,
                wake_at_micros: progress.wake_at.unwrap_or_default().0,
                parking_proposal: progress.parking_proposal,
                // Only the runtimes know of watches.
                watched: false,
                last_output: progress.last_output,
                history: progress.history.map(Into::into),
                wanted_snapshot_index: progress.wanted_snapshot.0,
            }),
            Self::Executor(status) => Message::Executor(*status),
            Self::Proposal(proposal) => Message::Proposal(proposal.encode()),
            Self::Expiry(response) => Message::Expiry(response),
            Self::ReadIndex { id } => Message::ReadIndex(v1::ReadIndexRequest { id }),
            Self::QueryResponse {
                id,
                index,
                term,
                result,
            } => {
                let (result, refused) = match result {
                    Ok(result) => (result, None),
                    Err(refused) => (Bytes::new(), Some(refused.encode())),
                };
                Message::Query(v1::QueryAnswer {
                    id,
                    index: index.0,
                    term: term.0,
                    result,
                    refused,
                })
            }
            Self::Results(results) => Message::Results(v1::Results {
                results: results.into_iter().map(OperationResult::encode).collect(),
            }),
            Self::Snapshot(chunk) => Message::Snapshot(v1::SnapshotChunk {
                id: chunk.id,
                snapshot: chunk.snapshot.map(Into::into),
                offset: chunk.offset,
                data: chunk.data,
            }),
        };
        ReplicateLogResponse {
            message: Some(message),
        }
    }

    /// Checks a received message. Long texts for users are truncated.
    pub fn decode(response: ReplicateLogResponse) -> Result<Self, MalformedReplicationMessage> {
        Ok(
            match response.message.ok_or(MalformedReplicationMessage(
                "the message is empty, or of an unknown kind",
            ))? {
                Message::Position(position) => Self::Position(ReplicatorPosition::decode(&position)),
                Message::Progress(progress) => Self::Progress(ReplicatorProgress {
                    last_index: OperationIndex(progress.last_index),
                    commit_index: OperationIndex(progress.commit_index),
                    executed_index: OperationIndex(progress.executed_index),
                    durable_executed_index: OperationIndex(progress.durable_executed_index),
                    first_index: OperationIndex(progress.first_index),
                    disk_full: progress.disk_full,
                    wake_at: Some(UnixMicros(progress.wake_at_micros)).filter(|at| at.0 > 0),
                    parking_proposal: progress.parking_proposal,
                    last_output: progress.last_output,
                    history: progress.history.map(Into::into),
                    wanted_snapshot: OperationIndex(progress.wanted_snapshot_index),
                    leading_term: Some(Term(progress.leading_term)).filter(|term| *term > Term(0)),
                }),
                Message::Executor(status) => Self::Executor(Box::new(with_short_texts(status))),
                Message::Proposal(proposal) => Self::Proposal(ReplicatorProposal::decode(proposal)?),
                Message::Expiry(response) => Self::Expiry(response),
                Message::History(_) | Message::ArchiverCall(_) | Message::Volume(_) => {
                    return Err(MalformedReplicationMessage(
                        "the message is for the node's runtime, and not for its core",
                    ));
                }
                Message::ReadIndex(request) => Self::ReadIndex { id: request.id },
                Message::Query(answer) if answer.result.len() > RESULT_BYTES_MAX => {
                    return Err(MalformedReplicationMessage("the result of a query is too long"));
                }
                Message::Query(answer) => Self::QueryResponse {
                    id: answer.id,
                    index: OperationIndex(answer.index),
                    term: Term(answer.term),
                    result: match answer.refused {
                        None => Ok(answer.result),
                        Some(refused) => Err(ExecutorQueryRejection::decode(refused)),
                    },
                },
                Message::Results(v1::Results { results }) => {
                    Self::Results(results.into_iter().map(OperationResult::decode).collect())
                }
                Message::Snapshot(chunk) if chunk.data.len() > CHUNK_BYTES_MAX => {
                    return Err(MalformedReplicationMessage("a chunk of a snapshot is too long"));
                }
                Message::Snapshot(chunk) => Self::Snapshot(SnapshotChunk {
                    id: chunk.id,
                    snapshot: chunk.snapshot.map(|snapshot| ExecutorSnapshotDescriptor {
                        position: operation_position(snapshot.place),
                        size: snapshot.size,
                    }),
                    offset: chunk.offset,
                    data: chunk.data,
                }),
            },
        )
    }
}

impl ReplicatorPosition {
    fn encode(self) -> v1::Position {
        v1::Position {
            cluster_id: self.cluster_id.map_or(0, ClusterId::get),
            member_id: self.member_id.map_or(0, MemberId::get),
            first_index: self.first_index.0,
            commit: Some(self.commit.into()),
            executed: Some(self.executed.into()),
            needs_state: self.needs_state,
            on_leader: self.on_leader,
            client_port: self.client_port.into(),
            cap: self.cap.map(Into::into),
            executes_all: self.executes_all,
            awaits_snapshot: self.awaits_snapshot,
            lacking_index: self.lacking_operation.unwrap_or_default().0,
            base: Some(self.base.into()),
            directory_feature_level: self.directory_level.get().into(),
        }
    }

    fn decode(position: &v1::Position) -> Self {
        Self {
            cluster_id: ClusterId::new(position.cluster_id),
            member_id: MemberId::new(position.member_id),
            first_index: OperationIndex(position.first_index),
            commit: operation_position(position.commit),
            executed: operation_position(position.executed),
            needs_state: position.needs_state,
            on_leader: position.on_leader,
            client_port: u16::try_from(position.client_port).unwrap_or(0),
            cap: position.cap.map(Into::into),
            executes_all: position.executes_all,
            awaits_snapshot: position.awaits_snapshot,
            lacking_operation: Some(OperationIndex(position.lacking_index)).filter(|index| index.0 > 0),
            base: operation_position(position.base),
            directory_level: decode_level(position.directory_feature_level),
        }
    }
}

impl OperationResult {
    fn encode(self) -> v1::OperationResult {
        v1::OperationResult {
            index: self.index.0,
            available: self.result.is_some(),
            result: self.result.unwrap_or_default(),
            skipped: self.skipped,
            not_executed: self.not_executed.map(NotExecutedReason::encode),
        }
    }

    /// A result that is too long counts as absent.
    fn decode(result: v1::OperationResult) -> Self {
        let is_available = result.available && result.result.len() <= RESULT_BYTES_MAX;
        Self {
            index: OperationIndex(result.index),
            result: is_available.then_some(result.result),
            skipped: result.skipped,
            not_executed: result.not_executed.map(NotExecutedReason::decode),
        }
    }
}

impl ExecutorQueryRejection {
    fn encode(self) -> v1::QueryRefused {
        let why = match self.why {
            QueryRejectionKind::Busy => v1::QueryRefusal::Busy,
            QueryRejectionKind::Invalid => v1::QueryRefusal::Invalid,
            QueryRejectionKind::OutOfRange => v1::QueryRefusal::OutOfRange,
            QueryRejectionKind::TooLong => v1::QueryRefusal::TooLong,
        };
        v1::QueryRefused {
            why: why.into(),
            message: self.message,
        }
    }

    fn decode(refused: v1::QueryRefused) -> Self {
        let why = match refused.why() {
            v1::QueryRefusal::Busy => QueryRejectionKind::Busy,
            v1::QueryRefusal::Invalid => QueryRejectionKind::Invalid,
            v1::QueryRefusal::OutOfRange => QueryRejectionKind::OutOfRange,
            v1::QueryRefusal::TooLong => QueryRejectionKind::TooLong,
        };
        Self {
            why,
            message: refused.message,
        }
    }
}

/// An absent position is the position before the first operation.
fn operation_position(position: Option<v1::Place>) -> OperationPosition {
    position.unwrap_or_default().into()
}

fn with_short_texts(mut status: ExecutorStatus) -> ExecutorStatus {
    /// The limit of the service `StateMachine`.
    const DROPPED_FIELDS_MAX: usize = 16;
    shorten(&mut status.kind, KIND_BYTES_MAX);
    for failure in [&mut status.failure, &mut status.snapshot_failure]
        .into_iter()
        .flatten()
    {
        shorten(&mut failure.message, MESSAGE_BYTES_MAX);
    }
    status.dropped_fields.truncate(DROPPED_FIELDS_MAX);
    for name in &mut status.dropped_fields {
        shorten(name, MESSAGE_BYTES_MAX);
    }
    if let Some(parking) = &mut status.parking {
        shorten(&mut parking.unavailable, MESSAGE_BYTES_MAX);
    }
    if let Some(outcomes) = &mut status.outcomes {
        let surplus = outcomes
            .runs
            .len()
            .saturating_sub(v1::ExecutionOutcomes::RUNS_MAX);
        outcomes.runs.drain(..surplus);
    }
    status
}

fn shorten(text: &mut String, bytes_max: usize) {
    text.truncate(text.floor_char_boundary(bytes_max));
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: OperationPosition = OperationPosition {
        index: OperationIndex(7),
        term: Term(3),
        running_hash: 99,
        attributes_hash: 0,
    };

    fn query_response(result: Result<Bytes, ExecutorQueryRejection>) -> FromReplicator {
        FromReplicator::QueryResponse {
            id: 1,
            index: OperationIndex(7),
            term: Term(2),
            result,
        }
    }

    fn snapshot(snapshot: Option<ExecutorSnapshotDescriptor>, bytes: usize) -> FromReplicator {
        FromReplicator::Snapshot(SnapshotChunk {
            id: 4,
            snapshot,
            offset: 0,
            data: vec![b's'; bytes].into(),
        })
    }

    fn results(bytes: usize) -> FromReplicator {
        let result = |index, result| OperationResult {
            index,
            result,
            skipped: Some(false),
            not_executed: Some(NotExecutedReason::Parked),
        };
        FromReplicator::Results(vec![
            result(OperationIndex(1), None),
            result(OperationIndex(2), Some(vec![b'r'; bytes].into())),
        ])
    }

    #[test]
    fn every_message_survives_a_round_trip() {
        let progress = ReplicatorProgress {
            history: Some(RetainedHistory {
                kept_through: OperationIndex(9),
                sealed_through: OperationIndex(8),
                chunk_bytes: 7,
                log_bytes: 6,
                damaged: Some(crate::ChunkRange {
                    first: OperationIndex(2),
                    last: OperationIndex(3),
                }),
                unverified_bytes: 5,
                scrubbed_at: Some(raftlog_time::UnixMicros(4)),
                erasure: crate::ErasureProgress::default(),
            }),
            last_index: OperationIndex(9),
            commit_index: OperationIndex(8),
            executed_index: OperationIndex(7),
            durable_executed_index: OperationIndex(6),
            leading_term: None,
            first_index: OperationIndex(0),
            disk_full: true,
            wake_at: Some(UnixMicros(9)),
            parking_proposal: 3,
            last_output: 4,
            wanted_snapshot: OperationIndex(5),
        };
        let mut messages = vec![
            FromReplicator::Position(ReplicatorPosition::default()),
            FromReplicator::Position(ReplicatorPosition {
                base: POSITION,
                directory_level: FeatureLevel::CHUNKS,
                cluster_id: ClusterId::new(1),
                member_id: MemberId::new(11),
                first_index: OperationIndex(2),
                commit: POSITION,
                executed: OperationPosition::default(),
                needs_state: true,
                on_leader: true,
                client_port: 6001,
                executes_all: true,
                awaits_snapshot: true,
                lacking_operation: Some(OperationIndex(3)),
                cap: Some(RetentionCap {
                    operations: Some(0),
                    age: Some(std::time::Duration::from_secs(9)),
                    bytes: None,
                }),
            }),
            FromReplicator::Progress(progress),
            FromReplicator::Progress(ReplicatorProgress {
                leading_term: Some(Term(3)),
                ..progress
            }),
            FromReplicator::Executor(Box::new(ExecutorStatus {
                kind: "http".into(),
                connected: true,
                ..ExecutorStatus::default()
            })),
            FromReplicator::ReadIndex { id: 2 },
            query_response(Ok("x".into())),
            results(RESULT_BYTES_MAX),
            snapshot(None, CHUNK_BYTES_MAX),
            snapshot(
                Some(ExecutorSnapshotDescriptor {
                    position: POSITION,
                    size: 100,
                }),
                1,
            ),
        ];
        for why in [
            QueryRejectionKind::Busy,
            QueryRejectionKind::Invalid,
            QueryRejectionKind::OutOfRange,
            QueryRejectionKind::TooLong,
        ] {
            let message = "no".to_owned();
            messages.push(query_response(Err(ExecutorQueryRejection { why, message })));
        }
        for message in messages {
            assert_eq!(FromReplicator::decode(message.clone().encode()), Ok(message));
        }
    }

    #[test]
    fn absent_positions_are_before_the_first_operation() {
        let message = Some(Message::Position(v1::Position::default()));
        assert_eq!(
            FromReplicator::decode(ReplicateLogResponse { message }),
            Ok(FromReplicator::Position(ReplicatorPosition::default()))
        );
    }

    #[test]
    fn malformed_messages_are_refused() {
        for response in [
            ReplicateLogResponse::default(),
            query_response(Ok(vec![b'x'; RESULT_BYTES_MAX + 1].into())).encode(),
            snapshot(None, CHUNK_BYTES_MAX + 1).encode(),
        ] {
            assert!(FromReplicator::decode(response).is_err());
        }
    }

    #[test]
    fn too_long_operation_results_count_as_absent() {
        let decoded = FromReplicator::decode(results(RESULT_BYTES_MAX + 1).encode());
        let absent = |index| OperationResult {
            index,
            result: None,
            skipped: Some(false),
            not_executed: Some(NotExecutedReason::Parked),
        };
        assert_eq!(
            decoded,
            Ok(FromReplicator::Results(vec![
                absent(OperationIndex(1)),
                absent(OperationIndex(2))
            ]))
        );
    }

    #[test]
    fn long_texts_of_an_executor_are_cut_between_characters() {
        let failure = v1::ExecutorFailure {
            message: format!("x{}", "é".repeat(MESSAGE_BYTES_MAX)),
            ..v1::ExecutorFailure::default()
        };
        let status = ExecutorStatus {
            kind: "é".repeat(KIND_BYTES_MAX),
            failure: Some(failure.clone()),
            snapshot_failure: Some(failure),
            ..ExecutorStatus::default()
        };
        let decoded = FromReplicator::decode(FromReplicator::Executor(status.into()).encode());
        let Ok(FromReplicator::Executor(status)) = decoded else {
            panic!("{decoded:?}")
        };
        assert_eq!(status.kind.len(), KIND_BYTES_MAX);
        for failure in [status.failure, status.snapshot_failure] {
            assert_eq!(failure.unwrap().message.len(), MESSAGE_BYTES_MAX - 1);
        }
    }
}
