//! The history of one member that keeps all operations. [`MemberLogHistoryStatuses`](crate::MemberLogHistoryStatuses) has the rules that need all members.

use raftlog_proto::v1::{HistoryState, HistoryStatus, KeptHistory, NodeStatus};
use serde::Serialize;

use crate::words;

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

/// The field `history` in the JSON of a node's status. Values that are not known are `null`.
#[derive(Debug, Serialize)]
pub struct HistoryStatusJson {
    state: &'static str,
    node_first_index: u64,
    node_log_bytes: u64,
    kept_through: Option<u64>,
    sealed_through: Option<u64>,
    chunk_bytes: Option<u64>,
    log_bytes: Option<u64>,
    unverified_bytes: Option<u64>,
    scrub_time: Option<String>,
    damaged_first: Option<u64>,
    damaged_last: Option<u64>,
    copied_through: Option<u64>,
    copy_target: Option<u64>,
    last_erasure: Option<u64>,
    erased_through: Option<u64>,
    erasure_blocked: Option<bool>,
}

impl From<HistoryStatus> for HistoryStatusJson {
    fn from(history: HistoryStatus) -> Self {
        let kept = history.kept;
        let damaged = kept.filter(|kept| kept.damaged_first > 0);
        let is_copying = history.copy_target > 0;
        Self {
            state: match history.state() {
                HistoryState::InLog => "in_log",
                HistoryState::InReplicator => "in_replicator",
                HistoryState::Unknown | HistoryState::Unspecified => "unknown",
                HistoryState::Copying => "copying",
                HistoryState::CopyStalled => "copy_stalled",
                HistoryState::Lacking => "lacking",
                HistoryState::Damaged => "damaged",
            },
            node_first_index: history.node_first_index,
            node_log_bytes: history.node_log_bytes,
            kept_through: kept.map(|kept| kept.kept_through),
            sealed_through: kept.map(|kept| kept.sealed_through),
            chunk_bytes: kept.map(|kept| kept.chunk_bytes),
            log_bytes: kept.map(|kept| kept.log_bytes),
            unverified_bytes: kept.map(|kept| kept.unverified_bytes),
            scrub_time: kept.and_then(|kept| words::rfc3339(kept.scrub_time_micros)),
            damaged_first: damaged.map(|kept| kept.damaged_first),
            damaged_last: damaged.map(|kept| kept.damaged_last),
            copied_through: is_copying.then_some(history.copied_through),
            copy_target: is_copying.then_some(history.copy_target),
            last_erasure: kept.map(|kept| kept.last_erasure),
            erased_through: kept.and(Some(history.erased_through)),
            erasure_blocked: kept.map(|kept| kept.erasure_blocked),
        }
    }
}
