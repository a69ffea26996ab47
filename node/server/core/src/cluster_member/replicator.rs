//! The connection between a member and its replicator: the reports of the replicator, and the feed to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raftlog_application::RaftReplica;
use raftlog_model::ids::{ClusterId, OperationIndex, RequestId};
use raftlog_replicate_log::proposal::Proposer;
use raftlog_time::MonotonicTime;

use super::commit_throttle::CommitThrottle;
use super::epochs::ConsumerEpochs;
use super::execution_health::ExecutionHealth;
use super::features::reported_executor;
use super::machine_health::StateMachineMonitor;
use super::outputs::OutputFetcher;
use super::proposals::OpenProposals;
use super::retroactive_outputs::RetroactiveOutputs;
use super::schedules::ScheduleFiringMonitor;
use super::wal_io::{WalReadPurpose, WalReadRange};
use super::{JoinedNodeCore, feed_view};
use crate::api::{
    FromReplicator, NodeOutput, ReplicatorStreamCloseReason, ReplicatorStreamEvent, StateMachineHealth,
    ToReplicator,
};
use crate::feed::{FeedStep, FeedView, HistoryView, ReplicatorFeed};
use crate::snapshot::builder::SnapshotBuilderContext;
use crate::store::NodeStorage;

/// ReadIndex requests of the replicator that can be pending at the same time. Further requests are rejected.
const READS_MAX: usize = 1_024;
/// IDs of the replicator's reads start here. Those of the runtime's requests are lower.
const FIRST_READ_ID: RequestId = 1 << 63;

#[derive(Debug)]
pub(super) struct ReplicatorLink {
    pub(super) feed: ReplicatorFeed,
    pub(super) throttle: CommitThrottle,
    pub(super) proposals: OpenProposals,
    pub(super) epochs: ConsumerEpochs,
    pub(super) schedules: ScheduleFiringMonitor,
    pub(super) output_fetcher: OutputFetcher,
    reads: ReadIndexRequestTracker,
    pub(super) health: ExecutionHealth,
    pub(super) machine: StateMachineMonitor,
    retroactive_outputs: RetroactiveOutputs,
    /// The last snapshot that this process has taken is of a state machine.
    pub(super) has_saved_state: bool,
    /// When the next execution mark may be appended.
    pub(super) mark_not_before: MonotonicTime,
    /// When the leader may have to append a tick, the entry that wakes state machines at their deadline. This is not `NodeInput::Tick`.
    pub(super) next_tick: MonotonicTime,
    /// From this time on, consumers do not wait for the replicator any more; [`MonotonicTime::NEVER`] while it can serve them.
    pub(super) reconnect_deadline: MonotonicTime,
}

impl ReplicatorLink {
    pub(super) fn new(cluster: ClusterId) -> Self {
        Self {
            feed: ReplicatorFeed::new(cluster),
            throttle: CommitThrottle::default(),
            proposals: OpenProposals::default(),
            epochs: ConsumerEpochs::default(),
            schedules: ScheduleFiringMonitor::default(),
            output_fetcher: OutputFetcher::default(),
            reads: ReadIndexRequestTracker::default(),
            health: ExecutionHealth::default(),
            machine: StateMachineMonitor::default(),
            retroactive_outputs: RetroactiveOutputs::default(),
            has_saved_state: false,
            mark_not_before: MonotonicTime::default(),
            next_tick: MonotonicTime::NEVER,
            reconnect_deadline: MonotonicTime::NEVER,
        }
    }

    pub(super) fn machine_health(&self) -> StateMachineHealth {
        self.machine.health(&self.feed)
    }

    pub(super) fn deadline(&self, raft: &RaftReplica) -> MonotonicTime {
        self.mark_deadline(raft)
            .min(self.throttle.deadline())
            .min(self.feed.deadline())
            .min(self.next_tick)
            .min(self.epochs.deadline())
            .min(self.output_fetcher.deadline())
    }

