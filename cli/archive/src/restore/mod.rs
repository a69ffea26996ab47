//! Restores the data directory of a node from an archive.
//!
//! The directory looks like that of a member that was recovered: its identity refers to the archived cluster, and the next start of the node
//! appends the first entry of the new cluster. The identity is written last. Until then the directory belongs to no node, and a node that finds
//! a log in it rejects it.
//!
//! State machines get the newest snapshot up to the target, and the operations after it to apply. The executors `log`, `none`, `http`
//! and `exec` have no state of their own, and must not repeat what the restored operations did outside. For them the directory contains the
//! latest operations, marked as executed, after a snapshot that stands for all earlier operations.
//!
//! A cluster that keeps its history gets all of them. If the archive lacks the first operations, the log begins as early as possible.
//! The newest snapshot of a state machine is stored next to that log, and the replicator decides whether to start from it.
//! From feature level 5 on, [`ArchiveRestore::write_moved`] gives that history to the replicator instead.
//!
//! The log of any cluster begins early enough for its [consumers], and for what its executor had not [delivered](delivery), as far as the
//! archive allows.

mod buffered;
mod directory;
mod entries;
mod erased_schedules;
mod erasure;
mod expiry;
mod feature_level;
mod history;
mod moved_history;
mod rules;
mod schedules;
mod sealing;
mod tables;
mod target;

use std::ops::RangeInclusive;

use futures::TryStreamExt as _;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_consumer_model::stored;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_model::lineage::id_after_erasure;
use raftlog_model::member::RaftMember;
use raftlog_model::parked::{STATE_WITH_PARKED, STATE_WITHOUT_PARKED};
use raftlog_proto::ReportedExecutorKind;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_replicate_log::OperationPosition;
use raftlog_storage::{DiskBackend, retain_all, snapshots::StoredSnapshotManifest as NodeManifest};
use raftlog_time::UnixMicros;

use crate::{
    consumers::{self, ExportedConsumerTable, StoredConsumers},
    contents::{self, ArchiveContents, ListedArchiveLogObject},
    delivery::{self, ArchivedDeliveryState, DeliveryExecutorKind},
    erasures::ArchiveErasureRules,
    error::{ArchiveError, unless_temporary},
    names::{self, SnapshotObjectName},
    object::{ArchiveObjectFormat, ArchiveObjectHeader, ArchivePosition},
    operations,
    scan::{ArchiveDefect, ArchiveScanResult},
    schedule_count::PendingScheduleCount,
    segment::ArchiveSegment,
    snapshot::{self, ArchivedSnapshotManifest, NodeSnapshotMetadata, read_metadata, read_replicated_state},
    store::ArchiveStore,
};
use buffered::BufferedDisk;
use directory::{NodeDirectoryWriter, RestoredSnapshotWriter};
use entries::LogRebuilder;
pub use erased_schedules::{ErasedScheduleName, ErasedSchedules};
pub use erasure::{RestoreErasureMatches, RestoreErasureSelection};
pub use expiry::{RestoreExpiryPolicy, RestoredExpiry};
pub use rules::UndoneErasureCounts;
use tables::ArchivedConsumerTableLookup;
pub use tables::ConsumerRestoreCaveats;
pub use target::RestoreTarget;
use target::RestoreTargetResolver;

/// The size of the volume is known only when the directory is written. The restored log begins latest on a volume of this size.
const SMALLEST_VOLUME: u64 = 0;
/// The restored log begins earliest on a volume of this size.
const LARGEST_VOLUME: u64 = u64::MAX;

