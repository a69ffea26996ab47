//! Detects nodes that are missing for a while, such as those of a host that died: Kubernetes deletes their pods only after minutes.
//! The restart of a pod is no fault, however it came about.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftlog_health::RaftStatusView;

use super::conditions::degraded::NODE_MISSING;
use crate::controller::plan::DesiredRaftCluster;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::status::RaftClusterStatus;
use crate::resources::pod::revision;

/// A node is reported after it has been missing for this time.
const REPORTED_AFTER: Duration = Duration::from_secs(30);
/// A pod may take this time to start.
const STARTS_WITHIN_SECONDS: i64 = 120;
/// A drained Kubernetes node may take this time to be upgraded and to boot.
pub(super) const DRAIN_MINUTES: i64 = 15;

#[derive(Debug, Clone, Copy)]
struct MissingNodeState {
    since: Instant,
    reported: bool,
}

/// Missing nodes by node number.
#[derive(Debug, Clone, Default)]
pub struct MissingNodeTracker {
    by_node: BTreeMap<u32, MissingNodeState>,
    restored: bool,
}

impl MissingNodeTracker {
    /// The number of a wanted node that has been missing for a while. At the first call, reported nodes are restored from the last
    /// status: a restart of the operator ends no problem.
    pub fn update(
        &mut self,
        desired: &DesiredRaftCluster<'_>,
        observed: &ObservedRaftCluster,
        raft: &RaftStatusView<'_>,
        last_status: &RaftClusterStatus,
        now: Instant,
    ) -> Option<u32> {
        let Some(set) = &observed.stateful_set else {
            // The StatefulSet is about to be created again, so the report stays as it is.
            return self.reported();
        };
        let restores = !std::mem::replace(&mut self.restored, true) && reports_missing(last_status);
        let mut last = std::mem::take(&mut self.by_node);
        for node in 1..=desired.replicas().min(set.replicas) {
            let pod = observed.pods.get(&node);
            if pod.is_some_and(|pod| runs(node, pod, raft)) {
                continue;
            }
            let known = last.remove(&node);
            let was_reported =
                known.is_some_and(|known| known.reported) || restores && was_unready(last_status, node);
            // A reported node is missing until it runs again, whatever happens to its pod.
            if !was_reported && (pod.is_some_and(restarts) || is_drained(node, observed)) {
                continue;
            }
            let since = known.map_or(now, |known| known.since);
            let lasts = now.saturating_duration_since(since) >= REPORTED_AFTER;
            let reported = was_reported || lasts;
            self.by_node.insert(node, MissingNodeState { since, reported });
        }
        self.reported()
    }

    fn reported(&self) -> Option<u32> {
        let mut missing = self.by_node.iter();
        missing.find_map(|(node, missing)| missing.reported.then_some(*node))
    }

    /// Whether a node is missing that will be reported if it does not return.
    pub fn is_undecided(&self) -> bool {
        self.by_node.values().any(|missing| !missing.reported)
    }
}

/// Whether the node counts as running. A new member may take long to receive the log, and no node is ready without a leader, which is
/// reported by itself. The operator may be unable to connect to a node that the kubelet and the leader reach.
fn runs(node: u32, pod: &ObservedKubePod, raft: &RaftStatusView<'_>) -> bool {
    if let Some(status) = &pod.node {
        let votes = raft.member(status.member_id).is_some_and(|member| member.voter);
        return status.ready || !votes;
    }
    let is_live = || {
        raft.voter_of(node)
            .is_some_and(|voter| raft.is_live(voter.member_id))
    };
    pod.ready && (!pod.unreachable || is_live())
}

/// Whether the pod stops within its grace period, or has just been created.
fn restarts(pod: &ObservedKubePod) -> bool {
    if pod.deleting {
        return pod.overdue_seconds == 0;
    }
    pod.age_seconds < STARTS_WITHIN_SECONDS
}

