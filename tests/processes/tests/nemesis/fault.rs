//! Faults, and their random choice.

use processes::links::{DirectedLink, between};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::time::Duration;

/// Node numbers.
pub(crate) type NodeGroup = BTreeSet<u32>;

/// A temporary fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NemesisFault {
    /// No packets pass between these pods and the others.
    Partition(NodeGroup),
    /// Packets from these pods to the others are lost.
    DropOutbound(NodeGroup),
    /// Packets from the others to these pods are lost.
    DropInbound(NodeGroup),
    /// This percentage of the packets from and to these pods is lost.
    Loss(NodeGroup, u32),
    /// Data from and to these pods are delayed by this many milliseconds in each direction.
    Delay(NodeGroup, u64),
    /// These nodes are killed.
    KillNodes(NodeGroup),
    /// These replicators are killed.
    KillReplicators(NodeGroup),
    /// The state machines next to these replicators are killed.
    KillMachines(NodeGroup),
    /// These nodes, their replicators and their state machines are killed.
    KillPods(NodeGroup),
    /// These nodes are stopped by SIGSTOP.
    FreezeNodes(NodeGroup),
    /// These replicators are stopped by SIGSTOP.
    FreezeReplicators(NodeGroup),
    /// These state machines are stopped by SIGSTOP.
    FreezeMachines(NodeGroup),
    /// The disks of these pods are full.
    FullDisks(NodeGroup),
    /// This node, its replicator and its state machine are killed and lose their directories. The node returns as a new
    /// member, by `member replace`.
    LosePod(u32),
}

/// Faults that occur at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NemesisFaultRound {
    pub(crate) faults: Vec<NemesisFault>,
    /// How long they last.
    pub(crate) duration: Duration,
    /// How long there are no faults after them.
    pub(crate) recovery_time: Duration,
}

const KINDS: usize = 12;
/// The number of kinds, including faults of state machines.
const KINDS_WITH_MACHINES: usize = 14;
/// The number of [`NemesisFault::LosePod`].
const LOSE_POD: usize = 11;
/// A log fills its preallocated segments before it needs more disk space, so a full disk has to last longer.
const FULL_DISK_MORE: Duration = Duration::from_secs(4);

/// Chooses random rounds. Every kind of fault occurs once before any kind occurs again.
#[derive(Debug)]
pub(crate) struct FaultGenerator {
    kinds: usize,
    random: ChaCha8Rng,
    nodes: Vec<u32>,
    deck: Vec<usize>,
}

impl FaultGenerator {
    pub(crate) fn new(nodes: &[u32], random: ChaCha8Rng) -> Self {
        Self {
            kinds: KINDS,
            random,
            nodes: nodes.to_vec(),
            deck: vec![],
        }
    }

    /// Adds the faults of state machines.
    pub(crate) fn with_machines(self) -> Self {
        Self {
            kinds: KINDS_WITH_MACHINES,
            ..self
        }
    }

    /// Returns the next round. Half of the faults affect the leader, if it is known. No other pod is lost while a lost
    /// pod `is_replaced`, because the guarantees do not cover the loss of more disks than a minority has.
    pub(crate) fn round(&mut self, leader: Option<u32>, is_replaced: bool) -> NemesisFaultRound {
        let count = if self.random.random_bool(0.4) { 2 } else { 1 };
        let mut faults: Vec<NemesisFault> = (0..count).map(|_| self.fault(leader, is_replaced)).collect();
        // The last fault of a deck and the first of the next deck can be of the same kind.
        faults.dedup_by_key(|fault| std::mem::discriminant(fault));
        let mut duration = Duration::from_millis(self.random.random_range(500..4_000));
        if faults
            .iter()
            .any(|fault| matches!(fault, NemesisFault::FullDisks(_)))
        {
            duration += FULL_DISK_MORE;
        }
        let recovery_time = Duration::from_millis(self.random.random_range(0..2_000));
        NemesisFaultRound {
            faults,
            duration,
            recovery_time,
        }
    }

