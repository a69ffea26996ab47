//! The durable store: makes a set durable together with copies of its parked operations, which it takes from the log or from a snapshot.
//! It does one job at a time, in steps of about 1 MiB, and reads operations for the executor in between.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anyhow::anyhow;
use bytes::{Buf as _, Bytes};
use raftlog_history::{DiskReadPurpose, ReplicatorLogReader};
use raftlog_model::ids::OperationIndex;
use raftlog_model::parked::{ParkedOperationSet, STATE_WITH_PARKED};
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;
use raftlog_storage::{DiskBackend, DiskError, DiskOpOutcome, StorageOpenError};
use raftlog_time::UnixMicros;

use super::files::{ParkedOperationFrames, ParkedOperationsFileSet, STEP_BYTES};
use super::format::{self, ParkedFailureRecord, ParkedOperationsManifest};
use crate::config::ExecutionConfig;
use crate::effect::{ExecutionEffectSink, ExecutorRequest, ExecutorSnapshotState};
use crate::snapshot_header::STATE_HEADER_BYTES;

/// One read from the log covers at most this many operations, most of which may not be parked.
const READ_OPERATIONS_MAX: u64 = 1_024;
/// The file is rewritten once it is more than this many times as large as the copies that are needed, so that a rewrite frees more than
/// it writes.
const WASTE_FACTOR: u64 = 2;
/// After a rewrite has filled the disk, the next is tried only when the needed copies have shrunk by this factor.
const RETRY_SHRINK_FACTOR: u64 = 2;

/// The facts about a parked operation that stay in memory. Its data are only on disk.
#[derive(Debug, Clone, Default)]
pub(super) struct ParkedOperationDetails {
    pub(super) subject: String,
    pub(super) weight: usize,
    pub(super) time: UnixMicros,
    pub(super) failures: ParkedFailureRecord,
}

impl ParkedOperationDetails {
    pub(super) fn of(operation: &LogOperation, failures: ParkedFailureRecord) -> Self {
        Self {
            subject: operation.subject().to_owned(),
            weight: operation.weight(),
            time: operation.attributes.as_ref().map_or_default(|it| it.time),
            failures,
        }
    }
}

#[derive(Debug)]
enum ParkedOperationsStoreJob {
    /// Copies the `missing` operations from the log, and then writes the errors and the manifest.
    Save {
        set: Arc<ParkedOperationSet>,
        /// The operations whose copies are needed afterwards.
        needed: BTreeSet<OperationIndex>,
        missing: VecDeque<OperationIndex>,
        reads_log: bool,
        /// Until they are written.
        errors: Option<Bytes>,
    },
    /// Moves these copies to the spare file, and leaves all others behind.
    Rewrite(VecDeque<OperationIndex>),
    /// Fills the spare file from the incoming snapshot.
    Receive,
}

/// The state of a snapshot, as far as it has arrived.
#[derive(Debug)]
struct IncomingParkedOperationsSnapshot {
    position: OperationIndex,
    has_header: bool,
    set: Option<ParkedOperationSet>,
    /// The beginning of the next frame.
    rest: Bytes,
    unwritten: ParkedOperationFrames,
    details: BTreeMap<OperationIndex, ParkedOperationDetails>,
}

#[derive(Debug)]
pub(super) struct ParkedOperationsStore {
    config: ExecutionConfig,
    files: ParkedOperationsFileSet,
    /// The set of the last save, or of a snapshot. The current file has the copies for it.
    set: Arc<ParkedOperationSet>,
    /// The details of every operation that has a copy or is about to get one.
    pub(super) details: BTreeMap<OperationIndex, ParkedOperationDetails>,
    job: Option<ParkedOperationsStoreJob>,
    /// The frames that the job appends next.
    unwritten: ParkedOperationFrames,
    incoming: Option<IncomingParkedOperationsSnapshot>,
    /// The operations that the executor waits for: those that are still to be read, and the others.
    load: Option<(VecDeque<OperationIndex>, Vec<LogOperation>)>,
    /// The pending read is for `load`.
    is_loading: bool,
    /// The operations whose copies the last save has needed, until it is decided whether the file is rewritten.
    needed: Option<BTreeSet<OperationIndex>>,
    /// The file is rewritten only if fewer bytes of it are needed. A rewrite that fills the disk lowers this.
    rewrite_below: u64,
    /// The manifest has to be written, although the set has not changed.
    is_outdated: bool,
}

