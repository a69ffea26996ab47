//! The files of sealed history: reads, verification and removal. A damaged chunk fails only the reads that need it.

mod damaged;
mod row;
mod tables;
mod verification;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftlog_chunk::REWRITTEN_BYTES_MAX;
use raftlog_raft::ids::{MemberId, OperationIndex};
use raftlog_storage::{Disk, DiskError, Op, OpId, OpenError, Outcome};
use replicate_log::{ChunkRange, Operation, OperationPosition};

use super::durable_state::DurableState;
use super::request::Read;
use damaged::check_whole;
pub use damaged::{DamagedChunk, file_of};
pub(super) use damaged::{Problem, check_head};
use row::Row;
pub use row::StoredChunk;
pub(super) use row::head_of;
use tables::{Found, Part, Tables};
use verification::Verification;

/// The IDs of operations on chunks follow this number, which those of the segments never reach.
const OPS_AFTER: u64 = 1 << 62;
/// This many chunks are looked for at a time, in turn.
const PROBES: usize = 16;

/// The purpose of an operation in flight. Each read has one. There are at most [`PROBES`] probes, and one of each other kind.
#[derive(Debug)]
enum Task {
    Read(Read, ChunkRange, Part),
    Verify(StoredChunk),
    /// Checks a chunk that has become readable again.
    Recheck(ChunkRange),
    /// Checks that the file exists.
    Probe(ChunkRange),
    Remove,
    /// The chunk was replaced during this task, which has to begin again.
    Outdated(Box<Task>),
}

impl Task {
    /// Whether the task depends on the contents of this chunk.
    fn reads(&self, chunk: ChunkRange) -> bool {
        match self {
            Self::Read(_, own, _) | Self::Recheck(own) | Self::Verify(StoredChunk { range: own, .. }) => {
                *own == chunk
            }
            Self::Probe(_) | Self::Remove | Self::Outdated(_) => false,
        }
    }
}

/// A read and its result, which is empty if the chunk was dropped meanwhile.
pub(super) type Finished = (Read, Result<Vec<Operation>, DamagedChunk>);

#[derive(Debug)]
pub(super) struct Chunks {
    pub(super) owner: MemberId,
    row: Row,
    tables: Tables,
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
}

impl Chunks {
    pub(super) fn open(
        disk: &mut dyn Disk,
        owner: MemberId,
        state: &DurableState,
    ) -> Result<Self, OpenError> {
        let row = Row::open(disk, owner, state)?;
        let missing: Vec<_> = row.iter().filter(|chunk| chunk.bytes == 0).collect();
        let mut chunks = Self {
            owner,
            verification: state
                .sealed
                .map(|sealed| Verification::new(sealed, &row))
                .unwrap_or_default(),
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
        };
        if let Some(chunk) = state.sealed.and_then(|sealed| chunks.row.find(sealed.damaged)) {
            chunks.damaged.insert(chunk.range, Problem::Remembered);
        }
        for chunk in missing {
            chunks.found_damaged(chunk.range, Problem::Missing);
        }
        chunks.verify_next();
        Ok(chunks)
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
    pub(super) fn push(&mut self, chunk: StoredChunk) {
        self.row.push(chunk);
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
        let outdated: Vec<_> = self
            .in_flight
            .extract_if(.., |_, task| task.reads(chunk))
            .collect();
        for (id, task) in outdated {
            self.in_flight.insert(id, Task::Outdated(Box::new(task)));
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
            Task::Verify(_) => self.verify_next(),
            Task::Recheck(chunk) => self.recheck_if_unreadable(chunk),
            Task::Probe(_) | Task::Remove | Task::Outdated(_) => unreachable!("only reads begin again"),
        }
    }

    /// Begins a read in the chunk that has its first operation.
    pub(super) fn read(&mut self, read: Read, chunk: ChunkRange) {
        self.read_part(read, chunk, self.tables.first_part(read));
    }

    /// Looks for the files of the next few chunks, because a deleted file would go unnoticed until someone reads it.
    pub(super) fn probe(&mut self) {
        if self.in_flight.values().any(|task| matches!(task, Task::Probe(_))) {
            return;
        }
        let turn: Vec<_> = self.row.in_turn_after(self.probed).take(PROBES).collect();
        for chunk in turn {
            self.probed = chunk.last;
            self.start(
                Task::Probe(chunk),
                Op::Read {
                    file: file_of(chunk),
                    offset: 0,
                    length: 0,
                },
            );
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
            Task::Verify(chunk) => {
                let checked = self.verification.check(self.owner, chunk, data_of(result));
                self.checked(chunk.range, checked);
                self.verify_next();
            }
            Task::Recheck(chunk) => {
                let checked = data_of(result).and_then(|bytes| check_whole(&bytes, self.owner, chunk));
                self.checked(chunk, checked.map(drop));
            }
            Task::Probe(chunk) => {
                if let Err(Problem::Missing) = data_of(result) {
                    self.checked(chunk, Err(Problem::Missing));
                }
            }
            Task::Outdated(task) => self.begin_again(&task),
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
            _ => data.and_then(|bytes| self.tables.take(read, self.owner, chunk, part, bytes)),
        };
        match found {
            Ok(Found::Next(part)) => {
                self.read_part(read, chunk, part);
                None
            }
            Ok(Found::Operations(operations)) => {
                self.recheck_if_unreadable(chunk);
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
            Err(_) if self.was_dropped(chunk) => {}
            Err(problem) => _ = self.found_damaged(chunk, problem),
        }
    }

    /// A read can fail for a passing reason, such as too many open files, and that must not condemn the member.
    fn recheck_if_unreadable(&mut self, chunk: ChunkRange) {
        let was_unreadable = matches!(self.damaged.get(&chunk), Some(Problem::Unreadable(_)));
        if was_unreadable
            && !self
                .in_flight
                .values()
                .any(|task| matches!(task, Task::Recheck(_)))
        {
            self.start(
                Task::Recheck(chunk),
                Op::Scan {
                    file: file_of(chunk),
                    offset: 0,
                    length: self.length_of(chunk),
                },
            );
        }
    }

    /// Records damage until a check of the whole chunk passes.
    fn found_damaged(&mut self, chunk: ChunkRange, problem: Problem) -> DamagedChunk {
        let damaged = DamagedChunk { chunk, problem };
        if let None | Some(Problem::Remembered) = self.damaged.insert(chunk, damaged.problem.clone()) {
            self.findings.push(damaged.clone());
        }
        damaged
    }

    fn verify_next(&mut self) {
        if let Some(chunk) = self.verification.next(&self.row) {
            let length = self.length_of(chunk.range);
            let file = file_of(chunk.range);
            self.start(
                Task::Verify(chunk),
                Op::Scan {
                    file,
                    offset: 0,
                    length,
                },
            );
        }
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
