//! The replicated state: sessions, keys, configuration, feature level, parked set, table, time and hashes after a prefix of the log. It is
//! a pure function of that prefix, except that members may forget responses of idle sessions.
//! [`ReplicaLogState`](crate::log_state::ReplicaLogState) keeps it for the end of the log and rewinds it when entries are truncated.

mod encoding;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use raftlog_model::parked::{ParkedOperationSet, ParkedOperationSetDelta};
use raftlog_model::submission::{ChainedHashes, Submission};
use raftlog_model::table::{self, ReplicatedKvTable};
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::message::LogPosition;
use thiserror::Error;

use crate::entry::{LogEntry, Payload};
use crate::feature_gate::{FeatureGateState, has_gated_operation, stores_gated_key};
use crate::keys::{self, IdempotencyKeyRecord, IdempotencyKeyTable, KEYS_PER_SESSION};
use crate::session::{self, SessionTable};
pub use encoding::{ReplicatedStateDecoder, ReplicatedStateEncodeProgress};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_raft::membership::MembershipConfig;
use raftlog_time::UnixMicros;

/// The replicated state after a prefix of the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedState {
    /// Index of the last operation.
    pub operation_index: OperationIndex,
    /// [`raftlog_model::submission::running_hash`] over those operations.
    pub running_hash: u64,
    /// [`raftlog_model::attributes::attributes_hash`] over those operations.
    pub attributes_hash: u64,
    /// The first operation with attributes, which may be the next operation; 0 below [`FeatureLevel::ATTRIBUTES`].
    pub attributes_from: OperationIndex,
    /// The time of the last operation.
    pub time: UnixMicros,
    /// Idempotency keys, at most [`ReplicatedState::keys_max`].
    pub keys: IdempotencyKeyTable,
    /// The latest configuration.
    pub configuration: MembershipConfig,
    /// Client sessions.
    pub sessions: SessionTable,
    /// The execution progress mark: operations that leaders' replicators have executed (`executeOn: leader`).
    pub executed_through: OperationIndex,
    /// The operations that leaders' replicators have parked, dropped or skipped; empty below [`FeatureLevel::ATTRIBUTES`].
    pub parked: Arc<ParkedOperationSet>,
    /// The number of entries that have changed `parked`.
    pub parked_revision: u64,
    /// The consumers; empty below [`FeatureLevel::CONSUMERS`].
    pub table: ReplicatedKvTable,
    /// The number of entries that have changed `table`.
    pub table_revision: u64,
    /// The number of operations that are [outputs](raftlog_model::outputs); 0 below [`FeatureLevel::OUTPUTS`].
    pub outputs: u64,
    /// The cluster from which this cluster was recovered, if any.
    pub parent: Option<RecoverySourceCluster>,
    /// The feature level for the entries after the prefix. Every rule that is newer than the first level checks it.
    pub feature_level: FeatureLevel,
    /// The last operation before that level, which tells an archive from where on to restore it; 0 below [`FeatureLevel::DATED_RAISE`].
    pub feature_level_after: OperationIndex,
    /// Whether a feature of level 6 was used, or an old archiver has called.
    pub feature_gate: FeatureGateState,
    /// The only rule of [`FeatureLevel::REHEARSED`], which no binary supports: it counts the entries at that level.
    /// The count differs if a member changes its rules at a different entry than others.
    pub rehearsed: u64,
}

/// The undo record of one [`ReplicatedState::apply`]: the values before the entry, or `None` for what it has not changed.
#[derive(Debug)]
pub struct ReplicatedStateUndo {
    operation_index: OperationIndex,
    hashes: ChainedHashes,
    time: UnixMicros,
    pub(crate) keys: Option<Box<keys::IdempotencyKeyTableUndo>>,
    pub(crate) executed_through: OperationIndex,
    /// The changes that restore the parked set.
    pub(crate) parked: Option<Box<ParkedOperationSetDelta>>,
    pub(crate) parked_revision: u64,
    /// The changes that restore the table.
    pub(crate) table: Option<Box<table::KvTableUndo>>,
    pub(crate) table_revision: u64,
    pub(crate) feature_level: FeatureLevel,
    pub(crate) feature_level_after: OperationIndex,
    pub(crate) feature_gate: FeatureGateState,
    pub(crate) outputs: u64,
    pub(crate) configuration: Option<MembershipConfig>,
    pub(crate) session: Option<session::SessionUndo>,
    /// The sessions and the parent that a recovery replaced.
    pub(crate) recovered: Option<Box<(SessionTable, Option<RecoverySourceCluster>)>>,
}

