//! Reads the directory of a replicator without changing it.

use raftlog_model::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{ChunkRange, LogOperation, OperationPosition};
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::{DiskBackend, DiskError, DiskIoOp, DiskOpOutcome};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::OfflineReplicatorLogError;
use crate::config::ReplicatorLogConfig;
use crate::log::chain::TimedPosition;
use crate::log::chunks::{ChunkStore, head_of};
use crate::log::durable_state::ReplicatorDurableState;
use crate::log::{ReplicatorLog, recovery};

/// A disk that discards all changes, such as those with which a start cleans up after a crash.
pub(super) struct WriteDiscardingDisk<'a>(&'a mut dyn DiskBackend);

impl DiskBackend for WriteDiscardingDisk<'_> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        match op {
            DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } | DiskIoOp::List | DiskIoOp::Volume => {
                self.0.execute(op)
            }
            _ => Ok(DiskOpOutcome::Done),
        }
    }

    fn directory(&self) -> String {
        self.0.directory()
    }
}

/// The committed operations of a replicator that does not run.
pub struct OfflineReplicatorLog<'a> {
    pub(super) disk: WriteDiscardingDisk<'a>,
    pub(super) log: ReplicatorLog,
    pub(super) state: ReplicatorDurableState,
    /// The replicator's node.
    pub node: NodeNumber,
    /// The cluster of the operations.
    pub cluster: ClusterId,
}

impl<'a> OfflineReplicatorLog<'a> {
    /// Checks all segments, but no chunks. Returns `None` if the directory belongs to no cluster.
    pub fn open(disk: &'a mut dyn DiskBackend) -> Result<Option<Self>, OfflineReplicatorLogError> {
        let mut disk = WriteDiscardingDisk(disk);
        // A directory without an identity is opened too, so that other files in it are an error. Any node and any ID will do for that.
        let node = DataDirectoryIdentity::load(&mut disk)?.map_or(1, |identity| identity.node);
        let random = &mut SmallRng::seed_from_u64(0);
        let (pairing, mut log, state) = recovery::read(&ReplicatorLogConfig::new(node), &mut disk, random)?;
        // Without its first read, the verification of the chunks never begins.
        log.chunks.ops.clear();
        Ok(pairing.cluster().map(|cluster| Self {
            disk,
            log,
            state,
            node,
            cluster,
        }))
    }

    /// The history begins after this operation.
    pub fn base(&self) -> OperationIndex {
        self.state.base.index
    }

    /// The last committed operation.
    pub fn commit(&self) -> OperationIndex {
        self.state.commit.index
    }

    /// Whether any operation has expired.
    pub fn has_cutoffs(&self) -> bool {
        !self.cutoffs().is_empty()
    }

    /// The cutoffs of expiry that the replicator obeys.
    pub fn cutoffs(&self) -> &ExpiryCutoffs {
        self.log.expiry().cutoffs()
    }

    /// Whether the replicator has promised its node to keep the history.
    pub fn has_promised(&self) -> bool {
        self.state.is_promised()
    }

    /// The last operation of the chunk that has this operation.
    pub fn end_of_chunk(&self, index: OperationIndex) -> Option<OperationIndex> {
        Some(self.log.chunks.catalog().find(index)?.range.last)
    }

    /// Reads all chunks, and returns those that are damaged or missing, the oldest first.
    pub fn damaged_chunks(&mut self) -> Result<Vec<ChunkRange>, OfflineReplicatorLogError> {
        if let Some(sealed) = &mut self.state.sealed {
            sealed.unverified = OperationPosition::default();
        }
        self.log.chunks = ChunkStore::open(&mut self.disk, self.log.owner(), &self.state)?;
        self.log.run_blocking(&mut self.disk)?;
        let findings = self.log.chunks.findings.iter();
        let mut damaged: Vec<_> = findings.map(|finding| finding.chunk).collect();
        damaged.sort_unstable();
        Ok(damaged)
    }

    /// The position of an operation; `None` if it is outside the history, or if damage or a hole hides it.
    pub fn position(
        &mut self,
        index: OperationIndex,
    ) -> Result<Option<TimedPosition>, OfflineReplicatorLogError> {
        if let Some(operation) = self.read_intact(index, index)?.first() {
            return Ok((operation.index == index).then(|| TimedPosition::of(operation)));
        }
        let recorded = [self.state.base, self.state.before_segments()];
        let mut known = recorded.into_iter().chain(self.start_of_chunk_after(index));
        Ok(known.find(|known| known.index == index).map(TimedPosition::from))
    }

    /// Whether an operation is in a hole that ends later, so that its hashes are gone.
    pub fn is_inside_hole(&mut self, index: OperationIndex) -> Result<bool, OfflineReplicatorLogError> {
        let found = self.read_intact(index, index)?;
        Ok(found.first().is_some_and(|hole| hole.index > index))
    }

    /// Some operations from `first` up to `last`; none if `first` is outside the history, or if the read meets damage.
    pub fn read_intact(
        &mut self,
        first: OperationIndex,
        last: OperationIndex,
    ) -> Result<Vec<LogOperation>, OfflineReplicatorLogError> {
        let last = last.min(self.commit());
        if first <= self.base() || first > last {
            return Ok(Vec::new());
        }
        match self.log.read_range_blocking(&mut self.disk, first, last) {
            Err(OfflineReplicatorLogError::Damaged(_)) => Ok(Vec::new()),
            read => read,
        }
    }

    fn start_of_chunk_after(&mut self, index: OperationIndex) -> Option<OperationPosition> {
        let chunk = self.log.chunks.catalog().find(index.checked_add(1)?)?;
        let head = head_of(&mut self.disk, chunk.range)?;
        (head.owner == self.log.owner().get()).then_some(head.before)
    }
}
