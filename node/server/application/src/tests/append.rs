//! Submissions with conditions and idempotency keys.

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
use raftlog_model::submission::{IdempotencyDigest, IdempotencyKeyFingerprint, SubmissionOperations};
use raftlog_time::UnixMicros;

use super::*;
use crate::proposal::{AppendCondition, SubjectLookupResponse};

/// A submission with an operation for each subject.
pub(super) fn submission(id: RequestId, subjects: &[&str], conditions: &[(&str, u64)]) -> Proposal {
    let operation = |subject: &&str| {
        (
            EncodedSubjectAndHeaders::new(subject, []).unwrap(),
            Bytes::from_static(b"data"),
        )
    };
    let condition = |&(subject, since): &(&str, u64)| AppendCondition {
        subject: subject.to_owned(),
        unchanged_since: OperationIndex(since),
    };
    Proposal {
        id,
        operations: Some(
            SubmissionOperations::new(&subjects.iter().map(operation).collect::<Vec<_>>()).unwrap(),
        ),
        conditions: conditions.iter().map(condition).collect(),
        session: None,
        key: None,
        submitter: SubmitterIdentity::new("cn:shop".into()).unwrap(),
        ..Proposal::default()
    }
}

pub(super) fn with_key(append: Proposal, key: u64, content: u64) -> Proposal {
    Proposal {
        key: Some(IdempotencyKeyFingerprint {
            key: IdempotencyDigest([key, 0]),
            content: IdempotencyDigest([content, 0]),
        }),
        ..append
    }
}

pub(super) fn failed(subject: &str, index: u64) -> ProposalRejection {
    ProposalRejection::ConditionFailed {
        subject: subject.to_owned(),
        index: OperationIndex(index),
    }
}

impl RaftTestCluster {
    pub(super) fn with_leader(change: impl Fn(&mut RaftConfig)) -> (Self, u64) {
        let mut cluster = Self::with(3, change).with_replicators();
        for raft in cluster.members.values_mut() {
            raft.set_wall_clock(MonotonicTime(0), UnixMicros(1 << 50));
        }
        let leader = cluster.elect();
        (cluster, leader)
    }

    pub(super) fn append(&mut self, n: u64, request: Vec<Proposal>) {
        let now = self.now;
        self.raft(n).submit(now, ProposalBatch::of(request));
        self.flush(n);
        self.deliver();
    }

    /// Responds to the only lookup.
    fn respond_to_lookup(&mut self, n: u64, found: Option<(u64, u64, u64)>) {
        let [id] = std::mem::take(&mut self.replicator_requests.lookups)[..] else {
            panic!("one lookup waits")
        };
        let found = found.map(|(last, first, through)| SubjectLookupResponse {
            last_indexes: vec![OperationIndex(last)],
            first_index: OperationIndex(first),
            searched_through: OperationIndex(through),
            ..SubjectLookupResponse::default()
        });
        let now = self.now;
        self.raft(n).subjects_found(now, id, found);
        self.flush(n);
        self.deliver();
    }

    pub(super) fn outcome(&self, request: RequestId) -> Option<Result<u64, ProposalRejection>> {
        let response = self.responses.get(&request)?.clone();
        Some(response.map(|committed| committed.operation_index.0))
    }
}

#[test]
fn conditions_see_earlier_submissions_of_the_same_request() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    cluster.append(
        leader,
        vec![
            submission(1, &["a", "b", "a"], &[("a", 0)]),
            submission(2, &["a"], &[("c", 0), ("a", 2)]),
            submission(3, &["c", "c"], &[("a", 3), ("b", 2)]),
            submission(4, &["d"], &[]),
            submission(5, &["d"], &[("d", 7)]),
        ],
    );
    let outcomes = [1, 2, 3, 4].map(|request| cluster.outcome(request).unwrap());
    assert_eq!(outcomes, [Ok(1), Err(failed("a", 3)), Ok(4), Ok(6)]);
    assert!(matches!(
        cluster.outcome(5),
        Some(Err(ProposalRejection::InvalidOperation(_)))
    ));
    let log = cluster.members[&leader].log();
    let entries = (1..=6).map(|operation| log.log_index_of(OperationIndex(operation)).unwrap().0);
    assert_eq!(entries.collect::<Vec<_>>(), [2, 2, 2, 3, 3, 4]);
    let ends = (1..=6).filter(|&operation| log.ends_entry(OperationIndex(operation)));
    assert_eq!(ends.collect::<Vec<_>>(), [3, 5, 6]);
    for entry in &cluster.disks[&leader].entries {
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        assert_eq!(LogEntry::decode(bytes.into()).as_ref(), Ok(entry));
    }
}