    /// Takes the response of consensus to a read. Returns its output, unless the read is that of a query.
    pub(super) fn read_ready(&mut self, id: RequestId, index: Option<OperationIndex>) -> Option<NodeOutput> {
        self.reads.read_ready(id, index)
    }

    /// Whether a client reads at the replicator, which does not know yet that the read index is committed.
    fn is_read_awaited(&self) -> bool {
        let commit = self.feed.commit_sent();
        commit.is_some_and(|commit| commit < self.reads.read_index)
    }
}

/// Reads of the replicator's clients that wait for the leader's ReadIndex.
#[derive(Debug)]
struct ReadIndexRequestTracker {
    /// The replicator's ID of each read, by the ID that the read has in consensus.
    pending: BTreeMap<RequestId, u64>,
    last_id: RequestId,
    /// The runtime's requests for the commit index that have no response yet. Consensus bounds their number.
    runtime_requests: BTreeSet<RequestId>,
    /// The highest index that a client of this replicator has to see. The replicator must learn at once that it is committed.
    read_index: OperationIndex,
}

impl Default for ReadIndexRequestTracker {
    fn default() -> Self {
        Self {
            pending: BTreeMap::new(),
            last_id: FIRST_READ_ID,
            runtime_requests: BTreeSet::new(),
            read_index: OperationIndex(0),
        }
    }
}

impl ReadIndexRequestTracker {
    /// The ID in consensus for a new read; `None` if too many are pending.
    fn begin(&mut self, id: u64) -> Option<RequestId> {
        if self.pending.len() >= READS_MAX {
            return None;
        }
        self.last_id += 1;
        self.pending.insert(self.last_id, id);
        Some(self.last_id)
    }

    fn read_ready(&mut self, id: RequestId, index: Option<OperationIndex>) -> Option<NodeOutput> {
        let output = if self.runtime_requests.remove(&id) {
            NodeOutput::CommitIndex { id, index }
        } else {
            let id = self.pending.remove(&id)?;
            NodeOutput::Replicator(ToReplicator::ReadIndexResponse { id, index })
        };
        self.read_index = self.read_index.max(index.unwrap_or(OperationIndex(0)));
        Some(output)
    }
}

impl JoinedNodeCore {
    pub(crate) fn replicator_event(
        &mut self,
        now: MonotonicTime,
        event: ReplicatorStreamEvent,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        match event {
            ReplicatorStreamEvent::Opened => {
                self.replicator.feed.opened();
                self.expiry.stream_opened();
                self.replicator.epochs.stream_ended();
                self.replicator.output_fetcher.stream_opened();
            }
            ReplicatorStreamEvent::Received(message) => self.replicator_message(now, message, store, outputs),
            ReplicatorStreamEvent::RestoreTaken => self.replicator.feed.restore_taken(),
            ReplicatorStreamEvent::LoadTaken => self.replicator.epochs.part_taken(),
            ReplicatorStreamEvent::Watched(is_watched) => self.raft.set_watched(is_watched),
            ReplicatorStreamEvent::Compared(compared) => self.replicator.machine.verdict = compared,
            ReplicatorStreamEvent::MemberCutoffs(cutoffs) => self.expiry.member_reported(&cutoffs),
            ReplicatorStreamEvent::OtherVersion(mismatch) => self.replicator.feed.met_other_version(mismatch),
            ReplicatorStreamEvent::Closed => {
                self.raft.set_watched(false);
                self.replicator.feed.closed();
                self.snapshot_builder.stream_closed(&mut store.snapshots);
                self.replicator.reads.pending.clear();
                self.queries.replicator_lost(outputs);
            }
        }
    }

