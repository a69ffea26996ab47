//! Schedules that are due, and have not fired.

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{cluster_health::ClusterHealth, words};

/// A failover or a burst of schedules causes a shorter delay.
const LATE_SECONDS_MIN: u64 = 60;
const NEXT_FOR_BACKLOG: &str = "if many were due at once, wait, and spread such times in future; otherwise read the log of the leader's replicator";

pub(super) fn finding(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let schedules = health.leader_status()?.schedules.as_ref()?;
    let next = match schedules.obstacle.as_str() {
        "" => NEXT_FOR_BACKLOG,
        obstacle => obstacle,
    };
    (schedules.late_seconds >= LATE_SECONDS_MIN).then(|| HealthFinding {
        problem: HealthFindingKind::SchedulesLate,
        // A restart does not help, so the health check of a container must not fail.
        impact: HealthFindingImpact::Execution,
        nodes: Vec::new(),
        cause: format!(
            "Schedules are up to {} late",
            words::time(schedules.late_seconds.saturating_mul(1_000))
        ),
        consequence: "None is lost: they fire later, in the order of their due times".to_owned(),
        next: next.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ScheduleStatus;

    use super::*;
    use crate::tests::fixture::{changed, with};

    #[test]
    fn a_minute_of_lateness_is_a_finding_that_names_the_obstacle() {
        for (late_seconds, obstacle, next) in [
            (59, "", None),
            (60, "", Some(NEXT_FOR_BACKLOG)),
            (60, "enlarge the volume", Some("enlarge the volume")),
        ] {
            let schedules = ScheduleStatus {
                late_seconds,
                obstacle: obstacle.to_owned(),
            };
            let nodes = with([changed(1, |status| status.schedules = Some(schedules))]);
            let found = finding(&ClusterHealth::new(&nodes));
            assert_eq!(found.map(|it| it.next).as_deref(), next);
        }
    }
}
