//! The leader's part of expiry: grace periods, the check of the members' settings, and the reserve.

use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{ExecutorStatus, ExpiryObstacleKind};
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryRecord, ExpiryReviewRequest, ExpiryRules};
use raftlog_replicate_log::proposal::{ProposalOutcome, ProposedChange};
use raftlog_replicate_log::{ConsumersControl, RetainedHistory};
use raftlog_time::UnixMicros;

use super::consumers::{checkpoint, groups, replace_group};
use super::node::{config, empty_disk, executed_through, last_answer, proposed};
use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::FeatureObstacle;
use crate::{
    ExpiryPolicy, FromReplicator, NodeConfig, NodeInput, ReplicatorProgress, ReplicatorStreamEvent,
    ToReplicator,
};

const GRACE: Duration = Duration::from_hours(1);
const SECOND: Duration = Duration::from_secs(1);
const START: UnixMicros = UnixMicros(1 << 50);

/// The mock replicator gets no further messages, because its responses would withdraw its promise.
pub(super) fn leader_with_a_rule() -> NodeReplicatorFixture {
    let expiry = ExpiryPolicy {
        rules: ExpiryRules::parse(&["jobs/=1d"]).unwrap(),
        grace: GRACE,
    };
    let mut replicator = MockReplicator::default();
    replicator.keeps_history = true;
    let mut pod = NodeReplicatorFixture::start(
        NodeConfig {
            retain_all: true,
            expiry,
            ..config(1)
        },
        empty_disk(),
        replicator,
    )
    .unwrap();
    pod.node.handle(NodeInput::WallClock(START));
    pod.node.handle(NodeInput::RaiseFeatureLevel);
    pod.send(FromReplicator::Progress(promise()));
    report_executor(&mut pod, "none");
    pod
}

fn promise() -> ReplicatorProgress {
    ReplicatorProgress {
        history: Some(RetainedHistory::default()),
        ..executed_through(0, None)
    }
}

fn report_executor(pod: &mut NodeReplicatorFixture, kind: &str) {
    let status = ExecutorStatus {
        kind: kind.into(),
        connected: true,
        ..Default::default()
    };
    pod.send(FromReplicator::Executor(status.into()));
    pod.node.run(20 * SECOND);
}

/// Returns whether the node has appended the proposal.
fn propose(pod: &mut NodeReplicatorFixture) -> bool {
    propose_record(pod, ExpiryRecord::default())
}

fn propose_record(pod: &mut NodeReplicatorFixture, record: ExpiryRecord) -> bool {
    let before = pod.status().commit_index;
    pod.node
        .replicator_message(proposed(1, ProposedChange::Cutoffs(Arc::new(record))));
    pod.node.run(5 * SECOND);
    let is_appended = pod.status().commit_index > before;
    let outcome = last_answer(&pod.node).unwrap().outcome;
    assert_eq!(outcome == ProposalOutcome::Committed, is_appended, "{outcome:?}");
    is_appended
}

fn obstacle(pod: &NodeReplicatorFixture) -> ExpiryObstacleKind {
    pod.status().expiry.unwrap().obstacle.unwrap().kind()
}

/// The wait in the last request after this time.
fn wait_after(pod: &mut NodeReplicatorFixture, span: Duration) -> Duration {
    pod.node.run(span);
    last_request(pod).wait
}

fn last_request(pod: &mut NodeReplicatorFixture) -> Arc<ExpiryReviewRequest> {
    let last = pod
        .node
        .to_replicator
        .drain(..)
        .rev()
        .find_map(|message| match message {
            ToReplicator::Consumers(ConsumersControl::ReviewExpiry(request)) => Some(request),
            _ => None,
        });
    last.unwrap()
}

#[test]
fn node_waits_after_its_start_and_after_a_jump_of_the_log_time() {
    let mut pod = leader_with_a_rule();
    assert!(wait_after(&mut pod, Duration::from_mins(58)) > Duration::ZERO);
    assert_eq!(wait_after(&mut pod, Duration::from_mins(3)), Duration::ZERO);
    pod.node.handle(NodeInput::WallClock(START + 100 * GRACE));
    // The log follows the clock after 20 minutes.
    assert!(wait_after(&mut pod, Duration::from_mins(21)) > Duration::from_mins(58));
    assert_eq!(wait_after(&mut pod, GRACE), Duration::ZERO);
}

#[test]
fn proposal_is_discarded_while_the_replicator_has_not_promised_to_keep_its_history() {
    let mut pod = leader_with_a_rule();
    pod.send(FromReplicator::Progress(executed_through(0, None)));
    pod.node.run(SECOND);
    assert!(!propose(&mut pod));
    assert_eq!(obstacle(&pod), ExpiryObstacleKind::NoReplicator);
    pod.send(FromReplicator::Progress(promise()));
    pod.node.run(SECOND);
    assert!(propose(&mut pod));
}

