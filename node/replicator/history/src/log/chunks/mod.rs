//! The files of sealed history: reads, replacement and removal. A damaged chunk fails only the reads that need it.

mod checks;
mod damaged;
mod manifest;
mod row;
mod scrub_schedule;
mod tables;
mod verification;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftlog_chunk::REWRITTEN_BYTES_MAX;
use raftlog_raft::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::{ChunkRange, LogOperation, OperationPosition};
use raftlog_storage::{Disk, DiskError, Op, OpId, OpenError, Outcome};

use super::durable_state::{DurableState, Sealed};
use super::request::Read;
use checks::ChunkCheck;
pub use damaged::{DamagedChunk, file_of};
pub(super) use damaged::{Problem, check_head};
pub(super) use manifest::{ChunkFingerprint, ErasureManifest};
use row::Row;
pub use row::StoredChunk;
pub(super) use row::head_of;
pub use scrub_schedule::ScrubSchedule;
use tables::{Found, Part, Tables};
use verification::Verification;

/// The IDs of operations on chunks follow this number, which those of the segments never reach.
const OPS_AFTER: u64 = 1 << 62;

/// The purpose of an operation in flight. Each read and each check has one, and there is at most one of each other kind.
#[derive(Debug)]
enum Task {
    Read(Read, ChunkRange, Part),
    Check(ChunkCheck),
    StoreManifest,
    Remove,
    /// The chunk was replaced during this task, which has to begin again.
    Overtaken(Box<Task>),
}

impl Task {
    /// Whether the task depends on the contents of this chunk.
    fn reads(&self, chunk: ChunkRange) -> bool {
        match self {
            Self::Read(_, own, _) => *own == chunk,
            Self::Check(check) => check.chunk() == Some(chunk),
            Self::StoreManifest | Self::Remove | Self::Overtaken(_) => false,
        }
    }
}

/// A read and its result, which is empty if the chunk was dropped meanwhile.
pub(super) type Finished = (Read, Result<Vec<LogOperation>, DamagedChunk>);

#[derive(Debug)]
pub(super) struct Chunks {
    pub(super) owner: MemberId,
    row: Row,
    /// The last position in the row, if that has a chunk.
    end: OperationPosition,
    tables: Tables,
    pub(super) manifest: ErasureManifest,
    pub(super) scrubs: ScrubSchedule,
    verification: Verification,
    damaged: BTreeMap<ChunkRange, Problem>,
    /// Damage that is yet to be logged.
    pub(super) findings: Vec<DamagedChunk>,
    /// Dropped chunks whose files still exist. The first is being removed.
    removals: VecDeque<ChunkRange>,
    in_flight: BTreeMap<OpId, Task>,
    /// The chunk that an erasure is replacing, and the tasks that wait for it. A table of the old file does not fit the new one.
    replacement: Option<(ChunkRange, Vec<Task>)>,
    /// Operations that are yet to be passed to the disk.
    pub(super) ops: Vec<(OpId, Op)>,
    last_op: u64,
    /// The last operation of the chunk that was probed last.
    probed: OperationIndex,
    /// The damaged chunk that was rechecked last.
    rechecked: Option<ChunkRange>,
    /// A file of the last listing that overlaps the row without being in it.
    pub(super) stray: Option<ChunkRange>,
    /// Present while reads wait for an audit.
    held_reads: Option<Vec<(Read, ChunkRange)>>,
}

