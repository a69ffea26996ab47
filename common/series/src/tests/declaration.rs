//! The effect of a client's setting on a pending series, and the operations that its firing appends.

use std::collections::BTreeMap;

use raftlog_model::attributes::OperationAttributes;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::SubmissionOperations;
use raftlog_proto::{OPERATION_BYTES_MAX, v1};
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::history_requests::PendingSeriesResponse;
use raftlog_replicate_log::schedule::{
    InvalidSchedule, ORIGINAL_SET_TIME, ScheduleCursor, ScheduleKey, ScheduleSetting, ScheduleSubject,
    ScheduleTime, firing_of, stored_operation,
};
use raftlog_time::UnixMicros;

use super::time;
use crate::{DatedSubmission, InvalidSeriesSubmission, SeriesCalendarCache, pending_series};

const SCHEDULE: ScheduleSubject<'static> = ScheduleSubject {
    subject: "a",
    name: "b",
};
const NIGHTLY: &str = "30 2 * * *";
const FIRST_DAY: &str = "2027-01-01T12:00:00Z";
const FIRST_DUE: &str = "2027-01-02T02:30:00Z";
/// The first occurrence is overdue then.
const SECOND_DAY: &str = "2027-01-02T12:00:00Z";
const SECOND_DUE: &str = "2027-01-03T02:30:00Z";
const PENDING: OperationIndex = OperationIndex(7);
const READ_THROUGH: OperationIndex = OperationIndex(20);

