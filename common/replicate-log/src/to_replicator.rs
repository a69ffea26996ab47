//! Messages of a node after its hello.

use bytes::Bytes;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_proto::QUERY_BYTES_MAX;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{self, ReplicateLogRequest, start};

use crate::expiry::{ExpiryCutoffs, decode_cutoffs};
use crate::proposal::ProposalAnswer;
use crate::{
    CommittedParkedOperations, ConsumersControl, CopiedOperations, ExecutorSnapshotDescriptor, LogOperation,
    MalformedReplicationMessage, OperationPosition, PackedOperations, decode_level, packed,
};

/// A message from a node to its replicator. `O` is the form of its operations: a node sends [`PackedOperations`], and a replicator
/// receives them one by one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToReplicator<O = Vec<LogOperation>> {
    /// The response to the replicator's [`ReplicatorPosition`](crate::ReplicatorPosition).
    Start {
        /// Where the replicator continues.
        action: ReplicatorStartAction,
        /// The last committed operation on the node's disk.
        commit: OperationIndex,
        /// The first operation with attributes, which may be still to come; 0 until feature level 3 is committed.
        attributes_from: OperationIndex,
        /// A replicator that [awaits a snapshot](crate::ReplicatorPosition::awaits_snapshot) goes on waiting.
        snapshot_follows: bool,
        /// The replicator is new or was emptied, and copies the operations up to here, which a snapshot covers; otherwise 0. Its executor
        /// need not execute them.
        new_member_after: OperationIndex,
    },
    /// The next committed operations that are on the node's disk. The last ends a submission.
    Feed(O),
    /// Committed operations that the node has copied from another member.
    Copied(CopiedOperations),
    /// The cluster's feature level, which [archivers](crate::archivers) have to support. No operation of the replicator
    /// has a higher level. It precedes any operation that follows a raise, and does not hold for
    /// [copied](Self::Copied) operations that follow it.
    FeatureLevel(FeatureLevel),
    /// Committed cutoffs. While a disk is full, they come ahead of their `$expire` operation, which may wait for the space that they free.
    Cutoffs(ExpiryCutoffs),
    /// Feature level 5 is committed, so the replicator stores its operations in chunks. Sent once on each stream.
    SealHistory {
        /// The node has `--retain-all`. The replicator promises to keep all operations if this is set, or if it has no cap.
        retain_all: bool,
    },
    /// Whether the node leads. Only sent to a replicator that executes only while its node leads.
    Leading(LeadershipUpdate),
    /// The parked set for the next [`ToReplicator::Leading`].
    Parking(CommittedParkedOperations),
    /// Controls the serving of consumers.
    Consumers(ConsumersControl),
    /// Asks for the outputs of the state machine that the leader's log lacks. The replicator proposes them once, as soon as there are any.
    /// A new request replaces an earlier request.
    OutputsWanted {
        /// The state machine's epoch, which is the leader's term.
        epoch: u64,
        /// The number of outputs in the log.
        after: u64,
    },
    /// The answer to [`FromReplicator::Proposal`](crate::FromReplicator::Proposal).
    Answer(Box<ProposalAnswer>),
    /// The response to [`FromReplicator::ReadIndex`](crate::FromReplicator::ReadIndex).
    ReadIndexResponse {
        /// The replicator's number for the request.
        id: u64,
        /// The replicator may serve the read once this index is committed there. Absent without a leader.
        index: Option<OperationIndex>,
    },
    /// A query for the executor; the response is [`FromReplicator::QueryResponse`](crate::FromReplicator::QueryResponse). At most
    /// [`raftlog_proto::QUERIES_MAX`] are without a response.
    Query {
        /// Echoed in the response.
        id: u64,
        /// At most [`QUERY_BYTES_MAX`] long; its meaning is up to the executor.
        query: Bytes,
    },
    /// Asks for the results of operations, each as soon as it is executed; the response is
    /// [`FromReplicator::Results`](crate::FromReplicator::Results).
    ResultsWanted {
        /// Indexes of the operations.
        indexes: Vec<OperationIndex>,
    },
    /// Requests a snapshot of the executed operations; the response is [`FromReplicator::Snapshot`](crate::FromReplicator::Snapshot). A new
    /// request replaces an earlier request.
    TakeSnapshot {
        /// Echoed in the response.
        id: u64,
    },
    /// The next chunk of the state that [`ReplicatorStartAction::Restore`] announced.
    Restore {
        /// Offset of the first byte.
        offset: u64,
        /// Only empty if the whole state is.
        data: Bytes,
    },
    /// The node has snapshots on disk, and needs no operation up to this index from the replicator.
    SnapshotKept {
        /// Operation index.
        index: OperationIndex,
    },
    /// The last operation of the node's newest snapshot, if a state machine can restart from that; otherwise 0.
    StateSnapshot(OperationIndex),
}

