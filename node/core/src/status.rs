//! The status of a node.

use std::sync::Arc;

use raftlog_raft::ids::{LogIndex, OperationIndex, Term};
use raftlog_time::Time;

use super::api::{
    ConditionUse, Disks, KeyUse, ReadCounts, ReplicatorView, RetainedLog, Role, SessionUse, Status,
};
use super::{Node, State};

impl Node {
    /// The node's current status.
    pub fn status(&self, now: Time) -> Status {
        let mut status = self.status_without_cluster();
        match &self.state {
            State::Joining(joining) => {
                status.waiting_for = Some(joining.waiting_for());
                status.was_removed = self.config.was_removed;
            }
            State::Member(member) => member.fill_status(now, &self.store, &mut status),
        }
        status
    }

    fn status_without_cluster(&self) -> Status {
        let wal = &self.store.wal;
        Status {
            cluster_id: None,
            member_id: self.identity.member,
            node: self.config.node,
            role: Role::Unformed,
            term: Term(0),
            leader: None,
            leader_is_live: false,
            commit_index: OperationIndex(0),
            execution_mark: OperationIndex(0),
            last_index: OperationIndex(0),
            persisted_index: OperationIndex(0),
            commit_log_index: LogIndex(0),
            last_log_index: LogIndex(0),
            running_hash: 0,
            commit_hash: None,
            feature_level: None,
            supports: self.config.supports,
            feature_level_holdback: None,
            is_founding: false,
            attributes_from: OperationIndex(0),
            attributes_hash: 0,
            keys: KeyUse::default(),
            conditions: ConditionUse::default(),
            ticks: 0,
            log_time_offset_micros: None,
            configuration: Arc::default(),
            parent: None,
            bootstrap: None,
            is_member: false,
            progress: Vec::new(),
            unreachable: Arc::default(),
            replicator: ReplicatorView::default(),
            elected_by: None,
            disks: Disks {
                full: wal.is_full_disk(),
                ..Disks::default()
            },
            kept: RetainedLog {
                retain_all: self.config.retain_all,
                ..RetainedLog::default()
            },
            snapshot_failure: None,
            waiting_for: None,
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
