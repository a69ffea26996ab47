//! Conditions with tags or prefixes, and those on all operations.

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationFilter, TagSet};
use raftlog_model::expiry::{ExpiryRecord, expire_operation};
use raftlog_model::submission::SubmissionOperations;

use super::append::{failed, submission};
use super::*;
use crate::OwnEntry;
use crate::proposal::{FilterCondition, FilterLookupResult, SubjectLookupResponse};

/// Each operation is `SUBJECT|TAGS`, or a subject.
fn operations(texts: &[&str]) -> SubmissionOperations {
    let operation = |text: &&str| {
        let (subject, tags) = match text.split_once('|') {
            Some((subject, tags)) => (subject, TagSet::parse(tags).unwrap()),
            None => (*text, TagSet::default()),
        };
        (
            EncodedSubjectAndHeaders::tagged(subject, tags.tags(), []).unwrap(),
            Bytes::from_static(b"data"),
        )
    };
    SubmissionOperations::new(&texts.iter().map(operation).collect::<Vec<_>>()).unwrap()
}

fn unconditional(id: RequestId, texts: &[&str]) -> Proposal {
    Proposal {
        id,
        operations: Some(operations(texts)),
        ..Proposal::default()
    }
}

/// The words of the filter are prefixes if they end with `/`, and otherwise alternatives of tags. Without any, it selects all.
fn guarded(id: RequestId, texts: &[&str], filter: &str, since: u64) -> Proposal {
    let (prefixes, tags): (Vec<_>, Vec<_>) = filter
        .split_whitespace()
        .map(str::to_owned)
        .partition(|word| word.ends_with('/'));
    let filter = OperationFilter::of_request(&[], &prefixes, &tags).unwrap();
    Proposal {
        filter_conditions: vec![FilterCondition::new(filter, OperationIndex(since))],
        ..unconditional(id, texts)
    }
}

/// Eight operations, of which the leader has forgotten most.
fn forgetful() -> (RaftTestCluster, u64) {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    cluster.raft(leader).set_subjects_max(2);
    for id in 1..=8 {
        let operation = format!("jobs/{id}|id:{id}");
        cluster.append(leader, vec![guarded(id, &[&operation], "", id - 1)]);
    }
    (cluster, leader)
}

impl RaftTestCluster {
    fn respond_to_search(&mut self, n: u64, first: u64, through: u64, subject: Option<&str>, cutoff: u64) {
        let [id] = std::mem::take(&mut self.replicator_requests.lookups)[..] else {
            panic!("one lookup waits")
        };
        let result = FilterLookupResult {
            first_index: OperationIndex(first),
            searched_through: OperationIndex(through),
            match_subject: subject.map(str::to_owned),
            expired_through: OperationIndex(cutoff),
        };
        let found = SubjectLookupResponse {
            filters: vec![result],
            ..SubjectLookupResponse::default()
        };
        let now = self.now;
        self.raft(n).subjects_found(now, id, Some(found));
        self.flush(n);
        self.deliver();
    }
}

#[test]
fn condition_fails_exactly_for_a_new_match_also_in_the_same_request() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    let log = ["a/1|x", "b/1|y", "|x,z", "$schedule/a/1#n|w"];
    cluster.append(leader, vec![unconditional(1, &log)]);
    let cases = [
        ("x,y", 0, None),
        ("x,y x,z", 0, Some(("", 3))),
        ("x", 3, None),
        ("a/ y", 0, None),
        ("a/ x", 0, Some(("a/1", 1))),
        ("a/", 1, None),
        ("a/ b/", 1, Some(("b/1", 2))),
        ("w", 0, None),
        ("mine", 4, Some(("c/1", 5))),
        ("", 8, Some(("c/1", 9))),
        ("", 9, None),
    ];
    let proposals = cases.iter().zip(10..);
    let proposals = proposals.map(|((filter, since, _), id)| guarded(id, &["c/1|mine"], filter, *since));
    cluster.append(leader, proposals.collect());
    cluster.run(Duration::from_millis(200));
    for ((filter, since, conflict), id) in cases.into_iter().zip(10..) {
        let expected = conflict.map(|(subject, index)| failed(subject, index));
        assert_eq!(
            cluster.outcome(id).unwrap().err(),
            expected,
            "{filter} since {since}"
        );
    }
    assert!(cluster.replicator_requests.lookups.is_empty());
}

#[test]
fn forgotten_operations_are_searched_in_steps_and_later_ones_still_count() {
    let (mut cluster, leader) = forgetful();
    cluster.append(leader, vec![guarded(10, &["s|new"], "new", 0)]);
    cluster.respond_to_search(leader, 1, 2, None, 0);
    cluster.append(leader, vec![unconditional(11, &["racer|new"])]);
    assert_eq!(cluster.outcome(10), None);
    cluster.respond_to_search(leader, 1, 8, None, 0);
    assert_eq!(cluster.outcome(10), Some(Err(failed("racer", 9))));
}

