//! The part of a node's status that a member of a cluster knows.

use std::sync::Arc;

use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_raft::RaftRole;
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::api::{
    AppendConditionStats, ConsumerTableStats, DiskProblems, IdempotencyKeyStats, LogRetentionStatus,
    MemberProgress, NodeCoreStatus, NodeRole, NodeSoftState, NodeStatusSummary, SessionStats,
    SnapshotFailure,
};
use crate::store::NodeStorage;

impl JoinedNodeCore {
    pub(crate) fn summary(&self, now: MonotonicTime) -> NodeStatusSummary {
        let raft = &self.raft;
        let log = self.raft.log();
        let feed = &self.replicator.feed;
        let soft_state = NodeSoftState {
            cluster_id: Some(self.membership.cluster),
            role: match raft.role() {
                RaftRole::Follower => NodeRole::Follower,
                RaftRole::PreCandidate => NodeRole::PreCandidate,
                RaftRole::Candidate => NodeRole::Candidate,
                RaftRole::Leader => NodeRole::Leader,
                RaftRole::Learner => NodeRole::Learner,
            },
            term: raft.term(),
            leader: raft.leader(),
            leader_is_live: raft.has_live_leader(now),
            elected_by: raft.elected_by(),
            feature_level: Some(raft.committed_feature_level()),
            cluster_feature_level: raft.cluster_feature_level(),
            lacks_served_level: !raft.has_served_level(),
            configuration: Arc::clone(&self.membership.configuration),
            is_member: raft.committed_configuration().member(raft.id()).is_some(),
            replicator_connected: feed.is_connected(),
            version_mismatch: feed.version_mismatch().cloned(),
            machine_health: self.replicator.machine_health(),
            disks: DiskProblems {
                full: raft.disk_full(),
                stalled: raft.disk_stalled(),
                lack_space: raft.shortage(now).is_some(),
            },
            log_full: raft.log_full(),
            waiting_for: self.problem(),
        };
        NodeStatusSummary {
            soft_state,
            commit_index: log.operation_index_at(raft.commit()),
            commit_log_index: raft.commit(),
            last_index: log.replicated_state().operation_index,
            executed_index: feed.reported_progress().executed_index,
        }
    }

    /// Sets the fields of the status that the summary does not have.
    pub(crate) fn fill_status(&self, now: MonotonicTime, store: &NodeStorage, status: &mut NodeCoreStatus) {
        let raft = &self.raft;
        let log = self.raft.log();
        status.bootstrap = Some(Arc::clone(&self.membership.bootstrap));
        status.parent = self.parent();
        status.log_start = status.parent.and_then(|_| Some(store.start_of_log()?.position));
        status.feature_level_blocker = raft.feature_level_blocker(now);
        status.may_have_schedules = log.state().may_have_schedules();
        status.last_possible_erasure = log.state().last_possible_erasure();
        status.feature_level_after = log.state().committed_feature_level_after();
        status.attributes_from = log.state().committed_attributes_from();
        status.attributes_hash = log.replicated_state().attributes_hash;
        status.keys = self.key_stats();
        let (subjects, lookups) = raft.condition_counts();
        status.conditions = AppendConditionStats {
            subjects: subjects as u64,
            lookups: lookups as u64,
        };
        let table = &log.replicated_state().table;
        status.consumers = ConsumerTableStats {
            count: table.groups().len() as u64,
            bytes: table.bytes() as u64,
            checkpoints: self.replicator.epochs.counts(),
            is_full: self.replicator.epochs.is_full(),
        };
        status.ticks = raft.ticks_appended();
        status.outputs = log.replicated_state().outputs;
        status.log_time_offset_micros = raft.log_time_offset(now);
        status.schedule_obstacle = self.schedule_and_expiry_obstacle(now);
        status.erasure_obstacle = self.erasure_obstacle(now);
        status.expiry = self.expiry_status(now).map(Box::new);
        status.schedules = self.schedule_status(now);
        status.firings = self.replicator.schedules.counts;
        status.leader = self.raft.known_leader();
        status.execution_mark = raft.execution_mark();
        status.persisted_index = log.operation_index_at(raft.persisted_index());
        status.last_log_index = log.last().index;
        status.running_hash = log.replicated_state().running_hash;
        status.commit_hash = log.running_hash_at(raft.commit());
        status.progress = self.member_progress(now);
        status.replicator = self.replicator.machine.replicator_status(&self.replicator.feed);
        status.retention = self.retention_status(store);
        status.snapshot_failure = self.snapshot_failure();
        status.reads = raft.read_counts();
        status.sessions = self.session_stats();
        status.memory_bytes = u64::try_from(log.recent_bytes()).unwrap_or(u64::MAX);
        status.was_removed = self.removed_by().is_some();
    }

