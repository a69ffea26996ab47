//! The thread that does all disk operations after the data directory is open. It leaves scans to a thread of their own.

use std::sync::mpsc;
use std::{io, thread};

use anyhow::anyhow;
use raftlog_process::volume::{Volume, VolumeSpace};
use raftlog_storage::{Disk, DiskError, FileDisk, FilesLost, Op, OpId, Outcome};
use tokio::sync::{mpsc as tokio_mpsc, oneshot, watch};

/// Maximum number of pending operations: the core allows one write, one preparation of a segment, one repair
/// and a limited number of reads.
pub(in crate::runtime) const OPERATIONS_MAX: usize = 256;

/// The result of an operation.
pub(in crate::runtime) type Completion = (OpId, Result<Outcome, DiskError>);

/// Passes operations to the thread.
#[derive(Debug)]
pub(in crate::runtime) struct DiskThread {
    operations: mpsc::SyncSender<(OpId, Op)>,
    pub(super) completions: tokio_mpsc::Receiver<Completion>,
    pub(super) space: watch::Receiver<VolumeSpace>,
}

impl DiskThread {
    /// Starts the thread; it ends when this is dropped. It measures the volume when the log takes more space.
    /// Also returns a receiver that is told if files vanish from the data directory.
    pub(in crate::runtime) fn start(
        mut disk: FileDisk,
        volume: Volume,
    ) -> io::Result<(Self, oneshot::Receiver<FilesLost>)> {
        let (operations, queue) = mpsc::sync_channel::<(OpId, Op)>(OPERATIONS_MAX);
        let (completed, completions) = tokio_mpsc::channel(OPERATIONS_MAX);
        let space = volume.changes();
        let (report, lost) = oneshot::channel();
        let scanned = completed.clone();
        let scanner = disk.scanner(move |id, outcome| drop(scanned.blocking_send((id, outcome))))?;
        thread::Builder::new().name("disk".into()).spawn(move || {
            let mut report = Some(report);
            let mut lost = |lost| drop(report.take().map(|report| report.send(lost)));
            while let Some((id, op)) = disk.next_watching(&queue, &mut lost) {
                if scanner.takes(id, &op) {
                    continue;
                }
                let outcome = disk.execute(&op);
                if matches!(op, Op::Create { .. } | Op::Fill { .. }) {
                    volume.measure();
                }
                if completed.blocking_send((id, outcome)).is_err() {
                    return;
                }
            }
        })?;
        Ok((
            Self {
                operations,
                completions,
                space,
            },
            lost,
        ))
    }

    /// Queues an operation without waiting: the queue holds as many operations as the core allows.
    pub(in crate::runtime) fn submit(&self, id: OpId, op: Op) -> anyhow::Result<()> {
        self.operations
            .try_send((id, op))
            .map_err(|error| anyhow!("the disk's thread takes no operations: {error}"))
    }
}
