//! A member of a cluster: connects consensus with the log and the snapshots on disk, with the replicator, and with clients.

mod catching_up;
mod commit_throttle;
mod epochs;
mod erasure;
mod execution_health;
mod execution_mark;
mod expiry;
mod features;
mod handover;
mod history;
mod history_policy;
mod history_start;
mod log_retention;
mod machine_health;
mod membership;
mod moved_history;
mod newest_snapshot;
mod outputs;
mod proposals;
mod queries;
mod removal;
mod replicator;
mod responses;
mod retroactive_outputs;
mod schedules;
mod snapshot_check;
mod snapshot_reads;
mod snapshots;
mod status;
mod ticks;
mod transfer;
mod wal_io;

use raftlog_application::RaftReplica;
use raftlog_application::consensus::{ReplicaEffect, ReplicaPersistRequest};
use raftlog_application::entry::LogEntry;
use raftlog_application::proposal::ProposalEffect;
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex, RequestId};
use raftlog_planted::plant;
use raftlog_raft::membership::MembershipConfig;
use raftlog_replicate_log::proposal::Proposer;
use raftlog_storage::WalEvent;
use raftlog_time::MonotonicTime;

use super::api::{HistoryState, NodeOutput, StateMachineQuery};
use super::feed::{FeedView, HistoryView};
use super::log_budget::LogSizeBudget;
use super::log_size::LogSizeEstimator;
use super::notice::NodeDiagnosticNotice;
use super::snapshot::builder::SnapshotBuilder;
use super::store::{FULL_DISK_RETRY_INTERVAL, NodeStorage};
use catching_up::FollowerCatchUpTracker;
pub(super) use expiry::ExpirySupervisor;
pub use handover::HANDOVER_WAIT_MAX;
use handover::PendingLeaderTransfer;
pub(super) use history_policy::HistoryPolicy;
use log_retention::LogRetention;
use membership::MembershipState;
use queries::StateMachineQueryTracker;
pub(super) use removal::{MemberRemovalState, NOT_REMOVED};
use replicator::ReplicatorLink;
use snapshot_reads::PendingSnapshotReads;
use transfer::SnapshotTransfers;
use wal_io::{WalIoTracker, WalReadPurpose, WalReadRange};

#[derive(Debug)]
pub(super) struct JoinedNodeCore {
    raft: RaftReplica,
    membership: MembershipState,
    wal_io: WalIoTracker,
    log_retention: LogRetention,
    snapshot_builder: SnapshotBuilder,
    snapshot_reads: PendingSnapshotReads,
    transfers: SnapshotTransfers,
    catching_up: FollowerCatchUpTracker,
    replicator: ReplicatorLink,
    handover: Option<PendingLeaderTransfer>,
    queries: StateMachineQueryTracker,
    policy: HistoryPolicy,
    /// As of the last flush.
    history: HistoryState,
    /// The node is removing the data of the erasures up to this index.
    erasing: Option<OperationIndex>,
    expiry: ExpirySupervisor,
    /// When writes to a full disk are tried again.
    retry_full_disk: MonotonicTime,
}

/// The initial state of a member, besides its consensus core.
#[derive(Debug)]
pub(super) struct MemberInitialState {
    pub(super) cluster: ClusterId,
    /// The configuration that formed the cluster.
    pub(super) bootstrap: MembershipConfig,
    /// Some configuration in the log has listed this member.
    pub(super) was_listed: bool,
    pub(super) removal: MemberRemovalState,
    pub(super) policy: HistoryPolicy,
    /// Appends that the log took before the first append of consensus.
    pub(super) earlier_appends: u64,
    pub(super) log_budget: LogSizeBudget,
    pub(super) log_size: LogSizeEstimator,
    pub(super) snapshot_builder: SnapshotBuilder,
    pub(super) expiry: ExpirySupervisor,
}