    fn key_stats(&self) -> IdempotencyKeyStats {
        let state = self.raft.log().replicated_state();
        IdempotencyKeyStats {
            count: state.keys.len() as u64,
            retained: self.raft.log().state().retained_keys() as u64,
            oldest_age: state.time - state.keys.oldest().unwrap_or(state.time),
            oldest_time: state.keys.oldest(),
        }
    }

    fn session_stats(&self) -> SessionStats {
        let number = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
        let log = self.raft.log();
        SessionStats {
            count: number(log.replicated_state().sessions.len()),
            bytes: number(log.state().session_bytes()),
            evicted: log.state().sessions_evicted(),
            responses_forgotten: log.state().session_responses_forgotten(),
        }
    }

    fn retention_status(&self, store: &NodeStorage) -> LogRetentionStatus {
        let snapshots = store.snapshots.manifests();
        let moved_after = store.history.stored().map(|start| start.position.index);
        LogRetentionStatus {
            retain_all: self.raft.keeps_history(),
            history: self.history,
            first_index: moved_after.unwrap_or(self.raft.history_start().operation_index) + 1,
            log_first_index: self.raft.history_start().operation_index + 1,
            erased_through: store.erased_through(),
            snapshot_index: store
                .newest_contents()
                .map_or(OperationIndex(0), |(_, contents)| contents.position.index),
            snapshot_bytes: snapshots.map(|manifest| manifest.checksum.bytes).sum(),
            log_bytes: self.log_retention.size.total(),
            log_full: self.raft.log_full(),
            unverified_bytes: store.wal.unverified_bytes(),
        }
    }

    /// Why this member gets no new snapshots: the executor's state cannot be copied, or the copy cannot be stored here.
    pub(super) fn snapshot_failure(&self) -> Option<SnapshotFailure> {
        let executor = self.replicator.feed.executor_status();
        let reported = executor.and_then(|executor| executor.snapshot_failure.as_ref());
        let of_executor = reported.map(|failure| SnapshotFailure {
            message: failure.message.clone(),
            attempts: failure.attempts,
        });
        of_executor.or_else(|| self.snapshot_builder.failure().cloned())
    }

    /// A human-readable reason why this member cannot fully participate.
    fn problem(&self) -> Option<String> {
        let supports = self.raft.config().supported_levels;
        if let Some(Err(why)) = self
            .raft
            .unsupported_feature_level()
            .map(|level| supports.check(level))
        {
            return Some(format!("cannot follow its leader: {why}"));
        }
        if let Some(why) = self.raft.rejection() {
            return Some(format!(
                "refuses the entries of its leader: {why}: one of the two logs is corrupt; compare the replicas with \
                 'raftctl verify' before you restart either node"
            ));
        }
        if self.raft.is_suspect() {
            return Some(
                "the end of its log was corrupt; until a leader has sent the committed entries again, its vote counts only if \
                 all other voters vote for the same candidate"
                    .to_owned(),
            );
        }
        if let Some(version) = self.removed_by() {
            return Some(format!(
                "was removed from the cluster with configuration {version}: stop it permanently, or start it again, which moves \
                 its data aside, and add it as a new member"
            ));
        }
        if let Some(why) = self.history_gap() {
            return Some(why);
        }
        if self.replicator.feed.waits_for_snapshot() {
            return Some(
                "its replicator's executor needs a newer snapshot than this node has, and waits for the leader's snapshot"
                    .to_owned(),
            );
        }
        let held = self.raft.log().replicated_state().operation_index;
        self.replicator.feed.waits_for().map(|index| {
            format!("its replicator has committed operations up to index {index}, but this node's log ends at index {held}")
        })
    }

    fn member_progress(&self, now: MonotonicTime) -> Vec<MemberProgress> {
        let of = |(member_id, progress): (MemberId, &raftlog_raft::FollowerProgress)| MemberProgress {
            member_id,
            node: self.membership.node_of(member_id),
            match_log_index: progress.match_index,
            last_contact: now - progress.acknowledged.at,
            in_flight_bytes: u64::try_from(progress.in_flight_bytes()).unwrap_or(u64::MAX),
            caught_up: self.raft.is_caught_up(now, member_id),
            supports: progress.reported.supports,
            execution_fails: progress.execution.fails,
            replicator_level: progress.reported.replicator_level,
            clock_offset_micros: self.raft.clock_offset(member_id),
            log_kept_entries: self.catching_up.held_back_for(member_id),
            retain_all: progress.reported.history_after.is_some(),
            waits_for_history_of: self
                .raft
                .history_holder(now, member_id)
                .map(|holder| self.membership.node_of(holder)),
        };
        self.raft.progress().map(of).collect()
    }
}