    fn replicator_message(
        &mut self,
        now: MonotonicTime,
        message: FromReplicator,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        match message {
            FromReplicator::Position(position) => {
                // The executor's epochs are counted from here.
                self.replicator.proposals = OpenProposals::default();
                let is_own = self.replicator.feed.is_own_cluster(&position, self.parent());
                if is_own {
                    self.policy.has_cap = position.cap.is_some();
                }
                self.replicator
                    .retroactive_outputs
                    .replicator_connected(position.commit.index);
                self.replicator
                    .feed
                    .position(position, is_own && self.policy.keeps_history());
            }
            FromReplicator::Progress(progress) => {
                let link = &mut self.replicator;
                link.feed.progress(progress);
                outputs.extend(
                    link.retroactive_outputs
                        .warning(&link.feed, &self.raft)
                        .map(NodeOutput::Notice),
                );
            }
            FromReplicator::Executor(status) => {
                self.raft.set_executor(reported_executor(&status));
                self.replicator.feed.executor(Arc::from(status));
            }
            FromReplicator::Proposal(proposal) => {
                if let Err(why) = self.proposal_received(now, proposal) {
                    self.close_stream(why.to_string(), store, outputs);
                }
            }
            FromReplicator::ReadIndex { id } => match self.replicator.reads.begin(id) {
                Some(read) => self.raft.read_index(now, read),
                None => outputs.push(NodeOutput::Replicator(ToReplicator::ReadIndexResponse {
                    id,
                    index: None,
                })),
            },
            FromReplicator::QueryResponse {
                id,
                index,
                term,
                result,
            } => match self.queries.response(id, index, term, result) {
                Ok(response) => outputs.extend(response),
                Err(why) => self.close_stream(why.to_string(), store, outputs),
            },
            FromReplicator::Snapshot(chunk) => {
                let situation = SnapshotBuilderContext::of(
                    &self.raft,
                    &self.log_retention.size,
                    self.replicator.feed.executed(),
                );
                let received = self
                    .snapshot_builder
                    .chunk(chunk, situation, &mut store.snapshots, now);
                if let Err(why) = received {
                    self.close_stream(why.to_string(), store, outputs);
                }
            }
            FromReplicator::Expiry(response) => {
                self.replicator.epochs.expiry_reviewed(response, &self.expiry);
            }
            // The runtime passes results directly to the clients that wait for them.
            FromReplicator::Results(_) => {}
        }
    }

    /// Ends the stream after a message that breaks the protocol or contradicts the log.
    pub(super) fn close_stream(
        &mut self,
        why: String,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        self.replicator.feed.closed();
        self.snapshot_builder.stream_closed(&mut store.snapshots);
        outputs.push(NodeOutput::EndReplicatorStream(
            ReplicatorStreamCloseReason::Close { why },
        ));
    }