impl JoinedNodeCore {
    pub(super) fn new(mut raft: RaftReplica, parts: MemberInitialState) -> Self {
        let MemberInitialState {
            cluster,
            bootstrap,
            was_listed,
            removal,
            policy,
            earlier_appends,
            log_budget,
            log_size,
            snapshot_builder,
            expiry,
        } = parts;
        raft.set_keeps_history(policy.keeps_history());
        let mut replicator = ReplicatorLink::new(cluster);
        // A member that formed the cluster has its own snapshots, or that of a restore.
        if bootstrap.member(raft.id()).is_none() {
            replicator.feed.expect_leaders_snapshot();
        }
        Self {
            membership: MembershipState::new(&raft, cluster, bootstrap, was_listed, removal),
            wal_io: WalIoTracker::new(earlier_appends, raft.is_suspect()),
            log_retention: LogRetention::new(log_budget, log_size),
            snapshot_builder,
            snapshot_reads: PendingSnapshotReads::default(),
            transfers: SnapshotTransfers::default(),
            catching_up: FollowerCatchUpTracker::default(),
            replicator,
            handover: None,
            queries: StateMachineQueryTracker::default(),
            policy,
            history: HistoryState::NotKept,
            erasing: None,
            expiry,
            retry_full_disk: MonotonicTime::NEVER,
            raft,
        }
    }

    pub(super) fn raft(&self) -> &RaftReplica {
        &self.raft
    }

    pub(super) fn raft_mut(&mut self) -> &mut RaftReplica {
        &mut self.raft
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.membership.cluster
    }

    pub(super) fn bootstrap(&self) -> &MembershipConfig {
        &self.membership.bootstrap
    }

    /// A voter reports that its committed configuration does not list this member. The member keeps running: it may have been added again
    /// since, and then a leader will send it the configuration that lists it.
    pub(super) fn removal_reported(&mut self, version: LogIndex) {
        self.membership.removal.report(version);
    }

    /// The removal to record in the identity file, if that has to change. [`NOT_REMOVED`] clears it.
    pub(super) fn removal_to_store(&mut self, now: MonotonicTime) -> Option<LogIndex> {
        self.membership.removal_to_store(now, &self.raft)
    }

    pub(super) fn removal_stored(&mut self) {
        self.membership.removal.written();
    }

    /// The disk had no space for the identity file.
    pub(super) fn removal_not_stored(&mut self, now: MonotonicTime) {
        self.membership.removal.write_failed(now);
    }

    /// The version of the configuration that removed this member, if any.
    pub(super) fn removed_by(&self) -> Option<LogIndex> {
        self.membership.removed_by(&self.raft)
    }

    pub(super) fn deadline(&self) -> MonotonicTime {
        self.raft
            .deadline()
            .min(self.retry_full_disk)
            .min(self.snapshot_builder.deadline())
            .min(self.replicator.deadline(&self.raft))
            .min(
                self.handover
                    .map_or(MonotonicTime::NEVER, |handover| handover.until),
            )
            .min(self.queries.deadline())
    }

