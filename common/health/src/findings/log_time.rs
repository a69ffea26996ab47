//! Log time, compared with the wall clocks of the members.

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{cluster_health::ClusterHealth, words};

/// Smaller offsets come from the delay of messages, and end within seconds.
const OFFSET_MIN_MICROS: u64 = 3_000_000;
/// A larger offset makes the cluster unhealthy, and raises the alert `RaftLogTimeOff`.
const OFFSET_MAX_MICROS: u64 = 60_000_000;

pub(super) fn finding(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let offset = health.leader_status()?.log_time_offset_micros?;
    let size = offset.unsigned_abs();
    if size < OFFSET_MIN_MICROS {
        return None;
    }
    let time = words::time(size / words::MICROS_PER_MILLI);
    let (problem, cause, consequence, next) = if offset > 0 {
        (
            HealthFindingKind::LogTimeAhead,
            format!("The time of the log is {time} ahead of the members' clocks"),
            "New operations get a time in the future, because it never goes back. Timers continue, up to a ninth slower, until the clocks have caught up",
            "check the clocks of the hosts with `timedatectl`, and correct them if they are behind; if they are right, they were ahead earlier, and the log loses a tenth of the time that passes",
        )
    } else {
        (
            HealthFindingKind::LogTimeBehind,
            format!("The members' clocks have jumped, and the time of the log is {time} behind them"),
            "Operations and timers continue with the earlier time. The log follows the clocks within 20 minutes, and cannot go back then",
            "check the clocks of the hosts with `timedatectl` now; if they are wrong, correct them, and restart no node before that",
        )
    };
    Some(HealthFinding {
        problem,
        // A restart does not help, and makes the log follow a jump. So the health check of a container must not fail.
        impact: if size > OFFSET_MAX_MICROS {
            HealthFindingImpact::Execution
        } else {
            HealthFindingImpact::Notice
        },
        nodes: Vec::new(),
        cause,
        consequence: consequence.to_owned(),
        next: next.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::{ADVICE, changed, with};

    #[test]
    fn offset_is_reported_by_its_direction_and_size() {
        for (seconds, expected) in [
            (2, None),
            (-2, None),
            (
                30,
                Some((HealthFindingKind::LogTimeAhead, HealthFindingImpact::Notice)),
            ),
            (
                86_400,
                Some((HealthFindingKind::LogTimeAhead, HealthFindingImpact::Execution)),
            ),
            (
                -61,
                Some((HealthFindingKind::LogTimeBehind, HealthFindingImpact::Execution)),
            ),
        ] {
            let nodes = with([changed(1, |view| {
                view.log_time_offset_micros = Some(seconds * 1_000_000);
            })]);
            let findings = crate::findings(&ClusterHealth::new(&nodes), ADVICE);
            let found = findings.first().map(|finding| (finding.problem, finding.impact));
            assert_eq!(found, expected, "{seconds}");
        }
    }
}