/// Whether the pod waits for the end of a drain, and not for too long. With a new template or without a volume, the cause may be another.
pub(super) fn is_drained(node: u32, observed: &ObservedRaftCluster) -> bool {
    let (Some(pod), Some(claim)) = (observed.pods.get(&node), observed.claims.get(&node)) else {
        return false;
    };
    let good = observed.record.good_template.as_ref();
    pod.is_blocked_by_cordon
        && pod.age_seconds < DRAIN_MINUTES * 60
        && claim.is_bound()
        && good.is_none_or(|good| revision(good) == pod.revision.as_deref())
}

fn reports_missing(status: &RaftClusterStatus) -> bool {
    let mut conditions = status.conditions.iter();
    conditions.any(|condition| {
        condition.type_ == "Degraded" && condition.status == "True" && condition.reason == NODE_MISSING
    })
}

/// Whether the node was not ready in that status, as far as it says.
fn was_unready(status: &RaftClusterStatus, node: u32) -> bool {
    let mut members = status.members.iter().filter(|member| member.node == node);
    !members.any(|member| member.ready)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::controller::fixture::RaftClusterFixture;
    use crate::controller::view::raft::raft_of;
    use crate::crd::status::MemberStatus;

    struct MissingNodeFixture {
        absence: MissingNodeTracker,
        start: Instant,
        last_status: RaftClusterStatus,
    }

    impl MissingNodeFixture {
        fn new(last_status: RaftClusterStatus) -> Self {
            Self {
                absence: MissingNodeTracker::default(),
                start: Instant::now(),
                last_status,
            }
        }

        /// Updates the tracker `seconds` after its start; returns the missing node, and whether another update is due soon.
        fn at(&mut self, seconds: u64, world: &RaftClusterFixture) -> (Option<u32>, bool) {
            let desired = world.desired();
            let raft = raft_of(&world.observed.pods, desired.liveness_timeout());
            let now = self.start + Duration::from_secs(seconds);
            let missing = self
                .absence
                .update(&desired, &world.observed, &raft, &self.last_status, now);
            (missing, self.absence.is_undecided())
        }
    }

    fn long_running(replicas: u32) -> RaftClusterFixture {
        let mut world = RaftClusterFixture::formed(replicas);
        for node in 1..=replicas {
            world.pod(node).age_seconds = 1_000;
        }
        world
    }

    /// Kubernetes considers the pod of a dead host ready for 40 seconds, and deletes it after five minutes.
    #[test]
    fn a_node_is_missing_from_thirty_seconds_without_a_response_until_it_runs_again() {
        let mut world = long_running(5);
        let mut tracker = MissingNodeFixture::new(RaftClusterStatus::default());
        assert_eq!(tracker.at(0, &world), (None, false));
        world.disconnect(4);
        world.pod(4).ready = true;
        assert_eq!(tracker.at(1, &world), (None, true));
        assert_eq!(tracker.at(30, &world), (None, true));
        assert_eq!(tracker.at(31, &world), (Some(4), false));
        // Its pod is deleted and created again, and waits for a Kubernetes node.
        world.pod(4).deleting = true;
        assert_eq!(tracker.at(300, &world), (Some(4), false));
        let pod = world.observed.pods.remove(&4).unwrap();
        assert_eq!(tracker.at(400, &world), (Some(4), false));
        world.observed.pods.insert(4, pod);
        world.pod(4).deleting = false;
        world.pod(4).age_seconds = 1;
        assert_eq!(tracker.at(401, &world), (Some(4), false));
        world.add_pod(4);
        world.status(4, |status| status.ready = true);
        assert_eq!(tracker.at(410, &world), (None, false));
    }

    #[test]
    fn a_restart_is_no_fault_within_the_grace_period_and_the_time_to_start() {
        let mut world = long_running(3);
        let mut tracker = MissingNodeFixture::new(RaftClusterStatus::default());
        world.disconnect(2);
        world.pod(2).deleting = true;
        assert_eq!(tracker.at(0, &world), (None, false));
        assert_eq!(
            tracker.at(3_000, &world),
            (None, false),
            "its grace period is long"
        );
        let pod = world.observed.pods.remove(&2).unwrap();
        assert_eq!(tracker.at(3_001, &world), (None, true));
        world.observed.pods.insert(2, pod);
        world.pod(2).deleting = false;
        world.pod(2).age_seconds = 0;
        assert_eq!(tracker.at(3_002, &world), (None, false));
        world.pod(2).age_seconds = 119;
        assert_eq!(tracker.at(3_121, &world), (None, false));
        world.pod(2).age_seconds = 120;
        assert_eq!(tracker.at(3_122, &world), (None, true));
        assert_eq!(tracker.at(3_152, &world), (Some(2), false));

        // The kubelet does not confirm the deletion.
        let mut tracker = MissingNodeFixture::new(RaftClusterStatus::default());
        world.pod(2).deleting = true;
        world.pod(2).overdue_seconds = 1;
        assert_eq!(tracker.at(0, &world), (None, true));
        world.pod(2).overdue_seconds = 31;
        assert_eq!(tracker.at(30, &world), (Some(2), false));
    }

    #[test]
    fn a_node_runs_if_it_is_ready_or_about_to_join_or_others_reach_it() {
        type DrainFixtureEdit = fn(&mut RaftClusterFixture);
        let cases: [(&str, DrainFixtureEdit, bool); 7] = [
            ("ready", |_| {}, true),
            (
                "unready voter",
                |world| world.status(2, |status| status.ready = false),
                false,
            ),
            (
                "new member in place of a voter",
                |world| world.status(2, |status| (status.member_id, status.ready) = (202, false)),
                true,
            ),
            (
                "no leader",
                |world| {
                    world.status(2, |status| status.ready = false);
                    world.status(1, |status| status.set_role(raftlog_proto::v1::Role::Follower));
                },
                true,
            ),
            ("does not respond", |world| world.disconnect(2), false),
            (
                "only the operator cannot reach it",
                |world| (world.pod(2).node, world.pod(2).unreachable) = (None, true),
                true,
            ),
            (
                "the operator has just started",
                |world| world.pod(2).node = None,
                true,
            ),
        ];
        for (name, change, expected) in cases {
            let mut world = long_running(3);
            change(&mut world);
            let raft = raft_of(&world.observed.pods, world.desired().liveness_timeout());
            assert_eq!(runs(2, &world.observed.pods[&2], &raft), expected, "{name}");
        }
    }

    #[test]
    fn a_restarted_operator_continues_to_report_a_missing_node() {
        let mut world = long_running(3);
        world.disconnect(3);
        world.pod(3).deleting = true;
        let last_status = |status: &str, reason: &str| {
            let condition = json!({
                "type": "Degraded", "status": status, "reason": reason, "message": "",
                "lastTransitionTime": "1970-01-01T00:00:07Z",
            });
            let member = |node| MemberStatus {
                node,
                ready: node != 3,
                ..MemberStatus::default()
            };
            RaftClusterStatus {
                conditions: vec![serde_json::from_value(condition).unwrap()],
                members: (1..=3).map(member).collect(),
                ..RaftClusterStatus::default()
            }
        };
        for (status, reason, missing) in [
            ("True", NODE_MISSING, Some(3)),
            ("True", "Unschedulable", None),
            ("False", NODE_MISSING, None),
        ] {
            let mut tracker = MissingNodeFixture::new(last_status(status, reason));
            assert_eq!(tracker.at(0, &world), (missing, false), "{status} {reason}");
        }
        // A pod that restarts at that moment is not mistaken for the missing node.
        let mut tracker = MissingNodeFixture::new(last_status("True", NODE_MISSING));
        world.disconnect(1);
        world.pod(1).deleting = true;
        assert_eq!(tracker.at(0, &world), (Some(3), false));
    }
}
