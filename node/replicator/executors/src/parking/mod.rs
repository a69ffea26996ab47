//! The operations that the executor has parked, dropped or skipped. The executor decides; this part makes its decisions durable, and
//! never lets the executed index or the mark pass an operation that would be lost with the log.
//!
//! The executor works in **epochs**: one for the life of the process if every replicator executes, and otherwise one each time that the
//! replicator executes for all. An epoch starts from the durable set, and changes a set of its own.
//!
//! | | every replicator executes | only the leader's does |
//! | --- | --- | --- |
//! | the set on disk | that of the epoch | the committed set, from the node |
//! | copies on disk | of its parked operations | of those that are parked in either set |
//! | the durable executed index waits for | the next save | the next save, after which the node gets the set of the epoch |
//! | the mark waits for | | the save of the committed set that belongs to it |
//! | snapshots | have nothing, and replace nothing | have the set and the copies on disk, and replace both |
//!
//! A **save** makes a set durable, together with the copies of its parked operations. The **settled** set is the one that the next epoch
//! would start from. A drop or a skip is **undecided** until it is durable.
//!
//! `durability` has the order of these steps, and [`ParkedOperationsCore::assert_invariants`] checks it after each event.
//!
//! A drop or a skip is final, so nobody learns of it before it is durable: the next epoch might deliver the operation after all.
//!
//! The log is compacted only up to the durable executed index and the mark, so an operation without a copy is still in it. A node that
//! replays its log passes on outdated sets, with operations whose copies are gone. It never leads with such a set.

mod commands;
mod durability;
mod expiry;
mod files;
mod format;
mod missing_copies;
mod store;
mod view;

use std::sync::Arc;

use anyhow::bail;
use raftlog_history::{ReplicatorDurableState, ReplicatorLogReader};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::{ParkedOperationSet, ParkedOperationState};
use raftlog_planted::plant;
use raftlog_replicate_log::proposal::{ProposalAnswer, ProposalOutcome, ProposedChange, ReplicatorProposal};
use raftlog_replicate_log::{
    CommittedParkedOperations, LeadershipUpdate, LogOperation, OperationPosition, ReplicatorStreamId,
};
use raftlog_storage::{DiskBackend, DiskError, DiskOpOutcome, StorageOpenError};

use super::config::ExecutionConfig;
use super::effect::{ExecutorDiagnosticEvent, ExecutorSnapshotState};
use super::execution::ExecutionCore;
use crate::effect::{ExecutionEffect, ExecutionEffectSink, ExecutorCommandError, ExecutorRequest};
use crate::scheduler::{
    DeliveryProgressReport, ExecutorAdminCommand, ExecutorCommandId, ExecutorCommandRejection,
    ParkedRetryStatus, SchedulerParkingChange, SchedulerTakeover,
};
use commands::PendingAdminCommands;
use durability::{ParkedOperationsDurability, ParkedOperationsDurabilityWait, ParkedOperationsSavePhase};
use expiry::FirstExpiredParked;
use missing_copies::MissingCopySearch;

pub use files::PARKING_FILES;
use format::ParkedFailureRecord;
#[cfg(feature = "fuzzing")]
pub use format::fuzz;
use store::{ParkedOperationDetails, ParkedOperationsStore};
pub use view::{
    ListedParkedOperation, OperationParkingBlockedReason, ParkedOperationCounts, ParkedOperationsPage,
};

/// The parked set of this replicator, and the copies of its operations.
#[derive(Debug)]
pub struct ParkedOperationsCore {
    config: ExecutionConfig,
    store: ParkedOperationsStore,
    /// The set that the next epoch starts from.
    settled: Arc<ParkedOperationSet>,
    /// The mark that `settled` belongs to. It never decreases.
    through: OperationIndex,
    /// The mark may move up to here: `settled` was saved when `through` had this value.
    cleared: OperationIndex,
    /// Marks record the parked set: only the leader's replicator executes, and feature level 3 is known to be committed.
    is_replicated: bool,
    epoch: Option<ParkedOperationsEpochState>,
    node: Option<ParkedOperationsNodeUpdates>,
    /// The step of the latest change of either set.
    latest_step: ParkedOperationsSavePhase,
    /// The step of the latest change of `settled`. It is never before `latest_step`.
    settled_step: ParkedOperationsSavePhase,
    /// Present from the beginning of a save until its end. No change is at [`ParkedOperationsSavePhase::Saving`] without it.
    saving: Option<ParkedOperationsSaveInFlight>,
    /// The delay of writes has passed.
    is_due: bool,
    /// The number of the last proposal of a set.
    last_proposal: u64,
    commands: PendingAdminCommands,
    counts: ParkedOperationCounts,
    /// How often the whole set was counted: after each save, and when an epoch began or ended.
    revision: u64,
    missing_copies: MissingCopySearch,
    first_expired: Option<FirstExpiredParked>,
}

