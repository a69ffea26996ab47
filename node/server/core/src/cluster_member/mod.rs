//! A member of a cluster: connects consensus with the log and the snapshots on disk, with the replicator, and with clients.

mod catching_up;
mod epochs;
mod erasure;
mod execution_health;
mod execution_mark;
mod feed_pace;
mod first_outputs;
mod handover;
mod history;
mod log_io;
mod log_retention;
mod membership;
mod moved_history;
mod newest_snapshot;
mod outputs;
mod queries;
mod removal;
mod replicator;
mod responses;
mod snapshot_check;
mod snapshot_reads;
mod snapshots;
mod soundness;
mod status;
mod ticks;
mod transfer;

use raftlog_application::RaftReplica;
use raftlog_application::consensus::{ReplicaEffect, ReplicaPersistRequest};
use raftlog_application::entry::LogEntry;
use raftlog_application::proposal::ProposalEffect;
use raftlog_planted::plant;
use raftlog_raft::ids::{ClusterId, LogIndex, OperationIndex, RequestId};
use raftlog_raft::membership::Configuration;
use raftlog_storage::WalEvent;
use raftlog_time::MonotonicTime;

use super::api::{HistoryState, Output, Query};
use super::feed::{HistoryView, View};
use super::log_budget::LogBudget;
use super::log_size::LogSize;
use super::notice::Notice;
use super::snapshot::builder::SnapshotBuilder;
use super::store::{FULL_DISK_RETRY_INTERVAL, Store};
use catching_up::CatchingUp;
pub use handover::HANDOVER_WAIT_MAX;
use handover::Handover;
use log_io::{LogIo, ReadPurpose, ReadRange};
use log_retention::LogRetention;
use membership::Membership;
use queries::Queries;
pub(super) use removal::{NOT_REMOVED, Removal};
use replicator::ReplicatorLink;
use snapshot_reads::SnapshotReads;
use transfer::Transfers;

#[derive(Debug)]
pub(super) struct ClusterMember {
    raft: RaftReplica,
    membership: Membership,
    log_io: LogIo,
    log_retention: LogRetention,
    snapshot_builder: SnapshotBuilder,
    snapshot_reads: SnapshotReads,
    transfers: Transfers,
    catching_up: CatchingUp,
    replicator: ReplicatorLink,
    handover: Option<Handover>,
    queries: Queries,
    /// As of the last flush.
    history: HistoryState,
    /// The node is removing the data of the erasures up to this index.
    erasing: Option<OperationIndex>,
    /// When writes to a full disk are tried again.
    retry_full_disk: MonotonicTime,
}

/// The initial state of a member, besides its consensus core.
#[derive(Debug)]
pub(super) struct Parts {
    pub(super) cluster: ClusterId,
    /// The configuration that formed the cluster.
    pub(super) bootstrap: Configuration,
    /// Some configuration in the log has listed this member.
    pub(super) was_listed: bool,
    pub(super) removal: Removal,
    /// Appends that the log took before the first append of consensus.
    pub(super) earlier_appends: u64,
    pub(super) log_budget: LogBudget,
    pub(super) log_size: LogSize,
    pub(super) snapshot_builder: SnapshotBuilder,
}

