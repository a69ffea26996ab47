//! The status of a node.

use std::sync::Arc;

use raftlog_raft::ids::{LogIndex, OperationIndex};
use raftlog_time::MonotonicTime;

use super::api::{
    ConditionUse, ConsumerUse, Disks, KeyUse, Outline, ReadCounts, ReplicatorView, RetainedLog, SessionUse,
    Standing, Status,
};
use super::{Node, State};

impl Node {
    /// The outline of the node's current status.
    pub fn outline(&self, now: MonotonicTime) -> Outline {
        match &self.state {
            State::Joining(joining) => Outline {
                standing: Standing {
                    disks: Disks {
                        full: self.store.wal.is_full_disk(),
                        ..Disks::default()
                    },
                    waiting_for: Some(joining.waiting_for()),
                    ..Standing::default()
                },
                ..Outline::default()
            },
            State::Member(member) => member.outline(now),
        }
    }

    /// The node's current status.
    pub fn status(&self, now: MonotonicTime) -> Status {
        let mut status = self.status_from(self.outline(now));
        match &self.state {
            State::Joining(_) => status.was_removed = self.config.was_removed,
            State::Member(member) => member.fill_status(now, &self.store, &mut status),
        }
        status
    }

    /// The fields that the outline lacks are as for a node without a cluster.
    fn status_from(&self, outline: Outline) -> Status {
        let wal = &self.store.wal;
        let standing = outline.standing;
        Status {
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
            feature_level_holdback: None,
            is_founding: standing.is_founding,
            attributes_from: OperationIndex(0),
            attributes_hash: 0,
            keys: KeyUse::default(),
            conditions: ConditionUse::default(),
            consumers: ConsumerUse::default(),
            ticks: 0,
            outputs: 0,
            log_time_offset_micros: None,
            configuration: standing.configuration,
            parent: None,
            bootstrap: None,
            is_member: standing.is_member,
            progress: Vec::new(),
            unreachable: Arc::default(),
            replicator: ReplicatorView::default(),
            soundness: standing.soundness,
            elected_by: standing.elected_by,
            disks: standing.disks,
            kept: RetainedLog {
                retain_all: self.config.retain_all,
                ..RetainedLog::default()
            },
            snapshot_failure: None,
            waiting_for: standing.waiting_for,
            was_removed: false,
            reads: ReadCounts::default(),
            sessions: SessionUse::default(),
            memory_bytes: 0,
            disk_bytes: wal.disk_bytes(),
            disk_segments: u64::try_from(wal.segments()).unwrap_or(u64::MAX),
            pending_bytes: u64::try_from(wal.pending_bytes()).unwrap_or(u64::MAX),
        }
    }
}