/// A restore that was prepared, and has changed nothing yet.
#[derive(Debug)]
pub struct ArchiveRestore<'a> {
    store: &'a ArchiveStore,
    contents: ArchiveContents,
    /// The log of `contents`, with the lengths that its objects would have without compression.
    uncompressed: Vec<ListedArchiveLogObject>,
    /// The archived cluster.
    pub cluster: u64,
    /// The last operation that is restored.
    pub target: ArchivePosition,
    /// The term of that operation.
    pub term: u64,
    /// When the archiver received it; `None` if it is known from a snapshot only.
    pub received: Option<i64>,
    /// Its log time, if it has any.
    pub time: Option<UnixMicros>,
    /// The operation that was asked for, if that is inside a submission or a hole. The target is then the last operation before that.
    pub rounded_from: Option<u64>,
    /// The last operation in the archive.
    pub last: u64,
    /// The target is a time after that of the last operation in the archive.
    pub is_after_end: bool,
    /// One line for each missing or corrupt object that was found, and that this restore does without.
    pub problems: Vec<String>,
    /// The consumers of the new cluster; `None` if the archive does not show that the cluster had reached their feature level.
    pub consumers: Option<StoredConsumers>,
    /// The ways in which these consumers may differ from those at the target.
    pub consumer_caveats: ConsumerRestoreCaveats,
    /// The first operation that consumers need.
    first_needed: u64,
    /// The executor `http` or `exec`, and its delivery state; `None` for other executors.
    pub delivery: Option<(DeliveryExecutorKind, ArchivedDeliveryState)>,
    /// Set by [`ArchiveRestore::erase`].
    pub erased: Option<RestoreErasureMatches>,
    /// The erasures of the archived cluster, also those after the target.
    rules: ArchiveErasureRules,
    /// Set by [`ArchiveRestore::ignore_erasures`].
    pub undone: Option<UndoneErasureCounts>,
    /// Set by [`ArchiveRestore::plan_expiry`], if the restored operations have a hole or an `$expire`.
    pub expiry: Option<RestoredExpiry>,
    /// The heads of all segments with either.
    expiry_heads: Vec<ArchiveObjectHeader>,
    /// Set by [`ArchiveRestore::plan_schedules`], if operations of schedules are restored.
    pub overdue_schedules: Option<PendingScheduleCount>,
    /// Set by [`ArchiveRestore::plan_schedules`], if later erasures end schedules that may have been pending at the target.
    pub erased_schedules: Option<ErasedSchedules>,
    /// The heads of all segments with operations of schedules.
    schedule_heads: Vec<ArchiveObjectHeader>,
    /// The first operation that can be restored.
    first: u64,
    /// Operations are restored for clients to read.
    has_history: bool,
    /// The newest snapshot up to the target, or else the first after it.
    nearest: ArchivedSnapshot,
    /// For a state machine whose whole history is restored, and begins after operation 1: the first snapshot in that history. Or the
    /// snapshot before the operations that consumers need, if `nearest` is too late for them.
    oldest: Option<ArchivedSnapshot>,
    /// The cluster keeps its history, and gets all that the archive has.
    keeps_history: bool,
    /// The feature level at the target, unless operations and consumers imply it.
    pub level: Option<FeatureLevel>,
    /// The first operation with attributes, if the archive shows it.
    attributes_from: Option<u64>,
    /// The operations in plain segments that had attributes, or may have had them if `attributes_from` is not known.
    plain: Vec<RangeInclusive<u64>>,
}

/// A snapshot in the archive.
#[derive(Debug)]
struct ArchivedSnapshot {
    name: SnapshotObjectName,
    manifest: ArchivedSnapshotManifest,
    metadata: NodeSnapshotMetadata,
    state: ReplicatedState,
}

/// The point after which the restored history begins. The default is the beginning of the cluster.
#[derive(Debug, Default)]
struct RestoredLogStart {
    entry: LogPosition,
    operation: OperationPosition,
    state: ReplicatedState,
}

/// Restored operations that an archiver of an earlier version may have written without their attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoredRangeWithoutMetadata {
    /// The first of them.
    pub first: u64,
    /// The last of them. Operations between the two may have their attributes.
    pub last: u64,
    /// They did have attributes. Otherwise the archive does not show whether the cluster had reached feature level 3.
    pub is_certain: bool,
}

/// The identity of the restored node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoredNodeIdentity {
    /// The new cluster.
    pub cluster: ClusterId,
    /// Its only voter.
    pub member: MemberId,
    /// Its running hash at the target.
    pub running_hash: u64,
}

