//! Upgrades and rollbacks. The earlier version of a node or a replicator is the current code, limited to feature level 1.

use std::time::Duration;

use raftlog_core::NodeInput;
use raftlog_raft::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_raft::ids::NodeNumber;
use raftlog_raft::membership::RaftMember;
use rand::RngExt;
use rand::seq::IteratorRandom as _;

use super::SimCluster;
use super::administrator::SimRetainAllPhase;
use super::processes::PodProcessKind;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::fault::SimFault;
use crate::options::SimRetentionMode;

impl SimCluster {
    /// Upgrades processes of a pod, or sometimes rolls back those of the victim.
    pub(super) fn change_version(&mut self, victim: NodeNumber) {
        let outdated = self.pods.iter().filter(|(_, pod)| !pod.is_current());
        let outdated = outdated.map(|(&number, _)| number).choose(&mut self.random);
        let (number, level) = match outdated {
            _ if self.one_in(6) => (victim, FeatureLevel::FIRST),
            Some(number) => (number, FeatureLevel::LATEST),
            None => return self.end_level_delay(victim),
        };
        let which = self.random.random_range(0..4);
        if which != 0 {
            self.install(number, PodProcessKind::Node, level);
        }
        if which != 1 {
            self.install(number, PodProcessKind::Replicator, level);
        }
    }

    /// Restarts a process with the version that supports levels up to `level`, unless it already runs it.
    pub(super) fn install(&mut self, number: NodeNumber, process: PodProcessKind, level: FeatureLevel) {
        let pod = self.pod(number);
        match process {
            PodProcessKind::Node if pod.supports.max() != level => {
                pod.supports =
                    FeatureLevelRange::new(FeatureLevel::FIRST, level).expect("no level is below the first");
                self.kill_node(number, false);
            }
            PodProcessKind::Replicator if pod.replicator_level != level => {
                pod.replicator_level = level;
                self.kill_replicator(number, false);
            }
            _ => return,
        }
        self.count(if level == FeatureLevel::LATEST {
            CoveragePoint::Upgraded
        } else {
            CoveragePoint::RolledBack
        });
        self.trace_line(|| {
            format!("{process:?} {number} restarts with a version that supports feature level {level}")
        });
        self.start_one_soon(number, process, Duration::from_secs(1));
    }

    /// Schedules the upgrade of a pod that is too old for its cluster.
    pub(super) fn upgrade_soon(&mut self, number: NodeNumber) {
        let at = self.soon(Duration::from_secs(5));
        self.event_queue
            .add(at, SimEventTarget::Pod(number), SimEvent::Upgrade);
    }

    fn end_level_delay(&mut self, number: NodeNumber) {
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
        if !self.options.faults.is_empty() && self.admin_phase == SimRetainAllPhase::Faults && self.one_in(3)
        {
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
        let automatic = if self.options.history == SimRetentionMode::All {
            FeatureLevel::AUTOMATIC_WITH_HISTORY
        } else {
            FeatureLevel::LATEST
        };
        self.latest_raft().is_some_and(|raft| {
            raft.committed_feature_level() < automatic && raft.configuration().members().iter().all(is_ready)
        })
    }
}
