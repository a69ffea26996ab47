//! Tracks which executors fail, at which operation and since when. Short failures are not reported. A reported failure stays until
//! the executor has worked for a while, so that an executor that fails now and then causes few Events.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;

use super::condition::EXECUTOR_FAILING;
use crate::controller::view::executor::{self, ExecutorFailureState, PodExecutorFailure};
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::status::{ExecutorFailureStatus, MemberStatus, RaftClusterStatus};

/// A failure is reported after this time.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// A reported executor counts as recovered after this time without a failure.
const RECOVERED_AFTER: Duration = Duration::from_secs(20);

/// An executor that fails, or that failed a short time ago.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingExecutor {
    /// Its pod.
    pub pod: String,
    /// The latest failure.
    pub failure: PodExecutorFailure,
    /// Since when this operation fails.
    pub since: Timestamp,
    /// Whether the failure is reported.
    pub reported: bool,
    /// Whether it fails now.
    pub fails: bool,
    first_failure: Instant,
    /// Since when it works again.
    working_since: Option<Instant>,
}

impl FailingExecutor {
    /// The failure in the status of the executor's member.
    pub fn status(&self) -> ExecutorFailureStatus {
        ExecutorFailureStatus {
            index: i64::try_from(self.failure.index).unwrap_or(i64::MAX),
            message: self
                .failure
                .cause
                .clone()
                .unwrap_or_else(|| executor::pointer_to_error(&self.pod)),
            attempts: i64::try_from(self.failure.attempts).unwrap_or(i64::MAX),
            since: self.since.to_string(),
        }
    }
}

/// Failing executors by node number.
#[derive(Debug, Clone, Default)]
pub struct FailingExecutors {
    by_node: BTreeMap<u32, FailingExecutor>,
    restored: bool,
}

impl FailingExecutors {
    /// Takes the current state of all pods. At the first call, reported failures are restored from the last status: after a restart
    /// of the operator, pods report them only later.
    pub fn update(
        &mut self,
        pods: &BTreeMap<u32, ObservedKubePod>,
        last_status: &RaftClusterStatus,
        now: Instant,
        clock: Timestamp,
    ) -> &BTreeMap<u32, FailingExecutor> {
        if !std::mem::replace(&mut self.restored, true) && reports_failure(last_status) {
            let members = last_status.members.iter();
            let restored = members.filter_map(|member| restore(member, pods.get(&member.node)?, now));
            self.by_node = restored.collect();
        }
        self.by_node.retain(|node, _| pods.contains_key(node));
        for (node, pod) in pods {
            match executor::failure(pod) {
                Some(failure) => self.failed(*node, pod, failure, &last_status.members, now, clock),
                None => self.did_not_fail(*node, pod, now),
            }
        }
        &self.by_node
    }

    /// Whether an executor is about to be reported, or to count as recovered.
    pub fn is_undecided(&self) -> bool {
        self.by_node
            .values()
            .any(|failing| !failing.reported || failing.working_since.is_some())
    }

    fn failed(
        &mut self,
        node: u32,
        pod: &ObservedKubePod,
        failure: PodExecutorFailure,
        last_members: &[MemberStatus],
        now: Instant,
        clock: Timestamp,
    ) {
        let known = self.by_node.remove(&node);
        let index = failure.index;
        let same = known.as_ref().filter(|known| known.failure.index == index);
        let since = same
            .map(|known| known.since)
            .or_else(|| reported_since(last_members, &pod.name, index).filter(|_| known.is_none()))
            .unwrap_or_else(|| whole_seconds(clock));
        let first_failure = known.as_ref().map_or(now, |known| known.first_failure);
        let lasts = now.saturating_duration_since(first_failure) >= REPORTED_AFTER;
        let was_reported = known.is_some_and(|known| known.reported);
        let reported = was_reported || lasts || failure.state == ExecutorFailureState::Stopped;
        let failing = FailingExecutor {
            pod: pod.name.clone(),
            failure,
            since,
            reported,
            fails: true,
            first_failure,
            working_since: None,
        };
        self.by_node.insert(node, failing);
    }

    fn did_not_fail(&mut self, node: u32, pod: &ObservedKubePod, now: Instant) {
        let Some(failing) = self.by_node.get_mut(&node) else {
            return;
        };
        failing.fails = false;
        if !executor::can_execute(pod) {
            // Its state is unknown, for example while its pod restarts.
            return;
        }
        let working_since = *failing.working_since.get_or_insert(now);
        if !failing.reported || now.saturating_duration_since(working_since) >= RECOVERED_AFTER {
            self.by_node.remove(&node);
        }
    }
}