impl<'a> ArchiveRestore<'a> {
    /// Finds the target, and all that is needed to restore it.
    pub async fn prepare(
        store: &'a ArchiveStore,
        cluster: u64,
        target: RestoreTarget,
    ) -> Result<Self, ArchiveError> {
        let survey = ArchiveScanResult::of(store, cluster).await?;
        let contents = &survey.contents;
        let no_snapshot = || match survey.defects.iter().find(|defect| !defect.is_in_log) {
            Some(defect) => defect
                .error
                .clone()
                .with_advice("there is no other snapshot: put back a copy of it"),
            None => ArchiveError::permanent(format!(
                "{} has no snapshot of cluster {cluster:016x} yet, which lists its members: run 'raftctl archive --to URL --once'",
                store.url()
            )),
        };
        if contents.snapshots.is_empty() {
            return Err(no_snapshot());
        }
        let choice = RestoreTargetResolver::new(store, &survey);
        let (asked, chain) = choice.find(target).await?;
        let index = choice.round_down(asked).await?;
        let last = choice.last();
        let before = || {
            chain
                .snapshots(&contents.snapshots)
                .filter(|name| name.index <= index)
        };
        let after = contents.snapshots.iter().filter(|name| name.index > index);

        let nearest = first_matching(store, contents, before().rev().chain(after)).await?;
        let nearest = nearest.ok_or_else(no_snapshot)?;
        let nearest = before_raise(store, contents, target, index, nearest, before().rev()).await?;
        let mut problems = survey.defects.iter().map(ArchiveDefect::describe).collect();
        let in_snapshot = nearest.consumers(store, cluster)?;
        let search = ArchivedConsumerTableLookup {
            store,
            contents,
            resolver: &choice,
            target,
            index,
        };
        let mut chosen = search.run(in_snapshot, &mut problems).await?;
        let first_needed = chosen.first_needed();
        let is_too_late = first_needed <= nearest.metadata.position.index;
        let mut oldest = None;
        if is_too_late && !contents.keeps_history && nearest.is_of_state_machine() {
            let earlier = before().rev().filter(|name| name.index < first_needed);
            oldest = unless_temporary(first_matching(store, contents, earlier).await)?
                .ok()
                .flatten();
        }
        if oldest.is_none()
            && (contents.keeps_history || is_too_late)
            && chain.first > 1
            && nearest.is_of_state_machine()
        {
            oldest = unless_temporary(first_matching(store, contents, before()).await)?
                .ok()
                .flatten();
        }
        let operations = match survey.head_of(index) {
            Some(_) => operations::of_object(store, contents, index).await?,
            None => Vec::new(),
        };
        let (position, term, received, time) = match operations
            .iter()
            .find(|operation| operation.position.index == index)
        {
            Some(operation) => (
                operation.position,
                operation.term,
                Some(operation.received),
                operation.log_time(),
            ),
            None if nearest.metadata.position.index == index => {
                let time = Some(nearest.state.time).filter(|time| time.0 > 0);
                (nearest.metadata.position, nearest.metadata.term, None, time)
            }
            None => return Err(missing(store, contents, index)),
        };
        let attributes_from = survey.attributes_from();
        let mut manifests = survey.snapshots.values();
        let below_level_3 = manifests.rfind(|(head, _)| head.format == ArchiveObjectFormat::Plain);
        let doubtful_from =
            attributes_from.unwrap_or(below_level_3.map_or(0, |(head, _)| head.after.index) + 1);
        let mut restore = Self {
            store,
            is_after_end: asked == last
                && matches!(target, RestoreTarget::Time(at) if target::effective_time(time, received.unwrap_or(i64::MIN)) < at),
            problems,
            consumers: None,
            consumer_caveats: ConsumerRestoreCaveats::default(),
            first_needed,
            delivery: delivery::at(
                contents.progress,
                index,
                nearest.name.index,
                &nearest.manifest.executor,
            ),
            erased: None,
            rules: ArchiveErasureRules::read(store, contents).await?,
            undone: None,
            expiry: None,
            expiry_heads: survey.expiry_heads(),
            overdue_schedules: None,
            erased_schedules: None,
            schedule_heads: survey.schedule_heads(),
            has_history: true,
            plain: survey.plain_from(doubtful_from).collect(),
            keeps_history: contents.keeps_history,
            level: feature_level::at(&contents.levels, target, index, nearest.state.feature_level)?,
            uncompressed: survey.uncompressed_log(),
            contents: survey.contents,
            cluster,
            target: position,
            term,
            received,
            time,
            rounded_from: Some(asked).filter(|asked| *asked != index),
            last,
            first: chain.first,
            nearest,
            oldest,
            attributes_from,
        };
        restore.consumer_caveats = chosen.fit(restore.history_after(), index);
        let of_consumers = chosen.consumers.as_ref().and_then(feature_level::of_consumers);
        restore.level = restore.level.max(of_consumers);
        restore.consumers = chosen.consumers;
        restore.fit_to_erasures();
        Ok(restore)
    }

