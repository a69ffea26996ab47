//! Changes the members of the cluster. New nodes join as learners, and become voters in one change once they have caught up. Surplus
//! members leave in one change, after the leader among them has transferred leadership.

use std::time::Duration;

use raftlog_health::RaftStatusView;
use raftlog_health::member::promotion_obstacle;
use raftlog_proto::v1::{
    ChangeMembershipRequest, Member, MembershipChange, NodeStatus, membership_change::Change,
};

use super::promotion::{self, LearnerPromotion};
use super::step::ReconcileStep;
use super::{DesiredRaftCluster, ReconcilePlanProblem, ReconcileRuleDecision};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::resources::names;
use kube::ResourceExt as _;

/// A removed node starts and learns of its removal within this time plus [`ELECTION_TIMEOUTS_TO_LEARN`]. Nodes of versions that do not
/// report their removal are assumed to know of it by then.
const LEARNS_OF_REMOVAL: Duration = Duration::from_secs(15);
/// The number of election timeouts that a removed node gets in addition to [`LEARNS_OF_REMOVAL`].
const ELECTION_TIMEOUTS_TO_LEARN: u32 = 2;
/// The pod of a removed member is deleted at most this often. A learner that was unreachable when it was removed never learns of its
/// removal, however often it restarts.
const REMOVED_MEMBER_RESTARTS_MAX: u32 = 2;

/// Reports a removed member that does not restart as a new member by itself.
pub(super) fn removed_member_problem(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ReconcilePlanProblem> {
    let (_, leader) = raft.leader?;
    let membership = MembershipPlanner {
        replicas: desired.replicas(),
        election_timeout_max: desired.liveness_timeout(),
        observed,
        raft,
        leader,
    };
    let (node, pod, status) = membership
        .removed_members()
        .find(|(node, _, _)| membership.has_exhausted_restarts(*node))?;
    Some(ReconcilePlanProblem {
        reason: "RemovedMember",
        message: format!(
            "pod {} holds data of member {:016x}, which was removed from the cluster: if you can lose any history or parked operations \
             that only it has, delete PVC {} and then the pod, and the node joins with an empty volume",
            pod.name,
            status.member_id,
            names::claim(&desired.cluster.name_any(), node)
        ),
    })
}

pub(super) fn change(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let Some((_, leader)) = raft.leader else {
        return ReconcileRuleDecision::Wait("waits until a leader is elected".into());
    };
    if raft.is_changing() {
        return ReconcileRuleDecision::Wait("waits until the current change of members is complete".into());
    }
    let membership = MembershipPlanner {
        replicas: desired.replicas(),
        election_timeout_max: desired.liveness_timeout(),
        observed,
        raft,
        leader,
    };
    membership
        .remove_lost_learner()
        .or_else(|| membership.add_learner())
        .or_else(|| membership.promote(desired))
        .or_else(|| membership.shrink(desired))
        .or_else(|| membership.restart_removed_member())
        .or_else(|| membership.wait_for_learners())
}

/// Surplus members stay while the PVC of a remaining member is in Terminating, or while only they have a part of the history. Other rules
/// go on meanwhile: a restart may be what is missing.
pub(super) fn wait_for_data(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let has_surplus = raft
        .members()
        .iter()
        .any(|member| member.node > desired.replicas());
    let mut remaining = observed.claims.range(..=desired.replicas());
    if let Some((_, claim)) = remaining.find(|(_, claim)| has_surplus && claim.deleting) {
        return ReconcileRuleDecision::Wait(format!(
            "waits with the removal of members until PVC {}, which is in Terminating, is replaced",
            claim.name
        ));
    }
    let lost = desired.history_lost_with(observed, raft, |node| node > desired.replicas());
    lost.map_or(ReconcileRuleDecision::Pass, |first| {
        ReconcileRuleDecision::Wait(format!(
            "waits with the removal of members until a remaining voter is up to date and has the history from operation {first}: \
             restore spec.replicas, or give that history up by deleting their PVCs and pods, one at a time"
        ))
    })
}

struct MembershipPlanner<'a> {
    replicas: u32,
    /// The longest election timeout.
    election_timeout_max: Duration,
    observed: &'a ObservedRaftCluster,
    raft: &'a RaftStatusView<'a>,
    leader: &'a NodeStatus,
}