#[test]
fn any_executor_allows_expiry_and_schedules_but_not_erasure() {
    let mut pod = leader_with_a_rule();
    for (kind, erasure) in [
        ("http", Some(FeatureObstacle::ExecutorKeepsData(1))),
        ("log", None),
    ] {
        report_executor(&mut pod, kind);
        assert!(propose(&mut pod), "{kind}");
        assert_eq!(pod.status().schedule_obstacle, None, "{kind}");
        assert_eq!(pod.status().erasure_obstacle, erasure, "{kind}");
    }
}

#[test]
fn expiry_and_its_checkpoints_use_a_limited_part_of_the_reserve() {
    let mut pod = leader_with_a_rule();
    pod.send(FromReplicator::Progress(ReplicatorProgress {
        disk_full: true,
        ..promise()
    }));
    assert!(pod.status().disks.full);
    let mut rounds = 0;
    while pod.status().consumers.checkpoints.appended == rounds {
        assert!(propose(&mut pod), "each stored checkpoint gets its cutoff");
        rounds += 1;
        assert!(rounds < 20);
        pod.send(checkpoint(1, replace_group("a", 15)));
        pod.node.run(5 * SECOND);
    }
    assert_eq!(groups(&pod.node), ["a"]);
    assert_eq!(obstacle(&pod), ExpiryObstacleKind::ReserveUsed);
    pod.send(FromReplicator::Progress(promise()));
    pod.node.run(5 * SECOND);
    assert!(propose(&mut pod));
}

fn jobs_through(cutoff: u64) -> ExpiryCutoffs {
    ExpiryCutoffs::from_iter([("jobs/", OperationIndex(cutoff))])
}

/// Reports a full disk at this commit index, and returns whether the node then sends a cutoff at that index.
fn gets_cutoff_when_full(pod: &mut NodeReplicatorFixture, commit: u64) -> bool {
    pod.node.to_replicator.clear();
    pod.send(FromReplicator::Progress(ReplicatorProgress {
        disk_full: true,
        last_index: OperationIndex(commit),
        commit_index: OperationIndex(commit),
        ..promise()
    }));
    pod.node
        .to_replicator
        .contains(&ToReplicator::Cutoffs(jobs_through(commit)))
}

#[test]
fn full_replicator_gets_the_last_record_and_its_cutoffs_ahead_of_the_backlog() {
    let mut pod = leader_with_a_rule();
    for _ in 0..2 {
        assert!(propose(&mut pod));
    }
    let record = ExpiryRecord {
        cutoffs: jobs_through(2),
        ..ExpiryRecord::default()
    };
    assert!(propose_record(&mut pod, record.clone()));
    assert_eq!(last_request(&mut pod).later_record, None);

    assert!(gets_cutoff_when_full(&mut pod, 1));
    let request = last_request(&mut pod);
    assert_eq!(request.commit, OperationIndex(1));
    assert_eq!(request.later_record, Some(record));
    assert!(!gets_cutoff_when_full(&mut pod, 1), "it is sent once");
    assert!(gets_cutoff_when_full(&mut pod, 2));
}

#[test]
fn cutoffs_of_other_members_reach_the_review_and_a_full_replicator() {
    let mut pod = leader_with_a_rule();
    assert!(propose(&mut pod));
    pod.event(ReplicatorStreamEvent::MemberCutoffs(jobs_through(9)));
    pod.node.run(20 * SECOND);
    assert_eq!(last_request(&mut pod).member_cutoffs, jobs_through(1));
    assert!(gets_cutoff_when_full(&mut pod, 1));
}

#[test]
fn proposal_is_discarded_if_its_rule_has_changed_meanwhile() {
    let rules = |texts: &[&str]| ExpiryRules::parse(texts).unwrap();
    let record = ExpiryRecord::default().with_rules(&rules(&["jobs/=1d"]));
    for (changed, is_appended) in [
        (Ok(rules(&["jobs/=1d"])), true),
        (Ok(rules(&["jobs/=2d"])), false),
        (Ok(rules(&[])), false),
        (Err("the file is gone".to_owned()), false),
    ] {
        let mut pod = leader_with_a_rule();
        assert!(propose_record(&mut pod, record.clone()));
        pod.node.handle(NodeInput::ExpiryRules(changed.clone()));
        assert_eq!(
            propose_record(&mut pod, record.clone()),
            is_appended,
            "{changed:?}"
        );
        assert_eq!(last_request(&mut pod).rules, changed.clone().unwrap_or_default());
        if let Err(why) = changed {
            assert_eq!(pod.status().expiry.unwrap().obstacle.unwrap().message, why);
        }
    }
}