impl Chunks {
    pub(super) fn open(
        disk: &mut dyn Disk,
        owner: MemberId,
        state: &DurableState,
    ) -> Result<Self, OpenError> {
        let row = Row::open(disk, owner, state)?;
        let missing: Vec<_> = row.iter().filter(|chunk| chunk.bytes == 0).collect();
        let sealed = state.sealed.unwrap_or(Sealed::through(state.base));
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
            verification: Verification::default(),
            row,
            tables: Tables::default(),
            damaged: BTreeMap::new(),
            findings: Vec::new(),
            removals: VecDeque::new(),
            in_flight: BTreeMap::new(),
            replacement: None,
            ops: Vec::new(),
            last_op: OPS_AFTER,
            probed: OperationIndex(0),
            rechecked: None,
            stray: None,
            held_reads: None,
        };
        if let Some(chunk) = chunks.row.find(sealed.damaged) {
            chunks.damaged.insert(chunk.range, Problem::Remembered);
        }
        for chunk in missing {
            chunks.found_damaged(chunk.range, Problem::Missing);
        }
        chunks.find_outdated(disk);
        chunks.scrubs.request();
        chunks.begin_scrub(sealed);
        Ok(chunks)
    }

    /// Opens only the files whose length differs from the manifest. Reads, probes and the scrub find any other outdated file.
    fn find_outdated(&mut self, disk: &mut dyn Disk) {
        let differs = |chunk: &StoredChunk| {
            self.manifest
                .get(chunk.range)
                .is_some_and(|file| file.bytes != chunk.bytes)
        };
        let differing: Vec<_> = self.row.iter().filter(differs).map(|chunk| chunk.range).collect();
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
            .filter(|(_, problem)| **problem == Problem::Outdated);
        outdated
            .map(|(chunk, _)| *chunk)
            .reduce(|older, newer| ChunkRange {
                first: older.first,
                last: newer.last,
            })
    }

    pub(super) fn problem_of(&self, chunk: ChunkRange) -> Option<&Problem> {
        self.damaged.get(&chunk)
    }

    /// The problems of the files that may have erased data, because they differ from those that erasures have left.
    pub(super) fn problems_of_erased(&self) -> impl Iterator<Item = &Problem> {
        let listed = self
            .damaged
            .iter()
            .filter(|(chunk, _)| self.manifest.get(**chunk).is_some());
        listed
            .map(|(_, problem)| problem)
            .filter(|problem| **problem != Problem::Missing)
    }

    pub(super) fn store_manifest_when_due(&mut self) {
        if let Some(write) = self.manifest.next_write(self.owner) {
            self.start(Task::StoreManifest, write);
        }
    }

    /// Makes new reads wait until [`Chunks::release_reads`].
    pub(super) fn hold_reads(&mut self) {
        self.held_reads.get_or_insert_default();
    }

    pub(super) fn release_reads(&mut self) {
        for (read, chunk) in self.held_reads.take().into_iter().flatten() {
            self.read(read, chunk);
        }
    }

    pub(super) fn row(&self) -> &Row {
        &self.row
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
        self.row.push(chunk);
        self.end = end;
    }

    /// The end of the last chunk up to `through` that later chunks of `keep_bytes` follow. The position there has to be read, so a damaged
    /// chunk is dropped only together with its successor.
    pub(super) fn droppable(&self, through: OperationIndex, keep_bytes: u64) -> Option<OperationIndex> {
        let mut later_bytes = self.row.bytes();
        let needless = self.row.iter().take_while(|chunk| {
            later_bytes -= chunk.bytes;
            chunk.range.last <= through && later_bytes >= keep_bytes
        });
        let intact = needless.filter(|chunk| !self.damaged.contains_key(&chunk.range));
        intact.last().map(|chunk| chunk.range.last)
    }

    /// Removes the chunks up to a base that is on disk.
    pub(super) fn drop_through(&mut self, base: OperationIndex) {
        let is_removing = !self.removals.is_empty();
        while let Some(chunk) = self.row.pop_through(base) {
            self.damaged.remove(&chunk.range);
            self.manifest.remove(chunk.range);
            self.removals.push_back(chunk.range);
        }
        if !is_removing {
            self.remove_next();
        }
    }

    /// The number of bytes that a read of the whole chunk asks for.
    pub(super) fn length_of(&self, chunk: ChunkRange) -> usize {
        let bytes = self.row.find(chunk.first).map_or(0, |stored| stored.bytes);
        usize::try_from(bytes)
            .unwrap_or(usize::MAX)
            .min(REWRITTEN_BYTES_MAX)
    }

    /// Holds back all reads of a chunk until [`Chunks::end_replacement`].
    pub(super) fn begin_replacement(&mut self, chunk: ChunkRange) {
        let overtaken: Vec<_> = self
            .in_flight
            .extract_if(.., |_, task| task.reads(chunk))
            .collect();
        for (id, task) in overtaken {
            self.in_flight.insert(id, Task::Overtaken(Box::new(task)));
        }
        self.replacement = Some((chunk, Vec::new()));
    }

    /// Takes the new length of the chunk, or `None` if it has stayed as it was.
    pub(super) fn end_replacement(&mut self, bytes: Option<u64>) {
        let (chunk, waiting) = self.replacement.take().expect("a chunk is being replaced");
        if let Some(bytes) = bytes {
            self.row.resize(chunk, bytes);
            self.tables = Tables::default();
        }
        for task in waiting {
            self.begin_again(&task);
        }
    }

    fn begin_again(&mut self, task: &Task) {
        match *task {
            Task::Read(read, chunk, _) => self.read(read, chunk),
            Task::Check(ChunkCheck::Scrub(_)) => self.continue_scrub(),
            // A later tick repeats it.
            Task::Check(_) => {}
            Task::StoreManifest | Task::Remove | Task::Overtaken(_) => unreachable!("only reads begin again"),
        }
    }

    /// Begins a read in the chunk that has its first operation.
    pub(super) fn read(&mut self, read: Read, chunk: ChunkRange) {
        match &mut self.held_reads {
            Some(held) => held.push((read, chunk)),
            None => self.read_part(read, chunk, self.tables.first_part(read)),
        }
    }

    /// Whether the result of this operation belongs to [`Chunks::complete`].
    pub(super) fn awaits(&self, id: OpId) -> bool {
        self.in_flight.contains_key(&id)
    }

    /// Takes the result of an operation. An error is fatal.
    pub(super) fn complete(
        &mut self,
        id: OpId,
        result: Result<Outcome, DiskError>,
    ) -> Result<Option<Finished>, DiskError> {
        match self.in_flight.remove(&id).expect("the operation is in flight") {
            Task::Read(read, chunk, part) => return Ok(self.part_read(read, chunk, part, data_of(result))),
            Task::Check(check) => self.check_done(check, result),
            Task::StoreManifest => self.manifest.written(result)?,
            Task::Overtaken(task) => self.begin_again(&task),
            Task::Remove => {
                result?;
                self.removals.pop_front();
                self.remove_next();
            }
        }
        Ok(None)
    }

    fn read_part(&mut self, read: Read, chunk: ChunkRange, part: Part) {
        let extent = part.extent();
        let op = Op::Read {
            file: file_of(chunk),
            offset: extent.start as u64,
            length: extent.len(),
        };
        self.start(Task::Read(read, chunk, part), op);
    }

    fn part_read(
        &mut self,
        read: Read,
        chunk: ChunkRange,
        part: Part,
        data: Result<Bytes, Problem>,
    ) -> Option<Finished> {
        if self.was_dropped(chunk) {
            return Some((read, Ok(Vec::new())));
        }
        let found = match self.damaged.get(&chunk) {
            // Such a chunk is intact in itself, so the read would not notice.
            Some(Problem::OtherHistory) => Err(Problem::OtherHistory),
            _ => data.and_then(|bytes| {
                self.tables
                    .take(read, self.owner, &self.manifest, chunk, part, bytes)
            }),
        };
        match found {
            Ok(Found::Next(part)) => {
                self.read_part(read, chunk, part);
                None
            }
            Ok(Found::Operations(operations)) => {
                // A read can fail for a passing reason, such as too many open files, and that must not condemn the member.
                if let Some(Problem::Unreadable(_)) = self.problem_of(chunk) {
                    self.recheck(chunk);
                }
                Some((read, Ok(operations)))
            }
            Err(problem) => Some((read, Err(self.found_damaged(chunk, problem)))),
        }
    }

    fn was_dropped(&self, chunk: ChunkRange) -> bool {
        self.row.find(chunk.first).is_none()
    }

    /// Takes the verdict about a whole chunk.
    pub(super) fn checked(&mut self, chunk: ChunkRange, verdict: Result<(), Problem>) {
        match verdict {
            Ok(()) => _ = self.damaged.remove(&chunk),
            Err(problem) => _ = self.found_damaged(chunk, problem),
        }
    }

    /// Records damage until a check of the whole chunk passes.
    fn found_damaged(&mut self, chunk: ChunkRange, problem: Problem) -> DamagedChunk {
        let damaged = DamagedChunk { chunk, problem };
        // The chunk may have been dropped meanwhile, or was a gap that has been divided.
        if !self.row.contains(chunk) {
            return damaged;
        }
        let is_news = match self.damaged.insert(chunk, damaged.problem.clone()) {
            None | Some(Problem::Remembered) => true,
            Some(known) => known != Problem::Outdated && damaged.problem == Problem::Outdated,
        };
        if is_news {
            // The tables in memory may be those of another file.
            self.tables = Tables::default();
            self.findings.push(damaged.clone());
        }
        if is_news && damaged.problem == Problem::Outdated {
            // The audit needs the length of that file.
            self.list();
        }
        damaged
    }

    fn remove_next(&mut self) {
        if let Some(&chunk) = self.removals.front() {
            self.start(Task::Remove, Op::Remove { file: file_of(chunk) });
        }
    }

    fn start(&mut self, task: Task, op: Op) {
        if let Some((chunk, waiting)) = &mut self.replacement
            && task.reads(*chunk)
        {
            return waiting.push(task);
        }
        self.last_op += 1;
        self.in_flight.insert(OpId(self.last_op), task);
        self.ops.push((OpId(self.last_op), op));
    }
}

pub(super) fn data_of(result: Result<Outcome, DiskError>) -> Result<Bytes, Problem> {
    match result? {
        Outcome::Data(data) => Ok(data),
        other => unreachable!("expected data, not {other:?}"),
    }
}
