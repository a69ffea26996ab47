//! The entries of the log.

pub(crate) mod encoding;
pub mod packed;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::codec::LogDecodeError;
use raftlog_model::entry_operations::{ENTRY_WEIGHT, EntryContent, EntryOperations};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex, Term};
use raftlog_model::parked::ParkedOperationSetDelta;
use raftlog_model::submission::{
    ChainedHashes, ClientSessionSequence, Submission, SubmissionOperations, running_hash,
};
use raftlog_model::table;
use raftlog_raft::log::{self, ControlPayload, LastCompactedEntryInfo};
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_storage::WalRecord;

use crate::feature_gate::StoredArchiverCall;

/// The approximate weight of a member in a configuration, with its addresses.
const MEMBER_WEIGHT: usize = 128;

/// One entry of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Its index in the log.
    pub log_index: LogIndex,
    /// Term of the leader that appended it.
    pub term: Term,
    /// The index of its last operation; for kinds without operations, that of the last operation before the entry.
    pub operation_index: OperationIndex,
    /// [`running_hash`] over all operations through this entry.
    pub running_hash: u64,
    /// Its kind and content.
    pub payload: Payload,
}

/// The kinds of entries. Every match names all of them, so the compiler lists the decisions that a new kind needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// Begins a leader's term (Raft 8).
    Noop,
    /// A client's operation, below feature level 3.
    Operation(PlainOperation),
    /// A client's operations, from feature level 3 on.
    Submission(Submission),
    /// A configuration, which takes effect when it is appended (Raft 6).
    Configuration(MembershipConfig),
    /// Opens the session whose ID is [`crate::session::opened_id`] of this entry's term and log index.
    SessionOpened,
    /// The leader's replicator has executed all operations through this index (`executeOn: leader`). Every version with
    /// feature levels supports this kind, so it needs no separate level.
    ExecutionProgress {
        /// Operation index.
        executed_through: OperationIndex,
    },
    /// A progress mark together with changes of the parked set, from feature level 3 on. The mark need not advance.
    Parking {
        /// Operation index.
        executed_through: OperationIndex,
        /// They may concern operations after the mark.
        changes: Arc<ParkedOperationSetDelta>,
    },
    /// A checkpoint of consumers, from feature level 4 on.
    ConsumerCheckpoint(Arc<table::ReplicatedKvTableDelta>),
    /// The call of an archiver, which decides the [gate](crate::feature_gate), from feature level 6 on.
    ArchiverCall(StoredArchiverCall),
    /// After a quorum was lost permanently, one member has started a new cluster from the entries that it held. The new
    /// cluster begins here, with this configuration, without sessions, and without the leases and waits of consumers.
    Recovered {
        /// The cluster whose log ends with the previous entry.
        parent: ClusterId,
        /// The remaining member; never a joint configuration.
        configuration: MembershipConfig,
    },
    /// Every member supports that level, which is higher than the previous level: its rules apply to the entries
    /// after this entry.
    FeatureLevel(FeatureLevel),
}

/// Opaque bytes from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainOperation {
    /// 1 byte to [`OPERATION_BYTES_MAX`](raftlog_model::submission::OPERATION_BYTES_MAX).
    pub data: Bytes,
    /// `None` if the client uses no session.
    pub session: Option<ClientSessionSequence>,
}

impl Payload {
    /// The submission, if this kind of entry has one.
    #[inline]
    pub fn submission(&self) -> Option<&Submission> {
        match self {
            Self::Submission(submission) => Some(submission),
            Self::Noop
            | Self::Operation(_)
            | Self::Configuration(_)
            | Self::SessionOpened
            | Self::ExecutionProgress { .. }
            | Self::Parking { .. }
            | Self::ConsumerCheckpoint(_)
            | Self::ArchiverCall(_)
            | Self::Recovered { .. }
            | Self::FeatureLevel(_) => None,
        }
    }

    /// Returns the last operation index and the hashes after an entry of `term` with this payload. `after` is the last operation before
    /// that entry, and `before` has the hashes there. A payload without operations returns both unchanged.
    pub(crate) fn index_and_hashes_after(
        &self,
        term: Term,
        after: OperationIndex,
        before: ChainedHashes,
    ) -> (OperationIndex, ChainedHashes) {
        match self {
            Self::Operation(operation) => {
                let running = running_hash(before.running, after + 1, term, &operation.data);
                (after + 1, ChainedHashes { running, ..before })
            }
            Self::Submission(submission) => {
                let hashes = submission.hashes(after, term, before).last();
                (after + submission.operations.count(), hashes.unwrap_or(before))
            }
            Self::Noop
            | Self::Configuration(_)
            | Self::SessionOpened
            | Self::ExecutionProgress { .. }
            | Self::Parking { .. }
            | Self::ConsumerCheckpoint(_)
            | Self::ArchiverCall(_)
            | Self::Recovered { .. }
            | Self::FeatureLevel(_) => (after, before),
        }
    }
}

