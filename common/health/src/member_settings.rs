//! Compares a learner's executor and cap with those of the voters. A difference is usually a forgotten flag. As a voter, that member would
//! count events as executed that it has not delivered, or drop events that the others keep.

use std::fmt;
use std::time::Duration;

use raftlog_proto::ReportedExecutorKind;
use raftlog_proto::v1::{ExecutorStatus, NodeStatus, RetentionCap};

/// Why a learner is promoted only by force.
#[derive(Debug, PartialEq, Eq)]
pub enum LearnerSettingsObstacle {
    /// The learner's replicator has not reported its settings, or that of no voter has. The text says which.
    NotReported(String),
    /// No voter has the learner's settings. The text says how it differs from the most similar one.
    Differs(String),
    /// All keep their history, and the learner's begins later than that of every voter, as after a start with a cap. As the leader, it
    /// would miss schedules, and could not check conditions.
    ShortHistory(String),
}

/// Checks that at least one of these voters has the learner's executor and cap, and that one has no longer history.
pub fn learner_settings_obstacle<'a>(
    learner: &NodeStatus,
    voters: impl IntoIterator<Item = &'a NodeStatus>,
) -> Option<LearnerSettingsObstacle> {
    let Some(own) = ReplicatorSettings::of(learner) else {
        let why = format!(
            "the replicator of node {} has not reported its executor",
            learner.node
        );
        return Some(LearnerSettingsObstacle::NotReported(why));
    };
    let voters: Vec<&NodeStatus> = voters.into_iter().collect();
    let needs_history = voters
        .iter()
        .any(|voter| voter.schedules.is_some() || voter.expiry.is_some());
    let compared = voters.iter().filter_map(|voter| {
        let differences = own.differences(&ReplicatorSettings::of(voter)?, needs_history);
        Some((voter.node, differences))
    });
    let Some((voter, differences)) = compared.min_by_key(|(_, differences)| differences.len()) else {
        let why = format!(
            "no voter has reported an executor to compare with that of node {}",
            learner.node
        );
        return Some(LearnerSettingsObstacle::NotReported(why));
    };
    if differences.is_empty() {
        return short_history(learner, &voters);
    }
    let (of_learner, of_voter): (Vec<String>, Vec<String>) = differences.into_iter().unzip();
    Some(LearnerSettingsObstacle::Differs(format!(
        "node {} has {}, but voter {voter} has {}",
        learner.node,
        of_learner.join(" and "),
        of_voter.join(" and ")
    )))
}

fn short_history(learner: &NodeStatus, voters: &[&NodeStatus]) -> Option<LearnerSettingsObstacle> {
    let first_kept = |status: &NodeStatus| {
        let replicator = status.replicator.as_ref()?;
        replicator.retain_all.then_some(replicator.first_index)
    };
    let own = first_kept(learner)?;
    let reported = voters
        .iter()
        .filter(|voter| ReplicatorSettings::of(voter).is_some());
    let of_voters: Option<Vec<u64>> = reported.map(|voter| first_kept(voter)).collect();
    let latest = of_voters?.into_iter().max()?;
    (own > latest).then(|| {
        LearnerSettingsObstacle::ShortHistory(format!(
            "the history of node {} begins at index {own}, but the voters have the events from index {latest} on",
            learner.node
        ))
    })
}

struct ReplicatorSettings<'a> {
    executor: &'a ExecutorStatus,
    retention: ReportedRetention,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReportedRetention {
    KeepsHistory,
    Cap(RetentionCap),
    /// A member of 0.5.0 without `--retain-all` does not report whether it has a cap.
    Drops,
}

impl<'a> ReplicatorSettings<'a> {
    fn of(status: &'a NodeStatus) -> Option<Self> {
        let replicator = status.replicator.as_ref()?;
        let executor = replicator.executor.as_ref()?;
        let retention = if replicator.retain_all {
            ReportedRetention::KeepsHistory
        } else {
            replicator
                .cap
                .map_or(ReportedRetention::Drops, ReportedRetention::Cap)
        };
        Some(Self { executor, retention })
    }

