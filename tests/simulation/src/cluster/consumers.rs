//! Consumers in a cluster. Each replicator has a core, which its node feeds, and which reads the logs of the replicators.
//!
//! As for lookups, the subject index is not simulated: counts, and the first index that a read selects, come from the committed log.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_consumers::{
    ConsumerLimits, ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, weight,
};
use raftlog_core::NodeInput;
use raftlog_proto::v1::LoggedOperation;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{NodeNumber, OperationIndex, Term};
use raftlog_replicate_log::{ConsumersControl, FromReplicator, LogOperation};
use raftlog_replicator::core::{FetchId, ReplicatorCoreEvent};
use raftlog_time::MonotonicTime;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::Cluster;
use crate::consumers::{Server, World};
use crate::coverage::Seen;
use crate::fault::Fault;
use crate::happening::{Happening, Target};
use crate::verdict::{Verdict, demand};

/// The fetches of other clients have lower IDs.
pub(super) const FIRST_FETCH: u64 = 1 << 63;
const FETCH_BYTES_MAX: usize = 32 << 10;
/// A fetch fails after this time, because its replicator may have stopped.
const FETCH_WAIT: Duration = Duration::from_secs(3);

/// A read for the core in this process.
#[derive(Debug)]
struct Fetch {
    reader: Target,
    read: ConsumerReadRequest,
    until: MonotonicTime,
}

#[derive(Debug)]
pub(super) struct Consuming {
    pub(super) world: World,
    limits: ConsumerLimits,
    /// With the number of starts of their replicators.
    servers: BTreeMap<NodeNumber, (u64, Server)>,
    fetches: BTreeMap<u64, Fetch>,
    last_fetch: u64,
    /// All operations up to here had reached each consumer at the last turn without faults.
    delivered: Option<OperationIndex>,
    /// The term of the last epoch, and the number of starts of its replicator.
    last_epoch: Option<(Term, u64)>,
    /// The node that was told that its volume is nearly full.
    nearly_full: Option<NodeNumber>,
}

impl Cluster {
    /// Declares the consumers at the first turn that finds a replicator serving.
    pub(super) fn begin_consumers(&mut self) {
        let random = ChaCha8Rng::seed_from_u64(self.options.seed ^ 0x0063_6f6e_7375_6d65);
        let mut world = World::new(random, ["orders/0", "orders/2", "orders/1"]);
        let limits = ConsumerLimits {
            cache_bytes: world.clients.one_of(&[256 << 10, 8 << 20]),
            ..ConsumerLimits::default()
        };
        self.consuming = Some(Consuming {
            world,
            limits,
            servers: BTreeMap::new(),
            fetches: BTreeMap::new(),
            last_fetch: FIRST_FETCH,
            delivered: None,
            last_epoch: None,
            nearly_full: None,
        });
        self.agenda.add(self.now, Target::World, Happening::ConsumersTurn);
    }

    /// The core of a running replicator.
    fn server(&mut self, number: NodeNumber) -> Option<(&mut Server, &mut World)> {
        let Consuming {
            world,
            limits,
            servers,
            ..
        } = self.consuming.as_mut()?;
        let pod = &self.pods[&number];
        pod.replicator.as_ref()?;
        if servers
            .get(&number)
            .is_none_or(|(life, _)| *life != pod.replicator_life)
        {
            servers.insert(
                number,
                (
                    pod.replicator_life,
                    Server::new(*limits, self.options.planted, world),
                ),
            );
        }
        Some((&mut servers.get_mut(&number)?.1, world))
    }

    /// Takes over what was committed since the last observation.
    pub(super) fn observe_consumers(&mut self) {
        let Some(Consuming { world, .. }) = &mut self.consuming else {
            return;
        };
        let has_new_erasure = world.log.last() < self.invariants.erasures.last;
        for index in (world.log.last() + 1).through(self.invariants.operations()) {
            world.log.push(self.invariants.submissions.subject_of(index));
        }
        if has_new_erasure {
            world.log.erase(self.invariants.erasures.erased());
        }
        let verdict = self
            .invariants
            .checkpoints
            .drain(..)
            .try_for_each(|changes| world.commit(&changes));
        self.judge(verdict);
    }

