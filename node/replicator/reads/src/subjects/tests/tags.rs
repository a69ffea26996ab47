//! Compares reads, counts and conditions by tags with a search through all operations.

use std::sync::{Arc, Mutex};

use raftlog_model::attributes::TagFilter;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::append;
use super::lifetimes::{MockLogState, SubjectIndexFixture, run_process};
use crate::disk_wait::DiskWait;
use crate::reader::ReadCursorOutcome;
use crate::subjects::{LogSearchDirection, LogSearchRange, OperationFilter};

/// Frequent, rare and long tags, some of which begin with each other.
fn any_tag(random: &mut ChaCha8Rng) -> String {
    match random.random_range(0..10) {
        0..=4 => ["t", "ta", "type:a"].choose(random).unwrap().to_string(),
        5 => format!("long:{:ü<60}", random.random_range(0..5)),
        _ => format!("id:{}", random.random_range(0..200)),
    }
}

fn any_tags(most: usize, random: &mut ChaCha8Rng) -> String {
    let tags: Vec<_> = (0..random.random_range(1..=most))
        .map(|_| any_tag(random))
        .collect();
    tags.join(",")
}

fn any_subject(random: &mut ChaCha8Rng) -> String {
    let prefix = ["jobs/", "jobs/", "orders/", "orders/", "$schedule/"]
        .choose(random)
        .unwrap();
    format!("{prefix}{}", random.random_range(0..40))
}

fn any_operations(count: usize, random: &mut ChaCha8Rng) -> Vec<String> {
    let any = |_| match random.random_range(0..10) {
        0 => any_subject(random),
        1 => format!("|{}", any_tags(4, random)),
        _ => format!("{}|{}", any_subject(random), any_tags(4, random)),
    };
    (0..count).map(any).collect()
}

#[derive(Debug, Default)]
struct TagFilterCase {
    subjects: Vec<String>,
    prefixes: Vec<String>,
    tags: Vec<String>,
}

impl TagFilterCase {
    fn any(random: &mut ChaCha8Rng) -> Self {
        let mut case = Self::default();
        while case.tags.is_empty() || random.random_bool(0.4) {
            case.tags.push(any_tags(3, random));
        }
        while random.random_bool(0.3) {
            case.subjects.push(any_subject(random));
        }
        while random.random_bool(0.3) {
            case.prefixes.push(
                any_subject(random)
                    .chars()
                    .take(random.random_range(1..9))
                    .collect(),
            );
        }
        case
    }

    fn filter(&self) -> OperationFilter {
        OperationFilter::of_request(&self.subjects, &self.prefixes, &self.tags)
            .unwrap()
            .unwrap()
    }

    fn matches(&self, operation: &LogOperation) -> bool {
        let subject = operation.subject();
        let has = |tag: &str| operation.tags().iter().any(|own| own == tag);
        let has_subject = (self.subjects.is_empty() && self.prefixes.is_empty())
            || self.subjects.iter().any(|it| it == subject)
            || self.prefixes.iter().any(|it| subject.starts_with(it));
        has_subject && !subject.starts_with("$schedule/") && self.tags.iter().any(|it| it.split(',').all(has))
    }
}

async fn check(process: &SubjectIndexFixture, cases: usize, random: &mut ChaCha8Rng) {
    let reader = process.reader();
    let log = process.log.lock().unwrap().operations.clone();
    let cutoffs = process.log.lock().unwrap().cutoffs.borrow().clone();
    for _ in 0..cases {
        let case = TagFilterCase::any(random);
        let filter = case.filter();
        let from = OperationIndex(random.random_range(1..log.len() as u64 / 2));
        let to = OperationIndex(random.random_range(from.0..=log.len() as u64));
        let is_kept = |it: &&LogOperation| {
            (from..=to).contains(&it.index) && !cutoffs.has_expired(it.index, it.subject())
        };
        let matches: Vec<_> = log.iter().filter(is_kept).filter(|it| case.matches(it)).collect();
        let expected: Vec<_> = matches.iter().map(|it| it.index).collect();

        for direction in [LogSearchDirection::Forward, LogSearchDirection::Backward] {
            let count = *[1, 7, 512].choose(random).unwrap();
            let range = LogSearchRange::new(from, to, direction).unwrap();
            let found = process.index.search(&filter, range, count).await.unwrap();
            let Some(mut indexes) = found.indexes else {
                continue;
            };
            assert!(indexes.len() <= count && indexes.is_sorted_by_key(|it| range.distance(*it)));
            indexes.sort_unstable();
            let reached = expected
                .iter()
                .filter(|it| range.distance(**it) <= range.distance(found.reached));
            assert_eq!(
                indexes,
                reached.copied().collect::<Vec<_>>(),
                "{case:?} in {range:?}"
            );
        }

        let mut next = from;
        let mut count = 0;
        while next <= to {
            let (matches, through) = reader.count_subjects(Some(&filter), next, to).await.unwrap();
            next = through + 1;
            count += matches;
        }
        assert_eq!(count, expected.len() as u64, "{case:?}");

        let mut progress = (from - 1, None);
        while progress.0 < to && progress.1.is_none() {
            let found = reader
                .find_first_matches(&[(filter.clone(), progress.0)], to)
                .await
                .remove(0);
            progress = (found.searched_through, found.match_subject);
        }
        let first = matches
            .first()
            .map(|it| (it.index - 1, Some(it.subject().to_owned())));
        assert_eq!(progress, first.unwrap_or((to, None)), "{case:?}");
    }
}

