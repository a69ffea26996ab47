//! A process that dies during an operation on its disk.

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{Disk, DiskError, DiskErrorKind, Op, Outcome};

/// The way in which a process ends without warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The host keeps running, and may still write what was not fsynced.
    Kill,
    PowerFailure,
}

/// A disk whose process dies at the given operation that changes a file.
pub(crate) struct DyingDisk<'a> {
    pub(crate) disk: &'a mut MemoryDisk,
    pub(crate) changes_left: usize,
    pub(crate) died_at: Option<Op>,
}

impl Disk for DyingDisk<'_> {
    fn execute(&mut self, op: &Op) -> Result<Outcome, DiskError> {
        if !matches!(op, Op::Read { .. } | Op::List | Op::Volume) {
            if self.changes_left == 0 {
                self.died_at = Some(op.clone());
                return Err(DiskError {
                    kind: DiskErrorKind::Failed,
                    message: "the process died".to_owned(),
                });
            }
            self.changes_left -= 1;
        }
        self.disk.execute(op)
    }
}
