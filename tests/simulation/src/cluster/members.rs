//! Membership changes by an operator, and the disks that may be lost without losing a quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_core::{MemberChangeStep, MembershipChange, NodeInput};
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber};
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;
use rand::RngExt;
use rand::seq::IndexedRandom as _;

use super::processes::{PodProcessKind, address};
use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};

impl SimCluster {
    /// Requests a random membership change, based on the configuration of the leader.
    pub(super) fn change_membership(&mut self) {
        if self.has_healed() {
            return;
        }
        // Includes deposed leaders that have not noticed it yet.
        let leaders: Vec<NodeNumber> = self.numbers().filter(|&number| self.leads(number)).collect();
        let Some(&leader) = leaders.choose(&mut self.random) else {
            return;
        };
        let receiver = if self.one_in(10) { self.any_pod() } else { leader };
        let Some(configuration) = self.configuration_of(leader).cloned() else {
            return;
        };
        let changes = self.any_changes(&configuration);
        if !self.keeps_intact_majority(&configuration, &changes) {
            return;
        }
        let stale = u64::from(self.one_in(10) && configuration.version > LogIndex(0));
        let change = MembershipChange {
            id: 0,
            expected_version: configuration.version - stale,
            changes,
            force: self.one_in(4),
            dry_run: self.one_in(10),
        };
        let now = self.pod_time(receiver);
        if let Some(process) = &mut self.pod(receiver).node {
            process.node.handle(now, NodeInput::ChangeMembership(change));
            self.count(CoveragePoint::ChangeAsked);
            self.settle(receiver);
            self.disturb_change(receiver);
        }
    }

    /// Requests a concurrent change, or isolates the node that has received the change.
    fn disturb_change(&mut self, receiver: NodeNumber) {
        let at = self.soon(self.options.delay_max * 4);
        if self.one_in(3) {
            self.event_queue
                .add(at, SimEventTarget::Global, SimEvent::ChangeMembership);
        } else if self.one_in(2) {
            let event = SimEvent::Isolate(receiver, self.options.election_timeout * 6);
            self.event_queue.add(at, SimEventTarget::Global, event);
        }
    }

    /// The configuration in force on a node.
    pub(super) fn configuration_of(&self, number: NodeNumber) -> Option<&MembershipConfig> {
        let raft = self.pods[&number].node.as_ref()?.node.raft()?;
        Some(raft.configuration())
    }

    fn any_changes(&mut self, configuration: &MembershipConfig) -> Vec<MemberChangeStep> {
        let non_members = self.non_members(configuration);
        let learners: Vec<RaftMember> = of_role(configuration, false);
        let voters: Vec<RaftMember> = of_role(configuration, true);
        let mut changes = Vec::new();
        // Replaces voters that lost their disk, all in a single change.
        for learner in &learners {
            if let Some(old) = voters.iter().find(|voter| voter.node == learner.node) {
                changes.push(MemberChangeStep::Promote(learner.id));
                changes.push(MemberChangeStep::Remove(old.id));
            }
        }
        if !changes.is_empty() && self.random.random_bool(0.7) {
            return changes;
        }
        changes.clear();
        for _ in 0..self.random.random_range(1..=2) {
            let some_learner = learners.choose(&mut self.random).map(|member| member.id);
            let some_voter = voters.choose(&mut self.random).map(|member| member.id);
            changes.extend(match self.random.random_range(0..6) {
                0 | 1 => non_members
                    .choose(&mut self.random)
                    .map(|member| MemberChangeStep::AddLearner(member.clone())),
                2 | 3 => some_learner.map(MemberChangeStep::Promote),
                4 => some_voter.map(MemberChangeStep::Demote),
                _ if self.one_in(3) => some_learner.map(MemberChangeStep::Remove),
                _ => some_voter.map(MemberChangeStep::Remove),
            });
        }
        changes
    }

    /// Running nodes that are not in the configuration.
    pub(super) fn non_members(&self, configuration: &MembershipConfig) -> Vec<RaftMember> {
        let non_member = |(&node, pod): (&NodeNumber, &crate::pod::SimPod)| {
            let id = pod.node.as_ref()?.node.member_id();
            configuration.member(id).is_none().then(|| RaftMember {
                id,
                node,
                peer_address: address(node),
                client_address: address(node),
                voter: false,
            })
        };
        self.pods.iter().filter_map(non_member).collect()
    }

    /// Whether the change leaves a majority of members with intact disks.
    pub(super) fn keeps_intact_majority(
        &self,
        configuration: &MembershipConfig,
        changes: &[MemberChangeStep],
    ) -> bool {
        let Ok(target) = configuration.with_changes(changes) else {
            return false;
        };
        let voters_min = if self.options.nodes > 1 { 2 } else { 1 };
        !changes.is_empty()
            && target.voters().count() >= voters_min
            && target.is_quorum(|id| self.is_intact(id))
    }

    /// Whether a node may lose its data, and records the loss. All initial members must have formed the cluster, and every configuration
    /// that may be in force must keep a majority with intact disks.
    pub(super) fn may_be_impaired(&mut self, number: NodeNumber) -> bool {
        let Some(member) = self.pods[&number].member else {
            return false;
        };
        let may = self.can_do_without(member);
        if may {
            self.lost.insert(member);
        }
        may
    }

