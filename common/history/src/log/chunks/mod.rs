//! The files of sealed history: reads, replacement and removal. A damaged chunk fails only the reads that need it.

mod catalog;
mod checks;
mod damaged;
mod decompression;
mod manifest;
mod scrub_schedule;
mod tables;
mod verification;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftlog_chunk::REWRITTEN_BYTES_MAX;
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{ChunkRange, LogOperation, OperationPosition};
use raftlog_storage::{DiskBackend, DiskError, DiskIoOp, DiskOpId, DiskOpOutcome, StorageOpenError};

use super::durable_state::{ReplicatorDurableState, SealedHistoryState};
use super::request::DiskReadRequest;
pub(super) use catalog::ChunkCatalog;
pub use catalog::StoredChunk;
pub(super) use catalog::head_of;
use checks::PendingChunkIntegrityCheck;
pub(super) use damaged::{ChunkFileError, check_head};
pub use damaged::{DamagedChunk, file_of};
pub use decompression::{ChunkDecompressionJob, ChunkDecompressionResult};
pub(super) use manifest::{ChunkFingerprint, CurrentChunkFiles, ErasureManifest};
pub use scrub_schedule::ScrubSchedule;
use tables::{ChunkBlockIndexCache, ChunkReadStep, ChunkSection};
use verification::ChunkVerificationProgress;

/// The IDs of operations on chunks follow this number, which those of the segments never reach.
const OPS_AFTER: u64 = 1 << 62;

/// The purpose of an operation in flight. Each read and each check has one, and there is at most one of each other kind.
#[derive(Debug)]
enum ChunkIoTask {
    Read(DiskReadRequest, ChunkRange, ChunkSection),
    Decompress(DiskReadRequest, ChunkRange),
    Check(PendingChunkIntegrityCheck),
    StoreManifest,
    Remove,
    /// The chunk was replaced during this task, which has to begin again.
    Invalidated(Box<ChunkIoTask>),
}

impl ChunkIoTask {
    /// Whether the task depends on the contents of a chunk in this range.
    fn reads(&self, chunk: ChunkRange) -> bool {
        match self {
            Self::Read(_, own, _) | Self::Decompress(_, own) => chunk.covers(*own),
            Self::Check(check) => check.chunk().is_some_and(|own| chunk.covers(own)),
            Self::StoreManifest | Self::Remove | Self::Invalidated(_) => false,
        }
    }
}

/// A read and its result, which is empty if the chunk was dropped meanwhile.
pub(super) type CompletedChunkRead = (DiskReadRequest, Result<Vec<LogOperation>, DamagedChunk>);

#[derive(Debug)]
pub(super) struct ChunkStore {
    pub(super) owner: MemberId,
    catalog: ChunkCatalog,
    /// The last position in the catalog, if that has a chunk.
    end: OperationPosition,
    tables: ChunkBlockIndexCache,
    pub(super) manifest: ErasureManifest,
    pub(super) scrubs: ScrubSchedule,
    verification: ChunkVerificationProgress,
    damaged: BTreeMap<ChunkRange, ChunkFileError>,
    /// Damage that is yet to be logged.
    pub(super) findings: Vec<DamagedChunk>,
    /// Cutoffs that were found with the chunks, and that the log has yet to take.
    pub(super) carried_cutoffs: ExpiryCutoffs,
    /// Dropped and merged chunks whose files still exist. The first is being removed.
    removals: VecDeque<ChunkRange>,
    in_flight: BTreeMap<DiskOpId, ChunkIoTask>,
    /// The range whose new file is being written, and the tasks that wait for it. A table of the old file does not fit the new one.
    replacement: Option<(ChunkRange, Vec<ChunkIoTask>)>,
    /// Operations that are yet to be passed to the disk.
    pub(super) ops: Vec<(DiskOpId, DiskIoOp)>,
    /// Jobs that are yet to be passed to the caller.
    pub(super) decompressions: Vec<ChunkDecompressionJob>,
    last_op: u64,
    /// The last operation of the chunk that was probed last.
    probed: OperationIndex,
    /// The damaged chunk that was rechecked last.
    rechecked: Option<ChunkRange>,
    /// A file of the last listing that overlaps the catalog without being in it.
    pub(super) stray: Option<ChunkRange>,
    /// Present while reads wait for an audit.
    deferred_reads: Option<Vec<(DiskReadRequest, ChunkRange)>>,
}

