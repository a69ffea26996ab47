//! Turns archived operations into the entries of a log: an entry for each submission, as in the archived cluster.

use raftlog_application::entry::{self, LogEntry, Payload};
use raftlog_application::feature_gate::FeatureGateState;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_application::restored;
use raftlog_model::attributes::OperationAttributes;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::ParkedOperationSet;
use raftlog_model::submission::{self, ClientSessionSequence, Submission, SubmissionOperations};
use raftlog_model::table::ReplicatedKvTable;
use raftlog_raft::message::LogPosition;

use super::RestoreErasureSelection;
use crate::{error::ArchiveError, object::ArchivePosition, segment::ArchivedOperation};

/// The end of a log that is being rebuilt.
pub(super) struct LogRebuilder {
    last: LogPosition,
    state: ReplicatedState,
    /// No operation has lost its attributes, so the attributes hash has to be that of the archived cluster.
    has_all_attributes: bool,
    /// No operation was erased yet, so the running hash has to be that of the archived cluster.
    has_all_data: bool,
    erasure: RestoreErasureSelection,
    /// The session stamp for the next operation.
    stamp: Option<ClientSessionSequence>,
    new: Vec<LogEntry>,
    /// See [`LogRebuilder::mark`]; 0 for no operation.
    mark: u64,
    marked: Option<(LogPosition, ReplicatedState)>,
}

impl LogRebuilder {
    /// Continues the log that ends with the entry `last`, and has this state there.
    pub(super) fn after(last: LogPosition, state: ReplicatedState, has_all_attributes: bool) -> Self {
        Self {
            last,
            state,
            has_all_attributes,
            has_all_data: true,
            erasure: RestoreErasureSelection::default(),
            stamp: None,
            new: Vec::new(),
            mark: 0,
            marked: None,
        }
    }

    /// These of the next operations were erased. `has_all_data` is false if the log begins with other hashes than the archived cluster had.
    pub(super) fn erase(&mut self, erasure: RestoreErasureSelection, has_all_data: bool) {
        self.erasure = erasure;
        self.has_all_data = has_all_data;
    }

    /// Keeps the entry that ends with this operation, and the state after it, for [`LogRebuilder::take_marked`].
    pub(super) fn mark(&mut self, operation: u64) {
        self.mark = operation;
    }

    pub(super) fn take_marked(&mut self) -> Option<(LogPosition, ReplicatedState)> {
        self.marked.take()
    }

    /// Whether the log has the running hashes of the archived cluster.
    pub(super) fn has_all_data(&self) -> bool {
        self.has_all_data
    }

    /// The last entry.
    pub(super) fn last(&self) -> LogPosition {
        self.last
    }

    /// The replicated state after the last entry.
    pub(super) fn state(&self) -> &ReplicatedState {
        &self.state
    }

    /// The entries since the previous call.
    pub(super) fn take(&mut self) -> Vec<LogEntry> {
        std::mem::take(&mut self.new)
    }

    /// The next operations, up to `last`, count as executed.
    pub(super) fn begin_executed(&mut self, last: u64) {
        self.stamp = Some(restored::stamp(OperationIndex(last)));
    }

    /// Adds the progress entry after these operations. The archive does not tell which of them were parked, dropped or skipped.
    pub(super) fn end_executed(&mut self) -> Result<(), ArchiveError> {
        let executed_through = self.state.operation_index;
        let mut unknown = ParkedOperationSet::default();
        unknown.forget_through(executed_through);
        let changes = self.state.parked.changes_to(&unknown);
        let payload = match changes.filter(|_| self.state.has_attributes()) {
            Some(changes) => Payload::Parking {
                executed_through,
                changes: changes.into(),
            },
            None => Payload::ExecutionProgress { executed_through },
        };
        self.push(self.last.term, payload)
    }

    /// Raises the feature level, unless the log has that level or a higher one.
    pub(super) fn raise_level(&mut self, term: Term, level: FeatureLevel) -> Result<(), ArchiveError> {
        if self.state.feature_level >= level {
            return Ok(());
        }
        self.push(self.last.term.max(term), Payload::FeatureLevel(level))
    }

    /// Raises the feature level to that of consumers unless the log has it, and replaces the consumers by those of `table`.
    pub(super) fn set_table(&mut self, table: &ReplicatedKvTable) -> Result<(), ArchiveError> {
        let mut payloads = self.state.payloads_for_table(table).into_iter();
        payloads.try_for_each(|payload| self.push(self.last.term, payload))
    }

