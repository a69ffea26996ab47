//! The status of a node.

use std::sync::Arc;

use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_time::MonotonicTime;

use super::api::{
    AppendConditionStats, ConsumerTableStats, DiskProblems, IdempotencyKeyStats, LogRetentionStatus,
    NodeCoreStatus, NodeSoftState, NodeStatusSummary, ObservedReplicatorStatus, ReadIndexCounts,
    ScheduleFiringCounts, SessionStats,
};
use super::{NodeCore, NodeMembershipPhase};

impl NodeCore {
    /// The summary of the node's current status.
    pub fn summary(&self, now: MonotonicTime) -> NodeStatusSummary {
        match &self.state {
            NodeMembershipPhase::Joining(joining) => NodeStatusSummary {
                soft_state: NodeSoftState {
                    disks: DiskProblems {
                        full: self.store.wal.is_full_disk(),
                        ..DiskProblems::default()
                    },
                    waiting_for: Some(joining.waiting_for()),
                    ..NodeSoftState::default()
                },
                ..NodeStatusSummary::default()
            },
            NodeMembershipPhase::Member(member) => member.summary(now),
        }
    }

    /// The node's current status.
    pub fn status(&self, now: MonotonicTime) -> NodeCoreStatus {
        let mut status = self.status_from(self.summary(now));
        match &self.state {
            NodeMembershipPhase::Joining(_) => status.was_removed = self.config.was_removed,
            NodeMembershipPhase::Member(member) => member.fill_status(now, &self.store, &mut status),
        }
        status
    }

    /// The fields that the summary lacks are as for a node without a cluster.
    fn status_from(&self, outline: NodeStatusSummary) -> NodeCoreStatus {
        let wal = &self.store.wal;
        let standing = outline.soft_state;
        NodeCoreStatus {
            cluster_id: standing.cluster_id,
            member_id: self.identity.member,
            node: self.config.node,
            role: standing.role,
            term: standing.term,
            leader: None,
            leader_is_live: standing.leader_is_live,
            commit_index: outline.commit_index,
            execution_mark: OperationIndex(0),
            last_index: outline.last_index,
            persisted_index: OperationIndex(0),
            commit_log_index: outline.commit_log_index,
            last_log_index: LogIndex(0),
            running_hash: 0,
            commit_hash: None,
            feature_level: standing.feature_level,
            supports: self.config.supports,
            feature_level_blocker: None,
            archiver_calls: self.archiver_calls.clone(),
            may_have_schedules: false,
            last_possible_erasure: OperationIndex(0),
            cluster_feature_level: standing.cluster_feature_level,
            lacks_served_level: standing.lacks_served_level,
            version_mismatch: standing.version_mismatch,
            feature_level_after: None,
            attributes_from: OperationIndex(0),
            attributes_hash: 0,
            keys: IdempotencyKeyStats::default(),
            conditions: AppendConditionStats::default(),
            consumers: ConsumerTableStats::default(),
            ticks: 0,
            outputs: 0,
            log_time_offset_micros: None,
            schedule_obstacle: None,
            erasure_obstacle: None,
            expiry: None,
            schedules: None,
            firings: ScheduleFiringCounts::default(),
            configuration: standing.configuration,
            parent: None,
            log_start: None,
            bootstrap: None,
            is_member: standing.is_member,
            progress: Vec::new(),
            unreachable: Arc::default(),
            replicator: ObservedReplicatorStatus::default(),
            machine_health: standing.machine_health,
            elected_by: standing.elected_by,
            disks: standing.disks,
            retention: LogRetentionStatus {
                retain_all: self.config.retain_all || !self.store.has_cap(),
                ..LogRetentionStatus::default()
            },
            snapshot_failure: None,
            waiting_for: standing.waiting_for,
            was_removed: false,
            reads: ReadIndexCounts::default(),
            sessions: SessionStats::default(),
            memory_bytes: 0,
            disk_bytes: wal.disk_bytes(),
            disk_segments: u64::try_from(wal.segments()).unwrap_or(u64::MAX),
            pending_bytes: u64::try_from(wal.pending_bytes()).unwrap_or(u64::MAX),
        }
    }
}
