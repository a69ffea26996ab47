//! Messages of the node about its identity, the start of the stream, operations and the commit index.

pub(super) mod copying;
pub(super) mod incoming;
pub(super) mod restoring;
pub(super) mod snapshot;

use raftlog_raft::entry::OPERATION_BYTES_MAX;
use raftlog_raft::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_raft::planted::Bug;
use raftlog_raft::replicated_state::Parent;
use replicate_log::{Hello, Operation, OperationPosition, StartAction, StateSnapshot};

use super::effect::{Effect, Notice, Refusal, Story};
use super::event::StreamId;
use super::node_stream::incoming::{IncomingSnapshot, check_place};
use super::replicator::{NodeStream, Phase, Replicator};

/// Why a message was rejected.
enum Rejected {
    /// The node violated the protocol. Only the stream has to end.
    Protocol(String),
    /// The logs of node and replicator contradict each other. The process has to end.
    Fatal(String),
}

impl Replicator {
    pub(super) fn node_opened(&mut self, id: StreamId, hello: Hello) {
        let Hello {
            cluster_id: cluster,
            member_id: member,
            node,
            parent,
            ..
        } = hello;
        if let Some((cluster, why)) = self.quarantine_reason(cluster, node, parent) {
            return self.quarantine(cluster, why);
        }
        if let Some(refusal) = self.refusal_of(cluster, node, parent) {
            if !matches!(refusal, Refusal::Stopping) {
                self.notice(Notice::Refused(refusal.clone()));
                if self.stream.is_none() {
                    self.refused = Some(refusal.clone());
                }
            }
            self.effects.push(Effect::Close(id, refusal));
            return;
        }
        if let Some(old) = self.take_stream() {
            // The node was restarted, and its old connection is still open.
            self.effects
                .push(Effect::Close(old.id, Refusal::Replaced { node }));
        }
        self.refused = None;
        self.parent = parent;
        self.stream = Some(NodeStream {
            id,
            cluster,
            member,
            node,
            agreed: None,
            incoming: None,
            order: None,
            reported: None,
        });
        self.check_reported_state();
        // While a snapshot is being installed, the position is about to change. It is sent afterwards.
        if self.installing.is_none() {
            self.effects.push(Effect::Position(id, self.position()));
        }
    }

    fn refusal_of(&self, theirs: ClusterId, node: NodeNumber, parent: Option<Parent>) -> Option<Refusal> {
        if self.phase == Phase::Stopping {
            return Some(Refusal::Stopping);
        }
        if node != self.config.node {
            return Some(Refusal::WrongNode {
                node,
                ours: self.config.node,
            });
        }
        let ours = self.cluster.filter(|ours| *ours != theirs)?;
        let Some(parent) = parent.filter(|parent| parent.cluster == ours) else {
            return Some(Refusal::WrongCluster { node, theirs, ours });
        };
        let OperationPosition {
            index: commit,
            running_hash,
            ..
        } = self.commit;
        let is_past = commit < parent.operation_index
            || commit == parent.operation_index && running_hash == parent.running_hash;
        (!is_past).then_some(Refusal::OtherPast {
            node,
            theirs,
            ours,
            commit,
        })
    }

    /// The reason to quarantine the data directory: the replicator's own node now belongs to a cluster that was
    /// recovered from this cluster with fewer operations than are committed here. The executed operations
    /// beyond that cannot be undone, so the replicator starts empty. While a node of the old cluster is
    /// connected, that cluster still exists, and the other node is refused.
    fn quarantine_reason(
        &self,
        theirs: ClusterId,
        node: NodeNumber,
        parent: Option<Parent>,
    ) -> Option<(ClusterId, String)> {
        let ours = self
            .cluster
            .filter(|ours| *ours != theirs && node == self.config.node)?;
        if self.stream.as_ref().is_some_and(|open| open.cluster == ours) {
            return None;
        }
        let commit = self.commit.index;
        let parent = parent.filter(|parent| parent.cluster == ours && commit > parent.operation_index)?;
        let why = format!(
            "node {node} now belongs to cluster {theirs}, which was recovered from cluster {ours} with operations up to index {}: \
             everything that this replicator has beyond that, up to index {commit}, is lost to the cluster; start it again, and it \
             moves its data into removed-{ours}, and receives and executes the operations of the cluster",
            parent.operation_index
        );
        Some((ours, why))
    }

