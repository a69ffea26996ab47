//! The feature level, the history that members keep, and their clocks.

use std::collections::BTreeMap;

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::{ClusterHealth, SERVED_LEVEL_MIN},
    history, member, words,
};

/// Clocks that are further from the median are reported, as by the alert `RaftClocksDiffer`.
const CLOCK_OFFSET_MAX_MICROS: u64 = 1_000_000;

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let findings = [
        level_too_low(health),
        rejected_archivers(health),
        retention(health),
        clocks(health),
    ];
    findings.into_iter().flatten().collect()
}

/// Facts that are worth knowing although nothing is wrong. Each is a sentence without its period.
pub(super) fn notes(health: &ClusterHealth<'_>) -> Vec<String> {
    level_note(health)
        .into_iter()
        .chain(history_note(health))
        .collect()
}

fn level_note(health: &ClusterHealth<'_>) -> Option<String> {
    let level = health.feature_level()?;
    Some(format!(
        "The feature level stays at {level} for now: {}",
        health.feature_level_lag_reason(level)?
    ))
}

/// Nothing is said about a cluster that has all operations only because it has not dropped any yet.
fn history_note(health: &ClusterHealth<'_>) -> Option<String> {
    let mut starts: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
    for view in &health.members {
        if let Some(first) = member::history_from(view)
            && !history::is_in_doubt(view)
            && !history::is_damaged(view)
        {
            starts.entry(first).or_default().push(view.node);
        }
    }
    let is_kept = health.members.iter().copied().all(member::keeps_history);
    if *starts.keys().next_back()? == 1 && !is_kept {
        return None;
    }
    let oldest = *starts.keys().next()?;
    let starts = starts
        .iter()
        .map(|(first, nodes)| format!("from index {first} on {}", words::nodes(nodes)));
    // In version 0.5.0, a member passes on only what its node has, which may have dropped more than its replicator.
    let passed_on = health.members.iter().map(|view| view.first_index).min()?;
    let future = if !is_kept {
        "old operations are dropped".to_owned()
    } else if passed_on > oldest {
        format!("nothing is dropped, but new members get it only from index {passed_on}")
    } else {
        "nothing is dropped".to_owned()
    };
    Some(format!(
        "History is complete {}; {future}",
        starts.collect::<Vec<_>>().join(", ")
    ))
}

fn level_too_low(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let level = health.feature_level()?;
    let nodes = health.nodes_awaiting_served_level();
    (!nodes.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::FeatureLevelTooLow,
        impact: if health.has_ready_majority() {
            HealthFindingImpact::Degraded
        } else {
            HealthFindingImpact::Unavailable
        },
        cause: format!(
            "The cluster is at feature level {level}, and the version of {} serves only from level {SERVED_LEVEL_MIN}",
            words::nodes(&nodes)
        ),
        nodes,
        consequence: format!(
            "Such a node votes and stores entries, but is not ready. If it is elected, it raises the level to {SERVED_LEVEL_MIN} by itself"
        ),
        next: "upgrade no further member to that version, and run `raftctl feature-level raise` while the others run 0.5.0; nodes, \
               replicators and archivers of an older version need 0.5.0 first (see docs/operating/upgrades.md)"
            .to_owned(),
    })
}

fn rejected_archivers(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let level = health.feature_level()?;
    let names: Vec<String> = health
        .rejected_archivers()
        .into_iter()
        .map(str::to_owned)
        .collect();
    (!names.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::ArchiverRejected,
        impact: HealthFindingImpact::Notice,
        nodes: Vec::new(),
        cause: format!(
            "An archiver ({}) is rejected, because its version lacks feature level {level}, which the cluster uses",
            names.join("; ")
        ),
        consequence: "Its backups have stopped, and its archive will lack the operations that expire or are dropped meanwhile".to_owned(),
        next: "run `raftctl archive --to URL` of the nodes' version with the same URL, which continues the archive".to_owned(),
    })
}