impl ChunkStore {
    pub(super) fn open(
        disk: &mut dyn DiskBackend,
        owner: MemberId,
        state: &ReplicatorDurableState,
    ) -> Result<Self, StorageOpenError> {
        let (catalog, carried_cutoffs) = ChunkCatalog::open(disk, owner, state)?;
        let missing: Vec<_> = catalog.iter().filter(|chunk| chunk.bytes == 0).collect();
        let sealed = state.sealed.unwrap_or(SealedHistoryState::through(state.base));
        // An erasure is sealed a moment before it counts as carried out.
        let erased_through = if sealed.last_erasure <= sealed.last.index {
            sealed.last_erasure
        } else {
            sealed.erased_through
        };
        let mut chunks = Self {
            owner,
            end: sealed.last,
            manifest: ErasureManifest::load(disk, owner, erased_through),
            scrubs: ScrubSchedule::default(),
            verification: ChunkVerificationProgress::default(),
            catalog,
            tables: ChunkBlockIndexCache::default(),
            damaged: BTreeMap::new(),
            findings: Vec::new(),
            carried_cutoffs,
            removals: VecDeque::new(),
            in_flight: BTreeMap::new(),
            replacement: None,
            ops: Vec::new(),
            decompressions: Vec::new(),
            last_op: OPS_AFTER,
            probed: OperationIndex(0),
            rechecked: None,
            stray: None,
            deferred_reads: None,
        };
        chunks
            .carried_cutoffs
            .merge(&chunks.manifest.cutoffs_in(state.cluster));
        if let Some(chunk) = chunks.catalog.find(sealed.damaged) {
            chunks
                .damaged
                .insert(chunk.range, ChunkFileError::DamagedBeforeStart);
        }
        for chunk in missing {
            chunks.found_damaged(chunk.range, ChunkFileError::Missing);
        }
        chunks.find_outdated(disk);
        chunks.scrubs.request();
        chunks.begin_scrub(sealed);
        Ok(chunks)
    }

    /// Opens only the files whose length differs from the manifest. Reads, probes and the scrub find any other outdated file.
    fn find_outdated(&mut self, disk: &mut dyn DiskBackend) {
        let differs = |chunk: &StoredChunk| {
            self.manifest
                .get(chunk.range)
                .is_some_and(|file| file.bytes != chunk.bytes)
        };
        let differing: Vec<_> = self
            .catalog
            .iter()
            .filter(differs)
            .map(|chunk| chunk.range)
            .collect();
        for chunk in differing {
            if let Some(head) = head_of(disk, chunk)
                && let Err(problem) = check_head(&head, self.owner, chunk).and(self.manifest.check(&head))
            {
                self.found_damaged(chunk, problem);
            }
        }
    }

    /// The operations from the oldest outdated chunk to the newest.
    pub(super) fn outdated(&self) -> Option<ChunkRange> {
        let outdated = self
            .damaged
            .iter()
            .filter(|(_, problem)| **problem == ChunkFileError::Outdated);
        outdated
            .map(|(chunk, _)| *chunk)
            .reduce(|older, newer| ChunkRange {
                first: older.first,
                last: newer.last,
            })
    }

    pub(super) fn problem_of(&self, chunk: ChunkRange) -> Option<&ChunkFileError> {
        self.damaged.get(&chunk)
    }

