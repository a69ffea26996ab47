//! Faults, and their random choice.

use processes::links::{Link, between};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::time::Duration;

/// Node numbers.
pub(crate) type Group = BTreeSet<u32>;

/// A temporary fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No packets pass between these pods and the others.
    Partition(Group),
    /// Packets from these pods to the others are lost.
    Mute(Group),
    /// Packets from the others to these pods are lost.
    Deaf(Group),
    /// This percentage of the packets from and to these pods is lost.
    Loss(Group, u32),
    /// Data from and to these pods are delayed by this many milliseconds in each direction.
    Delay(Group, u64),
    /// These nodes are killed.
    KillNodes(Group),
    /// These replicators are killed.
    KillReplicators(Group),
    /// The state machines next to these replicators are killed.
    KillMachines(Group),
    /// These nodes, their replicators and their state machines are killed.
    KillPods(Group),
    /// These nodes are stopped by SIGSTOP.
    FreezeNodes(Group),
    /// These replicators are stopped by SIGSTOP.
    FreezeReplicators(Group),
    /// These state machines are stopped by SIGSTOP.
    FreezeMachines(Group),
    /// The disks of these pods are full.
    FullDisks(Group),
    /// This node, its replicator and its state machine are killed and lose their directories. The node returns as a new
    /// member, by `member replace`.
    LosePod(u32),
}

/// Faults that occur at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) faults: Vec<Fault>,
    /// How long they last.
    pub(crate) lasts: Duration,
    /// How long there are no faults after them.
    pub(crate) peace: Duration,
}

const KINDS: usize = 12;
/// The number of kinds, including faults of state machines.
const KINDS_WITH_MACHINES: usize = 14;
/// The number of [`Fault::LosePod`].
const LOSE_POD: usize = 11;
/// A log fills its preallocated segments before it needs more disk space, so a full disk has to last longer.
const FULL_DISK_MORE: Duration = Duration::from_secs(4);

/// Chooses random rounds. Every kind of fault occurs once before any kind occurs again.
#[derive(Debug)]
pub(crate) struct Drawing {
    kinds: usize,
    random: ChaCha8Rng,
    nodes: Vec<u32>,
    deck: Vec<usize>,
}

impl Drawing {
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
    pub(crate) fn round(&mut self, leader: Option<u32>, is_replaced: bool) -> Round {
        let count = if self.random.random_bool(0.4) { 2 } else { 1 };
        let mut faults: Vec<Fault> = (0..count).map(|_| self.fault(leader, is_replaced)).collect();
        // The last fault of a deck and the first of the next deck can be of the same kind.
        faults.dedup_by_key(|fault| std::mem::discriminant(fault));
        let mut lasts = Duration::from_millis(self.random.random_range(500..4_000));
        if faults.iter().any(|fault| matches!(fault, Fault::FullDisks(_))) {
            lasts += FULL_DISK_MORE;
        }
        let peace = Duration::from_millis(self.random.random_range(0..2_000));
        Round { faults, lasts, peace }
    }

    fn fault(&mut self, leader: Option<u32>, is_replaced: bool) -> Fault {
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
            0 => Fault::Partition(group),
            1 => Fault::Mute(group),
            2 => Fault::Deaf(group),
            3 => Fault::Loss(group, self.random.random_range(5..60)),
            4 => Fault::Delay(group, self.random.random_range(5..400)),
            5 => Fault::KillNodes(group),
            6 => Fault::KillReplicators(group),
            7 => Fault::KillPods(group),
            8 => Fault::FreezeNodes(group),
            9 => Fault::FreezeReplicators(group),
            LOSE_POD => Fault::LosePod(self.one_of(&group, leader)),
            12 => Fault::KillMachines(group),
            13 => Fault::FreezeMachines(group),
            _ => Fault::FullDisks(group),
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
    fn one_of(&mut self, group: &Group, leader: Option<u32>) -> u32 {
        let all: Vec<u32> = group.iter().copied().collect();
        let any = *all.choose(&mut self.random).expect("a group is not empty");
        leader.filter(|leader| group.contains(leader)).unwrap_or(any)
    }

    /// Usually a minority, and any number in one of five cases.
    fn group(&mut self, leader: Option<u32>) -> Group {
        let all = self.nodes.len();
        let most = if self.random.random_bool(0.2) {
            all
        } else {
            all / 2
        };
        let size = self.random.random_range(1..=most);
        self.nodes.shuffle(&mut self.random);
        let mut group: Group = self.nodes.iter().copied().take(size).collect();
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

impl Fault {
    /// The name of the fault in the coverage.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Partition(_) => "partition",
            Self::Mute(_) => "mute",
            Self::Deaf(_) => "deaf",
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
    pub(crate) fn losses(&self, all: &Group) -> Vec<(Link, u32)> {
        let (out, back, percent) = match self {
            Self::Partition(group) => (Some(group), Some(group), 100),
            Self::Mute(group) => (Some(group), None, 100),
            Self::Deaf(group) => (None, Some(group), 100),
            Self::Loss(group, percent) => (Some(group), Some(group), *percent),
            _ => return vec![],
        };
        let others = |group: &Group| all - group;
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
    pub(crate) fn delays(&self, all: &Group) -> Vec<(Link, Duration)> {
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

    fn group(nodes: &[u32]) -> Group {
        nodes.iter().copied().collect()
    }

    fn drawn(seed: u64, rounds: usize) -> Vec<Round> {
        let mut drawing = Drawing::new(&[1, 2, 3, 4, 5], ChaCha8Rng::seed_from_u64(seed));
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
            let drawing = || Drawing::new(&[1, 2, 3, 4, 5], ChaCha8Rng::seed_from_u64(seed));
            check_kinds(drawing(), KINDS);
            check_kinds(drawing().with_machines(), KINDS_WITH_MACHINES);
        }
    }

    fn check_kinds(mut drawing: Drawing, all: usize) {
        let rounds: Vec<Round> = (0..2 * all).map(|_| drawing.round(Some(3), false)).collect();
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
        let mut drawing = Drawing::new(&[1, 2, 3, 4, 5], ChaCha8Rng::seed_from_u64(1));
        let mut lost = |is_replaced| {
            let rounds: Vec<Round> = (0..2 * KINDS)
                .map(|_| drawing.round(Some(3), is_replaced))
                .collect();
            let faults = rounds.iter().flat_map(|round| &round.faults);
            faults.filter(|fault| matches!(fault, Fault::LosePod(_))).count()
        };
        assert_eq!(lost(true), 0);
        assert!(lost(false) > 0, "the fault is postponed");
    }

    #[test_support::test]
    fn a_partition_has_two_directions_and_a_mute_pod_has_one() {
        let all = group(&[1, 2, 3]);
        let links =
            |fault: Fault| -> Vec<Link> { fault.losses(&all).into_iter().map(|(link, _)| link).collect() };
        assert_eq!(
            links(Fault::Partition(group(&[1]))),
            [(1, 2), (1, 3), (2, 1), (3, 1)]
        );
        assert_eq!(links(Fault::Mute(group(&[1]))), [(1, 2), (1, 3)]);
        assert_eq!(links(Fault::Deaf(group(&[1]))), [(2, 1), (3, 1)]);
        assert_eq!(links(Fault::KillPods(group(&[1]))), []);
    }
}