    /// Restores no operations that only clients would read.
    pub fn omit_history(&mut self) {
        self.has_history = false;
        self.keeps_history = false;
    }

    /// The operation after which the restored log begins at the latest.
    pub fn history_after(&self) -> u64 {
        self.log_begins_after(SMALLEST_VOLUME)
    }

    /// For a cluster that keeps its history, the operation after which its restored history begins: 0 if it is complete.
    pub fn whole_history_after(&self) -> Option<u64> {
        self.keeps_history.then(|| self.log_begins_after(LARGEST_VOLUME))
    }

    /// The operations that are restored without their attributes.
    pub fn without_attributes(&self) -> Option<RestoredRangeWithoutMetadata> {
        // An executor without state gets a snapshot that is made of the operation before the log.
        let start = self.log_begins_after(LARGEST_VOLUME) + u64::from(self.is_replayed());
        let ranges = self
            .plain
            .iter()
            .map(|range| start.max(*range.start())..=self.target.index.min(*range.end()));
        let mut ranges = ranges.filter(|range| !range.is_empty());
        let first = ranges.next()?;
        Some(RestoredRangeWithoutMetadata {
            first: *first.start(),
            last: *ranges.next_back().unwrap_or(first).end(),
            is_certain: self.attributes_from.is_some(),
        })
    }

    /// The members of the archived cluster.
    pub fn members(&self) -> &MembershipConfig {
        &self.nearest.state.configuration
    }

    /// Whether the restored operations are applied again, by a state machine.
    pub fn is_replayed(&self) -> bool {
        self.nearest.is_of_state_machine()
    }

    /// Whether a state machine starts from a snapshot within the whole history, unless its replicator has `--replay`.
    pub fn has_snapshot_within_log(&self) -> bool {
        self.within_log().is_some()
    }

    /// The snapshot from which the operations lead to the target: the newest, unless a state machine has to apply more, because the whole
    /// history is restored or consumers need it.
    fn base(&self) -> Option<&ArchivedSnapshot> {
        let begins_early = self.keeps_history || self.first_needed <= self.nearest.metadata.position.index;
        if begins_early && self.is_replayed() && (self.first == 1 || self.oldest.is_some()) {
            return self.oldest.as_ref();
        }
        Some(&self.nearest).filter(|snapshot| snapshot.metadata.position.index <= self.target.index)
    }

    /// The newest snapshot of a state machine, if the whole history is restored and begins before it.
    fn within_log(&self) -> Option<&ArchivedSnapshot> {
        let index = self.nearest.metadata.position.index;
        let is_within = self.start().index < index && index <= self.target.index;
        (self.keeps_history && self.is_replayed() && is_within).then_some(&self.nearest)
    }

