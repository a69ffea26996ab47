//! Enrolments: events with tags, each of which is appended on the condition that a filter is unchanged since its read. No two clients share
//! a subject, so only their tags and prefixes make them conflict.

use raftlog_proto::TAGS_HEADER;
use raftlog_proto::v1::{AppendSubmission, Condition, NewOperation};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

const TENANTS: u32 = 2;
const COURSES: u32 = 4;
const STUDENTS: u32 = 4;
/// After this many operations of the log, the clients race for a tag that no event has yet.
const OPERATIONS_PER_SEAT: u64 = 256;

/// Draws the events of a submission, and a condition that selects them, whose `unchanged_since` is still 0. The client has read the log
/// through `known`.
pub(super) fn draw(client: &str, sequence: u64, known: u64, random: &mut ChaCha8Rng) -> AppendSubmission {
    let prefix = format!("enrolment/{}/", random.random_range(0..TENANTS));
    let course = format!("course:{}", random.random_range(0..COURSES));
    let student = format!("student:{}", random.random_range(0..STUDENTS));
    let seat = format!("seat:{}", known / OPERATIONS_PER_SEAT);
    let both = format!("{course},{student}");
    let (prefixes, tags) = match random.random_range(0..6) {
        0 => (vec![], vec![course.clone()]),
        1 => (vec![], vec![both]),
        2 => (vec![], vec![course.clone(), student.clone()]),
        3 => (vec![], vec![seat.clone()]),
        4 => (vec![prefix.clone()], vec![course.clone()]),
        _ => (vec![prefix.clone()], vec![]),
    };
    let has_subject = !prefixes.is_empty() || random.random_bool(0.7);
    let operations = (1..=random.random_range(1..=2)).map(|part| NewOperation {
        data: format!("{client}/{sequence}/{part}").into(),
        subject: if has_subject {
            format!("{prefix}{client}")
        } else {
            String::new()
        },
        headers: [(TAGS_HEADER.to_owned(), format!("{course},{seat},{student}"))].into(),
    });
    AppendSubmission {
        operations: operations.collect(),
        conditions: vec![Condition {
            prefixes,
            tags,
            ..Condition::default()
        }],
        ..AppendSubmission::default()
    }
}
