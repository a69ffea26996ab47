use super::*;
use crate::ids::OperationIndex;

fn rules(text: &str) -> Result<ExpiryRules, InvalidExpiryRule> {
    ExpiryRules::parse(&text.split_whitespace().collect::<Vec<_>>())
}

#[test]
fn higher_of_overlapping_cutoffs_counts_and_none_decreases() {
    let pairs = [
        ("a/", 5),
        ("a/b", 9),
        ("a/c", 2),
        ("a/", 4),
        ("$schedule/a/", 3),
        ("", 99),
    ];
    let cutoffs: ExpiryCutoffs = pairs
        .into_iter()
        .map(|(prefix, cutoff)| (prefix, OperationIndex(cutoff)))
        .collect();
    for (subject, expected) in [
        ("a/b1", 9),
        ("a/c1", 5),
        ("a/z", 5),
        ("a", 0),
        ("b", 0),
        ("", 0),
        ("$schedule/a/x#y", 3),
    ] {
        assert_eq!(cutoffs.of_subject(subject).0, expected, "{subject}");
    }
    assert_eq!(ExpiryCutoffs::decode(&cutoffs.encode()), Some(cutoffs));
}

#[test]
fn only_new_and_shorter_rules_are_announced() {
    for (before, after, is_announced) in [
        ("a/=2d", "a/=2d", false),
        ("a/=2d", "a/=3d", false),
        ("a/=2d..4d", "a/=2d", false),
        ("a/=2d", "a/=1d", true),
        ("a/=2d", "a/=3d..9d", true),
        ("a/=2d..4d", "a/=2d..3d", true),
        ("a/=2d", "a=2d", true),
    ] {
        let earlier = ExpiryRecord::default()
            .with_rules(&rules(before).unwrap())
            .appended_at(7);
        let next = earlier.with_rules(&rules(after).unwrap());
        assert_eq!(
            next.rules[0].announced_micros.is_none(),
            is_announced,
            "{before} {after}"
        );
    }
}

#[test]
fn record_has_a_stable_encoding_and_no_cutoff_beyond_itself() {
    let data =
        br#"{"rules":[{"rule":"a/=1d","announced_micros":7,"expired_operations":2}],"cutoffs":{"a/":5}}"#;
    assert_eq!(
        ExpiryRecord::decode(OperationIndex(6), data).unwrap().encode(),
        data
    );
    assert_eq!(ExpiryRecord::decode(OperationIndex(5), data), None);
    assert_eq!(ExpiryRecord::decode(OperationIndex(6), b"erased"), None);
}

#[test]
fn a_record_names_a_limited_number_of_consumers_and_the_next_keeps_only_the_total() {
    let rules = ExpiryRules::parse(&["jobs/=1d..2d"]).unwrap();
    let mut record = ExpiryRecord::default().with_rules(&rules);
    for number in 0..100 {
        record.note_unfinished("jobs/", &format!("c{number}"), 2);
    }
    let (others, named) = record.unfinished.split_last().unwrap();
    assert_eq!(
        (named.len(), &others.consumer, others.operations),
        (32, &None, 136)
    );
    let next = record.with_rules(&rules);
    assert_eq!(next.unfinished, []);
    assert_eq!(next.rules[0].unfinished_operations, Some(200));
}
