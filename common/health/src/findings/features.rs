//! The feature level, the history that members keep, and their clocks.

use std::collections::{BTreeMap, BTreeSet};

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::ClusterHealth,
    history,
    member::{self, has_old_replicator},
    words,
};

/// Clocks that are further from the median are reported, as by the alert `RaftClocksDiffer`.
const CLOCK_OFFSET_MAX_MICROS: u64 = 1_000_000;
/// The level for which `NodeStatus.feature_gate` waits.
const GATED_LEVEL: u32 = 6;

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let findings = [
        old_replicators(health),
        old_archiver(health),
        rejected_archiver(health),
        waiting_flags(health),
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
    let is_kept = health.members.iter().copied().all(member::retains_all);
    if *starts.keys().next_back()? == 1 && !is_kept {
        return None;
    }
    let oldest = *starts.keys().next()?;
    let starts = starts
        .iter()
        .map(|(first, nodes)| format!("from index {first} on {}", words::nodes(nodes)));
    // A new member begins where the history of a node begins, which may have dropped more than its replicator before the flag was set.
    let passed_on = health.members.iter().map(|view| view.first_index).min()?;
    let future = if !is_kept {
        "old operations are dropped".to_owned()
    } else if passed_on > oldest {
        format!("--retain-all keeps it, but new members get it only from index {passed_on}")
    } else {
        "--retain-all keeps it".to_owned()
    };
    Some(format!(
        "History is complete {}; {future}",
        starts.collect::<Vec<_>>().join(", ")
    ))
}

fn old_replicators(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let affected = || health.members.iter().filter(|view| has_old_replicator(view));
    let level = affected().next()?.feature_level;
    let nodes: Vec<u32> = affected().map(|view| view.node).collect();
    Some(HealthFinding {
        problem: HealthFindingKind::OldReplicator,
        impact: HealthFindingImpact::Degraded,
        cause: format!(
            "The {} of {} {} not support feature level {level}, which the cluster uses",
            words::pluralize(nodes.len(), "replicator", "replicators"),
            words::nodes(&nodes),
            words::pluralize(nodes.len(), "does", "do"),
        ),
        nodes,
        consequence: "It gets no operations, so it executes and serves nothing new; its node still votes and stores entries".to_owned(),
        next: "upgrade `raft-replicator` to the version of its node".to_owned(),
    })
}

fn old_archiver(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let gate = health.leader_status()?.feature_gate.as_ref()?;
    (!gate.old_archiver.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::OldArchiver,
        impact: HealthFindingImpact::Notice,
        nodes: Vec::new(),
        cause: format!("The features of level 6 wait, because {}", gate.old_archiver),
        consequence:
            "Nothing expires, and consumers can use neither limits, postponing nor the pool of open queues"
                .to_owned(),
        next: "run `raftctl archive --to URL` of this version instead of the old archiver".to_owned(),
    })
}

fn rejected_archiver(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let name = &health.leader_status()?.rejected_archiver;
    (!name.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::ArchiverRejected,
        impact: HealthFindingImpact::Notice,
        nodes: Vec::new(),
        cause: format!(
            "An archiver of version 0.4.0 or earlier ({name}) is rejected, because the cluster has used a feature of level {GATED_LEVEL}"
        ),
        consequence: "Its backups have stopped, and its archive will lack the operations that expire or are dropped meanwhile".to_owned(),
        next: "run `raftctl archive --to URL` of this version with the same URL, which continues the archive".to_owned(),
    })
}