    pub(super) fn can_do_without(&self, member: MemberId) -> bool {
        let keeps_quorum = |configuration: &MembershipConfig| {
            configuration.is_quorum(|id| id != member && self.is_intact(id))
        };
        self.has_formed() && (self.lost.contains(&member) || self.configurations().all(keeps_quorum))
    }

    fn has_formed(&self) -> bool {
        (1..=self.options.nodes).all(|number| self.pods[&number].has_formed)
    }

    /// Whether a member has all its data. A new member without a configuration does not count, as it cannot vote yet.
    fn is_intact(&self, id: MemberId) -> bool {
        !self.lost.contains(&id)
            && self.invariants.configuration(id).is_some()
            && !self.has_lost_history(self.members[&id])
    }

    /// The last known configuration of each intact member.
    fn configurations(&self) -> impl Iterator<Item = &MembershipConfig> {
        let members = self.pods.values().filter_map(|pod| pod.member);
        members
            .filter(|member| !self.lost.contains(member))
            .filter_map(|member| self.invariants.configuration(member))
    }

    /// Selects the pods that must make progress after the phase with faults: all intact pods, or some of them that are a majority of every
    /// configuration. Before the cluster is formed, all initial members are necessary.
    pub(super) fn choose_live_pods(&mut self) {
        let is_intact = |pod: &crate::pod::SimPod| {
            !pod.is_abandoned && pod.member.is_none_or(|member| !self.lost.contains(&member))
        };
        let pods = self.pods.iter().filter(|(_, pod)| is_intact(pod));
        let mut core: Vec<NodeNumber> = pods.map(|(&number, _)| number).collect();
        if self.has_formed() {
            let removable = self.random.random_range(0..=core.len());
            for _ in 0..removable {
                let at = self.random.random_range(0..core.len());
                let number = core.swap_remove(at);
                if core.is_empty() || !self.is_majority(&core) {
                    core.push(number);
                    break;
                }
            }
        }
        self.live_pods = core.into_iter().collect();
    }

    fn is_majority(&self, core: &[NodeNumber]) -> bool {
        let available: BTreeSet<MemberId> = core
            .iter()
            .filter_map(|number| self.pods[number].member)
            .filter(|&member| self.is_intact(member))
            .collect();
        self.configurations()
            .all(|configuration| configuration.is_quorum(|id| available.contains(&id)))
    }

    /// Whether a pod is in the last committed configuration.
    pub(super) fn belongs(&self, number: NodeNumber) -> bool {
        let (Some(latest), Some(member)) = (self.latest_configuration(), self.pods[&number].member) else {
            return true;
        };
        latest.member(member).is_some()
    }

    /// The last committed configuration.
    fn latest_configuration(&self) -> Option<&MembershipConfig> {
        self.latest_raft().map(|raft| raft.committed_configuration())
    }

    /// The node with the highest commit index among those that must make progress.
    pub(super) fn latest_raft(&self) -> Option<&RaftReplica> {
        let rafts = self.live_pods.iter().filter_map(|number| {
            let process = self.pods[number].node.as_ref()?;
            process.node.raft()
        });
        rafts.max_by_key(|raft| raft.commit())
    }

    /// Informs a candidate that it was removed, if the committed configuration of the voter does not contain it.
    pub(super) fn report_removal(&mut self, voter: NodeNumber, candidate: NodeNumber, member: MemberId) {
        let Some(raft) = self.pods[&voter]
            .node
            .as_ref()
            .and_then(|process| process.node.raft())
        else {
            return;
        };
        let version = raft.configuration().version;
        if version <= raft.commit() && raft.configuration().member(member).is_none() {
            self.transmit(voter, candidate, None, SimEvent::Removed(member, version));
        }
    }

    /// Checks that a voter of the latest configuration never discards its log.
    fn check_removal(&mut self, number: NodeNumber, version: LogIndex) {
        let (Some(latest), Some(member)) = (self.latest_configuration(), self.pods[&number].member) else {
            return;
        };
        if latest.version > version && latest.is_voter(member) {
            let what = format!(
                "node {number} discards the log of member {member}, removed by configuration {version}, but it is a voter in {}",
                latest.version
            );
            self.record_check(violation("voters keep their log", what));
        }
    }

    /// Restarts a removed node with an empty directory. `version` is the configuration that removed it.
    pub(super) fn restart_removed_node(&mut self, number: NodeNumber, version: LogIndex) {
        self.check_removal(number, version);
        self.count(CoveragePoint::MovedAside);
        self.trace_line(|| format!("node {number} was removed and starts as a new member"));
        self.lost.extend(self.pods[&number].member);
        let pod = self.pod(number);
        pod.node_disk.wipe();
        pod.execution_start.allow_skipping();
        pod.forged = None;
        let pod = self.pod(number);
        pod.removed = pod.member;
        self.start_one_soon(number, PodProcessKind::Node, Duration::from_secs(1));
    }
}

fn of_role(configuration: &MembershipConfig, voter: bool) -> Vec<RaftMember> {
    let members = configuration.remaining_members();
    members.filter(|member| member.voter == voter).cloned().collect()
}
