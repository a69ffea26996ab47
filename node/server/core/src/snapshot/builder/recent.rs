//! The parts of the latest snapshots that consumers need, so that they are not read back from disk.

use std::collections::VecDeque;

use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_model::table::ReplicatedKvTable;
use raftlog_time::UnixMicros;

/// A replicator's log may begin after a snapshot that its node has replaced since, so more times are remembered than snapshots are kept.
const TIMES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct RecentSnapshotCache {
    /// The last entry of the newest snapshot.
    last: LogIndex,
    /// The consumers in that snapshot.
    table: ReplicatedKvTable,
    /// The last operation of each snapshot and its time, the oldest first.
    times: VecDeque<(OperationIndex, UnixMicros)>,
}

impl RecentSnapshotCache {
    /// Takes the state of the snapshot that ends with the entry `last`.
    pub(super) fn record(&mut self, last: LogIndex, state: &ReplicatedState) {
        if last <= self.last {
            return;
        }
        self.last = last;
        self.table = state.table.clone();
        if self.times.len() == TIMES_MAX {
            self.times.pop_front();
        }
        self.times.push_back((state.operation_index, state.time));
    }

    pub(super) fn table_at(&self, last: LogIndex) -> Option<ReplicatedKvTable> {
        (last == self.last).then(|| self.table.clone())
    }

    pub(super) fn last_before(&self, time: UnixMicros) -> OperationIndex {
        let earlier = self.times.iter().rfind(|(_, own)| *own < time);
        earlier.map_or(OperationIndex(0), |(index, _)| *index)
    }
}