    /// For each difference, the setting of this learner and that of the voter. `needs_history` says that the cluster has schedules or
    /// expiry, which a voter that drops events would turn off.
    fn differences(&self, voter: &Self, needs_history: bool) -> Vec<(String, String)> {
        let mut differences = Vec::new();
        let both_deliver_nothing = self.executor.delivers_nothing() && voter.executor.delivers_nothing();
        if self.executor.kind != voter.executor.kind && !both_deliver_nothing {
            differences.push((self.executor_phrase(), voter.executor_phrase()));
        }
        if self.executor.on_leader != voter.executor.on_leader {
            differences.push((self.placement_flag(), voter.placement_flag()));
        }
        let is_alike = match (self.retention, voter.retention) {
            (ReportedRetention::Drops, ReportedRetention::KeepsHistory) => !needs_history,
            (ReportedRetention::Drops, _) | (_, ReportedRetention::Drops) => true,
            (own, other) => own == other,
        };
        if !is_alike {
            differences.push((self.retention.to_string(), voter.retention.to_string()));
        }
        differences
    }

    fn executor_phrase(&self) -> String {
        match self.executor.known_kind() {
            Some(ReportedExecutorKind::Log) => "the default executor (log)".to_owned(),
            _ => format!("--executor {}", self.executor.kind),
        }
    }

    fn placement_flag(&self) -> String {
        let placement = if self.executor.on_leader {
            "leader"
        } else {
            "every-node"
        };
        format!("--execute-on {placement}")
    }
}

impl fmt::Display for ReportedRetention {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeepsHistory => formatter.write_str("no cap"),
            Self::Cap(cap) => write!(formatter, "the cap {}", cap_flags(cap)),
            Self::Drops => formatter.write_str("an earlier version that drops old events"),
        }
    }
}

/// The flags that give a replicator this cap.
fn cap_flags(cap: &RetentionCap) -> String {
    let age = cap.age_milliseconds.map(Duration::from_millis);
    let flags = [
        cap.operations.map(|count| format!("--retain-operations {count}")),
        age.map(|age| {
            format!(
                "--retain-age {}",
                humantime::format_duration(age).to_string().replace(' ', "")
            )
        }),
        cap.bytes
            .map(|bytes| format!("--retain-bytes {}", exact_size(bytes))),
    ];
    let flags: Vec<String> = flags.into_iter().flatten().collect();
    if flags.is_empty() {
        "--retain-all=false".to_owned()
    } else {
        flags.join(" ")
    }
}