fn reports_failure(status: &RaftClusterStatus) -> bool {
    let mut conditions = status.conditions.iter();
    conditions.any(|condition| condition.type_ == EXECUTOR_FAILING && condition.status == "True")
}

/// The failure that a member's status reports.
fn restore(member: &MemberStatus, pod: &ObservedKubePod, now: Instant) -> Option<(u32, FailingExecutor)> {
    let executor = member.executor.as_ref()?;
    let failure = executor.failure.as_ref()?;
    let state = if executor.stopped {
        ExecutorFailureState::Stopped
    } else {
        ExecutorFailureState::Retrying
    };
    let failing = FailingExecutor {
        pod: pod.name.clone(),
        failure: PodExecutorFailure {
            state,
            kind: executor.kind.clone(),
            index: u64::try_from(failure.index).ok()?,
            cause: None,
            attempts: u64::try_from(failure.attempts).ok()?,
        },
        since: failure.since.parse().ok()?,
        reported: true,
        fails: false,
        first_failure: now,
        working_since: None,
    };
    Some((member.node, failing))
}

/// Since when the last status reports a failure of this operation in this pod.
fn reported_since(members: &[MemberStatus], pod: &str, index: u64) -> Option<Timestamp> {
    let member = members.iter().find(|member| member.pod.as_deref() == Some(pod))?;
    let failure = member.executor.as_ref()?.failure.as_ref()?;
    let same = u64::try_from(failure.index) == Ok(index);
    same.then(|| failure.since.parse().ok()).flatten()
}