/// An entry does not continue the log before it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EntryValidationError {
    /// Operation indexes have no gaps.
    #[error("entry {at} has operation index {found} where {expected} comes next")]
    OperationIndex {
        /// Log index of the entry.
        at: LogIndex,
        /// The value in the entry.
        found: OperationIndex,
        /// The expected value.
        expected: OperationIndex,
    },
    /// All members compute the same hash.
    #[error("entry {at} has running hash {found:016x} where this member computes {expected:016x}")]
    RunningHash {
        /// Log index of the entry.
        at: LogIndex,
        /// The value in the entry.
        found: u64,
        /// The expected value.
        expected: u64,
    },
    /// All members compute the same hash.
    #[error("entry {at} has attributes hash {found:016x} where this member computes {expected:016x}")]
    AttributesHash {
        /// Log index of the entry.
        at: LogIndex,
        /// The value in the entry.
        found: u64,
        /// The expected value.
        expected: u64,
    },
    /// A submission of several operations repeats the hashes before it.
    #[error("entry {0} continues other hashes than this member has")]
    HashesBefore(LogIndex),
    /// Time never goes back.
    #[error("entry {0} has an earlier time than the operation before it")]
    Time(LogIndex),
    /// Operations have attributes exactly from their feature level on.
    #[error("entry {0} has operations in a form that feature level {1} does not use")]
    Form(LogIndex, FeatureLevel),
    /// A configuration's version is the log index of its entry.
    #[error("entry {at} carries a configuration of version {found}")]
    ConfigurationVersion {
        /// Log index of the entry.
        at: LogIndex,
        /// The value in the entry.
        found: LogIndex,
    },
    /// The feature level only increases.
    #[error("entry {at} changes the feature level from {from} to {to}")]
    FeatureLevel {
        /// Log index of the entry.
        at: LogIndex,
        /// The level before the entry.
        from: FeatureLevel,
        /// The value in the entry.
        to: FeatureLevel,
    },
    /// The parked set is bounded, and has only operations before the entry.
    #[error("entry {0} parks too many operations, or operations that the log does not have")]
    Parking(LogIndex),
    /// The table is bounded, and changes only from its feature level on.
    #[error("entry {0} changes the table of consumers below feature level 4, or beyond its limits")]
    Table(LogIndex),
    /// Only operations before the entry can have been executed.
    #[error("entry {at} says that operations through {found} are executed, and the log has {last}")]
    ExecutionProgress {
        /// Log index of the entry.
        at: LogIndex,
        /// The value in the entry.
        found: OperationIndex,
        /// The last operation before the entry.
        last: OperationIndex,
    },
}

impl ReplicatedState {
    /// The state of a new cluster with that configuration and an empty log.
    pub fn new(bootstrap: MembershipConfig) -> Self {
        Self {
            configuration: bootstrap,
            ..Self::default()
        }
    }

    /// Whether operations have attributes from here on.
    pub fn has_attributes(&self) -> bool {
        self.feature_level >= FeatureLevel::ATTRIBUTES
    }

    /// Whether the next entry may change the table like this.
    pub fn accepts(&self, changes: &table::ReplicatedKvTableDelta) -> bool {
        self.feature_level >= FeatureLevel::CONSUMERS && self.table.accepts(changes, self.feature_level)
    }

    /// The limit on idempotency keys.
    pub fn keys_max(&self) -> usize {
        self.sessions.limit().saturating_mul(KEYS_PER_SESSION)
    }

    /// Both hashes at the last operation.
    pub fn hashes(&self) -> ChainedHashes {
        ChainedHashes {
            running: self.running_hash,
            attributes: self.attributes_hash,
        }
    }

    /// The base of a log that begins at `position`, with this state.
    pub fn base(&self, position: LogPosition) -> LastCompactedEntryInfo {
        LastCompactedEntryInfo {
            position,
            operation_index: self.operation_index,
            running_hash: self.running_hash,
        }
    }

    /// Creates the next entry, with that payload. A submission gets its hashes here.
    pub fn next_entry(&self, log_index: LogIndex, term: Term, mut payload: Payload) -> LogEntry {
        let (operation_index, hashes) =
            payload.index_and_hashes_after(term, self.operation_index, self.hashes());
        match &mut payload {
            Payload::Submission(submission) => {
                submission.attributes_hash = hashes.attributes;
                if submission.operations.count() > 1 {
                    submission.before = self.hashes();
                }
            }
            Payload::Noop
            | Payload::Operation(_)
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => {}
        }
        LogEntry {
            log_index,
            term,
            operation_index,
            running_hash: hashes.running,
            payload,
        }
    }

