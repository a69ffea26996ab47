//! Reads the operations that the disks of a pod would have after a power failure now.

use raftlog_application::entry::LogEntry;
use raftlog_core::{NodeConfig, NodeCore, RetainedHistoryStart};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_planted::without_bug;
use raftlog_replicate_log::LogOperation;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{Wal, WalOptions, WalReplayItem};
use raftlog_time::MonotonicTime;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

/// The operations in the directory of one process.
#[derive(Debug, Default)]
pub(crate) struct SimOnDiskOperations {
    /// The log begins after this operation.
    pub(crate) after: OperationIndex,
    pub(crate) operations: Vec<LogOperation>,
}

/// The directory of a node.
#[derive(Debug)]
pub(crate) struct SimNodeDiskContents {
    pub(crate) log: SimOnDiskOperations,
    /// The member's history begins after this operation.
    pub(crate) history_after: OperationIndex,
    /// Its last configuration lists it, which a recovery requires.
    pub(crate) is_listed: bool,
}

/// A copy of a disk after a power failure, with free space for a start.
pub(crate) fn after_power_failure(disk: &MemoryDisk, random: &mut ChaCha8Rng) -> MemoryDisk {
    let mut copy = disk.clone();
    copy.power_failure(&[], random);
    copy.limit_to(u64::MAX);
    copy
}

impl SimOnDiskOperations {
    /// The committed operations of a replicator, from its chunks and its segments.
    pub(crate) fn of_replicator(
        node: NodeNumber,
        disk: &mut MemoryDisk,
        random: &mut ChaCha8Rng,
    ) -> anyhow::Result<Self> {
        let config = ReplicatorLogConfig::new(node);
        let (_, mut log, state) = without_bug(|| raftlog_history::open(&config, disk, random))?;
        let mut found = Self {
            after: state.base.index,
            operations: Vec::new(),
        };
        while found.last() < state.commit.index {
            let next = found.last() + 1;
            let operations = without_bug(|| log.read_blocking(disk, next))?;
            anyhow::ensure!(
                !operations.is_empty(),
                "the replicator lacks its operation {next}"
            );
            found.operations.extend(operations);
        }
        Ok(found)
    }

    pub(crate) fn last(&self) -> OperationIndex {
        self.operations.last().map_or(self.after, |last| last.index)
    }

    /// The operation with this index, or the hole that covers it.
    pub(crate) fn get(&self, index: OperationIndex) -> Option<&LogOperation> {
        let at = self
            .operations
            .partition_point(|operation| operation.index < index);
        self.operations
            .get(at)
            .filter(|operation| operation.first_index() <= index)
    }

    /// Replaces each hole by the operations that it stands for.
    pub(crate) fn fill_holes(&mut self, original: impl Fn(OperationIndex) -> Option<LogOperation>) {
        for operation in std::mem::take(&mut self.operations) {
            if operation.is_hole() {
                self.operations.extend(
                    operation
                        .first_index()
                        .through(operation.index)
                        .filter_map(&original),
                );
            } else {
                self.operations.push(operation);
            }
        }
    }
}

impl SimNodeDiskContents {
    /// Returns `None` if the node is no member. The node is started first, because a start may replace its log with a snapshot.
    pub(crate) fn read(
        config: NodeConfig,
        disk: &mut MemoryDisk,
        random: &mut ChaCha8Rng,
    ) -> anyhow::Result<Option<Self>> {
        let node = NodeCore::open(config, disk, MonotonicTime(1), ChaCha8Rng::from_rng(random))?;
        let Some(raft) = node.raft() else {
            return Ok(None);
        };
        let start = raft.history_start();
        let mut entries = Vec::<LogEntry>::new();
        without_bug(|| {
            Wal::open(disk, WalOptions::new(node.member_id().get()), &mut |visit| {
                match visit {
                    WalReplayItem::Truncate(from) => {
                        entries.retain(|entry: &LogEntry| entry.log_index < from);
                    }
                    WalReplayItem::Record(entry) => entries.push(entry),
                    WalReplayItem::State(_) => {}
                }
                Ok(())
            })
        })?;
        let mut log = SimOnDiskOperations {
            after: start.operation_index,
            operations: Vec::new(),
        };
        for entry in entries
            .iter()
            .filter(|entry| entry.log_index > start.position.index)
        {
            LogOperation::extend_from(&mut log.operations, &entry.operations());
        }
        let history_after = RetainedHistoryStart::load(disk)?.map_or(log.after, |moved| moved.position.index);
        Ok(Some(Self {
            log,
            history_after,
            is_listed: raft.configuration().member(raft.id()).is_some(),
        }))
    }
}