impl ParkedOperationsStore {
    pub(super) fn open(
        config: &ExecutionConfig,
        disk: &mut dyn DiskBackend,
    ) -> Result<(Self, Option<ParkedOperationsManifest>), StorageOpenError> {
        let mut details = BTreeMap::new();
        let (mut files, found) = ParkedOperationsFileSet::open(disk, |operation, failures| {
            details.insert(operation.index, ParkedOperationDetails::of(operation, failures));
        })?;
        if !config.executor.can_park_or_skip() {
            // No erasure would reach them.
            files.remove_leftovers(disk)?;
        }
        for (index, failures) in files.errors() {
            details
                .entry(index)
                .and_modify(|details| details.failures = failures);
        }
        let (manifest, set) = found.unzip();
        let store = Self {
            config: config.clone(),
            files,
            set: Arc::new(set.unwrap_or_default()),
            details,
            job: None,
            unwritten: Vec::new(),
            incoming: None,
            load: None,
            is_loading: false,
            needed: None,
            rewrite_below: u64::MAX,
            is_outdated: manifest.is_some(),
        };
        Ok((store, manifest))
    }

    pub(super) fn set(&self) -> &Arc<ParkedOperationSet> {
        &self.set
    }

    pub(super) fn has_copy(&self, index: OperationIndex) -> bool {
        self.files.has(index)
    }

    /// 0 for an operation that has no copy and is not about to get one.
    pub(super) fn weight(&self, index: OperationIndex) -> u64 {
        self.details
            .get(&index)
            .map_or(0, |details| details.weight as u64)
    }

