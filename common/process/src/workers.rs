//! The tokio runtime of a process.

use std::io;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Runtime};

/// The largest usual buffer of a server.
const BATCH_BYTES: usize = 4 << 20;
/// A process uses only every second CPU, because a node and its replicator share a host.
const CPUS_PER_WORKER: usize = 2;

/// A runtime with a worker for every second CPU of the host, and with at most `workers_max` workers.
///
/// A single worker runs tasks in the order in which they were woken: it reads all requests that have arrived before the task that batches
/// them runs, and produces all responses before the connection writes them. Runtimes with several workers run the task that was woken last
/// first, so that batches are small; more CPUs make up for that.
///
/// # Errors
/// If the system cannot start threads.
pub fn runtime(name: &str, workers_max: usize) -> io::Result<Runtime> {
    crate::heap::reuse_blocks(BATCH_BYTES);
    let workers =
        available_parallelism().map_or(1, |cores| (cores.get() / CPUS_PER_WORKER).clamp(1, workers_max));
    let mut builder = if workers == 1 {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    builder
        .worker_threads(workers)
        .thread_name(name)
        .enable_all()
        .build()
}
