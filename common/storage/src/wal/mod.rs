//! The log: takes appends and reads, returns disk operations, and turns their results into events.

mod api;
mod batch_writer;
mod checkpoint;
mod compaction;
pub(crate) mod format;
mod log_start;
mod maps;
mod options;
mod pending;
mod queue;
mod reads;
mod recovery;
mod reserve_segment;
mod retirement;
mod segment_allocator;
mod segment_summaries;
mod sparse_index;
mod verification;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::disk::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::{FatalStorageError, StorageOpenError, WalContentRejection};
use crate::record::WalRecord;
pub use api::{DiskOpId, WalAppend, WalAppendTicket, WalEvent, WalRecoveryReport, WalReplayItem};
use batch_writer::{WalBatchWrite, WalBatchWriteState};
use checkpoint::WalCheckpointScheduler;
use compaction::{FsyncedBatchPosition, WalCompaction};
pub use format::FORMAT_VERSION;
use format::{SegmentHeader, WalBatchChainId};
use log_start::WalCompactionPoint;
use maps::{SegmentOffsetIndexBlock, SegmentOffsetIndexStore};
pub(crate) use options::SHORT_LOG_BYTES;
use options::WalSizes;
pub use options::{BATCH_BYTES_MAX, RECORD_BYTES_MAX, STATE_BYTES_MAX, WalOptions, sealed_segment_bytes};
use queue::WalAppendQueue;
use reads::{PendingWalReads, WalCorruption, WalReadContext, WalReadNextIo, WalReadProgress};
use recovery::{RecoveredWalState, SUSPECT_TAIL_FILE};
use reserve_segment::ReserveSegmentFileState;
use retirement::SegmentRetirementState;
use segment_allocator::{PreallocationMethod, SegmentAllocator, SegmentPreallocation};
use sparse_index::SparseIndex;
use verification::WalVerificationProgress;

/// The purpose of an operation in flight.
#[derive(Debug)]
enum WalDiskOpPurpose {
    Write,
    Preallocate(SegmentPreallocation),
    CreateReserve,
    /// Bytes of a segment, for the read with this ID.
    Read(u64),
    /// This block of the map of a segment, for a read.
    ReadMap {
        read: u64,
        segment: u64,
        block: SegmentOffsetIndexBlock,
    },
    /// The map of the segment with this sequence.
    StoreMap(u64),
    RemoveMap,
    RemoveSuspect,
    StoreLogStart,
    StoreCheckpoint,
    Verify,
    ChangeBookmark,
    Remove,
}

/// Whether the disk has space, according to the last operation that needed some.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskSpaceState {
    Available,
    Full,
    /// The disk was full, and the next operation tries again.
    Retrying,
}

/// Whether an operation has succeeded or has only found the disk full. The log continues in both cases if the file merely saves time.
fn is_done_or_full(result: &Result<DiskOpOutcome, DiskError>) -> bool {
    result
        .as_ref()
        .err()
        .is_none_or(|error| error.kind == DiskErrorKind::Full)
}

/// A write-ahead log with one type of records. See the documentation of the crate.
#[derive(Debug)]
pub struct Wal<R> {
    owner: u64,
    directory: String,
    sizes: WalSizes,
    /// The last batch that was built, which the next batch continues. Unlike `fsynced`, it may not be on disk yet.
    link: WalBatchChainId,
    allocator: SegmentAllocator,
    reserve: ReserveSegmentFileState,
    sparse_index: SparseIndex,
    queue: WalAppendQueue,
    writing: Option<WalBatchWrite>,
    fsynced: FsyncedBatchPosition,
    compaction: WalCompaction,
    retirement: Option<SegmentRetirementState>,
    /// `None` if the log is always read completely when it is opened.
    checkpoints: Option<WalCheckpointScheduler>,
    maps: SegmentOffsetIndexStore,
    verification: WalVerificationProgress,
    reads: PendingWalReads<R>,
    in_flight: BTreeMap<DiskOpId, WalDiskOpPurpose>,
    disk_space: DiskSpaceState,
    /// The file that marks a suspect tail exists: see [`WalRecoveryReport::suspect_tail`].
    suspect: bool,
    /// [`Wal::repaired`] was called, and its operation was not returned yet.
    repairing: bool,
    first_index: u64,
    last_index: u64,
    /// The last record after the batches that were built.
    last_batched: u64,
    last_op: u64,
    last_ticket: WalAppendTicket,
    overhead_bytes: u64,
}

