//! The stream of the node: who has opened it, and the operations and snapshots on it.

pub(super) mod admission;
pub(super) mod deferred;
pub(super) mod feed;
pub(super) mod incoming;
pub(super) mod partial_submission;

use anyhow::anyhow;
use bytes::Bytes;
use raftlog_executors::{ExecutorRequest, ExecutorSnapshotState};
use raftlog_history::{ReplicatorLog, TimedPosition};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_replicate_log::version::VersionMismatch;
use raftlog_replicate_log::{
    LogOperation, NodeHandshake, OperationPosition, ReplicatorPosition, ReplicatorProgress,
    ReplicatorStartAction, ReplicatorStreamId,
};

use super::config::ReplicatorCoreConfig;
use super::effect::{
    NodeStreamRejection, OutgoingExecutorSnapshot, ReplicatorCoreEffect, ReplicatorProgressMessage,
};
use feed::{FeedRejection, StartOutcome};
use incoming::{ExecutorRestoreTarget, IncomingSnapshot};
use partial_submission::PartialSubmission;

/// The node's open stream, if any, and the facts that outlast a stream.
#[derive(Debug, Default)]
pub(super) struct NodeLink {
    stream: Option<NodeStream>,
    /// The cluster that the last node's cluster was recovered from, if any.
    parent: Option<RecoverySourceCluster>,
    /// Why the last node was rejected; absent while a stream is open.
    rejected: Option<NodeStreamRejection>,
    /// The last mismatch since a stream was opened. A node repeats its call every second, and the log has only the first.
    version_mismatch: Option<VersionMismatch>,
    /// See [`ReplicatorCore::feature_level`](super::ReplicatorCore::feature_level).
    pub(super) feature_level: Option<FeatureLevel>,
    /// The commit index of the node when this process first met it, which makes the replicator ready. It never
    /// rises.
    ready_at: Option<OperationIndex>,
    /// Number of restores that the executor was asked for, which is the ID of the last.
    restores: u64,
}

#[derive(Debug)]
struct NodeStream {
    id: ReplicatorStreamId,
    cluster: ClusterId,
    member: MemberId,
    expected: ExpectedMessages,
    /// The log is to begin after this position, as soon as the executor has finished its operations.
    later_beginning: Option<OperationPosition>,
    /// The snapshot that is being written to disk came on this stream.
    installing: bool,
    /// The ID of the node's pending request for a snapshot.
    snapshot_request: Option<u64>,
    /// The last progress that was sent to the node.
    reported: Option<ReplicatorProgress>,
}

/// What the node may send on its stream.
#[derive(Debug)]
enum ExpectedMessages {
    /// The node has not sent `Start` yet, or a snapshot or a later beginning has yet to replace the log.
    Nothing,
    /// The chunks of this snapshot.
    Snapshot(IncomingSnapshot),
    /// The operations that continue the log, and these.
    Operations(PartialSubmission),
}

impl NodeStream {
    fn is_started(&self) -> bool {
        matches!(self.expected, ExpectedMessages::Operations(_))
    }

    fn take_incoming(&mut self, is_wanted: impl Fn(&IncomingSnapshot) -> bool) -> Option<IncomingSnapshot> {
        match std::mem::replace(&mut self.expected, ExpectedMessages::Nothing) {
            ExpectedMessages::Snapshot(incoming) if is_wanted(&incoming) => Some(incoming),
            unchanged => {
                self.expected = unchanged;
                None
            }
        }
    }
}

impl NodeLink {
    pub(super) fn assert_invariants(&self, log: &ReplicatorLog) {
        assert!(
            self.started().is_none() || !log.is_installing(),
            "no operations are taken while a snapshot is restored"
        );
    }

    pub(super) fn stream(&self) -> Option<ReplicatorStreamId> {
        self.stream.as_ref().map(|stream| stream.id)
    }

    /// The stream, if operations may follow on it.
    pub(super) fn started(&self) -> Option<ReplicatorStreamId> {
        self.stream
            .as_ref()
            .filter(|stream| stream.is_started())
            .map(|stream| stream.id)
    }

    pub(super) fn partial_submission(&self) -> Option<&PartialSubmission> {
        match &self.stream.as_ref()?.expected {
            ExpectedMessages::Operations(partial) => Some(partial),
            _ => None,
        }
    }

    /// The cluster and member ID of the connected node.
    pub(super) fn peer(&self) -> Option<(ClusterId, MemberId)> {
        self.stream.as_ref().map(|stream| (stream.cluster, stream.member))
    }

    pub(super) fn parent(&self) -> Option<RecoverySourceCluster> {
        self.parent
    }

