//! A cluster in one thread, whose messages, disks and clock the test controls. Members are named by their numbers, from 1.
//!
//! The tests of `raftlog-application` compile this file too, so it does not know its application. It takes that from the parent module:
//! the types, `first_state` for an empty log, `new_replica` to start a member, and `execute_effect` for the application's own effects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, RequestId};
use raftlog_model::member::RaftMember;
use raftlog_raft::durability::HardState;
use raftlog_raft::effect::{LeadershipTransferRejection, MembershipSummary, RaftNotice};
use raftlog_raft::log::RaftEntry as _;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::membership::change::{MemberChangeStep, MembershipChange, MembershipChangeRejection};
use raftlog_raft::message::LogPosition;
use raftlog_raft::{RaftConfig, RaftRole, SnapshotInstallOutcome};
use raftlog_time::MonotonicTime;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{
    CommittedProposal, LogEntry, PendingReplicatorRequests, ProposalRejection, RaftReplica, ReplicaEffect,
    ReplicaLog, ReplicaMessage, ReplicatedState, execute_effect, first_state, new_replica,
};

pub(super) const SECOND: Duration = Duration::from_secs(1);

type TestPersistRequest = raftlog_raft::effect::PersistRequest<LogEntry>;
/// The last entry that a snapshot covers, and the state there.
pub(super) type TestRaftSnapshot = (LogPosition, ReplicatedState);

pub(super) fn id(n: u64) -> MemberId {
    MemberId::new(n).unwrap()
}

/// Member `n` as a configuration lists it: a voter.
pub(super) fn voter_config(n: u64) -> RaftMember {
    RaftMember {
        id: id(n),
        node: NodeNumber::try_from(n).unwrap(),
        peer_address: format!("node{n}:5001"),
        client_address: format!("node{n}:5001"),
        voter: true,
    }
}

pub(super) fn configuration(voters: u64) -> MembershipConfig {
    MembershipConfig::new(LogIndex(0), (1..=voters).map(voter_config).collect())
}

/// Starts member `n` from its disk, in a cluster that was founded with that many voters.
pub(super) fn member(
    n: u64,
    voters: u64,
    config: RaftConfig,
    disk: &TestRaftDisk,
    now: MonotonicTime,
) -> RaftReplica {
    let (base, replicated_state) = disk.beginning(voters);
    let mut log = ReplicaLog::after_snapshot(base, replicated_state, config.recent_bytes_max);
    for entry in disk.entries_after(base.index.0) {
        log.append(entry.clone()).unwrap();
    }
    new_replica(config, disk.hard_state, log, ChaCha8Rng::seed_from_u64(n), now)
}

fn membership_change(request: RequestId, version: u64, changes: &[MemberChangeStep]) -> MembershipChange {
    MembershipChange {
        id: request,
        expected_version: LogIndex(version),
        changes: changes.to_vec(),
        force: false,
        dry_run: false,
    }
}

/// The contents of one member's disk.
#[derive(Clone)]
pub(super) struct TestRaftDisk {
    /// The feature level of the empty log. Most tests are not about levels, and begin where no raise is due.
    first_level: FeatureLevel,
    pub(super) hard_state: HardState,
    pub(super) snapshot: Option<TestRaftSnapshot>,
    pub(super) entries: Vec<LogEntry>,
}

impl Default for TestRaftDisk {
    fn default() -> Self {
        Self::empty(FeatureLevel::LATEST)
    }
}

impl TestRaftDisk {
    fn empty(first_level: FeatureLevel) -> Self {
        Self {
            first_level,
            hard_state: HardState::default(),
            snapshot: None,
            entries: Vec::new(),
        }
    }

    pub(super) fn holding(hard_state: HardState, entries: Vec<LogEntry>) -> Self {
        Self {
            hard_state,
            entries,
            ..Self::default()
        }
    }

    /// The beginning of the log, and the replicated state there.
    pub(super) fn beginning(&self, voters: u64) -> TestRaftSnapshot {
        let empty = || {
            (
                LogPosition::default(),
                first_state(configuration(voters), self.first_level),
            )
        };
        self.snapshot.clone().unwrap_or_else(empty)
    }

