//! Reads chunks beside the core: with open files, and without a change of thread if the page cache has them.
//!
//! An open file and its dictionary have the data of one version of a chunk, so two rules keep erased data out:
//!
//! - A read applies the mask of the latest snapshot when it ends.
//! - [`ChunkReader::close`] waits for the reads that run, and closes the file. The disk thread calls it before it reports a file as
//!   replaced or removed, so an erasure stays in the mask, and is not done, while anything here has an older version.

use std::fs::File;
use std::io::{self, Read as _};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use lru::LruCache;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_chunk::{ChunkCorruption, ChunkHeader, ChunkSelection, HEADER_BYTES_MAX};
use raftlog_history::{ReadableChunks, file_of};
use raftlog_metrics::gauge_value;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{ChunkRange, LogOperation};
use tokio::sync::Semaphore;

use crate::committed::ImmediateFetch;
use crate::disk_wait::DiskWait;

/// About the memory for an open chunk: its dictionary, as zstd has prepared it, and its head.
pub const OPEN_CHUNK_BYTES: usize = 56 << 10;
/// Maximum number of reads that wait for the disk at a time. Each has a thread.
const THREADS_MAX: usize = 16;
/// A read that has decompressed more than this lets other tasks run before it returns.
const UNYIELDING_BYTES_MAX: usize = 16 << 10;

raftlog_metrics::declare! {
    struct ChunkReaderMetrics {
        /// Chunks that are open for reads, of at most 16 or one for each 112 KiB of `--read-cache-bytes`
        open: Gauge = "raftlog_replicator_open_chunks",
        /// Reads of chunks by watches, reads and consumers
        reads: Counter = "raftlog_replicator_chunk_reads",
        /// Reads of chunks that had to open the file or to wait for the disk, of which at most 16 run at a time
        waited: Counter = "raftlog_replicator_chunk_reads_waited",
    }
}

/// The reader of the chunks in a data directory.
#[derive(Debug)]
pub struct ChunkReader {
    directory: PathBuf,
    state: Mutex<ChunkReaderState>,
    /// Each read holds it while it has a file.
    reading: RwLock<()>,
    threads: Arc<Semaphore>,
    metrics: ChunkReaderMetrics,
}

#[derive(Debug)]
struct ChunkReaderState {
    readable: Option<ReadableChunks>,
    open: LruCache<ChunkRange, Arc<OpenChunk>>,
}

#[derive(Debug)]
struct OpenChunk {
    file: File,
    head: ChunkHeader,
}

/// The operations of a read, and the number of bytes that it has decompressed.
type ChunkReadOutcome = Result<(Vec<LogOperation>, usize), ChunkReadObstacle>;

enum ChunkReadObstacle {
    WouldBlock,
    /// The operation is in no readable chunk, or its file is not as expected.
    NeedsCore,
}

impl From<io::Error> for ChunkReadObstacle {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock => Self::WouldBlock,
            _ => Self::NeedsCore,
        }
    }
}

impl From<ChunkCorruption> for ChunkReadObstacle {
    fn from(_: ChunkCorruption) -> Self {
        Self::NeedsCore
    }
}

impl ChunkReader {
    /// It reads nothing until it gets a [snapshot](Self::update).
    pub fn new(directory: PathBuf, open_max: NonZeroUsize) -> Arc<Self> {
        Arc::new(Self {
            directory,
            state: Mutex::new(ChunkReaderState {
                readable: None,
                open: LruCache::new(open_max),
            }),
            reading: RwLock::default(),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            metrics: ChunkReaderMetrics::default(),
        })
    }

    /// Adds its metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Takes the latest snapshot. It has to have each erasure before anybody learns of that.
    pub fn update(&self, readable: Option<ReadableChunks>) {
        let mut state = self.state();
        if state.readable == readable {
            return;
        }
        // A damaged file may be put back as another one.
        let is_doubtful = |chunk: &ChunkRange| readable.as_ref().is_none_or(|it| it.may_be_damaged(*chunk));
        let doubtful: Vec<_> = state
            .open
            .iter()
            .map(|(chunk, _)| *chunk)
            .filter(is_doubtful)
            .collect();
        for chunk in doubtful {
            self.forget(&mut state, chunk);
        }
        state.readable = readable;
    }

    /// Blocks until nothing here has the file that this chunk had before the call.
    pub fn close(&self, chunk: ChunkRange) {
        let _exclusive = self.reading.write().unwrap_or_else(PoisonError::into_inner);
        self.forget(&mut self.state(), chunk);
    }

