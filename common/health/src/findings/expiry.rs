//! Expiry by prefix: rules that are about to act, cannot act, or differ between the members.

use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_proto::v1::{ExpiryObstacle, ExpiryObstacleKind, NodeStatus, PrefixExpiry, PrefixExpiryState};

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{cluster_health::ClusterHealth, words};

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let Some(leader) = health.leader_status() else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    if let Some(expiry) = &leader.expiry {
        findings.extend(expiry.obstacle.as_ref().and_then(of_obstacle));
        findings.extend(unexamined(leader));
        findings.extend(expiry.prefixes.iter().filter_map(of_prefix));
    }
    findings.extend(rules_differ(health, leader));
    findings
}

fn of_obstacle(obstacle: &ExpiryObstacle) -> Option<HealthFinding> {
    match obstacle.kind() {
        // A replicator that is not connected has a finding of its own.
        ExpiryObstacleKind::NoReplicator => None,
        ExpiryObstacleKind::NoEventStore
        | ExpiryObstacleKind::FeatureLevel
        | ExpiryObstacleKind::ReserveUsed
        | ExpiryObstacleKind::Unspecified => Some(blocked(
            "The leader cannot apply its rules of --expire".to_owned(),
            obstacle.message.clone(),
        )),
    }
}

/// A replicator that is connected takes no request if its disk and its memory are full. It then reports nothing either.
fn unexamined(leader: &NodeStatus) -> Option<HealthFinding> {
    let expiry = leader.expiry.as_ref()?;
    let is_silent =
        expiry.prefixes.is_empty() && expiry.obstacle.as_ref()?.kind() == ExpiryObstacleKind::NoReplicator;
    (is_silent && leader.replicator.as_ref()?.connected).then(|| HealthFinding {
        // This is normal for a moment after a change of leader.
        impact: HealthFindingImpact::Notice,
        ..blocked(
            "The leader's replicator has not examined the rules of --expire".to_owned(),
            "if this lasts, read its log, and enlarge its volume if that is full".to_owned(),
        )
    })
}

fn of_prefix(rule: &PrefixExpiry) -> Option<HealthFinding> {
    match rule.state() {
        PrefixExpiryState::Announced => Some(in_grace(rule, "is new or shorter")),
        PrefixExpiryState::Waiting if rule.next_operations != Some(0) => Some(in_grace(
            rule,
            "waits because the leader has started recently or the time of the log has jumped",
        )),
        PrefixExpiryState::Active => behind_schedule(rule)
            .or_else(|| held_back(rule))
            .or_else(|| mistyped_prefix(rule)),
        PrefixExpiryState::TooManyPrefixes => Some(blocked(
            format!(
                "The rule --expire {:?} cannot act, because operations of 256 other prefixes have expired",
                rule.rule
            ),
            "give the rule one of the prefixes that `raftctl expiry status` lists".to_owned(),
        )),
        PrefixExpiryState::Waiting | PrefixExpiryState::Retired | PrefixExpiryState::Unspecified => None,
    }
}

fn blocked(cause: String, next: String) -> HealthFinding {
    HealthFinding {
        problem: HealthFindingKind::ExpiryBlocked,
        // A restart does not help, so the health check of a container must not fail.
        impact: HealthFindingImpact::Execution,
        nodes: Vec::new(),
        cause,
        consequence: "Operations that should expire stay, and take space on the volumes".to_owned(),
        next,
    }
}

fn in_grace(rule: &PrefixExpiry, why: &str) -> HealthFinding {
    let when = words::rfc3339(rule.next_time_micros)
        .map_or("after its grace period".to_owned(), |time| format!("at {time}"));
    let operations = rule
        .next_operations
        .map_or("Operations that are not counted yet".to_owned(), |count| {
            words::count(count, "operation")
        });
    let exception = if rule.at_latest_milliseconds.is_some() {
        " below the second age"
    } else {
        ""
    };
    HealthFinding {
        problem: HealthFindingKind::ExpiryAnnounced,
        impact: HealthFindingImpact::Notice,
        nodes: Vec::new(),
        cause: format!("The rule --expire {:?} {why}, and acts {when}", rule.rule),
        consequence: format!(
            "{operations} will expire then, except those{exception} that a consumer has yet to handle. Once any has expired, unfiltered \
             replays that do not skip expired operations will fail"
        ),
        next: "check the rule with `raftctl expiry status`; if it is a mistake, correct or remove it on all nodes before that time".to_owned(),
    }
}

