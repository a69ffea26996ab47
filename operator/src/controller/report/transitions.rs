//! Selects the changes of a status that deserve an Event.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::EventType;
use raftlog_health::words;

use super::condition::{
    ARCHIVE_BEHIND, CERTIFICATE_EXPIRING, EXECUTOR_FAILING, EXPIRY_HELD_BACK, HIBERNATED, HISTORY_INCOMPLETE,
    OPERATIONS_PARKED, RESTORED, STATE_DIVERGED,
};
use super::conditions::access::OPEN_BY_DEFAULT;
use super::conditions::degraded::NODE_MISSING;
use super::conditions::parked::PARKING_FULL;
use super::conditions::quorum::MAJORITY_ON_ONE_MACHINE;
use super::conditions::restore::{
    ERASURES_NOT_IGNORED, EXPIRY_NOT_IGNORED, NOT_ERASED, RESTORE_FAILED, RESTORE_SKIPPED,
};
use super::conditions::space::{DISK_FULL, LOG_FULL, SNAPSHOTS_FAIL};
use super::disks::{self, DISK_FILLING};
use crate::controller::observe::stored::CustomResourceRejection;
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::plan::fields::FIELDS_LOST;
use crate::controller::plan::images::IMAGE_TOO_OLD;
use crate::controller::plan::served_level::FEATURE_LEVEL_TOO_LOW;
use crate::controller::plan::terminating::VOLUME_TERMINATING;
use crate::controller::view::memory::OOM_KILLED;
use crate::crd::status::{AnnouncedExpiryStatus, RaftClusterStatus};
use crate::text::excerpt;

/// Conditions that are a problem while they are true.
const PROBLEMS: [&str; 11] = [
    "Degraded",
    "QuorumAtRisk",
    "ExecutionLagging",
    EXECUTOR_FAILING,
    OPERATIONS_PARKED,
    STATE_DIVERGED,
    "StorageResizeUnsupported",
    CERTIFICATE_EXPIRING,
    ARCHIVE_BEHIND,
    HISTORY_INCOMPLETE,
    EXPIRY_HELD_BACK,
];
/// Conditions that are a problem while they are false.
const GOALS: [&str; 2] = ["Ready", "Available"];
/// Reasons that are reported even if their condition showed another problem before.
const ALWAYS_REPORTED: [&str; 10] = [
    FIELDS_LOST,
    VOLUME_TERMINATING,
    PARKING_FULL,
    "RolloutStopped",
    IMAGE_TOO_OLD,
    FEATURE_LEVEL_TOO_LOW,
    CANNOT_WATCH,
    "Stopped",
    DISK_FULL,
    LOG_FULL,
];
/// Reasons of Degraded after which another reason is worse.
const MILD: [&str; 5] = [
    OPEN_BY_DEFAULT,
    NODE_MISSING,
    OOM_KILLED,
    SNAPSHOTS_FAIL,
    RESTORE_SKIPPED,
];

/// Whether the last status does not report this rejection.
pub fn is_new_rejection(last: &RaftClusterStatus, rejection: &CustomResourceRejection) -> bool {
    !last.conditions.iter().any(|condition| {
        condition.type_ == "Degraded"
            && condition.status == "True"
            && condition.reason == rejection.reason
            && condition.message == rejection.message
    })
}