    /// Writes the data directory of `node`, which must be empty. `seen` is called with the length of each object that was read.
    pub async fn write(
        &self,
        disk: &mut dyn DiskBackend,
        node: RaftMember,
        random: &mut dyn rand::Rng,
        seen: &mut dyn FnMut(u64),
    ) -> Result<RestoredNodeIdentity, ArchiveError> {
        self.check_erasures()?;
        self.check_holes_in_log()?;
        let mut disk = BufferedDisk::new(disk);
        if self.keeps_history {
            retain_all::remember(&mut disk).map_err(|error| ArchiveError::permanent(error.to_string()))?;
        }
        let mut directory = NodeDirectoryWriter::create(&mut disk, MemberId::random(random))?;
        let beginning = self.log_start(directory.volume_bytes()?, random).await?;
        if let Some(base) = self.base().filter(|_| self.is_replayed()) {
            self.copy_snapshot(&mut directory, base, seen).await?;
        } else if beginning.operation.index > OperationIndex(0) {
            self.write_executed(
                &mut directory,
                beginning.entry,
                beginning.operation,
                &beginning.state,
            )
            .await?;
        }
        let after = beginning.operation.index.0;
        let mut entries = self.entries_after(beginning);
        if let Some(newest) = self.within_log() {
            entries.mark(newest.metadata.position.index);
        }
        let mut take = |segment: ArchiveSegment| {
            entries.add(&segment.operations)?;
            seen(segment.head.object_bytes());
            directory.append(entries.take())
        };
        self.read_from_base(after, self.target.index, &mut take).await?;
        self.add_last_entries(&mut entries)?;
        directory.append(entries.take())?;
        if let Some((last, state)) = entries.take_marked() {
            self.copy_newest_state(&mut directory, last, state, seen)
                .await?
                .save()?;
        }
        let restored = self.identity(directory.member(), &entries, random)?;
        directory.finish(restored, self.parent()?, node, &self.store.name())?;
        Ok(restored)
    }

    fn entries_after(&self, beginning: RestoredLogStart) -> LogRebuilder {
        let mut entries = LogRebuilder::after(
            beginning.entry,
            beginning.state,
            self.without_attributes().is_none(),
        );
        if let Some(erased) = &self.erased {
            entries.erase(
                erased.erasure.clone(),
                !self.hashes_erased_data(beginning.operation.index.0),
            );
        }
        if !self.is_replayed() {
            entries.begin_executed(self.target.index);
        }
        entries
    }

    /// Adds the entries that follow the last operation.
    fn add_last_entries(&self, entries: &mut LogRebuilder) -> Result<(), ArchiveError> {
        if self.had_attributes() {
            entries.raise_level(Term(self.term), FeatureLevel::ATTRIBUTES)?;
        }
        if let Some(level) = self.level {
            entries.raise_level(Term(self.term), level)?;
        }
        if let Some(all) = &self.consumers {
            entries.set_table(&consumers::table(all))?;
        }
        if !self.is_replayed() {
            entries.end_executed()?;
        }
        Ok(())
    }

    fn parent(&self) -> Result<ClusterId, ArchiveError> {
        ClusterId::new(self.cluster)
            .ok_or_else(|| ArchiveError::permanent("the archive belongs to no cluster: its cluster ID is 0"))
    }

    fn identity(
        &self,
        member: MemberId,
        entries: &LogRebuilder,
        random: &mut dyn rand::Rng,
    ) -> Result<RestoredNodeIdentity, ArchiveError> {
        let mut cluster = ClusterId::random(random);
        if self.erased.is_some()
            || !entries.has_all_data()
            || self.has_other_tombstones()
            || self.may_precede_expiry()
        {
            cluster = id_after_erasure(self.parent()?, cluster);
        }
        Ok(RestoredNodeIdentity {
            cluster,
            member,
            running_hash: entries.state().running_hash,
        })
    }

    /// Whether the hashes of the archived cluster at this operation may depend on data that are erased.
    fn hashes_erased_data(&self, index: u64) -> bool {
        index > 0
            && self
                .erased
                .as_ref()
                .is_some_and(|erased| erased.hashes_from <= index)
    }

    /// Whether the archived cluster is known to have had feature level 3 after the target, even if no restored operation has attributes.
    fn had_attributes(&self) -> bool {
        self.attributes_from.is_some_and(|from| from <= self.target.index)
            || self.base().is_some_and(|base| base.state.has_attributes())
    }