impl LogEntry {
    /// Approximate size in memory, in bytes. Limits on entries count this.
    #[inline]
    pub fn weight(&self) -> usize {
        ENTRY_WEIGHT
            + match &self.payload {
                Payload::Operation(operation) => {
                    operation.data.len()
                        + operation
                            .session
                            .as_ref()
                            .map_or(0, ClientSessionSequence::weight)
                }
                Payload::Submission(submission) => submission.weight(),
                Payload::Parking { changes, .. } => changes.weight(),
                Payload::ConsumerCheckpoint(changes) => changes.weight(),
                Payload::Configuration(c) | Payload::Recovered { configuration: c, .. } => {
                    c.members().len() * MEMBER_WEIGHT
                }
                Payload::Noop
                | Payload::SessionOpened
                | Payload::ExecutionProgress { .. }
                | Payload::ArchiverCall(_)
                | Payload::FeatureLevel(_) => 0,
            }
    }

    /// The number of its operations.
    pub fn operation_count(&self) -> u64 {
        match &self.payload {
            Payload::Operation(_) => 1,
            Payload::Submission(submission) => submission.operations.count(),
            Payload::Noop
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => 0,
        }
    }

    /// Its operations, in the form that replicators know.
    pub fn operations(&self) -> EntryOperations<'_> {
        let content = match &self.payload {
            Payload::Operation(operation) => EntryContent::Plain(operation.data.clone()),
            Payload::Submission(submission) => EntryContent::Submission(Cow::Borrowed(submission)),
            Payload::Noop
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => EntryContent::None,
        };
        EntryOperations {
            term: self.term,
            last: self.operation_index,
            running_hash: self.running_hash,
            content,
        }
    }

    /// The position of its operations in their session.
    pub fn session(&self) -> Option<&ClientSessionSequence> {
        match &self.payload {
            Payload::Operation(PlainOperation { session, .. })
            | Payload::Submission(Submission { session, .. }) => session.as_ref(),
            Payload::Noop
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => None,
        }
    }

    /// Whether it carries these operations, with any trace contexts.
    pub(crate) fn has_operations(&self, operations: &SubmissionOperations) -> bool {
        match &self.payload {
            Payload::Operation(operation) => {
                operations.is_duplicate_of(&SubmissionOperations::plain(operation.data.clone()))
            }
            Payload::Submission(submission) => operations.is_duplicate_of(&submission.operations),
            Payload::Noop
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => false,
        }
    }
}

impl From<ControlPayload> for Payload {
    fn from(control: ControlPayload) -> Self {
        match control {
            ControlPayload::Noop => Self::Noop,
            ControlPayload::Configuration(configuration) => Self::Configuration(configuration),
            ControlPayload::FeatureLevel(level) => Self::FeatureLevel(level),
        }
    }
}

impl log::RaftEntry for LogEntry {
    type Payload = Payload;

    fn end(&self) -> LastCompactedEntryInfo {
        LastCompactedEntryInfo {
            position: LogPosition {
                index: self.log_index,
                term: self.term,
            },
            operation_index: self.operation_index,
            running_hash: self.running_hash,
        }
    }

    fn operation_count(&self) -> u64 {
        self.operation_count()
    }

    #[inline]
    fn weight(&self) -> usize {
        self.weight()
    }

    fn raised_level(&self) -> Option<FeatureLevel> {
        match self.payload {
            Payload::FeatureLevel(level) => Some(level),
            Payload::Noop
            | Payload::Operation(_)
            | Payload::Submission(_)
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. } => None,
        }
    }

    fn is_intact(&self, before: &LastCompactedEntryInfo, previous: Option<&Self>) -> bool {
        // The attributes hash before the entry is known only from a submission.
        let previous = previous.and_then(|previous| previous.payload.submission());
        let attributes = previous.map(|previous| previous.attributes_hash);
        let hashes = ChainedHashes {
            running: before.running_hash,
            attributes: attributes.unwrap_or(0),
        };
        let (index, hashes) = self
            .payload
            .index_and_hashes_after(self.term, before.operation_index, hashes);
        let own = self.payload.submission();
        (self.operation_index, self.running_hash) == (index, hashes.running)
            && own.is_none_or(|own| attributes.is_none() || own.attributes_hash == hashes.attributes)
    }
}

impl WalRecord for LogEntry {
    type Index = LogIndex;
    type Error = LogDecodeError;

    fn index(&self) -> LogIndex {
        self.log_index
    }

    fn encode(&self, out: &mut Vec<u8>) {
        LogEntry::encode(self, out);
    }

    fn bytes_hint(&self) -> usize {
        self.weight()
    }

    fn decode(from: Bytes) -> Result<Self, Self::Error> {
        LogEntry::decode(from)
    }
}
