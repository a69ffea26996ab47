//! A cluster in one thread, whose messages, disks and clock the test controls.

use super::*;

pub(super) fn member(n: u64, voters: u64, config: Config, disk: &Disk, now: Time) -> Replica {
    let (base, replicated_state) = disk.beginning(voters);
    let mut log = Log::after_snapshot(base, replicated_state, config.recent_bytes_max);
    for entry in disk.entries_after(base.index.0) {
        log.append(entry.clone()).unwrap();
    }
    Replica::new(config, disk.hard_state, log, ChaCha8Rng::seed_from_u64(n), now)
}

/// The contents of one member's disk.
#[derive(Default, Clone)]
pub(super) struct Disk {
    pub(super) hard_state: HardState,
    pub(super) snapshot: Option<(LogPosition, ReplicatedState)>,
    pub(super) entries: Vec<Entry>,
}

impl Disk {
    pub(super) fn holding(hard_state: HardState, entries: Vec<Entry>) -> Self {
        Self {
            hard_state,
            snapshot: None,
            entries,
        }
    }

    /// The beginning of the log, and the replicated state there.
    pub(super) fn beginning(&self, voters: u64) -> (LogPosition, ReplicatedState) {
        let empty = || {
            (
                LogPosition::default(),
                ReplicatedState::new(configuration(voters)),
            )
        };
        self.snapshot.clone().unwrap_or_else(empty)
    }

    pub(super) fn entries_after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(move |entry| entry.log_index > LogIndex(index))
    }

    pub(super) fn write(&mut self, persist: &Persist) {
        if let Some(from) = persist.truncate_from {
            self.entries.retain(|entry| entry.log_index < from);
        }
        self.entries.extend(persist.entries.iter().cloned());
        self.hard_state = persist.hard_state.unwrap_or(self.hard_state);
    }
}

pub(super) struct Cluster {
    pub(super) voters: u64,
    pub(super) now: Time,
    pub(super) members: BTreeMap<u64, Replica>,
    pub(super) disks: BTreeMap<u64, Disk>,
    pub(super) queue: VecDeque<Message>,
    /// Members that neither send nor receive.
    pub(super) cut_off: BTreeSet<u64>,
    /// One side of a partition; empty without a partition.
    pub(super) apart: BTreeSet<u64>,
    /// Selects messages that get lost.
    pub(super) lost: fn(&Message) -> bool,
    /// Members whose disks complete no writes, with their pending writes.
    pub(super) stalled: BTreeMap<u64, Vec<Persist>>,
    /// Lookups of subjects that no replicator has answered.
    pub(super) lookups: Vec<(
        u64,
        raftlog_raft::ids::OperationIndex,
        Vec<crate::proposal::Condition>,
    )>,
    pub(super) answers: BTreeMap<RequestId, Result<Committed, Refusal>>,
    pub(super) transferred: BTreeMap<RequestId, Result<MemberId, TransferRefusal>>,
    pub(super) changed: BTreeMap<RequestId, Result<Configuration, ChangeRefusal>>,
    pub(super) reads: BTreeMap<RequestId, Option<u64>>,
    /// Senders and receivers of requested snapshots.
    pub(super) snapshots_requested: Vec<(u64, u64)>,
    /// The proposals that wait for a replicator, with the operation that they repeat.
    pub(super) hashes_requested: Vec<(u64, u64)>,
    pub(super) notices: Vec<Notice>,
    pub(super) sent: Vec<Message>,
    /// Members that stopped because they are corrupt, with the reason.
    pub(super) stopped: BTreeMap<u64, String>,
}

impl Cluster {
    pub(super) fn new(voters: u64) -> Self {
        Self::with(voters, |_| {})
    }

    pub(super) fn with(voters: u64, change: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self {
            voters,
            now: Time(1_000_000),
            members: BTreeMap::new(),
            disks: BTreeMap::new(),
            queue: VecDeque::new(),
            cut_off: BTreeSet::new(),
            apart: BTreeSet::new(),
            lost: |_| false,
            stalled: BTreeMap::new(),
            lookups: Vec::new(),
            answers: BTreeMap::new(),
            transferred: BTreeMap::new(),
            changed: BTreeMap::new(),
            reads: BTreeMap::new(),
            snapshots_requested: Vec::new(),
            hashes_requested: Vec::new(),
            notices: Vec::new(),
            sent: Vec::new(),
            stopped: BTreeMap::new(),
        };
        for n in 1..=voters {
            let mut config = Config::new(id(n));
            // No time passes while messages are delivered.
            config.commit_notice_interval = Duration::ZERO;
            change(&mut config);
            cluster.start(n, config);
        }
        cluster
    }

    /// Connects a current replicator to every member, without which the feature level stays 1.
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
    pub(super) fn start(&mut self, n: u64, config: Config) {
        let raft = member(n, self.voters, config, &Disk::default(), self.now);
        self.members.insert(n, raft);
        self.disks.insert(n, Disk::default());
    }