    /// Passes on a message of the node. The core is not polled.
    pub(super) fn control_consumers(&mut self, number: NodeNumber, control: ConsumersControl) {
        if matches!(control, ConsumersControl::Begin(_)) {
            self.count_epoch(number);
        }
        let now = self.shown(number);
        if let Some((server, world)) = self.server(number) {
            let verdict = server.control(now, control, world);
            self.judge(verdict);
        }
    }

    /// Tells the core of a snapshot of its replicator. The core is not polled.
    pub(super) fn show_snapshot_to_consumers(&mut self, number: NodeNumber, index: OperationIndex) {
        if let Some((server, _)) = self.server(number) {
            server.snapshot_taken(index);
        }
    }

    /// Counts why an epoch takes over consumers.
    fn count_epoch(&mut self, number: NodeNumber) -> Option<()> {
        let pod = &self.pods[&number];
        let consuming = self.consuming.as_mut()?;
        let term = pod.node.as_ref()?.node.raft()?.term();
        let life = pod.replicator_life;
        let last = consuming.last_epoch.replace((term, life));
        let (last_term, last_life) = last.filter(|_| consuming.world.table().bytes() > 0)?;
        if term != last_term {
            self.coverage.count(Seen::EpochAfterElection);
        } else if life != last_life {
            self.coverage.count(Seen::EpochAfterRestart);
        }
        if self.bootstrap.iter().all(|member| Some(member.id) != pod.member) {
            self.coverage.count(Seen::EpochAtNewMember);
        }
        Some(())
    }

    pub(super) fn consumers_turn(&mut self) {
        let is_calm = self.has_healed();
        let last = self.invariants.operations();
        let Some(Consuming {
            world,
            fetches,
            delivered,
            ..
        }) = &mut self.consuming
        else {
            return;
        };
        world.clients.is_calm = is_calm;
        world.prints_story = self.prints_story;
        *delivered = (is_calm && world.is_delivered().is_ok()).then_some(last);
        let next = self.now + world.clients.span(if is_calm { 100 } else { 500 });
        self.agenda.add(next, Target::World, Happening::ConsumersTurn);
        for (_, fetch) in fetches.extract_if(.., |_, fetch| fetch.until <= self.now) {
            self.agenda.add(
                self.now,
                fetch.reader,
                Happening::ConsumersFound(Box::new((fetch.read, ConsumerReadResult::Failed))),
            );
        }
        // A replicator may serve although its node no longer leads.
        let mut serving = Vec::new();
        for number in self.numbers() {
            let verdict = self.judge_table(number);
            self.judge(verdict);
            if self.is_awake(number)
                && self
                    .server(number)
                    .is_some_and(|(server, _)| server.core().is_serving())
            {
                serving.push(number);
            }
        }
        if let Some(consuming) = self.consuming.as_mut().filter(|_| !serving.is_empty()) {
            let number = consuming.world.clients.one_of(&serving);
            self.call_consumers(number);
            self.settle(number);
        }
        self.measure_volume();
    }

    fn is_awake(&self, number: NodeNumber) -> bool {
        let pod = &self.pods[&number];
        pod.suspended.is_none() && pod.forged.is_none()
    }

    fn judge_table(&self, number: NodeNumber) -> Verdict {
        let node = self.pods[&number].node.as_ref().filter(|_| self.is_awake(number));
        let (Some(own), Some(consuming)) = (node.and_then(|it| it.node.committed_table()), &self.consuming)
        else {
            return Ok(());
        };
        let expected = consuming.world.table_at(own.revision);
        demand(expected == Some(&own.table), "members have equal tables", || {
            format!("node {number} has {own:?} instead of {expected:?}")
        })
    }

