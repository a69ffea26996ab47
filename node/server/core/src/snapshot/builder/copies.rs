//! Copies of the log's replicated state. A snapshot begins with the last copy before its operation, so that the builder reads only the
//! entries after that copy from disk, instead of all entries since the previous snapshot.

use std::collections::VecDeque;

use raftlog_application::consensus::ReplicaLog;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::ids::LogIndex;
use raftlog_raft::message::LogPosition;

use super::SnapshotBuilderContext;
use crate::log_budget::SnapshotInterval;

/// Number of copies that are made between two snapshots.
const PER_SNAPSHOT: u64 = 32;
/// Maximum number of copies in memory. No more are made until the replicator has executed the operations before them.
const KEPT_MAX: usize = 4;
/// Sessions that take more memory are copied only once, just before a snapshot is due: each copy delays commits.
const CHEAP_BYTES_MAX: usize = 512 << 10;
/// After a change of the table, a copy is due with this much log, because checkpoints are slow to apply again.
const CHECKPOINTS_BYTES_MAX: u64 = 2 << 20;
/// With more idempotency keys, there are no copies. They would double tens of megabytes.
const KEYS_MAX: usize = 8_192;

/// The replicated state after some recent entries, oldest first. The entries may be uncommitted.
#[derive(Debug, Default)]
pub(super) struct RecentReplicatedStates(VecDeque<(LogPosition, ReplicatedState)>);

impl RecentReplicatedStates {
    /// Makes a copy if that is due. The builder's own state is at `applied_through`, and the next snapshot waits for `bytes_min` of log.
    pub(super) fn update(
        &mut self,
        health: SnapshotBuilderContext<'_>,
        interval: SnapshotInterval,
        bytes_min: u64,
        applied_through: LogIndex,
    ) {
        let SnapshotBuilderContext {
            log,
            log_size,
            committed,
            executed,
            ..
        } = health;
        // The replicator chooses no operation before those that it has executed. A snapshot ends with no uncommitted entry.
        while self
            .0
            .get(1)
            .is_some_and(|(at, next)| Some(next.operation_index) <= executed && at.index <= committed)
        {
            self.0.pop_front();
        }
        let previous = self.0.back().map_or(applied_through, |(at, _)| at.index);
        let last = log.last();
        let state = log.replicated_state();
        let entries = last.index.since(previous);
        // The interval between two snapshots has `PER_SNAPSHOT` parts. This tells whether a range of entries exceeds that many `parts`.
        let exceed = |after: LogIndex, through: LogIndex, parts: u64| {
            let operations =
                |at: LogIndex| log.operation_index_at(at.clamp(log.base().position.index, last.index));
            // An entry may have many operations.
            let count = through
                .since(after)
                .max(operations(through).since(operations(after)));
            count > interval.entries / PER_SNAPSHOT * parts
                || log_size.between(after, through) > interval.bytes / PER_SNAPSHOT * parts
        };
        let is_cheap = state.sessions.len() as u64 <= entries && state.sessions.bytes() <= CHEAP_BYTES_MAX;
        let near_bytes_min = bytes_min.min(interval.bytes) / PER_SNAPSHOT * (PER_SNAPSHOT - 1);
        let is_near_snapshot = |at| {
            exceed(applied_through, at, PER_SNAPSHOT - 1)
                && log_size.between(applied_through, at) >= near_bytes_min
        };
        let has_checkpoints = self.0.back().map_or(0, |(_, copy)| copy.table_revision)
            != state.table_revision
            && log_size.between(previous, last.index) > CHECKPOINTS_BYTES_MAX;
        let is_due = if is_cheap {
            exceed(previous, last.index, 1) || has_checkpoints
        } else {
            exceed(previous, last.index, 1) && is_near_snapshot(last.index) && !is_near_snapshot(previous)
        };
        if is_due && state.keys.len() <= KEYS_MAX && self.0.len() < KEPT_MAX {
            self.0.push_back((last, state.clone()));
        }
    }

    /// Removes the copies up to a committed entry, and returns the last of them whose entry was not truncated (Raft 5.3).
    pub(super) fn take(
        &mut self,
        through: LogIndex,
        log: &ReplicaLog,
    ) -> Option<(LogIndex, ReplicatedState)> {
        std::iter::from_fn(|| self.0.pop_front_if(|(at, _)| at.index <= through))
            .filter(|(at, _)| log.term_at(at.index) == Some(at.term))
            .map(|(at, state)| (at.index, state))
            .last()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftlog_application::entry::{Payload, PlainOperation};
    use raftlog_model::feature::FeatureLevel;
    use raftlog_model::ids::{OperationIndex, Term};
    use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTableDelta};

