//! What the replicator tells its node and its status ports about itself.

use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{ReplicatorPosition, ReplicatorProgress};

use super::ReplicatorCore;
use crate::core::node_stream::partial_submission::PartialSubmission;
use crate::core::status::{ReplicatorCoreStatus, ReplicatorReadiness};

impl ReplicatorCore {
    /// The position that a node receives when it connects.
    pub fn position(&self) -> ReplicatorPosition {
        let first = self.log.first_index();
        let commit = self.log.commit();
        ReplicatorPosition {
            cluster_id: self.pairing.cluster(),
            member_id: self.pairing.member(),
            first_index: if commit.index < first {
                OperationIndex(0)
            } else {
                first
            },
            commit,
            executed: self.execution.executed(),
            needs_state: self.execution.needs_state(),
            on_leader: self.execution.is_on_leader(),
            client_port: self.config.client_port,
            executes_all: self.config.execution.parks && !self.execution.is_on_leader(),
            awaits_snapshot: self.wants_snapshot(),
            lacking_operation: self.lacking_operation(),
            directory_level: self.log.durable_state().feature_level(),
            cap: self.config.log.cap,
            base: self.log.base(),
        }
    }

    /// The indexes that the node is told whenever they change.
    pub fn progress(&self) -> ReplicatorProgress {
        let on_disk = self.log.writing().durable_executed();
        let waiting = self.link.partial_submission().and_then(PartialSubmission::last);
        ReplicatorProgress {
            last_index: waiting.map_or(self.log.commit().index, |operation| operation.index),
            commit_index: self.log.commit().index,
            executed_index: self.execution.executed().index,
            durable_executed_index: self.execution.durable_executed(on_disk).index,
            leading_term: self.execution.leader_term(),
            first_index: self.log.first_index(),
            disk_full: self.log.is_disk_full(),
            wake_at: self.execution.wake_at(),
            parking_proposal: self.parking.last_proposal(),
            last_output: self.execution.last_output(),
            history: self.log.kept_history(),
            wanted_snapshot: if self.config.execution.executor.has_state() {
                self.log.expirable_through()
            } else {
                OperationIndex(0)
            },
        }
    }

    /// Whether this report of progress may wait for the next. It may if it differs from the one that the node was `told` only in the last
    /// index and the commit index, and the executor is about to report on those operations. If the executor takes long, the wait ends
    /// with the next write: after
    /// [`ReplicatorLogConfig::write_delay`](raftlog_history::ReplicatorLogConfig::write_delay), or well before the node has to stop sending.
    pub fn may_delay(&self, progress: ReplicatorProgress, told: ReplicatorProgress) -> bool {
        let confirmed = ReplicatorProgress {
            last_index: progress.last_index,
            commit_index: progress.commit_index,
            ..told
        };
        progress == confirmed && self.execution.operations() > 0 && self.log.writing().unwritten_bytes() > 0
    }

    /// The values for `/status` and metrics.
    pub fn status(&self) -> ReplicatorCoreStatus {
        let position = self.position();
        let wal = self.log.wal();
        let writing = self.log.writing();
        let compaction = self.log.compaction();
        ReplicatorCoreStatus {
            node: self.config.log.node,
            cluster: position.cluster_id,
            parent: self.link.parent(),
            member: position.member_id,
            connected: self.link.stream().map(|_| self.config.log.node),
            compacted_through: self.log.dropped(),
            before_first: self.log.before_first(),
            held_schedule: self.log.held_schedule(),
            history_room_bytes: compaction.room_bytes(),
            history_cut_short: compaction.is_cut_short(),
            retain_all: self.log.keeps_history(),
            first_index: position.first_index,
            commit: position.commit,
            attributes_from: self.log.committed_attributes_from(),
            executed: position.executed,
            durable_executed: self.progress().durable_executed_index,
            mark: self.execution.mark().map(|mark| mark.index),
            executes_in: self.execution.leader_term(),
            snapshot_kept: compaction.snapshot_kept(),
            persisted: writing.persisted(),
            executing_operations: self.execution.operations(),
            parked: self.parking.counts(),
            waits_for_executor: self.waits_for_executor(),
            unpersisted_bytes: writing.unpersisted_bytes()
                + self.deferred.bytes()
                + self.link.partial_submission().map_or(0, PartialSubmission::bytes),
            cached_bytes: self.log.cached_bytes(),
            wal_bytes: wal.disk_bytes(),
            chunk_bytes: self.log.chunk_bytes(),
            erasure: self.erasure(),
            audit: self.log.audit_status(),
            scrubs: self.log.scrubs(),
            chunks_to_erase: self.log.chunks_to_erase(),
            expiry: Arc::clone(self.log.expiry()),
            chunks_to_expire: self.log.chunks_to_expire(),
            history: self.log.kept_history(),
            wal_segments: wal.segments(),
            unverified_bytes: self.log.unverified_bytes(),
            disk_full: self.log.is_disk_full(),
            readiness: self.readiness(),
        }
    }

    /// The replicator is ready once it has every operation that was committed when it met its node, or as
    /// many as its executor lets it take. It stays ready while the node is disconnected, but not if a node of
    /// another cluster connects instead. Execution does not affect readiness.
    pub fn readiness(&self) -> ReplicatorReadiness {
        let node = self.config.log.node;
        let commit = self.log.commit().index;
        let is_full = self.log.is_disk_full();
        let not_ready = |reason: String| ReplicatorReadiness {
            ready: false,
            reason: if is_full {
                format!("disk is full; {reason}")
            } else {
                reason
            },
        };
        if let Some(rejection) = self.link.rejection() {
            return not_ready(rejection.to_string());
        }
        match (self.link.ready_at(), self.link.stream()) {
            (None, None) => not_ready(format!("waiting for node {node} to connect")),
            (None, Some(_)) => not_ready(format!("waiting for node {node} to say where to start")),
            (Some(target), _) if target > commit && !self.snapshot_waits_for_executor() => not_ready(
                format!("catching up: holds {commit} of {target} committed operations"),
            ),
            (Some(_), _) => {
                let full = if is_full { "; disk is full" } else { "" };
                let behind = if self.snapshot_waits_for_executor() {
                    "; a snapshot waits for the executor"
                } else if self.waits_for_executor() {
                    "; takes no more until the executor catches up"
                } else {
                    ""
                };
                let executed = self.execution.executed().index;
                let reason = format!("commit index {commit}, executed index {executed}{full}{behind}");
                ReplicatorReadiness { ready: true, reason }
            }
        }
    }
}
