//! The consumers in a backup. A backup has no operations, so a consumer can continue only from its very end.

use bytes::Bytes;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_consumer_model::stored::{self, StoredConsumer};
use raftlog_core::VerifiedSnapshotBackup;
use raftlog_model::ids::LogIndex;
use raftlog_model::table::ReplicatedKvTableDelta;

/// The replicated state `encoded` of a snapshot at the entry `last`, with the positions of the `caught_up` consumers at its last operation.
/// The result has the same length. `None` if the state is of another version.
pub(super) fn with_positions_at_end(encoded: &Bytes, last: LogIndex, caught_up: &[String]) -> Option<Bytes> {
    let mut state = ReplicatedState::decode(encoded.clone(), last).ok()?;
    let consumers = stored::decode(&state.table).ok()?;
    for name in caught_up {
        let (name, before) = consumers.get_key_value(name.as_str())?;
        let after = StoredConsumer {
            position: state.operation_index,
            ..before.clone()
        };
        state
            .table
            .apply(&ReplicatedKvTableDelta(vec![after.change(name, Some(before))]));
    }
    let mut changed = Vec::with_capacity(encoded.len());
    state.encode(&mut changed);
    (changed.len() == encoded.len()).then(|| changed.into())
}

/// Names the consumers that will stall in a cluster that is restored from this snapshot.
pub(super) fn warn_of_stalls(saved: &VerifiedSnapshotBackup) {
    let last = saved.position.index;
    for (name, consumer) in stored::decode(&saved.table).unwrap_or_default() {
        let first = consumer.first_needed();
        if first <= last {
            eprintln!(
                "raftctl: warning: consumer {name} may need operations from {first} to {last}, and a backup has none: unless a replicator \
                 still has them, it will wait with OUT_OF_RANGE; 'raftctl consumer reset {name} --start {}' gives them up",
                last + 1
            );
        }
    }
}