    pub(super) fn rejection(&self) -> Option<&NodeStreamRejection> {
        self.rejected.as_ref()
    }

    pub(super) fn ready_at(&self) -> Option<OperationIndex> {
        self.ready_at
    }

    pub(super) fn incoming(&self) -> Option<&IncomingSnapshot> {
        match &self.stream.as_ref()?.expected {
            ExpectedMessages::Snapshot(incoming) => Some(incoming),
            _ => None,
        }
    }

    /// The position after which the log is to begin, until it is being written.
    pub(super) fn later_beginning(&self) -> Option<OperationPosition> {
        self.stream.as_ref()?.later_beginning
    }

    /// Takes the later beginning. The stream then waits for [`NodeLink::installed`].
    pub(super) fn take_later_beginning(&mut self) -> Option<OperationPosition> {
        let stream = self.stream.as_mut()?;
        let position = stream.later_beginning.take()?;
        stream.installing = true;
        Some(position)
    }

    pub(super) fn has_complete_snapshot(&self) -> bool {
        self.incoming().is_some_and(IncomingSnapshot::is_complete)
    }

    pub(super) fn open(&mut self, id: ReplicatorStreamId, hello: &NodeHandshake) {
        self.rejected = None;
        self.version_mismatch = None;
        self.parent = hello.parent;
        self.stream = Some(NodeStream {
            id,
            cluster: hello.cluster_id,
            member: hello.member_id,
            expected: ExpectedMessages::Nothing,
            later_beginning: None,
            installing: false,
            snapshot_request: None,
            reported: None,
        });
    }

    /// Drops the stream, and aborts a restore that depends on it.
    pub(super) fn close(&mut self, effects: &mut Vec<ReplicatorCoreEffect>) {
        let stream = self.stream.take();
        let unfinished = stream.and_then(|mut stream| stream.take_incoming(|it| !it.is_complete()));
        let restore = unfinished.and_then(|incoming| incoming.restore());
        effects.extend(
            restore
                .map(ExecutorRequest::RestoreAbort)
                .map(ReplicatorCoreEffect::Executor),
        );
    }

    /// Keeps the reason for the readiness probe, unless another node is connected.
    pub(super) fn refused(&mut self, rejection: NodeStreamRejection) {
        if self.stream.is_none() {
            self.rejected = Some(rejection);
        }
    }

    /// Notes the call of a node with another version. Returns whether that is news.
    pub(super) fn met_other_version(&mut self, mismatch: &VersionMismatch) -> bool {
        self.refused(NodeStreamRejection::OtherVersion(mismatch.clone()));
        self.version_mismatch.replace(mismatch.clone()).as_ref() != Some(mismatch)
    }

    /// Takes the start message of a node whose commit index is `commit`.
    pub(super) fn start(
        &mut self,
        action: ReplicatorStartAction,
        commit: OperationIndex,
        needs_state: bool,
        config: &ReplicatorCoreConfig,
        log: &ReplicatorLog,
    ) -> Result<(), FeedRejection> {
        if let Some(stream) = &mut self.stream {
            stream.expected = match feed::reconcile(log, config, action, needs_state)? {
                StartOutcome::Operations => ExpectedMessages::Operations(PartialSubmission::default()),
                StartOutcome::Snapshot(incoming) => ExpectedMessages::Snapshot(incoming),
                StartOutcome::LaterBeginning(position) => {
                    stream.later_beginning = Some(position);
                    ExpectedMessages::Nothing
                }
            };
            self.ready_at.get_or_insert(commit);
        }
        Ok(())
    }

    /// Checks the node's next operations, and returns those that may enter the log. With `more_follow`, the last submission may be
    /// incomplete.
    pub(super) fn feed(
        &mut self,
        operations: Vec<LogOperation>,
        more_follow: bool,
        node: NodeNumber,
        log: &ReplicatorLog,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) -> Result<Vec<LogOperation>, FeedRejection> {
        let Some(ExpectedMessages::Operations(partial)) = self.stream.as_mut().map(|it| &mut it.expected)
        else {
            return Err(FeedRejection::Protocol(anyhow!(
                "it sent operations before the start message"
            )));
        };
        if !operations.is_empty() {
            effects.push(ReplicatorCoreEffect::Trace(
                ReplicatorProgressMessage::Replicated { from: node },
            ));
        }
        let mut previous = partial.last().map_or(log.end(), TimedPosition::of);
        for operation in &operations {
            feed::check_operation(operation, previous, log.commit().index, node)?;
            previous = TimedPosition::of(operation);
        }
        partial
            .continue_with(operations, more_follow)
            .map_err(FeedRejection::Protocol)
    }