    /// Operations from `first` on, as [`CommittedLog::fetch`](crate::committed::CommittedLog::fetch) returns them. `None` if the core has
    /// to be asked.
    pub async fn fetch(
        self: &Arc<Self>,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<LogOperation>> {
        if first > last {
            return None;
        }
        let selection = ChunkSelection {
            first,
            last,
            bytes_max,
        };
        let operations = match self.read(selection, DiskWait::Forbidden) {
            Ok((operations, bytes)) => {
                if bytes > UNYIELDING_BYTES_MAX {
                    tokio::task::yield_now().await;
                } else {
                    tokio::task::coop::consume_budget().await;
                }
                operations
            }
            Err(ChunkReadObstacle::WouldBlock) => self.read_on_thread(selection).await?,
            Err(ChunkReadObstacle::NeedsCore) => return None,
        };
        self.metrics.reads.inc();
        Some(operations)
    }

    /// See [`CommittedLog::fetch_at_once`](crate::committed::CommittedLog::fetch_at_once).
    pub fn fetch_at_once(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> ImmediateFetch {
        if !self.has_short_blocks(first) {
            return ImmediateFetch::InLongBlock;
        }
        match self.read(
            ChunkSelection {
                first,
                last,
                bytes_max,
            },
            DiskWait::Forbidden,
        ) {
            Ok((operations, _)) => {
                self.metrics.reads.inc();
                ImmediateFetch::Fetched(operations)
            }
            Err(_) => ImmediateFetch::WouldBlock,
        }
    }

    /// Whether this operation is in a chunk that is open and has a dictionary.
    fn has_short_blocks(&self, index: OperationIndex) -> bool {
        let state = self.state();
        let range = state.readable.as_ref().and_then(|it| it.find(index));
        let open = range.and_then(|range| state.open.peek(&range));
        open.is_some_and(|chunk| chunk.head.has_short_blocks())
    }

    async fn read_on_thread(self: &Arc<Self>, selection: ChunkSelection) -> Option<Vec<LogOperation>> {
        self.metrics.waited.inc();
        let thread = Arc::clone(&self.threads).acquire_owned().await.ok()?;
        let reader = Arc::clone(self);
        let read = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            reader.read(selection, DiskWait::Allowed)
        });
        Some(read.await.ok()?.ok()?.0)
    }

    fn read(&self, selection: ChunkSelection, wait: DiskWait) -> ChunkReadOutcome {
        let first = selection.first;
        let _reading = match wait {
            DiskWait::Allowed => self.reading.read().unwrap_or_else(PoisonError::into_inner),
            DiskWait::Forbidden => self
                .reading
                .try_read()
                .map_err(|_| ChunkReadObstacle::WouldBlock)?,
        };
        let (range, chunk) = self.chunk_with(first, wait)?;
        let read_part = |extent: Range<usize>| {
            let mut bytes = vec![0; extent.len()];
            wait.read(&chunk.file, extent.start as u64, &mut bytes)
                .map(|()| bytes)
        };
        let page = chunk.head.page_of(first)?;
        let blocks = selection.among(page.decode(&read_part(page.extent())?)?, &chunk.head.dictionary)?;
        let mut operations = blocks.operations(read_part(blocks.extent())?.into())?;

        let mut state = self.state();
        let is_current =
            |it: &&ReadableChunks| it.find(first) == Some(range) && it.is_current(range, &chunk.head);
        let Some(readable) = state.readable.as_ref().filter(is_current) else {
            self.forget(&mut state, range);
            return Err(ChunkReadObstacle::NeedsCore);
        };
        readable.mask(first, &mut operations);
        Ok((operations, blocks.uncompressed_bytes()))
    }

    fn chunk_with(
        &self,
        index: OperationIndex,
        wait: DiskWait,
    ) -> Result<(ChunkRange, Arc<OpenChunk>), ChunkReadObstacle> {
        let mut state = self.state();
        let range = state.readable.as_ref().and_then(|it| it.find(index));
        let range = range.ok_or(ChunkReadObstacle::NeedsCore)?;
        if let Some(open) = state.open.get(&range) {
            return Ok((range, Arc::clone(open)));
        }
        drop(state);
        if wait == DiskWait::Forbidden {
            return Err(ChunkReadObstacle::WouldBlock);
        }
        let file = File::open(self.directory.join(file_of(range).to_string()))?;
        let mut bytes = Vec::with_capacity(HEADER_BYTES_MAX);
        (&file).take(HEADER_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        let head = ChunkHeader::decode(&bytes)?;
        let mut state = self.state();
        if !state
            .readable
            .as_ref()
            .is_some_and(|it| it.is_current(range, &head))
        {
            return Err(ChunkReadObstacle::NeedsCore);
        }
        let open = Arc::new(OpenChunk { file, head });
        state.open.put(range, Arc::clone(&open));
        self.metrics.open.set(gauge_value(state.open.len()));
        Ok((range, open))
    }

    fn forget(&self, state: &mut ChunkReaderState, chunk: ChunkRange) {
        state.open.pop(&chunk);
        self.metrics.open.set(gauge_value(state.open.len()));
    }

    fn state(&self) -> MutexGuard<'_, ChunkReaderState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