    fn fault(&mut self, leader: Option<u32>, is_replaced: bool) -> NemesisFault {
        let mut kind = self.draw();
        if kind == LOSE_POD && is_replaced {
            while kind == LOSE_POD {
                kind = self.draw();
            }
            // The fault is postponed.
            self.deck.insert(0, LOSE_POD);
        }
        let group = self.group(leader);
        match kind {
            0 => NemesisFault::Partition(group),
            1 => NemesisFault::DropOutbound(group),
            2 => NemesisFault::DropInbound(group),
            3 => NemesisFault::Loss(group, self.random.random_range(5..60)),
            4 => NemesisFault::Delay(group, self.random.random_range(5..400)),
            5 => NemesisFault::KillNodes(group),
            6 => NemesisFault::KillReplicators(group),
            7 => NemesisFault::KillPods(group),
            8 => NemesisFault::FreezeNodes(group),
            9 => NemesisFault::FreezeReplicators(group),
            LOSE_POD => NemesisFault::LosePod(self.one_of(&group, leader)),
            12 => NemesisFault::KillMachines(group),
            13 => NemesisFault::FreezeMachines(group),
            _ => NemesisFault::FullDisks(group),
        }
    }

    fn draw(&mut self) -> usize {
        if self.deck.is_empty() {
            self.deck = (0..self.kinds).collect();
            self.deck.shuffle(&mut self.random);
        }
        self.deck.pop().expect("the deck was just filled")
    }

    /// Returns the leader if it is in the group, and a random member otherwise.
    fn one_of(&mut self, group: &NodeGroup, leader: Option<u32>) -> u32 {
        let all: Vec<u32> = group.iter().copied().collect();
        let any = *all.choose(&mut self.random).expect("a group is not empty");
        leader.filter(|leader| group.contains(leader)).unwrap_or(any)
    }

    /// Usually a minority, and any number in one of five cases.
    fn group(&mut self, leader: Option<u32>) -> NodeGroup {
        let all = self.nodes.len();
        let most = if self.random.random_bool(0.2) {
            all
        } else {
            all / 2
        };
        let size = self.random.random_range(1..=most);
        self.nodes.shuffle(&mut self.random);
        let mut group: NodeGroup = self.nodes.iter().copied().take(size).collect();
        if let Some(leader) = leader.filter(|_| self.random.random_bool(0.5))
            && !group.contains(&leader)
        {
            group.pop_first();
            group.insert(leader);
        }
        self.nodes.sort_unstable();
        group
    }
}

