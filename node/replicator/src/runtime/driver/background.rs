//! The work that the core leaves to other tasks: compression, the searches of erasures, and the timers of erasures and chunks.

use std::sync::Arc;
use std::time::Duration;

use raftlog_history::{CHUNK_CHECK_INTERVAL, ChunkCompressionJob, ErasureChunkSearch};
use raftlog_model::ids::OperationIndex;
use raftlog_process::clock;
use raftlog_reads::reader::OperationReader;
use raftlog_replicate_log::ErasureProgress;
use tokio::task::{JoinError, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

use crate::core::ReplicatorCoreEvent;

/// An erasure waits this long for others, because they can share its pass.
const ERASURE_DELAY: Duration = Duration::from_mins(10);

pub(in crate::runtime) struct ChunkBackgroundTasks {
    reader: Arc<OperationReader>,
    /// At most one task of each kind.
    tasks: JoinSet<Result<ReplicatorCoreEvent, JoinError>>,
    has_timer: bool,
}

impl ChunkBackgroundTasks {
    pub(in crate::runtime) fn new(reader: Arc<OperationReader>) -> Self {
        let mut background = Self {
            reader,
            tasks: JoinSet::new(),
            has_timer: false,
        };
        background.check_chunks_in(Duration::ZERO);
        background
    }

    fn check_chunks_in(&mut self, delay: Duration) {
        self.tasks.spawn(async move {
            sleep(delay).await;
            Ok(ReplicatorCoreEvent::CheckChunks(clock::wall()))
        });
    }

    pub(super) fn compress(&mut self, work: ChunkCompressionJob) {
        let Some(pause_per_work) = work.pause_per_work() else {
            self.tasks
                .spawn_blocking(|| Ok(ReplicatorCoreEvent::Compressed(work.run())));
            return;
        };
        let commit = self.reader.log().commit();
        self.tasks.spawn(async move {
            let before: OperationIndex = *commit.borrow();
            let began = Instant::now();
            let compressed = spawn_blocking(|| work.run()).await?;
            let has_writers = *commit.borrow() > before;
            if has_writers {
                sleep(began.elapsed() * pause_per_work).await;
            }
            Ok(ReplicatorCoreEvent::Compressed(compressed))
        });
    }

    pub(super) fn search(&mut self, search: ErasureChunkSearch) {
        let reader = Arc::clone(&self.reader);
        self.tasks
            .spawn(async move { Ok(ReplicatorCoreEvent::Searched(reader.search_chunks(&search).await)) });
    }

    /// Clears the reader's cache after a new erasure, and starts the timer if an erasure is not carried out.
    pub(super) fn watch_erasures(&mut self, erasure: ErasureProgress) {
        self.reader.evict_erased(erasure.last);
        if erasure.erased_through < erasure.last && !self.has_timer {
            self.has_timer = true;
            let last = self.reader.log().last_erasure();
            self.tasks.spawn(async move {
                sleep(ERASURE_DELAY).await;
                Ok(ReplicatorCoreEvent::EraseNow(*last.borrow()))
            });
        }
    }

    /// The result of the next task; `None` if none runs. This may be cancelled.
    pub(super) async fn next(&mut self) -> Option<Result<ReplicatorCoreEvent, JoinError>> {
        let event = self.tasks.join_next().await?.flatten();
        match event {
            Ok(ReplicatorCoreEvent::EraseNow(_)) => self.has_timer = false,
            Ok(ReplicatorCoreEvent::CheckChunks(_)) => self.check_chunks_in(CHUNK_CHECK_INTERVAL),
            _ => {}
        }
        Some(event)
    }
}