#[test]
fn condition_on_a_prefix_is_refused_unless_it_is_a_subject_in_use() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    cluster.append(
        leader,
        vec![
            submission(1, &["a/1"], &[("a/", 0)]),
            submission(2, &["a/1"], &[("a", 0)]),
            submission(3, &["a/2"], &[("a/1", 0), ("a/", 1)]),
            submission(4, &["a/2", "a/"], &[("a/", 0)]),
            submission(5, &["a/3"], &[("a/", 3)]),
            submission(6, &["a/4"], &[("a/", 2)]),
        ],
    );
    for request in [1, 3] {
        let outcome = cluster.outcome(request).unwrap();
        assert!(
            matches!(outcome, Err(ProposalRejection::InvalidOperation(_))),
            "{outcome:?}"
        );
    }
    let outcomes = [2, 4, 5, 6].map(|request| cluster.outcome(request).unwrap());
    assert_eq!(outcomes, [Ok(1), Ok(2), Ok(4), Err(failed("a/", 3))]);
}

#[test]
fn condition_on_a_pattern_is_refused_unless_it_is_a_subject_in_use() {
    for pattern in ["a/*", "a/**", "a/1*", "a.>", "a/#", "a/*/b", "*"] {
        let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
        cluster.append(
            leader,
            vec![
                submission(1, &["a/1"], &[(pattern, 0)]),
                submission(2, &[pattern], &[(pattern, 0)]),
                submission(3, &["a/1"], &[(pattern, 1), ("a/c#", 0), ("2*3", 0)]),
            ],
        );
        let refused = cluster.outcome(1).unwrap();
        assert!(
            matches!(refused, Err(ProposalRejection::InvalidOperation(_))),
            "{pattern}"
        );
        assert_eq!(
            [2, 3].map(|request| cluster.outcome(request).unwrap()),
            [Ok(1), Ok(2)]
        );
    }
}

#[test]
fn refusal_that_rests_on_an_uncommitted_operation_is_never_final() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    cluster.isolated.insert(leader);
    let first = with_key(submission(1, &["a"], &[]), 1, 1);
    cluster.append(
        leader,
        vec![
            first,
            submission(2, &["a"], &[("a", 0)]),
            with_key(submission(3, &["b"], &[]), 1, 2),
        ],
    );
    assert_eq!((cluster.outcome(2), cluster.outcome(3)), (None, None));
    let next = cluster.elect();
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(5));
    for request in [2, 3] {
        assert!(matches!(
            cluster.outcome(request),
            Some(Err(ProposalRejection::NotAppended(_)))
        ));
    }
    assert!(
        cluster.members[&leader].log().replicated_state().keys.is_empty(),
        "truncation frees the key"
    );
    cluster.append(next, vec![with_key(submission(4, &["a"], &[("a", 0)]), 1, 2)]);
    assert_eq!(cluster.outcome(4), Some(Ok(1)));
}

#[test]
fn refusal_waits_until_a_quorum_confirms_the_leader() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|config| config.lease_reads = false);
    cluster.append(leader, vec![submission(1, &["a"], &[])]);
    cluster.isolated.insert(leader);
    cluster.append(leader, vec![submission(2, &["a"], &[("a", 0)])]);
    assert_eq!(cluster.outcome(2), None);
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.outcome(2), Some(Err(failed("a", 1))));
}