    /// The problems of the files that may have erased data, because they differ from those that erasures have left.
    pub(super) fn problems_of_erased(&self) -> impl Iterator<Item = &ChunkFileError> {
        let listed = self
            .damaged
            .iter()
            .filter(|(chunk, _)| self.manifest.get(**chunk).is_some());
        listed
            .map(|(_, problem)| problem)
            .filter(|problem| **problem != ChunkFileError::Missing)
    }

    pub(super) fn store_manifest_when_due(&mut self) {
        if let Some(write) = self.manifest.next_write(self.owner) {
            self.start(ChunkIoTask::StoreManifest, write);
        }
    }

    /// Makes new reads wait until [`ChunkStore::release_reads`].
    pub(super) fn defer_reads(&mut self) {
        self.deferred_reads.get_or_insert_default();
    }

    pub(super) fn release_reads(&mut self) {
        for (read, chunk) in self.deferred_reads.take().into_iter().flatten() {
            self.read(read, chunk);
        }
    }

    pub(super) fn catalog(&self) -> &ChunkCatalog {
        &self.catalog
    }

    /// The operations from the oldest damaged chunk to the newest.
    pub(super) fn damaged_range(&self) -> Option<ChunkRange> {
        Some(ChunkRange {
            first: self.damaged.keys().next()?.first,
            last: self.last_damaged()?.last,
        })
    }

    pub(super) fn last_damaged(&self) -> Option<ChunkRange> {
        self.damaged.keys().next_back().copied()
    }

    pub(super) fn unverified_bytes(&self) -> u64 {
        self.verification.unverified_bytes
    }

    /// Where the next start continues the verification. After a finding it begins anew, or it could miss the damage.
    pub(super) fn bookmark(&self) -> OperationPosition {
        if self.damaged.is_empty() {
            self.verification.bookmark
        } else {
            OperationPosition::default()
        }
    }

    /// Adds the next chunk, which is on disk.
    pub(super) fn push(&mut self, chunk: StoredChunk, end: OperationPosition) {
        self.catalog.push(chunk);
        self.end = end;
    }

    /// The end of the last chunk up to `through` that later chunks of `keep_bytes` follow. The position there has to be read, so a damaged
    /// chunk is dropped only together with its successor.
    pub(super) fn droppable(&self, through: OperationIndex, keep_bytes: u64) -> Option<OperationIndex> {
        let mut later_bytes = self.catalog.bytes();
        let needless = self.catalog.iter().take_while(|chunk| {
            later_bytes -= chunk.bytes;
            chunk.range.last <= through && later_bytes >= keep_bytes
        });
        let intact = needless.filter(|chunk| !self.damaged.contains_key(&chunk.range));
        intact.last().map(|chunk| chunk.range.last)
    }

    /// Removes the chunks up to a base.
    pub(super) fn drop_through(&mut self, base: OperationIndex) {
        while let Some(chunk) = self.catalog.pop_through(base) {
            self.manifest.remove(chunk.range);
            self.remove_files([chunk.range]);
        }
    }

    /// Removes the files of chunks that have left the catalog.
    pub(super) fn remove_files(&mut self, chunks: impl IntoIterator<Item = ChunkRange>) {
        let was_removing = self.is_removing();
        for chunk in chunks {
            // No later erasure would reach its dictionary.
            self.tables = ChunkBlockIndexCache::default();
            self.damaged.remove(&chunk);
            self.removals.push_back(chunk);
        }
        if !was_removing {
            self.remove_next();
        }
    }

    pub(super) fn is_removing(&self) -> bool {
        !self.removals.is_empty()
    }

    /// The number of bytes that a read of the whole chunk asks for.
    pub(super) fn length_of(&self, chunk: ChunkRange) -> usize {
        let bytes = self.catalog.find(chunk.first).map_or(0, |stored| stored.bytes);
        usize::try_from(bytes)
            .unwrap_or(usize::MAX)
            .min(REWRITTEN_BYTES_MAX)
    }

