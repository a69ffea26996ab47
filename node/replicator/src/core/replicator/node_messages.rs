//! Opens and closes the node's stream, and applies its messages in their order.

use anyhow::anyhow;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::proposal::Proposer;
use raftlog_replicate_log::{
    CopiedOperations, LogOperation, NodeHandshake, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

use super::{ReplicatorCore, ReplicatorPhase};
use crate::core::effect::{NodeStreamRejection, ReplicatorCoreEffect, ReplicatorNotice};
use crate::core::event::ReadIndexId;
use crate::core::node_stream::admission::NodeAdmissionCheck;
use crate::core::node_stream::deferred::DeferredNodeMessages;
use crate::core::node_stream::feed::FeedRejection;

impl ReplicatorCore {
    /// Whether the core takes more messages from the node. It does not while too much waits for the disk or
    /// the executor, or while a complete snapshot waits. Until then, messages stay in the stream, whose flow
    /// control stops the node. A replicator that keeps its history takes them on a full disk nevertheless, and defers the operations.
    pub fn accepts_feed(&self) -> bool {
        if self.is_deferring() {
            self.deferred.bytes() < self.config.deferred_bytes_max
        } else {
            self.can_apply_messages()
        }
    }

    pub(super) fn is_deferring(&self) -> bool {
        let lacks_space = self.log.is_disk_full() && !self.log.has_room();
        let takes_snapshot = self.log.is_installing() || self.link.incoming().is_some();
        !self.deferred.is_empty() || (lacks_space && self.log.keeps_history() && !takes_snapshot)
    }

    pub(super) fn can_apply_messages(&self) -> bool {
        let is_checked = self.execution.is_checked();
        let takes_chunk = self
            .link
            .incoming()
            .is_none_or(|snapshot| snapshot.takes_chunk(is_checked));
        let has_room = self.log.has_room() && self.link.later_beginning().is_none();
        has_room && takes_chunk && self.parking.takes_chunk() && !self.waits_for_executor()
    }

    pub(super) fn node_opened(&mut self, stream: ReplicatorStreamId, hello: &NodeHandshake) {
        let admission = NodeAdmissionCheck {
            node: self.config.log.node,
            cluster: self.pairing.cluster(),
            connected: self.link.peer().map(|(cluster, _)| cluster),
            commit: self.log.commit(),
            has_cutoffs: !self.cutoffs().is_empty(),
            seals_history: self.log.durable_state().sealed.is_some(),
        };
        if let Some(quarantine) = admission.quarantine(hello) {
            return self.end(quarantine);
        }
        if self.phase == ReplicatorPhase::Stopping {
            return self
                .effects
                .push(ReplicatorCoreEffect::Close(stream, NodeStreamRejection::Stopping));
        }
        if let Some(rejection) = admission.rejection(hello) {
            self.link.refused(rejection.clone());
            return self.reject(stream, rejection);
        }
        if let Some(old) = self.take_stream() {
            // The node was restarted, and its old connection is still open.
            let node = hello.node;
            self.effects.push(ReplicatorCoreEffect::Close(
                old,
                NodeStreamRejection::Replaced { node },
            ));
        }
        self.link.open(stream, hello);
        self.check_executor_state();
        // While a snapshot is being installed, the position is about to change. It is sent afterwards.
        if !self.log.is_installing() {
            self.effects
                .push(ReplicatorCoreEffect::Position(stream, self.position()));
        }
    }

    pub(super) fn has_to_defer(&self, message: &ToReplicator) -> bool {
        match message {
            ToReplicator::Feed(_) | ToReplicator::Copied(_) => self.is_deferring(),
            // These depend on no earlier operation, and neither do the messages that the driver handles itself.
            ToReplicator::Cutoffs(_)
            | ToReplicator::ReadIndexResponse { .. }
            | ToReplicator::TakeSnapshot { .. }
            | ToReplicator::StateSnapshot(_) => false,
            _ => !self.deferred.is_empty(),
        }
    }

    pub(super) fn apply_deferred(&mut self) {
        while self.phase == ReplicatorPhase::Running
            && self.can_apply_messages()
            && let Some(stream) = self.link.stream()
            && let Some(message) = self.deferred.pop()
        {
            self.apply_message(stream, message);
        }
    }

    pub(super) fn apply_message(&mut self, stream: ReplicatorStreamId, message: ToReplicator) {
        match self.received(stream, message) {
            Ok(()) => {}
            Err(FeedRejection::Protocol(what)) => {
                let node = self.config.log.node;
                let rejection = NodeStreamRejection::Protocol {
                    node,
                    what: what.to_string(),
                };
                self.close_stream(rejection.clone());
                self.link.refused(rejection);
            }
            Err(FeedRejection::Fatal(why)) => self.end(ReplicatorCoreEffect::Fatal(why)),
        }
    }

    /// Handles a message on the open stream.
    fn received(&mut self, stream: ReplicatorStreamId, message: ToReplicator) -> Result<(), FeedRejection> {
        let has_started = self.link.started().is_some();
        let committed = self.log.commit().index;
        let effects = &mut self.effects;
        match message {
            ToReplicator::Start {
                action,
                commit,
                attributes_from,
                snapshot_follows,
                new_member_after,
            } => {
                self.awaits_snapshot &= snapshot_follows;
                if !snapshot_follows && matches!(action, ReplicatorStartAction::ResumeFrom(_)) {
                    self.no_snapshot_helps()?;
                }
                if !self.config.retain_all {
                    self.new_member_after = new_member_after;
                }
                self.start(action, commit)?;
                self.log.attributes_announced(attributes_from);
            }
            ToReplicator::Feed(operations) => {
                self.log.note_source(OperationIndex(0));
                self.append(operations, false)?;
            }
            ToReplicator::Leading(leading) => {
                self.execution
                    .check_leading(leading, has_started, committed)
                    .map_err(FeedRejection::Protocol)?;
                if self.execution.is_on_leader() {
                    self.parking.announced(stream, leading);
                }
                self.follow_marks();
            }
            ToReplicator::Parking(_) if !self.execution.is_on_leader() => {
                let what = "it sent parked operations to a replicator with --execute-on every-node";
                return Err(FeedRejection::Protocol(anyhow!(what)));
            }
            ToReplicator::Parking(parking) => self
                .parking
                .committed(stream, parking, committed)
                .map_err(FeedRejection::Protocol)?,
            ToReplicator::ReadIndexResponse { id, index } => {
                self.read_indexes
                    .response_received(ReadIndexId(id), index, committed, effects);
            }
            ToReplicator::Query { .. } if !has_started => {
                return Err(FeedRejection::Protocol(anyhow!(
                    "it sent a query before the start message"
                )));
            }
            // The node sends a query only after this replicator has executed enough, so it does not wait.
            ToReplicator::Query { id, query } => effects.push(ReplicatorCoreEffect::Query {
                stream,
                id,
                executed: self.execution.executed(),
                query,
            }),
            ToReplicator::Cutoffs(cutoffs) => {
                // Unless both logs agree, the same indexes may stand for other operations.
                if has_started && self.pairing.cluster() == self.link.peer().map(|(cluster, _)| cluster) {
                    self.log.raise_cutoffs(&cutoffs);
                }
            }
            // The driver handles these itself.
            ToReplicator::ResultsWanted { .. } | ToReplicator::Consumers(_) => {}
            ToReplicator::FeatureLevel(level) => self.set_feature_level(Some(level)),
            ToReplicator::StateSnapshot(index) => self.state_snapshot = index,
            ToReplicator::SealHistory { retain_all } => self.log.permit_sealing(retain_all, effects),
            ToReplicator::Copied(copied) => self.append_copied(&copied)?,
            ToReplicator::OutputsWanted { epoch, after } => {
                self.outputs_epoch = epoch;
                self.execution.outputs_wanted(Some(after));
            }
            ToReplicator::Answer(answer) => match answer.id.proposer {
                Proposer::Executor => self.parking.answered(stream, &answer),
                // The node asks for the next outputs, and the driver passes the other answers to their cores.
                Proposer::StateMachine | Proposer::Consumers | Proposer::Schedules => {}
            },
            ToReplicator::TakeSnapshot { id } => self.link.snapshot_requested(id),
            ToReplicator::Restore { offset, data } => self.restore_chunk(offset, &data)?,
            ToReplicator::SnapshotKept { index } => {
                self.log.snapshot_kept(index);
                self.execution
                    .covered_by_snapshots(index, self.log.knows_attributes());
            }
        }
        Ok(())
    }

    fn set_feature_level(&mut self, level: Option<FeatureLevel>) {
        self.link.feature_level = level;
        if let Some(level) = level {
            self.log.feature_level_committed(level);
        }
        self.execution.set_feature_level(level);
    }

    fn append_copied(&mut self, copied: &CopiedOperations) -> Result<(), FeedRejection> {
        // They may follow a raise that the node's own log does not have yet.
        self.set_feature_level(None);
        let committed = self.log.commit().index;
        let mut operations = copied
            .unpack()
            .map_err(|why| FeedRejection::Protocol(why.into()))?;
        if copied.first <= committed && committed <= self.cutoffs().highest() {
            // The previous response has ended with a hole that reaches into this one.
            operations.retain(|operation| operation.index > committed);
            if let Some(first) = operations.first_mut() {
                first.trim_hole_before(committed + 1);
            }
        }
        self.log.note_source(copied.erasures_applied_through());
        self.append(operations, copied.more_follow)?;
        plant!(CopyWithoutCutoffs, return Ok(()));
        self.log.raise_cutoffs(&copied.cutoffs);
        Ok(())
    }

    fn start(&mut self, action: ReplicatorStartAction, commit: OperationIndex) -> Result<(), FeedRejection> {
        if self.is_restoring() {
            let what = "it sent a start message while a snapshot is being restored";
            return Err(FeedRejection::Protocol(anyhow!(what)));
        }
        self.parking.abandon_snapshot();
        let needs_state = self.execution.needs_state() || self.wants_snapshot();
        self.link
            .start(action, commit, needs_state, &self.config, &self.log)?;
        self.pair(matches!(action, ReplicatorStartAction::WaitUntil(_)));
        if let ReplicatorStartAction::WaitUntil(until) = action {
            let node = self.config.log.node;
            self.notice(ReplicatorNotice::Waiting { node, until });
        }
        self.check_executor_state();
        Ok(())
    }

    /// Pairs the replicator with the connected node. `is_node_behind` says that the node has told the replicator to wait, so the pairing
    /// does not move to another cluster yet.
    fn pair(&mut self, is_node_behind: bool) {
        let Some((cluster, member)) = self.link.peer() else {
            return;
        };
        let node = self.config.log.node;
        match self.pairing.cluster() {
            Some(ours) if ours == cluster && self.pairing.member() == Some(member) => return,
            // A node that is behind cannot tell yet whether both logs agree.
            Some(ours) if ours != cluster && is_node_behind => return,
            Some(before) if before != cluster => {
                let index = self.log.commit().index;
                self.notice(ReplicatorNotice::Adopted {
                    node,
                    before,
                    cluster,
                    index,
                });
                // The executor has to learn the new cluster of its state before it gets operations of that
                // cluster.
                self.reattach_state_machine();
            }
            _ => {}
        }
        let before = self.pairing.member().filter(|before| *before != member);
        self.notice(ReplicatorNotice::Paired {
            node,
            member,
            cluster,
            before,
        });
        self.pairing.pair(cluster, member);
    }

    /// Takes the next operations. With `more_follow`, the last submission may be incomplete.
    fn append(&mut self, operations: Vec<LogOperation>, more_follow: bool) -> Result<(), FeedRejection> {
        let node = self.config.log.node;
        let operations = self
            .link
            .feed(operations, more_follow, node, &self.log, &mut self.effects)?;
        if operations.is_empty() {
            return Ok(());
        }
        let before = self.log.commit().index;
        self.log.append(operations, &mut self.effects);
        self.execution
            .skip_executed_elsewhere(before, self.new_member_after, &self.log.reader());
        self.adopt_when_known();
        self.execute_more();
        self.read_indexes
            .committed(self.log.commit().index, &mut self.effects);
        Ok(())
    }

    /// Drops the node's stream and everything that depends on it, and returns its ID. It does not notify the driver: unless the stream has
    /// already ended, the caller has to push `ReplicatorCoreEffect::Close`.
    pub(super) fn take_stream(&mut self) -> Option<ReplicatorStreamId> {
        let stream = self.link.stream()?;
        self.read_indexes.node_disconnected(&mut self.effects);
        self.link.close(&mut self.effects);
        self.deferred = DeferredNodeMessages::default();
        self.state_snapshot = OperationIndex(0);
        self.execution.node_disconnected(&mut self.effects);
        self.parking.node_disconnected();
        self.parking.follow(&mut self.execution, &mut self.effects);
        Some(stream)
    }

    pub(super) fn close_stream(&mut self, rejection: NodeStreamRejection) {
        if let Some(stream) = self.take_stream() {
            self.reject(stream, rejection);
        }
    }

    fn reject(&mut self, stream: ReplicatorStreamId, rejection: NodeStreamRejection) {
        self.notice(ReplicatorNotice::Rejected(rejection.clone()));
        self.effects.push(ReplicatorCoreEffect::Close(stream, rejection));
    }
}