    use super::*;
    use crate::log_size::LogSizeEstimator;

    /// Appends operations up to that index, with a copy after every tenth.
    fn append(
        copies: &mut RecentReplicatedStates,
        log: &mut ReplicaLog,
        through: u64,
        term: Term,
        executed: u64,
    ) {
        for index in (log.last().index + 1).through(LogIndex(through)) {
            let operation = Payload::Operation(PlainOperation {
                data: "op".into(),
                session: None,
            });
            log.push(log.replicated_state().next_entry(index, term, operation));
            update(copies, log, &LogSizeEstimator::new(LogIndex(0), 1), executed);
        }
    }

    fn update(
        copies: &mut RecentReplicatedStates,
        log: &ReplicaLog,
        log_size: &LogSizeEstimator,
        executed: u64,
    ) {
        let interval = SnapshotInterval {
            entries: 9 * PER_SNAPSHOT,
            bytes: u64::MAX,
            size_multiple: 0,
        };
        let health = SnapshotBuilderContext {
            moves_history: false,
            log,
            log_size,
            committed: LogIndex(executed),
            executed: Some(OperationIndex(executed)),
            only_requested: false,
            lacks_state: false,
            is_for_expiry: false,
            is_needed: false,
            entry_to_erase: None,
        };
        copies.update(health, interval, 0, LogIndex(0));
    }

    #[test]
    fn checkpoints_of_a_large_table_need_not_be_applied_again() {
        let mut copies = RecentReplicatedStates::default();
        let state = ReplicatedState {
            feature_level: FeatureLevel::QUEUE_POOL,
            ..ReplicatedState::default()
        };
        let mut log = ReplicaLog::new(state, 0);
        let mut log_size = LogSizeEstimator::new(LogIndex(0), 1);
        for index in (1..=12).map(LogIndex) {
            let key = |number: u8| Bytes::from(format!("q{index}/{number}"));
            let rows = (0..10).map(|number| (key(number), Some(Bytes::from(vec![0; 60_000]))));
            let changes = ReplicatedKvTableDelta(vec![KvTableGroupChange {
                name: "jobs".into(),
                clears: false,
                values: rows.collect(),
            }]);
            let checkpoint = Payload::ConsumerCheckpoint(changes.into());
            let entry = log.replicated_state().next_entry(index, Term(1), checkpoint);
            log_size.push(&entry);
            log.push(entry);
            update(&mut copies, &log, &log_size, index.0 - 1);
        }
        assert!(copies.0.iter().map(|(at, _)| at.index.0).eq([8, 12]));
    }

    #[test]
    fn copies_stay_near_the_executed_operation() {
        let mut copies = RecentReplicatedStates::default();
        let mut log = ReplicaLog::new(ReplicatedState::default(), 0);
        append(&mut copies, &mut log, 200, Term(1), 55);
        assert!(copies.0.iter().map(|(at, _)| at.index.0).eq([50, 60, 70, 80]));
        assert_eq!(copies.take(LogIndex(49), &log), None);
        let (index, state) = copies.take(LogIndex(69), &log).unwrap();
        assert_eq!(
            (index, Some(state.running_hash)),
            (LogIndex(60), log.running_hash_at(LogIndex(60)))
        );
    }

    #[test]
    fn many_sessions_are_copied_once_before_a_snapshot_is_due() {
        let mut copies = RecentReplicatedStates::default();
        let mut log = ReplicaLog::new(ReplicatedState::default(), 0);
        for index in (1..=200).map(LogIndex) {
            log.push(
                log.replicated_state()
                    .next_entry(index, Term(1), Payload::SessionOpened),
            );
        }
        // This stands for the last copy that was made while there were few sessions.
        copies.0.push_back((log.last(), ReplicatedState::default()));
        append(&mut copies, &mut log, 390, Term(1), 0);
        assert!(copies.0.iter().map(|(at, _)| at.index.0).eq([200, 280]));
    }

    #[test]
    fn copy_of_a_truncated_entry_is_not_used() {
        let mut copies = RecentReplicatedStates::default();
        let mut log = ReplicaLog::new(ReplicatedState::default(), 0);
        append(&mut copies, &mut log, 25, Term(1), 0);
        log.truncate(LogIndex(15));
        append(&mut copies, &mut log, 25, Term(2), 0);
        assert_eq!(copies.take(LogIndex(25), &log).unwrap().0, LogIndex(10));
    }
}