    pub(super) fn lower_ready_at(&mut self, commit: OperationIndex) {
        self.ready_at = self.ready_at.map(|target| target.min(commit));
    }

    /// Sends the progress, if it has changed.
    pub(super) fn report(&mut self, progress: ReplicatorProgress, effects: &mut Vec<ReplicatorCoreEffect>) {
        if let Some(stream) = &mut self.stream
            && stream.is_started()
            && stream.reported.replace(progress) != Some(progress)
        {
            effects.push(ReplicatorCoreEffect::Progress(stream.id, progress));
        }
    }

    /// A later request replaces an earlier request.
    pub(super) fn snapshot_requested(&mut self, id: u64) {
        if let Some(stream) = &mut self.stream {
            stream.snapshot_request = Some(id);
        }
    }

    /// Responds to the node's request for a snapshot, if there is one and `take` returns a snapshot.
    pub(super) fn serve_snapshot_request(
        &mut self,
        effects: &mut Vec<ReplicatorCoreEffect>,
        take: impl FnOnce(&mut Vec<ReplicatorCoreEffect>) -> Option<(OperationPosition, ExecutorSnapshotState)>,
    ) {
        if let Some(stream) = &mut self.stream
            && stream.is_started()
            && let Some(id) = stream.snapshot_request
            && let Some((position, state)) = take(effects)
        {
            stream.snapshot_request = None;
            effects.push(ReplicatorCoreEffect::Snapshot(
                stream.id,
                OutgoingExecutorSnapshot { id, position, state },
            ));
        }
    }

    fn incoming_mut(&mut self) -> Option<&mut IncomingSnapshot> {
        match &mut self.stream.as_mut()?.expected {
            ExpectedMessages::Snapshot(incoming) => Some(incoming),
            _ => None,
        }
    }

    /// Takes a chunk of a snapshot, for an executor that has `applied` this much. Returns whether its restore
    /// begins with that chunk.
    pub(super) fn restore_chunk(
        &mut self,
        offset: u64,
        data: Bytes,
        applied: Option<OperationIndex>,
        commit: OperationIndex,
        cluster: Option<ClusterId>,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) -> Result<bool, FeedRejection> {
        let recipient = ExecutorRestoreTarget {
            restore: self.restores + 1,
            applied,
            commit,
            cluster,
        };
        let taken = match self.incoming_mut() {
            Some(incoming) => incoming.take_chunk(offset, data, recipient, effects),
            None => Err(anyhow!("it sent a chunk of a snapshot that it did not announce")),
        };
        let begins = taken.map_err(FeedRejection::Protocol)?;
        if begins {
            self.restores += 1;
        }
        Ok(begins)
    }

    /// The snapshot of this restore, unless that was aborted.
    fn restoring(&mut self, restore: u64) -> Option<&mut IncomingSnapshot> {
        self.incoming_mut()
            .filter(|incoming| incoming.restore() == Some(restore))
    }

    pub(super) fn restore_taken(&mut self, restore: u64, bytes: usize) {
        if let Some(incoming) = self.restoring(restore) {
            incoming.confirmed(bytes);
        }
    }

    /// Takes the executor's result of a restore, and ignores that of an aborted one. After an error, the caller has to close the stream.
    pub(super) fn restored(
        &mut self,
        restore: u64,
        result: anyhow::Result<()>,
    ) -> Result<(), NodeStreamRejection> {
        let Some(incoming) = self.restoring(restore) else {
            return Ok(());
        };
        result
            .and_then(|()| incoming.stored())
            .map_err(|why| NodeStreamRejection::NotRestored { why: why.to_string() })
    }

    /// Takes a complete snapshot. If it is above `commit`, the stream waits for [`NodeLink::installed`].
    pub(super) fn take_complete(&mut self, commit: OperationIndex) -> Option<IncomingSnapshot> {
        let stream = self.stream.as_mut()?;
        let snapshot = stream.take_incoming(IncomingSnapshot::is_complete)?;
        stream.installing = snapshot.position().index > commit;
        Some(snapshot)
    }

    /// A snapshot has replaced the log, and resulted in this position.
    pub(super) fn installed(
        &mut self,
        position: ReplicatorPosition,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) {
        let Some(stream) = &mut self.stream else { return };
        if std::mem::take(&mut stream.installing) {
            stream.expected = ExpectedMessages::Operations(PartialSubmission::default());
        } else {
            // This stream was opened meanwhile, and has not received a position.
            effects.push(ReplicatorCoreEffect::Position(stream.id, position));
        }
    }
}
