//! A run: the cluster, its clients, the faults, and the event loop.

mod administrator;
mod ambush;
mod callers;
mod clients;
mod consumers;
mod copies;
mod erased_files;
mod eraser;
mod forgery;
mod history;
mod lookups;
mod machine;
mod measuring;
mod members;
mod nemesis;
mod node;
mod observe;
mod outputs;
mod parking;
mod processes;
mod recovery;
mod replicator;
mod rot;
mod ticks;
mod versions;
mod volumes;
mod writers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use raftlog_application::keys::KEYS_PER_SESSION;
use raftlog_core::{ProposalRejection, RequestId};
use raftlog_planted::Bug;
use raftlog_raft::RaftRole;
use raftlog_raft::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_raft::ids::{ClusterId, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_raft::membership::RaftMember;
use raftlog_time::MonotonicTime;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use administrator::Stage;
use ambush::Ambush;
use callers::Callers;
use consumers::Consuming;
use copies::Copies;
pub use measuring::Commits;
pub(crate) use parking::Turn;
pub(crate) use processes::Process;
use recovery::Survivor;
use writers::Writer;

use crate::calls::Calls;
use crate::client::{Client, Request};
use crate::clock::{Clock, TRUE_RATE};
use crate::course::Course;
use crate::coverage::{Coverage, Seen};
use crate::fault::Fault;
use crate::happening::{Agenda, Entry, Happening, Target};
use crate::invariants::{Invariants, bounded};
use crate::network::Network;
use crate::options::{History, Options};
use crate::parking::Books;
use crate::pod::Pod;
use crate::verdict::{Verdict, Violation};
use crate::wall_clocks::{Timed, WallClocks};

/// Maximum number of log lines to keep.
const STORY_LINES_MAX: usize = 400;
/// Maximum number of events at the same time. More indicate an endless loop, such as a deadline that is never cleared.
const SIMULTANEOUS_EVENTS_MAX: u64 = 50_000;
/// Maximum number of scheduled events.
const AGENDA_MAX: u64 = 200_000;

/// A run.
#[derive(Debug)]
pub struct Cluster {
    options: Options,
    now: MonotonicTime,
    random: ChaCha8Rng,
    agenda: Agenda,
    network: Network,
    /// The partition around a new leader.
    leader_cut: Vec<(NodeNumber, NodeNumber)>,
    /// The current ambush on a leader.
    ambush: Option<Ambush>,
    pods: BTreeMap<NodeNumber, Pod>,
    wall_clocks: WallClocks,
    /// The first pod whose wall clock was set.
    wrong_clock: Option<NodeNumber>,
    /// All member IDs that the nodes have had.
    members: BTreeMap<MemberId, NodeNumber>,
    /// ID of the cluster, once it is formed.
    formed: Option<ClusterId>,
    /// The initial members.
    bootstrap: Vec<RaftMember>,
    /// Members whose disk was lost or corrupt. The others must be able to continue without them.
    lost: BTreeSet<MemberId>,
    clients: Vec<Client>,
    writers: Vec<Writer>,
    callers: Callers,
    /// In runs with consumers.
    consuming: Option<Consuming>,
    calls: Calls,
    copies: Copies,
    /// The last erasure that each member has reported as done.
    erased_through: BTreeMap<MemberId, OperationIndex>,
    /// The eraser is yet to act in the idle cluster at the end of the run.
    awaits_idle_erasure: bool,
    stage: Stage,
    /// Every member keeps all operations after this one; `None` while members may drop any.
    kept_after: Option<OperationIndex>,
    /// The pods whose disks are checked after this event.
    to_inspect: BTreeSet<NodeNumber>,
    /// The member that is recovered at the end of the run.
    survivor: Option<Survivor>,
    requests: BTreeMap<RequestId, Request>,
    last_request: RequestId,
    last_stream: u64,
    /// Results of [`Request::Measured`].
    measured: Vec<Result<Duration, ProposalRejection>>,
    /// The highest index that any client knows to be committed.
    known: OperationIndex,
    /// The last tick of each pod: its term, and the clock time of the pod.
    last_ticks: BTreeMap<NodeNumber, (Term, MonotonicTime)>,
    /// The last submission that each pod has appended as leader.
    last_timed: BTreeMap<NodeNumber, Timed>,
    invariants: Invariants,
    books: Books,
    coverage: Coverage,
    violation: Option<Violation>,
    story: VecDeque<String>,
    prints_story: bool,
    trace: DefaultHasher,
    events: u64,
    /// Number of events at the current time.
    simultaneous_events: u64,
    /// Pods that must make progress after the phase with faults; empty before.
    core: BTreeSet<NodeNumber>,
    started: MonotonicTime,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// Virtual duration of the run.
    pub simulated: Duration,
    /// Number of simulated events.
    pub events: u64,
    /// Number of committed operations.
    pub operations: OperationIndex,
    /// The count of each fault and path.
    pub coverage: Coverage,
    /// A hash of all events and their times.
    pub trace: u64,
    /// The last log lines of nodes and faults.
    pub story: Vec<String>,
}

impl Outcome {
    /// Adds the counts and the trace of an earlier run without a violation.
    pub(crate) fn after(mut self, earlier: &Self) -> Self {
        self.simulated += earlier.simulated;
        self.events += earlier.events;
        self.operations += earlier.operations.0;
        self.coverage.add(&earlier.coverage);
        self.trace ^= earlier.trace;
        self
    }
}

impl Cluster {
    /// Creates a cluster whose pods start at about the same time with empty disks.
    pub fn new(options: Options) -> Self {
        let started = MonotonicTime(1_000_000);
        let retains_all = options.history == History::All && options.course != Some(Course::BeginLater);
        let mut cluster = Self {
            now: started,
            random: ChaCha8Rng::seed_from_u64(options.seed),
            agenda: Agenda::default(),
            network: Network::default(),
            leader_cut: Vec::new(),
            ambush: None,
            pods: BTreeMap::new(),
            wall_clocks: WallClocks::new(options.nodes),
            wrong_clock: None,
            members: BTreeMap::new(),
            formed: None,
            bootstrap: Vec::new(),
            lost: BTreeSet::new(),
            clients: Vec::new(),
            writers: Vec::new(),
            callers: Callers::new(),
            consuming: None,
            calls: Calls::default(),
            copies: Copies::default(),
            erased_through: BTreeMap::new(),
            awaits_idle_erasure: options.erases,
            stage: options.course.map_or(Stage::Faults, |_| Stage::Writing),
            kept_after: retains_all.then_some(OperationIndex(0)),
            to_inspect: BTreeSet::new(),
            survivor: None,
            requests: BTreeMap::new(),
            last_request: 0,
            last_stream: 0,
            measured: Vec::new(),
            known: OperationIndex(0),
            last_ticks: BTreeMap::new(),
            last_timed: BTreeMap::new(),
            invariants: Invariants::new(options.bounds.sessions_max * KEYS_PER_SESSION),
            books: Books::new(),
            coverage: Coverage::default(),
            violation: None,
            story: VecDeque::new(),
            prints_story: false,
            trace: DefaultHasher::new(),
            events: 0,
            simultaneous_events: 0,
            core: BTreeSet::new(),
            started,
            options,
        };
        for number in cluster.numbers() {
            let shown = MonotonicTime(cluster.random.random_range(1..10_000_000_000));
            let clock = Clock::new(cluster.now, shown, cluster.any_rate());
            let mut pod = Pod::new(clock, cluster.options.volume_bytes);
            if cluster.options.planted.has(Bug::FsyncSkipped) {
                pod.node_disk.content.skip_fsync();
            }
            if cluster.options.faults.contains_key(&Fault::Upgrade) {
                if cluster.one_in(2) {
                    pod.supports = FeatureLevelRange::UNSTATED;
                }
                if cluster.one_in(2) {
                    pod.replicator_level = FeatureLevel::FIRST;
                }
            }
            if retains_all {
                pod.retaining.extend([Process::Node, Process::Replicator]);
            }
            if cluster.options.course == Some(Course::Raise) {
                pod.replicator_level = FeatureLevel::AUTOMATIC_WITH_HISTORY;
                pod.supports = FeatureLevelRange::new(FeatureLevel::FIRST, pod.replicator_level)
                    .expect("no level is below the first");
            }
            cluster.set_wall_clock(number, 0);
            cluster.pods.insert(number, pod);
            cluster.start_soon(number, Duration::from_millis(500));
        }
        for fault in cluster.options.faults.keys().copied().collect::<Vec<Fault>>() {
            cluster.schedule_fault(fault);
        }
        cluster.begin_clients();
        cluster.begin_writers();
        if cluster.options.consumers {
            cluster.begin_consumers();
        }
        if cluster.options.course.is_some() {
            cluster.schedule_administrator();
        }
        if cluster.options.erases {
            cluster.schedule_eraser();
        }
        let end = cluster.now + cluster.options.safety;
        cluster.agenda.add(end, Target::World, Happening::EndFaults);
        cluster
    }

    /// Prints the log lines during the run.
    #[must_use]
    pub fn printing_story(mut self) -> Self {
        self.prints_story = true;
        self
    }

    /// Runs the simulation, first with faults and then without, until all operations are acknowledged and executed, or an invariant is
    /// violated.
    pub fn run(mut self) -> Outcome {
        while self.violation.is_none() && !self.is_done() {
            let Some((at, entry)) = self.agenda.next() else {
                self.judge(violation("progress", "no events are scheduled".to_owned()));
                break;
            };
            self.step(at, entry);
        }
        self.recover_survivor();
        self.to_inspect.extend(self.numbers());
        self.inspect_disks();
        if let Some(consuming) = &self.consuming {
            self.coverage.add(&consuming.world.coverage);
        }
        Outcome {
            violation: self.violation,
            simulated: self.now - self.started,
            events: self.events,
            operations: self.invariants.operations(),
            coverage: self.coverage,
            trace: self.trace.finish(),
            story: self.story.into(),
        }
    }

    fn step(&mut self, at: MonotonicTime, entry: Entry) {
        self.simultaneous_events = if at == self.now {
            self.simultaneous_events + 1
        } else {
            0
        };
        self.now = at;
        self.events += 1;
        self.judge(bounded(
            "simultaneous events",
            self.simultaneous_events,
            SIMULTANEOUS_EVENTS_MAX,
        ));
        self.judge(bounded("scheduled events", self.agenda.len() as u64, AGENDA_MAX));
        let limit = self.started + self.options.safety + self.liveness_limit();
        if at > limit {
            let what = self.describe_missing_progress();
            self.judge(violation("progress", what));
            return;
        }
        self.trace.write_u64(at.0);
        entry.hash(&mut self.trace);
        self.happen(entry);
        self.inspect_disks();
    }

    /// Time limit after the last fault for all operations. It covers elections with back-off, a restart, the queues of disks and
    /// replicators, and the timeouts of clients.
    fn liveness_limit(&self) -> Duration {
        Duration::from_mins(2) + self.options.election_timeout * 40
    }

    fn happen(&mut self, entry: Entry) {
        let Entry { target, happening } = entry;
        let (Target::Node(number, _) | Target::Replicator(number, _) | Target::Pod(number)) = target else {
            return self.happen_to_world(happening);
        };
        let is_power = matches!(
            happening,
            Happening::PowerFails | Happening::Resume | Happening::FreeDiskSpace
        );
        let pod = self.pod(number);
        if let Some(deferred) = &mut pod.suspended
            && !is_power
        {
            deferred.push_back(Entry { target, happening });
            return;
        }
        let is_alive = match target {
            Target::Node(_, life) => life.is_none_or(|life| pod.node.is_some() && life == pod.node_life),
            Target::Replicator(_, life) => {
                life.is_none_or(|life| pod.replicator.is_some() && life == pod.replicator_life)
            }
            Target::Pod(_) | Target::World => true,
        };
        if !is_alive {
            return;
        }
        if matches!(happening, Happening::Disk | Happening::Tick | Happening::Start) {
            self.update_free_space(number);
        }
        match target {
            Target::Node(..) => self.happen_to_node(number, happening),
            Target::Replicator(..) => self.happen_to_replicator(number, happening),
            _ => self.happen_to_pod(number, &happening),
        }
        if self.options.erases {
            self.observe_erasures(number);
        }
    }

    fn happen_to_world(&mut self, happening: Happening) {
        match happening {
            Happening::ClientTurn(client) => self.client_turn(client),
            Happening::WriterTurn(writer) => self.writer_turn(writer),
            Happening::AdministratorTurn => self.administrator_turn(),
            Happening::EraserTurn => self.eraser_turn(),
            Happening::CallersTurn => self.callers_turn(),
            Happening::ConsumersTurn => self.consumers_turn(),
            Happening::BreakStream(number) => self.break_stream(number),
            Happening::Response(id, result) => self.receive_response(id, result),
            Happening::RequestTimeout(id) => self.request_timed_out(id),
            Happening::ReadCompleted(index) => self.known = self.known.max(index),
            Happening::Fault(fault) => self.inject(fault),
            Happening::HitLeader(number) => self.hit_leader(number),
            Happening::Isolate(number, longest) => {
                self.isolate(number, longest);
                self.submit_from_all_clients();
            }
            Happening::Ambush(stage) => self.continue_ambush(stage),
            Happening::ChangeMembership => self.change_membership(),
            Happening::EndLeaderPartition(cut) if cut == self.leader_cut => self.reconnect_leader(),
            // After the phase with faults, earlier partitions have ended already, and the remaining partitions are
            // permanent.
            Happening::EndPartition(directions) if !self.has_healed() => self.network.mend(&directions),
            Happening::EndFaults => self.end_faults(),
            _ => {}
        }
    }

    fn is_done(&self) -> bool {
        !self.awaits_idle_erasure && self.is_idle()
    }

    fn is_idle(&self) -> bool {
        !self.core.is_empty()
            && self.are_clients_done()
            && self.core.iter().all(|&number| self.has_caught_up(number))
            && self.running_with_forged_log().is_none()
            && !self.awaits_level()
            && !self.awaits_consumers()
            && self.awaited_deadline().is_none()
            && self.awaited_output().is_none()
            && self.unfinished_erasure().is_none()
    }

    fn has_caught_up(&self, number: NodeNumber) -> bool {
        if !self.belongs(number) {
            return true;
        }
        let pod = &self.pods[&number];
        let operations = self.invariants.operations();
        let node = pod.node.as_ref().and_then(|process| process.node.raft());
        node.is_some_and(|raft| raft.log().operation_index_at(raft.commit()) == operations)
            && !pod.turn.as_ref().is_some_and(Turn::has_parked)
            && pod.replicator.as_ref().is_some_and(|replicator| {
                let progress = replicator.progress();
                progress.executed_index == operations && progress.durable_executed_index == operations
            })
            && self.has_settled_history(number)
    }

    fn describe_missing_progress(&self) -> String {
        let behind: Vec<String> = self
            .core
            .iter()
            .filter(|&&number| !self.has_caught_up(number))
            .map(|number| {
                let pod = &self.pods[number];
                let node = pod
                    .node
                    .as_ref()
                    .map(|process| process.node.status(pod.clock.shown(self.now)));
                let node = node.map_or("node stopped".to_owned(), |status| {
                    format!(
                        "{} of term {}, commit {}, history {:?}, {}",
                        status.role,
                        status.term,
                        status.commit_index,
                        status.retention.history,
                        status.waiting_for.unwrap_or_default()
                    )
                });
                let progress = pod
                    .replicator
                    .as_ref()
                    .map(raftlog_replicator::core::ReplicatorCore::progress);
                format!("pod {number} ({node}; replicator {progress:?})")
            })
            .collect();
        let clients: Vec<usize> = self.clients.iter().map(|client| client.pending.len()).collect();
        let writers: Vec<usize> = self.pending_of_writers().collect();
        format!(
            "{:?} after the last fault: {} operations are committed; pods that are behind: {}; pending operations of clients: \
             {clients:?}, of writers: {writers:?}; running with a forged log: {:?}; the level is still to be raised: {}; \
             a deadline without a tick: {:?}; an output that is not committed: {:?}; consumers: {:?}; \
             an unfinished erasure: {:?}",
            self.liveness_limit(),
            self.invariants.operations(),
            behind.join(", "),
            self.running_with_forged_log(),
            self.awaits_level(),
            self.awaited_deadline(),
            self.awaited_output(),
            self.consuming
                .as_ref()
                .map(|consuming| consuming.world.is_delivered()),
            self.unfinished_erasure()
        )
    }

    fn judge(&mut self, verdict: Verdict) {
        if let Err(violation) = verdict
            && self.violation.is_none()
        {
            self.tell(|| format!("VIOLATION {violation}"));
            self.violation = Some(violation);
        }
    }

    fn count(&mut self, seen: Seen) {
        self.coverage.count(seen);
    }

    fn tell(&mut self, line: impl FnOnce() -> String) {
        let line = format!(
            "{:>12.6} {}",
            Duration::from_micros(self.now.0).as_secs_f64(),
            line()
        );
        if self.prints_story {
            println!("{line}");
        }
        if self.story.len() >= STORY_LINES_MAX {
            self.story.pop_front();
        }
        self.story.push_back(line);
    }

    fn pod(&mut self, number: NodeNumber) -> &mut Pod {
        self.pods.get_mut(&number).expect("the pod exists")
    }

    /// The clock time of a pod.
    fn shown(&self, number: NodeNumber) -> MonotonicTime {
        self.pods[&number].clock.shown(self.now)
    }

    fn span(&mut self, max: Duration) -> Duration {
        let micros = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random.random_range(0..=micros))
    }

    fn soon(&mut self, max: Duration) -> MonotonicTime {
        self.now + self.span(max)
    }

    /// Returns true once in `of` cases, and never for 0.
    fn one_in(&mut self, of: u32) -> bool {
        of > 0 && self.random.random_range(0..of) == 0
    }

    /// The numbers of all pods, including spares.
    fn numbers(&self) -> RangeInclusive<NodeNumber> {
        1..=self.options.nodes + self.options.spares
    }

    fn any_pod(&mut self) -> NodeNumber {
        let last = *self.numbers().end();
        self.random.random_range(1..=last)
    }

    /// The leader with the highest term.
    fn leader(&self) -> Option<NodeNumber> {
        let leads = |(&number, pod): (&NodeNumber, &Pod)| {
            let raft = pod.node.as_ref()?.node.raft()?;
            (raft.role() == RaftRole::Leader).then(|| (raft.term(), number))
        };
        let (_, number) = self.pods.iter().filter_map(leads).max()?;
        Some(number)
    }

    /// Selects a node that believes that it leads, or sometimes any pod.
    fn any_leader(&mut self) -> NodeNumber {
        let leaders: Vec<NodeNumber> = self.numbers().filter(|&number| self.leads(number)).collect();
        let leader = leaders.choose(&mut self.random).copied();
        leader
            .filter(|_| !self.one_in(8))
            .unwrap_or_else(|| self.any_pod())
    }

    /// Selects a pod for a fault, often the leader.
    fn any_victim(&mut self) -> NodeNumber {
        let any = self.any_pod();
        let leader = self.leader().filter(|_| self.random.random_bool(0.4));
        leader.unwrap_or(any)
    }

    fn any_rate(&mut self) -> u64 {
        let drift = self.options.drift_millionths;
        self.random.random_range(TRUE_RATE - drift..=TRUE_RATE + drift)
    }

    fn has_healed(&self) -> bool {
        !self.core.is_empty()
    }
}

fn violation(invariant: &'static str, what: String) -> Verdict {
    Err(Violation { invariant, what })
}
