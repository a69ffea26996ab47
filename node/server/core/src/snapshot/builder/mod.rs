//! Builds snapshots. The node requests the state of the executor from its replicator, which chooses the operation. Meanwhile the builder
//! brings a replicated state to the same operation, entry by entry from disk, from the last of its `copies` on. Both are stored.
//!
//! The builder keeps its own replicated state at the newest snapshot, so that it need not read that snapshot back to build the next
//! snapshot. Each call does a bounded amount of work: a batch of entries, or as much of the replicated state as the disk's queue has
//! space for.

mod context;
mod copies;
mod failures;
mod recent;
mod requests;
mod writer;

use std::time::Duration;

use anyhow::bail;
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::LogEntry;
use raftlog_application::keys::IdempotencyKeyTable;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::ids::{LogIndex, OperationIndex, RequestId};
use raftlog_model::table::ReplicatedKvTable;
use raftlog_planted::plant;
use raftlog_raft::message::LogPosition;
use raftlog_storage::snapshots::{
    SnapshotChecksum, SnapshotLengthMode, SnapshotStore, StoredSnapshotManifest,
};
use raftlog_time::{MonotonicTime, UnixMicros};

use super::contents::{SnapshotContentsInfo, SnapshotOrigin};
use crate::api::{
    CompletedSnapshot, ExecutorSnapshotDescriptor, SnapshotChunk, SnapshotFailure, TakeSnapshotError,
    ToReplicator,
};
use crate::log_budget::SnapshotInterval;

pub(crate) use context::{SnapshotBuilderContext, last_submission_boundary};
use copies::RecentReplicatedStates;
use failures::SnapshotFailureTracker;
use recent::RecentSnapshotCache;
use requests::SnapshotRequestQueue;
use writer::SnapshotWriter;

/// Bytes of entries that are applied to the replicated state at once.
const APPLY_BYTES: usize = 256 << 10;
/// After a failed attempt, the next attempt waits this long.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A snapshot for expiry waits this many times as long as the last snapshot took, so that a large state is not copied all the time.
const REST_FACTOR: u32 = 10;

/// Why an attempt failed when the store rejected the snapshot.
const DISPLACED: &str = "another snapshot took its place";
const NOT_COMMITTED: &str =
    "the replicator's state is at an operation that is not known to be committed here";
const DISK_FULL: &str = "the disk is full";
const DISK_SLOW: &str = "the disk does not keep up with the replicator's state";
const DISCONNECTED: &str = "the replicator disconnected";

#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    interval: SnapshotInterval,
    origin: SnapshotOrigin,
    /// The state that the log replicates, up to and including the entry at `applied_through`.
    replicated_state: ReplicatedState,
    applied_through: LogIndex,
    /// Entries from this index on are being read back from disk.
    reading_from: Option<LogIndex>,
    copies: RecentReplicatedStates,
    state: SnapshotBuilderState,
    /// The ID of the builder's last request to the replicator for its state.
    last_state_request: u64,
    /// After a failed attempt, the next attempt starts at this time at the earliest.
    not_before: Option<MonotonicTime>,
    /// See [`REST_FACTOR`].
    rests_until: MonotonicTime,
    requests: SnapshotRequestQueue,
    failures: SnapshotFailureTracker,
    recent: RecentSnapshotCache,
}

#[derive(Debug)]
enum SnapshotBuilderState {
    Idle,
    /// The replicator has a request with this ID, and has not responded.
    Requested(u64),
    Writing(Box<SnapshotWriter>),
}

/// The next action for the builder.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SnapshotBuilderEffect {
    /// Send this to the replicator.
    Send(ToReplicator),
    /// Read these entries, as many as fit into `bytes_max`, then call [`SnapshotBuilder::entries_read`].
    Read {
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
    },
    /// End the stream to the replicator: its state contradicts the log, for this reason.
    Reject(String),
}