    /// Requests a membership change, based on the member's own configuration.
    pub(super) fn change(&mut self, n: u64, request: RequestId, changes: &[Change]) {
        let version = self.members[&n].configuration().version;
        self.change_from(n, request, version.0, changes, false);
    }

    pub(super) fn change_from(
        &mut self,
        n: u64,
        request: RequestId,
        version: u64,
        changes: &[Change],
        force: bool,
    ) {
        let change = MembershipChange {
            id: request,
            expected_version: LogIndex(version),
            changes: changes.to_vec(),
            force,
            dry_run: false,
        };
        let now = self.now;
        self.raft(n).change_membership(now, &change);
        self.flush(n);
        self.deliver();
    }

    /// Announces a new address of member `n` to `leader`.
    pub(super) fn moves(&mut self, leader: u64, n: u64, address: &str) {
        let now = self.now;
        self.raft(leader).change_addresses(now, id(n), address, address);
        self.flush(leader);
        self.deliver();
    }

    /// Starts a new member and adds it as a learner.
    pub(super) fn add_learner(&mut self, leader: u64, n: u64) {
        self.start(n, Config::new(id(n)));
        self.change(leader, 1_000 + n, &[Change::AddLearner(listed(n))]);
        self.run(Duration::from_secs(2));
        assert!(self.changed[&(1_000 + n)].is_ok(), "{:?}", self.changed);
    }

    /// The voters and learners in a member's configuration.
    pub(super) fn roster(&self, n: u64) -> String {
        raftlog_raft::effect::Roster::of(self.members[&n].configuration()).to_string()
    }

    pub(super) fn raft(&mut self, n: u64) -> &mut Replica {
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
                Effect::Persist(persist) => {
                    if let Some(held) = self.stalled.get_mut(&n) {
                        held.push(persist);
                    } else {
                        self.disks.get_mut(&n).unwrap().write(&persist);
                        self.raft(n).persisted(now, persist.ticket);
                        self.flush(n);
                    }
                }
                Effect::Send(message) => {
                    self.sent.push(message.clone());
                    self.queue.push_back(message);
                }
                Effect::Application(ClientEffect::Answer(id, result)) => {
                    assert_eq!(self.answers.insert(id, result), None, "answered twice");
                }
                Effect::Application(ClientEffect::LookUpSubjects {
                    id,
                    through,
                    conditions,
                }) => self.lookups.push((id, through, conditions)),
                Effect::Transferred(id, result) => assert_eq!(self.transferred.insert(id, result), None),
                Effect::MembershipChanged(id, result) => {
                    assert_eq!(self.changed.insert(id, result), None, "answered twice");
                }
                Effect::ReadReady(id, index) => assert_eq!(self.reads.insert(id, index.map(u64::from)), None),
                Effect::ReadEntries {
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
                Effect::ReadHash { member, theirs } => {
                    let entries = &self.disks[&n].entries;
                    let entry = entries.iter().find(|e| e.log_index == theirs.position.index);
                    let own = entry.unwrap().running_hash;
                    self.raft(n).hash_read(now, member, theirs, own);
                    self.flush(n);
                }
                Effect::Application(ClientEffect::ReadFirstCopy { id, at }) => {
                    let entries = &self.disks[&n].entries;
                    let entry = entries.iter().find(|e| e.log_index == at).cloned();
                    self.raft(n).first_copy_read(now, id, entry.as_ref());
                    self.flush(n);
                }
                Effect::Application(ClientEffect::HashFirstCopy { id, first }) => {
                    self.hashes_requested.push((id, first.0));
                }
                Effect::SendSnapshot { member } => self.snapshots_requested.push((n, member.get())),
                Effect::Notice(notice) => self.notices.push(notice),
            }
        }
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
            let cut = self.cut_off.contains(&from)
                || self.cut_off.contains(&to)
                || self.apart.contains(&from) != self.apart.contains(&to);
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
            let due = self.members.values().map(|raft| raft.deadline()).min().unwrap();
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
            .filter(|(n, raft)| raft.role() == RoleName::Leader && !self.cut_off.contains(n));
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

    pub(super) fn submit_as(
        &mut self,
        n: u64,
        request: RequestId,
        data: &'static str,
        session: Option<SessionStamp>,
    ) {
        let operation = Operation {
            data: data.into(),
            session,
        };
        let now = self.now;
        self.raft(n).submit(now, plain(request, None, operation));
        self.flush(n);
        self.deliver();
    }

    pub(super) fn submit(&mut self, n: u64, request: RequestId) {
        self.submit_as(n, request, "op", None);
    }

    pub(super) fn index_of(&self, request: RequestId) -> u64 {
        self.answers[&request].as_ref().unwrap().operation_index.0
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
