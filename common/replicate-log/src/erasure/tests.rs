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
    ] {
        assert_eq!(
            erasure.selects(OperationIndex(index), subject),
            expected,
            "{index} {subject}"
        );
        assert_eq!(
            mask.selects(OperationIndex(index), subject),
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