#[test]
fn tags_are_found_in_gaps_tables_and_files_until_they_expire() {
    let directory = tempfile::tempdir().unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut log = MockLogState::default();
    for operation in any_operations(3_000, random) {
        append(&mut log.operations, &operation, random);
    }
    run_process(directory.path(), &Arc::new(Mutex::new(log)), async |process| {
        check(process, 5, random).await;
        process.commit(&any_operations(500, random), random);
        process.settled().await;
        check(process, 100, random).await;

        let before = process.index.disk_bytes();
        let cutoffs = ExpiryCutoffs::from_iter([
            ("jobs/", OperationIndex(3_500)),
            ("orders/1", OperationIndex(900)),
        ]);
        process
            .log
            .lock()
            .unwrap()
            .cutoffs
            .send_replace(Arc::new(cutoffs));
        check(process, 20, random).await;
        process.settled().await;
        check(process, 50, random).await;
        assert!(
            process.index.disk_bytes() < before * 3 / 4,
            "the keys of tags expire too"
        );
    });
}

/// A search that may not wait reads only a few blocks of a part, so it would end early if it went through the frequent tag.
#[test]
fn frequent_tag_costs_nothing_beside_a_rare_tag_or_subject() {
    let directory = tempfile::tempdir().unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(2);
    let mut log = MockLogState::default();
    for number in 1..=12_000 {
        let operation = match number {
            5_000 => "rare/1|even,frequent,rare",
            _ if number % 2 == 0 => "other|even,frequent",
            _ => "other|frequent,odd",
        };
        append(&mut log.operations, operation, random);
    }
    run_process(directory.path(), &Arc::new(Mutex::new(log)), async |process| {
        process.settled().await;
        let last = OperationIndex(12_000);
        let search = |prefixes: &[String], tags: &str| {
            let filter = OperationFilter::of_request(&[], prefixes, &[tags.to_owned()])
                .unwrap()
                .unwrap();
            let range = LogSearchRange::new(OperationIndex(1), last, LogSearchDirection::Forward).unwrap();
            let found = process.index.0.search(&filter, range, 10, DiskWait::Forbidden);
            (found.reached, found.indexes.unwrap())
        };
        let only_match = (last, vec![OperationIndex(5_000)]);
        assert_eq!(search(&[], "frequent,rare"), only_match);
        assert_eq!(search(&["rare/".to_owned()], "frequent"), only_match);
        let (reached, found) = search(&[], "even,odd");
        assert!(reached < last && found.is_empty(), "the work is bounded");
    });
}

#[test]
fn watch_is_woken_by_a_tag_without_a_subject() {
    let directory = tempfile::tempdir().unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(3);
    run_process(directory.path(), &Arc::default(), async |process| {
        let tags = TagFilter::parse(&["a,b"]).unwrap();
        let mut cursor = process
            .reader()
            .read(OperationIndex(1), OperationFilter::tagged(None, tags));
        assert!(cursor.is_idle());
        process.commit(
            &[String::new(), "|a".into(), "|a,b,c".into(), "s|b".into()],
            random,
        );
        let first = loop {
            match cursor.step().await.unwrap() {
                ReadCursorOutcome::Found(batch) => break batch.span.first,
                ReadCursorOutcome::NoMatch => {}
                ReadCursorOutcome::Idle => cursor.woken().await.unwrap(),
            }
        };
        assert_eq!(first, OperationIndex(3));
    });
}
