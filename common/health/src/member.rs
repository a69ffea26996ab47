//! The rules that need the status of a single node. What a replicator has reported counts only while it is connected.

use raftlog_proto::v1::{
    ExecutionBacklog, ExecutionPace, ExecutorStatus, Member, MemberProgress, NodeStatus, NotReadyKind,
    ParkingStatus, ReplicatorStatus, Role, VolumeForecast,
};

use crate::volume;

/// Whether the node considers itself the leader.
pub fn leads(status: &NodeStatus) -> bool {
    status.role() == Role::Leader
}

/// The number of the node that this node considers the leader.
pub fn leader(status: &NodeStatus) -> Option<u32> {
    status.leader.as_ref().map(|leader| leader.node)
}

/// Whether the node leads with a majority, or hears from the leader. Only its reason for not being ready tells this, because a node that
/// has just lost its leader still reports that leader.
pub(crate) fn hears_leader(status: &NodeStatus) -> bool {
    status.leader.is_some() && !has_reason(status, NotReadyKind::NoLeader)
}

/// Whether the node was removed from its cluster. Such a node remembers its last leader and configuration for ever.
pub fn is_removed(status: &NodeStatus) -> bool {
    has_reason(status, NotReadyKind::Removed)
}

fn has_reason(status: &NodeStatus, kind: NotReadyKind) -> bool {
    status
        .not_ready_reasons
        .iter()
        .any(|reason| reason.kind() == kind)
}

/// Why it is not ready, in one line, without the reasons of these kinds.
pub(crate) fn reasons_except(status: &NodeStatus, kinds: &[NotReadyKind]) -> String {
    let reasons = status
        .not_ready_reasons
        .iter()
        .filter(|reason| !kinds.contains(&reason.kind()));
    let messages: Vec<&str> = reasons.map(|reason| reason.message.as_str()).collect();
    messages.join("; ")
}

/// Why this learner should not become a voter now, even if it has the leader's log.
pub fn promotion_obstacle(status: &NodeStatus) -> Option<String> {
    let reasons = reasons_except(status, &[]);
    let hint = if has_reason(status, NotReadyKind::ReplicatorDisconnected) {
        " (it may be down, or have the data of another cluster: see the node's log)"
    } else {
        ""
    };
    (!reasons.is_empty()).then(|| format!("node {} is not ready: {reasons}{hint}", status.node))
}

/// The members in its configuration.
pub fn configuration(status: &NodeStatus) -> &[Member] {
    status
        .configuration
        .as_ref()
        .map_or(&[], |configuration| &configuration.members)
}

/// Whether the node says that it cannot reach a member.
pub fn fails_to_reach(status: &NodeStatus, member_id: u64) -> bool {
    status
        .unreachable
        .iter()
        .any(|other| other.member_id == member_id)
}

/// The members that it cannot reach, one line each.
pub fn failed_connections(status: &NodeStatus) -> impl Iterator<Item = String> {
    status.unreachable.iter().map(|other| {
        format!(
            "node {} cannot reach node {} at {}: {}",
            status.node, other.node, other.peer_address, other.message
        )
    })
}

/// Why a node stores no new entries, the more urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberSpaceShortage {
    /// The disk of the node is full.
    Disk,
    /// The log of the node has reached its maximum size, as its replicator does not execute.
    Log,
}

/// The kind of space that the node lacks, if any.
pub fn space_shortage(status: &NodeStatus) -> Option<MemberSpaceShortage> {
    status
        .disk_full
        .then_some(MemberSpaceShortage::Disk)
        .or(status.log_full.then_some(MemberSpaceShortage::Log))
}

/// The used part of its volume, rounded down; `None` if it does not report that.
pub fn disk_percent(status: &NodeStatus) -> Option<u8> {
    let used = status.disk_bytes.saturating_sub(status.disk_free_bytes);
    let percent = (u128::from(used) * 100).checked_div(status.disk_bytes.into())?;
    u8::try_from(percent).ok()
}

/// The volume of the node or of its replicator that is filling, or the one that is full first if both are. `None` once the disk is full.
pub fn filling_volume(status: &NodeStatus) -> Option<&VolumeForecast> {
    let volumes = status.volume.iter().chain(volume::of_replicator(status));
    volumes
        .filter(|volume| volume.filling && !status.disk_full)
        .min_by_key(|volume| volume::urgency(volume))
}

/// The status of the node's replicator, while that is connected.
pub fn replicator(status: &NodeStatus) -> Option<&ReplicatorStatus> {
    status
        .replicator
        .as_ref()
        .filter(|replicator| replicator.connected)
}

/// HOST:PORT of its replicator for clients, connected or not; empty if it does not know that.
pub fn replicator_address(status: &NodeStatus) -> &str {
    status
        .replicator
        .as_ref()
        .map_or("", |replicator| &replicator.client_address)
}