    /// Checks that an entry continues this prefix.
    pub fn check(&self, entry: &LogEntry) -> Result<(), EntryValidationError> {
        let at = entry.log_index;
        let (operation_index, hashes) =
            entry
                .payload
                .index_and_hashes_after(entry.term, self.operation_index, self.hashes());
        let running_hash = hashes.running;
        if entry.operation_index != operation_index {
            return Err(EntryValidationError::OperationIndex {
                at,
                found: entry.operation_index,
                expected: operation_index,
            });
        }
        if entry.running_hash != running_hash {
            return Err(EntryValidationError::RunningHash {
                at,
                found: entry.running_hash,
                expected: running_hash,
            });
        }
        match &entry.payload {
            Payload::Operation(_) if self.has_attributes() => {
                Err(EntryValidationError::Form(at, self.feature_level))
            }
            Payload::Submission(submission) => self.check_submission(at, submission, hashes.attributes),
            Payload::Configuration(c) | Payload::Recovered { configuration: c, .. } if c.version != at => {
                Err(EntryValidationError::ConfigurationVersion { at, found: c.version })
            }
            &Payload::FeatureLevel(to) if to <= self.feature_level || !to.is_used() => {
                let from = self.feature_level;
                Err(EntryValidationError::FeatureLevel { at, from, to })
            }
            Payload::Parking { .. } if !self.has_attributes() => {
                Err(EntryValidationError::Form(at, self.feature_level))
            }
            Payload::ArchiverCall(_) if self.feature_level < FeatureLevel::EXPIRY => {
                Err(EntryValidationError::Form(at, self.feature_level))
            }
            Payload::Parking { changes, .. } if !self.parked.accepts(changes, operation_index) => {
                Err(EntryValidationError::Parking(at))
            }
            Payload::ConsumerCheckpoint(changes) if !self.accepts(changes) => {
                Err(EntryValidationError::Table(at))
            }
            &(Payload::ExecutionProgress {
                executed_through: found,
            }
            | Payload::Parking {
                executed_through: found,
                ..
            }) if found > operation_index => {
                let last = operation_index;
                Err(EntryValidationError::ExecutionProgress { at, found, last })
            }
            Payload::Noop
            | Payload::Operation(_)
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => Ok(()),
        }
    }

    fn check_submission(
        &self,
        at: LogIndex,
        submission: &Submission,
        expected: u64,
    ) -> Result<(), EntryValidationError> {
        let found = submission.attributes_hash;
        if !self.has_attributes() {
            Err(EntryValidationError::Form(at, self.feature_level))
        } else if found != expected {
            Err(EntryValidationError::AttributesHash { at, found, expected })
        } else if submission.operations.count() > 1 && submission.before != self.hashes() {
            Err(EntryValidationError::HashesBefore(at))
        } else if submission.time < self.time {
            Err(EntryValidationError::Time(at))
        } else {
            Ok(())
        }
    }

    /// Applies an entry that has passed [`ReplicatedState::check`].
    pub fn apply(&mut self, entry: &LogEntry) -> ReplicatedStateUndo {
        let mut undo = ReplicatedStateUndo {
            operation_index: self.operation_index,
            hashes: self.hashes(),
            time: self.time,
            keys: None,
            executed_through: self.executed_through,
            parked: None,
            parked_revision: self.parked_revision,
            table: None,
            table_revision: self.table_revision,
            feature_level: self.feature_level,
            feature_level_after: self.feature_level_after,
            feature_gate: self.feature_gate,
            outputs: self.outputs,
            configuration: None,
            session: None,
            recovered: None,
        };
        if self.feature_level >= FeatureLevel::REHEARSED {
            self.rehearsed += 1;
        }
        match &entry.payload {
            Payload::Noop | Payload::ArchiverCall(_) => {}
            Payload::Operation(operation) => {
                undo.session = operation.session.as_ref().map(|stamp| {
                    self.sessions
                        .append(stamp, entry.log_index, entry.operation_index)
                });
            }
            Payload::Submission(submission) => {
                let first = self.operation_index + 1;
                let time = submission.time;
                let stamp = submission.session.as_ref();
                undo.session = stamp.map(|stamp| self.sessions.append(stamp, entry.log_index, first));
                if submission.key.is_some() || !self.keys.is_empty() {
                    let used =
                        submission
                            .key
                            .as_deref()
                            .map(|&stamp| IdempotencyKeyRecord { stamp, first, time });
                    undo.keys = self.keys.apply(time, used, self.keys_max());
                }
                self.time = time;
                self.attributes_hash = submission.attributes_hash;
                if submission.submitter.is_state_machine() {
                    self.outputs += submission.operations.count();
                }
            }
            Payload::Configuration(configuration) => {
                undo.configuration = Some(std::mem::replace(&mut self.configuration, configuration.clone()));
            }
            Payload::SessionOpened => {
                let id: Arc<str> = session::opened_id(entry.term, entry.log_index).into();
                undo.session = Some(self.sessions.open(id, entry.log_index));
            }
            Payload::ExecutionProgress { executed_through } => {
                self.executed_through = self.executed_through.max(*executed_through);
            }
            Payload::Parking {
                executed_through,
                changes,
            } => {
                self.executed_through = self.executed_through.max(*executed_through);
                self.parked_revision = self.parked_revision.wrapping_add(1);
                undo.parked = Some(Box::new(Arc::make_mut(&mut self.parked).apply(changes)));
            }
            Payload::ConsumerCheckpoint(changes) => {
                self.table_revision += 1;
                undo.table = Some(Box::new(self.table.apply(changes)));
            }
            Payload::Recovered {
                parent,
                configuration,
            } => {
                undo.configuration = Some(std::mem::replace(&mut self.configuration, configuration.clone()));
                let parent = RecoverySourceCluster {
                    cluster: *parent,
                    operation_index: self.operation_index,
                    running_hash: self.running_hash,
                };
                let none = self.sessions.cleared();
                let sessions = std::mem::replace(&mut self.sessions, none);
                undo.recovered = Some(Box::new((sessions, self.parent.replace(parent))));
                if let Some(changes) = self.table.changes_to_forget_workers() {
                    self.table_revision += 1;
                    undo.table = Some(Box::new(self.table.apply(&changes)));
                }
            }
            Payload::FeatureLevel(level) => {
                if !self.has_attributes() && *level >= FeatureLevel::ATTRIBUTES {
                    self.attributes_from = self.operation_index + 1;
                    // Earlier marks have passed skipped operations without a record.
                    Arc::make_mut(&mut self.parked).forget_through(self.executed_through);
                }
                if *level >= FeatureLevel::DATED_RAISE {
                    self.feature_level_after = self.operation_index;
                }
                self.feature_level = *level;
            }
        }
        self.update_gate(&entry.payload);
        self.operation_index = entry.operation_index;
        self.running_hash = entry.running_hash;
        undo
    }

