//! An ambush on the leader: a sequence of faults after which a cluster may elect another leader while the current one still leads, or
//! believes that it does. The rules for reads, leases and vote stickiness prevent errors in these cases, which independent faults
//! hardly ever produce.
//!
//! The duration of each stage, the affected pods and the details of the faults are random.

use std::time::Duration;

use raftlog_raft::ids::NodeNumber;
use rand::RngExt;
use rand::seq::SliceRandom as _;

use super::Cluster;
use super::administrator::Stage;
use super::processes::Process;
use crate::coverage::Seen;
use crate::happening::{AmbushStage, Happening, Target};

/// The cause of an early election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// The leader transfers leadership, and receives the result late or never.
    Transfer,
    /// Messages to the leader arrive late.
    LateAnswers,
    /// The followers that still receive messages from the leader restart.
    Restart,
    /// A partition separates the leader from its followers.
    Partition,
}

/// The state of an ambush.
#[derive(Debug)]
pub(super) struct Ambush {
    scenario: Scenario,
    leader: NodeNumber,
    cut: Vec<(NodeNumber, NodeNumber)>,
    /// Additional latency of messages to the leader.
    delay: Duration,
    /// Clients wait until there is another leader, so that separated followers do not fall behind.
    is_quiet: bool,
}

impl Cluster {
    pub(super) fn begin_ambush(&mut self) {
        let Some(leader) = self.leader().filter(|_| self.ambush.is_none()) else {
            return;
        };
        self.count(Seen::Ambushed);
        let scenarios = [
            Scenario::Transfer,
            Scenario::LateAnswers,
            Scenario::Restart,
            Scenario::Partition,
        ];
        let scenario = scenarios[self.random.random_range(0..scenarios.len())];
        let is_quiet = scenario == Scenario::Restart || self.one_in(2);
        self.tell(|| format!("ambush {scenario:?} on pod {leader}, clients are quiet: {is_quiet}"));
        self.ambush = Some(Ambush {
            scenario,
            leader,
            cut: Vec::new(),
            delay: Duration::ZERO,
            is_quiet,
        });
        // Leaves time for pending operations.
        self.schedule_stage(AmbushStage::Hide, self.options.election_timeout * 2);
    }

    pub(super) fn continue_ambush(&mut self, stage: AmbushStage) {
        let Some(ambush) = self.ambush.take() else { return };
        match stage {
            AmbushStage::Hide => self.hide_leader(ambush),
            AmbushStage::Spring => self.spring_ambush(ambush),
            AmbushStage::End => self.network.mend(&ambush.cut),
        }
    }

    fn schedule_stage(&mut self, stage: AmbushStage, delay_max: Duration) {
        let at = self.soon(delay_max);
        self.agenda.add(at, Target::World, Happening::Ambush(stage));
    }

    /// Separates some followers from the leader, which continues to lead, and may delay messages to it.
    fn hide_leader(&mut self, mut ambush: Ambush) {
        let leader = ambush.leader;
        let mut separated: Vec<NodeNumber> = self.numbers().filter(|&other| other != leader).collect();
        separated.shuffle(&mut self.random);
        let least = usize::from(ambush.scenario == Scenario::Restart);
        let most = (separated.len() / 2).max(least);
        separated.truncate(self.random.random_range(least..=most));
        ambush.cut = separated.iter().map(|&other| (leader, other)).collect();
        self.network.cut(&ambush.cut);
        if ambush.scenario == Scenario::LateAnswers || ambush.scenario == Scenario::Transfer && self.one_in(2)
        {
            ambush.delay = self.span(self.options.election_timeout * 2);
        }
        let delay = ambush.delay;
        self.tell(|| {
            format!("pods {separated:?} are separated from pod {leader}; messages to it take up to {delay:?} longer")
        });
        self.ambush = Some(ambush);
        self.schedule_stage(AmbushStage::Spring, self.options.election_timeout * 3 / 2);
    }

    /// Separates all followers from the leader.
    fn spring_ambush(&mut self, mut ambush: Ambush) {
        let leader = ambush.leader;
        self.tell(|| format!("all pods are separated from pod {leader}"));
        if ambush.scenario == Scenario::Transfer {
            self.request_transfer(leader, None);
        }
        let others: Vec<NodeNumber> = self.numbers().filter(|&other| other != leader).collect();
        let both_directions = self.one_in(2);
        for &other in &others {
            let was_connected = !ambush.cut.contains(&(leader, other));
            let mut cut = vec![(leader, other)];
            cut.extend(both_directions.then_some((other, leader)));
            self.network.cut(&cut);
            ambush.cut.extend(cut);
            if was_connected && ambush.scenario == Scenario::Restart {
                self.count(Seen::NodeKilled);
                self.kill_node(other, false);
                self.start_one_soon(other, Process::Node, self.options.election_timeout / 8);
            }
        }
        self.ambush = Some(ambush);
        self.schedule_stage(AmbushStage::End, self.options.election_timeout * 6);
    }

    /// Additional latency of messages to a node.
    pub(super) fn ambush_delay(&self, to: NodeNumber) -> Duration {
        let delay = |ambush: &Ambush| (ambush.leader == to).then_some(ambush.delay);
        self.ambush.as_ref().and_then(delay).unwrap_or_default()
    }

    /// Whether clients submit no new operations.
    pub(super) fn are_clients_quiet(&self) -> bool {
        self.stage == Stage::Resting || self.ambush.as_ref().is_some_and(|ambush| ambush.is_quiet)
    }

    /// Lets clients continue after the election of another leader. The former leader does not know the operations that are
    /// acknowledged from now on.
    pub(super) fn ambush_succeeds(&mut self, number: NodeNumber) {
        if let Some(ambush) = &mut self.ambush
            && ambush.leader != number
        {
            ambush.is_quiet = false;
            self.submit_from_all_clients();
        }
    }
}