impl ClusterMember {
    pub(super) fn new(raft: RaftReplica, parts: Parts) -> Self {
        let Parts {
            cluster,
            bootstrap,
            was_listed,
            removal,
            earlier_appends,
            log_budget,
            log_size,
            snapshot_builder,
        } = parts;
        let mut replicator = ReplicatorLink::new(cluster);
        // A member that formed the cluster has its own snapshots, or that of a restore.
        if raft.config().retain_all && bootstrap.member(raft.id()).is_none() {
            replicator.feed.expect_leaders_snapshot();
        }
        Self {
            membership: Membership::new(&raft, cluster, bootstrap, was_listed, removal),
            log_io: LogIo::new(earlier_appends, raft.is_suspect()),
            log_retention: LogRetention::new(log_budget, log_size),
            snapshot_builder,
            snapshot_reads: SnapshotReads::default(),
            transfers: Transfers::default(),
            catching_up: CatchingUp::default(),
            replicator,
            handover: None,
            queries: Queries::default(),
            history: HistoryState::NotKept,
            erasing: None,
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

    pub(super) fn bootstrap(&self) -> &Configuration {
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
        store: &mut Store,
        outputs: &mut Vec<Output>,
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

    pub(super) fn query(&mut self, now: MonotonicTime, query: Query, outputs: &mut Vec<Output>) {
        let id = query.id;
        let allow_stale = query.allow_stale;
        match self.queries.begin(query) {
            Ok(()) if allow_stale => {}
            Ok(()) => self.raft.read_index(now, id),
            Err(refusal) => outputs.push(Output::QueryAnswered {
                id,
                result: Err(refusal),
            }),
        }
    }

    /// Whether the replicator may send the next chunk of its snapshot.
    pub(super) fn is_ready_for_chunk(&self) -> bool {
        self.snapshot_builder.is_ready_for_chunk()
    }

    pub(super) fn wal_event(&mut self, now: MonotonicTime, event: WalEvent<LogEntry>, store: &Store) {
        match event {
            WalEvent::Persisted(ticket) => {
                if let Some(ticket) = self.log_io.consensus_ticket(ticket) {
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

    fn schedule_disk_retry(&mut self, now: MonotonicTime, store: &Store) {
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
        purpose: ReadPurpose,
        range: ReadRange,
        store: &mut Store,
    ) -> bool {
        let (id, entries) = self.log_io.read(purpose, range, &mut store.wal);
        let Some(entries) = entries else {
            return false;
        };
        self.entries_read(now, id, entries);
        true
    }

    fn entries_read(&mut self, now: MonotonicTime, id: u64, entries: Vec<LogEntry>) {
        match self.log_io.read_done(id) {
            Some(ReadPurpose::Replicate(member)) => self.raft.entries_read(now, member, entries),
            Some(ReadPurpose::Feed) => self.replicator.feed.entries_read(entries),
            Some(ReadPurpose::BuildSnapshot) => {
                self.snapshot_builder.entries_read(&entries, self.raft.log());
            }
            Some(ReadPurpose::CompareLogs(member, theirs)) => {
                if let Some(entry) = entries.first() {
                    self.raft.hash_read(now, member, theirs, entry.running_hash);
                }
            }
            Some(ReadPurpose::CompareOperations(id)) => self.raft.first_copy_read(now, id, entries.first()),
            Some(ReadPurpose::CheckSnapshot(base)) => {
                self.log_retention.snapshot_check.finish(base, entries.first());
            }
            None => {}
        }
    }

    /// Carries out everything that the parts of this member want done. The error is the reason why the node must stop.
    pub(super) fn flush(
        &mut self,
        now: MonotonicTime,
        store: &mut Store,
        outputs: &mut Vec<Output>,
    ) -> anyhow::Result<()> {
        self.raft
            .set_replicator_level(now, self.replicator.feed.replicator_level());
        self.report_disk_space(now, store);
        self.report_consumers(now);
        self.record_history_start(store);
        self.pass_gate(now, store, outputs)?;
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
        store: &mut Store,
        outputs: &mut Vec<Output>,
    ) -> anyhow::Result<bool> {
        let contradiction = self.log_retention.snapshot_check.contradiction();
        if let Some(why) = self.raft.corrupt().or(contradiction) {
            anyhow::bail!("{why}");
        }
        let mut has_more = false;
        let effects = self.raft.flush(now);
        outputs.reserve(effects.len());
        for effect in effects {
            has_more |= self.carry_out(now, effect, store, outputs);
        }
        if !self.raft.is_suspect() {
            self.log_io.repair(&mut store.wal);
        }
        has_more |= self.poll_transfers(now, store, outputs)?;
        has_more |= self.poll_feed(now, store, outputs);
        has_more |= self.replicator.poll_mark(now, &mut self.raft);
        // Outputs come before the tick, because an output also tells the state machine the time.
        let link = &mut self.replicator;
        let soundness = link.soundness();
        has_more |= link
            .output_requests
            .poll(now, &link.feed, soundness, &mut self.raft, outputs);
        has_more |= self.replicator.poll_tick(now, &mut self.raft);
        self.queries.poll(self.replicator.feed.executed_by_now(), outputs);
        has_more |= self.poll_builder(now, store, outputs);
        Ok(has_more)
    }

    /// Carries out an effect of consensus. Returns whether entries were read from memory, so that consensus may have more to do.
    fn carry_out(
        &mut self,
        now: MonotonicTime,
        effect: ReplicaEffect,
        store: &mut Store,
        outputs: &mut Vec<Output>,
    ) -> bool {
        match effect {
            ReplicaEffect::Persist(persist) => self.persist(persist, store),
            ReplicaEffect::Send(message) => outputs.push(Output::Send(message)),
            ReplicaEffect::Application(ProposalEffect::Respond(id, result)) => {
                outputs.push(Output::Answer { id, result });
            }
            ReplicaEffect::Transferred(id, result) => outputs.push(self.transfer_response(id, result)),
            ReplicaEffect::MembershipChanged(id, result) => {
                outputs.push(Output::MembershipChanged { id, result });
            }
            ReplicaEffect::ReadReady(id, index) => self.read_ready(id, index, outputs),
            ReplicaEffect::ReadEntries {
                member,
                first,
                last,
                bytes_max,
            } => {
                let range = ReadRange {
                    first,
                    last,
                    bytes_max,
                };
                return self.read(now, ReadPurpose::Replicate(member), range, store);
            }
            ReplicaEffect::ReadHash { member, theirs } => {
                let range = ReadRange::one(theirs.position.index);
                return self.read(now, ReadPurpose::CompareLogs(member, theirs), range, store);
            }
            ReplicaEffect::Application(ProposalEffect::ReadFirstCopy { id, at }) => {
                return self.read(now, ReadPurpose::CompareOperations(id), ReadRange::one(at), store);
            }
            ReplicaEffect::Application(ProposalEffect::HashFirstCopy { id, first }) => {
                outputs.push(Output::HashOperation { id, index: first });
            }
            ReplicaEffect::Application(ProposalEffect::LookUpSubjects {
                id,
                through,
                conditions,
            }) => outputs.push(Output::LookUpSubjects {
                id,
                through,
                conditions,
            }),
            ReplicaEffect::SendSnapshot { member } => self.send_snapshot(now, member, store, outputs),
            ReplicaEffect::Notice(notice) => outputs.push(Output::Notice(Notice::Consensus(notice))),
        }
        false
    }

    fn persist(&mut self, persist: ReplicaPersistRequest, store: &mut Store) {
        if let Some(from) = persist.truncate_from {
            self.replicator
                .feed
                .truncated(self.raft.log().operation_index_at(from - 1));
            self.log_retention.size.truncate(from);
        }
        for entry in &persist.entries {
            self.log_retention.size.push(entry);
        }
        self.log_io.append(persist, &mut store.wal);
    }

    /// Consensus has the read index of a query, or of a read by a client of the replicator.
    fn read_ready(&mut self, id: RequestId, index: Option<OperationIndex>, outputs: &mut Vec<Output>) {
        if let Some(output) = self.replicator.read_ready(id, index) {
            outputs.push(output);
        } else {
            let index = index.ok_or_else(|| self.raft.known_leader());
            outputs.extend(self.queries.read_ready(id, index));
        }
    }

    /// A line of the node's log; `line` follows "Node N".
    fn notice(&self, line: String) -> Output {
        let node = self.raft.config().node;
        Output::Notice(Notice::Plain { node, what: line })
    }

    /// Like [`Self::notice`], for a problem.
    fn warning(&self, line: String) -> Output {
        let node = self.raft.config().node;
        Output::Notice(Notice::Warning { node, what: line })
    }
}

/// The part of the log that the feed may see. The view has no snapshots and no history, and allows no delay: `poll_feed` fills them in.
fn view(raft: &RaftReplica) -> View<'_> {
    let planted = raft.config().planted;
    let persisted = raft.persisted_index();
    plant!(planted, ExecutedBeyondPersisted, let persisted = raft.log().last().index);
    View {
        log: raft.log(),
        commit: raft.commit(),
        persisted,
        snapshot: None,
        first_snapshot: None,
        start: *raft.history_start(),
        may_wait: false,
        planted,
        executes_in: raft.executes_in(),
        mark: raft.execution_mark(),
        history: &HistoryView::NONE,
    }
}
