//! Reads and writes the directory of a replicator that does not run, for restores and recoveries. Every call waits for the disk.

mod inspection;
mod shared;

use std::sync::Arc;

use raftlog_chunk::{ChunkBlock, ChunkBuilder, ChunkCorruption, ChunkLayout};
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_planted::plant;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_storage::identity::{DataDirectoryIdentity, ServerBinaryKind};
use raftlog_storage::{
    DiskBackend, DiskError, FatalStorageError, StorageOpenError, Wal, WalAppend, WalOptions, retain_all,
};
use raftlog_time::UnixMicros;
use thiserror::Error;

use super::ReplicatorLog;
use super::chain::TimedPosition;
use super::chunks::{DamagedChunk, ErasureManifest, StoredChunk};
use super::compression::UnwrittenChunk;
use super::durable_state::{ReplicatorDurableState, SealedHistoryState};
use super::expiry_progress::ExpiryProgress;
use super::record::OperationRecord;
use super::request::{DiskReadPurpose, DiskReadRequest};
use crate::effect::ReplicatorLogDiskEvent;
pub use inspection::OfflineReplicatorLog;
pub use shared::{HistoryForkPoint, RecoveryReexecutionPolicy, TruncateAtForkOutcome, keep_shared};

/// [`ReplicatorLog::read_blocking`] returns about this many bytes at most.
const READ_BYTES: usize = 1 << 20;

