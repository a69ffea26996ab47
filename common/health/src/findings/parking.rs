//! Operations that are parked, and what keeps others from being parked.

use raftlog_proto::v1::ParkingStatus;

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{cluster_health::ClusterHealth, words};

/// The next step for an operation that waits for space to be parked, and so is not listed yet.
fn without_space(most: &ParkingStatus) -> &'static str {
    if most.operations == 0 {
        "the replicator's log has the operation's index and error; raise --parked-max, or, if it need never be executed, run `raftctl \
         executor skip INDEX`"
    } else {
        "the replicator's log has the operation's index and error; correct the failure and run `raftctl parked retry --all`, or raise \
         --parked-max; if an operation need never be executed, make room with `raftctl parked drop INDEX`, or run `raftctl executor skip \
         INDEX`"
    }
}

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let all = health.parking();
    let with = |holds: fn(&ParkingStatus) -> bool| {
        let found = || all.iter().filter(|(_, parking)| holds(parking));
        let (_, most) = found().max_by_key(|(_, parking)| parking.operations)?;
        Some((found().map(|(node, _)| *node).collect::<Vec<_>>(), *most))
    };
    let full = with(|parking| parking.full).map(|(nodes, most)| HealthFinding {
        problem: HealthFindingKind::ParkingFull,
        impact: HealthFindingImpact::Execution,
        cause: format!(
            "There is no room to park another operation on {}, next to {} with {} bytes",
            words::nodes(&nodes),
            words::count(most.operations, "operation"),
            most.bytes
        ),
        nodes,
        consequence: "The executed index stays behind that operation, so execution soon waits for all subjects, and the log grows until it is full".to_owned(),
        next: without_space(most).to_owned(),
    });
    let unavailable = with(|parking| !parking.unavailable.is_empty()).map(|(nodes, most)| HealthFinding {
        problem: HealthFindingKind::ParkingUnavailable,
        impact: HealthFindingImpact::Notice,
        cause: format!(
            "Nothing can be parked on {}: {}",
            words::nodes(&nodes),
            most.unavailable
        ),
        nodes,
        consequence: "A subject that fails holds up the others".to_owned(),
        next: "remove that cause; `raftctl feature-level` and `raftctl status` show the level and the disks"
            .to_owned(),
    });
    let parked = with(|parking| parking.operations > 0).map(|(nodes, most)| {
        let differ = all
            .iter()
            .any(|(_, other)| ![0, most.operations].contains(&other.operations));
        parked(nodes, most, differ)
    });
    [full, unavailable, parked].into_iter().flatten().collect()
}

fn parked(nodes: Vec<u32>, most: &ParkingStatus, differ: bool) -> HealthFinding {
    let (given_up, next) = match most.given_up {
        0 => (
            String::new(),
            "`raftctl parked list` shows why; correct the failure, and the executor tries again by itself",
        ),
        count => (
            format!(", with {count} given up"),
            "`raftctl parked list` shows why; correct the failure and run `raftctl parked retry --all`, or, if an operation need never be \
             executed, run `raftctl parked drop INDEX`",
        ),
    };
    HealthFinding {
        problem: HealthFindingKind::Parked,
        // Parking is there to keep the cluster healthy while a subject fails.
        impact: HealthFindingImpact::Notice,
        cause: format!(
            "{}{} {} parked on {}, from operation {} on{given_up}",
            if differ { "Up to " } else { "" },
            words::count(most.operations, "operation"),
            if most.operations == 1 { "is" } else { "are" },
            words::nodes(&nodes),
            most.first_index,
        ),
        nodes,
        consequence: "Parked operations are kept, and later operations of their subjects are parked behind them; other subjects continue"
            .to_owned(),
        next: next.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::{executor, with};

    fn found(
        on_leader: bool,
        parking: impl Fn(u32) -> ParkingStatus,
    ) -> Vec<(HealthFindingKind, HealthFindingImpact, String)> {
        let nodes = with((1..=5).map(|node| {
            executor(node, |view| {
                view.on_leader = on_leader;
                view.parking = Some(parking(node));
            })
        }));
        let findings = findings(&ClusterHealth::new(&nodes)).into_iter();
        findings.map(|it| (it.problem, it.impact, it.cause)).collect()
    }

    fn holding(operations: u64) -> ParkingStatus {
        ParkingStatus {
            operations,
            first_index: 7,
            ..ParkingStatus::default()
        }
    }

    #[test]
    fn copies_of_followers_are_not_counted_and_only_a_full_set_is_unhealthy() {
        assert_eq!(found(true, |_| holding(0)), []);
        let [(problem, impact, cause)] = found(true, |_| holding(2)).try_into().unwrap();
        assert_eq!(
            (problem, impact),
            (HealthFindingKind::Parked, HealthFindingImpact::Notice)
        );
        assert!(cause.starts_with("2 operations are parked on node "), "{cause}");
        let [(_, _, cause)] = found(false, |node| holding(u64::from(node) / 2))
            .try_into()
            .unwrap();
        assert_eq!(
            cause,
            "Up to 2 operations are parked on nodes 2, 3, 4 and 5, from operation 7 on"
        );
        let full = |node| ParkingStatus {
            full: node == 3,
            ..holding(1)
        };
        let [(problem, impact, cause), _] = found(false, full).try_into().unwrap();
        assert_eq!(
            (problem, impact),
            (HealthFindingKind::ParkingFull, HealthFindingImpact::Execution)
        );
        assert!(cause.contains("on node 3,"), "{cause}");
        for operations in [0, 1] {
            let next = super::without_space(&holding(operations));
            assert!(next.contains("executor skip"), "{next}");
            assert_eq!(next.contains("parked drop"), operations > 0, "{next}");
        }
    }
}