/// Where a replicator continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicatorStartAction {
    /// Both logs agree up to the operation before this. The node sends this operation next.
    ResumeFrom(OperationIndex),
    /// The node cannot feed the replicator yet, and waits for its leader. Its log ends before this index, which is the replicator's commit
    /// index, or has another, uncommitted entry there, or its snapshot is too old for the executor. Another start message follows.
    WaitUntil(OperationIndex),
    /// The replicator needs this snapshot, which follows in chunks. If the snapshot is above the replicator's commit index, it replaces the
    /// log, and the node sends the operation after it next. Otherwise the log stays, at most the executor's state is replaced, and the
    /// replicator sends its position again.
    Restore(ExecutorSnapshotDescriptor),
    /// The history of the replicator's member begins after this position, which is above its commit index, so it drops what it has. The
    /// node sends the following operation once the replicator has reported the position as committed.
    BeginAfter(OperationPosition),
}

/// Whether the node leads, and the execution mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeadershipUpdate {
    /// The term that the node leads; absent until all execution marks of earlier leaders are committed.
    pub leads: Option<Term>,
    /// The execution mark: leaders' replicators have executed the operations up to here. At most the last
    /// operation that the node has sent.
    pub execute_after: OperationIndex,
}

impl ToReplicator<PackedOperations> {
    /// The message for the wire.
    pub fn encode(self) -> ReplicateLogRequest {
        let message = match self {
            Self::Start {
                action,
                commit,
                attributes_from,
                snapshot_follows,
                new_member_after,
            } => Message::Start(v1::Start {
                new_member_after: new_member_after.0,
                snapshot_follows,
                attributes_from: attributes_from.0,
                action: Some(action.encode()),
                commit_index: commit.0,
            }),
            Self::Feed(operations) => Message::PackedFeed(operations.encode()),
            Self::Leading(LeadershipUpdate { leads, execute_after }) => Message::Leading(v1::Leading {
                leads: leads.is_some(),
                term: leads.unwrap_or(Term(0)).0,
                execute_after: execute_after.0,
            }),
            Self::Copied(copied) => Message::Copied(copied.into()),
            Self::Cutoffs(cutoffs) => Message::Cutoffs(cutoffs.encode().into()),
            Self::FeatureLevel(level) => Message::FeatureLevel(level.get().into()),
            Self::SealHistory { retain_all } => Message::SealHistory(v1::SealHistory { retain_all }),
            Self::Parking(parking) => Message::Parking(parking.encode()),
            Self::Consumers(control) => Message::Consumers(control.encode()),
            Self::OutputsWanted { epoch, after } => {
                Message::OutputsWanted(v1::OutputsWanted { epoch, after })
            }
            Self::Answer(answer) => Message::Answer(answer.encode()),
            Self::ReadIndexResponse { id, index } => Message::ReadIndex(v1::ReadIndexAnswer {
                id,
                index: index.unwrap_or(OperationIndex(0)).0,
                refused: index.is_none(),
            }),
            Self::Query { id, query } => Message::Query(v1::Query { id, query }),
            Self::ResultsWanted { indexes } => Message::ResultsWanted(v1::ResultsWanted {
                indexes: indexes.into_iter().map(u64::from).collect(),
            }),
            Self::TakeSnapshot { id } => Message::TakeSnapshot(v1::TakeSnapshot { id }),
            Self::Restore { offset, data } => Message::Restore(v1::SnapshotChunk {
                id: 0,
                snapshot: None,
                offset,
                data,
            }),
            Self::StateSnapshot(index) => Message::StateSnapshot(index.0),
            Self::SnapshotKept { index } => Message::SnapshotKept(v1::SnapshotKept { index: index.0 }),
        };
        ReplicateLogRequest {
            message: Some(message),
        }
    }
}