impl<R: WalRecord> Wal<R> {
    /// Reads the log, passes its content to `visit`, and makes it durable again. Writes nothing to an empty
    /// directory.
    ///
    /// `visit` may return an error. Like a record that cannot be decoded, it counts as corruption.
    pub fn open(
        disk: &mut dyn DiskBackend,
        options: WalOptions,
        visit: &mut dyn FnMut(WalReplayItem<R>) -> Result<(), WalContentRejection>,
    ) -> Result<(Self, WalRecoveryReport), StorageOpenError> {
        let volume_bytes = match disk.execute(&DiskIoOp::Volume)? {
            DiskOpOutcome::Volume(bytes) => bytes,
            other => unreachable!("expected the size of the volume, not {other:?}"),
        };
        let sizes = WalSizes::new(&options, volume_bytes);
        let RecoveredWalState {
            link,
            segments,
            spares,
            not_reusable,
            reserve_bytes,
            current,
            sparse_index,
            compaction,
            checkpoints,
            maps,
            verification,
            recovery,
        } = recovery::recover(disk, options, sizes.segment, visit)?;
        if sizes.reserved == 0 && reserve_bytes.is_some() {
            let file = DataFileName::RESERVE_SEGMENT;
            disk.execute(&DiskIoOp::Remove { file })?;
        }
        let mut allocator = SegmentAllocator::new(segments, spares, current, sizes.segment, sizes.fill_ahead);
        allocator.never_reuse(not_reusable);
        let wal = Self {
            owner: options.owner,
            directory: disk.directory(),
            sizes,
            link,
            allocator,
            reserve: ReserveSegmentFileState::new(sizes.reserved, reserve_bytes),
            sparse_index,
            queue: WalAppendQueue::default(),
            writing: None,
            fsynced: FsyncedBatchPosition {
                segment: current,
                sequence: link.sequence,
            },
            compaction,
            checkpoints,
            maps,
            verification,
            reads: PendingWalReads::default(),
            in_flight: BTreeMap::new(),
            disk_space: DiskSpaceState::Available,
            suspect: recovery.suspect_tail,
            repairing: false,
            first_index: recovery.first_index,
            last_index: recovery.last_index,
            last_batched: recovery.last_index,
            retirement: None,
            last_op: 0,
            last_ticket: 0,
            overhead_bytes: 0,
        };
        Ok((wal, recovery))
    }

    /// The index up to which records of the log on this disk were compacted; 0 if none were. Does not open the log, so
    /// that the caller can first look for the snapshot that replaces these records.
    pub fn compacted_through_of(
        disk: &mut dyn DiskBackend,
        owner: u64,
    ) -> Result<R::Index, StorageOpenError> {
        Ok(WalCompactionPoint::load(disk, owner)?.through.into())
    }

    /// Queues the records for the next batch. They are durable after [`WalEvent::Persisted`] with this or a later
    /// ticket. The caller must limit the queue by [`Wal::pending_bytes`].
    ///
    /// Panics if the records are not consecutive, or longer than [`crate::RECORD_BYTES_MAX`].
    pub fn append(&mut self, mut append: WalAppend<R>) -> WalAppendTicket {
        append.truncate_from = append
            .truncate_from
            .filter(|&from| from.into() <= self.last_index);
        if let Some(from) = append.truncate_from {
            self.truncate(from.into());
        }
        for record in &append.records {
            let index: u64 = record.first_index().into();
            let anywhere = self.is_empty() && self.compaction.through() == 0;
            assert!(
                index == self.last_index + 1 || (anywhere && index > 0),
                "record {index} does not follow {}",
                self.last_index
            );
            if self.is_empty() {
                self.first_index = index;
            }
            self.last_index = record.index().into();
        }
        self.last_ticket += 1;
        self.queue.push(self.last_ticket, &append);
        self.last_ticket
    }

    fn truncate(&mut self, from: u64) {
        let compacted = self.compaction.through();
        assert!(
            from > compacted || compacted == 0,
            "records up to {compacted} were compacted: the log cannot be truncated at {from}"
        );
        self.last_index = from.max(1) - 1;
        self.sparse_index.truncate(from);
        self.reads.truncate(from);
        self.note_truncation(from);
        if from <= self.first_index {
            self.first_index = 0;
        }
    }