impl SnapshotBuilder {
    /// `replicated_state` is the state after the entry at `applied_through`.
    pub(crate) fn new(
        interval: SnapshotInterval,
        origin: SnapshotOrigin,
        replicated_state: ReplicatedState,
        applied_through: LogIndex,
    ) -> Self {
        let mut recent = RecentSnapshotCache::default();
        recent.record(applied_through, &replicated_state);
        Self {
            interval,
            origin,
            replicated_state,
            applied_through,
            reading_from: None,
            copies: RecentReplicatedStates::default(),
            state: SnapshotBuilderState::Idle,
            last_state_request: 0,
            not_before: None,
            rests_until: MonotonicTime::default(),
            requests: SnapshotRequestQueue::default(),
            failures: SnapshotFailureTracker::default(),
            recent,
        }
    }

    /// Takes a request for a snapshot of everything that is executed now: an operation, and the entry of a checkpoint of consumers, which
    /// may follow that operation. `executed` is `None` while no replicator is fed.
    pub(crate) fn request(
        &mut self,
        now: MonotonicTime,
        id: RequestId,
        within: Duration,
        executed: Option<(OperationIndex, LogIndex)>,
    ) {
        if self.requests.add(now, id, within, executed) {
            // A request does not wait for the delay after a failed attempt.
            self.not_before = None;
        }
    }

    pub(crate) fn reject_requests(&mut self, why: &'static str) {
        self.requests.reject_all(why);
    }

    /// The responses to requests that are due.
    pub(crate) fn responses(
        &mut self,
        snapshots: &SnapshotStore,
    ) -> Vec<(RequestId, Result<CompletedSnapshot, TakeSnapshotError>)> {
        if snapshots
            .newest()
            .is_some_and(|newest| newest.index == self.applied_through)
        {
            self.recent.record(self.applied_through, &self.replicated_state);
        }
        let newest = snapshots
            .newest()
            .filter(|_| self.requests.has_pending())
            .and_then(|manifest| {
                let SnapshotContentsInfo { position, origin, .. } =
                    SnapshotContentsInfo::of(manifest).ok()?;
                // After a recovery, the newest snapshot may still belong to the old cluster.
                (origin.cluster == self.origin.cluster).then(|| CompletedSnapshot {
                    manifest: manifest.clone(),
                    position,
                    table: self.recent.table_at(manifest.index),
                })
            });
        self.requests.responses(newest.as_ref())
    }

    /// The last operation of the latest snapshot from before this time; 0 if none is known.
    pub(crate) fn last_before(&self, time: UnixMicros) -> OperationIndex {
        self.recent.last_before(time)
    }

    /// The builder still needs the entries after this entry from the log.
    pub(crate) fn applied_through(&self) -> LogIndex {
        self.applied_through
    }

    /// Whether a snapshot for expiry may begin.
    pub(crate) fn has_rested(&self, now: MonotonicTime) -> bool {
        now >= self.rests_until
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        let deadlines = self.requests.deadline().into_iter().chain(self.not_before);
        deadlines.min().unwrap_or(MonotonicTime::NEVER)
    }

    pub(crate) fn tick(&mut self, now: MonotonicTime) {
        self.not_before = self.not_before.filter(|&at| now < at);
        self.requests.expire(now);
    }

