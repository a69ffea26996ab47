//! Operations that were restored from an archive, and count as executed in the new cluster.
//!
//! A new member passes operations to its replicator long before it has the end of the restored log. So the first restored
//! entry gives the last restored operation, as its sequence in a reserved session. Sessions end where the new cluster
//! begins; from there on, a progress mark before that entry has the same number.

use std::sync::Arc;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::ClientSessionSequence;
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta, TableGroup};

use crate::entry::Payload;
use crate::replicated_state::ReplicatedState;
use crate::session::owner;

/// The ID of the reserved session. No client can use it.
const SESSION: &str = owner::SEPARATOR;

/// The stamp for the first entry of restored operations that end with `last`.
pub fn stamp(last: OperationIndex) -> ClientSessionSequence {
    ClientSessionSequence {
        client_id: SESSION.into(),
        sequence: last.0,
        acknowledged_through: 0,
    }
}

impl ReplicatedState {
    /// The operations up to this index were executed before this cluster began.
    pub fn executed_by_parent(&self) -> OperationIndex {
        match self.parent {
            Some(parent) => self.executed_through.min(parent.operation_index),
            None => OperationIndex(self.sessions.lowest_sequence(SESSION).unwrap_or(0)),
        }
    }

    /// The next entries, after which the log has feature level 4 or higher, and exactly that table.
    pub fn payloads_for_table(&self, table: &ReplicatedKvTable) -> Vec<Payload> {
        let has_split_group = table.to_changes().any(|change| !change.clears);
        let level = if has_split_group {
            FeatureLevel::QUEUE_POOL
        } else {
            FeatureLevel::CONSUMERS
        };
        let raise = (self.feature_level < level).then_some(Payload::FeatureLevel(level));
        if self.table == *table {
            return raise.into_iter().collect();
        }
        let removals =
            (self.table.groups()).map(|(name, _)| KvTableGroupChange::replacing(name, &TableGroup::new()));
        let changes = removals.chain(table.to_changes());
        let changes =
            changes.map(|change| Payload::ConsumerCheckpoint(Arc::new(ReplicatedKvTableDelta(vec![change]))));
        raise.into_iter().chain(changes).collect()
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{ClusterId, LogIndex, Term};
    use raftlog_raft::membership::MembershipConfig;

    use super::*;
    use crate::entry::PlainOperation;

    #[test]
    fn last_restored_operation_is_known_from_the_first_entry_on() {
        let operation = |session| {
            Payload::Operation(PlainOperation {
                data: "op".into(),
                session,
            })
        };
        let mark = |executed_through| Payload::ExecutionProgress { executed_through };
        let recovered = Payload::Recovered {
            parent: ClusterId::new(7).unwrap(),
            configuration: MembershipConfig::default(),
        };
        let log = [
            operation(Some(stamp(OperationIndex(2)))),
            operation(None),
            mark(OperationIndex(2)),
            recovered,
            operation(None),
            mark(OperationIndex(3)),
        ];
        let mut state = ReplicatedState::default();
        assert_eq!(state.executed_by_parent(), OperationIndex(0));
        for (at, payload) in (1..).zip(log) {
            state.apply(&state.next_entry(LogIndex(at), Term(1), payload));
            assert_eq!(state.executed_by_parent(), OperationIndex(2), "entry {at}");
        }
    }
}
