//! Reads the log of a cluster from its replicators.
//!
//! A recovered cluster continues the log of its parent, also at the same replicators. So the reader asks the replicator for its cluster
//! before it passes operations on. They can then be written even if the whole cluster is lost.
//!
//! An open watch costs the replicator a message for each commit. While the cluster is busy, the reader closes its watch for a moment, and
//! then gets many operations in a few messages.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use raftlog_client::{Endpoint, Error as ClientError, Selection, Watch};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{ArchiveSourceReplicators, ReplicatorFinder, temporary};
use crate::{
    error::ArchiveError,
    source::{ArchiveSourceLogStream, ArchiveSourceReadEvent, ArchiveSourceReadLimit},
};

/// Number of groups of operations that are read ahead of the archiver.
const READ_AHEAD: usize = 2;
/// A group ends with the message in which it reaches this length.
const GROUP_BYTES: usize = 2 << 20;
/// The pause of a reader that has caught up with a busy cluster. The times in the archive may be late by as much.
const PAUSE: Duration = Duration::from_millis(200);
/// A cluster is busy if it commits this many operations within the time of a pause.
const BUSY_OPERATIONS: usize = 16;
/// While nothing arrives, the cluster is checked at this interval: a restored cluster may have a shorter log.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// An idle reader looks for new replicators after this number of checks.
const CHECKS_UNTIL_SEARCH: u32 = 5;

/// The state of the task that reads a cluster's log.
pub(super) struct ArchiverLogReadTask {
    pub(super) replicators: ArchiveSourceReplicators,
    pub(super) finder: Arc<dyn ReplicatorFinder>,
    pub(super) cluster: u64,
}

impl ArchiverLogReadTask {
    /// Waits until the operation `next` cannot be expected from these replicators: they belong to another cluster, the cluster has lost the
    /// operation before it, or it has new replicators.
    async fn wait_until_outdated(&self, next: u64) {
        loop {
            for _ in 0..CHECKS_UNTIL_SEARCH {
                sleep(IDLE_CHECK_INTERVAL).await;
                if let Ok(found) = self.replicators.any_status().await
                    && (found.cluster_id != self.cluster
                        || self.is_rolled_back(found.commit_index, next).await)
                {
                    return;
                }
            }
            let is_new = |replicator| !self.replicators.endpoints.contains(replicator);
            if let Ok(found) = self.finder.find().await
                && found.endpoints.iter().any(is_new)
            {
                return;
            }
        }
    }

    /// Whether the cluster has lost the operation before `next`. A replicator whose commit index, `committed`, is below that operation may
    /// only lag, so the leader has to confirm the loss.
    async fn is_rolled_back(&self, committed: u64, next: u64) -> bool {
        let last = next.saturating_sub(1);
        committed < last
            && matches!(
                self.watch(last, ArchiveSourceReadLimit::Current).next().await,
                Ok(None)
            )
    }

    /// Watches the log from this index on, and does not allow stale reads.
    fn watch(&self, from: u64, until: ArchiveSourceReadLimit) -> Watch {
        let selection = Selection::new().from_index(from);
        self.replicators
            .log
            .watch_selected(selection, until == ArchiveSourceReadLimit::Current)
    }

    /// Sends groups of operations. Returns the reason why there are no more.
    async fn read(
        &self,
        from: u64,
        until: ArchiveSourceReadLimit,
        sender: &mpsc::Sender<SourceReadResult>,
    ) -> SourceReadResult {
        let mut watch = self.watch(from, until);
        let mut next = from;
        let mut pace = CommitRateMeter::new(Instant::now());
        loop {
            let mut group = ArchiverReadAheadBatch::default();
            let end = tokio::select! {
                end = group.fill(&mut watch) => end,
                () = self.wait_until_outdated(next) => return Ok(ArchiveSourceReadEvent::SourceChanged),
            };
            let is_busy = pace.is_busy(group.operations.len(), Instant::now());
            next = watch.next_index().unwrap_or(from);
            let pauses = is_busy && group.is_current && until == ArchiveSourceReadLimit::Stopped;
            if pauses {
                // The new watch connects only when it is read.
                watch = self.watch(next, until);
            }
            if let Some(replicator) = &group.replicator {
                if self.replicators.status(replicator).await?.cluster_id != self.cluster {
                    return Ok(ArchiveSourceReadEvent::SourceChanged);
                }
                // This task is aborted together with the receiver.
                let _ = sender
                    .send(Ok(ArchiveSourceReadEvent::Operations(
                        group.operations,
                        group.cutoffs,
                    )))
                    .await;
            }
            if let Some(end) = end {
                return end;
            }
            if pauses {
                sleep(PAUSE).await;
            }
        }
    }
}

