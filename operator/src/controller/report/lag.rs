//! Detects replicators that execute more slowly than operations are committed. Under load, each may be behind for a moment.

use std::collections::BTreeMap;
use std::time::Instant;

use raftlog_health::member;

use super::debounce::StateDebouncer;
use crate::controller::view::pod::ObservedKubePod;

/// A replicator lags if it is more operations behind than this, or if its node finds it too slow.
pub const LAG_OPERATIONS: u64 = 1_000;

/// Lagging replicators by node number.
#[derive(Debug, Clone, Default)]
pub struct ExecutionLagTracker {
    debounce: StateDebouncer<u32>,
}

impl ExecutionLagTracker {
    /// The name of a pod whose replicator has lagged for a while.
    pub fn update<'a>(&mut self, pods: &'a BTreeMap<u32, ObservedKubePod>, now: Instant) -> Option<&'a str> {
        let behind = pods.iter().filter(|(_, pod)| is_behind(pod, pods));
        let node = self.debounce.update(behind.map(|(node, _)| *node), now)?;
        pods.get(node).map(|pod| pod.name.as_str())
    }
}

/// Whether the replicator of a pod lags. While the leader's replicator does not report, the other replicators are judged by the operations
/// that wait at them, even if they leave execution to the leader's.
fn is_behind(pod: &ObservedKubePod, all: &BTreeMap<u32, ObservedKubePod>) -> bool {
    let mut statuses = all.values().filter_map(|pod| pod.node.as_ref());
    let has_leaders_word =
        statuses.any(|status| member::leads(status) && member::replicator(status).is_some());
    pod.node.as_ref().is_some_and(|status| {
        member::lag(status, LAG_OPERATIONS).is_some()
            || !has_leaders_word && member::waiting(status) > LAG_OPERATIONS
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftlog_proto::v1::{ExecutionBacklog, ExecutionPace, ExecutorStatus, ReplicatorStatus};

    use super::*;
    use crate::controller::fixture::RaftClusterFixture;

    #[test]
    fn a_single_operation_that_hangs_is_lag() {
        let mut world = RaftClusterFixture::formed(3);
        for (pace, expected) in [(ExecutionPace::KeepsUp, false), (ExecutionPace::Stalled, true)] {
            world.status(2, |status| {
                status.commit_index = 1;
                status.replicator = Some(ReplicatorStatus {
                    connected: true,
                    backlog: Some(ExecutionBacklog {
                        pace: pace.into(),
                        ..ExecutionBacklog::default()
                    }),
                    ..ReplicatorStatus::default()
                });
            });
            assert_eq!(
                is_behind(&world.observed.pods[&2], &world.observed.pods),
                expected,
                "{pace:?}"
            );
        }
    }

    #[test]
    fn a_follower_is_not_blamed_for_what_the_leader_has_to_execute() {
        let mut world = RaftClusterFixture::formed(3);
        for (node, expected) in [(1, true), (2, false)] {
            world.status(node, |status| {
                status.commit_index = 5_000;
                status.replicator = Some(ReplicatorStatus {
                    connected: true,
                    executor: Some(ExecutorStatus {
                        on_leader: true,
                        ..ExecutorStatus::default()
                    }),
                    ..ReplicatorStatus::default()
                });
            });
            assert_eq!(
                is_behind(&world.observed.pods[&node], &world.observed.pods),
                expected,
                "node {node}"
            );
        }
        world.status(1, |status| status.replicator = None);
        assert!(is_behind(&world.observed.pods[&2], &world.observed.pods));
    }

    #[test]
    fn only_lasting_lag_is_reported() {
        let mut lag = ExecutionLagTracker::default();
        let mut world = RaftClusterFixture::formed(3);
        let start = Instant::now();
        let states = [
            (0, 2, 5_000, true, None),
            (20, 2, 5_000, true, None),
            // It caught up once: the time starts again.
            (25, 2, 1_010, true, None),
            (30, 2, 1_011, true, None),
            (59, 2, 9_000, true, None),
            (60, 2, 9_000, true, Some("demo-1")),
            (61, 2, 9_000, false, None),
        ];
        for (seconds, node, commit_index, connected, expected) in states {
            world.status(node, |status| {
                status.commit_index = commit_index;
                status.replicator = Some(ReplicatorStatus {
                    connected,
                    executed_index: 10,
                    ..ReplicatorStatus::default()
                });
            });
            let now = start + Duration::from_secs(seconds);
            let lagging = lag.update(&world.observed.pods, now);
            assert_eq!(lagging, expected, "after {seconds} s");
        }
    }
}