#[derive(Debug)]
struct ParkedOperationsEpochState {
    /// `None` if every replicator executes.
    term: Option<Term>,
    set: Arc<ParkedOperationSet>,
    /// The set that clients are shown: `set` without the drops and skips of `undecided`.
    visible: ParkedOperationSet,
    /// The drops and skips that are not durable yet, by report. Each is of another operation that is parked or still in the log.
    undecided: Vec<(
        ParkedOperationsDurabilityWait,
        Vec<(OperationIndex, ParkedOperationState)>,
    )>,
    /// The stream and the node's number for the epoch, if the node takes proposals.
    proposes_to: Option<(ReplicatorStreamId, u64)>,
    proposed: Option<Arc<ParkedOperationSet>>,
    /// The number of the last proposal of this epoch that is committed, or 0.
    committed_proposal: u64,
    /// The value that the executor was last told.
    may_park: bool,
}

/// The latest messages on the open stream.
#[derive(Debug)]
struct ParkedOperationsNodeUpdates {
    stream: ReplicatorStreamId,
    /// `None` until the node has sent a set, or begun an epoch.
    parking: Option<CommittedParkedOperations>,
    leading: LeadershipUpdate,
    /// The value of `leading` that execution was last told.
    forwarded: LeadershipUpdate,
}

/// The state when the current save began.
#[derive(Debug)]
struct ParkedOperationsSaveInFlight {
    through: OperationIndex,
    /// The set of the epoch and the executed position, until the epoch ends.
    epoch: Option<(Arc<ParkedOperationSet>, OperationPosition)>,
}

impl ParkedOperationsCore {
    /// Reads the files of the data directory, whose log has this `state`. Fails if parked operations would be lost with `config`.
    pub fn open(
        config: &ExecutionConfig,
        disk: &mut dyn DiskBackend,
        state: &ReplicatorDurableState,
    ) -> Result<Self, StorageOpenError> {
        let (store, manifest) = ParkedOperationsStore::open(config, disk)?;
        let mut settled = Arc::clone(store.set());
        let on_leader = config.is_on_leader();
        let through = state.mark.unwrap_or(state.executed).index;
        match manifest {
            Some(manifest) if manifest.holds_parked && (!config.parks || manifest.on_leader != on_leader) => {
                let execute_on = if manifest.on_leader {
                    "leader"
                } else {
                    "every-node"
                };
                return Err(StorageOpenError::Identity(format!(
                    "data directory {} holds parked operations, which would be lost: start the replicator with --on-failure park and \
                     --execute-on {execute_on}, and change these flags once 'raftctl parked retry --all' or \
                     'raftctl parked drop INDEX' has left none",
                    disk.directory()
                )));
            }
            Some(_) => {}
            // A set without states is not written, even if it has unknown outcomes. The node sends it again.
            None if on_leader => Arc::make_mut(&mut settled).forget_through(through.max(state.base.index)),
            // These operations may have come in a snapshot.
            None => Arc::make_mut(&mut settled).forget_through(state.base.index),
        }
        if on_leader || !config.parks {
            // Below feature level 3, marks have no record of what was skipped, and a version may have run here that keeps none.
            let last_below = state.attributes_from.0.checked_sub(1).unwrap_or(u64::MAX);
            let passed = if on_leader { through } else { state.executed.index };
            Arc::make_mut(&mut settled).forget_through(passed.min(OperationIndex(last_below)));
        }
        // `attributes_from` does not prove feature level 3, because an earlier release has stored it before the raise was committed. If
        // nothing here proves it, the node's messages will.
        let has_level_3 = state.commit.attributes_hash != 0 || settled.parked_count() > 0;
        let mut parking = Self {
            config: config.clone(),
            store,
            settled,
            through,
            cleared: through,
            is_replicated: on_leader && has_level_3,
            epoch: None,
            node: None,
            latest_step: ParkedOperationsSavePhase::Saved,
            settled_step: ParkedOperationsSavePhase::Saved,
            saving: None,
            is_due: false,
            last_proposal: 0,
            commands: PendingAdminCommands::default(),
            counts: ParkedOperationCounts::default(),
            revision: 0,
            missing_copies: MissingCopySearch::NotBegun,
            first_expired: None,
        };
        if parking.store.is_outdated() {
            parking.settled_changed();
        }
        parking.count();
        Ok(parking)
    }

