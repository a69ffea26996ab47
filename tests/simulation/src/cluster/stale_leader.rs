//! Produces a stale leader (the fault `ambush`): a sequence of faults after which a cluster may elect another leader while the current one
//! still leads, or believes that it does. The rules for reads, leases and vote stickiness prevent errors in these cases, which independent
//! faults hardly ever produce.
//!
//! The duration of each stage, the affected pods and the details of the faults are random.

use std::time::Duration;

use raftlog_model::ids::NodeNumber;
use rand::RngExt;
use rand::seq::SliceRandom as _;

use super::SimCluster;
use super::administrator::SimAdminPhase;
use super::processes::PodProcessKind;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget, StaleLeaderFaultPhase};

/// The cause of an early election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StaleLeaderCause {
    /// The leader transfers leadership, and receives the result late or never.
    Transfer,
    /// Messages to the leader arrive late.
    LateResponses,
    /// The followers that still receive messages from the leader restart.
    Restart,
    /// A partition separates the leader from its followers.
    Partition,
}

/// The state of the fault sequence that produces a stale leader.
#[derive(Debug)]
pub(super) struct StaleLeaderFault {
    scenario: StaleLeaderCause,
    leader: NodeNumber,
    cut: Vec<(NodeNumber, NodeNumber)>,
    /// Additional latency of messages to the leader.
    delay: Duration,
    /// Clients wait until there is another leader, so that separated followers do not fall behind.
    is_quiet: bool,
}

impl SimCluster {
    pub(super) fn begin_stale_leader(&mut self) {
        let Some(leader) = self.leader().filter(|_| self.stale_leader.is_none()) else {
            return;
        };
        self.count(CoveragePoint::Ambushed);
        let scenarios = [
            StaleLeaderCause::Transfer,
            StaleLeaderCause::LateResponses,
            StaleLeaderCause::Restart,
            StaleLeaderCause::Partition,
        ];
        let scenario = scenarios[self.random.random_range(0..scenarios.len())];
        let is_quiet = scenario == StaleLeaderCause::Restart || self.one_in(2);
        self.trace_line(|| format!("ambush {scenario:?} on pod {leader}, clients are quiet: {is_quiet}"));
        self.stale_leader = Some(StaleLeaderFault {
            scenario,
            leader,
            cut: Vec::new(),
            delay: Duration::ZERO,
            is_quiet,
        });
        // Leaves time for pending operations.
        self.schedule_stage(
            StaleLeaderFaultPhase::PartialIsolation,
            self.options.election_timeout * 2,
        );
    }

    pub(super) fn continue_stale_leader(&mut self, stage: StaleLeaderFaultPhase) {
        let Some(ambush) = self.stale_leader.take() else {
            return;
        };
        match stage {
            StaleLeaderFaultPhase::PartialIsolation => self.isolate_leader_partly(ambush),
            StaleLeaderFaultPhase::FullIsolation => self.isolate_leader_fully(ambush),
            StaleLeaderFaultPhase::End => self.network.heal(&ambush.cut),
        }
    }

    fn schedule_stage(&mut self, stage: StaleLeaderFaultPhase, delay_max: Duration) {
        let at = self.soon(delay_max);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::StaleLeader(stage));
    }

    /// Separates some followers from the leader, which continues to lead, and may delay messages to it.
    fn isolate_leader_partly(&mut self, mut ambush: StaleLeaderFault) {
        let leader = ambush.leader;
        let mut separated: Vec<NodeNumber> = self.numbers().filter(|&other| other != leader).collect();
        separated.shuffle(&mut self.random);
        let least = usize::from(ambush.scenario == StaleLeaderCause::Restart);
        let most = (separated.len() / 2).max(least);
        separated.truncate(self.random.random_range(least..=most));
        ambush.cut = separated.iter().map(|&other| (leader, other)).collect();
        self.network.cut(&ambush.cut);
        if ambush.scenario == StaleLeaderCause::LateResponses
            || ambush.scenario == StaleLeaderCause::Transfer && self.one_in(2)
        {
            ambush.delay = self.random_duration(self.options.election_timeout * 2);
        }
        let delay = ambush.delay;
        self.trace_line(|| {
            format!("pods {separated:?} are separated from pod {leader}; messages to it take up to {delay:?} longer")
        });
        self.stale_leader = Some(ambush);
        self.schedule_stage(
            StaleLeaderFaultPhase::FullIsolation,
            self.options.election_timeout * 3 / 2,
        );
    }

    /// Separates all followers from the leader.
    fn isolate_leader_fully(&mut self, mut ambush: StaleLeaderFault) {
        let leader = ambush.leader;
        self.trace_line(|| format!("all pods are separated from pod {leader}"));
        if ambush.scenario == StaleLeaderCause::Transfer {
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
            if was_connected && ambush.scenario == StaleLeaderCause::Restart {
                self.count(CoveragePoint::NodeKilled);
                self.kill_node(other, false);
                self.start_one_soon(other, PodProcessKind::Node, self.options.election_timeout / 8);
            }
        }
        self.stale_leader = Some(ambush);
        self.schedule_stage(StaleLeaderFaultPhase::End, self.options.election_timeout * 6);
    }

    /// Additional latency of messages to a node.
    pub(super) fn stale_leader_delay(&self, to: NodeNumber) -> Duration {
        let delay = |ambush: &StaleLeaderFault| (ambush.leader == to).then_some(ambush.delay);
        self.stale_leader.as_ref().and_then(delay).unwrap_or_default()
    }

    /// Whether clients submit no new operations.
    pub(super) fn are_clients_quiet(&self) -> bool {
        self.admin_phase == SimAdminPhase::CatchingUp
            || self.stale_leader.as_ref().is_some_and(|ambush| ambush.is_quiet)
    }

    /// Lets clients continue after the election of another leader. The former leader does not know the operations that are
    /// acknowledged from now on.
    pub(super) fn on_successor_elected(&mut self, number: NodeNumber) {
        if let Some(ambush) = &mut self.stale_leader
            && ambush.leader != number
        {
            ambush.is_quiet = false;
            self.submit_from_all_clients();
        }
    }
}
