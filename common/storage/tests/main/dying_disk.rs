//! A process that dies during an operation on its disk.

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};

/// The way in which a process ends without warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// The host keeps running, and may still write what was not fsynced.
    Kill,
    PowerFailure,
}

/// A disk whose process dies at the given operation that changes a file.
pub(crate) struct CrashingDisk<'a> {
    pub(crate) disk: &'a mut MemoryDisk,
    pub(crate) changes_left: usize,
    pub(crate) died_at: Option<DiskIoOp>,
}

impl DiskBackend for CrashingDisk<'_> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        if !matches!(op, DiskIoOp::Read { .. } | DiskIoOp::List | DiskIoOp::Volume) {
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
