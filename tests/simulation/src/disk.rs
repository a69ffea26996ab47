//! The disk of a process. It executes operations in order, with latency and injected faults.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome,
};
use raftlog_time::MonotonicTime;
use rand_chacha::ChaCha8Rng;

/// Corruption of the content of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SimDiskCorruption {
    None,
    /// A process has to detect it at startup, and may refuse to start.
    Detectable,
    /// It may look like an incomplete write of the last batch.
    LooksUnwritten,
}

/// A disk with a queue of operations.
#[derive(Debug)]
pub(crate) struct SimDisk {
    pub(crate) content: MemoryDisk,
    /// The space that other files leave.
    limit_bytes: u64,
    queue: VecDeque<(DiskOpId, DiskIoOp)>,
    free_at: MonotonicTime,
    stalled_until: MonotonicTime,
    fails_next: bool,
    /// Whether an operation has failed since the process started, which allows the process to stop.
    pub(crate) has_failed: bool,
    pub(crate) corruption: SimDiskCorruption,
}

/// The result of the next operation.
pub(crate) enum SimDiskCompletion {
    Done(DiskOpId, Result<DiskOpOutcome, DiskError>),
    /// The disk is stalled until that time.
    Later(MonotonicTime),
    Nothing,
}

impl SimDisk {
    pub(crate) fn new(volume_bytes: u64) -> Self {
        Self {
            content: MemoryDisk::new(volume_bytes),
            limit_bytes: volume_bytes,
            queue: VecDeque::new(),
            free_at: MonotonicTime(0),
            stalled_until: MonotonicTime(0),
            fails_next: false,
            has_failed: false,
            corruption: SimDiskCorruption::None,
        }
    }

    /// Enqueues an operation and returns the time of its completion.
    pub(crate) fn submit(
        &mut self,
        id: DiskOpId,
        op: DiskIoOp,
        now: MonotonicTime,
        latency: Duration,
    ) -> MonotonicTime {
        self.queue.push_back((id, op));
        self.free_at = self.free_at.max(now) + latency;
        self.free_at
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.corruption > SimDiskCorruption::None
    }

    /// Records corruption in addition to earlier corruption.
    pub(crate) fn corrupt(&mut self, corruption: SimDiskCorruption) {
        self.corruption = self.corruption.max(corruption);
    }

    /// Limits the total size of the files, as if others filled the volume.
    pub(crate) fn limit_to(&mut self, bytes: u64) {
        self.limit_bytes = bytes;
        self.content.limit_to(bytes);
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.limit_bytes.saturating_sub(self.content.used_bytes())
    }

    /// Deletes all files.
    pub(crate) fn wipe(&mut self) {
        self.content.wipe();
        self.corruption = SimDiskCorruption::None;
    }

    /// Number of operations in the queue.
    pub(crate) fn pending(&self) -> usize {
        self.queue.len()
    }

    /// The operation that is executed next.
    pub(crate) fn next_op(&self) -> Option<&DiskIoOp> {
        self.queue.front().map(|(_, op)| op)
    }

    /// Whether an operation replaces a chunk, and the new file does not fit beside the old one.
    pub(crate) fn lacks_space_to_replace(&self, op: &DiskIoOp) -> bool {
        matches!(op, DiskIoOp::Replace { file, data } if is_chunk(*file) && data.len() as u64 > self.free_bytes())
    }

    /// Executes the first operation in the queue.
    pub(crate) fn complete(&mut self, now: MonotonicTime, random: &mut ChaCha8Rng) -> SimDiskCompletion {
        if now < self.stalled_until {
            return SimDiskCompletion::Later(self.stalled_until);
        }
        let Some((id, op)) = self.queue.pop_front() else {
            return SimDiskCompletion::Nothing;
        };
        let changes = !matches!(
            op,
            DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } | DiskIoOp::List | DiskIoOp::Volume
        );
        if changes && std::mem::take(&mut self.fails_next) {
            self.has_failed = true;
            self.content.fail(&op, random);
            let error = DiskError {
                kind: DiskErrorKind::Failed,
                message: "injected write error".to_owned(),
            };
            return SimDiskCompletion::Done(id, Err(error));
        }
        if self.lacks_space_to_replace(&op) {
            self.content.fail_next(DiskErrorKind::Full);
        }
        SimDiskCompletion::Done(id, self.content.execute(&op))
    }

    pub(crate) fn stall(&mut self, until: MonotonicTime) {
        self.stalled_until = self.stalled_until.max(until);
        self.free_at = self.free_at.max(self.stalled_until);
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self, volume_bytes: u64) {
        self.stalled_until = MonotonicTime(0);
        self.fails_next = false;
        self.limit_to(volume_bytes);
    }

    pub(crate) fn fail_next(&mut self) {
        self.fails_next = true;
    }

    /// Drops the queue after the process or the power of its host failed. Returns whether a sector was lost although a later
    /// sector survived.
    pub(crate) fn abandon(&mut self, power_fails: bool, random: &mut ChaCha8Rng) -> bool {
        let pending: Vec<DiskIoOp> = self.queue.drain(..).map(|(_, op)| op).collect();
        self.free_at = MonotonicTime(0);
        self.has_failed = false;
        if power_fails {
            self.content.power_failure(&pending, random)
        } else {
            self.content.kill(&pending, random);
            false
        }
    }
}

pub(crate) fn is_chunk(file: DataFileName) -> bool {
    DataFileName::parse_chunk(&file.to_string()).is_some()
}