    /// Asserts, in constant time, that the changes take their steps in the order that is documented at the fields.
    pub fn assert_invariants(&self, execution: &ExecutionCore) {
        let latest = self.latest_step;
        let settled = self.settled_step;
        let undecided = self.epoch.as_ref().map_or(&[][..], |epoch| &epoch.undecided);
        let first = undecided.first().map_or(latest, |(wait, _)| wait.step);
        let last = undecided.last().map_or(latest, |(wait, _)| wait.step);
        assert!(
            latest <= settled && [latest, last, first].is_sorted(),
            "no change overtakes an earlier change: latest {latest:?}, settled {settled:?}, undecided {first:?} to {last:?}"
        );
        assert_eq!(
            self.saving.is_some(),
            self.store.is_saving(),
            "the store works on the save that has begun"
        );
        assert!(
            self.saving.is_some()
                || ![latest, settled, first, last].contains(&ParkedOperationsSavePhase::Saving),
            "the end of a save takes all its changes to the disk"
        );
        let forwarded = self.node.as_ref().map(|node| node.forwarded.execute_after);
        let saving = self.saving.as_ref().map(|saving| saving.through);
        let cleared = self.cleared;
        let through = self.through;
        assert!(
            forwarded <= Some(cleared) && cleared <= through && saving <= Some(through),
            "marks: passed on {forwarded:?} <= cleared {cleared} <= through {through}, and saving {saving:?} <= through"
        );
        assert!(
            execution.held().is_none() || self.epoch.is_some() && !self.is_saved(),
            "only unsaved changes of an epoch hold the durable executed index"
        );
    }

    fn settled_changed(&mut self) {
        self.latest_step = ParkedOperationsSavePhase::Changed;
        self.settled_step = ParkedOperationsSavePhase::Changed;
    }

    /// Moves all changes on to the next step, because a save has begun or ended.
    fn reach(&mut self, step: ParkedOperationsSavePhase) {
        self.latest_step.reach(step);
        self.settled_step.reach(step);
        self.commands.reach(step);
        for (wait, _) in self.epoch.iter_mut().flat_map(|epoch| &mut epoch.undecided) {
            wait.step.reach(step);
        }
    }

    fn is_settled_saved(&self) -> bool {
        self.settled_step == ParkedOperationsSavePhase::Saved
    }

    /// Whether every change is on disk.
    pub fn is_saved(&self) -> bool {
        self.latest_step == ParkedOperationsSavePhase::Saved
    }

    /// Whether a save waits for free space.
    pub fn is_disk_full(&self) -> bool {
        self.store.is_full()
    }

    /// The number of the proposal that the durable executed index depends on.
    pub fn last_proposal(&self) -> u64 {
        let proposed = self.epoch.as_ref().and_then(|epoch| epoch.proposed.as_ref());
        proposed.map_or(0, |_| self.last_proposal)
    }

    fn of_stream(&mut self, stream: ReplicatorStreamId) -> &mut ParkedOperationsNodeUpdates {
        self.node.get_or_insert(ParkedOperationsNodeUpdates {
            stream,
            parking: None,
            leading: LeadershipUpdate::default(),
            forwarded: LeadershipUpdate::default(),
        })
    }

    /// Takes the committed set for the next mark. The error is the node's violation of the protocol.
    pub fn committed(
        &mut self,
        stream: ReplicatorStreamId,
        parking: CommittedParkedOperations,
        commit: OperationIndex,
    ) -> anyhow::Result<()> {
        let last = parking.set.as_ref().map_or(OperationIndex(0), |set| set.last());
        if last > commit {
            bail!("it reported index {last} as parked, but this replicator's commit index is {commit}");
        }
        self.of_stream(stream).parking = Some(parking);
        Ok(())
    }