/// The precision of the status.
fn whole_seconds(clock: Timestamp) -> Timestamp {
    Timestamp::from_second(clock.as_second()).unwrap_or(clock)
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorFailure, ExecutorStatus, ReplicatorStatus};

    use super::*;
    use crate::controller::fixture::RaftClusterFixture;
    use crate::controller::report::failure_message::describe;
    use crate::controller::view::container::PodProblem;
    use crate::controller::view::state_machine::ObservedStateMachineContainer;
    use crate::crd::status::ExecutorState;

    fn set_executor(world: &mut RaftClusterFixture, node: u32, failure: Option<(u64, &str)>, stopped: bool) {
        world.status(node, |status| {
            status.commit_index = 50;
            status.replicator = Some(ReplicatorStatus {
                connected: true,
                executed_index: 41,
                executor: Some(ExecutorStatus {
                    kind: "http".into(),
                    failure: failure.map(|(index, message)| ExecutorFailure {
                        index,
                        message: message.into(),
                        attempts: 12,
                        ..ExecutorFailure::default()
                    }),
                    stopped,
                    ..ExecutorStatus::default()
                }),
                ..ReplicatorStatus::default()
            });
        });
    }

    fn set_state_machine(
        world: &mut RaftClusterFixture,
        node: u32,
        problem: Option<&str>,
        runs_seconds: Option<i64>,
    ) {
        world.pod(node).state_machine = Some(ObservedStateMachineContainer {
            ready: runs_seconds.is_some(),
            others_ready: true,
            runs_seconds,
            problem: problem.map(|reason| PodProblem {
                reason: reason.into(),
                message: "container state-machine: ended with exit code 3".into(),
                of_container: true,
            }),
            ..ObservedStateMachineContainer::default()
        });
    }

    struct FailingExecutorsFixture {
        executors: FailingExecutors,
        start: Instant,
    }

    impl FailingExecutorsFixture {
        fn new() -> Self {
            Self {
                executors: FailingExecutors::default(),
                start: Instant::now(),
            }
        }

        /// Updates the tracker `seconds` after its start; returns reason and message of the report.
        fn at(&mut self, seconds: u64, world: &RaftClusterFixture) -> Option<(String, String)> {
            let now = self.start + Duration::from_secs(seconds);
            let clock = Timestamp::from_second(1_000 + i64::try_from(seconds).unwrap()).unwrap();
            let last_status = RaftClusterStatus::default();
            describe(
                self.executors
                    .update(&world.observed.pods, &last_status, now, clock),
                &world.cluster.spec.replicator.executor(),
            )
        }
    }

    #[test]
    fn lasting_failures_are_reported_until_the_executor_has_recovered() {
        let mut world = RaftClusterFixture::formed(3);
        let mut tracker = FailingExecutorsFixture::new();
        for (seconds, fails, reported) in [
            (0, true, false),
            (9, true, false),
            // It succeeds once: the time starts again.
            (10, false, false),
            (11, true, false),
            (20, true, false),
            (21, true, true),
            (22, false, true),
            (30, true, true),
            (31, false, true),
            (50, false, true),
            (51, false, false),
        ] {
            set_executor(&mut world, 2, fails.then_some((42, "HTTP 503")), false);
            let is_reported = tracker.at(seconds, &world).is_some();
            assert_eq!(is_reported, reported, "after {seconds} s");
            let undecided = !reported && fails || reported && !fails;
            assert_eq!(tracker.executors.is_undecided(), undecided, "after {seconds} s");
        }
    }

    #[test]
    fn the_message_names_pod_operation_time_and_advice() {
        let mut world = RaftClusterFixture::formed(3);
        set_executor(&mut world, 2, Some((42, "HTTP 503")), false);
        set_executor(&mut world, 3, Some((40, "HTTP 503")), false);
        let mut tracker = FailingExecutorsFixture::new();
        tracker.at(0, &world);
        let (reason, message) = tracker.at(10, &world).unwrap();
        assert_eq!(reason, "Failing");
        for part in [
            "the executor of demo-1 fails at operation 42 since 1970-01-01T00:16:40Z, after 12 attempts (also in demo-2); run kubectl \
             logs demo-1 --container replicator for the error; it retries",
            "check the endpoint",
        ] {
            assert!(message.contains(part), "{part}: {message}");
        }
        let status = tracker.executors.by_node[&2].status();
        assert!(!format!("{message}{status:?}").contains("HTTP 503"), "{message}");
    }

    #[test]
    fn the_advice_fits_the_handling_of_failures() {
        for (retry, part) in [
            (
                "{onFailure: Park}",
                "parks an operation only while other subjects succeed",
            ),
            ("{onFailure: Skip}", "set retry.maxAttempts"),
            ("{onFailure: Skip, maxAttempts: 99}", "skips the operation after"),
            ("{}", "with retry.onFailure: Park"),
        ] {
            let mut world = RaftClusterFixture::formed(3);
            world.set_spec(&format!(
                "replicator: {{executor: {{http: {{url: 'http://a', retry: {retry}}}}}}}"
            ));
            set_executor(&mut world, 2, Some((42, "HTTP 503")), false);
            let mut tracker = FailingExecutorsFixture::new();
            tracker.at(0, &world);
            let (_, message) = tracker.at(10, &world).unwrap();
            assert!(message.contains(part), "{retry}: {message}");
        }
    }

    #[test]
    fn a_stopped_executor_is_reported_at_once_and_first() {
        let mut world = RaftClusterFixture::formed(3);
        set_executor(&mut world, 1, Some((42, "HTTP 503")), false);
        let mut tracker = FailingExecutorsFixture::new();
        tracker.at(0, &world);
        set_executor(&mut world, 3, Some((7, "HTTP 400")), true);
        let (reason, message) = tracker.at(10, &world).unwrap();
        assert_eq!(reason, "Stopped");
        assert!(
            message.starts_with("the executor of demo-2 has stopped at operation 7 since")
                && message.contains("kubectl delete pod demo-2"),
            "{message}"
        );
    }

    #[test]
    fn a_crashing_container_is_reported_with_the_next_operation() {
        let mut world = RaftClusterFixture::formed(3);
        let mut tracker = FailingExecutorsFixture::new();
        set_executor(&mut world, 2, Some((0, "UNAVAILABLE")), false);
        set_state_machine(&mut world, 2, Some("CrashLoopBackOff"), None);
        assert_eq!(tracker.at(0, &world), None);
        // It runs for a moment in between.
        set_state_machine(&mut world, 2, None, Some(1));
        set_executor(&mut world, 2, None, false);
        tracker.at(5, &world);
        set_state_machine(&mut world, 2, Some("CrashLoopBackOff"), None);
        set_executor(&mut world, 2, Some((0, "UNAVAILABLE")), false);
        tracker.at(6, &world);
        let (reason, message) = tracker.at(16, &world).unwrap();
        assert_eq!(reason, "CrashLoopBackOff");
        assert!(
            message.contains("demo-1 fails at operation 42")
                && message.contains("exit code 3")
                && message.contains("--previous"),
            "{message}"
        );
        // Its pod restarts with another image: its state is unknown, and then it works.
        world.pod(2).deleting = true;
        assert!(tracker.at(60, &world).is_some());
        world.pod(2).deleting = false;
        world.pod(2).node = None;
        set_state_machine(&mut world, 2, None, None);
        assert!(tracker.at(90, &world).is_some());
        world.add_pod(2);
        set_executor(&mut world, 2, None, false);
        set_state_machine(&mut world, 2, None, Some(1));
        assert!(tracker.at(91, &world).is_some());
        assert_eq!(tracker.at(111, &world), None);
    }

    #[test]
    fn a_container_that_is_being_created_does_not_fail() {
        let mut world = RaftClusterFixture::formed(3);
        set_executor(&mut world, 2, Some((0, "UNAVAILABLE")), false);
        set_state_machine(&mut world, 2, None, None);
        let mut tracker = FailingExecutorsFixture::new();
        tracker.at(0, &world);
        assert_eq!(tracker.at(100, &world), None);
    }

    #[test]
    fn a_restarted_operator_keeps_the_time_of_a_failure() {
        let mut world = RaftClusterFixture::formed(3);
        let failure = |index| ExecutorFailureStatus {
            index,
            since: "1970-01-01T00:00:07Z".into(),
            ..ExecutorFailureStatus::default()
        };
        let member = |index| MemberStatus {
            pod: Some("demo-1".into()),
            executor: Some(ExecutorState {
                failure: Some(failure(index)),
                ..ExecutorState::default()
            }),
            ..MemberStatus::default()
        };
        let clock = Timestamp::from_second(100).unwrap();
        for (reported_index, since) in [(42, 7), (41, 100)] {
            let mut executors = FailingExecutors::default();
            set_executor(&mut world, 2, Some((42, "HTTP 503")), false);
            let last_status = RaftClusterStatus {
                members: vec![member(reported_index)],
                ..RaftClusterStatus::default()
            };
            let failing = executors.update(&world.observed.pods, &last_status, Instant::now(), clock);
            assert_eq!(failing[&2].since.as_second(), since);
            // A failure of the next operation has a separate time.
            set_executor(&mut world, 2, Some((43, "HTTP 503")), false);
            let failing = executors.update(&world.observed.pods, &last_status, Instant::now(), clock);
            assert_eq!(failing[&2].since.as_second(), 100);
        }
    }

    #[test]
    fn a_restarted_operator_keeps_a_reported_failure_until_the_executor_has_recovered() {
        let mut world = RaftClusterFixture::formed(3);
        set_executor(&mut world, 2, Some((42, "HTTP 503")), false);
        let mut tracker = FailingExecutorsFixture::new();
        tracker.at(0, &world);
        let (reason, message) = tracker.at(10, &world).unwrap();
        let member = MemberStatus {
            node: 2,
            pod: Some("demo-1".into()),
            executor: Some(ExecutorState {
                kind: "http".into(),
                failure: Some(tracker.executors.by_node[&2].status()),
                ..ExecutorState::default()
            }),
            ..MemberStatus::default()
        };
        let last_status = |status: &str| {
            let condition = serde_json::json!({
                "type": EXECUTOR_FAILING, "status": status, "reason": reason, "message": message,
                "lastTransitionTime": "1970-01-01T00:00:07Z",
            });
            RaftClusterStatus {
                members: vec![member.clone()],
                conditions: vec![serde_json::from_value(condition).unwrap()],
                ..RaftClusterStatus::default()
            }
        };
        // The pod does not respond yet, and then it does.
        world.pod(2).node = None;
        let start = Instant::now();
        for (last_status, reported) in [(last_status("True"), true), (last_status("False"), false)] {
            let mut executors = FailingExecutors::default();
            let mut at = |seconds, world: &RaftClusterFixture| {
                let now = start + Duration::from_secs(seconds);
                let clock = Timestamp::from_second(2_000).unwrap();
                describe(
                    executors.update(&world.observed.pods, &last_status, now, clock),
                    &world.cluster.spec.replicator.executor(),
                )
                .is_some()
            };
            assert_eq!(at(0, &world), reported);
            let mut recovered = RaftClusterFixture::formed(3);
            set_executor(&mut recovered, 2, None, false);
            assert_eq!(at(5, &recovered), reported);
            assert_eq!(at(24, &recovered), reported);
            assert!(!at(25, &recovered));
        }
    }

    #[test]
    fn executors_of_deleted_pods_are_forgotten() {
        let mut world = RaftClusterFixture::formed(3);
        set_executor(&mut world, 3, Some((42, "HTTP 503")), true);
        let mut tracker = FailingExecutorsFixture::new();
        assert!(tracker.at(0, &world).is_some());
        world.observed.pods.remove(&3);
        assert_eq!(tracker.at(1, &world), None);
    }
}