    /// Holds back all reads of the chunks in this range until [`ChunkStore::end_replacement`].
    pub(super) fn begin_replacement(&mut self, chunk: ChunkRange) {
        let overtaken: Vec<_> = self
            .in_flight
            .extract_if(.., |_, task| task.reads(chunk))
            .collect();
        for (id, task) in overtaken {
            self.in_flight
                .insert(id, ChunkIoTask::Invalidated(Box::new(task)));
        }
        self.replacement = Some((chunk, Vec::new()));
    }

    /// Takes the length of the new file, or `None` if it was not written.
    pub(super) fn end_replacement(&mut self, bytes: Option<u64>) {
        let (chunk, waiting) = self.replacement.take().expect("a chunk is being replaced");
        if let Some(bytes) = bytes {
            let merged = self.catalog.replace(StoredChunk { range: chunk, bytes });
            self.remove_files(merged);
            self.tables = ChunkBlockIndexCache::default();
        }
        for task in waiting {
            self.restart_task(&task);
        }
    }

    fn restart_task(&mut self, task: &ChunkIoTask) {
        match *task {
            ChunkIoTask::Read(read, chunk, _) | ChunkIoTask::Decompress(read, chunk) => {
                let merged = self.catalog.find(read.first);
                self.read(read, merged.map_or(chunk, |merged| merged.range));
            }
            ChunkIoTask::Check(PendingChunkIntegrityCheck::Scrub(_)) => self.continue_scrub(),
            // A later tick repeats it.
            ChunkIoTask::Check(_) => {}
            ChunkIoTask::StoreManifest | ChunkIoTask::Remove | ChunkIoTask::Invalidated(_) => {
                unreachable!("only reads begin again")
            }
        }
    }

    /// Begins a read in the chunk that has its first operation.
    pub(super) fn read(&mut self, read: DiskReadRequest, chunk: ChunkRange) {
        match &mut self.deferred_reads {
            Some(held) => held.push((read, chunk)),
            None => self.read_section(read, chunk, self.tables.first_section(read)),
        }
    }

    /// Whether the result of this operation belongs to [`ChunkStore::complete`].
    pub(super) fn awaits(&self, id: DiskOpId) -> bool {
        self.in_flight.contains_key(&id)
    }

