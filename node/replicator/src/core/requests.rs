//! The core's part in requests of clients: reads of the log, and read indexes for linearizable reads.

use std::collections::BTreeMap;

use raftlog_history::{
    DamagedChunk, DiskReadPurpose, OperationFetchError, ReplicatorLogReader, TooManyPendingError,
};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, ReplicatorStreamId};

use super::config::ReplicatorCoreConfig;
use super::effect::{ReadIndexError, ReplicatorCoreEffect};
use super::event::{OperationFetchId, ReadIndexId};

/// A response from memory has about as many operations as this many runs of the executor, which bounds the time that the core spends on it.
const RUNS_PER_RESPONSE: u64 = 2;

/// Requests for committed operations.
#[derive(Debug)]
pub(super) struct PendingOperationFetches {
    /// The requests that wait for the disk, by the number of their read; at most `pending_max`.
    pending: BTreeMap<u64, OperationFetchId>,
    pending_max: usize,
    /// Limits a response from memory.
    operations_max: u64,
    last_read: u64,
}

impl PendingOperationFetches {
    pub(super) fn new(config: &ReplicatorCoreConfig) -> Self {
        Self {
            pending: BTreeMap::new(),
            pending_max: config.fetches_max,
            operations_max: RUNS_PER_RESPONSE * config.execution.run_max().0 as u64,
            last_read: 0,
        }
    }

    /// Responds with committed operations from `from` up to and including `to`, at once or after a read from disk. The response may end
    /// early. It is empty if `from` is 0 or no operation of the range is committed; it does not wait for a commit.
    pub(super) fn fetch(
        &mut self,
        id: OperationFetchId,
        from: OperationIndex,
        to: OperationIndex,
        bytes_max: usize,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) {
        let first = log.first_index();
        let commit = log.commit();
        let last = to.min(commit);
        let last_cached = last.min(from.saturating_add(self.operations_max));
        let result = if from == OperationIndex(0) || from > last {
            Ok(Vec::new())
        } else if from < first {
            Err(OperationFetchError::Compacted { first })
        } else if let Some(operations) = log.cached(from, last_cached, bytes_max) {
            Ok(operations)
        } else if self.pending.len() >= self.pending_max {
            Err(OperationFetchError::Busy(TooManyPendingError(self.pending.len())))
        } else {
            self.last_read += 1;
            self.pending.insert(self.last_read, id);
            if let Some(operations) = log.read(DiskReadPurpose::Fetch(self.last_read), from, last, bytes_max)
            {
                self.read_back(self.last_read, Ok(operations), log, effects);
            }
            return;
        };
        effects.push(ReplicatorCoreEffect::Fetched { id, result, commit });
    }

    pub(super) fn read_back(
        &mut self,
        read: u64,
        result: Result<Vec<LogOperation>, DamagedChunk>,
        log: &ReplicatorLogReader<'_>,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) {
        let Some(id) = self.pending.remove(&read) else {
            return;
        };
        let first = log.first_index();
        let commit = log.commit();
        let result = match result {
            Ok(operations) if operations.is_empty() => Err(OperationFetchError::Compacted { first }),
            result => result.map_err(OperationFetchError::Damaged),
        };
        effects.push(ReplicatorCoreEffect::Fetched { id, result, commit });
    }
}

/// Linearizable reads that wait.
#[derive(Debug)]
pub(super) struct ReadIndexWaiters {
    /// At most `waiting_max`.
    waiting: BTreeMap<ReadIndexId, ReadIndexWaitPhase>,
    waiting_max: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadIndexWaitPhase {
    /// The node was asked for a read index on the open stream.
    ForNode,
    /// The node has returned this index, which is above the commit index here.
    ForCommit(OperationIndex),
}

impl ReadIndexWaiters {
    pub(super) fn new(config: &ReplicatorCoreConfig) -> Self {
        Self {
            waiting: BTreeMap::new(),
            waiting_max: config.read_indexes_max,
        }
    }

    /// Requests a read index from the node on `stream`, if there is one.
    pub(super) fn request(
        &mut self,
        id: ReadIndexId,
        stream: Option<ReplicatorStreamId>,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) {
        let count = self.waiting.len();
        effects.push(match stream {
            _ if count >= self.waiting_max => ReplicatorCoreEffect::ReadIndexReady(
                id,
                Err(ReadIndexError::Busy(TooManyPendingError(count))),
            ),
            None => ReplicatorCoreEffect::ReadIndexReady(id, Err(ReadIndexError::NoLeader)),
            Some(stream) => {
                self.waiting.insert(id, ReadIndexWaitPhase::ForNode);
                ReplicatorCoreEffect::RequestReadIndex(stream, id)
            }
        });
    }

    pub(super) fn abandon(&mut self, id: ReadIndexId) {
        self.waiting.remove(&id);
    }

    pub(super) fn response_received(
        &mut self,
        id: ReadIndexId,
        index: Option<OperationIndex>,
        commit: OperationIndex,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) {
        if self.waiting.get(&id) != Some(&ReadIndexWaitPhase::ForNode) {
            return;
        }
        if let Some(index) = index {
            self.waiting.insert(id, ReadIndexWaitPhase::ForCommit(index));
            self.committed(commit, effects);
        } else {
            self.waiting.remove(&id);
            effects.push(ReplicatorCoreEffect::ReadIndexReady(
                id,
                Err(ReadIndexError::NoLeader),
            ));
        }
    }

    /// Responds to the reads whose index is now committed here.
    pub(super) fn committed(&mut self, commit: OperationIndex, effects: &mut Vec<ReplicatorCoreEffect>) {
        self.waiting.retain(|id, waiting| match waiting {
            ReadIndexWaitPhase::ForCommit(index) if *index <= commit => {
                effects.push(ReplicatorCoreEffect::ReadIndexReady(*id, Ok(*index)));
                false
            }
            _ => true,
        });
    }

    /// Rejects the reads to which the node has not responded.
    pub(super) fn node_disconnected(&mut self, effects: &mut Vec<ReplicatorCoreEffect>) {
        self.waiting.retain(|id, waiting| {
            let gone = *waiting == ReadIndexWaitPhase::ForNode;
            if gone {
                effects.push(ReplicatorCoreEffect::ReadIndexReady(
                    *id,
                    Err(ReadIndexError::NoLeader),
                ));
            }
            !gone
        });
    }
}