/// The executor of its replicator.
pub fn executor(status: &NodeStatus) -> Option<&ExecutorStatus> {
    replicator(status)?.executor.as_ref()
}

/// The first operation that its state machine has applied again with another result than before.
pub fn changed_result(status: &NodeStatus) -> Option<u64> {
    Some(executor(status)?.changed_result_index).filter(|index| *index > 0)
}

/// An operation for which a majority agrees on another result than its state machine gave.
pub fn minority_result(status: &NodeStatus) -> Option<u64> {
    Some(executor(status)?.minority_result_index).filter(|index| *index > 0)
}

/// The first output in the log that its state machine has not emitted like that.
pub fn differing_output(status: &NodeStatus) -> Option<u64> {
    Some(executor(status)?.differing_output_index).filter(|index| *index > 0)
}

/// The fields whose stored values its state machine has dropped in a restore.
pub fn dropped_fields(status: &NodeStatus) -> &[String] {
    executor(status).map_or(&[], |executor| &executor.dropped_fields)
}

/// The parked operations of its replicator.
pub fn parking(status: &NodeStatus) -> Option<&ParkingStatus> {
    executor(status)?.parking.as_ref()
}

/// The last operation that its replicator has executed.
pub fn executed_index(status: &NodeStatus) -> Option<u64> {
    replicator(status).map(|replicator| replicator.executed_index)
}

/// Whether its replicator leaves execution to that of the leader.
pub fn defers_execution_to_leader(status: &NodeStatus) -> bool {
    !leads(status) && executor(status).is_some_and(|executor| executor.on_leader)
}

/// The number of committed operations that wait for its replicator.
pub fn waiting(status: &NodeStatus) -> u64 {
    executed_index(status).map_or(0, |executed| status.commit_index.saturating_sub(executed))
}

/// How long committed operations wait for execution.
pub(crate) fn backlog(status: &NodeStatus) -> ExecutionBacklog {
    replicator(status)
        .and_then(|replicator| replicator.backlog)
        .unwrap_or_default()
}

/// How an executor fails to keep up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecutorLag {
    /// It is slower than the writes.
    Slow,
    /// It completes nothing.
    Stalled,
}

/// Whether its executor fails to keep up: its node says so, or more than `operations_max` wait. Under load, many wait for a moment, so a
/// caller that looks once needs a higher limit than one that watches. A replicator that leaves execution to the leader's is not to blame.
pub fn lag(status: &NodeStatus, operations_max: u64) -> Option<ExecutorLag> {
    match backlog(status).pace() {
        _ if defers_execution_to_leader(status) => None,
        ExecutionPace::Stalled => Some(ExecutorLag::Stalled),
        ExecutionPace::Behind => Some(ExecutorLag::Slow),
        ExecutionPace::KeepsUp | ExecutionPace::Unspecified => {
            (waiting(status) > operations_max).then_some(ExecutorLag::Slow)
        }
    }
}

/// The highest feature level that its replicator supports, if it knows that.
pub fn replicator_feature_level(status: &NodeStatus) -> Option<u32> {
    Some(status.replicator.as_ref()?.feature_level_max).filter(|level| *level > 0)
}

/// The node's line about a replicator whose version is not its own.
pub fn replicator_version_mismatch(status: &NodeStatus) -> Option<&str> {
    let mut reasons = status.not_ready_reasons.iter();
    let reason = reasons.find(|reason| reason.kind() == NotReadyKind::ReplicatorVersion)?;
    Some(&reason.message)
}

/// On a leader: the other members that have reported their feature levels and settings to it.
pub fn followers(status: &NodeStatus) -> impl Iterator<Item = &MemberProgress> {
    status
        .progress
        .iter()
        .filter(|progress| progress.feature_level_max != 0)
}

/// The index from which the node's replicator has all operations.
pub fn history_from(status: &NodeStatus) -> Option<u64> {
    Some(replicator(status)?.first_index).filter(|first| *first > 0)
}

/// Whether its replicator drops no operations.
pub fn replicator_keeps_history(status: &NodeStatus) -> Option<bool> {
    Some(replicator(status)?.retain_all)
}

/// Whether neither the node nor, as far as it is known, its replicator drops operations.
pub fn keeps_history(status: &NodeStatus) -> bool {
    status.retain_all && replicator_keeps_history(status) != Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_use_of_any_volume_is_a_percentage() {
        for (all, free, expected) in [
            (0, 0, None),
            (0, 7, None),
            (u64::MAX, 0, Some(100)),
            (u64::MAX, u64::MAX, Some(0)),
            (10, 11, Some(0)),
            (1_000, 1, Some(99)),
        ] {
            let status = NodeStatus {
                disk_bytes: all,
                disk_free_bytes: free,
                ..NodeStatus::default()
            };
            assert_eq!(disk_percent(&status), expected, "{free} of {all}");
        }
    }
}