/// A size that is not rounded, because two caps may differ by little.
fn exact_size(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = units
        .into_iter()
        .find(|(size, _)| bytes > 0 && bytes.is_multiple_of(*size));
    unit.map_or_else(
        || bytes.to_string(),
        |(size, name)| format!("{}{name}", bytes / size),
    )
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorStatus, ReplicatorStatus, ScheduleStatus};

    use super::ReportedRetention::{Cap, Drops, KeepsHistory};
    use super::*;

    fn member(node: u32, kind: &str, retention: ReportedRetention) -> NodeStatus {
        let replicator = ReplicatorStatus {
            executor: Some(ExecutorStatus {
                kind: kind.trim_end_matches(" on leader").to_owned(),
                on_leader: kind.ends_with(" on leader"),
                ..ExecutorStatus::default()
            }),
            retain_all: retention == KeepsHistory,
            cap: match retention {
                Cap(cap) => Some(cap),
                KeepsHistory | Drops => None,
            },
            ..ReplicatorStatus::default()
        };
        NodeStatus {
            node,
            replicator: Some(replicator),
            ..NodeStatus::default()
        }
    }

    fn cap_of(bytes: u64) -> ReportedRetention {
        Cap(RetentionCap {
            bytes: Some(bytes),
            ..RetentionCap::default()
        })
    }

    fn difference(learner: &NodeStatus, voters: &[NodeStatus]) -> Option<String> {
        learner_settings_obstacle(learner, voters).map(|obstacle| match obstacle {
            LearnerSettingsObstacle::Differs(text) | LearnerSettingsObstacle::ShortHistory(text) => text,
            LearnerSettingsObstacle::NotReported(text) => panic!("{text}"),
        })
    }

    #[test]
    fn refusal_names_what_differs() {
        let voters = [member(1, "http on leader", KeepsHistory)];
        for (learner, expected) in [
            (member(4, "http on leader", KeepsHistory), None),
            (
                member(4, "http", KeepsHistory),
                Some("node 4 has --execute-on every-node, but voter 1 has --execute-on leader"),
            ),
            (
                member(4, "exec on leader", cap_of(2 << 30)),
                Some(
                    "node 4 has --executor exec and the cap --retain-bytes 2GiB, but voter 1 has --executor http and no cap",
                ),
            ),
        ] {
            assert_eq!(difference(&learner, &voters).as_deref(), expected);
        }
    }

    #[test]
    fn none_and_log_are_the_same_and_caps_have_to_be_equal() {
        let voters = [member(1, "none", cap_of(1_000))];
        assert_eq!(difference(&member(4, "log", cap_of(1_000)), &voters), None);
        for other in [cap_of(1_001), Cap(RetentionCap::default()), KeepsHistory] {
            assert!(difference(&member(4, "log", other), &voters).is_some());
        }
    }

    #[test]
    fn one_voter_with_the_same_settings_suffices() {
        let voters = [member(1, "http", KeepsHistory), member(2, "log", cap_of(1))];
        assert_eq!(difference(&member(4, "log", cap_of(1)), &voters), None);
        assert!(difference(&member(4, "log", KeepsHistory), &voters).is_some());
    }

    #[test]
    fn cap_that_is_not_reported_counts_only_where_it_would_turn_features_off() {
        for retention in [KeepsHistory, cap_of(1), Drops] {
            assert_eq!(
                difference(&member(4, "log", retention), &[member(1, "log", Drops)]),
                None
            );
            assert_eq!(
                difference(&member(4, "log", Drops), &[member(1, "log", retention)]),
                None
            );
        }
        let with_schedules = NodeStatus {
            schedules: Some(ScheduleStatus::default()),
            ..member(1, "none", KeepsHistory)
        };
        assert!(difference(&member(4, "none", Drops), &[with_schedules]).is_some());
    }

    #[test]
    fn history_may_not_begin_later_than_that_of_every_voter() {
        let from = |first_index, retention| {
            let mut status = member(4, "log", retention);
            status.replicator.as_mut().unwrap().first_index = first_index;
            status
        };
        let learner = from(50, KeepsHistory);
        let voters = [from(1, KeepsHistory), from(9, KeepsHistory)];
        assert_eq!(
            difference(&learner, &voters).as_deref(),
            Some("the history of node 4 begins at index 50, but the voters have the events from index 9 on")
        );
        for other in [from(50, KeepsHistory), from(1, Drops)] {
            assert_eq!(difference(&learner, &[from(1, KeepsHistory), other]), None);
        }
    }

    #[test]
    fn nothing_is_assumed_about_a_replicator_that_has_not_reported() {
        let known = member(1, "log", KeepsHistory);
        let unknown = NodeStatus::default();
        for (learner, voter) in [(&known, &unknown), (&unknown, &known)] {
            let obstacle = learner_settings_obstacle(learner, [voter]);
            assert!(matches!(obstacle, Some(LearnerSettingsObstacle::NotReported(_))));
        }
        assert_eq!(learner_settings_obstacle(&known, [&unknown, &known]), None);
    }
}
