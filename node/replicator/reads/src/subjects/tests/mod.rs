//! Compares the index with a search through all operations.

mod due;
mod expired_reads;
mod format;
mod late_firings;
mod lifetimes;
mod list;
mod loads;
mod reader;
mod tags;

use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, TagSet};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::LogOperation;
use raftlog_time::UnixMicros;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use super::{IndexSearchResult, LogSearchDirection, LogSearchRange, OperationFilter};
use raftlog_model::attributes::InvalidOperationFilter;

/// Appends an operation with a subject, or with `SUBJECT|TAGS`. Its hashes are random, so no two logs have the same.
fn append(log: &mut Vec<LogOperation>, text: &str, random: &mut ChaCha8Rng) {
    let (subject, tags) = match text.split_once('|') {
        Some((subject, tags)) => (subject, TagSet::parse(tags).unwrap()),
        None => (text, TagSet::default()),
    };
    log.push(LogOperation {
        index: OperationIndex(log.len() as u64 + 1),
        term: Term(1),
        running_hash: random.random(),
        data: "x".into(),
        attributes: Some(OperationAttributes {
            envelope: EncodedSubjectAndHeaders::tagged(subject, tags.tags(), []).unwrap(),
            hash: random.random_range(1..u64::MAX),
            time: UnixMicros(1_800_000_000_000_000 + 1_000 * log.len() as u64),
            ..OperationAttributes::default()
        }),
        is_erased: false,
        expired_operations: 0,
    });
}

/// No subject, a frequent subject, long subjects, and many that are rare or begin with each other.
fn any_subject(random: &mut ChaCha8Rng) -> String {
    match random.random_range(0..10) {
        0 => String::new(),
        1..=3 => "hot".to_owned(),
        4 => format!("long/{:ü<120}", random.random_range(0..2_000)),
        _ => format!("orders/{}", random.random_range(0..3_000)),
    }
}

fn filter(subjects: &[&str], prefixes: &[&str]) -> Result<Option<OperationFilter>, InvalidOperationFilter> {
    let owned = |texts: &[&str]| texts.iter().map(ToString::to_string).collect::<Vec<_>>();
    OperationFilter::new(&owned(subjects), &owned(prefixes))
}

/// A search, and the matches that it should find.
#[derive(Debug)]
struct IndexSearchCase {
    subjects: Vec<String>,
    prefixes: Vec<String>,
    range: LogSearchRange,
    count: usize,
}

impl IndexSearchCase {
    fn any(first: u64, last: u64, random: &mut ChaCha8Rng) -> Self {
        let mut subjects = Vec::new();
        let mut prefixes = Vec::new();
        while subjects.len() + prefixes.len() == 0 || random.random_bool(0.4) {
            let subject = any_subject(random);
            match random.random_range(0..3) {
                _ if subject.is_empty() => {}
                0 => prefixes.push(subject.chars().take(random.random_range(1..11)).collect()),
                _ => subjects.push(subject),
            }
        }
        let mut ends = [first, last].map(|end| {
            OperationIndex(if random.random() {
                end
            } else {
                random.random_range(first..=last)
            })
        });
        ends.sort();
        let direction =
            [LogSearchDirection::Forward, LogSearchDirection::Backward][random.random_range(0..2)];
        Self {
            subjects,
            prefixes,
            range: LogSearchRange::new(ends[0], ends[1], direction).unwrap(),
            count: [1, 10, 512][random.random_range(0..3)],
        }
    }

    fn filter(&self) -> OperationFilter {
        OperationFilter::new(&self.subjects, &self.prefixes)
            .unwrap()
            .unwrap()
    }

    /// Checks a response. Returns whether it names the matches.
    fn check(&self, found: &IndexSearchResult, log: &[LogOperation]) -> bool {
        let start = self.range.at(0);
        let filter = self.filter();
        assert!(
            self.range.within(found.reached, found.reached).is_some(),
            "{self:?}: {found:?}"
        );
        let Some(indexes) = &found.indexes else {
            return false;
        };
        let mut expected = Vec::new();
        for index in start.min(found.reached).through(start.max(found.reached)) {
            let subject = log[usize::try_from(index.0).unwrap() - 1].subject();
            let matches = self.subjects.iter().any(|it| it == subject)
                || self.prefixes.iter().any(|prefix| subject.starts_with(prefix));
            assert_eq!(
                filter.matches_subject(subject.as_bytes()),
                matches,
                "{self:?}: {subject}"
            );
            expected.extend(matches.then_some(index));
        }
        if self.range.direction == LogSearchDirection::Backward {
            expected.reverse();
        }
        assert_eq!(*indexes, expected, "{self:?}");
        assert!(indexes.len() <= self.count, "{self:?}");
        true
    }
}

#[test]
fn filters_have_limits() {
    assert_eq!(filter(&[], &[]), Ok(None));
    assert!(filter(&["a"; 32], &["$"; 32]).is_ok());
    assert_eq!(
        filter(&["a"; 32], &["b"; 33]),
        Err(InvalidOperationFilter::TooMany(65))
    );
    assert_eq!(filter(&["a"], &[""]), Err(InvalidOperationFilter::Empty));
    for text in ["a\n", &"a".repeat(257)] {
        assert!(matches!(
            filter(&[text], &[]),
            Err(InvalidOperationFilter::Text(_))
        ));
    }
}