    /// Compacts the log: records up to `through` are no longer needed. From now on they cannot be read, and
    /// [`Wal::first_index`] is above them. Once this is on disk, segments without other records are dropped: a few are
    /// reused as new segments, the others are removed. The last state remains, even if its segment is dropped.
    ///
    /// If `through` is beyond the last record, all records are dropped, and the next record has the index `through +
    /// 1`, as after a snapshot from another member. Records that are appended after this call never become durable
    /// before it.
    ///
    /// Call this regularly, because segments in use are not dropped. A `through` below that of an earlier call has no
    /// effect.
    pub fn compact(&mut self, through: R::Index) {
        let through: u64 = through.into();
        if through == 0 || through < self.compaction.through() {
            return;
        }
        self.compaction.request(through, self.last_index);
        if through >= self.last_index {
            self.first_index = 0;
            self.last_index = through;
        } else if !self.is_empty() {
            self.first_index = self.first_index.max(through + 1);
        }
        self.reads.compact(through);
    }

    /// From now on the caller moves records into chunks, and compacts the log as soon as it can. So the log writes no checkpoints, and its
    /// segments have at most [`sealed_segment_bytes`].
    pub fn use_short_segments(&mut self, volume_bytes: u64) {
        self.checkpoints = None;
        self.sizes = self.sizes.shortened(sealed_segment_bytes(volume_bytes));
        let spares = self.allocator.shorten(self.sizes.segment, self.sizes.fill_ahead);
        self.compaction.remove(spares);
    }

    /// The index to pass to [`Wal::compact`] so that whole segments are dropped which contain no record beyond
    /// `through`, while at least `keep_bytes` of the log remain. `None` if no segment can be dropped, or while others
    /// are being dropped. It is pointless to compact up to any other index, because the records would remain on disk.
    pub fn droppable(&self, through: R::Index, keep_bytes: u64) -> Option<R::Index> {
        let in_use = self.fsynced.segment.min(self.allocator.first_in_use());
        self.compaction
            .droppable(through.into(), self.allocator.kept_from(keep_bytes).min(in_use))
            .map(R::Index::from)
    }

    /// Total size of the segments that contain records beyond `index`. These cannot be dropped while those records are
    /// needed.
    pub fn bytes_beyond(&self, index: R::Index) -> u64 {
        let segments = self.compaction.summaries.beyond(index.into());
        segments.map(|segment| self.allocator.segment(segment).used).sum()
    }

    /// The size on disk of the records after `index`. It may leave out the first few, because the sparse index does not list every record.
    pub fn bytes_after(&self, index: R::Index) -> u64 {
        let listed = self.sparse_index.bound(index.into());
        let at = self.sparse_index.find(listed).filter(|_| listed < u64::MAX);
        at.map_or(0, |at| self.allocator.bytes_from(at.segment, at.offset))
    }

    /// Total size of the headers and batches in all segments.
    pub fn used_bytes(&self) -> u64 {
        self.allocator.bytes_from(0, 0)
    }

    /// The average number of bytes on disk for each record from this index on, including the overhead of batches; 0 if
    /// there are none. The average may include a few earlier records, because the sparse index does not list every
    /// record.
    pub fn bytes_per_record_from(&self, index: R::Index) -> u64 {
        let Some((first, at)) = self
            .sparse_index
            .find_first(index.into())
            .filter(|_| !self.is_empty())
        else {
            return 0;
        };
        let records = (self.last_index + 1).saturating_sub(first);
        let bytes = self.allocator.bytes_from(at.segment, at.offset);
        bytes.checked_div(records).unwrap_or(0)
    }

    /// The overhead of all batches written since the log was opened: headers, states, and padding to whole sectors. It
    /// is highest for batches with a single short record.
    pub fn overhead_bytes(&self) -> u64 {
        self.overhead_bytes
    }

    /// Reads as many of the records `first..=last` as fit into `max_bytes`, but at least one. Returns records
    /// that are not on disk yet at once. Also returns at once, without records, if the first record does not exist
    /// because it was compacted or is beyond the last. Otherwise returns `None`, and [`WalEvent::Read`] follows with
    /// the same `id`. No other read in progress may have that `id`.
    pub fn read(&mut self, id: u64, first: R::Index, last: R::Index, max_bytes: usize) -> Option<Vec<R>> {
        let first: u64 = first.into();
        let last: u64 = self.last_index.min(last.into());
        if self.is_empty() || first < self.first_index || first > last {
            return Some(Vec::new());
        }
        if self.queue.first_pending().is_some_and(|pending| pending <= first) {
            let bodies = self.queue.bodies(first, last, max_bytes).into_iter();
            return Some(
                bodies
                    .map(|body| R::decode(body).expect("an encoded record can be decoded"))
                    .collect(),
            );
        }
        self.reads.start(id, first, last, max_bytes);
        None
    }

