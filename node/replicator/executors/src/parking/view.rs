//! The view of the parked set that clients, administrators and the status get.

use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::{ParkedOperationSet, ParkedOperationState};
use raftlog_proto::v1::ExecutionOutcome;
use raftlog_replicate_log::NotExecutedReason;
use raftlog_time::UnixMicros;

use super::ParkedOperationsCore;
use super::missing_copies::MissingCopySearch;
use crate::scheduler::{ParkedOperationMetadata, ParkedOperationSelection, ParkedRetryStatus, ParkedState};

/// A parked operation in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedParkedOperation {
    /// The operation and its status.
    pub entry: ParkedOperationMetadata,
    /// Its time; 0 if it has none.
    pub time: UnixMicros,
    /// The leader's term at its last failure here; 0 if every replicator executes, or if that is unknown.
    pub error_term: Term,
}

/// A part of the parked operations.
#[derive(Debug)]
pub struct ParkedOperationsPage {
    /// In ascending order.
    pub parked: Vec<ListedParkedOperation>,
    /// The known outcomes of the operations that were selected by index.
    pub outcomes: Vec<(OperationIndex, ExecutionOutcome)>,
    /// See [`ParkedOperationsCore::is_current`].
    pub is_current: bool,
}

/// The parked operations in numbers. They follow the replicator's own executor like the outcomes in the same status, and the leader's
/// set with the next save.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ParkedOperationCounts {
    /// All parked operations.
    pub operations: u64,
    /// Parked operations that have failed permanently, and wait for an administrator.
    pub given_up: u64,
    /// The sum of their weights.
    pub bytes: u64,
    /// The lowest index; 0 if there is none.
    pub first: OperationIndex,
    /// Some operation is known to be parked, dropped or skipped.
    pub has_unexecuted: bool,
}

impl ParkedOperationCounts {
    /// Updates the set and these counts for a change of one operation of this weight. Unlike a recount, its cost does not grow with the
    /// set.
    pub(super) fn apply_change(
        &mut self,
        set: &mut ParkedOperationSet,
        index: OperationIndex,
        after: Option<ParkedOperationState>,
        weight: u64,
    ) {
        let before = set.state(index);
        set.set(index, after);
        let given_up = |state| u64::from(state == Some(ParkedOperationState::GivenUp));
        let bytes = |state: Option<ParkedOperationState>| {
            weight * u64::from(state.is_some_and(ParkedOperationState::is_parked))
        };
        *self = Self {
            given_up: (self.given_up + given_up(after)).saturating_sub(given_up(before)),
            bytes: (self.bytes + bytes(after)).saturating_sub(bytes(before)),
            ..Self::without_sums(set)
        };
    }

    fn without_sums(set: &ParkedOperationSet) -> Self {
        let first = set.parked_from(OperationIndex(0)).next();
        Self {
            operations: set.parked_count() as u64,
            given_up: 0,
            bytes: 0,
            first: first.map_or(OperationIndex(0), |(index, _)| index),
            has_unexecuted: !set.is_empty(),
        }
    }
}

/// Why a replicator does not park, or does not execute at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OperationParkingBlockedReason {
    /// The copies cannot be written.
    #[error("the replicator's disk is full: make room")]
    DiskFull,
    /// Its executor would let later operations overtake the parked operations. So it does not execute on behalf of the cluster.
    #[error(
        "the cluster has parked operations, so this replicator executes nothing without --on-failure park: add the flag, with --executor http or exec"
    )]
    FlagMissing,
}

pub(super) fn operation_state(state: ParkedState) -> ParkedOperationState {
    match state {
        ParkedState::Waiting => ParkedOperationState::Waiting,
        ParkedState::Retrying => ParkedOperationState::Retrying,
        ParkedState::GivenUp => ParkedOperationState::GivenUp,
    }
}

impl ParkedOperationsCore {
    /// The most recent set that this replicator knows, without drops and skips that are not durable.
    pub(super) fn latest(&self) -> &ParkedOperationSet {
        self.epoch.as_ref().map_or(&self.settled, |epoch| &epoch.visible)
    }

    /// Whether the executor has skipped the operation, and that is not durable yet.
    pub fn is_undecided(&self, index: OperationIndex) -> bool {
        self.epoch.as_ref().is_some_and(|epoch| {
            !epoch.undecided.is_empty()
                && epoch.set.state(index).is_some()
                && epoch.visible.state(index).is_none()
        })
    }

    /// Whether the node has said that it leads, which it does only after it has sent all that earlier leaders have committed.
    fn node_leads(&self) -> bool {
        self.node
            .as_ref()
            .is_some_and(|node| node.leading.leads.is_some())
    }

    /// Whether a list is complete and not outdated, provided that the node still leads.
    pub fn is_current(&self) -> bool {
        !self.config.is_on_leader() || self.node_leads() && (self.epoch.is_some() || self.is_settled_saved())
    }

    /// Whether the node's next message about the mark may correct the [cause](Self::cause) of an operation that the mark has passed.
    pub fn may_be_outdated(&self, index: OperationIndex) -> bool {
        self.config.is_on_leader()
            && !self.node_leads()
            && index <= self.through
            && matches!(
                self.cause(index),
                Some(NotExecutedReason::Parked | NotExecutedReason::Unknown)
            )
    }