    /// The node reports whether it leads, and a mark at or below the commit index.
    pub fn announced(&mut self, stream: ReplicatorStreamId, leading: LeadershipUpdate) {
        let node = self.of_stream(stream);
        node.leading = leading;
        let set = node.parking.as_ref().and_then(|parking| parking.set.clone());
        self.is_replicated |= set.is_some();
        // An older mark is ignored. The node is replaying its log, or the set here came in a snapshot that is ahead of the node's log.
        if leading.execute_after < self.through {
            return;
        }
        self.through = leading.execute_after;
        if self.missing_copies == MissingCopySearch::AwaitsSet {
            self.missing_copies = MissingCopySearch::Ended;
        }
        if let Some(set) = set {
            if !Arc::ptr_eq(&set, &self.settled) && set != self.settled {
                self.settled_changed();
            }
            self.settled = set;
        } else {
            // This mark is from below feature level 3, even if the replicator already knows of that level.
            Arc::make_mut(&mut self.settled).forget_through(self.through);
        }
    }

    /// Returns the node's leadership and mark, as far as execution may act on them, if that has changed. A new mark and the beginning of an
    /// epoch are held back until the set is saved.
    pub fn take_leading(&mut self) -> Option<LeadershipUpdate> {
        if self.is_settled_saved() {
            self.cleared = self.through;
        }
        let may_begin = self.is_settled_saved()
            && !self.is_searching_copies()
            && self.obstacle() != Some(OperationParkingBlockedReason::FlagMissing);
        let ParkedOperationsNodeUpdates {
            leading, forwarded, ..
        } = self.node.as_mut()?;
        let leading = LeadershipUpdate {
            leads: leading
                .leads
                .filter(|_| may_begin || forwarded.leads == leading.leads),
            execute_after: leading.execute_after.min(self.cleared),
        };
        let has_changed = *forwarded != leading;
        *forwarded = leading;
        has_changed.then_some(leading)
    }

    /// Forgets the messages on the node's stream.
    pub fn node_disconnected(&mut self) {
        self.node = None;
        self.store.abandon_snapshot();
    }

    /// Ends and begins epochs, as execution has stopped or begun.
    pub fn follow(&mut self, execution: &mut ExecutionCore, effects: &mut dyn ExecutionEffectSink) {
        let term = execution.leader_term();
        if let Some(epoch) = self.epoch.take_if(|epoch| epoch.term != term) {
            self.end_epoch(&epoch, execution, effects);
        }
        if self.epoch.is_none()
            && (term.is_some() || !self.config.is_on_leader())
            && self.config.executor.can_park_or_skip()
        {
            self.begin_epoch(term, execution, effects);
        }
    }

    fn end_epoch(
        &mut self,
        epoch: &ParkedOperationsEpochState,
        execution: &mut ExecutionCore,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        if self.is_replicated && epoch.set != self.settled {
            // The operations after the mark count as done only together with these changes.
            execution.go_back_to_mark();
        }
        execution.hold_at(None);
        if let Some(saving) = &mut self.saving {
            saving.epoch = None;
        }
        self.store.load(None);
        self.commands.leadership_lost(effects);
        // The next save lets go of the copies that only this epoch has needed.
        if epoch.set.parked_count() > 0 {
            self.latest_step = ParkedOperationsSavePhase::Changed;
        }
        self.count();
    }