impl ToReplicator {
    /// Checks a message that came after the hello.
    pub fn decode(request: ReplicateLogRequest) -> Result<Self, MalformedReplicationMessage> {
        let message = request.message.ok_or(MalformedReplicationMessage(
            "an empty message, or a message of an unknown kind",
        ))?;
        Ok(match message {
            Message::Hello(_) => {
                return Err(MalformedReplicationMessage(
                    "hello is the first message of ReplicateLog only",
                ));
            }
            Message::Start(start) => Self::Start {
                action: ReplicatorStartAction::decode(start.action)?,
                commit: OperationIndex(start.commit_index),
                attributes_from: OperationIndex(start.attributes_from),
                snapshot_follows: start.snapshot_follows,
                new_member_after: OperationIndex(start.new_member_after),
            },
            Message::PackedFeed(feed) => Self::Feed(packed::decode(
                feed.entries,
                OperationIndex(feed.first_index),
                OperationIndex(feed.restored_through),
            )?),
            Message::Leading(leading) => Self::Leading(LeadershipUpdate {
                leads: leading.leads.then_some(Term(leading.term)),
                execute_after: OperationIndex(leading.execute_after),
            }),
            Message::Copied(copied) => Self::Copied(copied.into()),
            Message::Cutoffs(cutoffs) => Self::Cutoffs(decode_cutoffs(&cutoffs)?),
            Message::FeatureLevel(level) => Self::FeatureLevel(decode_level(level)),
            Message::SealHistory(v1::SealHistory { retain_all }) => Self::SealHistory { retain_all },
            Message::Parking(parking) => Self::Parking(CommittedParkedOperations::decode(parking)?),
            Message::Consumers(control) => Self::Consumers(ConsumersControl::decode(control)?),
            Message::OutputsWanted(v1::OutputsWanted { epoch, after }) => {
                Self::OutputsWanted { epoch, after }
            }
            Message::Answer(answer) => Self::Answer(Box::new(ProposalAnswer::decode(&answer)?)),
            Message::ReadIndex(response) => Self::ReadIndexResponse {
                id: response.id,
                index: (!response.refused).then_some(OperationIndex(response.index)),
            },
            Message::Query(query) if query.query.len() > QUERY_BYTES_MAX => {
                return Err(MalformedReplicationMessage("a query is too long"));
            }
            Message::Query(v1::Query { id, query }) => Self::Query { id, query },
            Message::ResultsWanted(v1::ResultsWanted { indexes }) => Self::ResultsWanted {
                indexes: indexes.into_iter().map(OperationIndex).collect(),
            },
            Message::TakeSnapshot(order) => Self::TakeSnapshot { id: order.id },
            Message::Restore(chunk) if chunk.id != 0 || chunk.snapshot.is_some() => {
                return Err(MalformedReplicationMessage(
                    "a chunk of a snapshot to restore has an id, or repeats the description that belongs in start",
                ));
            }
            Message::Restore(chunk) => Self::Restore {
                offset: chunk.offset,
                data: chunk.data,
            },
            Message::StateSnapshot(index) => Self::StateSnapshot(OperationIndex(index)),
            Message::SnapshotKept(kept) => Self::SnapshotKept {
                index: OperationIndex(kept.index),
            },
        })
    }
}