    pub(super) fn entries_after(&self, index: u64) -> impl Iterator<Item = &LogEntry> {
        self.entries
            .iter()
            .filter(move |entry| entry.log_index > LogIndex(index))
    }

    pub(super) fn entry(&self, at: LogIndex) -> Option<&LogEntry> {
        self.entries.iter().find(|entry| entry.log_index == at)
    }

    pub(super) fn write(&mut self, persist: &TestPersistRequest) {
        if let Some(from) = persist.truncate_from {
            self.entries.retain(|entry| entry.log_index < from);
        }
        self.entries.extend(persist.entries.iter().cloned());
        self.hard_state = persist.hard_state.unwrap_or(self.hard_state);
    }
}

pub(super) struct RaftTestCluster {
    pub(super) voters: u64,
    /// The feature level at which the log of each member begins.
    first_level: FeatureLevel,
    pub(super) now: MonotonicTime,
    pub(super) members: BTreeMap<u64, RaftReplica>,
    pub(super) disks: BTreeMap<u64, TestRaftDisk>,
    pub(super) queue: VecDeque<ReplicaMessage>,
    /// Members that neither send nor receive.
    pub(super) isolated: BTreeSet<u64>,
    /// One side of a partition; empty without a partition.
    pub(super) partition: BTreeSet<u64>,
    /// Selects messages that get lost.
    pub(super) lost: fn(&ReplicaMessage) -> bool,
    /// Members whose disks complete no writes, with their pending writes.
    pub(super) stalled: BTreeMap<u64, Vec<TestPersistRequest>>,
    /// The application's effects that wait for the test.
    #[allow(dead_code, reason = "the toy application has none")]
    pub(super) replicator_requests: PendingReplicatorRequests,
    pub(super) responses: BTreeMap<RequestId, Result<CommittedProposal, ProposalRejection>>,
    pub(super) transferred: BTreeMap<RequestId, Result<MemberId, LeadershipTransferRejection>>,
    pub(super) changed: BTreeMap<RequestId, Result<MembershipConfig, MembershipChangeRejection>>,
    pub(super) reads: BTreeMap<RequestId, Option<u64>>,
    /// Senders and receivers of requested snapshots.
    pub(super) snapshots_requested: Vec<(u64, u64)>,

    pub(super) notices: Vec<RaftNotice>,
    pub(super) sent: Vec<ReplicaMessage>,
    /// Members that stopped because they are corrupt, with the reason.
    pub(super) stopped: BTreeMap<u64, String>,
}

impl RaftTestCluster {
    pub(super) fn new(voters: u64) -> Self {
        Self::with(voters, |_| {})
    }

    pub(super) fn with(voters: u64, change: impl Fn(&mut RaftConfig)) -> Self {
        Self::at_level(FeatureLevel::LATEST, voters, change)
    }

    /// A cluster whose log begins at the first level, as that of a real cluster does.
    pub(super) fn founded_with(voters: u64, change: impl Fn(&mut RaftConfig)) -> Self {
        Self::at_level(FeatureLevel::FIRST, voters, change)
    }

    fn at_level(first_level: FeatureLevel, voters: u64, change: impl Fn(&mut RaftConfig)) -> Self {
        let mut cluster = Self {
            voters,
            first_level,
            now: MonotonicTime(1_000_000),
            members: BTreeMap::new(),
            disks: BTreeMap::new(),
            queue: VecDeque::new(),
            isolated: BTreeSet::new(),
            partition: BTreeSet::new(),
            lost: |_| false,
            stalled: BTreeMap::new(),
            replicator_requests: PendingReplicatorRequests::default(),
            responses: BTreeMap::new(),
            transferred: BTreeMap::new(),
            changed: BTreeMap::new(),
            reads: BTreeMap::new(),
            snapshots_requested: Vec::new(),

            notices: Vec::new(),
            sent: Vec::new(),
            stopped: BTreeMap::new(),
        };
        for n in 1..=voters {
            let mut config = RaftConfig::new(id(n));
            // No time passes while messages are delivered.
            config.commit_notice_interval = Duration::ZERO;
            change(&mut config);
            cluster.start(n, config);
        }
        cluster
    }