    /// Whether the node has yet to send the committed set that covers an operation. While a replicator is refilled, a snapshot moves its
    /// executed index before that set arrives.
    pub fn awaits_set_for(&self, index: OperationIndex) -> bool {
        let announced = self.node.as_ref().map(|node| node.leading.execute_after);
        self.config.is_on_leader() && !self.node_leads() && announced < Some(index.max(self.through))
    }

    /// Why an operation that the executor is done with, or that the executed index has passed, does not count as executed.
    pub fn cause(&self, index: OperationIndex) -> Option<NotExecutedReason> {
        let is_known = match &self.epoch {
            Some(epoch) => index > epoch.set.unknown_through() && !self.is_undecided(index),
            // The set is that of a snapshot, which may be older than the mark.
            None if self.missing_copies == MissingCopySearch::AwaitsSet => false,
            None => self.is_replicated && index > self.settled.unknown_through() && index <= self.through,
        };
        match self.latest().state(index) {
            Some(state) => Some(state.into()),
            None if !self.config.executor.can_park_or_skip() => None,
            None => (!is_known).then_some(NotExecutedReason::Unknown),
        }
    }

    /// Up to `limit` of the selected parked operations after an index, in ascending order.
    pub fn parked(
        &self,
        selection: &ParkedOperationSelection,
        after: OperationIndex,
        limit: usize,
    ) -> Vec<ListedParkedOperation> {
        self.list(selection, after).take(limit).collect()
    }

    /// Like [`ParkedOperationsCore::parked`], with what has become of the operations that are selected by index.
    pub fn page(
        &self,
        selection: &ParkedOperationSelection,
        after: OperationIndex,
        limit: usize,
        executed: OperationIndex,
    ) -> ParkedOperationsPage {
        let indexes = match selection {
            ParkedOperationSelection::Indexes(indexes) if self.config.executor.can_park_or_skip() => {
                &indexes[..]
            }
            _ => &[],
        };
        let outcome = |&index: &OperationIndex| match self.cause(index) {
            None => (index <= executed).then_some((index, ExecutionOutcome::Executed)),
            Some(NotExecutedReason::Unknown) => None,
            Some(cause) => Some((index, cause.into())),
        };
        ParkedOperationsPage {
            parked: self.parked(selection, after, limit),
            outcomes: indexes.iter().filter_map(outcome).collect(),
            is_current: self.is_current(),
        }
    }

    /// The parked operations in numbers, and why no more can be parked.
    pub fn status(&self) -> (ParkedOperationCounts, Option<OperationParkingBlockedReason>) {
        (self.counts(), self.obstacle())
    }

    fn list<'a>(
        &'a self,
        selection: &'a ParkedOperationSelection,
        after: OperationIndex,
    ) -> impl Iterator<Item = ListedParkedOperation> + 'a {
        let mut indexes = match selection {
            ParkedOperationSelection::Indexes(indexes) => indexes.clone(),
            _ => Vec::new(),
        };
        indexes.sort_unstable();
        let is_selected = move |(index, _): &(OperationIndex, ParkedOperationState)| match selection {
            ParkedOperationSelection::Indexes(_) => indexes.binary_search(index).is_ok(),
            ParkedOperationSelection::Subject(subject) => self
                .store
                .details
                .get(index)
                .is_some_and(|it| it.subject == *subject),
            ParkedOperationSelection::All => true,
        };
        let parked = self.latest().parked_from(after.saturating_add(1));
        parked
            .filter(is_selected)
            .map(|(index, state)| self.listed(index, state))
    }

    /// An operation without a copy has only its index and state.
    pub(super) fn listed(&self, index: OperationIndex, state: ParkedOperationState) -> ListedParkedOperation {
        let details = self.store.details.get(&index).cloned().unwrap_or_default();
        let status = ParkedRetryStatus {
            state: match state {
                ParkedOperationState::Waiting => ParkedState::Waiting,
                ParkedOperationState::Retrying => ParkedState::Retrying,
                ParkedOperationState::GivenUp
                | ParkedOperationState::Dropped
                | ParkedOperationState::Skipped => ParkedState::GivenUp,
            },
            attempts: details.failures.attempts,
            error: details.failures.error,
        };
        let entry = ParkedOperationMetadata {
            index,
            subject: details.subject,
            weight: details.weight,
            status,
        };
        ListedParkedOperation {
            entry,
            time: details.time,
            error_term: details.failures.term,
        }
    }

    /// The parked operations in numbers.
    pub fn counts(&self) -> ParkedOperationCounts {
        // The executed index may pass a skip before that is durable.
        let has_own = self.epoch.as_ref().is_some_and(|epoch| !epoch.set.is_empty());
        ParkedOperationCounts {
            has_unexecuted: self.counts.has_unexecuted || has_own,
            ..self.counts
        }
    }

    /// Changes whenever the parked set may have changed without a report of this replicator's executor.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn count(&mut self) {
        let mut counts = ParkedOperationCounts::without_sums(self.latest());
        for (index, state) in self.latest().parked_from(OperationIndex(0)) {
            counts.given_up += u64::from(state == ParkedOperationState::GivenUp);
            counts.bytes += self.store.weight(index);
        }
        self.counts = counts;
        self.revision += 1;
    }

    pub(crate) fn obstacle(&self) -> Option<OperationParkingBlockedReason> {
        if self.config.parks {
            self.store
                .is_full()
                .then_some(OperationParkingBlockedReason::DiskFull)
        } else {
            (self.latest().parked_count() > 0).then_some(OperationParkingBlockedReason::FlagMissing)
        }
    }
}