fn headers(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn nightly(pairs: &[(&str, &str)]) -> v1::NewOperation {
    SCHEDULE.series(NIGHTLY, None, b"x", headers(pairs))
}

fn declare(
    given: &[v1::NewOperation],
    latest: Option<&LogOperation>,
    now: &str,
) -> Result<DatedSubmission, InvalidSeriesSubmission> {
    declare_as(|_| true, given, latest, now)
}

fn declare_as(
    may_read: fn(&str) -> bool,
    given: &[v1::NewOperation],
    latest: Option<&LogOperation>,
    now: &str,
) -> Result<DatedSubmission, InvalidSeriesSubmission> {
    let stored: Vec<_> = given
        .iter()
        .map(|it| stored_operation(it, time(now)).unwrap())
        .collect();
    let pending = latest.and_then(pending_series).map(|it| (it.subject.clone(), it));
    let read = PendingSeriesResponse {
        pending: pending.into_iter().collect(),
        through: READ_THROUGH,
    };
    DatedSubmission::new(
        &SubmissionOperations::new(&stored).unwrap(),
        &read,
        time(now),
        &mut SeriesCalendarCache::default(),
        may_read,
    )
}

/// The last of these operations in the log.
fn logged(operations: &SubmissionOperations) -> LogOperation {
    let (envelope, data) = operations.iter().last().unwrap();
    LogOperation {
        index: PENDING,
        term: Term(1),
        running_hash: 0,
        data,
        attributes: Some(OperationAttributes {
            envelope,
            ..OperationAttributes::default()
        }),
        is_erased: false,
        expired_operations: 0,
    }
}

fn pending(given: v1::NewOperation) -> LogOperation {
    logged(&declare(&[given], None, FIRST_DAY).unwrap().operations)
}

fn due(dated: &DatedSubmission) -> UnixMicros {
    ScheduleSetting::of(&logged(&dated.operations))
        .unwrap()
        .due_time(UnixMicros(0))
}

#[test]
fn a_firing_has_the_event_with_its_due_time_and_then_the_same_series() {
    let given = nightly(&[
        ("$tags", "t"),
        ("scheduled-for", "mine"),
        ("traceparent", "1"),
        ("type", "report"),
    ]);
    let firing = firing_of(&pending(given.clone()), None, |_, _| Some(time(SECOND_DUE))).unwrap();
    assert_eq!(firing.due_time, time(FIRST_DUE));
    let [_, (event, data), (next, line)] = &firing.operations.iter().collect::<Vec<_>>()[..] else {
        panic!("{firing:?}");
    };
    assert_eq!(
        (event.subject(), event.tags().as_str(), &**data),
        ("a", "t", &b"x"[..])
    );
    assert!(event.headers().eq([
        ("scheduled-by", "7"),
        ("scheduled-for", FIRST_DUE),
        ("traceparent", "1"),
        ("type", "report")
    ]));
    assert_eq!((next.tags().as_str(), next.headers().count()), ("t", 0));
    assert_eq!(
        line,
        "{\"at_micros\":1798943400000000,\"follows\":7,\"cron\":\"30 2 * * *\",\"time_zone\":\"UTC\",\"headers\":{\"type\":\"report\"}}\nx"
    );
    let again = declare(&[given], Some(&logged(&firing.operations)), SECOND_DAY).unwrap();
    assert_eq!(again.repeats.unwrap().due_time_micros, time(SECOND_DUE).0);
}

#[test]
fn only_an_equal_series_repeats_the_pending_one() {
    let latest = pending(nightly(&[("traceparent", "1")]));
    for (given, is_equal) in [
        (nightly(&[]), true),
        (nightly(&[("traceparent", "2")]), true),
        (SCHEDULE.series(NIGHTLY, Some("UTC"), b"x", headers(&[])), true),
        (
            SCHEDULE.series(NIGHTLY, Some("Europe/London"), b"x", headers(&[])),
            false,
        ),
        (SCHEDULE.series("30 2 * * 0-6", None, b"x", headers(&[])), false),
        (SCHEDULE.series(NIGHTLY, None, b"y", headers(&[])), false),
        (nightly(&[("type", "report")]), false),
        (nightly(&[("$tags", "t")]), false),
    ] {
        let dated = declare(std::slice::from_ref(&given), Some(&latest), SECOND_DAY).unwrap();
        let (expected, since) = if is_equal {
            (FIRST_DUE, PENDING)
        } else {
            (SECOND_DUE, READ_THROUGH)
        };
        assert_eq!(
            (dated.repeats.is_some(), due(&dated)),
            (is_equal, time(expected)),
            "{given:?}"
        );
        assert_eq!(dated.unchanged_since, [(SCHEDULE.to_string(), since)].into());
    }
}

#[test]
fn a_client_without_read_gets_the_same_for_equal_and_other_data() {
    let latest = pending(nightly(&[]));
    for (given, expected, follows) in [
        (nightly(&[]), FIRST_DUE, Some(PENDING)),
        (
            SCHEDULE.series(NIGHTLY, None, b"y", headers(&[])),
            FIRST_DUE,
            None,
        ),
        (nightly(&[("type", "report")]), FIRST_DUE, None),
        (nightly(&[("$tags", "t")]), FIRST_DUE, None),
        (
            SCHEDULE.series("30 2 * * 0-6", None, b"x", headers(&[])),
            SECOND_DUE,
            None,
        ),
        (
            SCHEDULE.series(NIGHTLY, Some("Europe/London"), b"x", headers(&[])),
            SECOND_DUE,
            None,
        ),
    ] {
        let dated = declare_as(|_| false, std::slice::from_ref(&given), Some(&latest), SECOND_DAY).unwrap();
        assert_eq!(
            (&dated.repeats, due(&dated)),
            (&None, time(expected)),
            "{given:?}"
        );
        let since = if expected == FIRST_DUE {
            PENDING
        } else {
            READ_THROUGH
        };
        assert_eq!(dated.unchanged_since, [(SCHEDULE.to_string(), since)].into());
        let series = ScheduleSetting::of(&logged(&dated.operations)).unwrap().series;
        assert_eq!(
            series.unwrap().follows,
            follows,
            "an erasure reaches only equal data"
        );
    }
}

#[test]
fn the_limit_of_a_submission_tells_a_client_without_read_nothing() {
    let latest = pending(nightly(&[]));
    let other = ScheduleSubject {
        name: "c",
        ..SCHEDULE
    };
    let fits = |data: &[u8], padding: usize| {
        let halves = [padding / 2, padding.div_ceil(2)];
        let [first, second] =
            halves.map(|bytes| other.setting(ScheduleTime::AtMicros(1), &vec![0; bytes], headers(&[])));
        let given = [first, second, SCHEDULE.series(NIGHTLY, None, data, headers(&[]))];
        declare_as(|_| false, &given, Some(&latest), SECOND_DAY).is_ok()
    };
    // The range includes the limit, and leaves room for the operations without their computed numbers.
    let paddings = OPERATION_BYTES_MAX - 170..OPERATION_BYTES_MAX - 135;
    let [equal, other] = [b"x", b"y"].map(|data| paddings.clone().filter(|it| fits(data, *it)).count());
    assert!((1..paddings.len()).contains(&equal), "{equal}");
    assert_eq!(equal, other);
}

#[test]
fn the_header_of_an_import_makes_no_other_series() {
    let imported = |set: &str| nightly(&[(ORIGINAL_SET_TIME, set), ("type", "report")]);
    let latest = pending(imported(FIRST_DAY));
    for (given, is_equal) in [
        (nightly(&[("type", "report")]), true),
        (imported(FIRST_DAY), true),
        (nightly(&[]), false),
        // The import of a later export has to leave its time.
        (imported(SECOND_DAY), false),
    ] {
        let dated = declare(std::slice::from_ref(&given), Some(&latest), SECOND_DAY).unwrap();
        assert_eq!(dated.repeats.is_some(), is_equal, "{given:?}");
    }
}

#[test]
fn a_larger_submission_keeps_the_due_time_unless_it_cancels_first() {
    let latest = pending(nightly(&[]));
    let other = ScheduleSubject {
        name: "c",
        ..SCHEDULE
    };
    for (first, expected) in [
        (other.cancellation(), FIRST_DUE),
        (nightly(&[]), FIRST_DUE),
        (SCHEDULE.cancellation(), SECOND_DUE),
    ] {
        let dated = declare(&[first, nightly(&[])], Some(&latest), SECOND_DAY).unwrap();
        assert_eq!((due(&dated), dated.repeats), (time(expected), None));
    }
}

#[test]
fn a_due_time_from_a_wrong_clock_is_not_kept() {
    let latest = logged(
        &declare(&[nightly(&[])], None, "2028-01-01T00:00:00Z")
            .unwrap()
            .operations,
    );
    let dated = declare(&[nightly(&[])], Some(&latest), FIRST_DAY).unwrap();
    assert_eq!((due(&dated), dated.repeats), (time(FIRST_DUE), None));
}

#[test]
fn retries_compare_no_computed_time() {
    let operations = |given, latest, now| declare(&[given], latest, now).unwrap().operations;
    let first = operations(nightly(&[]), None, FIRST_DAY);
    let latest = logged(&first);
    assert!(operations(nightly(&[]), None, SECOND_DAY).is_duplicate_of(&first));
    assert!(operations(nightly(&[]), Some(&latest), SECOND_DAY).is_duplicate_of(&first));
    assert!(!operations(nightly(&[("a", "b")]), None, FIRST_DAY).is_duplicate_of(&first));
    let once = |at| {
        operations(
            SCHEDULE.setting(
                ScheduleTime::AtMicros(at),
                b"x",
                headers(&[("a", ""), ("cron", "")]),
            ),
            None,
            FIRST_DAY,
        )
    };
    assert!(!once(1).is_duplicate_of(&once(2)));
}

#[test]
fn a_series_that_never_fires_is_refused() {
    let given = [
        SCHEDULE.cancellation(),
        SCHEDULE.series("0 0 31 4 *", None, b"x", headers(&[])),
    ];
    let message = declare(&given, None, FIRST_DAY).unwrap_err().to_string();
    assert!(
        message.starts_with("operation 2 of the submission is invalid: cron never fires"),
        "{message}"
    );
}

#[test]
fn the_first_line_is_checked() {
    let line = |line: &str| v1::NewOperation {
        data: format!("{line}\nx").into(),
        ..SCHEDULE.cancellation()
    };
    for (given, expected) in [
        (
            line(r#"{"cron":"* * * * *","after_micros":1}"#),
            InvalidSchedule::CronWithDelay,
        ),
        (
            line(r#"{"at_micros":1,"time_zone":"UTC"}"#),
            InvalidSchedule::TimeZoneWithoutCron,
        ),
        (
            line(r#"{"cron":"* * * * *","follows":1}"#),
            InvalidSchedule::Malformed,
        ),
        (
            SCHEDULE.series("\"\\\n", None, b"x", headers(&[])),
            InvalidSchedule::CronText,
        ),
        (
            SCHEDULE.series(&"*".repeat(513), None, b"x", headers(&[])),
            InvalidSchedule::CronText,
        ),
        (
            SCHEDULE.series(NIGHTLY, Some("Europe/Zürich"), b"x", headers(&[])),
            InvalidSchedule::TimeZone,
        ),
    ] {
        assert_eq!(stored_operation(&given, UnixMicros(0)), Err(expected));
    }
    let imported = declare(&[line(r#"{"cron":"* * * * *","at_micros":5}"#)], None, FIRST_DAY);
    assert_eq!(due(&imported.unwrap()), UnixMicros(5));
}

#[test]
fn the_largest_series_fires_at_any_index() {
    let series = |count: usize, bytes: usize| {
        let headers = (0..count).map(|number| (number.to_string(), "\"".to_owned()));
        SCHEDULE.series(NIGHTLY, None, &vec![0; bytes], headers.collect())
    };
    assert_eq!(
        stored_operation(&series(31, 1), UnixMicros(0)),
        Err(InvalidSchedule::SeriesHeadersSize)
    );
    let Err(InvalidSchedule::SeriesTooLong { excess }) =
        stored_operation(&series(30, OPERATION_BYTES_MAX), UnixMicros(0))
    else {
        panic!("a firing has the data twice");
    };
    assert!(stored_operation(&series(30, OPERATION_BYTES_MAX - excess + 1), UnixMicros(0)).is_err());
    let mut setting = pending(series(30, OPERATION_BYTES_MAX - excess));
    setting.index = OperationIndex::MAX;
    let key = ScheduleKey {
        time: UnixMicros(u64::MAX),
        index: OperationIndex::MAX,
    };
    let cursor = ScheduleCursor {
        cluster: u64::MAX,
        key,
    };
    let firing = firing_of(&setting, Some(cursor), |_, _| Some(UnixMicros(u64::MAX))).unwrap();
    assert_eq!(firing.operations.count(), 3);
}