    fn begin_epoch(
        &mut self,
        term: Option<Term>,
        execution: &mut ExecutionCore,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        let mut set = Arc::clone(&self.settled);
        if let Some(mark) = execution
            .mark()
            .filter(|mark| !self.is_replicated || mark.index > self.through)
        {
            Arc::make_mut(&mut set).forget_through(mark.index);
        }
        let parked = self.settled.parked_from(OperationIndex(0));
        let lost: Vec<_> = parked
            .map(|(index, _)| index)
            .filter(|&index| !self.store.has_copy(index))
            .collect();
        if let Some(&last) = lost.last() {
            let set = Arc::make_mut(&mut set);
            set.forget_through(last);
            for &index in &lost {
                set.set(index, None);
            }
            effects.push(ExecutionEffect::Notice(ExecutorDiagnosticEvent::ParkedMissing {
                node: self.config.node,
                operations: lost.len(),
                last,
            }));
        }
        let executed = execution.executed().index;
        let settled = set
            .iter()
            .filter(|(index, state)| *index > executed && !state.is_parked());
        let parked = set.parked_from(OperationIndex(0));
        let takeover = SchedulerTakeover {
            parked: parked
                .map(|(index, state)| self.listed(index, state).entry)
                .collect(),
            settled: settled.map(|(index, _)| index).collect(),
            may_park: self.may_park(),
        };
        let node = self.node.as_ref();
        self.epoch = Some(ParkedOperationsEpochState {
            term,
            set: Arc::clone(&set),
            visible: ParkedOperationSet::clone(&set),
            undecided: Vec::new(),
            proposes_to: node.and_then(|node| Some((node.stream, node.parking.as_ref()?.epoch))),
            proposed: None,
            committed_proposal: 0,
            may_park: takeover.may_park,
        });
        if self.config.parks && term.is_some() {
            execution.retries_parked();
        }
        effects.request(ExecutorRequest::TakeOver {
            takeover,
            leader_term: term,
        });
        self.propose(set, effects);
        self.count();
    }

    fn may_park(&self) -> bool {
        self.config.parks && (self.is_replicated || !self.config.is_on_leader()) && !self.store.is_full()
    }

    /// Proposes a set of this epoch whose copies are on disk, unless it has that set.
    fn propose(&mut self, set: Arc<ParkedOperationSet>, effects: &mut dyn ExecutionEffectSink) {
        if let Some(ParkedOperationsEpochState {
            proposes_to: Some((stream, epoch)),
            proposed,
            ..
        }) = &mut self.epoch
            && proposed.as_ref() != Some(&set)
        {
            self.last_proposal += 1;
            *proposed = Some(Arc::clone(&set));
            let proposal = ReplicatorProposal {
                epoch: *epoch,
                number: self.last_proposal,
                change: ProposedChange::Parked(set),
            };
            effects.push(ExecutionEffect::Propose(*stream, proposal));
        }
    }

    /// Takes the node's answer to a proposal of the parked set.
    pub fn answered(&mut self, stream: ReplicatorStreamId, answer: &ProposalAnswer) {
        if let Some(epoch) = &mut self.epoch
            && epoch.proposes_to == Some((stream, answer.id.epoch))
            && answer.outcome == ProposalOutcome::Committed
        {
            epoch.committed_proposal = answer.id.number;
        }
    }

    /// Takes a report of the executor, before execution learns of the executed index in it.
    pub fn take(
        &mut self,
        report: DeliveryProgressReport,
        execution: &mut ExecutionCore,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        let Some(epoch) = &mut self.epoch else { return };
        let term = epoch.term.unwrap_or_default();
        let failures = |status: ParkedRetryStatus| ParkedFailureRecord {
            attempts: status.attempts,
            error: status.error,
            term,
        };
        let mut has_changed = false;
        let mut has_new_error = false;
        let mut undecided = Vec::new();
        for change in report.changes {
            let (index, state) = match change {
                SchedulerParkingChange::Parked { operation, status } => {
                    let state = view::operation_state(status.state);
                    self.store.details.insert(
                        operation.index,
                        ParkedOperationDetails::of(&operation, failures(status)),
                    );
                    (operation.index, Some(state))
                }
                SchedulerParkingChange::Status { index, .. } if !epoch.set.is_parked(index) => continue,
                SchedulerParkingChange::Status { index, status } => {
                    let state = view::operation_state(status.state);
                    if let Some(details) = self.store.details.get_mut(&index) {
                        has_new_error |= details.failures.update(failures(status));
                    }
                    (index, Some(state))
                }
                SchedulerParkingChange::Executed(index) => (index, None),
                SchedulerParkingChange::Dropped(index) => (index, Some(ParkedOperationState::Dropped)),
                SchedulerParkingChange::Skipped(index) => (index, Some(ParkedOperationState::Skipped)),
            };
            if epoch.set.state(index) != state {
                has_changed |= Arc::make_mut(&mut epoch.set).set(index, state);
            }
            match state {
                Some(state) if !state.is_parked() => undecided.push((index, state)),
                _ => self
                    .counts
                    .apply_change(&mut epoch.visible, index, state, self.store.weight(index)),
            }
        }
        if has_changed || has_new_error {
            self.latest_step = ParkedOperationsSavePhase::Changed;
        }
        if let Some(last) = undecided.iter().map(|(index, _)| *index).max() {
            epoch.undecided.push((
                ParkedOperationsDurabilityWait::new(self.latest_step, last),
                undecided,
            ));
        }
        if has_changed {
            self.store.limit_load_to(&epoch.set);
            let needs_hold = execution.held().is_none();
            plant!(ParkedNotSynced, let needs_hold = false);
            if needs_hold {
                execution.hold_at(Some(execution.executed()));
            }
        }
        for (id, result) in report.responses {
            self.commands.applied(id, result, self.latest_step, effects);
        }
    }

