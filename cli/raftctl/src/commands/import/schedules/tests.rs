use raftlog_client::LoggedOperation;
use serde_json::json;

use super::{super::survey, ImportScheduleStep::*, *};
use crate::operation::attributes;

const SUBJECT: &str = "$schedule/s#n";
const SET: &str = "{\"after_micros\":100}\nx";
const CANCELLED: &str = r#"{"cancel":true}"#;
const FIRED: &str = r#"{"fired":1}"#;

/// The schedules of an input whose operations have these subjects, times and data.
fn list(operations: &[(&str, u64, &str)]) -> ImportScheduleList {
    let line = |&(subject, time, data): &(&str, u64, &str)| {
        json!({"subject": subject, "time": attributes::time(time), "data": data, "erased": data == "erased"})
            .to_string()
    };
    let input: String = operations.iter().map(line).collect();
    let mut list = survey::read(input.as_bytes(), &ImportArgs::default())
        .unwrap()
        .schedules;
    list.rewind().unwrap();
    list
}

fn list_of_one(input: &[(u64, &str)]) -> ImportScheduleList {
    let input: Vec<_> = input.iter().map(|&(time, data)| (SUBJECT, time, data)).collect();
    list(&input)
}

fn compare(input: &[(u64, &str)], log: &[(u64, &str)]) -> (ImportedSchedule, ImportScheduleHistory) {
    let wanted = list_of_one(input).next_group(9).unwrap().pop().unwrap();
    let mut history = ImportScheduleHistory::default();
    for &(time_micros, data) in log {
        let logged = LoggedOperation {
            subject: SUBJECT.to_owned(),
            time_micros,
            data: data.to_owned().into(),
            ..LoggedOperation::default()
        };
        history.add(&wanted, &logged);
    }
    (wanted, history)
}

/// The copy of a setting with the time 10.
fn copy() -> String {
    let line = json!({"at_micros": 110, "headers": {"original-set-time": attributes::time(10)}});
    format!("{line}\nx")
}

#[test]
fn only_the_last_operation_of_each_schedule_counts() {
    let large = format!("{SET}{}", "x".repeat(600 << 10));
    let mut list = list(&[
        ("$schedule/a#n", 1, SET),
        ("$schedule/b#n", 2, SET),
        ("a", 3, "event"),
        ("$schedule/a#n", 4, FIRED),
        ("$schedule/a#n", 5, SET),
        ("$schedule/b#n", 6, CANCELLED),
        ("$schedule/c#n", 7, &large),
    ]);
    let mut next = || -> Vec<_> {
        let group = list.next_group(9).unwrap().into_iter();
        group
            .map(|it| (it.time_micros, it.setting.is_some(), it.fired_micros))
            .collect()
    };
    assert_eq!(next(), [(5, true, 4), (6, false, 0)]);
    assert_eq!(next(), [(7, true, 0)]);
    assert_eq!(next(), []);
}

#[test]
fn the_later_setting_or_ending_wins() {
    let copy = copy();
    let copy = (50, copy.as_str());
    for (input, log, expected) in [
        (&[(10, SET)][..], &[][..], Set),
        (&[(10, SET)], &[(10, SET)], AlreadySet),
        (&[(10, SET)], &[copy], AlreadySet),
        (&[copy], &[(10, SET)], AlreadySet),
        (&[(10, SET)], &[copy, (110, FIRED)], AlreadySet),
        (&[(10, SET)], &[(50, "erased")], AlreadySet),
        (&[(10, SET)], &[(50, "erased"), (60, CANCELLED)], AlreadySet),
        (&[(10, SET)], &[(50, "erased"), (110, FIRED)], AlreadySet),
        (&[(60, SET)], &[(50, "erased")], Set),
        (&[(10, "erased")], &[copy], Cancel),
        (&[(10, SET)], &[(50, CANCELLED)], AlreadySet),
        (&[(20, SET)], &[copy], Set),
        (&[(30, SET)], &[copy, (60, CANCELLED)], Set),
        (&[(20, CANCELLED)], &[copy], Cancel),
        (&[(10, SET), (110, FIRED)], &[copy], Cancel),
        (&[(20, CANCELLED)], &[copy, (60, SET)], Nothing),
        (&[(10, SET), (20, CANCELLED)], &[], Nothing),
        // The log's own schedule.
        (&[(10, SET), (20, CANCELLED)], &[(5, SET)], Conflict),
        (&[(10, SET), (110, FIRED)], &[(15, SET)], Conflict),
        (&[(10, SET)], &[(5, SET)], Conflict),
        // The log was restored from the source.
        (&[(5, SET), (10, SET), (20, CANCELLED)], &[(5, SET)], Cancel),
        (&[(5, SET), (10, SET)], &[(5, SET)], Set),
    ] {
        let (wanted, history) = compare(input, log);
        assert_eq!(
            history.step(&wanted, &list_of_one(input).settings),
            expected,
            "{input:?} into {log:?}"
        );
    }
}

#[test]
fn schedule_that_has_fired_in_both_clusters_is_refused() {
    let copy = copy();
    let log = [(50, copy.as_str()), (112, FIRED)];
    for (input, is_refused) in [
        (&[(10, SET), (111, FIRED)][..], true),
        (&[(111, FIRED), (120, SET)], true),
        (&[(5, FIRED), (10, SET)], false),
        (&log, false),
    ] {
        let (wanted, history) = compare(input, &log);
        assert_eq!(history.check_firing(&wanted).is_err(), is_refused, "{input:?}");
    }
}

#[test]
fn schedule_of_an_outdated_export_is_refused() {
    let (wanted, mut history) = compare(&[(10, SET)], &[]);
    let later = LoggedOperation {
        subject: "s".to_owned(),
        headers: [("original-time".to_owned(), attributes::time(20).unwrap())].into(),
        ..LoggedOperation::default()
    };
    history.add(&wanted, &later);
    assert!(history.check_age(&wanted, 19).is_err());
    assert_eq!(history.check_age(&wanted, 20), Ok(()));
}