#[test]
fn duplicates_are_found_before_conditions_are_checked() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|config| config.recent_bytes_max = 0);
    let session = Some(ClientSessionSequence {
        client_id: "shop".into(),
        sequence: 1,
        acknowledged_through: 0,
    });
    let in_session = |id, subjects: &[&str]| Proposal {
        session: session.clone(),
        ..submission(id, subjects, &[("a", 0)])
    };
    let keyed = |id, content| with_key(submission(id, &["b", "b"], &[("b", 0)]), 1, content);
    cluster.append(leader, vec![in_session(1, &["a", "a"]), keyed(2, 1)]);
    cluster.run(Duration::from_secs(1));
    assert_eq!(
        cluster.members[&leader].log().recent_bytes(),
        0,
        "the first copies are only on disk"
    );
    cluster.append(
        leader,
        vec![
            in_session(3, &["a", "a"]),
            in_session(4, &["a", "c"]),
            keyed(5, 1),
            keyed(6, 2),
        ],
    );
    let outcomes = [3, 4, 5, 6].map(|request| cluster.outcome(request).unwrap());
    let reused = [
        ProposalRejection::SequenceReused(OperationIndex(1)),
        ProposalRejection::KeyReused(OperationIndex(3)),
    ]
    .map(Err);
    assert_eq!(outcomes, [Ok(1), reused[0].clone(), Ok(3), reused[1].clone()]);
    assert_eq!(
        cluster.responses[&5], cluster.responses[&2],
        "a repeated key has the first time"
    );
}

#[test]
fn replicator_decides_conditions_below_the_floor() {
    let too_old = ProposalRejection::ConditionTooOld {
        first_index: OperationIndex(3),
    };
    // The last operation of the subject, and the range that was searched.
    for (found, expected) in [
        ((0, 1, 6), Ok(7)),
        ((0, 2, 6), Ok(7)),
        ((2, 2, 6), Err(failed("x", 2))),
        ((0, 3, 6), Err(too_old)),
    ] {
        let (mut cluster, leader) = evicted();
        cluster.append(
            leader,
            vec![
                submission(10, &["x"], &[("x", 1)]),
                submission(11, &["x"], &[("x", 6)]),
            ],
        );
        assert_eq!(
            (cluster.outcome(10), cluster.outcome(11)),
            (None, None),
            "a request is decided in order"
        );
        // The response is stale: the floor is above its end.
        cluster.respond_to_lookup(leader, Some((0, 1, 1)));
        cluster.respond_to_lookup(leader, Some(found));
        let second = if expected.is_ok() {
            Err(failed("x", 7))
        } else {
            Ok(7)
        };
        assert_eq!(
            (cluster.outcome(10), cluster.outcome(11)),
            (Some(expected), Some(second))
        );
    }
    let (mut cluster, leader) = evicted();
    cluster.append(
        leader,
        vec![submission(10, &["x"], &[("x", 1)]), submission(11, &["y"], &[])],
    );
    cluster.respond_to_lookup(leader, None);
    assert!(matches!(
        cluster.outcome(10),
        Some(Err(ProposalRejection::NotAppended(_)))
    ));
    assert_eq!(cluster.outcome(11), Some(Ok(7)));
}

#[test]
fn only_a_lookup_tells_whether_an_old_subject_with_a_final_slash_is_in_use() {
    for (last, is_appended) in [(2, true), (0, false)] {
        let (mut cluster, leader) = evicted();
        cluster.append(leader, vec![submission(10, &["x/1"], &[("x/", 6)])]);
        cluster.respond_to_lookup(leader, Some((last, 1, 6)));
        let outcome = cluster.outcome(10).unwrap();
        let is_invalid = matches!(outcome, Err(ProposalRejection::InvalidOperation(_)));
        assert_eq!((outcome.is_ok(), is_invalid), (is_appended, !is_appended));
    }
}

/// Six operations, of which the table has evicted most.
fn evicted() -> (RaftTestCluster, u64) {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    cluster.raft(leader).set_subjects_max(2);
    for (subject, id) in ["a", "b", "c", "d", "e", "f"].into_iter().zip(1..) {
        cluster.append(leader, vec![submission(id, &[subject], &[(subject, id - 1)])]);
    }
    assert!(
        cluster.replicator_requests.lookups.is_empty() && cluster.members[&leader].condition_counts().0 <= 2
    );
    (cluster, leader)
}

#[test]
fn every_member_knows_its_last_erasure() {
    let (mut cluster, leader) = super::feature_gate::started();
    for (sequence, subject, expected) in [(1, "a", 0), (2, "$erase", 2), (3, "a", 2)] {
        cluster.append(leader, vec![submission(sequence, &[subject], &[])]);
        for member in cluster.members.values() {
            assert_eq!(member.log().state().last_possible_erasure().0, expected);
        }
    }
}