    pub(super) fn is_full(&self) -> bool {
        self.files.is_full()
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(super) fn is_saving(&self) -> bool {
        matches!(self.job, Some(ParkedOperationsStoreJob::Save { .. }))
    }

    /// Whether a save may begin.
    pub(super) fn is_free(&self) -> bool {
        self.job.is_none()
    }

    /// Whether the executor waits for an operation that the next save copies.
    pub(super) fn load_waits(&self) -> bool {
        let next = self.load.as_ref().and_then(|(unread, _)| unread.front());
        next.is_some_and(|&index| !self.files.has(index))
    }

    /// Begins to make `set` durable, with copies of the operations that are parked in it or in `uncommitted`.
    pub(super) fn begin_save(
        &mut self,
        set: Arc<ParkedOperationSet>,
        uncommitted: Option<&ParkedOperationSet>,
    ) {
        let parked = [Some(&*set), uncommitted].into_iter().flatten();
        let parked = parked.flat_map(|set| set.parked_from(OperationIndex(0)));
        let needed: BTreeSet<_> = parked.map(|(index, _)| index).collect();
        let missing = needed
            .iter()
            .copied()
            .filter(|&index| !self.files.has(index))
            .collect();
        plant!(ParkedNotCopied, let missing = if self.config.is_on_leader() && uncommitted.is_none() { VecDeque::new() } else { missing });
        let failures = needed
            .iter()
            .filter_map(|index| Some((*index, &self.details.get(index)?.failures)));
        let errors = Some(format::encode_errors(failures));
        self.is_outdated = false;
        self.job = Some(ParkedOperationsStoreJob::Save {
            set,
            needed,
            missing,
            reads_log: false,
            errors,
        });
    }

    /// Replaces the operations that the executor waits for.
    pub(super) fn load(&mut self, indexes: Option<VecDeque<OperationIndex>>) {
        self.load = indexes.map(|indexes| (indexes, Vec::new()));
    }

    /// The executor no longer waits for operations that have left `set`: they may never get a copy.
    pub(super) fn limit_load_to(&mut self, set: &ParkedOperationSet) {
        if let Some((unread, _)) = &mut self.load {
            unread.retain(|&index| set.is_parked(index));
        }
    }

    /// Takes the next steps. Returns whether a save is complete.
    pub(super) fn advance(
        &mut self,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut dyn ExecutionEffectSink,
    ) -> bool {
        if let Some((_, operations)) = self.load.take_if(|(unread, _)| unread.is_empty()) {
            effects.request(ExecutorRequest::Loaded(operations));
        }
        if !self.files.is_idle() || self.files.remove_obsolete(effects) {
            return false;
        }
        if let Some((unread, _)) = self.load.as_ref().filter(|_| !self.load_waits()) {
            self.is_loading = true;
            self.files.read(unread.iter().copied(), effects);
            return false;
        }
        if self.job.is_none() && self.incoming.is_some() && self.files.can_begin_spare() {
            self.files.begin_spare();
            self.job = Some(ParkedOperationsStoreJob::Receive);
        }
        match (&self.job, &mut self.incoming) {
            (Some(ParkedOperationsStoreJob::Save { .. }), _) => self.copy_from_log(log),
            (Some(ParkedOperationsStoreJob::Receive), Some(incoming)) => {
                self.unwritten = std::mem::take(&mut incoming.unwritten);
            }
            _ => {}
        }
        if !self.unwritten.is_empty() {
            self.files.append(std::mem::take(&mut self.unwritten), effects);
            return false;
        }
        match &self.job {
            Some(ParkedOperationsStoreJob::Save { reads_log: false, .. }) => {
                return self.finish_save(effects);
            }
            Some(ParkedOperationsStoreJob::Rewrite(unread)) if unread.is_empty() => self.take_spare(),
            Some(ParkedOperationsStoreJob::Rewrite(unread)) => {
                self.files.read(unread.iter().copied(), effects);
            }
            _ => {}
        }
        false
    }

    /// Collects the next missing copies. An operation that the log no longer has was released later, or executed here.
    fn copy_from_log(&mut self, log: &mut ReplicatorLogReader<'_>) {
        let mut bytes = 0;
        while let Some(ParkedOperationsStoreJob::Save {
            missing,
            reads_log: reads_log @ false,
            ..
        }) = &mut self.job
            && let Some(&first) = missing.front()
            && bytes < STEP_BYTES
        {
            let near = missing
                .iter()
                .take_while(|index| **index - first < READ_OPERATIONS_MAX);
            let found = if first <= log.base() || first > log.commit() {
                Some(Vec::new())
            } else {
                log.cached(first, first, 1).or_else(|| {
                    let last = near.last().map_or(first, |last| log.commit().min(*last));
                    log.read(DiskReadPurpose::ParkedCopy, first, last, STEP_BYTES)
                })
            };
            match found {
                Some(operations) => bytes += self.read_back(operations),
                None => *reads_log = true,
            }
        }
    }

    /// Takes operations of the log, from the first missing operation on. Returns the size of the new copies.
    pub(super) fn read_back(&mut self, operations: Vec<LogOperation>) -> usize {
        let Some(ParkedOperationsStoreJob::Save {
            missing, reads_log, ..
        }) = &mut self.job
        else {
            unreachable!("a save waits for its read");
        };
        *reads_log = false;
        if operations.first().map(|first| first.index) != missing.front().copied() {
            missing.pop_front();
        }
        let mut bytes = 0;
        for operation in operations {
            if let Some(index) = missing.pop_front_if(|index| *index == operation.index)
                && !operation.is_hole()
            {
                let details = self.details.entry(index);
                let details = details.or_insert_with(|| {
                    ParkedOperationDetails::of(&operation, ParkedFailureRecord::default())
                });
                let frame = format::encode_copy(operation, &details.failures);
                bytes += frame.len();
                self.unwritten.push((index, frame));
            }
        }
        bytes
    }

    fn finish_save(&mut self, effects: &mut dyn ExecutionEffectSink) -> bool {
        let on_leader = self.config.is_on_leader();
        let Some(ParkedOperationsStoreJob::Save {
            set, needed, errors, ..
        }) = &mut self.job
        else {
            unreachable!("a save is in progress");
        };
        if errors
            .take()
            .is_some_and(|errors| self.files.save_errors(errors, effects))
        {
            return false;
        }
        needed.retain(|&index| self.files.has(index));
        if !self.files.save(set, on_leader, !needed.is_empty(), effects) {
            return false;
        }
        self.set = Arc::clone(set);
        self.needed = Some(std::mem::take(needed));
        self.job = None;
        true
    }

    /// Begins to rewrite the file if most of it is no longer needed, and that saves more than one write of the log.
    pub(super) fn rewrite_when_due(&mut self, write_bytes: usize) -> bool {
        if !self.is_free() || self.incoming.is_some() || !self.files.can_begin_spare() {
            return false;
        }
        let Some(needed) = self.needed.take() else {
            return false;
        };
        let needed_bytes = needed
            .iter()
            .filter_map(|&index| self.files.copy_bytes(index))
            .sum::<usize>() as u64;
        let slack = if needed.is_empty() { 0 } else { write_bytes as u64 };
        let (_, file_bytes) = self.files.current();
        let is_due = file_bytes > WASTE_FACTOR * needed_bytes + slack && needed_bytes < self.rewrite_below;
        if is_due {
            // A rewrite that succeeds lifts this limit again.
            self.rewrite_below = needed_bytes / RETRY_SHRINK_FACTOR + 1;
            self.files.begin_spare();
            self.job = Some(ParkedOperationsStoreJob::Rewrite(needed.into_iter().collect()));
        }
        is_due
    }

    fn take_spare(&mut self) {
        self.files.take_spare();
        self.job = None;
        self.rewrite_below = u64::MAX;
        self.is_outdated = true;
    }

    /// Forgets the details of operations that have no copy, and are not about to get one.
    pub(super) fn forget_details(&mut self, uncommitted: Option<&ParkedOperationSet>) {
        let files = &self.files;
        self.details
            .retain(|&index, _| files.has(index) || uncommitted.is_some_and(|set| set.is_parked(index)));
    }

    pub(super) fn retry(&mut self, effects: &mut dyn ExecutionEffectSink) {
        self.files.retry(effects);
    }

    /// Takes the result of a disk operation. An error is fatal.
    pub(super) fn disk_done(&mut self, result: Result<DiskOpOutcome, DiskError>) -> anyhow::Result<()> {
        let frames = self.files.done(result)?;
        if std::mem::take(&mut self.is_loading) {
            for (index, frame) in frames {
                // The executor may have asked for other operations meanwhile.
                if let Some((unread, operations)) = &mut self.load
                    && unread.pop_front_if(|next| *next == index).is_some()
                {
                    let (operation, _) =
                        format::decode_copy(&frame).map_err(|_| self.files.corrupt(index))?;
                    operations.push(operation);
                }
            }
        } else if let Some(ParkedOperationsStoreJob::Rewrite(unread)) = &mut self.job {
            unread.drain(..frames.len());
            self.unwritten = frames;
            if self.files.is_full() {
                self.files.abandon_spare();
                self.job = None;
            }
        }
        Ok(())
    }

    /// The state of a snapshot, if the set is not empty.
    pub(super) fn snapshot(&self, [_, kind]: [u8; STATE_HEADER_BYTES]) -> Option<ExecutorSnapshotState> {
        if self.set.is_empty() {
            return None;
        }
        let mut head = vec![STATE_WITH_PARKED, kind];
        format::encode_set(&self.set, &mut head);
        let head = head.into();
        let (file, bytes) = self.files.current();
        plant!(ParkedNotInSnapshot, let bytes = 0);
        Some(if bytes == 0 {
            ExecutorSnapshotState::Whole(head)
        } else {
            ExecutorSnapshotState::Parked { head, file, bytes }
        })
    }

    /// Whether the previous chunk of a snapshot is on its way to the disk, so that the next may follow.
    pub(super) fn takes_chunk(&self) -> bool {
        self.incoming
            .as_ref()
            .is_none_or(|incoming| incoming.unwritten.is_empty())
    }

    /// Takes a chunk of the state of a snapshot at `position`. The caller checks the order of chunks, and the header. The error is a phrase.
    pub(super) fn take_chunk(
        &mut self,
        position: OperationIndex,
        offset: u64,
        data: &[u8],
    ) -> anyhow::Result<()> {
        if offset == 0 {
            self.abandon_snapshot();
        }
        let incoming = self
            .incoming
            .get_or_insert_with(|| IncomingParkedOperationsSnapshot {
                position,
                has_header: false,
                set: None,
                rest: Bytes::new(),
                unwritten: Vec::new(),
                details: BTreeMap::new(),
            });
        let mut from = Bytes::from([&incoming.rest[..], data].concat());
        if !incoming.has_header && from.len() >= STATE_HEADER_BYTES {
            incoming.has_header = true;
            if from.first() != Some(&STATE_WITH_PARKED) {
                // A snapshot without a parked set does not tell which of its operations were dropped or skipped.
                incoming.set.get_or_insert_default().forget_through(position);
            }
            from.advance(STATE_HEADER_BYTES);
        }
        while let Some(frame) = format::take_frame(&mut from)? {
            let Some(set) = &incoming.set else {
                incoming
                    .set
                    .insert(format::decode_set(&frame)?)
                    .truncate(position);
                continue;
            };
            let (operation, failures) = format::decode_copy(&frame)?;
            let index = operation.index;
            let details = ParkedOperationDetails::of(&operation, failures);
            if set.is_parked(index) && incoming.details.insert(index, details).is_none() {
                incoming.unwritten.push((index, frame));
            }
        }
        incoming.rest = from;
        Ok(())
    }

    /// Checks that the chunks have ended with a frame. The error is a phrase.
    pub(super) fn check_snapshot_end(&self) -> anyhow::Result<()> {
        let is_cut =
            |incoming: &IncomingParkedOperationsSnapshot| incoming.set.is_none() || !incoming.rest.is_empty();
        match &self.incoming {
            Some(incoming) if is_cut(incoming) => Err(anyhow!("its parked operations are cut short")),
            _ => Ok(()),
        }
    }

    pub(super) fn has_incoming(&self) -> bool {
        self.incoming.is_some()
    }

    pub(super) fn abandon_snapshot(&mut self) {
        self.incoming = None;
        if self
            .job
            .take_if(|job| matches!(job, ParkedOperationsStoreJob::Receive))
            .is_some()
        {
            self.files.abandon_spare();
        }
    }

    /// Replaces set and copies by those of the complete snapshot, once they are written. Returns its position. The next save makes that
    /// durable.
    pub(super) fn take_snapshot(&mut self) -> Option<OperationIndex> {
        let is_written = matches!(self.job, Some(ParkedOperationsStoreJob::Receive))
            && self.files.is_idle()
            && self.takes_chunk();
        let mut incoming = self.incoming.take_if(|_| is_written)?;
        for (index, details) in &mut incoming.details {
            // No other member knows the failures of this replicator's own attempts.
            if let Some(own) = self
                .details
                .remove(index)
                .filter(|own| !own.failures.error.is_empty())
            {
                details.failures = own.failures;
            }
        }
        self.take_spare();
        self.set = Arc::new(incoming.set.unwrap_or_default());
        self.details = incoming.details;
        self.needed = None;
        Some(incoming.position)
    }
}
