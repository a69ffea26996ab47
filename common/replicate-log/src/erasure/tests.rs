use raftlog_model::attributes::TagSet;
use raftlog_time::UnixMicros;

use super::*;

fn request(subjects: &[&str], prefixes: &[&str], indexes: &[u64]) -> v1::EraseRequest {
    v1::EraseRequest {
        subjects: subjects.iter().map(ToString::to_string).collect(),
        prefixes: prefixes.iter().map(ToString::to_string).collect(),
        indexes: indexes.to_vec(),
        through: 9,
        ..Default::default()
    }
}

#[test]
fn pattern_stands_for_the_prefix_before_its_wildcard_unless_that_is_selected() {
    let meant = |subjects: &[&str], prefixes: &[&str]| -> Vec<String> {
        let selection = ErasureSelection::from_request(&request(subjects, prefixes, &[])).unwrap();
        selection
            .patterns()
            .into_iter()
            .flat_map(|it| it.meant.prefixes)
            .collect()
    };
    assert_eq!(
        meant(&["*", "a/", "b.", "c/*/x", "d.>", "é/7*"], &["f/#", "g/**"]),
        ["", "a/", "b.", "c/", "d.", "é/7", "f/", "g/"]
    );
    assert_eq!(
        meant(&[".*", "a/%", "b/+", "c/.*", "d/.+"], &[]),
        ["", "a/", "b/", "c/", "d/"]
    );
    assert_eq!(
        meant(&["a/7", "a->b", "b/5%", "c#", "c++", "d/7/", "d/*"], &["d/"]),
        [""; 0]
    );
}

#[test]
fn highest_time_is_no_limit_only_for_a_client_that_searches_for_imports() {
    for ignore_original_time in [false, true] {
        let request = v1::EraseRequest {
            before_micros: Some(u64::MAX),
            ignore_original_time,
            ..request(&["a"], &[], &[])
        };
        assert_eq!(
            check_slips(&request, Duration::ZERO).is_ok(),
            ignore_original_time
        );
    }
}

#[test]
fn bad_selections_are_refused() {
    use InvalidErasure::{Empty, EmptyText, Index, Reserved, Text, TooMany};
    for (request, expected) in [
        (request(&[], &[], &[]), Empty),
        (request(&["a"], &[""], &[]), EmptyText),
        (request(&[""], &[], &[]), EmptyText),
        (request(&["$erase"], &[], &[]), Reserved),
        (request(&[], &["$"], &[]), Reserved),
        (
            request(&["a\r"], &[], &[]),
            Text(InvalidSubjectOrHeaders::Subject),
        ),
        (request(&[], &[], &[0]), Index { index: 0, through: 9 }),
        (
            request(&[], &[], &[3, 10]),
            Index {
                index: 10,
                through: 9,
            },
        ),
        (
            request(&["a"], &[], &[1; ERASURE_ENTRIES_MAX]),
            TooMany(ERASURE_ENTRIES_MAX + 1),
        ),
    ] {
        assert_eq!(ErasureSelection::from_request(&request), Err(expected));
    }
}

#[test]
fn mask_and_erasure_select_only_matches_in_the_range() {
    let mut erasure = ErasureSelection::from_request(&request(&["c/7"], &["ä/", "x"], &[1, 5])).unwrap();
    erasure.from = 2;
    let mask = ErasureMask::from_iter([&erasure]);
    for (index, subject, expected) in [
        (1, "c/7", false),
        (2, "c/7", true),
        (9, "c/7", true),
        (10, "c/7", false),
        (3, "c/70", false),
        (3, "ä/1", true),
        (3, "ä", false),
        (3, "", false),
        (5, "", true),
        (5, "$tick", false),
        (3, "$schedule/c/7#n", true),
        (3, "$schedule/c/7#x#n", false),
        (3, "$schedule/c/70#n", false),
        (3, "$schedule/ä/1#n", true),
        (5, "$schedule/o#n", true),
        (5, "$schedule-cursor", false),
    ] {
        assert_eq!(
            erasure.selects(OperationIndex(index), subject, Tags::default()),
            expected,
            "{index} {subject}"
        );
        assert_eq!(
            mask.selects(OperationIndex(index), subject, Tags::default()),
            expected,
            "{index} {subject}"
        );
    }
}

#[test]
fn an_erasure_covers_only_earlier_operations() {
    let erasure = ErasureSelection::from_request(&request(&["a"], &[], &[])).unwrap();
    let (_, data) = erasure.encode();
    assert_eq!(
        data,
        r#"{"subjects":["a"],"prefixes":[],"indexes":[],"from":1,"through":9}"#
    );
    assert_eq!(ErasureSelection::decode(OperationIndex(10), &data), Some(erasure));
    assert_eq!(ErasureSelection::decode(OperationIndex(9), &data), None);
    assert_eq!(ErasureSelection::decode(OperationIndex(10), TOMBSTONE_DATA), None);
}