/// This is a finding at once, because the data of jobs that have expired are still in their settings.
fn behind_schedule(rule: &PrefixExpiry) -> Option<HealthFinding> {
    let owners = rule.prefix.strip_prefix(SCHEDULE_PREFIX)?;
    let hold = rule.hold.as_ref().filter(|hold| hold.consumer.is_empty())?;
    Some(HealthFinding {
        problem: HealthFindingKind::ExpiryHeldBack,
        impact: if hold.held_milliseconds > rule.after_milliseconds {
            HealthFindingImpact::Execution
        } else {
            HealthFindingImpact::Notice
        },
        nodes: Vec::new(),
        cause: format!(
            "The pending schedule at operation {} holds back the expiry of the schedules of {owners:?}: later ones have been old enough \
             for {}",
            hold.index,
            words::time(hold.held_milliseconds)
        ),
        consequence: "Their settings stay readable with their data, also after their jobs have expired, until that schedule has ended \
                      and its end is old enough too"
            .to_owned(),
        next: "`raftctl expiry status` names it: cancel it, and set it under a prefix of its own".to_owned(),
    })
}

fn held_back(rule: &PrefixExpiry) -> Option<HealthFinding> {
    let hold = rule
        .hold
        .as_ref()
        .filter(|hold| hold.held_milliseconds > rule.after_milliseconds)?;
    let consumer = &hold.consumer;
    let (holder, handler, next) = if consumer.is_empty() {
        let next = "see `raftctl parked list`, and retry or drop the executor's parked operations";
        ("The executor".to_owned(), "executor", next.to_owned())
    } else {
        let next = format!(
            "see `raftctl consumer show {consumer}`; start its workers, or retry or drop its parked operations. Delete it only if nobody uses it"
        );
        (format!("Consumer {consumer}"), "consumer", next)
    };
    let until = if rule.at_latest_milliseconds.is_some() {
        ", or until the second age takes them unhandled"
    } else {
        ""
    };
    Some(HealthFinding {
        problem: HealthFindingKind::ExpiryHeldBack,
        impact: HealthFindingImpact::Execution,
        nodes: Vec::new(),
        cause: format!(
            "{holder} holds back the rule --expire {:?}: operation {} has been old enough for {}",
            rule.rule,
            hold.index,
            words::time(hold.held_milliseconds)
        ),
        consequence: format!(
            "It and all later operations of that prefix stay until the {handler} has handled them{until}"
        ),
        next,
    })
}

/// Subjects may have wildcards and spaces, so such a prefix is a finding only while no operation has matched it.
fn mistyped_prefix(rule: &PrefixExpiry) -> Option<HealthFinding> {
    let prefix = rule.prefix.as_str();
    let looks_mistyped = prefix.contains(['*', '>', '"', '\'']) || prefix.trim() != prefix;
    let matches_nothing = rule.expired_through == 0 && rule.next_operations == Some(0);
    (looks_mistyped && matches_nothing).then(|| HealthFinding {
        impact: HealthFindingImpact::Notice,
        ..blocked(
            format!("The rule --expire {:?} matches no operation", rule.rule),
            "a prefix is plain text, so write it without wildcards, quotes or spaces around it, as in jobs/=7d".to_owned(),
        )
    })
}

fn rules_of(status: &NodeStatus) -> &[String] {
    status
        .expiry
        .as_ref()
        .map_or(&[], |expiry| &expiry.configured_rules)
}

