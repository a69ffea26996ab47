//! A table or a file, as a search sees it.

use std::fs::File;

use raftlog_model::attributes::SubjectPattern;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::expiry::KeptMatchVisitor;
use super::format::{IndexFileReadError, IndexFileReader};
use super::range::{LogSearchRange, SubjectMatchVisitor};
use super::table::SubjectMemtable;
use crate::disk_wait::DiskWait;

#[derive(Clone, Copy)]
pub(super) enum SearchedPartSource<'a> {
    Table(&'a SubjectMemtable),
    File(&'a IndexFileReader<File>),
}

#[derive(Clone, Copy)]
pub(super) struct SearchedPart<'a> {
    pub(super) source: SearchedPartSource<'a>,
    pub(super) cutoffs: &'a ExpiryCutoffs,
    pub(super) wait: DiskWait,
}

impl SearchedPart<'_> {
    /// Offers the matches that have not expired.
    pub(super) fn visit_subjects(
        self,
        patterns: &[SubjectPattern],
        visitor: &mut impl SubjectMatchVisitor,
    ) -> Result<(), IndexFileReadError> {
        for pattern in patterns {
            let mut kept = KeptMatchVisitor::new(visitor, pattern, self.cutoffs);
            match self.source {
                SearchedPartSource::Table(table) => table.search(pattern, &mut kept),
                SearchedPartSource::File(reader) => reader.search(pattern, &mut kept, self.wait)?,
            }
        }
        Ok(())
    }

    /// False only if no operation has the tag.
    pub(super) fn may_have_tag(self, tag: &[u8]) -> Result<bool, IndexFileReadError> {
        match self.source {
            SearchedPartSource::Table(table) => Ok(table.tags.has(tag)),
            SearchedPartSource::File(reader) => reader.may_have_tag(tag, self.wait),
        }
    }

    /// Passes on index and subject of each operation with the tag, expired or not, from the start of the range up to the returned operation.
    /// That is within the range. A **block** is what one read of a file gives.
    pub(super) fn tag_block(
        self,
        tag: &[u8],
        range: LogSearchRange,
        take: impl FnMut(OperationIndex, &[u8]),
    ) -> Result<OperationIndex, IndexFileReadError> {
        match self.source {
            SearchedPartSource::Table(table) => Ok(table.tags.block(tag, range, take)),
            SearchedPartSource::File(reader) => reader.tag_block(tag, range, self.wait, take),
        }
    }
}