    /// Connects a replicator to every member.
    pub(super) fn with_replicators(mut self) -> Self {
        for n in 1..=self.voters {
            self.connect_replicator(n, Some(FeatureLevel::LATEST));
        }
        self
    }

    pub(super) fn connect_replicator(&mut self, n: u64, level: Option<FeatureLevel>) {
        let now = self.now;
        self.raft(n).set_replicator_level(now, level);
        self.flush(n);
    }

    /// Starts a new member, which knows only the configuration of bootstrap.
    pub(super) fn start(&mut self, n: u64, config: RaftConfig) {
        let disk = TestRaftDisk::empty(self.first_level);
        let raft = member(n, self.voters, config, &disk, self.now);
        self.members.insert(n, raft);
        self.disks.insert(n, disk);
    }

    /// Requests a membership change, based on the member's own configuration.
    pub(super) fn change(&mut self, n: u64, request: RequestId, changes: &[MemberChangeStep]) {
        let version = self.members[&n].configuration().version;
        self.change_from(n, request, version.0, changes);
    }

    /// Requests a membership change that expects that version of the configuration.
    pub(super) fn change_from(
        &mut self,
        n: u64,
        request: RequestId,
        version: u64,
        changes: &[MemberChangeStep],
    ) {
        self.request_change(n, &membership_change(request, version, changes));
    }

    /// Like [`Self::change_from`], with `force`.
    pub(super) fn force_change(
        &mut self,
        n: u64,
        request: RequestId,
        version: u64,
        changes: &[MemberChangeStep],
    ) {
        let change = MembershipChange {
            force: true,
            ..membership_change(request, version, changes)
        };
        self.request_change(n, &change);
    }

    fn request_change(&mut self, n: u64, change: &MembershipChange) {
        let now = self.now;
        self.raft(n).change_membership(now, change);
        self.flush(n);
        self.deliver();
    }

    /// Announces a new address of member `n` to `leader`.
    pub(super) fn announce_address(&mut self, leader: u64, n: u64, address: &str) {
        let now = self.now;
        self.raft(leader).change_addresses(now, id(n), address, address);
        self.flush(leader);
        self.deliver();
    }

    /// Starts a new member and adds it as a learner.
    pub(super) fn add_learner(&mut self, leader: u64, n: u64) {
        self.start(n, RaftConfig::new(id(n)));
        self.change(
            leader,
            1_000 + n,
            &[MemberChangeStep::AddLearner(voter_config(n))],
        );
        self.run(Duration::from_secs(2));
        assert!(self.changed[&(1_000 + n)].is_ok(), "{:?}", self.changed);
    }

    /// The voters and learners in a member's configuration.
    pub(super) fn membership_summary(&self, n: u64) -> String {
        MembershipSummary::of(self.members[&n].configuration()).to_string()
    }

    pub(super) fn raft(&mut self, n: u64) -> &mut RaftReplica {
        self.members.get_mut(&n).unwrap()
    }