fn rules_differ(health: &ClusterHealth<'_>, leader: &NodeStatus) -> Option<HealthFinding> {
    let nodes = health.nodes_with(|status| rules_of(status) != rules_of(leader));
    (!nodes.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::ExpiryRulesDiffer,
        impact: HealthFindingImpact::Notice,
        cause: format!(
            "The rules of --expire at {} differ from those of the leader, node {}",
            words::nodes(&nodes),
            leader.node
        ),
        consequence: "The leader's rules apply, so other operations expire after a change of leader"
            .to_owned(),
        next: "give all nodes the same --expire, unless a rolling restart is doing that now".to_owned(),
        nodes,
    })
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExpiryHold, ExpiryStatus};

    use super::*;
    use crate::tests::fixture::{ADVICE, changed, with};

    fn rendered(expiry: ExpiryStatus) -> String {
        let nodes = with([changed(1, |status| status.expiry = Some(expiry))]);
        let findings = crate::findings(&ClusterHealth::new(&nodes), ADVICE);
        findings.iter().map(HealthFinding::render).collect()
    }

    fn of_rule(state: PrefixExpiryState, operations: u64, held_milliseconds: u64) -> String {
        let rule = PrefixExpiry {
            state: state.into(),
            after_milliseconds: 1_000,
            next_operations: Some(operations),
            hold: Some(ExpiryHold {
                consumer: "mail".into(),
                index: 4,
                held_milliseconds,
            }),
            ..Default::default()
        };
        rendered(ExpiryStatus {
            prefixes: vec![rule],
            ..Default::default()
        })
    }

    #[test]
    fn grace_period_warns_with_the_number_of_operations() {
        for state in [PrefixExpiryState::Announced, PrefixExpiryState::Waiting] {
            let text = of_rule(state, 7, 0);
            assert!(
                text.contains("7 operations will expire") && text.contains("unfiltered replays"),
                "{text}"
            );
        }
        assert_eq!(of_rule(PrefixExpiryState::Waiting, 0, 0), "");
    }

    #[test]
    fn hold_is_a_finding_once_it_is_longer_than_the_age() {
        assert_eq!(of_rule(PrefixExpiryState::Active, 7, 1_000), "");
        let text = of_rule(PrefixExpiryState::Active, 7, 1_001);
        assert!(text.contains("Consumer mail holds back"), "{text}");
        assert!(text.contains("retry or drop"), "{text}");
    }

    #[test]
    fn pending_schedule_that_keeps_settings_readable_is_a_finding_at_once() {
        let text = rendered(ExpiryStatus {
            prefixes: vec![PrefixExpiry {
                prefix: "$schedule/jobs/".into(),
                state: PrefixExpiryState::Active.into(),
                after_milliseconds: 1_000,
                hold: Some(ExpiryHold::default()),
                ..Default::default()
            }],
            ..Default::default()
        });
        assert!(
            text.contains("pending schedule") && text.contains("stay readable"),
            "{text}"
        );
    }

    #[test]
    fn connected_replicator_that_does_not_report_is_a_finding() {
        let obstacle = Some(ExpiryObstacle {
            kind: ExpiryObstacleKind::NoReplicator.into(),
            message: String::new(),
        });
        assert!(
            rendered(ExpiryStatus {
                obstacle,
                ..Default::default()
            })
            .contains("has not examined")
        );
    }

    #[test]
    fn prefix_with_a_wildcard_is_a_finding_unless_it_has_matched() {
        for (prefix, expired_through, operations, expected) in [
            ("jobs/*", 0, 0, true),
            ("jobs.>", 0, 0, true),
            ("jobs/ ", 0, 0, true),
            ("jobs/", 0, 0, false),
            ("jobs/*", 3, 0, false),
            ("jobs/*", 0, 1, false),
        ] {
            let rule = PrefixExpiry {
                prefix: prefix.to_owned(),
                state: PrefixExpiryState::Active.into(),
                expired_through,
                next_operations: Some(operations),
                ..Default::default()
            };
            assert_eq!(of_prefix(&rule).is_some(), expected, "{rule:?}");
        }
    }

    #[test]
    fn members_with_other_rules_are_named() {
        let text = rendered(ExpiryStatus {
            configured_rules: vec!["a/=1d".into()],
            ..Default::default()
        });
        assert!(text.contains("at nodes 2, 3, 4 and 5 differ"), "{text}");
    }
}