    /// The operation after which the restored log begins, or after whose submission.
    fn log_begins_after(&self, volume_bytes: u64) -> u64 {
        if self.is_replayed() {
            return self.start().index;
        }
        let log = contents::covering(&self.uncompressed, &(self.first..=self.target.index));
        let volume_bytes = if self.keeps_history {
            None
        } else if self.has_history {
            Some(volume_bytes)
        } else {
            Some(SMALLEST_VOLUME)
        };
        let latest = history::begins_after(log, self.target.index, volume_bytes);
        let first_needed = match self.delivery {
            Some((_, ArchivedDeliveryState::Before(first))) if self.has_history => {
                first.min(self.first_needed)
            }
            _ => self.first_needed,
        };
        if first_needed > self.target.index {
            return latest;
        }
        // An object begins after the end of a submission.
        let earliest = history::begins_after(log, self.target.index, None);
        let object = log.iter().rfind(|listed| listed.first <= first_needed);
        latest.min(object.map_or(0, |listed| listed.first - 1).max(earliest))
    }

    /// The beginning of the history on a volume of this size.
    async fn log_start(
        &self,
        volume_bytes: u64,
        random: &mut dyn rand::Rng,
    ) -> Result<RestoredLogStart, ArchiveError> {
        if !self.is_replayed() {
            return self
                .executed_through(self.log_begins_after(volume_bytes), random)
                .await;
        }
        Ok(self
            .base()
            .map_or_else(RestoredLogStart::default, |base| RestoredLogStart {
                entry: base.last_entry(),
                operation: base.metadata.position.with_term(base.metadata.term),
                state: base.state.clone(),
            }))
    }

    /// For an executor without state, the beginning after the submission of the operation `index`.
    async fn executed_through(
        &self,
        index: u64,
        random: &mut dyn rand::Rng,
    ) -> Result<RestoredLogStart, ArchiveError> {
        let (mut at, term, time) = match index {
            0 => return Ok(RestoredLogStart::default()),
            _ if index == self.target.index => (self.target, self.term, self.time),
            _ => operations::of_object(self.store, &self.contents, index)
                .await?
                .iter()
                .find(|operation| operation.position.index >= index && operation.may_end_segment())
                .map(|operation| (operation.position, operation.term, operation.log_time()))
                .ok_or_else(|| missing(self.store, &self.contents, index))?,
        };
        if self.hashes_erased_data(at.index) {
            // A hash of 0 means that there is none.
            at.running_hash = random.next_u64().max(1);
            if at.attributes_hash != 0 {
                at.attributes_hash = random.next_u64().max(1);
            }
        }
        let last = LogPosition {
            index: LogIndex(at.index),
            term: Term(term),
        };
        let mut replicated_state = ReplicatedState {
            operation_index: OperationIndex(at.index),
            running_hash: at.running_hash,
            executed_through: OperationIndex(at.index),
            ..ReplicatedState::default()
        };
        if at.attributes_hash != 0 {
            replicated_state.feature_level = FeatureLevel::ATTRIBUTES;
            replicated_state.attributes_hash = at.attributes_hash;
            // With too early an index, conditions are rejected as too old, and never evaluated wrongly.
            replicated_state.attributes_from = OperationIndex(self.attributes_from.unwrap_or(1));
            replicated_state.time = time.unwrap_or_default();
        }
        Ok(RestoredLogStart {
            entry: last,
            operation: at.with_term(term),
            state: replicated_state,
        })
    }

    /// Writes a snapshot of an executor without state, which ends with the entry `last` and with that operation.
    async fn write_executed(
        &self,
        directory: &mut NodeDirectoryWriter<'_>,
        last: LogPosition,
        operation: OperationPosition,
        replicated_state: &ReplicatedState,
    ) -> Result<(), ArchiveError> {
        // These executors have the same short state after all operations: it consists of their kind, and of parked operations,
        // which are left out.
        let state_bytes = self.nearest.metadata.state_bytes;

        let part = snapshot::read_part(
            self.store,
            self.cluster,
            self.nearest.name,
            &self.nearest.manifest,
            0,
        )
        .await
        .map_err(of_snapshot)?;
        let state = usize::try_from(state_bytes)
            .ok()
            .and_then(|length| part.get(..length));
        let mut data = match *part {
            [STATE_WITH_PARKED, kind, ..] => vec![STATE_WITHOUT_PARKED, kind],
            _ => state.unwrap_or_default().to_vec(),
        };
        let state_bytes = data.len() as u64;
        self.with_members(replicated_state.clone()).encode(&mut data);
        let metadata = NodeSnapshotMetadata {
            position: operation.into(),
            term: operation.term.0,
            state_bytes,
            cluster: self.cluster,
            member: directory.member().get(),
        };
        let manifest =
            directory::manifest(last, metadata.encode(), data.len() as u64, crc32fast::hash(&data));
        let mut receiving = directory.receive(manifest)?;
        receiving.push(&data)?;
        receiving.finish()
    }

