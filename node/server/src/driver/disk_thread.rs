//! The disk thread: owns the disk and executes operations one after the other. It leaves scans to a thread of their own.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use raftlog_storage::{Disk, DiskError, FileDisk, FilesLost, Op, OpId, Outcome, Scanner};
use tokio::sync::{mpsc, oneshot};

use crate::telemetry::metrics::Metrics;

/// Maximum number of operations queued for the disk; the node issues a few at a time.
const QUEUED_OPS_MAX: usize = 256;
/// Maximum number of completions queued for the core: more than operations, so that the thread never waits for the core.
const COMPLETIONS_MAX: usize = 1_024;

/// The result of a disk operation.
pub(crate) type Completion = (OpId, Result<Outcome, DiskError>);

/// A running disk thread, and its queues from and to the core.
pub(crate) struct DiskThread {
    pub(crate) operations: SyncSender<(OpId, Op)>,
    pub(crate) completions: mpsc::Receiver<Completion>,
    /// Is told if files vanish from the data directory.
    pub(crate) lost: oneshot::Receiver<FilesLost>,
    pub(crate) thread: JoinHandle<()>,
}

/// Starts the thread. It ends when `operations` is dropped and all queued operations are executed.
pub(crate) fn start(disk: FileDisk, metrics: Metrics) -> io::Result<DiskThread> {
    let (operations, queue) = sync_channel(QUEUED_OPS_MAX);
    let (done, completions) = mpsc::channel(COMPLETIONS_MAX);
    let (report, lost) = oneshot::channel();
    let scanner = disk.scanner({
        let done = done.clone();
        let metrics = metrics.clone();
        move |id, result| {
            metrics.queued_disk_ops.dec();
            let _ = done.blocking_send((id, result));
        }
    })?;
    let thread = thread::Builder::new()
        .name("disk".into())
        .spawn(move || run(disk, &scanner, &queue, &done, report, &metrics))?;
    Ok(DiskThread {
        operations,
        completions,
        lost,
        thread,
    })
}

fn run(
    mut disk: FileDisk,
    scanner: &Scanner,
    queue: &Receiver<(OpId, Op)>,
    done: &mpsc::Sender<Completion>,
    report: oneshot::Sender<FilesLost>,
    metrics: &Metrics,
) {
    let mut report = Some(report);
    let mut lost = |lost| drop(report.take().map(|report| report.send(lost)));
    while let Some((id, op)) = disk.next_watching(queue, &mut lost) {
        if scanner.takes(id, &op) {
            continue;
        }
        let start = Instant::now();
        let result = disk.execute(&op);
        metrics.observe_disk(name(&op), start.elapsed());
        metrics.queued_disk_ops.dec();
        // Once the core has ended, it receives no completions, but queued operations are still executed.
        let _ = done.blocking_send((id, result));
    }
}

fn name(op: &Op) -> &'static str {
    match op {
        Op::Write { .. } => "write",
        Op::Create { .. } => "create",
        Op::Fill { .. } => "fill",
        Op::Read { .. } | Op::Scan { .. } => "read",
        Op::Replace { .. } => "replace",
        Op::Rename { .. } => "rename",
        Op::Remove { .. } => "remove",
        Op::List => "list",
        Op::Volume => "volume",
    }
}
