//! The flags that decide whether a member keeps its history, and the scenarios in which an administrator changes them under faults.

use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::RetentionCap;
use rand::RngExt as _;

use super::SimCluster;
use super::processes::PodProcessKind;
use crate::admin_scenario::SimAdminScenario;
use crate::coverage::CoveragePoint;

/// A member that has not caught up this long after the last fault waits for an administrator.
const BLOCKED_AFTER: Duration = Duration::from_secs(40);
/// The longest time for which a member is kept away, so that the others drop what it lacks.
const ABSENCE_MAX: Duration = Duration::from_secs(30);

impl SimCluster {
    /// Gives the pods the flags of their first start.
    pub(super) fn set_first_flags(&mut self) {
        let scenario = self.options.admin_scenario;
        for number in self.numbers() {
            let cap = match scenario {
                Some(SimAdminScenario::BeginLater | SimAdminScenario::StopDropping) => Some(self.any_cap()),
                Some(SimAdminScenario::ChangeCaps) => self.one_in(2).then(|| self.any_cap()),
                _ => self.options.history.cap(),
            };
            self.pod(number).cap = cap;
            if cap.is_none() && self.options.retain_all {
                self.give_retain_all(number);
            }
            if scenario == Some(SimAdminScenario::StopDropping) {
                self.pod(number).supports = FeatureLevelRange::PREVIOUS;
            }
        }
        let stays_without_cap = self.pods.values().all(|pod| pod.cap.is_none())
            && !scenario.is_some_and(SimAdminScenario::changes_caps);
        self.kept_after = stays_without_cap.then_some(OperationIndex(0));
    }

    pub(super) fn give_retain_all(&mut self, number: NodeNumber) {
        self.pod(number).retain_all = [PodProcessKind::Node, PodProcessKind::Replicator].into();
    }

    /// With different limits, the histories of the members begin at different indexes.
    fn any_cap(&mut self) -> RetentionCap {
        RetentionCap {
            operations: Some([0, 0, 30, 100][self.random.random_range(0..4)]),
            ..RetentionCap::default()
        }
    }

    pub(super) fn restart_with_cap(&mut self, number: NodeNumber, cap: Option<RetentionCap>) {
        self.trace_line(|| format!("replicator {number} restarts with the cap {cap:?}"));
        self.count(match cap {
            Some(_) => CoveragePoint::CapAdded,
            None => CoveragePoint::CapRemoved,
        });
        self.pod(number).cap = cap;
        self.restart(number, PodProcessKind::Replicator);
    }

    /// Takes a step of a scenario that [changes caps](SimAdminScenario::changes_caps).
    pub(super) fn continue_cap_changes(&mut self, scenario: SimAdminScenario) {
        let number = self.any_pod();
        let has_cap = self.pods[&number].cap.is_some();
        let awaits_replacement = self
            .leader()
            .and_then(|leader| self.configuration_of(leader))
            .is_some_and(|configuration| configuration.voters().any(|voter| self.lost.contains(&voter.id)));
        if awaits_replacement {
            self.continue_replacement();
        }
        match self.random.random_range(0..40) {
            0..6 if has_cap => self.change_cap(scenario, number, None),
            0..2 if !self.has_pending_schedule(number) => {
                let cap = self.any_cap();
                self.change_cap(scenario, number, Some(cap));
            }
            6 | 7 => self.isolate(number, ABSENCE_MAX),
            8 => {
                self.kill_replicator(number, false);
                self.start_one_soon(number, PodProcessKind::Replicator, ABSENCE_MAX);
            }
            9 => self.empty_replicator(number),
            10 => self.continue_replacement(),
            _ => {}
        }
    }

    /// In an upgrade, the cap stands for the default of the earlier version.
    fn change_cap(&mut self, scenario: SimAdminScenario, number: NodeNumber, cap: Option<RetentionCap>) {
        self.restart_with_cap(number, cap);
        if scenario == SimAdminScenario::StopDropping {
            self.install(
                number,
                cap.map_or(FeatureLevel::LATEST, |_| FeatureLevel::SERVED_MIN),
            );
        }
    }

    /// Whether the runtime of a replicator would refuse a cap. It asks the subject index, which is not simulated.
    fn has_pending_schedule(&self, number: NodeNumber) -> bool {
        let after = self.pods[&number].retention.replicator_base();
        let through = self
            .searchable(number)
            .map_or(OperationIndex::MAX, |(_, commit)| commit);
        let schedules = self.invariants.schedules.as_ref();
        schedules.is_some_and(|schedules| schedules.first_pending(after, through).is_some())
    }

    /// Gives a cap to the members that wait for operations which the others have dropped.
    pub(super) fn cap_blocked_members(&mut self) {
        if self.now < self.started + self.options.safety + BLOCKED_AFTER {
            return;
        }
        for number in self.live_pods.clone() {
            if self.pods[&number].cap.is_none() && !self.has_caught_up(number) {
                if self.has_pending_schedule(number) {
                    self.empty_replicator(number);
                }
                let cap = self.any_cap();
                self.restart_with_cap(number, Some(cap));
            }
        }
    }
}