    async fn copy_snapshot(
        &self,
        directory: &mut NodeDirectoryWriter<'_>,
        base: &ArchivedSnapshot,
        seen: &mut dyn FnMut(u64),
    ) -> Result<(), ArchiveError> {
        let ArchivedSnapshotManifest { bytes, crc, .. } = base.manifest;
        let manifest: NodeManifest =
            directory::manifest(base.last_entry(), base.metadata.encode(), bytes, crc);
        let mut receiving = directory.receive(manifest)?;
        let mut parts = snapshot::parts(self.store, self.cluster, base.name, &base.manifest);
        while let Some(part) = parts.try_next().await.map_err(of_snapshot)? {
            receiving.push(&part)?;
            seen(part.len() as u64);
        }
        receiving.finish()
    }

    /// Stores the state machine's part of the newest snapshot. The restored log has other entries than the archived cluster had, so the
    /// snapshot gets the entry `last` of its operation in that log, and the replicated `state` there. The caller completes it.
    async fn copy_newest_state<'f, 'd>(
        &self,
        directory: &'f mut NodeDirectoryWriter<'d>,
        last: LogPosition,
        state: ReplicatedState,
        seen: &mut dyn FnMut(u64),
    ) -> Result<RestoredSnapshotWriter<'f, 'd>, ArchiveError> {
        let newest = &self.nearest;
        let state = self.with_members(state);
        let mut metadata = newest.metadata;
        metadata.position.attributes_hash = state.attributes_hash;
        let mut receiving = directory.receive_unmeasured(last, metadata.encode())?;
        let mut left = usize::try_from(metadata.state_bytes).unwrap_or(usize::MAX);
        let mut parts = snapshot::parts(self.store, self.cluster, newest.name, &newest.manifest);
        while let Some(part) = parts.try_next().await.map_err(of_snapshot)? {
            let (own, _) = part.split_at(left.min(part.len()));
            receiving.push(own)?;
            left -= own.len();
            seen(part.len() as u64);
        }
        let mut encoded = Vec::new();
        state.encode(&mut encoded);
        receiving.push(&encoded)?;
        Ok(receiving)
    }

    /// A snapshot needs members, and no restored entry names any.
    fn with_members(&self, mut state: ReplicatedState) -> ReplicatedState {
        if state.configuration.members().is_empty() {
            state.configuration = MembershipConfig::new(LogIndex(0), self.members().members().to_vec());
        }
        state
    }

    /// The position of the base, or else the start of the log.
    fn start(&self) -> ArchivePosition {
        self.base()
            .map_or(ArchivePosition::default(), |base| base.metadata.position)
    }

    /// Length of the objects that [`ArchiveRestore::write`] reads at most.
    pub fn bytes(&self) -> u64 {
        let after = self.start().index.min(self.log_begins_after(LARGEST_VOLUME));
        let log = self.contents.covering(&(after + 1..=self.target.index));
        let base = self.base().filter(|_| self.is_replayed());
        let snapshots = base.into_iter().chain(self.within_log());
        log.iter()
            .map(|listed| listed.bytes)
            .chain(snapshots.map(|snapshot| snapshot.manifest.bytes))
            .fold(0, u64::saturating_add)
    }

    /// Checks that the operations lead from the base to the operation `last`, and passes on those that follow `after`.
    async fn read_from_base(
        &self,
        after: u64,
        last: u64,
        take: &mut impl FnMut(ArchiveSegment) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let mut take = |mut segment: ArchiveSegment| {
            segment
                .operations
                .retain(|operation| operation.position.index > after);
            take(segment)
        };
        let start = self.start();
        let wanted = start.index.min(after) + 1..=last;
        self.read(
            wanted,
            Some(start).filter(|start| start.index <= after),
            &mut take,
        )
        .await
    }

