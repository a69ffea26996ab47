//! Tests of the reader's queries that return no operations: counts, and the operation at a time.

use std::sync::{Arc, Mutex};

use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::lifetimes::{MockLogState, SubjectIndexFixture, run_process, subjects};
use super::{IndexSearchCase, append};
use crate::committed::LogReadError;
use crate::subjects::OperationFilter;

/// Compares random counts with the operations themselves.
async fn check_counts(
    process: &SubjectIndexFixture,
    ranges: impl Iterator<Item = (u64, u64)>,
    random: &mut ChaCha8Rng,
) {
    let reader = process.reader();
    for (first, last) in ranges {
        let request = IndexSearchCase::any(first, last, random);
        let from = request.range.first;
        let to = request.range.last;
        for filter in [Some(request.filter()), None] {
            let mut next = from;
            let mut count = 0;
            while next <= to {
                let (matches, through) = reader.count_subjects(filter.as_ref(), next, to).await.unwrap();
                assert!((next..=to).contains(&through), "{request:?}");
                next = through + 1;
                count += matches;
            }
            let is_match = |subject: &str| {
                !subject.is_empty()
                    && filter
                        .as_ref()
                        .is_none_or(|it| it.matches_subject(subject.as_bytes()))
            };
            let log = process.log.lock().unwrap();
            let within = log.operations.iter().filter(|it| (from..=to).contains(&it.index));
            let expected = within.filter(|it| is_match(it.subject())).count();
            assert_eq!(count, expected as u64, "{request:?}, {filter:?}");
        }
    }
}

#[test]
fn counts_read_the_log_only_in_gaps() {
    let directory = tempfile::tempdir().unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut log = MockLogState::default();
    for subject in subjects(4_000, random) {
        append(&mut log.operations, &subject, random);
    }
    run_process(directory.path(), &Arc::new(Mutex::new(log)), async |process| {
        // The whole log is a gap at first.
        check_counts(process, [(1, 4_000); 4].into_iter(), random).await;
        process.commit(&subjects(500, random), random);
        process.settled().await;
        let reads = process.log.lock().unwrap().reads;
        check_counts(process, [(1, 4_500); 30].into_iter(), random).await;
        assert_eq!(process.log.lock().unwrap().reads, reads);

        process.drop_through(100);
        let reader = process.reader();
        let hot = OperationFilter::new(&["hot".into()], &[]).unwrap();
        let counted = reader.count_subjects(hot.as_ref(), OperationIndex(100), OperationIndex(200));
        assert!(matches!(counted.await, Err(LogReadError::Dropped { first, .. }) if first.0 == 101));
        check_counts(process, [(101, 4_500); 4].into_iter(), random).await;
    });
}

#[test]
fn surveys_describe_each_group_or_leave_the_range_to_a_read() {
    fn first_segment(subject: &str) -> Option<&str> {
        subject.split_once('/').map(|(name, _)| name)
    }
    let directory = tempfile::tempdir().unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    run_process(directory.path(), &Arc::default(), async |process| {
        let job = |number: u64| format!("{}/{}", number % 7 / 6, number % 50);
        let mut subjects: Vec<_> = (0..3_000).map(job).collect();
        subjects[100] = "in-no-group".into();
        subjects[2_900] = String::new();
        process.commit(&subjects, random);
        process.settled().await;
        let log = process.log.lock().unwrap().operations.clone();
        let reader = process.reader();
        for prefixes in [&[][..], &["0/1", "1/"]] {
            let filter = super::filter(&[], prefixes).unwrap();
            let mut surveyed = 0;
            let mut from = OperationIndex(5);
            while from.0 <= 2_990 {
                let survey = reader.survey(filter.clone(), from, OperationIndex(2_990), first_segment);
                let (groups, through) = survey.await.unwrap();
                let within = log.iter().filter(|it| (from..=through).contains(&it.index));
                let matches: Vec<_> = within
                    .filter(|it| filter.as_ref().is_none_or(|own| it.matches(own)))
                    .collect();
                if let Some(groups) = groups {
                    assert!(matches.iter().all(|it| !it.subject().is_empty()));
                    let expected = ["0", "1"].into_iter().filter_map(|name| {
                        let own = matches
                            .iter()
                            .filter(|it| first_segment(it.subject()) == Some(name));
                        let first = own.clone().next()?;
                        Some(raftlog_replicate_log::selection::SurveyedGroup {
                            name: name.into(),
                            first: first.index,
                            time: first.attributes.as_ref()?.time,
                            last: own.clone().next_back()?.index,
                            count: own.count() as u64,
                        })
                    });
                    assert_eq!(groups, Vec::from_iter(expected), "{from}..={through}");
                    surveyed += through.since(from);
                }
                from = through + 1;
            }
            assert!(surveyed > 2_000, "{surveyed} for {prefixes:?}");
        }
    });
}

#[test]
fn the_operation_at_a_time_is_found_unless_it_may_have_been_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut log = MockLogState::default();
    // The first two are from before feature level 3.
    for time in [0, 0, 10, 20, 20, 20, 30, 40] {
        append(&mut log.operations, "a", random);
        let attributes = &mut log.operations.last_mut().unwrap().attributes;
        attributes.as_mut().unwrap().time = UnixMicros(time);
        attributes.take_if(|_| time == 0);
    }
    run_process(directory.path(), &Arc::new(Mutex::new(log)), async |process| {
        let reader = process.reader();
        for (dropped, time, to, expected) in [
            (0, 0, 8, Ok(1)),
            (0, 1, 8, Ok(3)),
            (0, 20, 8, Ok(4)),
            (0, 21, 8, Ok(7)),
            (0, 41, 8, Ok(9)),
            (0, 40, 5, Ok(6)),
            (0, 5, 0, Ok(1)),
            (2, 0, 8, Err(3)),
            (2, 1, 8, Ok(3)),
            (4, 20, 8, Err(5)),
            (4, 21, 8, Ok(7)),
            (8, 99, 8, Err(9)),
        ] {
            process.drop_through(dropped);
            let found = match reader.first_since(UnixMicros(time), OperationIndex(to)).await {
                Ok(index) => Ok(index.0),
                Err(LogReadError::Dropped { first, .. }) => Err(first.0),
                Err(other) => panic!("{other}"),
            };
            assert_eq!(found, expected, "time {time} up to {to}, with {dropped} dropped");
        }
        // The log has dropped more than it has announced.
        process.drop_through(0);
        process.log.lock().unwrap().dropped = 6;
        let found = reader.first_since(UnixMicros(25), OperationIndex(8)).await;
        assert!(matches!(found, Err(LogReadError::Dropped { first, .. }) if first.0 == 7));
        let found = reader.first_since(UnixMicros(35), OperationIndex(8)).await;
        assert_eq!(found.unwrap().0, 8);
    });
}
