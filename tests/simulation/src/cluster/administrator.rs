//! The administrator who follows the [`Course`] of a run. Faults begin once the course is prepared.

use std::time::Duration;

use raftlog_core::{HistoryState, MemberChangeStep, MembershipChange, NodeInput};
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{NodeNumber, OperationIndex};
use raftlog_raft::membership::MembershipConfig;

use super::Cluster;
use super::processes::Process;
use crate::course::Course;
use crate::coverage::Seen;
use crate::happening::{Happening, Target};

/// The longest time between two steps.
const TURN_MAX: Duration = Duration::from_secs(2);
/// In [`Course::Empty`], a disk fills up in one of this many turns.
const FILLED_OF: u32 = 8;
/// In [`Course::Revoke`], the second processes lose their flag in one of this many turns.
const REVOKED_OF: u32 = 30;

/// The progress of a course.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Clients write until every node has compacted its log.
    Writing,
    /// Clients wait until every pod has all operations.
    Resting,
    /// The administrator accepts the loss of history at each member that reports it.
    Accepting,
    /// Faults occur. A run without a course has only this stage.
    Faults,
}

impl Cluster {
    pub(super) fn schedule_administrator(&mut self) {
        let at = self.soon(TURN_MAX);
        self.agenda.add(at, Target::World, Happening::AdministratorTurn);
    }

    pub(super) fn administrator_turn(&mut self) {
        let Some(course) = self.options.course else { return };
        self.schedule_administrator();
        self.empty_unfit_replicators();
        match self.stage {
            Stage::Accepting => self.accept_loss(),
            Stage::Faults if course == Course::Crowd => self.follow(course),
            _ if self.has_healed() => self.stage = Stage::Faults,
            Stage::Writing if self.numbers().all(|number| self.has_compacted(number)) => {
                self.stage = Stage::Resting;
            }
            Stage::Resting if self.numbers().all(|number| self.has_caught_up(number)) => self.prepare(course),
            Stage::Writing | Stage::Resting => {}
            Stage::Faults => self.follow(course),
        }
    }

    fn has_compacted(&self, number: NodeNumber) -> bool {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        raft.is_some_and(|raft| raft.log().base().operation_index > OperationIndex(0))
    }

    fn prepare(&mut self, course: Course) {
        self.tell(|| format!("the course {course:?} begins"));
        self.stage = Stage::Faults;
        if matches!(course, Course::BeginLater | Course::AcceptLoss) {
            self.kept_after = Some(self.invariants.operations());
        }
        for number in self.numbers() {
            match course {
                Course::Raise | Course::Replace | Course::Empty => {}
                Course::BeginLater => {
                    for process in [Process::Node, Process::Replicator] {
                        self.pod(number).retaining.insert(process);
                        self.restart(number, process);
                    }
                }
                Course::AcceptLoss => {
                    self.empty_replicator(number);
                    self.stage = Stage::Accepting;
                }
                Course::Revoke => {
                    let has_moved = self.history_state(number) == Some(HistoryState::InReplicator);
                    let process = if self.one_in(2) {
                        Process::Node
                    } else {
                        Process::Replicator
                    };
                    if has_moved {
                        self.end_retention(number, process);
                    }
                }
                Course::Crowd => {
                    self.crowd_volume(number);
                    // It starts when the faults end.
                    self.kill_replicator(number, false);
                }
            }
        }
    }

    fn follow(&mut self, course: Course) {
        match course {
            Course::Raise => self.continue_raise(),
            Course::Replace | Course::BeginLater | Course::AcceptLoss => self.continue_replacement(),
            Course::Empty if self.one_in(FILLED_OF) => {
                let number = self.any_pod();
                self.fill_replicator_disk(number);
            }
            Course::Empty => {
                let number = self.any_victim();
                if !self.has_lost_history(number) && self.may_lose_history(number) {
                    self.tell(|| format!("replicator {number} is emptied"));
                    self.empty_replicator(number);
                }
            }
            Course::Revoke if self.kept_after.is_some() && self.one_in(REVOKED_OF) => {
                self.count(Seen::PromiseRevoked);
                self.kept_after = None;
                for number in self.numbers() {
                    self.end_retention(number, Process::Node);
                    self.end_retention(number, Process::Replicator);
                }
            }
            Course::Revoke => {}
            Course::Crowd => self.clear_volumes(),
        }
    }

    fn end_retention(&mut self, number: NodeNumber, process: Process) {
        if self.pod(number).retaining.remove(&process) {
            self.tell(|| format!("{process:?} {number} restarts with --retain-all=false"));
            self.restart(number, process);
        }
    }

    fn restart(&mut self, number: NodeNumber, process: Process) {
        match process {
            Process::Node => self.kill_node(number, false),
            Process::Replicator => self.kill_replicator(number, false),
        }
        self.start_one_soon(number, process, Duration::from_secs(1));
    }

    /// The command goes to every member, because it must have no effect on one that has lost nothing.
    fn accept_loss(&mut self) {
        for number in self.numbers() {
            self.command(number, NodeInput::AcceptHistoryLoss);
        }
        if self.numbers().all(|number| !self.has_lost_history(number)) {
            self.count(Seen::LossAccepted);
            self.stage = Stage::Faults;
        }
    }

    fn continue_raise(&mut self) {
        if let Some(number) = self.numbers().find(|number| !self.pods[number].is_current()) {
            self.happen_to_pod(number, &Happening::Upgrade);
        } else if let Some(leader) = self.leader() {
            let level = self.pods[&leader]
                .member
                .and_then(|member| self.invariants.known_level(member));
            if level < Some(FeatureLevel::CHUNKS) {
                self.command(leader, NodeInput::RaiseFeatureLevel);
            } else {
                self.count(Seen::RaisedWithHistory);
                self.continue_replacement();
            }
        }
    }

    /// Takes the next step to replace a lost member, or else discards the next member.
    fn continue_replacement(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(configuration) = self.configuration_of(leader).cloned() else {
            return;
        };
        let changes = self.replacing_changes(&configuration);
        if self.is_reasonable(&configuration, &changes) {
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
        self.tell(|| format!("the member of pod {number} is discarded"));
        if number == self.options.nodes {
            self.count(Seen::LastFounderDiscarded);
        }
        self.restart(number, Process::Node);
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
            let begins_later = pod.replicator.is_some() && pod.history_after > OperationIndex(0);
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
        let now = self.shown(number);
        let pod = self.pod(number);
        if let (Some(process), None) = (&mut pod.node, &pod.suspended) {
            process.node.handle(now, input);
            self.settle(number);
        }
    }
}