    /// Passes on the `wanted` operations, which must continue `last`.
    async fn read(
        &self,
        wanted: RangeInclusive<u64>,
        last: Option<ArchivePosition>,
        take: &mut impl FnMut(ArchiveSegment) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let mut take = |mut segment: ArchiveSegment| {
            self.check_rules_of(&segment)?;
            if let Some(expiry) = &self.expiry {
                expiry.mask(&mut segment);
            }
            if let Some(erased) = &self.erased {
                erased.erasure.mask(&mut segment);
            }
            take(segment)
        };
        operations::read_segments(self.store, &self.contents, &self.rules, wanted, last, &mut take).await
    }
}

impl ArchivedSnapshot {
    /// Its table of consumers, if it has their feature level.
    fn consumers(
        &self,
        store: &ArchiveStore,
        cluster: u64,
    ) -> Result<Option<ExportedConsumerTable>, ArchiveError> {
        let corrupt = |why| {
            store.corrupt(
                &names::manifest(cluster, self.name),
                &format!("its table has a {why}"),
            )
        };
        let consumers = stored::decode(&self.state.table).map_err(corrupt)?;
        Ok(
            (self.state.feature_level >= FeatureLevel::CONSUMERS).then_some(ExportedConsumerTable {
                index: self.name.index,
                revision: self.state.table_revision,
                consumers,
            }),
        )
    }

    fn last_entry(&self) -> LogPosition {
        LogPosition {
            index: LogIndex(self.manifest.last_log_index),
            term: Term(self.manifest.last_log_term),
        }
    }

    fn is_of_state_machine(&self) -> bool {
        ReportedExecutorKind::from_name(&self.manifest.executor) == Some(ReportedExecutorKind::StateMachine)
    }
}

fn of_snapshot(error: ArchiveError) -> ArchiveError {
    error.with_advice(snapshot::REMEDY)
}

fn missing(store: &ArchiveStore, contents: &ArchiveContents, index: u64) -> ArchiveError {
    store
        .missing(contents.cluster, contents.name_of_missing(index))
        .with_advice(operations::REMEDY)
}

/// Replaces `nearest` by one of the `candidates`, which descend, if it may have a feature level from after the target. A raise is no
/// operation, so a snapshot that ends with the target's operation `index` may follow it. Restoring that level would bar the way back to
/// the previous version.
async fn before_raise(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    target: RestoreTarget,
    index: u64,
    nearest: ArchivedSnapshot,
    candidates: impl Iterator<Item = &SnapshotObjectName>,
) -> Result<ArchivedSnapshot, ArchiveError> {
    let level = nearest.state.feature_level;
    if nearest.name.index != index || !feature_level::may_follow(&contents.levels, target, index, level) {
        return Ok(nearest);
    }
    for name in candidates {
        let read = unless_temporary(first_matching(store, contents, [name].into_iter()).await)?;
        let Ok(Some(snapshot)) = read else { continue };
        if snapshot.state.feature_level < level {
            return Ok(snapshot);
        }
        if snapshot.name.index < index {
            break;
        }
    }
    Ok(nearest)
}

/// Reads the first of these snapshots that belongs to the archived operations.
async fn first_matching(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    names: impl Iterator<Item = &SnapshotObjectName>,
) -> Result<Option<ArchivedSnapshot>, ArchiveError> {
    let cluster = contents.cluster;
    for &name in names {
        let (manifest, metadata) = read_metadata(store, cluster, name).await.map_err(of_snapshot)?;
        if snapshot::matches_log(store, contents, metadata.position).await? {
            let state = read_replicated_state(store, cluster, name, &manifest, metadata).await;
            let state = state.map_err(of_snapshot)?;
            return Ok(Some(ArchivedSnapshot {
                name,
                manifest,
                metadata,
                state,
            }));
        }
    }
    Ok(None)
}
