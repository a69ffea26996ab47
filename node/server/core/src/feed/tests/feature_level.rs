//! The feature level that a replicator is told, and a replicator of another version.

use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::Payload;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_replicate_log::version::VersionMismatch;

use super::{cluster, empty_position, log, operation_at, other_operation, position, push, started, view};
use crate::api::ToReplicator;
use crate::feed::{FeedStep, FeedView, ReplicatorFeed};

/// Two operations, and then a raise to each of these levels. The operations are committed.
fn raised_to(levels: &[FeatureLevel]) -> ReplicaLog {
    let mut log = log(2);
    log.commit_to(log.last().index);
    for &level in levels {
        push(&mut log, 1, Payload::FeatureLevel(level));
    }
    log
}

fn kinds(steps: &[FeedStep]) -> Vec<String> {
    let kind = |step: &FeedStep| match step {
        FeedStep::Send(ToReplicator::FeatureLevel(level)) => format!("level {level}"),
        FeedStep::Send(ToReplicator::Start { .. }) => "start".to_owned(),
        FeedStep::Send(ToReplicator::Feed(operations)) => {
            format!("commit {}", operations.ends().unwrap()[1].1)
        }
        other => format!("{other:?}"),
    };
    let is_relevant = |step: &&_| !matches!(step, FeedStep::Send(ToReplicator::SealHistory { .. }));
    steps.iter().filter(is_relevant).map(kind).collect()
}

#[test]
fn level_precedes_the_start_of_each_stream_and_follows_only_a_committed_raise() {
    let mut log = raised_to(&[FeatureLevel::SERVED_MIN, FeatureLevel::LATEST]);
    log.commit_to(log.last().index - 1);
    let (mut feed, steps) = started(empty_position(), &log, OperationIndex(1));
    assert_eq!(kinds(&steps), ["level 6", "start", "commit 1"]);
    assert!(feed.poll(view(&log, OperationIndex(1))).is_empty());
    log.commit_to(log.last().index);
    let latest = format!("level {}", FeatureLevel::LATEST);
    let delayed = FeedView {
        may_delay: true,
        ..view(&log, OperationIndex(2))
    };
    assert_eq!(
        kinds(&feed.poll(delayed)),
        [latest.as_str()],
        "it is not delayed with the operations"
    );
    assert_eq!(kinds(&feed.poll(view(&log, OperationIndex(2)))), ["commit 2"]);
    feed.closed();
    feed.opened();
    feed.position(empty_position(), false);
    assert_eq!(
        kinds(&feed.poll(view(&log, OperationIndex(2)))),
        [&latest, "start", "commit 2"]
    );
}

#[test]
fn restarted_node_tells_no_level_while_its_replicator_may_have_passed_a_raise() {
    for (levels, expected) in [
        (&[FeatureLevel::SERVED_MIN][..], &["level 6", "start"][..]),
        (&[FeatureLevel::SERVED_MIN, FeatureLevel::LATEST], &["start"]),
    ] {
        let log = raised_to(levels);
        let last = operation_at(&log, OperationIndex(2));
        let (_, steps) = started(position(last), &log, OperationIndex(1));
        assert_eq!(kinds(&steps), expected, "{levels:?}");
    }
}

#[test]
fn replicator_that_is_ahead_of_the_log_is_told_no_level() {
    let mut log = raised_to(&[FeatureLevel::SERVED_MIN]);
    log.commit_to(LogIndex(4));
    let ahead = other_operation(OperationIndex(9));
    let (_, steps) = started(position(ahead), &log, OperationIndex(2));
    assert_eq!(kinds(&steps), ["start"]);
}

#[test]
fn other_version_is_shown_until_the_next_attempt_has_another_outcome() {
    let mismatch = VersionMismatch::check_replicator("0.6.0", None).unwrap_err();
    for outcome in [ReplicatorFeed::opened, ReplicatorFeed::closed] {
        let mut feed = ReplicatorFeed::new(cluster(1));
        feed.met_other_version(mismatch.clone());
        assert_eq!(feed.version_mismatch(), Some(&mismatch));
        assert_eq!(feed.replicator_level(), None);
        assert!(feed.poll(view(&log(2), OperationIndex(2))).is_empty());
        outcome(&mut feed);
        assert_eq!(feed.version_mismatch(), None);
    }
}