    /// Continues a snapshot, or begins a snapshot that is due.
    pub(crate) fn poll(
        &mut self,
        health: SnapshotBuilderContext<'_>,
        snapshots: &mut SnapshotStore,
        now: MonotonicTime,
    ) -> Vec<SnapshotBuilderEffect> {
        // The disk may be full because of the unfinished snapshot. Also, while a chunk is held, no other message of the replicator is
        // read.
        if matches!(self.state, SnapshotBuilderState::Writing(_)) && snapshots.is_full_disk() {
            self.failures.failed(DISK_FULL);
            self.retry_later(snapshots, now, DISK_FULL);
        }
        self.write_held(snapshots, now);
        let newest = snapshots.newest().map_or(LogIndex(0), |manifest| manifest.index);
        let delaying = snapshots.newest().filter(|_| !health.is_needed);
        let bytes_min = delaying.map_or(0, |manifest| self.interval.bytes_min(manifest.checksum.bytes));
        let mut steps = Vec::new();
        if matches!(self.state, SnapshotBuilderState::Idle)
            && self.not_before.is_none()
            && self.is_due(health, newest, bytes_min)
        {
            self.last_state_request += 1;
            self.state = SnapshotBuilderState::Requested(self.last_state_request);
            steps.push(SnapshotBuilderEffect::Send(ToReplicator::TakeSnapshot {
                id: self.last_state_request,
            }));
        }
        let target = match &self.state {
            SnapshotBuilderState::Writing(writer) => writer.last_index(),
            // A snapshot from the leader may end beyond the known commit index until the log begins after it.
            _ => newest.min(health.committed),
        };
        if self.reading_from.is_none()
            && let Some((index, state)) = self.copies.take(target, health.log)
            && index > self.applied_through
        {
            self.reset(state, index);
        }
        // The replicator has chosen the operation of a requested snapshot, perhaps long ago: the copy before it has to stay.
        if !matches!(self.state, SnapshotBuilderState::Requested(_)) {
            self.copies
                .update(health, self.interval, bytes_min, self.applied_through);
        }
        if self.applied_through < target {
            if self.reading_from.is_none() {
                self.reading_from = Some(self.applied_through + 1);
                steps.push(SnapshotBuilderEffect::Read {
                    first: self.applied_through + 1,
                    last: target,
                    bytes_max: APPLY_BYTES,
                });
            }
        } else if let Err(why) = self.write_replicated_state(snapshots, now) {
            steps.push(SnapshotBuilderEffect::Reject(why.to_string()));
        }
        steps
    }

    /// Whether a snapshot is due. The limit on entries counts only once the log after `newest` has `bytes_min`.
    fn is_due(&self, health: SnapshotBuilderContext<'_>, newest: LogIndex, bytes_min: u64) -> bool {
        let SnapshotBuilderContext { log, log_size, .. } = health;
        let executed = health.executed.filter(|&executed| executed > OperationIndex(0));
        let Some(executed) = executed.filter(|&executed| health.has_committed(executed)) else {
            return false;
        };
        if executed < log.base().operation_index {
            return false;
        }
        let last = health.last_covered(executed);
        let entries = last.since(newest);
        // Operations that were executed when a request arrived may not be durable yet.
        let is_requested = self.requests.wants(executed);
        // An entry may have many operations.
        let since = newest.clamp(log.base().position.index, log.last().index);
        let count = entries.max(executed.since(log.operation_index_at(since)));
        let bytes = log_size.between(newest, last);
        let is_long = count >= self.interval.entries
            || health.moves_history && self.interval.is_long_second_copy(bytes);
        let is_due = is_long && bytes >= bytes_min || bytes >= self.interval.bytes;
        let is_for_erasure = health
            .entry_to_erase
            .is_some_and(|entry| newest < entry && entry <= last);
        let has_reason = is_due || is_for_erasure || health.is_for_expiry || health.lacks_state;
        entries > 0 && (is_requested || has_reason && !health.only_requested)
    }

    /// Takes the entries of a [`SnapshotBuilderEffect::Read`] from `log`.
    pub(crate) fn entries_read(&mut self, entries: &[LogEntry], log: &ReplicaLog) {
        let first = self.reading_from.take();
        assert!(
            !entries.is_empty() || first != Some(self.applied_through + 1),
            "the log keeps entry {} until the snapshot builder has applied it",
            self.applied_through + 1
        );
        for entry in entries {
            if entry.log_index <= self.applied_through {
                continue;
            }
            assert_eq!(
                entry.log_index,
                self.applied_through + 1,
                "entries are read in order"
            );
            self.replicated_state
                .apply_permanently(entry, log.replicated_state());
            self.applied_through = entry.log_index;
        }
    }

    /// Why the last attempts have failed; `None` after a success.
    pub(crate) fn failure(&self) -> Option<&SnapshotFailure> {
        self.failures.current()
    }