    /// The next operation for the disk. Call it until it returns `None`, whenever records were appended or requested or
    /// an operation was completed. Operations may be executed in any order, but their own order is the fastest.
    pub fn next_op(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if self.retirement.is_some() {
            self.continue_retirement();
        }
        self.next_write()
            .or_else(|| self.next_preallocation())
            .or_else(|| self.next_reserve_creation())
            .or_else(|| self.next_read())
            .or_else(|| self.next_repair())
            .or_else(|| self.next_compaction())
            .or_else(|| self.next_checkpoint())
            .or_else(|| self.next_map_change())
            .or_else(|| self.next_verification())
    }

    fn start_op(&mut self, purpose: WalDiskOpPurpose, op: DiskIoOp) -> (DiskOpId, DiskIoOp) {
        self.last_op += 1;
        let id = DiskOpId(self.last_op);
        self.in_flight.insert(id, purpose);
        (id, op)
    }

    fn next_preallocation(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        let preallocation = if self.disk_space == DiskSpaceState::Full {
            self.use_reserve()?
        } else {
            self.allocator
                .next_preallocation(self.next_batch_bytes().unwrap_or(0))?
        };
        let file = DataFileName::segment(preallocation.segment);
        let head = SegmentHeader {
            owner: self.owner,
            sequence: preallocation.segment,
            capacity: self.allocator.capacity(preallocation),
        };
        let op = match preallocation.method {
            PreallocationMethod::Create => DiskIoOp::Create {
                file,
                head: head.encode(),
                length: preallocation.to,
            },
            PreallocationMethod::Reuse(spare) => DiskIoOp::Rename {
                file: DataFileName::segment(spare),
                head: head.encode(),
                to: file,
            },
            PreallocationMethod::Reserve => DiskIoOp::Rename {
                file: DataFileName::RESERVE_SEGMENT,
                head: head.encode(),
                to: file,
            },
            PreallocationMethod::Fill => DiskIoOp::Fill {
                file,
                from: preallocation.from,
                to: preallocation.to,
            },
        };
        Some(self.start_op(WalDiskOpPurpose::Preallocate(preallocation), op))
    }

    fn next_read(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        let view = WalReadContext {
            sparse_index: &self.sparse_index,
            allocator: &self.allocator,
        };
        let (read, step) = self.reads.next_step(&view, &self.maps, &self.queue)?;
        Some(match step {
            WalReadNextIo::Segment(op) => self.start_op(WalDiskOpPurpose::Read(read), op),
            WalReadNextIo::Map(segment, block) => self.start_op(
                WalDiskOpPurpose::ReadMap { read, segment, block },
                block.read(segment),
            ),
        })
    }

    fn next_repair(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if !std::mem::take(&mut self.repairing) {
            return None;
        }
        Some(self.start_op(
            WalDiskOpPurpose::RemoveSuspect,
            DiskIoOp::Remove {
                file: SUSPECT_TAIL_FILE,
            },
        ))
    }

    fn next_compaction(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if let Some(segment) = self.compaction.next_removal() {
            let file = DataFileName::segment(segment);
            return Some(self.start_op(WalDiskOpPurpose::Remove, DiskIoOp::Remove { file }));
        }
        // The log start is written even on a full disk, because it frees space.
        let log_start = self.compaction.next_log_start(
            self.fsynced,
            self.allocator.first_in_use(),
            self.fresh_segment(),
        )?;
        Some(self.start_op(WalDiskOpPurpose::StoreLogStart, log_start.store(self.owner)))
    }

    /// The new log start is durable: drops the segments before it.
    fn log_start_stored(&mut self) -> Vec<WalEvent<R>> {
        let first = self.compaction.written();
        let surplus = self.allocator.drop_before(first);
        self.compaction.remove(surplus);
        self.sparse_index.drop_before(first);
        self.reads.drop_before(first);
        self.maps.drop_before(first);
        self.verification.drop_before(first);
        self.disk_has_space().into_iter().collect()
    }

