//! The state of the replicator, and the dispatch of events.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_raft::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_raft::replicated_state::Parent;
use raftlog_storage::identity::Identity;
use raftlog_storage::{DiskError, OpId, Outcome, Wal, WalEvent};
use replicate_log::{Operation, OperationPosition, Position, Progress, ToReplicator};

use super::config::Config;
use super::effect::{Effect, Notice, Refusal, Story};
use super::event::{Event, FetchId, ReadIndexId, StreamId};
use super::execution::Execution;
use super::execution::attachment::{Attachment, ReportedState};
use super::execution::leadership::Leadership;
use super::log::compaction::Compaction;
use super::log::durable_state::DurableState;
use super::log::identity::{IdentityFile, STORE_IDENTITY};
use super::log::record::OperationRecord;
use super::log::tail::LogTail;
use super::log::writing::Writing;
use super::node_stream::copying::Copying;
use super::node_stream::incoming::IncomingSnapshot;
use super::node_stream::restoring::Installing;

/// The replicator: log, commit index, executed index, and the stream of its node.
#[derive(Debug)]
pub struct Replicator {
    pub(super) config: Config,
    pub(super) identity: IdentityFile,
    pub(super) wal: Wal<OperationRecord>,
    pub(super) tail: LogTail,
    pub(super) cluster: Option<ClusterId>,
    pub(super) member: Option<MemberId>,
    /// The log may begin after this place. It is the place before the first operation unless the log was
    /// compacted.
    pub(super) base: OperationPosition,
    pub(super) commit: OperationPosition,
    pub(super) execution: Execution,
    pub(super) leadership: Leadership,
    pub(super) attachment: Attachment,
    /// The log is being read for the place that the executor continues after.
    pub(super) adopting: bool,
    pub(super) copying: Copying,
    pub(super) next_restore: u64,
    pub(super) writing: Writing,
    pub(super) compaction: Compaction,
    /// The snapshot that is being written to disk.
    pub(super) installing: Option<Installing>,
    pub(super) stream: Option<NodeStream>,
    /// The cluster that the last node's cluster was recovered from, if any.
    pub(super) parent: Option<Parent>,
    /// Why the last node was refused, until a node is accepted.
    pub(super) refused: Option<Refusal>,
    /// The commit index of the node when this process first met it. The replicator is ready once it has
    /// reached this index.
    pub(super) ready_at: Option<OperationIndex>,
    pub(super) read_indexes: BTreeMap<ReadIndexId, ReadIndexState>,
    pub(super) fetches: BTreeMap<u64, FetchId>,
    pub(super) next_read: u64,
    pub(super) phase: Phase,
    pub(super) effects: Vec<Effect>,
}

/// The open stream of the node.
#[derive(Debug)]
pub(super) struct NodeStream {
    pub(super) id: StreamId,
    pub(super) cluster: ClusterId,
    pub(super) member: MemberId,
    pub(super) node: NodeNumber,
    /// Both logs are known to agree up to here; `None` until the node has sent `Start`.
    pub(super) agreed: Option<OperationIndex>,
    /// The snapshot that the node is sending.
    pub(super) incoming: Option<IncomingSnapshot>,
    /// The order for a snapshot that is still open.
    pub(super) order: Option<u64>,
    /// The last progress that was sent to the node.
    pub(super) reported: Option<Progress>,
}

/// A linearizable read that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadIndexState {
    /// The node was asked for a read index on this stream.
    Asked(StreamId),
    /// The node has answered. The read can proceed once this index is committed here.
    Until(OperationIndex),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    Stopping,
    Ended,
}

impl Replicator {
    pub(super) fn recovered(
        config: Config,
        (identity, volume_bytes): (Identity, u64),
        mut wal: Wal<OperationRecord>,
        tail: LogTail,
        state: DurableState,
    ) -> Self {
        // The process may have ended after it wrote the state and before it compacted the log.
        wal.compact(state.base.index);
        let attachment = if config.executor.has_state() {
            Attachment::Away
        } else {
            Attachment::Agreed
        };
        // The ages are only needed with a limit for them.
        let ages = Some(Arc::clone(&state.ages)).filter(|_| config.retention.age.is_some());
        let compaction = Compaction::new(ages.unwrap_or_default(), volume_bytes);
        let mut replicator = Self {
            config,
            wal,
            // The identity may have reached the disk before the state.
            cluster: identity.cluster,
            member: identity.paired,
            identity: IdentityFile::new(identity),
            base: state.base,
            commit: state.commit,
            execution: Execution::new(state.executed),
            // Without a mark, every replicator has executed these operations.
            leadership: Leadership::new(state.mark.unwrap_or(state.executed)),
            attachment,
            adopting: false,
            copying: Copying::default(),
            next_restore: 1,
            writing: Writing::new(tail.last().index, state),
            tail,
            compaction,
            installing: None,
            stream: None,
            parent: None,
            refused: None,
            ready_at: None,
            read_indexes: BTreeMap::new(),
            fetches: BTreeMap::new(),
            next_read: 1,
            phase: Phase::Running,
            effects: Vec::new(),
        };
        if replicator.commit.index > 0 {
            replicator.report_commit();
        }
        replicator
    }