/// Type, reason and message of an Event for a new leader or feature level, for volumes that are filling, for the archive,
/// for announced expiry, and for each condition that became true or false.
pub fn transitions(last: &RaftClusterStatus, status: &RaftClusterStatus) -> Vec<(EventType, String, String)> {
    let new_leader = status.leader.as_ref().filter(|_| status.leader != last.leader);
    let leader = new_leader.map(|leader| {
        let term = status.term.unwrap_or_default();
        let message = format!("pod {leader} leads in term {term}");
        (EventType::Normal, "LeaderChanged".to_owned(), message)
    });
    let conditions = status.conditions.iter().filter_map(|condition| {
        let mut conditions = last.conditions.iter();
        let last = conditions.find(|last| last.type_ == condition.type_);
        let (kind, reason) = transition(last, condition)?;
        Some((kind, reason, condition.message.clone()))
    });
    let levels = last.feature_level.zip(status.feature_level);
    let raised = levels.filter(|(from, to)| from < to).map(|(from, to)| {
        let message = format!(
            "the feature level rose from {from} to {to}: images without that level cannot be used any more"
        );
        (EventType::Normal, "FeatureLevelRaised".to_owned(), message)
    });
    let filling = disks::new_warning(last, status);
    let filling = filling.map(|message| (EventType::Warning, DISK_FILLING.to_owned(), message));
    leader
        .into_iter()
        .chain(raised)
        .chain(filling)
        .chain(of_archive(last, status))
        .chain(of_expiry(last, status))
        .chain(conditions)
        .collect()
}

fn of_expiry(last: &RaftClusterStatus, status: &RaftClusterStatus) -> Vec<(EventType, String, String)> {
    let is_new = |announced: &&AnnouncedExpiryStatus| {
        last.announced_expiry
            .iter()
            .all(|known| known.rule != announced.rule)
    };
    let warning = |announced: &AnnouncedExpiryStatus| {
        let message = format!(
            "the rule {} acts from {} on, and removes {} at first; unfiltered replays will then fail unless they skip expired \
             operations. If it is a mistake, correct spec.expire before that time",
            excerpt(&announced.rule),
            announced.time,
            words::count(announced.operations.unsigned_abs(), "operation")
        );
        (EventType::Warning, "ExpiryAnnounced".to_owned(), message)
    };
    status
        .announced_expiry
        .iter()
        .filter(is_new)
        .map(warning)
        .collect()
}

fn of_archive(last: &RaftClusterStatus, status: &RaftClusterStatus) -> Vec<(EventType, String, String)> {
    let Some(archive) = status.archive else {
        return Vec::new();
    };
    let mut events = Vec::new();
    if last.archive.is_none() {
        let message = "the archiver has reached the cluster and the store".to_owned();
        events.push((EventType::Normal, "ArchiveStarted".to_owned(), message));
    }
    let last = last.archive.unwrap_or_default();
    if let Some(index) = archive.gap_index.filter(|index| Some(*index) != last.gap_index) {
        let message = format!(
            "the archive has a gap up to operation {index}, because the replicators dropped operations before they were archived: raise \
             spec.replicator.retention"
        );
        events.push((EventType::Warning, "ArchiveGap".to_owned(), message));
    }
    if let Some(index) = archive
        .snapshot_index
        .filter(|index| Some(*index) != last.snapshot_index)
    {
        let message = format!("the archive has a snapshot after operation {index}");
        events.push((EventType::Normal, "SnapshotArchived".to_owned(), message));
    }
    events
}