    fn call_consumers(&mut self, number: NodeNumber) -> Option<()> {
        let commit = self.pods[&number]
            .node
            .as_ref()?
            .node
            .raft()?
            .log()
            .committed_operations();
        let now = self.now;
        let shown = self.shown(number);
        let first = self.first_kept(number)?;
        let world = self.server(number)?.1;
        for errand in world.clients.turn(now, commit, &mut world.coverage) {
            let (server, world) = self.server(number)?;
            let verdict = server.call(shown, errand, [first, commit], world);
            self.judge(verdict);
            self.serve_consumers(number);
        }
        self.serve_consumers(number)
    }

    /// Sometimes tells the leader that its volume is nearly full, as if other files took the space, and later that it is not.
    fn measure_volume(&mut self) -> Option<()> {
        let number = self.consuming.as_ref()?.nearly_full.or_else(|| self.leader());
        let number = number.filter(|number| self.is_awake(*number))?;
        let now = self.shown(number);
        let bytes = self.options.volume_bytes;
        let Consuming {
            world: World { clients, .. },
            nearly_full,
            ..
        } = self.consuming.as_mut()?;
        *nearly_full = match nearly_full {
            None if self.options.faults.contains_key(&Fault::DiskFull) && clients.goes_wrong(100) => {
                Some(number)
            }
            Some(_) if clients.is_calm || clients.goes_wrong(20) => None,
            _ => return None,
        };
        let free_bytes = if nearly_full.is_some() { 0 } else { bytes };
        let process = self.pod(number).node.as_mut()?;
        process
            .node
            .handle(now, NodeInput::VolumeMeasured { bytes, free_bytes });
        self.settle(number);
        Some(())
    }

    /// Polls the core of a replicator, and begins its reads. The caller settles the pod.
    pub(super) fn serve_consumers(&mut self, number: NodeNumber) -> Option<()> {
        let now = self.shown(number);
        let (_, commit) = self.searchable(number)?;
        let erasure = self.pods[&number].replicator.as_ref()?.erasure().last;
        let (server, world) = self.server(number)?;
        server.erasure_committed(erasure);
        let polled = server.poll(now, commit, world);
        let reads = server.take_reads(commit, world);
        match (polled, self.pods[&number].stream.id) {
            (Ok(Some(checkpoint)), Some(stream)) => {
                self.say_to_node(number, stream, FromReplicator::Checkpoint(checkpoint));
                if self.server(number)?.1.clients.goes_wrong(40) {
                    self.hit_checkpoint(number);
                }
            }
            (polled, _) => self.judge(polled.map(|_| ())),
        }
        for read in reads {
            self.read_for_consumers(number, read, commit);
        }
        Some(())
    }

    /// Faults for a checkpoint that is on its way to the node: no follower gets it, and the stream ends once it is appended.
    fn hit_checkpoint(&mut self, number: NodeNumber) {
        if self.options.faults.contains_key(&Fault::Partition) {
            self.isolate(number, self.options.election_timeout * 6);
        }
        if self.options.faults.contains_key(&Fault::ReplicatorKill) {
            let at = self.now + Duration::from_millis(2);
            self.agenda.add(at, Target::World, Happening::BreakStream(number));
        }
    }

    pub(super) fn break_stream(&mut self, number: NodeNumber) {
        if !self.has_healed() && self.is_awake(number) {
            self.close_stream(number);
        }
    }

    /// The first and the last operation that a replicator can read at a pod.
    fn readable(&self, reader: NodeNumber, holder: NodeNumber) -> Option<(OperationIndex, OperationIndex)> {
        self.searchable(holder)
            .filter(|_| holder == reader || (self.is_awake(holder) && !self.network.is_cut(holder, reader)))
    }

    /// The oldest operation that a replicator can read anywhere.
    fn first_kept(&self, reader: NodeNumber) -> Option<OperationIndex> {
        self.numbers()
            .filter_map(|holder| Some(self.readable(reader, holder)?.0))
            .min()
    }

