//! For a fuzz target: reads any bytes as a file of the index.

use std::io;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::OperationPosition;
use raftlog_time::UnixMicros;

use super::format::{
    IndexByteSource, IndexFileCoverage, IndexFileReadError, IndexFileReader, IndexFileWriter,
};
use super::page::SubjectListPage;
use super::range::{LogSearchDirection, LogSearchRange, NearestSubjectMatchCollector};
use super::schedule_keys::{IndexedScheduleSetting, PendingScheduleCandidate};
use crate::disk_wait::DiskWait;
use raftlog_model::attributes::SubjectPattern;

/// A file whose checksums count as correct.
struct ChecksumSkippingIndexFile<'a>(&'a [u8]);

impl IndexByteSource for ChecksumSkippingIndexFile<'_> {
    const HAS_CHECKSUMS: bool = false;

    fn read(&self, offset: u64, buffer: &mut [u8], _: DiskWait) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|at| self.0.get(at..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }
}

/// Opens a file of the subject index, searches and lists it, and goes through all its entries. Returns their number; `None` if it is rejected.
pub fn subject_file(bytes: &[u8]) -> Option<usize> {
    read(bytes).ok()
}

/// A valid file for [`subject_file`], with this many operations. From about 1,000 on, its tree has two levels.
pub fn subject_file_seed(operations: u16) -> Vec<u8> {
    let last = OperationPosition {
        index: OperationIndex(u64::from(operations) + 1),
        ..OperationPosition::default()
    };
    let first = OperationIndex(1);
    let mut writer = IndexFileWriter::new(Vec::new(), IndexFileCoverage { first, last }, 1);
    for number in 0..u64::from(operations) {
        let subject = format!("orders/{:05}", number / 3);
        writer
            .add(subject.as_bytes(), first + number, Some(UnixMicros(number)))
            .expect("memory takes it");
    }
    writer.finish().expect("memory takes it")
}

fn read(bytes: &[u8]) -> Result<usize, IndexFileReadError> {
    let reader = IndexFileReader::open(ChecksumSkippingIndexFile(bytes), bytes.len() as u64)?;
    let IndexFileCoverage { first, last } = reader.coverage();
    for direction in [LogSearchDirection::Forward, LogSearchDirection::Backward] {
        let range = LogSearchRange::new(first, last.index, direction).expect("a file covers an operation");
        for pattern in [
            SubjectPattern::subject("orders/00001"),
            SubjectPattern::prefix("o"),
        ] {
            let mut nearest = NearestSubjectMatchCollector::new(range, 3);
            reader.search(&pattern, &mut nearest, DiskWait::Allowed)?;
            let found = nearest.into_result().indexes.unwrap_or_default();
            assert!(found.iter().all(|index| (first..=last.index).contains(index)));
        }
        let reached = reader.tag_block(b"type:a", range, DiskWait::Allowed, |_, _| {})?;
        assert!((first..=last.index).contains(&reached));
    }
    let mut page = SubjectListPage::new("o", "orders/00001", 3, first..=last.index);
    reader.list(&mut page)?;
    assert!(page.subjects.len() <= 3);
    reader.has_settings()?;
    let setting = IndexedScheduleSetting {
        subject: b"orders/00001",
        ..IndexedScheduleSetting::default()
    };
    reader.mark_superseded(&mut [PendingScheduleCandidate::of(setting)])?;
    let mut entries = reader.entries()?;
    let mut count = 0;
    while entries.current().is_some() {
        entries.advance()?;
        count += 1;
    }
    Ok(count)
}
