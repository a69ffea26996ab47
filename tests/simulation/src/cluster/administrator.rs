//! The administrator who follows the [`SimAdminScenario`] of a run. Faults begin once the scenario is prepared.

use std::time::Duration;

use raftlog_core::{HistoryState, MemberChangeStep, MembershipChange, NodeInput};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_raft::membership::MembershipConfig;

use super::SimCluster;
use super::processes::PodProcessKind;
use crate::admin_scenario::SimAdminScenario;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::options::SimRetentionMode;

/// The longest time between two steps.
const TURN_MAX: Duration = Duration::from_secs(2);
/// In [`SimAdminScenario::Empty`], a disk fills up in one of this many turns.
const FILL_ONE_IN: u32 = 8;
/// In [`SimAdminScenario::Revoke`], the second processes lose their flag in one of this many turns.
const REVOKE_ONE_IN: u32 = 30;

/// The progress of an admin scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SimAdminPhase {
    /// Clients write until every node has compacted its log.
    Writing,
    /// Clients wait until every pod has all operations.
    CatchingUp,
    /// The replicators have lost their caps, and not every node knows that yet.
    RemovingCaps,
    /// The administrator accepts the loss of history at each member that reports it.
    AcceptingLoss,
    /// Faults occur. A run without an admin scenario has only this phase.
    Faults,
}