    /// Records the first use of a feature of level 6, and the calls of archivers until then.
    fn update_gate(&mut self, payload: &Payload) {
        if self.feature_level < FeatureLevel::EXPIRY || self.feature_gate == FeatureGateState::Used {
            return;
        }
        let is_use = match payload {
            Payload::ArchiverCall(call) => {
                self.feature_gate = FeatureGateState::Called(*call);
                false
            }
            Payload::Submission(submission) => has_gated_operation(submission),
            Payload::ConsumerCheckpoint(changes) => changes.0.iter().any(stores_gated_key),
            Payload::Noop
            | Payload::Operation(_)
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => false,
        };
        if is_use {
            self.feature_gate = FeatureGateState::Used;
        }
    }

    /// Applies an entry like [`ReplicatedState::apply`], permanently. `later` is the state of the same log after this or later
    /// entries. Both then share most of the memory that sessions take.
    pub fn apply_permanently(&mut self, entry: &LogEntry, later: &Self) {
        self.apply(entry);
        if let Some(stamp) = entry.session() {
            self.sessions.share_responses(&stamp.client_id, &later.sessions);
        }
        while self.sessions.forget_responses(entry.log_index).is_some() {}
    }

    /// Undoes the latest [`ReplicatedState::apply`] that has not been undone.
    pub fn revert(&mut self, undo: ReplicatedStateUndo) {
        self.operation_index = undo.operation_index;
        self.running_hash = undo.hashes.running;
        self.attributes_hash = undo.hashes.attributes;
        self.time = undo.time;
        self.executed_through = undo.executed_through;
        self.feature_level = undo.feature_level;
        self.feature_level_after = undo.feature_level_after;
        if undo.feature_level >= FeatureLevel::REHEARSED {
            self.rehearsed = self.rehearsed.saturating_sub(1);
        }
        self.feature_gate = undo.feature_gate;
        self.outputs = undo.outputs;
        self.parked_revision = undo.parked_revision;
        if let Some(changes) = undo.parked {
            Arc::make_mut(&mut self.parked).apply(&changes);
        }
        self.table_revision = undo.table_revision;
        if let Some(changes) = undo.table {
            self.table.undo(&changes);
        }
        if !self.has_attributes() {
            self.attributes_from = OperationIndex(0);
            Arc::make_mut(&mut self.parked).truncate(OperationIndex(0));
        }
        if let Some(keys) = undo.keys {
            self.keys.revert(&keys);
        }
        if let Some(configuration) = undo.configuration {
            self.configuration = configuration;
        }
        if let Some(session) = undo.session {
            self.sessions.revert(session);
        }
        if let Some(before) = undo.recovered {
            (self.sessions, self.parent) = *before;
        }
    }
}
