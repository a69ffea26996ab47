//! Decodes entries, hard states, operations of replicators and replicated states from arbitrary bytes, with
//! the submissions, attributes and idempotency keys in them. A valid value must survive being encoded and
//! decoded again.
//!
//! The whole input is decoded as each of these types.

use bytes::Bytes;
use raftlog_application::entry::LogEntry;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_history::OperationRecord;
use raftlog_model::ids::LogIndex;
use raftlog_raft::durability::HardState;
use raftlog_replicator::core::LogOperation;
use raftlog_storage::WalRecord;

/// The log index of replicated states.
pub const REPLICATED_STATE_INDEX: u64 = 6;

/// The entry point of this fuzz target.
pub fn entry(data: &[u8]) {
    decoded(Bytes::copy_from_slice(data));
}

/// Whether the input is valid as any of the types.
pub(crate) fn decoded(bytes: Bytes) -> bool {
    let mut is_valid = false;
    if let Ok(entry) = LogEntry::decode(bytes.clone()) {
        let mut written = Vec::new();
        entry.encode(&mut written);
        let mut operations = Vec::new();
        LogOperation::extend_from(&mut operations, &entry.operations());
        assert_eq!(operations.len() as u64, entry.operation_count());
        assert_eq!(LogEntry::decode(written.into()), Ok(entry));
        is_valid = true;
    }
    if let Ok(state) = HardState::decode(bytes.clone()) {
        let mut written = Vec::new();
        state.encode(&mut written);
        assert_eq!(HardState::decode(written.into()), Ok(state));
        is_valid = true;
    }
    if let Ok(replicated_state) = ReplicatedState::decode(bytes.clone(), LogIndex(REPLICATED_STATE_INDEX)) {
        let mut written = Vec::new();
        replicated_state.encode(&mut written);
        let again = ReplicatedState::decode(written.clone().into(), LogIndex(REPLICATED_STATE_INDEX))
            .expect("an encoded state can be decoded");
        let mut rewritten = Vec::new();
        again.encode(&mut rewritten);
        assert_eq!(rewritten, written);
        is_valid = true;
    }
    if let Ok(operation) = <OperationRecord as WalRecord>::decode(bytes) {
        let mut written = Vec::new();
        WalRecord::encode(&operation, &mut written);
        assert_eq!(
            <OperationRecord as WalRecord>::decode(written.into()),
            Ok(operation)
        );
        is_valid = true;
    }
    is_valid
}