fn transition(last: Option<&Condition>, condition: &Condition) -> Option<(EventType, String)> {
    let kind = condition.type_.as_str();
    let reason = condition.reason.as_str();
    if kind == "Degraded" && PROBLEMS.contains(&reason) {
        // Degraded only repeats another condition here, and the Event of that condition is enough.
        return None;
    }
    let is_new = last.is_none_or(|last| last.reason != reason);
    if reason == HIBERNATED {
        return (kind == HIBERNATED && is_new).then(|| (EventType::Normal, reason.to_owned()));
    }
    if kind == RESTORED {
        return match reason {
            RESTORED if is_new => Some((EventType::Normal, reason.to_owned())),
            RESTORE_SKIPPED | RESTORE_FAILED | NOT_ERASED | ERASURES_NOT_IGNORED | EXPIRY_NOT_IGNORED
                if is_new =>
            {
                Some((EventType::Warning, reason.to_owned()))
            }
            _ => None,
        };
    }
    if reason == MAJORITY_ON_ONE_MACHINE {
        return is_new.then(|| (EventType::Warning, reason.to_owned()));
    }
    let is_mild = |last: &Condition| {
        let reason = last.reason.as_str();
        kind == "Degraded" && (MILD.contains(&reason) || PROBLEMS.contains(&reason))
    };
    let is_worse =
        |last: &Condition| last.reason != reason && (ALWAYS_REPORTED.contains(&reason) || is_mild(last));
    if kind == "Available" && is_new && ALWAYS_REPORTED.contains(&reason) && condition.status == "False" {
        return Some((EventType::Warning, "NotAvailable".to_owned()));
    }
    let last = last.filter(|last| GOALS.contains(&kind) || !is_worse(last));
    let was = last.is_some_and(|last| last.status == "True");
    match (condition.status.as_str(), was) {
        ("True", false) if PROBLEMS.contains(&kind) => Some((EventType::Warning, kind.to_owned())),
        ("True", false) if GOALS.contains(&kind) => Some((EventType::Normal, kind.to_owned())),
        ("False", true) if GOALS.contains(&kind) => Some((EventType::Warning, format!("Not{kind}"))),
        // The time of this Event tells users how long the failure lasted.
        ("False", true) if kind == EXECUTOR_FAILING => {
            Some((EventType::Normal, "ExecutorRecovered".to_owned()))
        }
        ("False", true) if kind == ARCHIVE_BEHIND && reason == "UpToDate" => {
            Some((EventType::Normal, "ArchiveRecovered".to_owned()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::crd::status::ArchiveStatus;

    fn with_condition(kind: &str, status: &str, reason: &str) -> RaftClusterStatus {
        let condition = Condition {
            type_: kind.into(),
            status: status.into(),
            reason: reason.into(),
            message: "message".into(),
            observed_generation: None,
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
        };
        RaftClusterStatus {
            conditions: vec![condition],
            ..RaftClusterStatus::default()
        }
    }

    #[test]
    fn conditions_that_became_true_or_false_are_reported() {
        for (kind, last, next, expected) in [
            ("Ready", ("False", "A"), ("True", "B"), &["Ready"][..]),
            ("Ready", ("True", "A"), ("False", "B"), &["NotReady"]),
            ("Ready", ("True", "A"), ("Unknown", "B"), &[]),
            (
                "Available",
                ("True", "A"),
                ("False", "DiskFull"),
                &["NotAvailable"],
            ),
            (
                "Available",
                ("False", "NoLeader"),
                ("False", "DiskFull"),
                &["NotAvailable"],
            ),
            (
                "Available",
                ("False", "A"),
                ("False", "LogFull"),
                &["NotAvailable"],
            ),
            ("Available", ("False", "DiskFull"), ("False", "DiskFull"), &[]),
            ("Available", ("False", "DiskFull"), ("False", "NoLeader"), &[]),
            ("Ready", ("Unknown", "A"), ("False", "B"), &[]),
            ("Degraded", ("False", "A"), ("True", "B"), &["Degraded"]),
            ("Degraded", ("True", "A"), ("True", "B"), &[]),
            ("Degraded", ("True", "A"), ("True", "CannotWatch"), &["Degraded"]),
            ("Degraded", ("True", "CannotWatch"), ("True", "CannotWatch"), &[]),
            (
                "Degraded",
                ("True", "A"),
                ("True", "RolloutStopped"),
                &["Degraded"],
            ),
            ("Degraded", ("True", "A"), ("False", "B"), &[]),
            // A condition of its own reports the problem.
            ("Degraded", ("False", "A"), ("True", "ExecutorFailing"), &[]),
            // A worse problem follows.
            (
                "Degraded",
                ("True", "ExecutorFailing"),
                ("True", "QuorumLost"),
                &["Degraded"],
            ),
            (
                "Degraded",
                ("True", "NodeMissing"),
                ("True", "QuorumLost"),
                &["Degraded"],
            ),
            ("Degraded", ("True", "A"), ("True", "DiskFull"), &["Degraded"]),
            ("Degraded", ("True", "NodeMissing"), ("True", "NodeMissing"), &[]),
            ("Degraded", ("True", "NodeMissing"), ("False", "Fine"), &[]),
            ("Progressing", ("False", "A"), ("True", "B"), &[]),
            (
                "QuorumAtRisk",
                ("False", "VotersLive"),
                ("False", "MajorityOnOneMachine"),
                &["MajorityOnOneMachine"],
            ),
            (
                "QuorumAtRisk",
                ("False", "MajorityOnOneMachine"),
                ("False", "MajorityOnOneMachine"),
                &[],
            ),
            (
                "ExecutorFailing",
                ("False", "A"),
                ("True", "Failing"),
                &["ExecutorFailing"],
            ),
            (
                "ExecutorFailing",
                ("True", "Failing"),
                ("True", "ImagePullBackOff"),
                &[],
            ),
            (
                "ExecutorFailing",
                ("True", "Failing"),
                ("True", "Stopped"),
                &["ExecutorFailing"],
            ),
            (
                "ExecutorFailing",
                ("True", "Stopped"),
                ("False", "A"),
                &["ExecutorRecovered"],
            ),
            (
                "ArchiveBehind",
                ("True", "Behind"),
                ("False", "UpToDate"),
                &["ArchiveRecovered"],
            ),
            ("ArchiveBehind", ("True", "Behind"), ("False", "NoArchive"), &[]),
            ("ExecutorFailing", ("Unknown", "A"), ("False", "B"), &[]),
            (
                "StateDiverged",
                ("False", "NoneDiffers"),
                ("True", "ResultsDiffer"),
                &["StateDiverged"],
            ),
            (
                "StateDiverged",
                ("True", "ResultsDiffer"),
                ("True", "ResultsDiffer"),
                &[],
            ),
        ] {
            let last = with_condition(kind, last.0, last.1);
            let next = with_condition(kind, next.0, next.1);
            let reasons: Vec<String> = transitions(&last, &next)
                .into_iter()
                .map(|(_, reason, _)| reason)
                .collect();
            assert_eq!(reasons, expected, "{last:?} {next:?}");
        }
    }

    #[test]
    fn news_of_the_archive_are_reported_once() {
        let mut last = RaftClusterStatus::default();
        for (snapshot_index, gap_index, expected) in [
            (None, None, &["ArchiveStarted"][..]),
            (Some(5), None, &["SnapshotArchived"]),
            (Some(5), Some(9), &["ArchiveGap"]),
            (Some(5), Some(9), &[]),
        ] {
            let archive = Some(ArchiveStatus {
                snapshot_index,
                gap_index,
                ..ArchiveStatus::default()
            });
            let next = RaftClusterStatus {
                archive,
                ..RaftClusterStatus::default()
            };
            let reasons: Vec<_> = transitions(&last, &next)
                .into_iter()
                .map(|(_, reason, _)| reason)
                .collect();
            assert_eq!(reasons, expected, "{archive:?}");
            last = next;
        }
    }

    #[test]
    fn a_raise_of_the_feature_level_is_reported() {
        let at = |feature_level| RaftClusterStatus {
            feature_level,
            ..RaftClusterStatus::default()
        };
        for (last, events) in [(None, 0), (Some(1), 1), (Some(3), 0)] {
            assert_eq!(transitions(&at(last), &at(Some(3))).len(), events, "{last:?}");
        }
    }

    #[test]
    fn a_refusal_is_reported_once() {
        let rejection = |reason, message: &str| CustomResourceRejection {
            reason,
            message: message.to_owned(),
        };
        let last = with_condition("Degraded", "True", "InvalidSpec");
        for (rejection, expected) in [
            (rejection("InvalidSpec", "message"), false),
            (rejection("InvalidSpec", "other"), true),
            (rejection("RecordDamaged", "message"), true),
        ] {
            assert_eq!(is_new_rejection(&last, &rejection), expected, "{rejection:?}");
        }
        assert!(is_new_rejection(
            &RaftClusterStatus::default(),
            &rejection("InvalidSpec", "message")
        ));
    }
}