/// Why a directory cannot be read or written.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum OfflineReplicatorLogError {
    #[error(transparent)]
    Open(#[from] StorageOpenError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Fatal(#[from] FatalStorageError),
    #[error(transparent)]
    Damaged(#[from] DamagedChunk),
    #[error("cannot write a chunk, because {0}: check the source of the operations")]
    Unsealable(#[from] ChunkCorruption),
}

impl ReplicatorLog {
    /// The chunks, the oldest first.
    pub fn chunks(&self) -> impl Iterator<Item = StoredChunk> {
        self.chunks.catalog().iter()
    }

    /// The ID of the directory, which each of its chunks names.
    pub fn owner(&self) -> MemberId {
        self.chunks.owner
    }

    /// Some committed operations from `first` on; none if the log lacks it. Only for a log that was just opened. The first call verifies
    /// the chunks.
    pub fn read_blocking(
        &mut self,
        disk: &mut dyn DiskBackend,
        first: OperationIndex,
    ) -> Result<Vec<LogOperation>, OfflineReplicatorLogError> {
        self.read_range_blocking(disk, first, self.commit().index)
    }

    fn read_range_blocking(
        &mut self,
        disk: &mut dyn DiskBackend,
        first: OperationIndex,
        last: OperationIndex,
    ) -> Result<Vec<LogOperation>, OfflineReplicatorLogError> {
        let read = DiskReadRequest {
            purpose: Some(DiskReadPurpose::Fetch(1)),
            first,
            last,
            bytes_max: READ_BYTES,
        };
        self.run_blocking(disk)?;
        match self.read(read) {
            Some(operations) => Ok(operations),
            None => self.run_blocking(disk),
        }
    }

    /// Executes all pending operations, and returns the result of a read among them.
    fn run_blocking(
        &mut self,
        disk: &mut dyn DiskBackend,
    ) -> Result<Vec<LogOperation>, OfflineReplicatorLogError> {
        let mut found = Vec::new();
        while let Some((id, op)) = self.chunks.ops.pop().or_else(|| self.wal.next_op()) {
            let mut events = self.disk_done(id, disk.execute(&op))?;
            while let Some(job) = self.chunks.decompressions.pop() {
                events.extend(self.decompressed(job.run()));
            }
            for event in events {
                match event {
                    ReplicatorLogDiskEvent::Read(_, operations) => found = operations,
                    ReplicatorLogDiskEvent::FetchFailed(_, damaged) => return Err(damaged.into()),
                    ReplicatorLogDiskEvent::Persisted(_) | ReplicatorLogDiskEvent::DiskFull(_) => {}
                }
            }
        }
        Ok(found)
    }
}

/// Writes a directory in which all operations are sealed, so the erasures among them must already be applied. No replicator starts from its
/// chunks until it is finished.
#[derive(Debug)]
pub struct HistoryDirectoryWriter {
    owner: MemberId,
    base: OperationPosition,
    executed: OperationPosition,
    builder: ChunkBuilder,
    attributes_from: OperationIndex,
    last_time: UnixMicros,
    last_erasure: OperationIndex,
    /// The hole after the operations in `builder`, which the next hole would extend.
    open_hole: Option<LogOperation>,
    cutoffs: ExpiryCutoffs,
}

impl HistoryDirectoryWriter {
    /// For an empty directory with the ID `owner`, whose history begins after `base`.
    pub fn new(owner: MemberId, base: OperationPosition) -> Self {
        Self {
            owner,
            base,
            executed: base,
            builder: ChunkBuilder::after(base, ChunkLayout::LongBlocks),
            attributes_from: OperationIndex(0),
            last_time: UnixMicros(0),
            last_erasure: OperationIndex(0),
            open_hole: None,
            cutoffs: ExpiryCutoffs::new(),
        }
    }

    /// Takes the cutoffs of the holes that follow.
    pub fn carry_cutoffs(&mut self, cutoffs: &ExpiryCutoffs) {
        self.cutoffs.merge(cutoffs);
    }

    /// Adds the next operation or hole. Consecutive holes become one.
    pub fn push(
        &mut self,
        disk: &mut dyn DiskBackend,
        mut operation: LogOperation,
    ) -> Result<(), OfflineReplicatorLogError> {
        if operation.attributes.is_some() && self.last().attributes_hash == 0 {
            self.attributes_from = operation.first_index();
        }
        self.last_time = TimedPosition::of(&operation).time;
        if ErasureSelection::of(&operation).is_some() {
            self.last_erasure = operation.index;
        }
        if let Some(record) = operation.expiry_record() {
            self.carry_cutoffs(&record.cutoffs);
        }
        if operation.is_hole() {
            let earlier = self.open_hole.take().map_or(0, |hole| hole.expired_operations);
            operation.expired_operations = operation.expired_operations.saturating_add(earlier);
            self.open_hole = Some(operation);
            return Ok(());
        }
        self.end_hole(disk)?;
        self.builder.push(operation)?;
        self.store_if_full(disk)
    }

    fn end_hole(&mut self, disk: &mut dyn DiskBackend) -> Result<(), OfflineReplicatorLogError> {
        if let Some(hole) = self.open_hole.take() {
            self.builder.push(hole)?;
            self.store_if_full(disk)?;
        }
        Ok(())
    }

    /// Adds the next `operations` as a block of another chunk, which is known to expand to them.
    pub fn push_block(
        &mut self,
        disk: &mut dyn DiskBackend,
        operations: &[LogOperation],
        block: ChunkBlock,
        stored: &[u8],
    ) -> Result<(), OfflineReplicatorLogError> {
        if block.before.attributes_hash == 0
            && let Some(first) = operations.iter().find(|it| it.attributes.is_some())
        {
            self.attributes_from = first.first_index();
        }
        if let Some(last) = operations.last() {
            self.last_time = TimedPosition::of(last).time;
        }
        if let Some(erasure) = operations.iter().rfind(|it| ErasureSelection::of(it).is_some()) {
            self.last_erasure = erasure.index;
        }
        for record in operations.iter().filter_map(LogOperation::expiry_record) {
            self.carry_cutoffs(&record.cutoffs);
        }
        self.end_hole(disk)?;
        self.builder.end_block()?;
        self.store_if_full(disk)?;
        self.builder.push_block(block, stored);
        self.store_if_full(disk)
    }

    /// The position that the next operation follows.
    pub fn last(&self) -> OperationPosition {
        self.open_hole
            .as_ref()
            .map_or(self.builder.last(), LogOperation::position)
    }

    /// The operations so far count as executed. Without this call, the replicator executes them all.
    pub fn count_as_executed(&mut self) {
        self.executed = self.last();
    }

    fn store_if_full(&mut self, disk: &mut dyn DiskBackend) -> Result<(), OfflineReplicatorLogError> {
        if self.builder.is_full() {
            self.store_chunk(disk)?;
        }
        Ok(())
    }

    /// Completes the directory for the replicator of that node. It has promised to keep all operations.
    pub fn finish(
        self,
        disk: &mut dyn DiskBackend,
        node: NodeNumber,
        cluster: ClusterId,
    ) -> Result<(), OfflineReplicatorLogError> {
        retain_all::remember(disk)?;
        if self.last_erasure > OperationIndex(0) {
            disk.execute(&ErasureManifest::store_empty(self.owner, self.last_erasure))?;
        }
        let state = self.state(cluster);
        self.finish_with(disk, node, &state)
    }

    fn state(&self, cluster: ClusterId) -> ReplicatorDurableState {
        let last = self.last();
        let mut expiry = ExpiryProgress::default();
        expiry.raise(&self.cutoffs.limited_to(last.index));
        plant!(CutoffsBeyondFork, expiry.raise(&self.cutoffs));
        ReplicatorDurableState {
            expiry: Arc::new(expiry),
            cluster: Some(cluster),
            base: self.base,
            commit: last,
            executed: self.executed,
            attributes_from: self.attributes_from,
            commit_time: self.last_time,
            sealed: Some(SealedHistoryState {
                is_promised: true,
                last_erasure: self.last_erasure,
                erased_through: self.last_erasure,
                ..SealedHistoryState::through(last)
            }),
            ..ReplicatorDurableState::default()
        }
    }

    fn finish_with(
        mut self,
        disk: &mut dyn DiskBackend,
        node: NodeNumber,
        state: &ReplicatorDurableState,
    ) -> Result<(), OfflineReplicatorLogError> {
        self.end_hole(disk)?;
        if !self.builder.is_empty() {
            self.store_chunk(disk)?;
        }
        let (mut wal, _) =
            Wal::<OperationRecord>::open(disk, WalOptions::new(self.owner.get()), &mut |_| Ok(()))?;
        wal.append(WalAppend {
            state: Some(state.encode()),
            ..WalAppend::default()
        });
        while let Some((id, op)) = wal.next_op() {
            wal.complete(id, Ok(disk.execute(&op)?))?;
        }
        let identity = DataDirectoryIdentity {
            cluster: state.cluster,
            ..DataDirectoryIdentity::new(ServerBinaryKind::Replicator, node, self.owner)
        };
        disk.execute(&identity.store())?;
        Ok(())
    }

    fn store_chunk(&mut self, disk: &mut dyn DiskBackend) -> Result<(), OfflineReplicatorLogError> {
        self.builder.carry_cutoffs(&self.cutoffs);
        let next = ChunkBuilder::after(self.builder.last(), ChunkLayout::LongBlocks);
        let chunk = UnwrittenChunk::of(std::mem::replace(&mut self.builder, next), self.owner)?;
        disk.execute(&chunk.store())?;
        Ok(())
    }
}
