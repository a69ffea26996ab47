//! The leader takes batches of due schedules from its replicator.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
use raftlog_model::submission::SubmissionOperations;
use raftlog_proto::v1::ScheduleWalkObstacle;
use raftlog_replicate_log::proposal::{AppendRejection, ProposalOutcome, ProposedChange};
use raftlog_replicate_log::schedule::ScheduleFiring;
use raftlog_replicate_log::schedule_batch::DueScheduleBatch;
use raftlog_time::UnixMicros;

use super::expiry::leader_with_a_rule;
use super::node::{config, empty_disk, last_answer, proposed};
use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::{FromReplicator, NodeInput};

fn firing(name: &str, due_micros: u64) -> ScheduleFiring {
    let operation = |subject: &str| {
        (
            EncodedSubjectAndHeaders::new(subject, []).unwrap(),
            Bytes::from_static(b"x"),
        )
    };
    let operations = [operation(&format!("$schedule/a#{name}")), operation("a")];
    ScheduleFiring {
        due_time: UnixMicros(due_micros),
        submitter: SubmitterIdentity::default(),
        operations: SubmissionOperations::new(&operations).unwrap(),
    }
}

/// Sends a batch through its encoding. Returns the outcome and the end of the log, if the node responds.
fn send_batch(
    pod: &mut NodeReplicatorFixture,
    epoch: u64,
    firings: Vec<ScheduleFiring>,
) -> Option<(ProposalOutcome, u64)> {
    let batch = DueScheduleBatch {
        firings,
        ..DueScheduleBatch::default()
    };
    send(pod, epoch, batch)
}

fn send(
    pod: &mut NodeReplicatorFixture,
    epoch: u64,
    batch: DueScheduleBatch,
) -> Option<(ProposalOutcome, u64)> {
    let message = proposed(epoch, ProposedChange::Firings(batch));
    pod.node.to_replicator.clear();
    pod.node
        .replicator_message(FromReplicator::decode(message.encode()).unwrap());
    last_answer(&pod.node).map(|answer| (answer.outcome, answer.log_end.index.0))
}

#[test]
fn batch_passes_a_changed_schedule_and_ends_at_an_early_one() {
    let mut pod = leader_with_a_rule();
    let firings = vec![
        firing("a", 0),
        firing("a", 0),
        firing("b", 0),
        firing("c", u64::MAX),
        firing("d", 0),
    ];
    assert_eq!(send_batch(&mut pod, 0, firings.clone()), None);
    assert_eq!(
        send_batch(&mut pod, 1, firings),
        Some((ProposalOutcome::PartlyCommitted(3, AppendRejection::Early), 4))
    );
    let counts = pod.status().firings;
    assert_eq!((counts.fired, counts.retried_batches), (2, 1));
}

#[test]
fn replicator_that_may_drop_settings_causes_one_warning_and_an_obstacle() {
    let mut dropping =
        NodeReplicatorFixture::start(config(1), empty_disk(), MockReplicator::default()).unwrap();
    dropping.node.handle(NodeInput::RaiseFeatureLevel);
    for (mut pod, expected) in [(leader_with_a_rule(), 0), (dropping, 1)] {
        for _ in 0..2 {
            send_batch(&mut pod, 1, Vec::new()).unwrap();
        }
        let warnings = pod
            .node
            .notices
            .iter()
            .filter(|it| it.contains("may lose schedules"));
        assert_eq!(warnings.count(), expected);
        let obstacle = pod.status().schedules.unwrap().obstacle;
        assert_eq!(obstacle.matches("has a cap").count(), expected);
    }
}

#[test]
fn lateness_grows_while_the_replicator_is_silent() {
    let mut pod = leader_with_a_rule();
    assert_eq!(pod.status().schedules, None);
    send_batch(&mut pod, 1, Vec::new());
    assert_eq!(pod.status().schedules.unwrap().late_seconds, 0);
    pod.node.run(Duration::from_secs(30));
    let status = pod.status().schedules.unwrap();
    assert!(
        status.late_seconds >= 29 && status.obstacle.contains("does not report"),
        "{status:?}"
    );
}

#[test]
fn series_without_a_next_time_causes_one_warning_and_an_obstacle() {
    let mut pod = leader_with_a_rule();
    for _ in 0..2 {
        let batch = DueScheduleBatch {
            obstacle: ScheduleWalkObstacle::NoNextTime,
            ..DueScheduleBatch::default()
        };
        send(&mut pod, 1, batch).unwrap();
    }
    let warnings = pod.node.notices.iter().filter(|it| it.contains("time zone"));
    assert_eq!(warnings.count(), 1);
    assert!(pod.status().schedules.unwrap().obstacle.contains("time zone"));
}