impl ReplicatorStartAction {
    fn encode(self) -> start::Action {
        match self {
            Self::ResumeFrom(index) => start::Action::ResumeFrom(index.0),
            Self::WaitUntil(index) => start::Action::WaitUntil(index.0),
            Self::BeginAfter(position) => start::Action::BeginAfter(position.into()),
            Self::Restore(snapshot) => start::Action::Restore(snapshot.into()),
        }
    }

    fn decode(action: Option<start::Action>) -> Result<Self, MalformedReplicationMessage> {
        Ok(match action {
            Some(start::Action::ResumeFrom(index)) => Self::ResumeFrom(OperationIndex(index)),
            Some(start::Action::WaitUntil(index)) => Self::WaitUntil(OperationIndex(index)),
            Some(start::Action::Restore(v1::Snapshot { place, size })) => {
                let position = place
                    .ok_or(MalformedReplicationMessage(
                        "a snapshot to restore has no log position",
                    ))?
                    .into();
                Self::Restore(ExecutorSnapshotDescriptor { position, size })
            }
            Some(start::Action::BeginAfter(position)) => Self::BeginAfter(position.into()),
            None => {
                return Err(MalformedReplicationMessage(
                    "start has no action: resume, wait or restore",
                ));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OperationPosition;

    const POSITION: OperationPosition = OperationPosition {
        index: OperationIndex(7),
        term: Term(3),
        running_hash: 99,
        attributes_hash: 0,
    };

    /// The tests of the node have the feed.
    #[test]
    fn every_message_survives_a_round_trip() {
        let start = |action| ToReplicator::Start {
            action,
            commit: OperationIndex(5),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(4),
        };
        let leading = |leads| {
            ToReplicator::Leading(LeadershipUpdate {
                leads,
                execute_after: OperationIndex(5),
            })
        };
        for message in [
            start(ReplicatorStartAction::ResumeFrom(OperationIndex(8))),
            start(ReplicatorStartAction::WaitUntil(OperationIndex(9))),
            start(ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
                position: POSITION,
                size: 100,
            })),
            ToReplicator::FeatureLevel(FeatureLevel::LATEST),
            leading(None),
            leading(Some(Term(3))),
            ToReplicator::ReadIndexResponse {
                id: 2,
                index: Some(OperationIndex(7)),
            },
            ToReplicator::ReadIndexResponse { id: 2, index: None },
            ToReplicator::Query {
                id: 3,
                query: vec![b'?'; QUERY_BYTES_MAX].into(),
            },
            ToReplicator::ResultsWanted {
                indexes: vec![OperationIndex(4), OperationIndex(5)],
            },
            ToReplicator::TakeSnapshot { id: 4 },
            ToReplicator::Restore {
                offset: 10,
                data: "state".into(),
            },
            ToReplicator::StateSnapshot(OperationIndex(7)),
            ToReplicator::SnapshotKept {
                index: OperationIndex(7),
            },
        ] {
            let received = ToReplicator::decode(ToReplicator::<PackedOperations>::clone(&message).encode());
            // The types of sender and receiver differ.
            assert_eq!(format!("{:?}", received.unwrap()), format!("{message:?}"));
        }
    }

    #[test]
    fn malformed_messages_are_refused() {
        let start = |action| {
            Message::Start(v1::Start {
                action,
                commit_index: 1,
                attributes_from: 0,
                snapshot_follows: false,
                new_member_after: 4,
            })
        };
        let no_position = v1::Snapshot { place: None, size: 1 };
        let chunk = |id, snapshot| {
            Message::Restore(v1::SnapshotChunk {
                id,
                snapshot,
                offset: 0,
                data: "state".into(),
            })
        };
        for message in [
            None,
            Some(start(None)),
            Some(start(Some(start::Action::Restore(no_position)))),
            Some(chunk(1, None)),
            Some(chunk(0, Some(no_position))),
            Some(Message::Query(v1::Query {
                id: 1,
                query: vec![b'?'; QUERY_BYTES_MAX + 1].into(),
            })),
        ] {
            let request = ReplicateLogRequest { message };
            assert!(ToReplicator::decode(request.clone()).is_err(), "{request:?}");
        }
    }
}