impl MembershipPlanner<'_> {
    /// Wanted pods whose nodes respond.
    fn responding(&self) -> impl Iterator<Item = (u32, &ObservedKubePod, &NodeStatus)> {
        let wanted = self.observed.pods.range(..=self.replicas);
        wanted
            .filter(|(_, pod)| !pod.deleting)
            .filter_map(|(node, pod)| Some((*node, pod, pod.node.as_ref()?)))
    }

    /// Whether the member's volume was lost: its pod holds a new member now.
    fn is_lost(&self, member: &Member) -> bool {
        self.responding()
            .any(|(node, _, status)| node == member.node && status.member_id != member.member_id)
    }

    /// Whether the leader would reject the promotion of this learner. No rule waits for it, because a rollout may be what it needs.
    fn is_unready(&self, learner: &Member) -> bool {
        self.responding().any(|(_, _, status)| {
            status.member_id == learner.member_id && promotion_obstacle(status).is_some()
        })
    }

    fn learners(&self) -> impl Iterator<Item = &Member> {
        let members = self.raft.members().iter();
        members.filter(|member| !member.voter && member.node <= self.replicas)
    }

    fn change(&self, changes: Vec<Change>, why: String) -> ReconcileRuleDecision {
        let Some((leader, configuration)) = self
            .raft
            .leader
            .and_then(|(node, status)| Some((node, status.configuration.as_ref()?)))
        else {
            return ReconcileRuleDecision::Pass;
        };
        let changes = changes
            .into_iter()
            .map(|change| MembershipChange { change: Some(change) });
        ReconcileRuleDecision::Do(ReconcileStep::ChangeMembership {
            leader,
            request: ChangeMembershipRequest {
                expected_version: configuration.version,
                changes: changes.collect(),
                force: false,
                dry_run: false,
            },
            why,
        })
    }

    fn remove_lost_learner(&self) -> ReconcileRuleDecision {
        let lost = self.learners().find(|member| self.is_lost(member));
        lost.map_or(ReconcileRuleDecision::Pass, |member| {
            let why = format!(
                "removed learner {:016x} of node {}, whose volume was lost",
                member.member_id, member.node
            );
            self.change(vec![Change::Remove(member.member_id)], why)
        })
    }

    /// Adds the next unformed node, which then receives the log.
    fn add_learner(&self) -> ReconcileRuleDecision {
        let new = self
            .responding()
            .find(|(_, _, status)| status.cluster_id == 0 && self.raft.member(status.member_id).is_none());
        let Some((node, pod, status)) = new else {
            return ReconcileRuleDecision::Pass;
        };
        let level = self.leader.feature_level;
        if !(status.feature_level_min..=status.feature_level_max).contains(&level) {
            return ReconcileRuleDecision::Wait(format!(
                "waits until pod {} has an image that supports the cluster's feature level {level}",
                pod.name
            ));
        }
        let learner = Member {
            member_id: status.member_id,
            node,
            peer_address: status.peer_address.clone(),
            client_address: status.client_address.clone(),
            voter: false,
        };
        let why = format!("node {node} joins as learner {:016x}", status.member_id);
        self.change(vec![Change::AddLearner(learner)], why)
    }

    /// Learners that have caught up become voters. A learner that replaces a member with a lost volume does so at once; others are
    /// promoted together, so that the number of voters is never even.
    fn promote(&self, desired: &DesiredRaftCluster<'_>) -> ReconcileRuleDecision {
        let lost: Vec<&Member> = self.raft.voters().filter(|member| self.is_lost(member)).collect();
        let ready: Vec<&Member> = self
            .learners()
            .filter(|member| self.raft.is_caught_up(member.member_id) && !self.is_unready(member))
            .collect();
        let replacement = |old: &&Member| ready.iter().find(|new| new.node == old.node).copied();
        if let Some((old, new)) = lost.iter().find_map(|old| Some((*old, replacement(old)?))) {
            let why = format!(
                "node {}: member {:016x} replaces {:016x}, whose volume was lost",
                new.node, new.member_id, old.member_id
            );
            return self.make_voters(&[new], Some(old), desired, why);
        }
        let missing = (1..=self.replicas).filter(|node| self.raft.voter_of(*node).is_none());
        let all_ready = missing
            .map(|node| ready.iter().copied().find(|member| member.node == node))
            .collect::<Option<Vec<_>>>();
        match all_ready {
            Some(new) if !new.is_empty() => {
                let nodes: Vec<String> = new.iter().map(|member| member.node.to_string()).collect();
                let why = format!("nodes {} have caught up and vote", nodes.join(", "));
                self.make_voters(&new, None, desired, why)
            }
            _ => ReconcileRuleDecision::Pass,
        }
    }

    /// Promotes these learners, and removes the member that they replace.
    fn make_voters(
        &self,
        learners: &[&Member],
        replaced: Option<&Member>,
        desired: &DesiredRaftCluster<'_>,
        why: String,
    ) -> ReconcileRuleDecision {
        let promotion = promotion::choose(learners, desired, self.observed, self.raft);
        if promotion == LearnerPromotion::AfterRollout {
            return ReconcileRuleDecision::Pass;
        }
        let promoted = learners.iter().map(|member| Change::Promote(member.member_id));
        let removed = replaced.map(|member| Change::Remove(member.member_id));
        let mut decision = self.change(promoted.chain(removed).collect(), why);
        if let ReconcileRuleDecision::Do(ReconcileStep::ChangeMembership { request, .. }) = &mut decision {
            request.force = promotion == LearnerPromotion::Forced;
        }
        decision
    }

    /// Surplus members leave together, after the leader among them has transferred leadership.
    fn shrink(&self, desired: &DesiredRaftCluster<'_>) -> ReconcileRuleDecision {
        let surplus: Vec<&Member> = self
            .raft
            .members()
            .iter()
            .filter(|member| member.node > self.replicas)
            .collect();
        if surplus.is_empty()
            || wait_for_data(desired, self.observed, self.raft) != ReconcileRuleDecision::Pass
        {
            return ReconcileRuleDecision::Pass;
        }
        if surplus
            .iter()
            .any(|member| member.member_id == self.leader.member_id)
        {
            return self.transfer();
        }
        let mut nodes: Vec<u32> = surplus.iter().map(|member| member.node).collect();
        nodes.sort_unstable();
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        let why = format!(
            "nodes {} leave, as spec.replicas is {}",
            nodes.join(", "),
            self.replicas
        );
        self.change(
            surplus
                .iter()
                .map(|member| Change::Remove(member.member_id))
                .collect(),
            why,
        )
    }

    fn transfer(&self) -> ReconcileRuleDecision {
        let successor = self
            .raft
            .voters()
            .find(|member| member.node <= self.replicas && self.raft.is_caught_up(member.member_id));
        match (successor, self.raft.leader) {
            (Some(successor), Some((leader, _))) => {
                ReconcileRuleDecision::Do(ReconcileStep::TransferLeadership {
                    leader,
                    to: successor.node,
                    why: format!("node {} leads, as node {leader} leaves", successor.node),
                })
            }
            _ => {
                ReconcileRuleDecision::Wait("waits until a remaining voter has caught up and can lead".into())
            }
        }
    }

    /// The pods whose member was removed from this cluster, and has learnt of it or had enough time to.
    fn removed_members(&self) -> impl Iterator<Item = (u32, &ObservedKubePod, &NodeStatus)> {
        let learns = (LEARNS_OF_REMOVAL + self.election_timeout_max * ELECTION_TIMEOUTS_TO_LEARN).as_secs();
        self.responding().filter(move |(_, pod, status)| {
            let had_time = u64::try_from(pod.age_seconds).is_ok_and(|age| age >= learns);
            status.cluster_id == self.leader.cluster_id
                && self.raft.member(status.member_id).is_none()
                && (status.was_removed || had_time)
        })
    }

    fn has_exhausted_restarts(&self, node: u32) -> bool {
        self.observed
            .removed_member_restarts
            .get(&node)
            .is_some_and(|count| *count >= REMOVED_MEMBER_RESTARTS_MAX)
    }

    /// Restarts the pod of a [removed member](Self::removed_members). A node that knows of its removal moves its data aside when it starts,
    /// and joins as a new member.
    fn restart_removed_member(&self) -> ReconcileRuleDecision {
        let stray = self
            .removed_members()
            .find(|(node, _, _)| !self.has_exhausted_restarts(*node));
        stray.map_or(ReconcileRuleDecision::Pass, |(_, pod, status)| {
            ReconcileRuleDecision::Do(ReconcileStep::DeletePod {
                pod: pod.name.clone(),
                uid: pod.uid.clone(),
                is_removed_member: true,
                why: format!(
                    "its member {:016x} was removed from the cluster, and the node restarts as a new member",
                    status.member_id
                ),
            })
        })
    }

    /// Restarts wait until learners have caught up: the number of failures that the cluster tolerates is about to change.
    fn wait_for_learners(&self) -> ReconcileRuleDecision {
        let late = self
            .learners()
            .find(|member| self.raft.is_live(member.member_id) && !self.raft.is_caught_up(member.member_id));
        if let Some(member) = late {
            return ReconcileRuleDecision::Wait(format!("waits until node {} has caught up", member.node));
        }
        let learners = self
            .learners()
            .filter(|member| self.raft.is_live(member.member_id));
        let missing =
            (1..=self.replicas).find(|node| self.raft.members().iter().all(|member| member.node != *node));
        match (learners.count(), missing) {
            (count @ 1.., Some(node)) => ReconcileRuleDecision::Wait(format!(
                "waits with {count} new members until node {node} has joined: all become voters in one change"
            )),
            _ => ReconcileRuleDecision::Pass,
        }
    }
}