    /// Carries out a member's effects. Removes a member that is corrupt.
    pub(super) fn flush(&mut self, n: u64) {
        let now = self.now;
        if let Some(why) = self.raft(n).corrupt() {
            let why = why.to_owned();
            self.stopped.insert(n, why);
            self.members.remove(&n);
            return;
        }
        for effect in self.raft(n).flush(now) {
            match effect {
                ReplicaEffect::Persist(persist) => {
                    if let Some(held) = self.stalled.get_mut(&n) {
                        held.push(persist);
                    } else {
                        self.disks.get_mut(&n).unwrap().write(&persist);
                        self.raft(n).persisted(now, persist.ticket);
                        self.flush(n);
                    }
                }
                ReplicaEffect::Send(message) => {
                    self.sent.push(message.clone());
                    self.queue.push_back(message);
                }
                ReplicaEffect::Application(effect) => execute_effect(self, n, effect),
                ReplicaEffect::Transferred(id, result) => {
                    assert_eq!(self.transferred.insert(id, result), None);
                }
                ReplicaEffect::MembershipChanged(id, result) => {
                    assert_eq!(self.changed.insert(id, result), None, "answered twice");
                }
                ReplicaEffect::ReadReady(id, index) => {
                    assert_eq!(self.reads.insert(id, index.map(u64::from)), None);
                }
                ReplicaEffect::ReadEntries {
                    member,
                    first,
                    last,
                    bytes_max,
                } => {
                    let entries = self.disks[&n].entries.iter();
                    let mut bytes = 0;
                    let entries = entries
                        .filter(|e| (first..=last).contains(&e.log_index))
                        .take_while(|e| {
                            bytes += e.weight();
                            e.log_index == first || bytes <= bytes_max
                        })
                        .cloned()
                        .collect();
                    self.raft(n).entries_read(now, member, entries);
                    self.flush(n);
                }
                ReplicaEffect::ReadHash { member, theirs } => {
                    let own = self.disks[&n].entry(theirs.position.index).unwrap().running_hash;
                    self.raft(n).hash_read(now, member, theirs, own);
                    self.flush(n);
                }

                ReplicaEffect::SendSnapshot { member } => self.snapshots_requested.push((n, member.get())),
                ReplicaEffect::Notice(notice) => self.notices.push(notice),
            }
        }
    }

    /// Lets a member's disk complete no writes until [`Self::resume_disk`].
    pub(super) fn stall(&mut self, n: u64) {
        self.stalled.insert(n, Vec::new());
    }

    pub(super) fn resume_disk(&mut self, n: u64) {
        let now = self.now;
        for persist in self.stalled.remove(&n).unwrap() {
            self.disks.get_mut(&n).unwrap().write(&persist);
            self.raft(n).persisted(now, persist.ticket);
        }
        self.flush(n);
        self.deliver();
    }

    /// Delivers messages until there are none.
    pub(super) fn deliver(&mut self) {
        while let Some(message) = self.queue.pop_front() {
            let from = message.from.get();
            let to = message.to.get();
            let cut = self.isolated.contains(&from)
                || self.isolated.contains(&to)
                || self.partition.contains(&from) != self.partition.contains(&to);
            if !cut && !(self.lost)(&message) && self.members.contains_key(&to) {
                let now = self.now;
                self.raft(to).message(now, message);
                self.flush(to);
            }
        }
    }

    /// Advances the clock by `span` and runs all timers.
    pub(super) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let due = self
                .members
                .keys()
                .map(|n| self.members[n].deadline())
                .min()
                .unwrap();
            if due > end {
                break;
            }
            self.now = self.now.max(due);
            for n in self.members.keys().copied().collect::<Vec<_>>() {
                let now = self.now;
                if self.members.get(&n).is_some_and(|raft| raft.deadline() <= now) {
                    self.raft(n).tick(now);
                    self.flush(n);
                }
            }
            self.deliver();
        }
        self.now = end;
    }

    pub(super) fn leader(&self) -> Option<u64> {
        let leaders = self
            .members
            .iter()
            .filter(|(n, raft)| raft.role() == RaftRole::Leader && !self.isolated.contains(n));
        leaders.max_by_key(|(_, raft)| raft.term()).map(|(&n, _)| n)
    }

    pub(super) fn elect(&mut self) -> u64 {
        for _ in 0..20 {
            self.run(Duration::from_secs(1));
            if let Some(leader) = self.leader() {
                return leader;
            }
        }
        panic!("no leader after 20 s");
    }

    pub(super) fn record_response(
        &mut self,
        request: RequestId,
        result: Result<CommittedProposal, ProposalRejection>,
    ) {
        assert_eq!(self.responses.insert(request, result), None, "answered twice");
    }

    /// The operation index at which that request was committed.
    pub(super) fn index_of(&self, request: RequestId) -> u64 {
        self.responses[&request].as_ref().unwrap().operation_index.0
    }

    pub(super) fn restart(&mut self, n: u64) {
        let config = self.members[&n].config().clone();
        let raft = member(n, self.voters, config, &self.disks[&n], self.now);
        self.members.insert(n, raft);
    }

    pub(super) fn followers(&self, leader: u64) -> Vec<u64> {
        (1..=self.voters).filter(|&n| n != leader).collect()
    }
}