#[test]
fn a_time_spares_settings_that_are_due_after_it() {
    let mut erasure = ErasureSelection::from_request(&request(&["a"], &[], &[])).unwrap();
    erasure.before = Some(100);
    let mask = ErasureMask::from_iter([&erasure]);
    for (subject, time, data, expected) in [
        ("$schedule/a#n", 50, "{\"after_micros\":49}\nx", true),
        ("$schedule/a#n", 50, "{\"after_micros\":50}\nx", false),
        ("$schedule/a#n", 100, "{\"at_micros\":1}\nx", false),
        ("a", 50, "{\"after_micros\":50}\nx", true),
    ] {
        let is_selected = mask.selects_operation(
            OperationIndex(1),
            subject,
            Tags::default(),
            UnixMicros(time),
            &Bytes::from(data),
        );
        assert_eq!(is_selected, expected, "{subject} {data}");
    }
}

#[test]
fn expired_schedules_count_as_expired_operations_of_their_subject() {
    let cutoffs = ExpiryCutoffs::from_iter([("$schedule/j/", OperationIndex(1))]);
    for (subject, expected) in [("j/1", true), ("o/1", false)] {
        let erasure = ErasureSelection::from_request(&request(&[subject], &[], &[])).unwrap();
        assert_eq!(erasure.overlaps_expired(&cutoffs), expected);
    }
}

fn tagged(tags: &[&str], subjects: &[&str], prefixes: &[&str]) -> v1::EraseRequest {
    let texts = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
    v1::EraseRequest {
        tagged: Some(v1::TaggedErasureSelection {
            tags: texts(tags),
            subjects: texts(subjects),
            prefixes: texts(prefixes),
        }),
        ..request(&[], &[], &[])
    }
}

#[test]
fn tags_narrow_subjects_and_prefixes_and_select_settings() {
    let alone = tagged(&["a,b", "c"], &[], &[]);
    let narrowing = tagged(&["a,b", "c"], &["s"], &["p/"]);
    for (index, subject, tags, by_alone, by_narrowing) in [
        (1, "s", "a,b,x", true, true),
        (9, "p/1", "c", true, true),
        (10, "s", "c", false, false),
        (1, "s", "a", false, false),
        (1, "s", "", false, false),
        (1, "other", "c", true, false),
        (1, "", "c", true, false),
        (1, "$schedule/s#n", "c", true, true),
        (1, "$schedule/s#x#n", "c", true, false),
        (1, "$schedule/s#n", "", false, false),
    ] {
        let set = TagSet::new(tags.split_terminator(',')).unwrap();
        for (request, expected) in [(&alone, by_alone), (&narrowing, by_narrowing)] {
            let erasure = ErasureSelection::from_request(request).unwrap();
            let mask = ErasureMask::from_iter([&erasure]);
            let index = OperationIndex(index);
            let found = (
                erasure.selects(index, subject, set.tags()),
                mask.selects(index, subject, set.tags()),
            );
            assert_eq!(
                found,
                (expected, expected),
                "{index} {subject} {tags} {request:?}"
            );
        }
    }
}

#[test]
fn erasure_by_tags_has_them_in_its_data_and_obeys_its_time() {
    let mut erasure = ErasureSelection::from_request(&tagged(&["c", "b,a"], &[], &[])).unwrap();
    let (_, data) = erasure.encode();
    assert_eq!(
        data,
        r#"{"subjects":[],"prefixes":[],"indexes":[],"tags":[["a","b"],["c"]],"from":1,"through":9}"#
    );
    assert_eq!(
        ErasureSelection::decode(OperationIndex(10), &data).as_ref(),
        Some(&erasure)
    );
    assert!(erasure.may_select_in(OperationIndex(9), OperationIndex(20)));
    assert!(erasure.overlaps_expired(&ExpiryCutoffs::from_iter([("j/", OperationIndex(1))])));
    assert!(!erasure.overlaps_expired(&ExpiryCutoffs::new()));

    erasure.before = Some(100);
    let mask = ErasureMask::from_iter([&erasure]);
    let set = TagSet::parse("c").unwrap();
    let selects = |time| mask.selects_operation(OperationIndex(1), "s", set.tags(), UnixMicros(time), &data);
    assert_eq!([selects(99), selects(100)], [true, false]);
}

#[test]
fn bad_selections_with_tags_are_refused() {
    use InvalidErasure::{BesideTagged, Reserved, TagsWithIndexes};
    let beside = |others| v1::EraseRequest {
        tagged: tagged(&["a"], &[], &[]).tagged,
        ..others
    };
    for (request, expected) in [
        (tagged(&[], &["s"], &[]), InvalidTags::EmptyAlternative.into()),
        (tagged(&["a,"], &[], &[]), InvalidTags::Tag.into()),
        (tagged(&["a"], &[], &["$"]), Reserved),
        (beside(request(&[], &[], &[1])), TagsWithIndexes),
        (beside(request(&["s"], &[], &[])), BesideTagged),
    ] {
        assert_eq!(ErasureSelection::from_request(&request), Err(expected));
    }
    assert!(check_slips(&tagged(&["a"], &[], &["customers/7"]), Duration::ZERO).is_err());
}