/// Flags that wait for the raise of the level.
fn waiting_flags(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let leader = health.leader_status()?;
    let waiting = health.members.iter().flat_map(|view| {
        let flags = view.feature_gate.iter().flat_map(|gate| &gate.waiting_flags);
        flags.map(|flag| (view.node, flag.clone()))
    });
    let (nodes, flags): (BTreeSet<u32>, BTreeSet<String>) = waiting.unzip();
    let nodes = Vec::from_iter(nodes);
    let flags = Vec::from_iter(flags);
    (!flags.is_empty() && leader.feature_level < GATED_LEVEL).then(|| HealthFinding {
        problem: HealthFindingKind::FlagWaits,
        impact: HealthFindingImpact::Notice,
        cause: format!(
            "{} on {} {} feature level {GATED_LEVEL}, and the cluster has level {}",
            words::list(&flags),
            words::nodes(&nodes),
            words::pluralize(flags.len(), "needs", "need"),
            leader.feature_level
        ),
        nodes,
        consequence: "Such a flag has no effect until the level is raised".to_owned(),
        next: "see `raftctl feature-level`, upgrade the archiver, and finalize the upgrade with `raftctl feature-level raise`".to_owned(),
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
        .filter_map(|view| Some((view.node, member::replicator_retains_all(view)?)));
    let replicators: BTreeMap<u32, bool> = replicators.collect();
    let those_with = |retain_all: bool| {
        let with = |all: &BTreeMap<u32, bool>| -> Vec<u32> {
            all.iter()
                .filter(|(_, has)| **has == retain_all)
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
    let [with_flag, without_flag] = [true, false].map(those_with);
    let cause = format!(
        "Members differ in --retain-all: it is set on {}, but not on {}",
        with_flag?, without_flag?
    );
    let lacks_it = |node: &u32| nodes.get(node) == Some(&false) || replicators.get(node) == Some(&false);
    Some(HealthFinding {
        problem: HealthFindingKind::RetentionDiffers,
        impact: HealthFindingImpact::Notice,
        nodes: nodes.keys().copied().filter(lacks_it).collect(),
        cause,
        consequence:
            "Those without it drop old operations, so reads and new members may not get the whole history"
                .to_owned(),
        next: "give --retain-all to all nodes and replicators, or --retain-all=false to all".to_owned(),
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
    use raftlog_proto::v1::{FeatureLevelWait, FeatureLevelWaitKind, MemberProgress, NodeStatus};

    use super::*;
    use crate::observation::NodeObservation;
    use crate::tests::fixture::{ADVICE, changed, replicator};

    /// Five members at feature level 3 that keep everything, of which node 1 leads.
    fn cluster(change: impl Fn(&mut NodeStatus)) -> Vec<NodeObservation> {
        let member = |view: &mut NodeStatus| {
            view.feature_level = 3;
            view.feature_level_max = 3;
            view.retain_all = true;
            let own = replicator(view);
            own.feature_level_max = 3;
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
            replicator(view).retain_all = view.node < 4;
            replicator(view).feature_level_max = if view.node == 5 { 0 } else { 3 };
        });
        assert_eq!(found(&nodes), [(HealthFindingKind::RetentionDiffers, vec![2, 4])]);
        let cause = retention(&ClusterHealth::new(&nodes)).unwrap().cause;
        assert!(
            cause.ends_with("but not on node 2 and on the replicator of node 4"),
            "{cause}"
        );
    }

    #[test]
    fn flags_wait_for_the_level_and_then_for_an_old_archiver() {
        for (level, old_archiver, expected) in [
            (5, "", (HealthFindingKind::FlagWaits, vec![2])),
            (
                6,
                "an archiver has called",
                (HealthFindingKind::OldArchiver, vec![]),
            ),
        ] {
            let nodes = cluster(|view| {
                view.feature_level = level;
                replicator(view).feature_level_max = level;
                let flag = (view.node == 2).then(|| "--open-queues-max".to_owned());
                view.feature_gate = Some(raftlog_proto::v1::FeatureGateStatus {
                    old_archiver: old_archiver.to_owned(),
                    waiting_flags: flag.into_iter().collect(),
                });
            });
            assert_eq!(found(&nodes), [expected]);
        }
    }

    #[test]
    fn old_replicator_is_reported_once() {
        let nodes = cluster(|view| {
            if view.node == 3 {
                replicator(view).feature_level_max = 1;
                replicator(view).connected = false;
                view.not_ready_reasons = vec![raftlog_proto::v1::NotReadyReason {
                    kind: raftlog_proto::v1::NotReadyKind::Recovering.into(),
                    message: "its replicator is too old".to_owned(),
                }];
            }
        });
        assert_eq!(found(&nodes), [(HealthFindingKind::OldReplicator, vec![3])]);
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
                    feature_level_max: 3,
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
                "History is complete from index 1 on nodes 1, 2, 3 and 4, from index 70 on node 5; --retain-all keeps it"
            ]
        );
        let set_later = notes_of(&|view| view.first_index = 40);
        assert!(
            set_later[0].ends_with("new members get it only from index 40"),
            "{set_later:?}"
        );
        let with_old_leader = notes_of(&|view| {
            view.feature_level = 1;
            replicator(view).first_index = 0;
            view.feature_level_max = if view.node == 1 { 1 } else { 3 };
        });
        assert_eq!(
            with_old_leader,
            ["The feature level stays at 1 for now: node 1, the leader, supports no higher level"]
        );
    }

    #[test]
    fn upgrade_can_be_undone_only_if_no_directory_has_had_a_later_level() {
        for kind in [FeatureLevelWaitKind::Delay, FeatureLevelWaitKind::Command] {
            for (level, expected) in [
                (3, "can be undone"),
                (5, "on node 2 has had level 5"),
                (0, "not checked"),
            ] {
                let nodes = cluster(|view| {
                    view.feature_level_max = 5;
                    view.feature_level_wait = Some(FeatureLevelWait {
                        kind: kind.into(),
                        message: "an old leader says that the upgrade can be undone".to_owned(),
                        ..FeatureLevelWait::default()
                    });
                    replicator(view).directory_feature_level = if view.node == 2 { level } else { 3 };
                });
                let note = level_note(&ClusterHealth::new(&nodes)).unwrap();
                assert!(note.contains(expected), "{note}");
                assert_eq!(note.contains("can be undone"), level == 3, "{note}");
            }
        }
    }
}
