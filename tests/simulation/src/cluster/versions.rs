//! Upgrades and rollbacks. The earlier version of a pod is the current code, limited to a lower feature level.

use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_core::NodeInput;
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::NodeNumber;
use raftlog_model::member::RaftMember;
use rand::seq::IteratorRandom as _;

use super::SimCluster;
use super::administrator::SimAdminPhase;
use super::processes::PodProcessKind;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::fault::SimFault;

impl SimCluster {
    /// Upgrades a pod, or sometimes rolls back the victim. Once all are upgraded, it asks for the raise of the level.
    pub(super) fn change_version(&mut self, victim: NodeNumber) {
        let outdated = self.pods.iter().filter(|(_, pod)| !pod.is_current());
        let outdated = outdated.map(|(&number, _)| number).choose(&mut self.random);
        let (number, level) = match outdated {
            _ if self.one_in(6) => (victim, FeatureLevel::SERVED_MIN),
            Some(number) => (number, FeatureLevel::LATEST),
            None => return self.request_raise(self.leader().unwrap_or(victim)),
        };
        self.install(number, level);
    }

    /// Restarts a pod with the version that supports levels up to `level`, unless it already runs it.
    pub(super) fn install(&mut self, number: NodeNumber, level: FeatureLevel) {
        let pod = self.pod(number);
        if pod.supports.max() == level {
            return;
        }
        pod.supports =
            FeatureLevelRange::new(FeatureLevel::FIRST, level).expect("no level is below the first");
        self.kill_node(number, false);
        self.kill_replicator(number, false);
        self.count(if level == FeatureLevel::LATEST {
            CoveragePoint::Upgraded
        } else {
            CoveragePoint::RolledBack
        });
        self.trace_line(|| {
            format!("pod {number} restarts with a version that supports feature level {level}")
        });
        for process in [PodProcessKind::Node, PodProcessKind::Replicator] {
            self.start_one_soon(number, process, Duration::from_secs(1));
        }
    }

    /// Schedules the upgrade of a pod that is too old for its cluster.
    pub(super) fn upgrade_soon(&mut self, number: NodeNumber) {
        let at = self.soon(Duration::from_secs(5));
        self.event_queue
            .add(at, SimEventTarget::Pod(number), SimEvent::Upgrade);
    }

    /// Whether the cluster's level allows schedules and expiry with the executor of this run.
    pub(super) fn has_level_for_executor(&self, raft: &RaftReplica) -> bool {
        !self.options.has_executor || raft.committed_feature_level() >= FeatureLevel::ANY_EXECUTOR
    }

    /// A cluster whose founders were late begins at level 6, and needs a command.
    pub(super) fn raise_for_executor(&mut self) {
        if let Some(leader) = self
            .leader()
            .filter(|_| self.options.expires || self.options.schedules)
            && !self.allows_schedules(leader)
        {
            self.command(leader, NodeInput::RaiseFeatureLevel);
        }
    }

    /// Whether the service of a node would accept a schedule, as far as versions are concerned.
    pub(super) fn allows_schedules(&self, number: NodeNumber) -> bool {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        raft.is_some_and(|raft| self.has_level_for_executor(raft))
    }

    fn request_raise(&mut self, number: NodeNumber) {
        let now = self.pod_time(number);
        if let Some(process) = &mut self.pod(number).node {
            process.node.handle(now, NodeInput::RaiseFeatureLevel);
            self.settle(number);
        }
    }

    /// Handles an entry that raises the feature level, while only the leader has it.
    pub(super) fn raised_level(&mut self, number: NodeNumber) {
        self.count(if self.invariants.operations().0 == 0 {
            CoveragePoint::LevelFounded
        } else {
            CoveragePoint::LevelRaised
        });
        if self.options.faults.contains_key(&SimFault::Upgrade) && !self.has_healed() && self.one_in(3) {
            // It has confirmed its support a moment ago.
            let late = self.any_pod();
            self.event_queue
                .add(self.now, SimEventTarget::Pod(late), SimEvent::RollBack);
        }
        if !self.options.faults.is_empty() && self.admin_phase == SimAdminPhase::Faults && self.one_in(3) {
            // Isolated before the entry is sent, so that the next leader appends another entry at its index.
            self.isolate(number, self.options.election_timeout * 6);
        } else {
            self.leader_elected(number);
        }
    }

    /// Whether the level is still to be raised: all members run the current version, and have to make progress.
    pub(super) fn awaits_level(&self) -> bool {
        let is_ready = |member: &RaftMember| {
            let pod = &self.pods[&member.node];
            self.live_pods.contains(&member.node) && pod.member == Some(member.id) && pod.is_current()
        };
        self.latest_raft().is_some_and(|raft| {
            !raft.has_served_level() && raft.configuration().members().iter().all(is_ready)
        })
    }
}