    /// Takes the command of an administrator. [`ExecutorRequest::CommandResult`] follows.
    pub fn command(
        &mut self,
        id: ExecutorCommandId,
        command: ExecutorAdminCommand,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        let error = match &self.epoch {
            Some(_) => return self.commands.begin(id, command, effects),
            None if self.config.executor.can_park_or_skip() => {
                ExecutorCommandError::Rejected(ExecutorCommandRejection::NotExecuting)
            }
            None => ExecutorCommandError::OtherExecutor,
        };
        effects.request(ExecutorRequest::CommandResult(id, Err(error)));
    }

    /// The executor needs these parked operations.
    pub fn load(&mut self, indexes: Vec<OperationIndex>) {
        if let Some(epoch) = &self.epoch {
            let parked = indexes.into_iter().filter(|&index| epoch.set.is_parked(index));
            self.store.load(Some(parked.collect()));
        }
    }

    /// The delay of writes has passed.
    pub fn woken(&mut self, effects: &mut dyn ExecutionEffectSink) {
        self.is_due = !self.is_saved();
        self.store.retry(effects);
    }

    /// Whether [`ParkedOperationsCore::woken`] has to be called.
    pub fn needs_wake(&self) -> bool {
        self.store.is_full() || !self.is_saved() && !self.is_due && self.saving.is_none()
    }

    /// Takes the result of the disk operation [`PARKING_FILES`]. An error is fatal.
    pub fn disk_done(&mut self, result: Result<DiskOpOutcome, DiskError>) -> anyhow::Result<()> {
        self.store.disk_done(result)
    }

    /// Takes operations that were read from the log to be copied.
    pub fn read_back(&mut self, operations: Vec<LogOperation>) {
        self.store.read_back(operations);
    }

    /// Saves changes, and does what has waited for that. If the call `is_urgent`, a save does not wait for the delay of writes. `installs`
    /// is the position of a snapshot that is ready to replace the log.
    pub fn advance(
        &mut self,
        is_urgent: bool,
        installs: Option<OperationIndex>,
        execution: &mut ExecutionCore,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        loop {
            if self.store.advance(log, effects) {
                self.finish_save(execution, effects);
                continue;
            }
            let has_begun_more = installs.is_some_and(|position| self.prepare_install(position))
                || self.store.rewrite_when_due(log.write_bytes())
                || self.save_when_due(is_urgent || installs.is_some(), execution);
            if !has_begun_more {
                break;
            }
        }
        let may_park = self.may_park();
        if let Some(epoch) = &mut self.epoch
            && epoch.may_park != may_park
        {
            epoch.may_park = may_park;
            effects.request(ExecutorRequest::MayPark(may_park));
        }
        let node = self.node.as_ref().and_then(|node| node.parking.as_ref());
        let durable = match (execution.mark(), node) {
            (None, _) => ParkedOperationsDurability::Locally,
            (Some(_), Some(_)) if self.is_replicated => ParkedOperationsDurability::Proposal(
                self.epoch.as_ref().map_or(0, |epoch| epoch.committed_proposal),
            ),
            (Some(mark), _) => ParkedOperationsDurability::Mark(mark.index),
        };
        self.decide(durable, effects);
        self.commands.respond(self.last_proposal, durable, effects);
    }

    /// Makes the durable drops and skips visible to clients.
    fn decide(&mut self, durable: ParkedOperationsDurability, effects: &mut dyn ExecutionEffectSink) {
        let Some(epoch) = &mut self.epoch else { return };
        for (_, decided) in epoch
            .undecided
            .extract_if(.., |(wait, _)| wait.is_over(self.last_proposal, durable))
        {
            for &(index, state) in &decided {
                self.counts
                    .apply_change(&mut epoch.visible, index, Some(state), self.store.weight(index));
            }
            let causes = decided.into_iter().map(|(index, state)| (index, state.into()));
            effects.request(ExecutorRequest::Decided(causes.collect()));
        }
    }