/// Snapshots.
impl RaftTestCluster {
    /// A snapshot of a member's log at an index.
    fn snapshot_of(&self, n: u64, index: u64) -> TestRaftSnapshot {
        let disk = &self.disks[&n];
        let (mut position, mut replicated_state) = disk.beginning(self.voters);
        for entry in disk.entries_after(position.index.0) {
            if entry.log_index <= LogIndex(index) {
                replicated_state.apply(entry);
                position = LogPosition {
                    index: entry.log_index,
                    term: entry.term,
                };
            }
        }
        assert_eq!(position.index, LogIndex(index));
        (position, replicated_state)
    }

    /// Compacts a member's log up to its commit index.
    pub(super) fn compact(&mut self, n: u64) -> TestRaftSnapshot {
        let commit = self.members[&n].commit();
        let (position, replicated_state) = self.snapshot_of(n, commit.0);
        self.raft(n).compact_to(replicated_state.base(position));
        (position, replicated_state)
    }

    /// Installs a snapshot as a node does: prepares, saves and continues from it. `None` if the member does not accept
    /// it.
    pub(super) fn install(
        &mut self,
        n: u64,
        (position, replicated_state): TestRaftSnapshot,
    ) -> Option<SnapshotInstallOutcome> {
        let now = self.now;
        let ticket = self.raft(n).prepare_snapshot(now, position)?;
        self.flush(n);
        assert!(self.members[&n].is_persisted(ticket));
        self.disks.get_mut(&n).unwrap().snapshot = Some((position, replicated_state.clone()));
        let installed = self
            .raft(n)
            .snapshot_installed(now, position, replicated_state)
            .unwrap();
        if installed == SnapshotInstallOutcome::LogReplaced {
            self.disks.get_mut(&n).unwrap().entries.clear();
        }
        self.flush(n);
        self.deliver();
        Some(installed)
    }
}

/// Members of different versions. The newer version supports [`FeatureLevel::REHEARSED`].
impl RaftTestCluster {
    /// A cluster in which the members `later` run the newer version.
    pub(super) fn of_versions(voters: u64, later: &[u64]) -> Self {
        Self::with(voters, |config| {
            if later.contains(&config.id.get()) {
                config.supported_levels = FeatureLevelRange::REHEARSAL;
            }
        })
        .with_replicators()
    }

    /// Asks a leader to raise the level.
    pub(super) fn request_raise(&mut self, leader: u64) {
        let now = self.now;
        self.raft(leader).request_feature_level_raise(now);
        self.flush(leader);
        self.deliver();
    }

    /// Restarts a member with the version that supports these levels.
    pub(super) fn install_version(&mut self, n: u64, supported_levels: FeatureLevelRange) {
        let config = RaftConfig {
            supported_levels,
            ..self.members[&n].config().clone()
        };
        let raft = member(n, self.voters, config, &self.disks[&n], self.now);
        self.members.insert(n, raft);
        self.connect_replicator(n, Some(FeatureLevel::LATEST));
    }

    pub(super) fn levels(&self) -> Vec<FeatureLevel> {
        let level = |n: &u64| self.members[n].committed_feature_level();
        self.members.keys().map(level).collect()
    }

    /// Log index at which the level is raised in a member's log.
    pub(super) fn raised_at(&self, n: u64) -> Option<u64> {
        let raises = |entry: &&LogEntry| entry.raised_level().is_some();
        let entry = self.disks[&n].entries.iter().find(raises)?;
        Some(entry.log_index.0)
    }

    pub(super) fn unsupported_level_notices(&self) -> Vec<String> {
        let is_unsupported =
            |notice: &&RaftNotice| matches!(notice, RaftNotice::FeatureLevelUnsupported { .. });
        self.notices
            .iter()
            .filter(is_unsupported)
            .map(ToString::to_string)
            .collect()
    }
}