impl SimCluster {
    pub(super) fn schedule_administrator(&mut self) {
        let at = self.soon(TURN_MAX);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::AdministratorTurn);
    }

    pub(super) fn administrator_turn(&mut self) {
        let Some(course) = self.options.admin_scenario else {
            return;
        };
        self.schedule_administrator();
        if course != SimAdminScenario::StopDropping {
            self.empty_unfit_replicators();
        }
        match self.admin_phase {
            SimAdminPhase::AcceptingLoss => self.accept_loss(),
            SimAdminPhase::RemovingCaps if self.numbers().all(|number| self.has_settled_history(number)) => {
                self.kept_after = Some(self.invariants.operations());
                self.admin_phase = SimAdminPhase::Faults;
            }
            SimAdminPhase::Faults if course == SimAdminScenario::ChangeCaps && self.has_healed() => {
                self.cap_blocked_members();
            }
            SimAdminPhase::Faults if course == SimAdminScenario::Crowd => {
                self.step_admin_scenario(course);
            }
            _ if self.has_healed() => self.admin_phase = SimAdminPhase::Faults,
            SimAdminPhase::Writing if self.numbers().all(|number| self.has_compacted(number)) => {
                self.admin_phase = SimAdminPhase::CatchingUp;
            }
            SimAdminPhase::CatchingUp if self.numbers().all(|number| self.has_caught_up(number)) => {
                self.prepare(course);
            }
            SimAdminPhase::Writing | SimAdminPhase::CatchingUp | SimAdminPhase::RemovingCaps => {}
            SimAdminPhase::Faults => self.step_admin_scenario(course),
        }
    }

    fn has_compacted(&self, number: NodeNumber) -> bool {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        raft.is_some_and(|raft| raft.log().base().operation_index > OperationIndex(0))
    }

    fn prepare(&mut self, course: SimAdminScenario) {
        self.trace_line(|| format!("the course {course:?} begins"));
        self.admin_phase = SimAdminPhase::Faults;
        if course == SimAdminScenario::AcceptLoss {
            self.kept_after = Some(self.invariants.operations());
        }
        for number in self.numbers() {
            match course {
                SimAdminScenario::Raise
                | SimAdminScenario::Replace
                | SimAdminScenario::Empty
                | SimAdminScenario::StopDropping
                | SimAdminScenario::ChangeCaps => {}
                SimAdminScenario::BeginLater => {
                    if self.options.retain_all {
                        self.give_retain_all(number);
                        self.restart(number, PodProcessKind::Node);
                    }
                    self.restart_with_cap(number, None);
                    self.admin_phase = SimAdminPhase::RemovingCaps;
                }
                SimAdminScenario::AcceptLoss => {
                    self.empty_replicator(number);
                    self.admin_phase = SimAdminPhase::AcceptingLoss;
                }
                SimAdminScenario::Revoke => {
                    let has_moved = self.history_state(number) == Some(HistoryState::InReplicator);
                    let process = if self.one_in(2) {
                        PodProcessKind::Node
                    } else {
                        PodProcessKind::Replicator
                    };
                    if has_moved {
                        self.end_retention(number, process);
                    }
                }
                SimAdminScenario::Crowd => {
                    self.crowd_volume(number);
                    // It starts when the faults end.
                    self.kill_replicator(number, false);
                }
            }
        }
    }

    fn step_admin_scenario(&mut self, course: SimAdminScenario) {
        match course {
            SimAdminScenario::Raise => self.continue_raise(),
            SimAdminScenario::Replace | SimAdminScenario::BeginLater | SimAdminScenario::AcceptLoss => {
                self.continue_replacement();
            }
            SimAdminScenario::Empty if self.one_in(FILL_ONE_IN) => {
                let number = self.any_pod();
                self.fill_replicator_disk(number);
            }
            SimAdminScenario::Empty => {
                let number = self.any_victim();
                if !self.has_lost_history(number) && self.may_lose_history(number) {
                    self.trace_line(|| format!("replicator {number} is emptied"));
                    self.empty_replicator(number);
                }
            }
            SimAdminScenario::Revoke if self.kept_after.is_some() && self.one_in(REVOKE_ONE_IN) => {
                self.count(CoveragePoint::PromiseRevoked);
                self.kept_after = None;
                for number in self.numbers() {
                    self.end_retention(number, PodProcessKind::Node);
                    self.end_retention(number, PodProcessKind::Replicator);
                }
            }
            SimAdminScenario::Revoke => {}
            SimAdminScenario::Crowd => self.clear_volumes(),
            SimAdminScenario::StopDropping | SimAdminScenario::ChangeCaps => {
                self.continue_cap_changes(course);
            }
        }
    }

    fn end_retention(&mut self, number: NodeNumber, process: PodProcessKind) {
        if self.pod(number).retain_all.remove(&process) {
            self.trace_line(|| format!("{process:?} {number} restarts with --retain-all=false"));
            if process == PodProcessKind::Replicator {
                self.pod(number).cap = SimRetentionMode::Short.cap();
            }
            self.restart(number, process);
        }
    }

    pub(super) fn restart(&mut self, number: NodeNumber, process: PodProcessKind) {
        match process {
            PodProcessKind::Node => self.kill_node(number, false),
            PodProcessKind::Replicator => self.kill_replicator(number, false),
        }
        self.start_one_soon(number, process, Duration::from_secs(1));
    }

    /// The command goes to every member, because it must have no effect on one that has lost nothing.
    fn accept_loss(&mut self) {
        for number in self.numbers() {
            self.command(number, NodeInput::AcceptHistoryLoss);
        }
        if self.numbers().all(|number| !self.has_lost_history(number)) {
            self.count(CoveragePoint::LossAccepted);
            self.admin_phase = SimAdminPhase::Faults;
        }
    }

    fn continue_raise(&mut self) {
        if let Some(number) = self.numbers().find(|number| !self.pods[number].is_current()) {
            self.handle_pod_event(number, &SimEvent::Upgrade);
        } else if let Some(leader) = self.leader() {
            let level = self.pods[&leader]
                .member
                .and_then(|member| self.invariants.known_level(member));
            // The leader raises the level by itself.
            if level >= Some(FeatureLevel::SERVED_MIN) {
                self.count(CoveragePoint::RaisedWithHistory);
                self.continue_replacement();
            }
        }
    }

    /// Takes the next step to replace a lost member, or else discards the next member.
    pub(super) fn continue_replacement(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(configuration) = self.configuration_of(leader).cloned() else {
            return;
        };
        let changes = self.replacing_changes(&configuration);
        if self.keeps_intact_majority(&configuration, &changes) {
            let change = MembershipChange {
                id: 0,
                expected_version: configuration.version,
                changes,
                force: false,
                dry_run: false,
            };
            self.command(leader, NodeInput::ChangeMembership(change));
        } else if configuration
            .members()
            .iter()
            .all(|member| !self.lost.contains(&member.id))
        {
            self.discard_next_member();
        }
    }

    fn replacing_changes(&self, configuration: &MembershipConfig) -> Vec<MemberChangeStep> {
        let Some(old) = configuration.voters().find(|voter| self.lost.contains(&voter.id)) else {
            return Vec::new();
        };
        let learner = configuration
            .members()
            .iter()
            .find(|member| member.node == old.node && member.id != old.id);
        match learner {
            Some(learner) => vec![
                MemberChangeStep::Promote(learner.id),
                MemberChangeStep::Remove(old.id),
            ],
            None => self
                .non_members(configuration)
                .into_iter()
                .map(MemberChangeStep::AddLearner)
                .collect(),
        }
    }

    /// The replicator sometimes keeps its directory, and is then ahead of its new node.
    fn discard_next_member(&mut self) {
        let number = self
            .numbers()
            .cycle()
            .nth(self.lost.len())
            .expect("there are pods");
        if !self.may_be_impaired(number) {
            return;
        }
        self.trace_line(|| format!("the member of pod {number} is discarded"));
        if number == self.options.nodes {
            self.count(CoveragePoint::LastFounderDiscarded);
        }
        self.restart(number, PodProcessKind::Node);
        self.wipe_node(number);
        if !self.one_in(3) {
            self.empty_for_new_member(number);
        }
    }

    /// Follows the advice of a new member that cannot join, because the replicator of its predecessor begins later than the leader's history.
    fn empty_unfit_replicators(&mut self) {
        for number in self.numbers() {
            let pod = &self.pods[&number];
            let is_new = pod
                .member
                .is_some_and(|member| self.invariants.acknowledged_by(member) == OperationIndex(0));
            let begins_later =
                pod.replicator.is_some() && pod.retention.replicator_base() > OperationIndex(0);
            if is_new && begins_later && self.history_state(number) == Some(HistoryState::Lacking) {
                self.empty_for_new_member(number);
            }
        }
    }

    /// A new member has acknowledged nothing yet, so it loses nothing with its replicator.
    fn empty_for_new_member(&mut self, number: NodeNumber) {
        self.pod(number).kept_through = OperationIndex(0);
        self.empty_replicator(number);
    }

    pub(super) fn command(&mut self, number: NodeNumber, input: NodeInput) {
        let now = self.pod_time(number);
        let pod = self.pod(number);
        if let (Some(process), None) = (&mut pod.node, &pod.suspended) {
            process.node.handle(now, input);
            self.settle(number);
        }
    }
}