    /// Performs the work that is due by now. Returns the event of the log that a retry caused, if any.
    pub(super) fn tick(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> Option<WalEvent<LogEntry>> {
        let mut event = None;
        if now >= self.retry_full_disk {
            self.retry_full_disk = now + FULL_DISK_RETRY_INTERVAL;
            event = store.retry();
        }
        self.snapshot_builder.tick(now);
        self.queries
            .expire(now, self.replicator.feed.executed_by_now(), outputs);
        self.raft.tick(now);
        event
    }

    pub(super) fn query(
        &mut self,
        now: MonotonicTime,
        query: StateMachineQuery,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let id = query.id;
        let allow_stale = query.allow_stale;
        match self.queries.begin(query) {
            Ok(()) if allow_stale => {}
            Ok(()) => self.raft.read_index(now, id),
            Err(rejection) => outputs.push(NodeOutput::QueryResponse {
                id,
                result: Err(rejection),
            }),
        }
    }

    /// Whether the replicator may send the next chunk of its snapshot.
    pub(super) fn is_ready_for_chunk(&self) -> bool {
        self.snapshot_builder.is_ready_for_chunk()
    }

    pub(super) fn wal_event(&mut self, now: MonotonicTime, event: WalEvent<LogEntry>, store: &NodeStorage) {
        match event {
            WalEvent::Persisted(ticket) => {
                if let Some(ticket) = self.wal_io.consensus_ticket(ticket) {
                    self.raft.persisted(now, ticket);
                }
            }
            WalEvent::Read { id, records } => self.entries_read(now, id, records),
            WalEvent::Full(_) => {
                self.report_disk_space(now, store);
                self.schedule_disk_retry(now, store);
            }
            WalEvent::Repaired => {}
        }
    }

    fn schedule_disk_retry(&mut self, now: MonotonicTime, store: &NodeStorage) {
        self.retry_full_disk = if store.is_full_disk() {
            now + FULL_DISK_RETRY_INTERVAL
        } else {
            MonotonicTime::NEVER
        };
    }

    /// Reads entries of the log. Returns whether they were in memory, so that there may be more to do at once.
    fn read(
        &mut self,
        now: MonotonicTime,
        purpose: WalReadPurpose,
        range: WalReadRange,
        store: &mut NodeStorage,
    ) -> bool {
        let (id, entries) = self.wal_io.read(purpose, range, &mut store.wal);
        let Some(entries) = entries else {
            return false;
        };
        self.entries_read(now, id, entries);
        true
    }

    fn entries_read(&mut self, now: MonotonicTime, id: u64, entries: Vec<LogEntry>) {
        match self.wal_io.read_done(id) {
            Some(WalReadPurpose::Replicate(member)) => self.raft.entries_read(now, member, entries),
            Some(WalReadPurpose::Feed) => self.replicator.feed.entries_read(entries),
            Some(WalReadPurpose::BuildSnapshot) => {
                self.snapshot_builder.entries_read(&entries, self.raft.log());
            }
            Some(WalReadPurpose::CompareLogs(member, theirs)) => {
                if let Some(entry) = entries.first() {
                    self.raft.hash_read(now, member, theirs, entry.running_hash);
                }
            }
            Some(WalReadPurpose::CompareOperations(id)) => {
                self.raft.first_copy_read(now, id, entries.first());
            }
            Some(WalReadPurpose::CheckSnapshot(base)) => {
                self.log_retention.snapshot_check.finish(base, entries.first());
            }
            None => {}
        }
    }

    /// Carries out everything that the parts of this member want done. The error is the reason why the node must stop.
    pub(super) fn flush(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<()> {
        self.raft
            .set_replicator_level(now, self.replicator.feed.replicator_level());
        self.report_disk_space(now, store);
        self.report_consumers(now);
        self.follow_policy(store);
        self.begin_history_later(now, store, outputs);
        self.record_history_start(store);
        self.resume_deferred_install(now, store, outputs)?;
        if self.retry_full_disk == MonotonicTime::NEVER {
            // The log reports a full disk only once, and may have done so before this member existed.
            self.schedule_disk_retry(now, store);
        }
        while self.flush_once(now, store, outputs)? {}
        let replicator = &mut self.replicator;
        let execution_fails_since = replicator.health.observe(now, &replicator.feed, &self.raft);
        // Consumers and conditions read the history at the leader.
        let lacks_history = replicator.feed.copying().is_some() || self.history == HistoryState::Damaged;
        let is_unfit = replicator.machine.is_unfit_to_lead(now, &replicator.feed) || lacks_history;
        self.raft
            .set_execution_failure(execution_fails_since.or(is_unfit.then_some(now)));
        self.raft.set_unfit_to_lead(now, is_unfit);
        self.retain_log(now, store, outputs);
        self.retain_history(store);
        self.erase_when_due(store, outputs);
        self.observe_history(store, outputs);
        self.supervise_expiry(now);
        // Consumers come after the compaction, which may have freed space for a checkpoint.
        while self.poll_consumers(now, outputs) {
            while self.flush_once(now, store, outputs)? {}
        }
        self.membership.update(&self.raft);
        Ok(())
    }

    /// Polls every part once. Returns whether one of them may have more to do.
    fn flush_once(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<bool> {
        let contradiction = self.log_retention.snapshot_check.contradiction();
        if let Some(why) = self.raft.corrupt().or(contradiction) {
            anyhow::bail!("{why}");
        }
        let mut has_more = false;
        let effects = self.raft.flush(now);
        outputs.reserve(effects.len());
        for effect in effects {
            has_more |= self.apply_effect(now, effect, store, outputs);
        }
        if !self.raft.is_suspect() {
            self.wal_io.repair(&mut store.wal);
        }
        has_more |= self.poll_transfers(now, store, outputs)?;
        has_more |= self.poll_feed(now, store, outputs);
        has_more |= self.poll_mark(now, outputs);
        has_more |= self.poll_proposals(now, Proposer::Schedules, outputs);
        // Outputs come before the tick, because an output also tells the state machine the time.
        has_more |= self.poll_proposals(now, Proposer::StateMachine, outputs);
        let link = &mut self.replicator;
        let health = link.machine_health();
        link.output_fetcher
            .poll(now, &link.feed, health, &self.raft, outputs);
        has_more |= self.replicator.poll_tick(now, &mut self.raft);
        self.queries.poll(self.replicator.feed.executed_by_now(), outputs);
        has_more |= self.poll_builder(now, store, outputs);
        Ok(has_more)
    }

    /// Carries out an effect of consensus. Returns whether entries were read from memory, so that consensus may have more to do.
    fn apply_effect(
        &mut self,
        now: MonotonicTime,
        effect: ReplicaEffect,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> bool {
        match effect {
            ReplicaEffect::Persist(persist) => self.persist(persist, store),
            ReplicaEffect::Send(message) => outputs.push(NodeOutput::Send(message)),
            ReplicaEffect::Application(ProposalEffect::Respond(id, result)) => {
                outputs.push(NodeOutput::ProposalResponse { id, result });
            }
            ReplicaEffect::Transferred(id, result) => outputs.push(self.transfer_response(id, result)),
            ReplicaEffect::MembershipChanged(id, result) => {
                outputs.push(NodeOutput::MembershipChanged { id, result });
            }
            ReplicaEffect::ReadReady(id, index) => self.read_ready(id, index, outputs),
            ReplicaEffect::ReadEntries {
                member,
                first,
                last,
                bytes_max,
            } => {
                let range = WalReadRange {
                    first,
                    last,
                    bytes_max,
                };
                return self.read(now, WalReadPurpose::Replicate(member), range, store);
            }
            ReplicaEffect::ReadHash { member, theirs } => {
                let range = WalReadRange::one(theirs.position.index);
                return self.read(now, WalReadPurpose::CompareLogs(member, theirs), range, store);
            }
            ReplicaEffect::Application(ProposalEffect::ReadFirstCopy { id, at }) => {
                return self.read(
                    now,
                    WalReadPurpose::CompareOperations(id),
                    WalReadRange::one(at),
                    store,
                );
            }
            ReplicaEffect::Application(ProposalEffect::HashFirstCopy { id, first }) => {
                outputs.push(NodeOutput::HashOperation { id, index: first });
            }
            ReplicaEffect::Application(ProposalEffect::LookUpSubjects {
                id,
                through,
                conditions,
                filters,
            }) => outputs.push(NodeOutput::LookUpSubjects {
                id,
                through,
                conditions,
                filters,
            }),
            ReplicaEffect::SendSnapshot { member } => self.send_snapshot(now, member, store, outputs),
            ReplicaEffect::Notice(notice) => {
                outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Consensus(notice)));
            }
        }
        false
    }

    fn persist(&mut self, persist: ReplicaPersistRequest, store: &mut NodeStorage) {
        if let Some(from) = persist.truncate_from {
            self.replicator.feed.truncated();
            self.log_retention.size.truncate(from);
        }
        for entry in &persist.entries {
            self.log_retention.size.push(entry);
        }
        self.wal_io.append(persist, &mut store.wal);
    }

    /// Consensus has the read index of a query, or of a read by a client of the replicator.
    fn read_ready(&mut self, id: RequestId, index: Option<OperationIndex>, outputs: &mut Vec<NodeOutput>) {
        if let Some(output) = self.replicator.read_ready(id, index) {
            outputs.push(output);
        } else {
            let index = index.ok_or_else(|| self.raft.known_leader());
            outputs.extend(self.queries.read_ready(id, index));
        }
    }

    /// A line of the node's log; `line` follows "Node N".
    fn notice(&self, line: String) -> NodeOutput {
        let node = self.raft.config().node;
        NodeOutput::Notice(NodeDiagnosticNotice::Info { node, what: line })
    }

    /// Like [`Self::notice`], for a problem.
    fn warning(&self, line: String) -> NodeOutput {
        let node = self.raft.config().node;
        NodeOutput::Notice(NodeDiagnosticNotice::Warning { node, what: line })
    }
}

/// The part of the log that the feed may see. The context has no snapshots and no history, and allows no delay: `poll_feed` fills them in.
fn feed_view(raft: &RaftReplica) -> FeedView<'_> {
    let commit = raft.commit();
    plant!(UncommittedOperationsFed, let commit = raft.log().last().index);
    let persisted = raft.persisted_index();
    plant!(ExecutedBeyondPersisted, let persisted = raft.log().last().index);
    FeedView {
        log: raft.log(),
        commit,
        persisted,
        snapshot: None,
        first_snapshot: None,
        start: *raft.history_start(),
        may_delay: false,
        executes_in: raft.executes_in(),
        mark: raft.execution_mark(),
        history: &HistoryView::NONE,
    }
}
