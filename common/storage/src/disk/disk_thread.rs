//! The disk thread of a node or a replicator. It owns the [`FileSystemDiskBackend`] and executes operations one after the other, so that no core
//! waits for the disk. It leaves scans to the thread of a [`BackgroundDiskReader`].

use std::io;
use std::ops::ControlFlow;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::file_disk::FileSystemDiskBackend;
use super::scanner::BackgroundDiskReader;
use super::{DiskBackend, DiskError, DiskIoOp, DiskOpOutcome};
use crate::error::FilesLostError;
use crate::wal::DiskOpId;

/// The result of an operation, with the ID under which the operation was queued.
pub type DiskCompletion = (DiskOpId, Result<DiskOpOutcome, DiskError>);

/// The functions by which a [`DiskThread`] reports to its runtime.
#[derive(Debug)]
pub struct DiskCallbacks<E, C, L> {
    /// Gets each operation that the disk thread has executed itself, and the time that it took. It is called before `completed`.
    pub executed: E,
    /// Gets the result of every operation, also of a scan. If it returns `Break` on the disk thread, that thread ends at once.
    pub completed: C,
    /// Is called once if files in use vanish from the data directory.
    pub lost: L,
}

/// A running disk thread.
#[derive(Debug)]
pub struct DiskThread {
    /// The queue of the thread. When this is dropped, the thread executes the queued operations and ends.
    pub operations: SyncSender<(DiskOpId, DiskIoOp)>,
    /// The handle with which a process can wait for the last operations before it exits.
    pub thread: JoinHandle<()>,
}

impl DiskThread {
    /// Maximum number of queued operations. A core has fewer in flight: a few writes, and a limited number of reads.
    pub const QUEUED_OPS_MAX: usize = 256;

    /// Starts the disk thread and the thread for scans.
    pub fn start<E, C, L>(
        mut disk: FileSystemDiskBackend,
        callbacks: DiskCallbacks<E, C, L>,
    ) -> io::Result<Self>
    where
        E: Fn(&DiskIoOp, Duration) + Send + 'static,
        C: Fn(DiskCompletion) -> ControlFlow<()> + Clone + Send + 'static,
        L: FnOnce(FilesLostError) + Send + 'static,
    {
        let DiskCallbacks {
            executed,
            completed,
            lost,
        } = callbacks;
        let scan_completed = completed.clone();
        let scanner = BackgroundDiskReader::start(&disk, move |id, result| {
            // The thread for scans ends when the disk thread drops the scanner.
            let _ = scan_completed((id, result));
        })?;
        let mut lost = Some(lost);
        let mut report_first_loss = move |files| {
            if let Some(lost) = lost.take() {
                lost(files);
            }
        };
        let (operations, queue) = sync_channel(Self::QUEUED_OPS_MAX);
        let thread = thread::Builder::new().name("disk".into()).spawn(move || {
            while let Some((id, op)) = disk.recv_checking_files(&queue, &mut report_first_loss) {
                if scanner.try_submit(id, &op) {
                    continue;
                }
                let start = Instant::now();
                let result = disk.execute(&op);
                executed(&op, start.elapsed());
                if completed((id, result)).is_break() {
                    return;
                }
            }
        })?;
        Ok(Self { operations, thread })
    }
}