    /// Takes the result of an operation. An error is fatal.
    pub(super) fn complete(
        &mut self,
        id: DiskOpId,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<Option<CompletedChunkRead>, DiskError> {
        match self.in_flight.remove(&id).expect("the operation is in flight") {
            ChunkIoTask::Read(read, chunk, part) => {
                return Ok(self.section_read(read, chunk, part, data_of(result)));
            }
            ChunkIoTask::Decompress(..) => unreachable!("the disk decompresses nothing"),
            ChunkIoTask::Check(check) => self.check_done(check, result),
            ChunkIoTask::StoreManifest => self.manifest.written(result)?,
            ChunkIoTask::Invalidated(task) => self.restart_task(&task),
            ChunkIoTask::Remove => {
                result?;
                self.removals.pop_front();
                self.remove_next();
            }
        }
        Ok(None)
    }

    fn read_section(&mut self, read: DiskReadRequest, chunk: ChunkRange, part: ChunkSection) {
        let extent = part.extent();
        let op = DiskIoOp::Read {
            file: file_of(chunk),
            offset: extent.start as u64,
            length: extent.len(),
        };
        self.start(ChunkIoTask::Read(read, chunk, part), op);
    }

    fn section_read(
        &mut self,
        read: DiskReadRequest,
        chunk: ChunkRange,
        part: ChunkSection,
        data: Result<Bytes, ChunkFileError>,
    ) -> Option<CompletedChunkRead> {
        if self.was_dropped(chunk) {
            return Some((read, Ok(Vec::new())));
        }
        let found = match self.damaged.get(&chunk) {
            // Such a chunk is intact in itself, so the read would not notice.
            Some(ChunkFileError::DivergedHistory) => Err(ChunkFileError::DivergedHistory),
            _ => data.and_then(|bytes| {
                self.tables
                    .take(read, self.owner, &self.manifest, chunk, part, bytes)
            }),
        };
        match found {
            Ok(ChunkReadStep::Next(part)) => {
                self.read_section(read, chunk, part);
                None
            }
            Ok(ChunkReadStep::Decompress(blocks, stored)) => {
                let id = self.register(ChunkIoTask::Decompress(read, chunk));
                self.decompressions
                    .push(ChunkDecompressionJob { id, blocks, stored });
                None
            }
            Err(problem) => Some((read, Err(self.found_damaged(chunk, problem)))),
        }
    }

    pub(super) fn decompressed(&mut self, result: ChunkDecompressionResult) -> Option<CompletedChunkRead> {
        let (read, chunk) = match self.in_flight.remove(&result.id).expect("the job is in flight") {
            ChunkIoTask::Decompress(read, chunk) => (read, chunk),
            ChunkIoTask::Invalidated(task) => {
                self.restart_task(&task);
                return None;
            }
            other => unreachable!("{other:?} is no job"),
        };
        // A read can fail for a transient reason, such as too many open files, and that must not mark the member as damaged.
        if result.operations.is_ok() && matches!(self.problem_of(chunk), Some(ChunkFileError::Unreadable(_)))
        {
            self.recheck(chunk);
        }
        Some((
            read,
            result
                .operations
                .map_err(|problem| self.found_damaged(chunk, problem.into())),
        ))
    }

    fn was_dropped(&self, chunk: ChunkRange) -> bool {
        self.catalog.find(chunk.first).is_none()
    }

    /// Records the result of checking a whole chunk.
    pub(super) fn checked(&mut self, chunk: ChunkRange, verdict: Result<(), ChunkFileError>) {
        match verdict {
            Ok(()) => _ = self.damaged.remove(&chunk),
            Err(problem) => _ = self.found_damaged(chunk, problem),
        }
    }

    /// Records damage until a check of the whole chunk passes.
    fn found_damaged(&mut self, chunk: ChunkRange, problem: ChunkFileError) -> DamagedChunk {
        let damaged = DamagedChunk { chunk, problem };
        // The chunk may have been dropped meanwhile, or was a gap that has been divided.
        if !self.catalog.contains(chunk) {
            return damaged;
        }
        let is_news = match self.damaged.insert(chunk, damaged.problem.clone()) {
            None | Some(ChunkFileError::DamagedBeforeStart) => true,
            Some(known) => known != ChunkFileError::Outdated && damaged.problem == ChunkFileError::Outdated,
        };
        if is_news {
            // The tables in memory may be those of another file.
            self.tables = ChunkBlockIndexCache::default();
            self.findings.push(damaged.clone());
        }
        if is_news && damaged.problem == ChunkFileError::Outdated {
            // The audit needs the length of that file.
            self.list();
        }
        damaged
    }

    fn remove_next(&mut self) {
        if let Some(&chunk) = self.removals.front() {
            self.start(ChunkIoTask::Remove, DiskIoOp::Remove { file: file_of(chunk) });
        }
    }

    fn start(&mut self, task: ChunkIoTask, op: DiskIoOp) {
        if let Some((chunk, waiting)) = &mut self.replacement
            && task.reads(*chunk)
        {
            return waiting.push(task);
        }
        let id = self.register(task);
        self.ops.push((id, op));
    }

    fn register(&mut self, task: ChunkIoTask) -> DiskOpId {
        self.last_op += 1;
        self.in_flight.insert(DiskOpId(self.last_op), task);
        DiskOpId(self.last_op)
    }
}

pub(super) fn data_of(result: Result<DiskOpOutcome, DiskError>) -> Result<Bytes, ChunkFileError> {
    match result? {
        DiskOpOutcome::Data(data) => Ok(data),
        other => unreachable!("expected data, not {other:?}"),
    }
}
