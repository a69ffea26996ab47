//! Defers the Events about conditions that every change of leader changes for a moment. The status shows them at once.

use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::conditions::availability::{NO_LEADER, NO_MAJORITY};
use crate::crd::status::RaftClusterStatus;

/// The conditions that an election changes.
const DEFERRED_CONDITIONS: [&str; 3] = ["Ready", "Available", "QuorumAtRisk"];
/// An election takes up to this many election timeouts.
const TIMEOUTS_PER_ELECTION: u32 = 2;
/// Pods are ready again this long after an election.
const PROBED_WITHIN: Duration = Duration::from_secs(10);

/// Defers Events while an election is in progress.
#[derive(Debug, Clone, Default)]
pub(super) struct ElectionKubeEventDeferrer {
    /// The conditions that Events had announced before the election, and its start; none without an election.
    before: Option<(Vec<Condition>, Instant)>,
}

/// The two statuses whose differences deserve Events.
#[derive(Debug, Clone)]
pub(super) struct RaftClusterStatusTransition {
    /// The status that Events have announced.
    pub(super) from: RaftClusterStatus,
    /// The status to announce.
    pub(super) to: RaftClusterStatus,
    /// Whether it contains deferred differences, which no later transition repeats.
    pub(super) has_deferred: bool,
}

impl ElectionKubeEventDeferrer {
    /// Takes the last status and the present status. `timeout` is the longest election timeout.
    pub(super) fn update(
        &mut self,
        last: &RaftClusterStatus,
        status: &RaftClusterStatus,
        timeout: Duration,
        now: Instant,
    ) -> RaftClusterStatusTransition {
        let available = find(&status.conditions, "Available");
        let elects =
            available.is_some_and(|available| [NO_LEADER, NO_MAJORITY].contains(&&*available.reason));
        let was_available = find(&last.conditions, "Available").is_some_and(|last| last.status == "True");
        if self.before.is_none() && was_available && elects {
            self.before = Some((last.conditions.clone(), now));
        }
        let Some((before, since)) = &self.before else {
            return RaftClusterStatusTransition {
                from: last.clone(),
                to: status.clone(),
                has_deferred: false,
            };
        };
        let value = |conditions, kind| find(conditions, kind).map(|condition| &condition.status);
        let is_as_before = DEFERRED_CONDITIONS
            .iter()
            .all(|kind| value(before, kind) == value(&status.conditions, kind));
        let has_other_cause = !elects && available.is_none_or(|available| available.status != "True");
        let lasts = now.saturating_duration_since(*since) >= timeout * TIMEOUTS_PER_ELECTION + PROBED_WITHIN;
        let is_over = is_as_before || has_other_cause || lasts;
        let change = RaftClusterStatusTransition {
            from: with_held(last, before),
            to: with_held(status, if is_over { &status.conditions } else { before }),
            has_deferred: is_over,
        };
        if is_over {
            self.before = None;
        }
        change
    }

    /// Whether Events are deferred.
    pub(super) fn is_undecided(&self) -> bool {
        self.before.is_some()
    }
}

fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// The status with the conditions of `held` in place of those that an election changes.
fn with_held(status: &RaftClusterStatus, held: &[Condition]) -> RaftClusterStatus {
    let mut status = status.clone();
    for condition in &mut status.conditions {
        let kind = condition.type_.as_str();
        if let Some(held) = find(held, kind).filter(|_| DEFERRED_CONDITIONS.contains(&kind)) {
            condition.clone_from(held);
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::controller::report::condition::{StatusConditionValue, with_transition_times};
    use crate::controller::report::transitions::transitions;

    const FINE: (&str, bool) = ("LeaderAndMajority", true);
    const UNPROBED: (&str, bool) = ("LeaderAndMajority", false);
    const ELECTS: (&str, bool) = (NO_LEADER, false);

    /// A status with that reason of Available, and that value of Ready.
    fn status((reason, is_ready): (&str, bool)) -> RaftClusterStatus {
        let conditions = vec![
            StatusConditionValue::new("Ready", is_ready, "A", ""),
            StatusConditionValue::new("Available", reason == FINE.0, reason, ""),
            StatusConditionValue::new("QuorumAtRisk", reason == NO_LEADER, "A", ""),
        ];
        RaftClusterStatus {
            conditions: with_transition_times(conditions, &[], None, Timestamp::UNIX_EPOCH),
            ..RaftClusterStatus::default()
        }
    }

    #[test]
    fn only_a_lasting_lack_of_a_leader_is_announced() {
        let outage = "NotReady NotAvailable QuorumAtRisk";
        for steps in [
            &[(0, ELECTS, ""), (1, UNPROBED, ""), (3, FINE, ""), (60, FINE, "")][..],
            &[(0, (NO_MAJORITY, false), ""), (1, FINE, "")],
            // The pod of the old leader stays away.
            &[(0, ELECTS, ""), (3, UNPROBED, ""), (16, UNPROBED, "NotReady")],
            &[(0, ELECTS, ""), (1, ("DiskFull", false), "NotReady NotAvailable")],
            &[
                (0, ELECTS, ""),
                (15, ELECTS, ""),
                (16, ELECTS, outage),
                (40, ELECTS, ""),
                (41, FINE, "Ready Available"),
            ],
        ] {
            let mut election = ElectionKubeEventDeferrer::default();
            let mut last = status(FINE);
            let start = Instant::now();
            for (seconds, state, expected) in steps {
                let next = status(*state);
                let now = start + Duration::from_secs(*seconds);
                let change = election.update(&last, &next, Duration::from_secs(3), now);
                let events = transitions(&change.from, &change.to).into_iter();
                let reasons: Vec<String> = events.map(|(_, reason, _)| reason).collect();
                assert_eq!(reasons.join(" "), *expected, "after {seconds} s of {steps:?}");
                last = next;
            }
            assert!(!election.is_undecided(), "{steps:?}");
        }
    }
}