impl NemesisFault {
    /// The name of the fault in the coverage.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Partition(_) => "partition",
            Self::DropOutbound(_) => "mute",
            Self::DropInbound(_) => "deaf",
            Self::Loss(..) => "loss",
            Self::Delay(..) => "delay",
            Self::KillNodes(_) => "kill nodes",
            Self::KillReplicators(_) => "kill replicators",
            Self::KillMachines(_) => "kill machines",
            Self::KillPods(_) => "kill pods",
            Self::FreezeNodes(_) => "freeze nodes",
            Self::FreezeReplicators(_) => "freeze replicators",
            Self::FreezeMachines(_) => "freeze machines",
            Self::FullDisks(_) => "full disks",
            Self::LosePod(_) => "lose pod",
        }
    }

    /// The links that lose packets, with their loss in percent.
    pub(crate) fn losses(&self, all: &NodeGroup) -> Vec<(DirectedLink, u32)> {
        let (out, back, percent) = match self {
            Self::Partition(group) => (Some(group), Some(group), 100),
            Self::DropOutbound(group) => (Some(group), None, 100),
            Self::DropInbound(group) => (None, Some(group), 100),
            Self::Loss(group, percent) => (Some(group), Some(group), *percent),
            _ => return vec![],
        };
        let others = |group: &NodeGroup| all - group;
        let mut links = Vec::new();
        if let Some(group) = out {
            links.extend(between(group, &others(group)));
        }
        if let Some(group) = back {
            links.extend(between(&others(group), group));
        }
        links.into_iter().map(|link| (link, percent)).collect()
    }

    /// The delayed links, with their delay.
    pub(crate) fn delays(&self, all: &NodeGroup) -> Vec<(DirectedLink, Duration)> {
        let Self::Delay(group, millis) = self else {
            return vec![];
        };
        let mut links = between(group, all);
        links.extend(between(all, group));
        let delay = Duration::from_millis(*millis);
        links.into_iter().map(|link| (link, delay)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use std::collections::HashSet;

    fn group(nodes: &[u32]) -> NodeGroup {
        nodes.iter().copied().collect()
    }

    fn drawn(seed: u64, rounds: usize) -> Vec<NemesisFaultRound> {
        let mut drawing = FaultGenerator::new(&[1, 2, 3, 4, 5], ChaCha8Rng::seed_from_u64(seed));
        (0..rounds).map(|_| drawing.round(Some(3), false)).collect()
    }

    #[test_support::test]
    fn a_seed_determines_the_rounds() {
        assert_eq!(drawn(1, 50), drawn(1, 50));
        assert_ne!(drawn(1, 50), drawn(2, 50));
    }

    #[test_support::test]
    fn every_kind_of_fault_occurs_soon_and_once_per_round() {
        for seed in 0..20 {
            let drawing = || FaultGenerator::new(&[1, 2, 3, 4, 5], ChaCha8Rng::seed_from_u64(seed));
            check_kinds(drawing(), KINDS);
            check_kinds(drawing().with_machines(), KINDS_WITH_MACHINES);
        }
    }

    fn check_kinds(mut drawing: FaultGenerator, all: usize) {
        let rounds: Vec<NemesisFaultRound> = (0..2 * all).map(|_| drawing.round(Some(3), false)).collect();
        let faults = rounds.iter().flat_map(|round| &round.faults);
        let kinds: HashSet<_> = faults.take(all).map(std::mem::discriminant).collect();
        assert_eq!(kinds.len(), all, "{rounds:?}");
        for round in &rounds {
            let kinds: HashSet<_> = round.faults.iter().map(std::mem::discriminant).collect();
            assert_eq!(kinds.len(), round.faults.len(), "{round:?}");
        }
    }

    #[test_support::test]
    fn one_pod_is_lost_at_a_time() {
        let mut drawing = FaultGenerator::new(&[1, 2, 3, 4, 5], ChaCha8Rng::seed_from_u64(1));
        let mut lost = |is_replaced| {
            let rounds: Vec<NemesisFaultRound> = (0..2 * KINDS)
                .map(|_| drawing.round(Some(3), is_replaced))
                .collect();
            let faults = rounds.iter().flat_map(|round| &round.faults);
            faults
                .filter(|fault| matches!(fault, NemesisFault::LosePod(_)))
                .count()
        };
        assert_eq!(lost(true), 0);
        assert!(lost(false) > 0, "the fault is postponed");
    }

    #[test_support::test]
    fn a_partition_has_two_directions_and_a_mute_pod_has_one() {
        let all = group(&[1, 2, 3]);
        let links = |fault: NemesisFault| -> Vec<DirectedLink> {
            fault.losses(&all).into_iter().map(|(link, _)| link).collect()
        };
        assert_eq!(
            links(NemesisFault::Partition(group(&[1]))),
            [(1, 2), (1, 3), (2, 1), (3, 1)]
        );
        assert_eq!(links(NemesisFault::DropOutbound(group(&[1]))), [(1, 2), (1, 3)]);
        assert_eq!(links(NemesisFault::DropInbound(group(&[1]))), [(2, 1), (3, 1)]);
        assert_eq!(links(NemesisFault::KillPods(group(&[1]))), []);
    }
}