    /// Feeds the replicator. Returns whether entries were read from memory, so that there may be more to do.
    pub(super) fn poll_feed(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> bool {
        let awaited = self.transfers.deferred_install.as_ref();
        let view = FeedView {
            history: &HistoryView {
                retain_all: self.policy.retain_all,
                may_begin_later: self.may_begin_later(None),
                has_joined: self.bootstrap().member(self.raft.id()).is_none(),
                moved_after: store.history.stored().map(|start| start.position),
                is_changing: store.history.is_changing(),
                awaited: awaited.map(|awaited| awaited.position.index),
                offer: awaited.and_then(|awaited| awaited.offer.as_deref()),
            },
            snapshot: store.newest_contents(),
            first_snapshot: store.first_contents(),
            may_delay: self.replicator.throttle.may_delay(now)
                && !self.is_read_waiting()
                && !self.is_commit_urgent(),
            ..feed_view(&self.raft)
        };
        let had_news = self.replicator.feed.has_unsent_commits(view);
        let is_delayed = had_news && view.may_delay;
        self.replicator
            .throttle
            .observe(now, view.committed(), is_delayed);
        let mut has_read = false;
        let mut steps = self.replicator.feed.poll(view);
        if self.replicator.feed.copying().is_some() {
            let sources = self.copy_sources();
            self.replicator.feed.poll_copy(now, view, &sources, &mut steps);
        }
        for step in steps {
            match step {
                FeedStep::Copy(request) => outputs.push(NodeOutput::CopyHistory(request)),
                FeedStep::Send(message) => {
                    let is_start = matches!(message, ToReplicator::Start { .. });
                    outputs.push(NodeOutput::Replicator(message));
                    if is_start {
                        self.report_compacted(outputs);
                    }
                }
                FeedStep::End(end) => outputs.push(NodeOutput::EndReplicatorStream(end)),
                FeedStep::ReadState { last, offset } => {
                    if !self.snapshot_reads.restore(last, offset, &mut store.snapshots) {
                        self.replicator.feed.state_read(None);
                    }
                }
                FeedStep::Read {
                    first,
                    last,
                    bytes_max,
                } => {
                    let range = WalReadRange {
                        first,
                        last,
                        bytes_max,
                    };
                    has_read |= self.read(now, WalReadPurpose::Feed, range, store);
                }
            }
        }
        if had_news
            && !self
                .replicator
                .feed
                .has_unsent_commits(self::feed_view(&self.raft))
        {
            let is_unobserved = self.raft.is_load_high() && !self.raft.is_leader() && !self.raft.is_watched();
            self.replicator.throttle.reported(now, is_unobserved);
        }
        self.send_cutoffs_when_full(outputs);
        has_read
    }

    /// Continues the exchange about consumers, and a handover that waits for it. Returns whether there may be more to do.
    pub(super) fn poll_consumers(&mut self, now: MonotonicTime, outputs: &mut Vec<NodeOutput>) -> bool {
        let epochs = &mut self.replicator.epochs;
        if !self.replicator.feed.is_fed() {
            epochs.stream_ended();
            return self.poll_handover(now, outputs);
        }
        let has_space = self.log_retention.has_space_for_checkpoints();
        epochs.poll(now, &mut self.raft, has_space, &mut self.expiry, outputs);
        let has_decided = self.poll_proposals(now, Proposer::Consumers, outputs);
        let ReplicatorLink {
            epochs, proposals, ..
        } = &mut self.replicator;
        epochs.request_review(now, &mut self.raft, proposals, &mut self.expiry, outputs);
        let is_leaving = self.handover.is_some() || self.raft.is_transferring();
        let has_ended = !is_leaving && epochs.end_after_failed_transfer(proposals, outputs);
        self.poll_handover(now, outputs) || has_decided || has_ended
    }

    pub(crate) fn request_commit_index(
        &mut self,
        now: MonotonicTime,
        id: RequestId,
        outputs: &mut Vec<NodeOutput>,
    ) {
        self.request_index_if(self.raft.is_leader(), now, id, outputs);
    }

    pub(crate) fn request_read_index(
        &mut self,
        now: MonotonicTime,
        id: RequestId,
        outputs: &mut Vec<NodeOutput>,
    ) {
        // A replicator that restores a snapshot would keep the read waiting for that index. Without one, it rejects the read at once.
        self.request_index_if(self.replicator.feed.is_fed(), now, id, outputs);
    }

    fn request_index_if(
        &mut self,
        is_usable: bool,
        now: MonotonicTime,
        id: RequestId,
        outputs: &mut Vec<NodeOutput>,
    ) {
        if is_usable {
            self.replicator.reads.runtime_requests.insert(id);
            self.raft.read_index(now, id);
        } else {
            outputs.push(NodeOutput::CommitIndex { id, index: None });
        }
    }

    pub(crate) fn execution_awaited(&mut self, now: MonotonicTime) {
        self.replicator.throttle.awaited(now);
    }

    /// Whether a watch or the next outputs wait for this replicator to learn of commits, and the load is low enough to report each.
    fn is_commit_urgent(&self) -> bool {
        self.raft.is_commit_urgent()
            || self.replicator.output_fetcher.is_requesting() && !self.raft.is_load_high()
    }

    /// Whether a read waits for this replicator to learn of commits: a query until the replicator has executed the operations before it,
    /// and a client that reads there until the replicator knows its read index to be committed.
    fn is_read_waiting(&self) -> bool {
        !self.queries.is_empty() || self.replicator.is_read_awaited()
    }
}