    /// Takes a chunk of the replicator's state. An error ends the stream.
    pub(crate) fn chunk(
        &mut self,
        chunk: SnapshotChunk,
        health: SnapshotBuilderContext<'_>,
        snapshots: &mut SnapshotStore,
        now: MonotonicTime,
    ) -> anyhow::Result<()> {
        let taken = self.take_chunk(chunk, health, snapshots, now);
        if let Err(why) = &taken {
            self.abandon(snapshots);
            self.failures.failed(&why.to_string());
        }
        taken
    }

    fn take_chunk(
        &mut self,
        chunk: SnapshotChunk,
        health: SnapshotBuilderContext<'_>,
        snapshots: &mut SnapshotStore,
        now: MonotonicTime,
    ) -> anyhow::Result<()> {
        let order = match &self.state {
            SnapshotBuilderState::Idle => None,
            SnapshotBuilderState::Requested(order) => Some(*order),
            SnapshotBuilderState::Writing(writer) => Some(writer.request_id()),
        };
        if order != Some(chunk.id) {
            // The chunk belongs to an abandoned request.
            return Ok(());
        }
        let SnapshotChunk {
            id,
            snapshot,
            offset,
            data,
        } = chunk;
        match (&self.state, snapshot) {
            (SnapshotBuilderState::Requested(_), Some(state)) => {
                self.begin(id, state, health, snapshots, now)?;
            }
            (SnapshotBuilderState::Writing(_), None) => {}
            (_, None) => {
                bail!("the first chunk of its snapshot does not describe the snapshot");
            }
            (_, Some(_)) => {
                bail!("a snapshot begins before the previous snapshot is complete");
            }
        }
        let SnapshotBuilderState::Writing(writer) = &mut self.state else {
            return Ok(());
        };
        let has_waited = writer.receive(offset, data)?;
        if !has_waited {
            // Holding more than one chunk would take memory without limit.
            self.failures.failed(DISK_SLOW);
            self.retry_later(snapshots, now, DISK_SLOW);
        }
        self.write_held(snapshots, now);
        Ok(())
    }

    /// Whether the replicator may send the next chunk.
    pub(crate) fn is_ready_for_chunk(&self) -> bool {
        !matches!(&self.state, SnapshotBuilderState::Writing(writer) if writer.is_holding())
    }

    fn write_held(&mut self, snapshots: &mut SnapshotStore, now: MonotonicTime) {
        if let SnapshotBuilderState::Writing(writer) = &mut self.state
            && writer.write_held(snapshots).is_err()
        {
            self.retry_later(snapshots, now, DISPLACED);
        }
    }

    /// The replicator has chosen the operation at which it takes the snapshot.
    fn begin(
        &mut self,
        order: u64,
        state: ExecutorSnapshotDescriptor,
        health: SnapshotBuilderContext<'_>,
        snapshots: &mut SnapshotStore,
        now: MonotonicTime,
    ) -> anyhow::Result<()> {
        let log = health.log;
        let position = state.position;
        let held = log.replicated_state().operation_index;
        if position.index > held {
            bail!(
                "its snapshot holds operation {}, but this node's log ends with operation {held}",
                position.index
            );
        }
        let newest = snapshots.newest().map_or(LogIndex(0), |manifest| manifest.index);
        let last = health.last_covered(position.index);
        let is_useful = health.has_committed(position.index) && last > newest && last >= self.applied_through;
        let Some(term) = health.term_of(position).filter(|_| is_useful) else {
            // The replicator went back, the leader's newer snapshot arrived meanwhile, or this node has restarted and does not know yet
            // that all of it is committed.
            self.failures.interrupted(NOT_COMMITTED);
            self.retry_later(snapshots, now, NOT_COMMITTED);
            return Ok(());
        };
        if term != position.term {
            bail!(
                "its snapshot is at operation {} of term {}, which has term {term} in this node's log",
                position.index,
                position.term
            );
        }
        if !log.ends_entry(position.index) {
            bail!(
                "its snapshot ends with operation {}, inside a submission",
                position.index
            );
        }
        let last = LogPosition {
            index: last,
            term: log.term_at(last).unwrap_or(term),
        };
        let contents = SnapshotContentsInfo {
            position,
            state_bytes: state.size,
            origin: self.origin,
        };
        let manifest = StoredSnapshotManifest {
            index: last.index,
            term: last.term,
            metadata: contents.encode(),
            checksum: SnapshotChecksum::default(),
        };
        if let Err(rejected) = snapshots.begin(manifest, SnapshotLengthMode::Unknown) {
            bail!("its snapshot of {} bytes is refused: {rejected}", state.size);
        }
        self.state = SnapshotBuilderState::Writing(Box::new(SnapshotWriter::new(order, last, contents, now)));
        Ok(())
    }