#[test]
fn dropped_and_expired_operations_make_a_condition_too_old_unless_one_matches() {
    let first_index = OperationIndex(4);
    for (since, first, subject, cutoff, expected) in [
        (
            1,
            4,
            None,
            0,
            Err(ProposalRejection::ConditionTooOld { first_index }),
        ),
        (3, 4, None, 0, Ok(9)),
        (1, 4, Some("jobs/8"), 5, Err(failed("jobs/8", 8))),
        (
            1,
            1,
            None,
            5,
            Err(ProposalRejection::ConditionExpired(OperationIndex(5))),
        ),
        (0, 1, None, 5, Ok(9)),
    ] {
        let (mut cluster, leader) = forgetful();
        cluster.append(leader, vec![guarded(10, &["s"], "t", since)]);
        cluster.respond_to_search(leader, first, 7, subject, cutoff);
        assert_eq!(cluster.outcome(10), Some(expected));
    }
}

#[test]
fn match_that_has_expired_since_the_search_does_not_count() {
    let (mut cluster, leader) = forgetful();
    cluster.append(leader, vec![guarded(10, &["s"], "id:1", 0)]);
    let record = ExpiryRecord {
        cutoffs: [("jobs/", OperationIndex(1))].into_iter().collect(),
        ..ExpiryRecord::default()
    };
    let expiry = SubmissionOperations::new(&[expire_operation(&record)]).unwrap();
    let now = cluster.now;
    cluster
        .raft(leader)
        .append_own(now, OwnEntry::Cutoffs(&expiry))
        .unwrap();
    cluster.respond_to_search(leader, 1, 0, Some("jobs/1"), 0);
    cluster.respond_to_search(leader, 1, 8, None, 1);
    assert_eq!(cluster.outcome(10), Some(Ok(10)));
}

#[test]
fn long_comparison_takes_several_turns_and_gains_on_unrelated_appends() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    cluster.raft(leader).set_comparisons_max(1);
    cluster.append(leader, vec![unconditional(1, &["other/1"; 1_000])]);
    let now = cluster.now;
    let request = [
        guarded(2, &["mine/1"], "mine/", 0),
        submission(3, &["mine/1"], &[("mine/1", 0)]),
    ];
    cluster.raft(leader).submit(now, ProposalBatch::of(request));
    let mut turns = 0;
    while cluster.raft(leader).condition_counts().1 > 0 {
        assert!(cluster.raft(leader).deadline() <= now + Duration::from_micros(1));
        turns += 1;
        cluster.raft(leader).submit(
            now,
            ProposalBatch::of([unconditional(10 + turns, &["other/2"; 2])]),
        );
        cluster.flush(leader);
    }
    assert!((2..10).contains(&turns), "{turns}");
    cluster.run(Duration::from_millis(200));
    let index = 1_001 + 2 * turns;
    assert_eq!(
        [2, 3].map(|id| cluster.outcome(id)),
        [Some(Ok(index)), Some(Err(failed("mine/1", index)))]
    );
}

#[test]
fn level_without_tags_refuses_them_and_replaces_such_an_output() {
    let previous = |config: &mut RaftConfig| config.supported_levels = FeatureLevelRange::PREVIOUS;
    let mut cluster = RaftTestCluster::founded_with(3, previous).with_replicators();
    let leader = cluster.elect();
    cluster.run(Duration::from_secs(1));
    cluster.append(
        leader,
        vec![unconditional(1, &["a", "|x"]), guarded(2, &["a"], "x", 0)],
    );
    for id in [1, 2] {
        assert_eq!(cluster.outcome(id), Some(Err(ProposalRejection::TagsUnavailable)));
    }
    let now = cluster.now;
    let raft = cluster.raft(leader);
    for (after, outputs, expected) in [
        (0, &["a", "b|x", "c"][..], "a"),
        (1, &["b|x", "c"], "$invalid-output"),
    ] {
        let operations = &operations(outputs);
        raft.append_own(now, OwnEntry::Outputs { after, operations })
            .unwrap();
        let entry = raft.log().recent().last().unwrap();
        let appended = entry.payload.submission().unwrap().operations.iter();
        assert_eq!(
            appended
                .map(|(it, _)| it.subject().to_owned())
                .collect::<Vec<_>>(),
            [expected]
        );
    }
}

#[test]
fn outputs_alone_do_not_grow_the_table() {
    let (mut cluster, leader) = forgetful();
    for after in 0..20 {
        let operations = &operations(&[&format!("outputs/{after}|id:{after}")]);
        let now = cluster.now;
        cluster
            .raft(leader)
            .append_own(now, OwnEntry::Outputs { after, operations })
            .unwrap();
        cluster.flush(leader);
        cluster.deliver();
    }
    assert!(cluster.raft(leader).condition_counts().0 <= 4);
}

#[test]
fn wildcard_that_guards_nothing_is_refused() {
    let (mut cluster, leader) = RaftTestCluster::with_leader(|_| {});
    let mut subject_with_tags = guarded(4, &["a/2"], "t", 0);
    subject_with_tags.filter_conditions[0].filter =
        OperationFilter::of_request(&["a/".into()], &[], &["t".into()]).unwrap();
    let request = vec![
        guarded(1, &["a/1"], "a/*/", 0),
        guarded(2, &["a/*/1"], "a/*/", 0),
        guarded(3, &["b"], "a/*/", 1),
        subject_with_tags,
    ];
    cluster.append(leader, request);
    cluster.run(Duration::from_secs(1));
    let is_refused = |id| {
        matches!(
            cluster.outcome(id),
            Some(Err(ProposalRejection::InvalidOperation(_)))
        )
    };
    assert_eq!([1, 4].map(is_refused), [true; 2]);
    assert_eq!([2, 3].map(|id| cluster.outcome(id)), [Some(Ok(1)), Some(Ok(2))]);
}