    pub(super) fn start(&mut self, id: StreamId, action: StartAction, commit: OperationIndex) {
        let Some(stream) = self.stream.as_ref().filter(|stream| stream.id == id) else {
            return;
        };
        let (node, member, cluster) = (stream.node, stream.member, stream.cluster);
        if self.is_restoring() {
            let what = "it sent a start message while a snapshot is being restored".to_owned();
            return self.refuse_stream(Refusal::Protocol { node, what });
        }
        let (agreed, incoming) = match self.agree(node, action) {
            Ok(agreed) => agreed,
            Err(Rejected::Protocol(what)) => return self.refuse_stream(Refusal::Protocol { node, what }),
            Err(Rejected::Fatal(why)) => return self.fail(why),
        };
        let adopts = self.cluster.filter(|before| *before != cluster);
        // A node that is behind cannot tell yet whether both logs agree.
        let is_sure = adopts.is_none() || !matches!(action, StartAction::WaitUntil(_));
        if is_sure && (self.cluster != Some(cluster) || self.member != Some(member)) {
            if let Some(before) = adopts {
                self.notice(Notice::Adopted {
                    node,
                    before,
                    cluster,
                    index: self.commit.index,
                });
                // The executor has to learn the new cluster of its state before it gets operations of that
                // cluster.
                if self.config.executor.has_state() {
                    self.executor_away();
                    self.effects.push(Effect::Reattach);
                }
            }
            let before = self.member.filter(|before| *before != member);
            self.notice(Notice::Paired {
                node,
                member,
                cluster,
                before,
            });
            self.cluster = Some(cluster);
            self.member = Some(member);
        }
        if let StartAction::WaitUntil(until) = action {
            self.notice(Notice::Waiting { node, until });
        }
        if let Some(stream) = &mut self.stream {
            (stream.agreed, stream.incoming) = (agreed, incoming);
        }
        self.check_reported_state();
        self.ready_at.get_or_insert(commit);
        self.commit_to(commit.min(agreed.unwrap_or(0)));
    }

    /// Truncates the log if the node requires that. Returns the last index up to which both logs agree, or
    /// the snapshot that will replace the log.
    fn agree(
        &mut self,
        node: NodeNumber,
        action: StartAction,
    ) -> Result<(Option<OperationIndex>, Option<IncomingSnapshot>), Rejected> {
        let (last, commit) = (self.tail.last().index, self.commit.index);
        match action {
            // Every node that can lead has all committed operations, so a node that has caught up agrees up
            // to the commit index.
            StartAction::WaitUntil(_) => Ok((Some(commit), None)),
            StartAction::Restore(StateSnapshot { place, size }) => {
                let lacks_from = self.attachment.needs_state().then_some(self.base.index);
                check_place(place, commit, lacks_from)
                    .and_then(|()| IncomingSnapshot::new(place, size, self.config.executor))
                    .map(|incoming| (None, Some(incoming)))
                    .map_err(Rejected::Protocol)
            }
            StartAction::ResumeFrom(from) if from > commit && from <= last + 1 => Ok((Some(from - 1), None)),
            StartAction::ResumeFrom(from) => Err(Rejected::Protocol(format!(
                "it resumes from index {from}, but this replicator has committed {commit} and holds {last}"
            ))),
            StartAction::CutTo(to) if to < commit && !self.config.planted.has(Bug::CutBelowCommit) => {
                Err(Rejected::Fatal(format!(
                    "node {node} wants index {} dropped, which is committed here (commit index {commit}): the data directory of \
                     the node or of the replicator has the log of another cluster, or a different history; nothing was \
                     dropped. Compare both with GetStatus of the other nodes, then restart the program that has the wrong data \
                     with an empty data directory",
                    to + 1
                )))
            }
            StartAction::CutTo(to) if to > last => Err(Rejected::Protocol(format!(
                "it truncates the log to index {to}, but this replicator's log ends at {last}"
            ))),
            StartAction::CutTo(to) => {
                self.cut(to + 1);
                Ok((Some(to), None))
            }
        }
    }