type SourceReadResult = Result<ArchiveSourceReadEvent, ArchiveError>;

/// The operations of consecutive messages.
#[derive(Default)]
struct ArchiverReadAheadBatch {
    operations: Vec<LoggedOperation>,
    cutoffs: ExpiryCutoffs,
    /// The sender of the last message.
    replicator: Option<Endpoint>,
    /// The replicator had no later operations.
    is_current: bool,
}

impl ArchiverReadAheadBatch {
    /// Reads until the group is full or current. Returns the end of the watch, if that comes first.
    async fn fill(&mut self, watch: &mut Watch) -> Option<SourceReadResult> {
        let mut bytes = 0;
        while bytes < GROUP_BYTES && !self.is_current {
            let batch = match watch.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => return Some(Ok(ArchiveSourceReadEvent::End)),
                Err(ClientError::NoLongerHeld { .. }) => {
                    return Some(Ok(ArchiveSourceReadEvent::NoLongerHeld));
                }
                Err(ClientError::OtherPast(_)) => return Some(Ok(ArchiveSourceReadEvent::SourceChanged)),
                Err(error) => return Some(Err(temporary(&error))),
            };
            bytes += batch
                .operations
                .iter()
                .map(LoggedOperation::encoded_len)
                .sum::<usize>();
            self.is_current = batch
                .operations
                .last()
                .is_some_and(|last| last.index >= batch.commit_index);
            for (prefix, cutoff) in watch.cutoffs() {
                self.cutoffs.raise(prefix, OperationIndex(cutoff));
            }
            self.replicator = watch.replicator().cloned();
            self.operations.extend(batch.operations);
        }
        None
    }
}

/// Counts the operations within the time of a pause.
struct CommitRateMeter {
    since: Instant,
    operations: usize,
}

impl CommitRateMeter {
    fn new(since: Instant) -> Self {
        Self { since, operations: 0 }
    }

    fn is_busy(&mut self, arrived: usize, now: Instant) -> bool {
        if now >= self.since + PAUSE {
            *self = Self::new(now);
        }
        self.operations += arrived;
        self.operations >= BUSY_OPERATIONS
    }
}

/// Reads the log in a task of its own, because an interrupted read would have to connect again.
#[derive(Debug)]
pub struct ClusterLogReader {
    receiver: mpsc::Receiver<SourceReadResult>,
    task: JoinHandle<()>,
}

impl ClusterLogReader {
    pub(super) fn start(reading: ArchiverLogReadTask, from: u64, until: ArchiveSourceReadLimit) -> Self {
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        let task = tokio::spawn(async move {
            let end = Box::pin(reading.read(from, until, &sender)).await;
            let _ = sender.send(end).await;
        });
        Self { receiver, task }
    }
}

impl Drop for ClusterLogReader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ArchiveSourceLogStream for ClusterLogReader {
    async fn next(&mut self) -> SourceReadResult {
        let read = self.receiver.recv().await;
        read.unwrap_or_else(|| Err(ArchiveError::temporary("the log was read to its end")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_operations_in_a_short_time_cause_a_pause() {
        let start = Instant::now();
        let mut pace = CommitRateMeter::new(start);
        for (milliseconds, arrived, is_busy) in [
            (0, 10, false),
            (300, 10, false),
            (310, 10, true),
            (510, 900, true),
            (710, 1, false),
        ] {
            let now = start + Duration::from_millis(milliseconds);
            assert_eq!(pace.is_busy(arrived, now), is_busy, "after {milliseconds} ms");
        }
    }
}