    /// Handles an event. [`Replicator::effects`] returns the results.
    pub fn handle(&mut self, event: Event) {
        if self.phase == Phase::Ended {
            return;
        }
        match event {
            Event::NodeOpened { stream, hello } => self.node_opened(stream, hello),
            Event::Received { stream, message } => self.received(stream, message),
            Event::NodeClosed { stream } => self.node_closed(stream),
            Event::Disk(STORE_IDENTITY, outcome) => self.identity_stored(outcome),
            Event::Disk(id, outcome) => self.disk_done(id, outcome),
            Event::Executed { through } => self.execution.done(through),
            Event::Released => self.released(),
            Event::ExecutorAttached { applied, cluster } => {
                self.executor_attached(ReportedState { applied, cluster });
            }
            Event::ExecutorDetached => self.executor_detached(),
            Event::CopyBegun => self.copy_begun(),
            Event::Copied { bytes } => self.copied(bytes),
            Event::RestoreTaken { restore, bytes } => self.restore_taken(restore, bytes),
            Event::Restored { restore, result } => self.restored(restore, result),
            Event::Fetch {
                id,
                from,
                to,
                bytes_max,
            } => self.fetch(id, from, to, bytes_max),
            Event::ReadIndex { id } => self.ask_read_index(id),
            Event::ReadIndexAbandoned { id } => {
                self.read_indexes.remove(&id);
            }
            Event::Tick { unix_millis } => self.tick(unix_millis),
            Event::FreeSpace { bytes } => self.free_space_changed(bytes),
            Event::Wake => self.woken(),
            Event::Stop => self.stop(),
        }
    }

    fn received(&mut self, stream: StreamId, message: ToReplicator) {
        match message {
            ToReplicator::Start { action, commit } => self.start(stream, action, commit),
            ToReplicator::Feed { operations, commit } => self.feed(stream, operations, commit),
            ToReplicator::Leading(leading) => self.leading(stream, leading),
            ToReplicator::ReadAnswer { id, index } => {
                self.read_index_answered(stream, ReadIndexId(id), index);
            }
            ToReplicator::Query { id, query } => self.query(stream, id, query),
            ToReplicator::ResultsWanted { .. } => {}
            ToReplicator::TakeSnapshot { id } => self.take_snapshot(stream, id),
            ToReplicator::Restore { offset, data } => self.restore_chunk(stream, offset, data),
            ToReplicator::SnapshotKept { index } => self.snapshot_kept(stream, index),
        }
    }

    /// Returns the actions for the driver, in order. Call this after every [`Replicator::handle`], or after a
    /// batch of them.
    pub fn effects(&mut self) -> Vec<Effect> {
        if self.phase != Phase::Ended {
            self.adopt_when_known();
            self.follow_marks();
            self.execute_more();
            self.install_when_quiet();
            self.lower_ready_target();
            self.compact_when_due();
            self.write_when_due();
            self.tail.evict(self.config.cache_bytes, self.writing.persisted);
            self.report_progress();
            self.answer_order();
            while let Some((id, op)) = self.wal.next_op() {
                self.effects.push(Effect::Disk(id, op));
            }
            self.end_when_stopped();
        }
        std::mem::take(&mut self.effects)
    }

    /// Whether the core takes more messages from the node. It does not while too much waits for the disk or
    /// the executor, or while a complete snapshot waits. Until then, messages stay in the stream, whose flow
    /// control stops the node.
    pub fn takes_feed(&self) -> bool {
        let unpersisted = self.writing.unpersisted_bytes < self.config.unpersisted_bytes_max;
        unpersisted && self.installing.is_none() && self.takes_restore() && !self.waits_for_executor()
    }

    /// The cluster of this replicator; absent until it has met a node.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The position that a node receives when it connects.
    pub fn position(&self) -> Position {
        let last = self.tail.last();
        Position {
            cluster_id: self.cluster,
            member_id: self.member,
            first_index: if last.index < self.first_index() {
                0
            } else {
                self.first_index()
            },
            last,
            commit: self.commit,
            executed: self.execution.executed(),
            needs_state: self.attachment.needs_state(),
            on_leader: self.mark().is_some(),
            client_port: self.config.client_port,
        }
    }