    pub(super) fn feed(&mut self, id: StreamId, operations: Vec<Operation>, commit: OperationIndex) {
        let Some(stream) = self.stream.as_ref().filter(|stream| stream.id == id) else {
            return;
        };
        let node = stream.node;
        let Some(mut agreed) = stream.agreed else {
            let what = "it sent operations before the start message".to_owned();
            return self.refuse_stream(Refusal::Protocol { node, what });
        };
        if !operations.is_empty() {
            self.effects.push(Effect::Story(Story::Replicated { from: node }));
        }
        match self.take_all(node, agreed, operations) {
            Ok(now) => agreed = now,
            Err(Rejected::Protocol(what)) => return self.refuse_stream(Refusal::Protocol { node, what }),
            Err(Rejected::Fatal(why)) => return self.fail(why),
        }
        if let Some(stream) = &mut self.stream {
            stream.agreed = Some(agreed);
        }
        self.commit_to(commit.min(agreed));
    }

    /// Takes consecutive operations. Returns the last index up to which both logs agree.
    fn take_all(
        &mut self,
        node: NodeNumber,
        mut agreed: OperationIndex,
        operations: Vec<Operation>,
    ) -> Result<OperationIndex, Rejected> {
        let mut next = None;
        for operation in operations {
            let index = operation.index;
            if let Some(next) = next.filter(|next| *next != index) {
                return Err(Rejected::Protocol(format!(
                    "it sent index {index} where {next} comes next"
                )));
            }
            self.take(node, agreed, operation)?;
            agreed = index;
            next = index.checked_add(1);
        }
        Ok(agreed)
    }

    /// Takes one operation after the last that both logs agree on. It may replace uncommitted operations.
    fn take(
        &mut self,
        node: NodeNumber,
        agreed: OperationIndex,
        operation: Operation,
    ) -> Result<(), Rejected> {
        let (index, last) = (operation.index, self.tail.last().index);
        if operation.data.is_empty() || operation.data.len() > OPERATION_BYTES_MAX {
            let bytes = operation.data.len();
            return Err(Rejected::Protocol(format!("operation {index} has {bytes} bytes")));
        }
        if index <= self.commit.index {
            return Err(Rejected::Fatal(format!(
                "node {node} sent an operation for index {index}, which is committed here (commit index {}): a committed \
                 operation is never replaced; find out whether the node or the replicator has the wrong data, and restart that \
                 program with an empty data directory",
                self.commit.index
            )));
        }
        if index > agreed + 1 {
            return Err(Rejected::Protocol(format!(
                "it sent index {index} where {} comes next",
                agreed + 1
            )));
        }
        let previous = self
            .tail
            .place(index - 1)
            .expect("places are known from the commit index on");
        let expected = operation.expected_hash(previous);
        if operation.running_hash != expected {
            return Err(Rejected::Fatal(format!(
                "operation {index} of node {node} has running hash {:016x}, but this replicator computes {expected:016x}: \
                 the logs of node and replicator differ at or before index {index}; if the node's log is correct, start \
                 this replicator with an empty data directory",
                operation.running_hash
            )));
        }
        if self.tail.place(index) == Some(operation.place()) {
            return Ok(());
        }
        if index <= last {
            self.cut(index);
        }
        self.writing.took(&operation);
        self.tail.push(operation);
        Ok(())
    }

    /// Truncates the log from `from` on. Nothing there is committed.
    pub(super) fn cut(&mut self, from: OperationIndex) {
        if from > self.tail.last().index {
            return;
        }
        let dropped = self.tail.truncate(from);
        self.writing.truncated(from, &dropped);
        self.notice(Notice::Cut {
            node: self.config.node,
            from,
        });
    }

    pub(super) fn refuse_stream(&mut self, refusal: Refusal) {
        let Some(stream) = self.take_stream() else { return };
        self.notice(Notice::Refused(refusal.clone()));
        self.effects.push(Effect::Close(stream.id, refusal.clone()));
        self.refused = Some(refusal);
    }

    pub(super) fn node_closed(&mut self, id: StreamId) {
        if self.stream.as_ref().is_some_and(|stream| stream.id == id) {
            self.take_stream();
        }
    }
}
