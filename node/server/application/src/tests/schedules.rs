//! The leader's checks of a firing.

use raftlog_model::rejection::AppendRejection::{self, Blocked, Early, Outdated, Superseded};
use raftlog_model::schedule::ScheduleFiring;
use raftlog_model::submission::SubmissionOperations;

use super::append::submission;
use super::feature_gate::started;
use super::*;
use crate::OwnEntry;
use crate::proposal::SubjectLookupResponse;

const SCHEDULE: &str = "$schedule/a#b";

impl RaftTestCluster {
    fn fire(&mut self, n: u64, due_in: Duration, read_through: u64) -> Result<(), AppendRejection> {
        let now = self.now;
        let proposal = submission(0, &[SCHEDULE, "a"], &[]);
        let firing = ScheduleFiring {
            due_time: self.raft(n).next_time(now) + due_in,
            submitter: proposal.submitter,
            operations: proposal.operations.unwrap(),
        };
        let outcome = self.raft(n).append_own(
            now,
            OwnEntry::Firing {
                firing: &firing,
                read_through: OperationIndex(read_through),
            },
        );
        self.flush(n);
        self.deliver();
        outcome
    }
}

#[test]
fn a_schedule_fires_once_and_never_early() {
    let (mut cluster, leader) = started();
    cluster.append(leader, vec![submission(1, &[SCHEDULE, "a"], &[])]);
    assert_eq!(cluster.fire(leader % 3 + 1, Duration::ZERO, 1), Err(Blocked));
    assert_eq!(cluster.fire(leader, Duration::from_micros(1), 1), Err(Early));
    assert_eq!(cluster.fire(leader, Duration::ZERO, 1), Ok(()));
    assert_eq!(cluster.fire(leader, Duration::ZERO, 1), Err(Superseded));

    cluster.append(leader, vec![submission(2, &["a", SCHEDULE], &[("a", 2)])]);
    let too_late = ProposalRejection::ConditionFailed {
        subject: "a".to_owned(),
        index: OperationIndex(4),
    };
    assert_eq!(cluster.outcome(2), Some(Err(too_late)));
    let records = cluster.members[&leader].log().state().expiry_records();
    assert!(records.committed_after(OperationIndex(0)).is_none());
}

#[test]
fn an_uncommitted_erasure_or_cancellation_prevents_the_firing() {
    for (subject, expected) in [
        ("$erase", Err(Outdated)),
        (SCHEDULE, Err(Superseded)),
        ("$schedule/a#c", Ok(())),
    ] {
        let (mut cluster, leader) = started();
        cluster.append(leader, vec![submission(1, &[SCHEDULE], &[])]);
        cluster.isolated.insert(leader);
        cluster.append(leader, vec![submission(2, &[subject], &[])]);
        assert_eq!(cluster.fire(leader, Duration::ZERO, 1), expected, "{subject}");
    }
}

#[test]
fn a_read_below_the_floor_of_the_subject_table_has_to_be_repeated() {
    let (mut cluster, leader) = started();
    cluster.raft(leader).set_subjects_max(2);
    for (subject, id) in [SCHEDULE, "b", "c", "d", "e"].into_iter().zip(1..) {
        cluster.append(leader, vec![submission(id, &[subject], &[(subject, id - 1)])]);
    }
    assert_eq!(cluster.fire(leader, Duration::ZERO, 1), Err(Outdated));
    assert_eq!(cluster.fire(leader, Duration::ZERO, 5), Ok(()));
}

#[test]
fn derived_ids_are_stored_only_at_a_level_that_every_member_can_read() {
    let (envelope, data) = submission(0, &["a"], &[])
        .operations
        .unwrap()
        .iter()
        .next()
        .unwrap();
    let operations =
        SubmissionOperations::new(&[(envelope.with_derived_id("1-2-fired").unwrap(), data)]).unwrap();
    for (level, has_id) in [
        (FeatureLevel::SERVED_MIN, false),
        (FeatureLevel::DERIVED_IDS, true),
    ] {
        let (stored, _) = operations.storable_at(level).iter().next().unwrap();
        assert_eq!((stored.subject(), stored.derived_id().is_some()), ("a", has_id));
    }
}

#[test]
fn condition_on_a_schedule_asks_the_replicator_about_a_later_erasure() {
    let (mut cluster, leader) = started();
    cluster.append(
        leader,
        vec![submission(1, &[SCHEDULE, "a", "$erase"], &[("a", 0)])],
    );
    for (id, last_change) in [(2, 3), (3, 0)] {
        cluster.append(leader, vec![submission(id, &["b"], &[(SCHEDULE, 2)])]);
        assert_eq!(cluster.outcome(id), None);
        let found = SubjectLookupResponse {
            last_indexes: vec![OperationIndex(last_change)],
            first_index: OperationIndex(1),
            searched_through: OperationIndex(3),
            ..SubjectLookupResponse::default()
        };
        let now = cluster.now;
        let lookup = cluster.raft(leader).last_lookup();
        cluster.raft(leader).subjects_found(now, lookup, Some(found));
        cluster.run(Duration::from_secs(1));
        assert_eq!(cluster.outcome(id).unwrap().is_ok(), last_change == 0);
    }
}