    /// Takes the result of an operation. An error is final: the log may no longer be used.
    pub fn complete(
        &mut self,
        id: DiskOpId,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<Vec<WalEvent<R>>, FatalStorageError> {
        let purpose = self
            .in_flight
            .remove(&id)
            .unwrap_or_else(|| panic!("{id:?} is not in flight"));
        match (purpose, result) {
            (WalDiskOpPurpose::Write, Ok(DiskOpOutcome::DoneInReserve)) => {
                let mut events = self.reserve_used();
                events.extend(self.batch_written());
                Ok(events)
            }
            (WalDiskOpPurpose::Write, Ok(_)) => Ok(self.batch_written()),
            (WalDiskOpPurpose::Preallocate(preallocation), Ok(_)) => Ok(self.preallocated(preallocation)),
            (WalDiskOpPurpose::CreateReserve, Ok(_)) => Ok(self.reserve_created()),
            (WalDiskOpPurpose::Read(read), Ok(DiskOpOutcome::Data(data))) => self.data_read(read, &data),
            (WalDiskOpPurpose::Read(read), Err(_)) if self.reads.is_stale(read) => {
                self.data_read(read, &Bytes::new())
            }
            (WalDiskOpPurpose::StoreLogStart, Ok(_)) => Ok(self.log_start_stored()),
            (WalDiskOpPurpose::StoreCheckpoint, result) if is_done_or_full(&result) => {
                if let Some(checkpoints) = &mut self.checkpoints {
                    checkpoints.written();
                }
                Ok(Vec::new())
            }
            (WalDiskOpPurpose::ReadMap { read, segment, block }, result) => {
                // An error is ignored, because a segment can be read without its map. If the disk fails, that read reports it.
                let data = match result {
                    Ok(DiskOpOutcome::Data(data)) => data,
                    _ => Bytes::new(),
                };
                self.map_read(read, segment, block, &data);
                Ok(Vec::new())
            }
            (WalDiskOpPurpose::StoreMap(segment), result) if is_done_or_full(&result) => {
                match result {
                    Ok(_) => self.maps.stored(segment),
                    Err(_) => self.maps.not_stored(segment),
                }
                Ok(Vec::new())
            }
            (WalDiskOpPurpose::RemoveMap, Ok(_)) => {
                self.maps.removed();
                Ok(Vec::new())
            }
            (WalDiskOpPurpose::Verify, result) => self.verify(result).map(|()| Vec::new()),
            (WalDiskOpPurpose::ChangeBookmark, result) if is_done_or_full(&result) => {
                self.verification.bookmark_changed();
                Ok(Vec::new())
            }
            (WalDiskOpPurpose::Remove, Ok(_)) => {
                self.compaction.removed();
                Ok(Vec::new())
            }
            (WalDiskOpPurpose::RemoveSuspect, Ok(_)) => {
                self.suspect = false;
                Ok(vec![WalEvent::Repaired])
            }
            (WalDiskOpPurpose::Write, Err(error)) if error.kind == DiskErrorKind::Full => {
                // Nothing was fsynced and nothing follows this batch, so the same bytes are written to the same offset
                // later.
                let write = self.writing.as_mut().expect("a batch was in flight");
                write.progress = WalBatchWriteState::WaitingForSpace;
                write.waited_for_space = true;
                Ok(self.disk_is_full())
            }
            (WalDiskOpPurpose::Preallocate(preallocation), Err(error))
                if error.kind == DiskErrorKind::Full =>
            {
                self.allocator.preallocation_failed(preallocation);
                if preallocation.method == PreallocationMethod::Reserve {
                    self.reserve = ReserveSegmentFileState::WaitingForSpace(preallocation.to);
                }
                Ok(self.disk_is_full())
            }
            (WalDiskOpPurpose::CreateReserve, Err(error)) if error.kind == DiskErrorKind::Full => {
                Ok(self.reserve_creation_failed())
            }
            (WalDiskOpPurpose::StoreLogStart, Err(error)) if error.kind == DiskErrorKind::Full => {
                self.compaction.wait_for_space();
                Ok(self.disk_is_full())
            }
            (_, Ok(other)) => unreachable!("the operation cannot return {other:?}"),
            (_, Err(error)) => Err(error.into()),
        }
    }

    fn preallocated(&mut self, preallocation: SegmentPreallocation) -> Vec<WalEvent<R>> {
        self.allocator.preallocated(preallocation);
        if preallocation.method == PreallocationMethod::Reserve {
            self.reserve = ReserveSegmentFileState::Missing;
        }
        self.disk_has_space().into_iter().collect()
    }

    fn data_read(&mut self, id: u64, data: &Bytes) -> Result<Vec<WalEvent<R>>, FatalStorageError> {
        let view = WalReadContext {
            sparse_index: &self.sparse_index,
            allocator: &self.allocator,
        };
        match self.reads.complete(
            id,
            data,
            self.owner,
            &view,
            &mut self.maps,
            self.queue.first_pending(),
        ) {
            Ok(WalReadProgress::More) => Ok(Vec::new()),
            Ok(WalReadProgress::Done(records)) => Ok(vec![WalEvent::Read { id, records }]),
            Err(corruption) => Err(self.corrupt(corruption)),
        }
    }

    fn corrupt(
        &self,
        WalCorruption {
            file,
            offset,
            problem,
        }: WalCorruption,
    ) -> FatalStorageError {
        let file = format!("{}/{file}", self.directory);
        let problem = problem.to_string();
        if self.checkpoints.is_some() {
            FatalStorageError::CorruptHistory(StorageOpenError::Corrupt {
                file,
                offset,
                problem,
            })
        } else {
            FatalStorageError::Corrupt {
                file,
                offset,
                problem,
            }
        }
    }

    fn disk_is_full(&mut self) -> Vec<WalEvent<R>> {
        match std::mem::replace(&mut self.disk_space, DiskSpaceState::Full) {
            DiskSpaceState::Available => vec![WalEvent::Full(true)],
            DiskSpaceState::Full | DiskSpaceState::Retrying => Vec::new(),
        }
    }

    fn disk_has_space(&mut self) -> Option<WalEvent<R>> {
        // An operation that started before the disk was full proves nothing.
        if self.disk_space != DiskSpaceState::Retrying || self.reserve.is_lacking() {
            return None;
        }
        self.disk_space = DiskSpaceState::Available;
        Some(WalEvent::Full(false))
    }

    /// After [`WalEvent::Full`]: lets [`Wal::next_op`] try again. Returns `Full(false)` at once if nothing needs space
    /// any more, because the waiting data were truncated or compacted.
    pub fn retry(&mut self) -> Option<WalEvent<R>> {
        self.compaction.retry();
        self.reserve.retry();
        if self.disk_space == DiskSpaceState::Available {
            return None;
        }
        self.disk_space = DiskSpaceState::Retrying;
        if self.waits_for_space() {
            None
        } else {
            self.disk_has_space()
        }
    }

    /// Whether an operation needs disk space, or is about to.
    fn waits_for_space(&self) -> bool {
        let is_held = |write: &WalBatchWrite| {
            write.progress == WalBatchWriteState::WaitingForSpace || write.waited_for_space
        };
        self.writing.as_ref().is_some_and(is_held)
            || self.compaction.is_waiting()
            || self
                .allocator
                .needs_preallocation(self.next_batch_bytes().unwrap_or(0))
    }

    /// The caller has received the entries of a suspect tail from other members, so the log no longer needs to remember
    /// it. [`WalEvent::Repaired`] follows.
    pub fn repaired(&mut self) {
        self.repairing = self.suspect;
    }

    /// The index up to which [`Wal::compact`] dropped records; 0 if none were dropped. The index rises as soon as
    /// `compact` is called, so it may be lower again after a crash.
    pub fn compacted_through(&self) -> R::Index {
        self.compaction.through().into()
    }

    /// Whether the log contains no records.
    pub fn is_empty(&self) -> bool {
        self.first_index == 0
    }

    /// The index of the first record, on disk or not; 0 if there is none.
    pub fn first_index(&self) -> R::Index {
        self.first_index.into()
    }

    /// The index of the last record, on disk or not, dropped or not; 0 if there never was a record.
    pub fn last_index(&self) -> R::Index {
        self.last_index.into()
    }

    /// The number of appended bytes that are not on disk yet.
    pub fn pending_bytes(&self) -> usize {
        self.queue.bytes()
    }

    /// Whether any appended data are not on disk yet.
    pub fn is_pending(&self) -> bool {
        self.writing.is_some() || !self.queue.is_empty()
    }

    /// Whether the disk was full when the log last needed space.
    pub fn is_full_disk(&self) -> bool {
        self.disk_space != DiskSpaceState::Available
    }

    /// The size of all segments on disk, including dropped segments that will be reused.
    pub fn disk_bytes(&self) -> u64 {
        self.allocator.disk_bytes()
    }

    /// Maximum size of a new segment.
    pub fn segment_bytes(&self) -> u64 {
        self.allocator.segment_bytes()
    }

    /// The number of segments.
    pub fn segments(&self) -> usize {
        self.allocator.count()
    }
}