fn retention(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    // The leader knows the setting of nodes that cannot be reached from here.
    let mut nodes: BTreeMap<u32, bool> = health
        .leader_status()
        .into_iter()
        .flat_map(member::followers)
        .map(|follower| (follower.node, follower.retain_all))
        .collect();
    nodes.extend(health.members.iter().map(|view| (view.node, view.retain_all)));
    let replicators = health
        .members
        .iter()
        .filter_map(|view| Some((view.node, member::replicator_keeps_history(view)?)));
    let replicators: BTreeMap<u32, bool> = replicators.collect();
    let those_with = |keeps_history: bool| {
        let with = |all: &BTreeMap<u32, bool>| -> Vec<u32> {
            all.iter()
                .filter(|(_, has)| **has == keeps_history)
                .map(|(node, _)| *node)
                .collect()
        };
        let nodes = with(&nodes);
        let replicators = with(&replicators);
        let noun = words::pluralize(replicators.len(), "replicator", "replicators");
        let parts = [
            (!nodes.is_empty()).then(|| words::nodes(&nodes)),
            (!replicators.is_empty()).then(|| format!("the {noun} of {}", words::nodes(&replicators))),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join(" and on "))
    };
    let [keeping, dropping] = [true, false].map(those_with);
    let cause = format!(
        "Members differ in their retention: every operation is kept on {}, but not on {}",
        keeping?, dropping?
    );
    let lacks_it = |node: &u32| nodes.get(node) == Some(&false) || replicators.get(node) == Some(&false);
    Some(HealthFinding {
        problem: HealthFindingKind::RetentionDiffers,
        impact: HealthFindingImpact::Notice,
        nodes: nodes.keys().copied().filter(lacks_it).collect(),
        cause,
        consequence:
            "Those drop old operations, so reads and new members may not get the whole history"
                .to_owned(),
        next: "during an upgrade, finish it, because an earlier version drops old operations by default; otherwise remove the --retain \
               flags from all replicators, or give all of them the same cap".to_owned(),
    })
}