    /// Returns whether a save has begun. Changes of the executor wait for others, so that few saves are needed.
    fn save_when_due(&mut self, is_urgent: bool, execution: &ExecutionCore) -> bool {
        let is_awaited = !self.is_settled_saved() || !self.commands.is_empty() || self.store.load_waits();
        let is_due = !self.is_saved() && (self.is_due || is_urgent || is_awaited);
        if !self.store.is_free() || !is_due && !self.store.is_outdated() {
            return false;
        }
        let own = self.epoch.as_ref().map(|epoch| Arc::clone(&epoch.set));
        match &own {
            Some(own) if !self.config.is_on_leader() => self.store.begin_save(Arc::clone(own), None),
            _ => self.store.begin_save(Arc::clone(&self.settled), own.as_deref()),
        }
        self.is_due = false;
        self.reach(ParkedOperationsSavePhase::Saving);
        self.saving = Some(ParkedOperationsSaveInFlight {
            through: self.through,
            epoch: own.map(|set| (set, execution.executed())),
        });
        true
    }

    fn finish_save(&mut self, execution: &mut ExecutionCore, effects: &mut dyn ExecutionEffectSink) {
        let saving = self
            .saving
            .take()
            .expect("the store completes only a save that has begun");
        self.reach(ParkedOperationsSavePhase::Saved);
        self.cleared = self.cleared.max(saving.through);
        if let Some((set, executed)) = saving.epoch {
            // Changes since the save began may have been the first to hold execution, at a later position.
            let held = execution.held().filter(|_| !self.is_saved());
            execution
                .hold_at(held.map(|held| std::cmp::max_by_key(held, executed, |position| position.index)));
            self.propose(set, effects);
        }
        self.store
            .forget_details(self.epoch.as_ref().map(|epoch| &epoch.visible));
        self.look_for_missing_copies();
        self.count();
    }

    /// The state of a snapshot at or below the mark, if it has to contain the set.
    pub fn snapshot(&self) -> Option<ExecutorSnapshotState> {
        self.is_replicated
            .then(|| self.store.snapshot(self.config.executor.header()))?
    }

    /// Whether the next chunk of a snapshot may follow.
    pub fn takes_chunk(&self) -> bool {
        self.store.takes_chunk()
    }

    /// Takes a chunk of the state of a snapshot at `position`. The error is a phrase.
    pub fn take_chunk(
        &mut self,
        position: OperationIndex,
        offset: u64,
        is_last: bool,
        data: &[u8],
    ) -> anyhow::Result<()> {
        if !self.config.is_on_leader() {
            return Ok(());
        }
        self.store.take_chunk(position, offset, data)?;
        if is_last {
            self.store.check_snapshot_end()
        } else {
            Ok(())
        }
    }

    /// The node has announced another snapshot, or none.
    pub fn abandon_snapshot(&mut self) {
        self.store.abandon_snapshot();
    }

    /// Prepares for a complete snapshot at `position` to replace the log. Returns whether that has changed anything.
    fn prepare_install(&mut self, position: OperationIndex) -> bool {
        if let Some(position) = self.store.take_snapshot() {
            self.settled = Arc::clone(self.store.set());
            self.through = self.through.max(position);
            if self.needed_snapshot().is_some() {
                self.missing_copies = MissingCopySearch::AwaitsSet;
            }
        } else if let Some(epoch) = self
            .epoch
            .as_mut()
            .filter(|epoch| epoch.set.unknown_through() < position)
        {
            let set = Arc::make_mut(&mut epoch.set);
            plant!(ParkedReplaced, set.truncate(OperationIndex(0)));
            set.forget_through(position);
        } else if self.config.is_on_leader() && !self.store.has_incoming() && self.through < position {
            // The log begins later without a snapshot. That moves the mark, and no set tells what has become of the operations before.
            Arc::make_mut(&mut self.settled).forget_through(position);
            self.through = position;
        } else {
            return false;
        }
        self.settled_changed();
        true
    }

    /// Whether everything is on disk that a snapshot's replacement of the log depends on.
    pub fn is_ready_to_install(&self) -> bool {
        self.is_saved() && !self.store.has_incoming()
    }
}