    /// Writes the replicated state once the replicator's state is written. An error ends the stream.
    fn write_replicated_state(
        &mut self,
        snapshots: &mut SnapshotStore,
        now: MonotonicTime,
    ) -> anyhow::Result<()> {
        let SnapshotBuilderState::Writing(writer) = &mut self.state else {
            return Ok(());
        };
        if !writer.wants_replicated_state() {
            return Ok(());
        }
        if let Err(why) = writer.check(&self.replicated_state, self.applied_through) {
            self.failures.failed(&why.to_string());
            self.retry_later(
                snapshots,
                now,
                "the replicator has executed other operations than are committed here",
            );
            return Err(why);
        }
        let state = &mut self.replicated_state;
        plant!(KeysNotInSnapshot, state.keys = IdempotencyKeyTable::default());
        plant!(TableNotInSnapshot, state.table = ReplicatedKvTable::default());
        plant!(OutputsNotInSnapshot, state.outputs = 0);
        plant!(SessionsNotInSnapshot, state.sessions = state.sessions.cleared());
        if writer.write_replicated_state(state, snapshots).is_err() {
            self.retry_later(snapshots, now, DISPLACED);
        }
        Ok(())
    }

    /// A snapshot is on disk. If this builder wrote it, returns its last operation and how long it took.
    pub(crate) fn saved(
        &mut self,
        index: LogIndex,
        now: MonotonicTime,
    ) -> Option<(OperationIndex, Duration)> {
        let SnapshotBuilderState::Writing(writer) = &self.state else {
            return None;
        };
        let (operation, took) = writer.saved(index, now)?;
        self.rests_until = now + took.saturating_mul(REST_FACTOR);
        self.state = SnapshotBuilderState::Idle;
        self.failures = SnapshotFailureTracker::default();
        Some((operation, took))
    }

    /// The stream to the replicator ended. A snapshot whose state is complete is still finished.
    pub(crate) fn stream_closed(&mut self, snapshots: &mut SnapshotStore) {
        let is_incomplete = match &self.state {
            SnapshotBuilderState::Idle => false,
            SnapshotBuilderState::Requested(_) => true,
            SnapshotBuilderState::Writing(writer) => !writer.has_whole_state(),
        };
        if is_incomplete {
            self.abandon(snapshots);
            self.failures.interrupted(DISCONNECTED);
        }
        self.requests.reject_all(DISCONNECTED);
    }

    /// The store receives a snapshot from the leader, which displaces the snapshot that was being written.
    pub(crate) fn displaced(&mut self) {
        self.state = SnapshotBuilderState::Idle;
    }

    /// Continues with the replicated state from one of the copies, or from a snapshot from the leader after which the log now begins.
    pub(crate) fn reset(&mut self, replicated_state: ReplicatedState, applied_through: LogIndex) {
        self.replicated_state = replicated_state;
        self.applied_through = applied_through;
        self.reading_from = None;
    }

    fn retry_later(&mut self, snapshots: &mut SnapshotStore, now: MonotonicTime, why: &'static str) {
        self.abandon(snapshots);
        self.not_before = Some(now + RETRY_DELAY);
        self.requests.reject_all(why);
    }

    fn abandon(&mut self, snapshots: &mut SnapshotStore) {
        if let SnapshotBuilderState::Writing(_) =
            std::mem::replace(&mut self.state, SnapshotBuilderState::Idle)
        {
            snapshots.abandon();
        }
    }
}