    /// Adds the next operations, which are whole submissions.
    pub(super) fn add(&mut self, operations: &[ArchivedOperation]) -> Result<(), ArchiveError> {
        for submission in operations.split_inclusive(ArchivedOperation::ends_submission) {
            let Some(last) = submission.last() else { continue };
            let term = Term(last.term);
            let position = last.position;
            if term < self.last.term {
                return Err(ArchiveError::permanent(format!(
                    "operation {} has term {term} after an entry of term {}: the snapshot before it belongs to another log",
                    position.index, self.last.term
                )));
            }
            if last.attributes.is_some() {
                self.raise_level(term, FeatureLevel::ATTRIBUTES)?;
            }
            // Snapshots of a lower level would lose the number of outputs, and the new cluster would append them again.
            if last.is_output() {
                self.raise_level(term, FeatureLevel::OUTPUTS)?;
            }
            if submission.iter().any(ArchivedOperation::has_many_headers) {
                self.raise_level(term, FeatureLevel::MORE_HEADERS)?;
            }
            if last.erasure().is_some() {
                self.raise_level(term, FeatureLevel::CHUNKS)?;
            }
            if last.expiry_record().is_some() || submission.iter().any(ArchivedOperation::is_of_schedule) {
                self.raise_level(term, FeatureLevel::EXPIRY)?;
            }
            if submission.iter().any(ArchivedOperation::has_derived_id) {
                self.raise_level(term, FeatureLevel::DERIVED_IDS)?;
            }
            if submission.iter().any(ArchivedOperation::uses_tags) {
                self.raise_level(term, FeatureLevel::TAGS)?;
            }
            let payload = self.payload(submission, last)?;
            self.push(term, payload)?;
            if position.index == self.mark {
                self.marked = Some((self.last, self.state.clone()));
            }
            self.has_all_data &= !submission.iter().any(|operation| operation.is_erased);
            let state = &self.state;
            let has_other_hashes = state.running_hash != position.running_hash
                || (self.has_all_attributes && state.attributes_hash != position.attributes_hash);
            if state.operation_index.0 != position.index || (self.has_all_data && has_other_hashes) {
                return Err(unusable(
                    position.index,
                    &"it has other hashes than in the archive",
                ));
            }
        }
        Ok(())
    }

    /// Moves the state past operations among which there are holes. They get no entries, so a snapshot has to follow. Gives them
    /// the hashes of this log.
    pub(super) fn pass_over(&mut self, operations: &mut [ArchivedOperation]) -> Result<(), ArchiveError> {
        for operation in operations {
            self.raise_level(Term(operation.term), FeatureLevel::EXPIRY)?;
            if operation.has_derived_id() {
                self.raise_level(Term(operation.term), FeatureLevel::DERIVED_IDS)?;
            }
            if operation.uses_tags() {
                self.raise_level(Term(operation.term), FeatureLevel::TAGS)?;
            }
            self.has_all_data &= !(operation.is_erased || self.erasure.may_match_in(operation));
            self.rehash(operation);
            self.last = LogPosition {
                index: self.last.index + operation.expired_operations.max(1),
                term: self.last.term.max(Term(operation.term)),
            };
            let state = &mut self.state;
            state.operation_index = OperationIndex(operation.position.index);
            state.running_hash = operation.position.running_hash;
            state.attributes_hash = operation.position.attributes_hash;
            state.time = operation.log_time().unwrap_or(state.time);
            state.outputs += u64::from(operation.is_output());
            if let Some(stamp) = self.stamp.take() {
                state
                    .sessions
                    .append(&stamp, self.last.index, state.operation_index);
            }
        }
        Ok(())
    }

    /// Computes those hashes of the next operation or hole again that differ from the archived cluster's.
    fn rehash(&self, operation: &mut ArchivedOperation) {
        let ArchivePosition {
            index,
            running_hash,
            attributes_hash,
        } = &mut operation.position;
        if !self.has_all_data {
            let term = Term(operation.term);
            *running_hash = submission::running_hash(
                self.state.running_hash,
                OperationIndex(*index),
                term,
                &operation.data,
            );
        }
        if !(self.has_all_data && self.has_all_attributes)
            && let Some(attributes) = &mut operation.attributes
        {
            attributes.hash = attributes.expected_hash(self.state.attributes_hash);
            *attributes_hash = attributes.hash;
        }
    }

    /// Records that operations without entries have used expiry or schedules, as their entries would have. A snapshot has to follow.
    pub(super) fn record_expiry_or_schedules(&mut self) -> Result<(), ArchiveError> {
        self.raise_level(self.last.term, FeatureLevel::EXPIRY)?;
        self.state.feature_gate = FeatureGateState::Used;
        Ok(())
    }

    /// An operation that has lost its attributes becomes an anonymous submission at the time of the previous submission.
    fn payload(
        &mut self,
        submission: &[ArchivedOperation],
        last: &ArchivedOperation,
    ) -> Result<Payload, ArchiveError> {
        let session = self.stamp.take();
        if !self.state.has_attributes() {
            let data = last.data.clone();
            return Ok(Payload::Operation(entry::PlainOperation { data, session }));
        }
        let parts = submission.iter().map(|operation| {
            let envelope = operation.attributes.as_ref().map(|own| own.envelope.clone());
            (envelope.unwrap_or_default(), operation.data.clone())
        });
        let operations = SubmissionOperations::new(&parts.collect::<Vec<_>>())
            .map_err(|why| unusable(last.position.index, &why))?;
        let OperationAttributes { submitter, time, .. } =
            last.attributes.clone().unwrap_or(OperationAttributes {
                time: self.state.time,
                ..OperationAttributes::default()
            });
        Ok(Payload::Submission(Submission {
            session,
            ..Submission::new(operations, submitter, time)
        }))
    }

    fn push(&mut self, term: Term, payload: Payload) -> Result<(), ArchiveError> {
        let index = self.last.index + 1;
        let entry = self.state.next_entry(index, term, payload);
        let checked = self.state.check(&entry);
        checked.map_err(|why| unusable(entry.operation_index.0, &why))?;
        self.state.apply(&entry);
        self.last = LogPosition { index, term };
        self.new.push(entry);
        Ok(())
    }
}

fn unusable(index: u64, why: &dyn std::fmt::Display) -> ArchiveError {
    ArchiveError::permanent(format!(
        "cannot restore operation {index}: {why}; run 'raftctl archive verify --from URL', or choose an earlier operation"
    ))
}