fn clocks(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let offsets = health
        .leader_status()
        .into_iter()
        .flat_map(member::followers)
        .filter_map(|follower| Some((follower.clock_offset_micros?, follower.node)));
    let mut offsets: Vec<(i64, u32)> = offsets.chain([(0, health.leader_status()?.node)]).collect();
    offsets.sort_unstable();
    let &(median, _) = offsets.get((offsets.len() - 1) / 2)?;
    offsets.retain(|(offset, _)| offset.abs_diff(median) > CLOCK_OFFSET_MAX_MICROS);
    let described = offsets.iter().map(|(offset, node)| {
        let direction = if *offset > median { "ahead" } else { "behind" };
        format!(
            "that of node {node} is {} {direction}",
            words::time(offset.abs_diff(median) / words::MICROS_PER_MILLI)
        )
    });
    let described: Vec<String> = described.collect();
    (!offsets.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::ClocksDiffer,
        impact: HealthFindingImpact::Notice,
        nodes: offsets.iter().map(|(_, node)| *node).collect(),
        cause: format!("The clocks of the members differ: {}", words::list(&described)),
        consequence: "Operations get the median time of a majority, which is wrong if too many clocks are, and it never goes back".to_owned(),
        next: "synchronize the clocks of the hosts; `timedatectl` shows whether NTP works".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{
        FeatureLevelWait, FeatureLevelWaitKind, MemberProgress, NodeStatus, NotReadyKind,
    };

    use raftlog_proto::v1::{HistoryState, HistoryStatus};

    use super::*;
    use crate::observation::NodeObservation;
    use crate::tests::fixture::{ADVICE, archiver_call, changed, replicator, set_reason};

    /// Five members at feature level 7 that keep everything, of which node 1 leads.
    fn cluster(change: impl Fn(&mut NodeStatus)) -> Vec<NodeObservation> {
        let member = |view: &mut NodeStatus| {
            view.retain_all = true;
            let own = replicator(view);
            own.first_index = 1;
            own.retain_all = true;
            change(view);
        };
        (1..=5).map(|node| changed(node, member)).collect()
    }

    fn found(nodes: &[NodeObservation]) -> Vec<(HealthFindingKind, Vec<u32>)> {
        let findings = crate::findings(&ClusterHealth::new(nodes), ADVICE);
        findings
            .into_iter()
            .map(|finding| (finding.problem, finding.nodes))
            .collect()
    }

    #[test]
    fn members_that_differ_in_retention_are_named() {
        assert_eq!(found(&cluster(|_| {})), []);
        let nodes = cluster(|view| {
            view.retain_all = view.node != 2;
            replicator(view).retain_all = view.node != 4;
        });
        assert_eq!(found(&nodes), [(HealthFindingKind::RetentionDiffers, vec![2, 4])]);
        let cause = retention(&ClusterHealth::new(&nodes)).unwrap().cause;
        assert!(
            cause.ends_with("but not on node 2 and on the replicator of node 4"),
            "{cause}"
        );
    }

    #[test]
    fn upgrade_of_a_cluster_that_has_dropped_operations_is_only_a_notice() {
        for upgraded in 0..=5 {
            let nodes = cluster(|view| {
                let first_index = u64::from(view.node) * 2;
                let keeps_history = view.node <= upgraded;
                view.first_index = first_index;
                view.retain_all = keeps_history;
                view.history = keeps_history.then_some(HistoryStatus {
                    state: HistoryState::InReplicator.into(),
                    node_first_index: 10,
                    ..HistoryStatus::default()
                });
                replicator(view).first_index = first_index;
                replicator(view).retain_all = keeps_history;
            });
            let findings = crate::findings(&ClusterHealth::new(&nodes), ADVICE);
            let found: Vec<_> = findings.iter().map(|it| (it.problem, it.impact)).collect();
            let notice = (HealthFindingKind::RetentionDiffers, HealthFindingImpact::Notice);
            let expected = Vec::from_iter((1..5).contains(&upgraded).then_some(notice));
            assert_eq!(found, expected, "{upgraded} upgraded");
        }
    }

    /// A cluster at level 5, in which these nodes have this version, and the others 0.5.0.
    fn below_served_level(upgraded: &[u32], wait: FeatureLevelWaitKind) -> Vec<NodeObservation> {
        cluster(|view| {
            view.feature_level = 5;
            view.feature_level_wait = Some(wait_of(wait));
            if upgraded.contains(&view.node) {
                set_reason(view, NotReadyKind::FeatureLevel, "serves only from level 6");
            } else {
                view.feature_level_max = 6;
            }
        })
    }

    fn wait_of(kind: FeatureLevelWaitKind) -> FeatureLevelWait {
        FeatureLevelWait {
            kind: kind.into(),
            ..FeatureLevelWait::default()
        }
    }

    #[test]
    fn members_that_do_not_serve_below_level_6_get_one_finding_with_the_command() {
        use HealthFindingImpact::{Degraded, Unavailable};
        assert_eq!(found(&below_served_level(&[], FeatureLevelWaitKind::Command)), []);
        for (upgraded, impact) in [(&[4, 5][..], Degraded), (&[3, 4, 5], Unavailable)] {
            let nodes = below_served_level(upgraded, FeatureLevelWaitKind::Command);
            assert_eq!(
                found(&nodes),
                [(HealthFindingKind::FeatureLevelTooLow, upgraded.to_vec())]
            );
            let finding = level_too_low(&ClusterHealth::new(&nodes)).unwrap();
            assert_eq!(finding.impact, impact);
            assert!(
                finding.next.contains("raftctl feature-level raise"),
                "{finding:?}"
            );
        }
    }

    #[test]
    fn no_command_is_advised_while_the_level_rises_by_itself() {
        let catching_up = cluster(|view| {
            if view.node == 5 {
                view.feature_level = 1;
                set_reason(view, NotReadyKind::FeatureLevel, "serves only from level 6");
            } else {
                view.feature_level = 6;
                view.feature_level_max = 6;
            }
        });
        for (nodes, unready) in [
            (below_served_level(&[1], FeatureLevelWaitKind::OldNode), 1),
            (below_served_level(&[5], FeatureLevelWaitKind::Raising), 5),
            (catching_up, 5),
        ] {
            assert_eq!(found(&nodes), [(HealthFindingKind::NotReady, vec![unready])]);
        }
    }

    #[test]
    fn archiver_that_any_member_rejects_is_named_once() {
        let nodes = cluster(|view| {
            if view.node > 3 {
                view.archiver_calls = vec![archiver_call("backup at 10.0.0.7", 6, 60)];
            }
        });
        assert_eq!(found(&nodes), [(HealthFindingKind::ArchiverRejected, vec![])]);
        let cause = rejected_archivers(&ClusterHealth::new(&nodes)).unwrap().cause;
        assert!(
            cause.contains("(backup at 10.0.0.7)") && cause.contains("level 7"),
            "{cause}"
        );
    }

    #[test]
    fn upgraded_cluster_that_waits_for_the_command_has_only_a_note() {
        let nodes = cluster(|view| {
            view.feature_level = 6;
            view.feature_level_wait = Some(wait_of(FeatureLevelWaitKind::Command));
            view.archiver_calls = vec![archiver_call("backup", 6, 60)];
        });
        assert_eq!(found(&nodes), []);
        let health = ClusterHealth::new(&nodes);
        assert!(!health.is_feature_level_rising());
        let note = level_note(&health).unwrap();
        assert!(
            note.contains("stays at 6") && note.contains("raftctl feature-level raise"),
            "{note}"
        );
    }

    #[test]
    fn level_rises_until_all_members_know_it() {
        let is_rising = |nodes: Vec<_>| ClusterHealth::new(&nodes).is_feature_level_rising();
        assert!(!is_rising(cluster(|_| {})));
        assert!(is_rising(cluster(
            |view| view.feature_level -= u32::from(view.node == 5)
        )));
        assert!(is_rising(cluster(|view| {
            view.feature_level = 6;
            view.feature_level_wait = Some(wait_of(FeatureLevelWaitKind::Raising));
        })));
    }

    #[test]
    fn replicator_of_another_version_is_reported_once() {
        let nodes = cluster(|view| {
            if view.node == 3 {
                replicator(view).connected = false;
                set_reason(view, NotReadyKind::ReplicatorVersion, "in any words");
            }
        });
        assert_eq!(
            found(&nodes),
            [(HealthFindingKind::ReplicatorVersionDiffers, vec![3])]
        );
    }

    #[test]
    fn clock_that_differs_from_most_is_named_even_on_the_leader() {
        const HOUR: i64 = 3_600_000_000;
        for (offsets, expected) in [
            ([0, 9, -9, 900_000], None),
            ([0, HOUR, 0, 0], Some(3)),
            ([HOUR; 4], Some(1)),
        ] {
            let nodes = cluster(|view| {
                let followers = (2_u32..).zip(offsets).map(|(node, offset)| MemberProgress {
                    node,
                    member_id: node.into(),
                    feature_level_max: 7,
                    retain_all: true,
                    clock_offset_micros: Some(offset),
                    ..MemberProgress::default()
                });
                view.progress = followers.collect();
            });
            let expected: Vec<_> = expected
                .map(|node| (HealthFindingKind::ClocksDiffer, vec![node]))
                .into_iter()
                .collect();
            assert_eq!(found(&nodes), expected);
        }
    }

    #[test]
    fn notes_say_where_history_begins_and_what_holds_the_level_back() {
        let notes_of = |change: &dyn Fn(&mut NodeStatus)| notes(&ClusterHealth::new(&cluster(change)));
        assert_eq!(notes_of(&|view| view.retain_all = false), [""; 0]);
        assert_eq!(
            notes_of(&|view| replicator(view).first_index = if view.node == 5 { 70 } else { 1 }),
            [
                "History is complete from index 1 on nodes 1, 2, 3 and 4, from index 70 on node 5; nothing is dropped"
            ]
        );
        let set_later = notes_of(&|view| view.first_index = 40);
        assert!(
            set_later[0].ends_with("new members get it only from index 40"),
            "{set_later:?}"
        );
        let with_old_leader = notes_of(&|view| {
            view.feature_level = 6;
            replicator(view).first_index = 0;
            view.feature_level_max = if view.node == 1 { 6 } else { 7 };
        });
        assert_eq!(
            with_old_leader,
            ["The feature level stays at 6 for now: node 1, the leader, supports no higher level"]
        );
    }

    #[test]
    fn upgrade_can_be_undone_only_if_no_directory_has_had_a_later_level() {
        for kind in [FeatureLevelWaitKind::Delay, FeatureLevelWaitKind::Command] {
            for (level, expected) in [
                (6, "can be undone"),
                (7, "on node 2 has had level 7"),
                (0, "not checked"),
            ] {
                let nodes = cluster(|view| {
                    view.feature_level = 6;
                    view.feature_level_wait = Some(FeatureLevelWait {
                        kind: kind.into(),
                        message: "the leader says that the upgrade can be undone".to_owned(),
                        ..FeatureLevelWait::default()
                    });
                    replicator(view).directory_feature_level = if view.node == 2 { level } else { 6 };
                });
                let note = level_note(&ClusterHealth::new(&nodes)).unwrap();
                assert!(note.contains(expected), "{note}");
                assert_eq!(note.contains("can be undone"), level == 6, "{note}");
            }
        }
    }
}
