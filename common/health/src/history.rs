//! The history of one member that keeps all operations. [`MemberLogHistoryStatuses`](crate::MemberLogHistoryStatuses) has the rules that need all members.

use raftlog_proto::v1::{HistoryState, KeptHistory, NodeStatus};

/// From this feature level on, history moves to the replicators.
pub const CHUNKS_LEVEL: u32 = 5;

/// The state of the member's history; `None` if it drops old operations.
pub fn state(status: &NodeStatus) -> Option<HistoryState> {
    status.history.map(|history| history.state())
}

/// Whether the member has every operation from its own first index to its own commit index.
pub fn is_intact(status: &NodeStatus) -> bool {
    matches!(
        state(status),
        Some(HistoryState::InLog | HistoryState::InReplicator)
    )
}

/// Whether the member is meant to keep all operations, and is not known to have them.
pub fn is_in_doubt(status: &NodeStatus) -> bool {
    state(status).is_some() && !is_intact(status)
}

/// Whether the node relies on its replicator for old operations.
pub fn has_moved(status: &NodeStatus) -> bool {
    state(status).is_some_and(|state| state != HistoryState::InLog)
}

/// Whether the member is fetching history from other members. Its replicator runs, but does not count as connected meanwhile.
pub fn is_copying(status: &NodeStatus) -> bool {
    matches!(
        state(status),
        Some(HistoryState::Copying | HistoryState::CopyStalled)
    )
}

/// Whether the member lacks history, and does not get it.
pub fn is_lacking(status: &NodeStatus) -> bool {
    matches!(
        state(status),
        Some(HistoryState::CopyStalled | HistoryState::Lacking)
    )
}

/// Whether the member lacks history before its node's log, which an administrator can abandon.
pub fn can_begin_later(status: &NodeStatus) -> bool {
    is_lacking(status) && status.first_index < node_first_index(status)
}

/// Whether a chunk of its replicator is damaged. The node's log may still have the operations.
pub fn is_damaged(status: &NodeStatus) -> bool {
    kept(status).is_some_and(|kept| kept.damaged_first > 0)
}

/// The name of the file of the chunk with these operations.
pub fn chunk_file(first: u64, last: u64) -> String {
    format!("chunk-{first:016x}-{last:016x}")
}

/// The first operation in the node's own log.
pub fn node_first_index(status: &NodeStatus) -> u64 {
    status
        .history
        .map_or(status.first_index, |history| history.node_first_index)
}

pub(crate) fn kept(status: &NodeStatus) -> Option<KeptHistory> {
    status.history?.kept
}
