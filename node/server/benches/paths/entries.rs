//! Input data of the paths.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_application::consensus::{ReplicaLog, WallClock};
use raftlog_application::entry::{LogEntry, Payload, PlainOperation};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_model::member::RaftMember;
use raftlog_model::submission::{ClientSessionSequence, Submission, SubmissionOperations};
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_time::UnixMicros;

const OPERATION_BYTES: usize = 256;

/// The term of all entries.
pub(super) const TERM: Term = Term(1);
/// The feature level of the cluster.
pub(super) const LEVEL: FeatureLevel = FeatureLevel::LATEST;
/// The wall clock of all members.
pub(super) const WALL_CLOCK: UnixMicros = UnixMicros(1_800_000_000_000_000);
/// [`WALL_CLOCK`] as a message reports it.
pub(super) const REPORTED_CLOCK: WallClock = WallClock {
    own: WALL_CLOCK,
    trusted: Some(WALL_CLOCK),
    jumps: None,
};
/// The leader of [`TERM`].
pub(super) const LEADER: u64 = 1;

pub(super) fn id(number: u64) -> MemberId {
    MemberId::new(number).expect("members are numbered from 1")
}

/// Five voters.
pub(super) fn configuration() -> MembershipConfig {
    let member = |number: u32| RaftMember {
        id: id(number.into()),
        node: number,
        peer_address: format!("node{number}:5001"),
        client_address: format!("node{number}:5001"),
        voter: true,
    };
    MembershipConfig::new(LogIndex(0), (1..=5).map(member).collect())
}

/// An empty log with the bounds of the binaries.
pub(super) fn empty_log() -> ReplicaLog {
    ReplicaLog::new(ReplicatedState::new(configuration()), 8 << 20)
}

/// Operations of one session. Each acknowledges the responses to all earlier operations.
#[derive(Debug)]
pub(super) struct OperationGenerator {
    data: Bytes,
    client_id: Arc<str>,
    sequence: u64,
}

impl OperationGenerator {
    pub(super) fn new() -> Self {
        Self {
            data: Bytes::from(vec![b'x'; OPERATION_BYTES]),
            client_id: "0000000000000001-0000000000000001".into(),
            sequence: 0,
        }
    }

    pub(super) fn next(&mut self) -> PlainOperation {
        self.sequence += 1;
        PlainOperation {
            data: self.data.clone(),
            session: Some(ClientSessionSequence {
                client_id: Arc::clone(&self.client_id),
                sequence: self.sequence,
                acknowledged_through: self.sequence - 1,
            }),
        }
    }
}

/// The entries of a leader: a no-op, the feature level, then submissions of one operation.
#[derive(Debug)]
pub(super) struct EntryGenerator {
    replicated_state: ReplicatedState,
    last: LogIndex,
    operations: OperationGenerator,
}

impl EntryGenerator {
    pub(super) fn new() -> Self {
        Self {
            replicated_state: ReplicatedState::new(configuration()),
            last: LogIndex(0),
            operations: OperationGenerator::new(),
        }
    }

    /// Leaves out the entries before the first submission.
    pub(super) fn submissions() -> Self {
        let mut entries = Self::new();
        entries.take(2);
        entries
    }

    /// The position of the last entry.
    pub(super) fn last(&self) -> LogPosition {
        LogPosition {
            index: self.last,
            term: if self.last == LogIndex(0) { Term(0) } else { TERM },
        }
    }

    pub(super) fn next(&mut self) -> LogEntry {
        let payload = match self.last {
            LogIndex(0) => Payload::Noop,
            LogIndex(1) => Payload::FeatureLevel(LEVEL),
            _ => {
                let PlainOperation { data, session } = self.operations.next();
                let operations = SubmissionOperations::new(&[(EncodedSubjectAndHeaders::default(), data)])
                    .expect("it is within the limits");
                Payload::Submission(Submission {
                    session,
                    ..Submission::new(operations, SubmitterIdentity::default(), WALL_CLOCK)
                })
            }
        };
        self.last += 1;
        let entry = self.replicated_state.next_entry(self.last, TERM, payload);
        self.replicated_state.apply(&entry);
        entry
    }

    pub(super) fn take(&mut self, count: usize) -> Vec<LogEntry> {
        (0..count).map(|_| self.next()).collect()
    }
}