    fn read_for_consumers(
        &mut self,
        number: NodeNumber,
        read: ConsumerReadRequest,
        commit: OperationIndex,
    ) -> Option<()> {
        let holds = |other: &NodeNumber| {
            self.readable(number, *other)
                .is_some_and(|(first, last)| (first..=last).contains(&read.from))
        };
        let holder = [number].into_iter().chain(self.numbers()).find(holds);
        // As in the replicator, another member whose log ends before the read keeps nothing of it.
        let kept = self.numbers().filter_map(|other| {
            let (first, last) = self.readable(number, other)?;
            (other == number || last >= read.from).then_some(first)
        });
        let first = kept.min()?;
        let reader = Target::Replicator(number, Some(self.pods[&number].replicator_life));
        let to = holder
            .and_then(|holder| self.searchable(holder))
            .map_or(commit, |(_, last)| last);
        let to = to.min(read.to.unwrap_or(commit));
        let consuming = self.consuming.as_mut()?;
        let found = match (
            holder,
            &read.purpose,
            consuming.world.log.first_selected(&read, to),
        ) {
            (None, ..) if read.from < first => ConsumerReadResult::Gone { first },
            (None, ..) => ConsumerReadResult::Failed,
            (_, ConsumerReadPurpose::Count(_), _) => {
                ConsumerReadResult::Count(consuming.world.log.count(&read, commit))
            }
            (_, _, None) => ConsumerReadResult::Operations {
                operations: Vec::new(),
                through: to,
            },
            (Some(holder), _, Some(from)) => {
                consuming.last_fetch += 1;
                let id = FetchId(consuming.last_fetch);
                let until = self.now + FETCH_WAIT;
                consuming.fetches.insert(id.0, Fetch { reader, read, until });
                let fetch = ReplicatorCoreEvent::Fetch {
                    id,
                    from,
                    to,
                    bytes_max: FETCH_BYTES_MAX,
                };
                self.pod(holder).replicator.as_mut()?.handle(fetch);
                if holder != number {
                    self.count(Seen::ReadFromOtherMember);
                    self.settle(holder);
                }
                return Some(());
            }
        };
        self.send_found(reader, read, found)
    }

    /// Takes the operations that a replicator has read, or none if that has failed.
    pub(super) fn fetched_for_consumers(&mut self, id: FetchId, fetched: &[LogOperation]) -> Option<()> {
        let Fetch { reader, read, .. } = self.consuming.as_mut()?.fetches.remove(&id.0)?;
        let mut operations = Vec::new();
        let mut bytes = 0;
        let mut through = None;
        for operation in fetched {
            through = Some(operation.index);
            if !operation.is_erased && read.selection.matches(operation.subject()) {
                let index = operation.index.0;
                let subject = operation.subject().into();
                let data = operation.data.clone();
                let logged = LoggedOperation {
                    index,
                    data,
                    subject,
                    ..Default::default()
                };
                bytes += weight(&logged);
                operations.push(logged);
            }
            if bytes >= read.bytes_max {
                break;
            }
        }
        let found = through.map_or(ConsumerReadResult::Failed, |through| {
            ConsumerReadResult::Operations { operations, through }
        });
        self.send_found(reader, read, found)
    }

    fn send_found(
        &mut self,
        reader: Target,
        read: ConsumerReadRequest,
        found: ConsumerReadResult,
    ) -> Option<()> {
        let at = self.now + self.consuming.as_mut()?.world.clients.span(2);
        self.agenda
            .add(at, reader, Happening::ConsumersFound(Box::new((read, found))));
        Some(())
    }

    pub(super) fn consumers_found(
        &mut self,
        number: NodeNumber,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
    ) {
        let now = self.shown(number);
        if let Some((server, world)) = self.server(number) {
            server.found(now, read, found, world);
            self.serve_consumers(number);
        }
    }

    /// Whether operations still have to reach a consumer. Below their feature level there are none.
    pub(super) fn awaits_consumers(&self) -> bool {
        let is_behind = |consuming: &Consuming| consuming.delivered != Some(self.invariants.operations());
        self.consuming.as_ref().is_some_and(is_behind)
            && self
                .latest_raft()
                .is_some_and(|raft| raft.committed_feature_level() >= FeatureLevel::CONSUMERS)
    }
}
