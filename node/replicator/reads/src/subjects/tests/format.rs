//! Files in memory.

use std::cell::Cell;
use std::io;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::{IndexSearchCase, any_subject, append, filter};
use crate::disk_wait::DiskWait;
use crate::subjects::format::{
    IndexByteSource, IndexFileCoverage, IndexFileReadError, IndexFileReader, IndexFileWriter,
};
use crate::subjects::range::NearestSubjectMatchCollector;
use crate::subjects::table::SubjectMemtable;
use crate::subjects::{IndexSearchResult, LogSearchDirection, LogSearchRange, OperationFilter};

/// A file, and the number of reads.
pub(super) struct ReadCountingIndexFile<'a>(pub(super) &'a [u8], pub(super) &'a Cell<usize>);

impl IndexByteSource for ReadCountingIndexFile<'_> {
    fn read(&self, offset: u64, buffer: &mut [u8], _: DiskWait) -> io::Result<()> {
        self.1.set(self.1.get() + 1);
        let mut rest = self.0.get(usize::try_from(offset).unwrap()..).unwrap_or_default();
        io::Read::read_exact(&mut rest, buffer)
    }
}

/// A log and its file.
fn written(operations: usize, random: &mut ChaCha8Rng) -> (Vec<LogOperation>, Vec<u8>) {
    let mut log = Vec::new();
    let mut table = SubjectMemtable::after(OperationPosition::default());
    for _ in 0..operations {
        append(&mut log, &any_subject(random), random);
        table.add(log.last().unwrap());
    }
    let first = table.first;
    let last = table.last;
    let mut writer = IndexFileWriter::new(Vec::new(), IndexFileCoverage { first, last }, table.subjects());
    table.write_to(&mut writer).unwrap();
    (log, writer.finish().unwrap())
}

/// Returns the result, and the number of blocks that were read after the footer.
fn search(
    file: &[u8],
    filter: &OperationFilter,
    range: LogSearchRange,
    count: usize,
) -> Result<(IndexSearchResult, usize), IndexFileReadError> {
    let reads = Cell::new(0);
    let reader = IndexFileReader::open(ReadCountingIndexFile(file, &reads), file.len() as u64)?;
    let mut nearest = NearestSubjectMatchCollector::new(range, count);
    for pattern in filter.patterns() {
        reader.search(pattern, &mut nearest, DiskWait::Allowed)?;
    }
    Ok((nearest.into_result(), reads.get() - 1))
}

#[test]
fn a_file_has_the_matches_of_its_log_and_is_read_only_where_they_are() {
    const OPERATIONS: u64 = 40_000;
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let (log, file) = written(OPERATIONS.try_into().unwrap(), random);
    let mut given_up = 0;
    for _ in 0..100 {
        let request = IndexSearchCase::any(1, OPERATIONS, random);
        let (found, _) = search(&file, &request.filter(), request.range, request.count).unwrap();
        given_up += usize::from(!request.check(&found, &log));
        let is_cut_short = found.indexes.is_some_and(|indexes| indexes.len() < request.count);
        assert!(
            !is_cut_short || request.range.beyond(found.reached).is_none(),
            "{request:?}"
        );
    }
    assert!((1..30).contains(&given_up), "{given_up}");

    let reads = |subjects: &[&str], prefixes: &[&str], first, direction| {
        let range =
            LogSearchRange::new(OperationIndex(first), OperationIndex(OPERATIONS), direction).unwrap();
        search(&file, &filter(subjects, prefixes).unwrap().unwrap(), range, 10)
            .unwrap()
            .1
    };
    assert!(file.len() > 120 * 4_096);
    assert!(reads(&["orders/77"], &[], 1, LogSearchDirection::Forward) <= 6);
    assert!(reads(&["hot"], &[], OPERATIONS / 2, LogSearchDirection::Forward) <= 8);
    assert!(reads(&["hot"], &[], 1, LogSearchDirection::Backward) <= 8);
    assert!(reads(&[], &["orders/"], OPERATIONS / 2, LogSearchDirection::Forward) <= 12);
    let absent =
        (0..1_000).map(|number| reads(&[&format!("new/{number}")], &[], 1, LogSearchDirection::Backward));
    assert!(absent.sum::<usize>() < 1_060);
}

#[test]
fn a_damaged_file_is_refused_or_gives_the_right_answer() {
    let random = &mut ChaCha8Rng::seed_from_u64(2);
    let (_, file) = written(250, random);
    let filter = filter(&["hot", "orders/5"], &["long/1"]).unwrap().unwrap();
    let range = LogSearchRange::new(
        OperationIndex(1),
        OperationIndex(250),
        LogSearchDirection::Forward,
    )
    .unwrap();
    let right = search(&file, &filter, range, 512).unwrap().0;
    let mut rejected = 0;
    // All of the root, the filter and the footer, and samples of the leaves.
    for at in (0..file.len()).filter(|at| at.is_multiple_of(7) || at + 800 > file.len()) {
        let mut damaged = file.clone();
        damaged[at] ^= 1 << (at % 8);
        match search(&damaged, &filter, range, 512) {
            Ok((found, _)) => assert_eq!(found, right, "at {at}"),
            Err(_) => rejected += 1,
        }
        assert!(search(&file[..at], &filter, range, 512).is_err(), "cut at {at}");
    }
    assert!(rejected > 500, "{rejected}");
}