    /// The current progress.
    pub fn progress(&self) -> Progress {
        Progress {
            last_index: self.tail.last().index,
            commit_index: self.commit.index,
            executed_index: self.execution.executed().index,
            durable_executed_index: self.durable_executed().index,
            leading_term: self.leadership.term(),
        }
    }

    /// The executed place that would survive a crash. An executor with its own state may have less than the
    /// disk records.
    pub(super) fn durable_executed(&self) -> OperationPosition {
        let (on_disk, executed) = (self.writing.durable_executed, self.execution.executed());
        if on_disk.index <= executed.index {
            on_disk
        } else {
            executed
        }
    }

    /// Advances the commit index to `index`, if that is higher and in the log.
    pub(super) fn commit_to(&mut self, index: OperationIndex) {
        if index <= self.commit.index {
            return;
        }
        self.commit = self
            .tail
            .place(index)
            .expect("the log holds the operations that both logs share");
        // These need places that are forgotten below.
        self.skip_restored();
        self.adopt_when_known();
        self.tail.forget_places_below(index);
        self.report_commit();
        self.execute_more();
        self.answer_read_indexes();
    }

    pub(super) fn report_commit(&mut self) {
        let story = Story::Committed {
            commit: self.commit.index,
            total: self.tail.last().index,
        };
        self.effects.push(Effect::Story(story));
    }

    fn report_progress(&mut self) {
        let progress = self.progress();
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.agreed.is_some()) else {
            return;
        };
        if stream.reported != Some(progress) {
            stream.reported = Some(progress);
            self.effects.push(Effect::Progress(stream.id, progress));
        }
    }

    fn disk_done(&mut self, id: OpId, outcome: Result<Outcome, DiskError>) {
        let events = match self.wal.complete(id, outcome) {
            Ok(events) => events,
            Err(fatal) => return self.fail(fatal.to_string()),
        };
        for event in events {
            self.wal_event(event);
        }
    }

    pub(super) fn wal_event(&mut self, event: WalEvent<OperationRecord>) {
        match event {
            WalEvent::Persisted(ticket) => {
                self.writing.persisted(ticket, &self.tail);
                self.compact_to_durable_base();
                self.installed(ticket);
                self.store_identity();
            }
            WalEvent::Read { id, records } => self.read_back(id, operations(records)),
            WalEvent::Full(full) => {
                self.writing.full = full;
                self.notice(Notice::DiskFull {
                    node: self.config.node,
                    full,
                });
            }
            // The repair was requested at the start, and nothing waits for it.
            WalEvent::Repaired => {}
        }
    }

    /// Reads operations from the log. `None` if they have to be read from disk; [`Replicator::read_back`]
    /// then receives them.
    pub(super) fn read_log(
        &mut self,
        read: u64,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<Operation>> {
        self.wal.read(read, first, last, bytes_max).map(operations)
    }

    fn stop(&mut self) {
        self.phase = Phase::Stopping;
        if let Some(stream) = self.take_stream() {
            self.effects.push(Effect::Close(stream.id, Refusal::Stopping));
        }
    }

    /// Drops the node's stream and everything that depends on it.
    pub(super) fn take_stream(&mut self) -> Option<NodeStream> {
        let stream = self.stream.take()?;
        self.refuse_read_indexes(stream.id);
        self.abort_restore(stream.incoming.as_ref());
        self.stop_leading();
        Some(stream)
    }

    fn end_when_stopped(&mut self) {
        let idle = self.writing.is_idle() && self.installing.is_none() && self.identity.is_idle();
        let written = !self.has_to_write() && idle;
        let done = self.execution.is_idle() && written;
        if self.phase == Phase::Stopping && done {
            self.phase = Phase::Ended;
            self.effects.push(Effect::Stopped);
        }
    }

    pub(super) fn notice(&mut self, notice: Notice) {
        self.effects.push(Effect::Notice(notice));
    }

    pub(super) fn quarantine(&mut self, cluster: ClusterId, why: String) {
        self.phase = Phase::Ended;
        self.effects.push(Effect::Quarantine { cluster, why });
    }

    pub(super) fn fail(&mut self, why: String) {
        self.phase = Phase::Ended;
        self.effects.push(Effect::Fatal(why));
    }
}

fn operations(records: Vec<OperationRecord>) -> Vec<Operation> {
    records
        .into_iter()
        .map(|OperationRecord(operation)| operation)
        .collect()
}

/// The first of `operations` that fit into `bytes`, at least one.
pub(super) fn fitting<'a>(
    operations: impl Iterator<Item = &'a Operation> + Clone,
    bytes: usize,
) -> Vec<Operation> {
    let mut total = 0;
    let fitting = operations.clone().take_while(|operation| {
        total += operation.weight();
        total <= bytes
    });
    let count = fitting.count().max(1);
    operations.take(count).cloned().collect()
}
