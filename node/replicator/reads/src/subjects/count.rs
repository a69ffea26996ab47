//! Counts matches without reading their operations.

use std::sync::Arc;

use raftlog_model::ids::OperationIndex;

use super::format::IndexFileReadError;
use super::range::{SubjectMatchVisitor, is_log_faster};
use super::searched_part::SearchedPart;
use super::tag_search::search_tags;
use super::{
    GAP_OPERATIONS_MAX, IndexShutdownError, LogSearchDirection, LogSearchRange, OperationFilter,
    SubjectIndex, SubjectIndexGap, in_slot,
};
use crate::disk_wait::DiskWait;

/// Alternatives of tags overlap, so a count collects their matches, up to this many at a time.
const TAG_MATCHES_MAX: usize = 1 << 16;

/// The result of a count, which may end before its range does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SubjectMatchCountResult {
    /// The result describes the operations from the start of the range up to and including this.
    pub(crate) reached: OperationIndex,
    /// `None` if the caller has to read the log, because the index has a gap or would be slower.
    pub(crate) matches: Option<u64>,
}

/// Counts the matches within a range.
struct SubjectMatchCounter {
    range: LogSearchRange,
    examined: u64,
    /// `None` once the count is abandoned.
    matches: Option<u64>,
}

impl SubjectIndex {
    /// Counts the matches in the part of the index at the start of a range of committed operations.
    pub(crate) async fn count(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
    ) -> Result<SubjectMatchCountResult, IndexShutdownError> {
        self.0.loaded().await?;
        let shared = Arc::clone(&self.0);
        let filter = filter.clone();
        let count = move || {
            let counted = shared.in_part(range, DiskWait::Allowed, |part, range| {
                count_in(part, &filter, range)
            });
            counted.unwrap_or_else(|SubjectIndexGap { reached }| SubjectMatchCountResult {
                reached,
                matches: None,
            })
        };
        in_slot(&self.0.counts, count).await
    }
}

fn count_in(
    part: SearchedPart<'_>,
    filter: &OperationFilter,
    range: LogSearchRange,
) -> Result<SubjectMatchCountResult, IndexFileReadError> {
    if filter.tags().is_some() {
        let found = search_tags(part, filter, range, TAG_MATCHES_MAX)?;
        return Ok(SubjectMatchCountResult {
            reached: found.reached,
            matches: found.indexes.map(|indexes| indexes.len() as u64),
        });
    }
    let mut counter = SubjectMatchCounter {
        range,
        examined: 0,
        matches: Some(0),
    };
    part.visit_subjects(filter.patterns(), &mut counter)?;
    Ok(SubjectMatchCountResult {
        reached: range.at(u64::MAX),
        matches: counter.matches,
    })
}

impl SubjectMatchVisitor for SubjectMatchCounter {
    fn direction(&self) -> LogSearchDirection {
        self.range.direction
    }

    /// Only the count of a short range is ever abandoned, because the log is read in short pieces, and each would begin with such an
    /// attempt.
    fn wants(&mut self, first: OperationIndex, last: OperationIndex) -> bool {
        let operations = self.range.last - self.range.first;
        if operations < GAP_OPERATIONS_MAX && is_log_faster(self.examined, operations) {
            self.matches = None;
        }
        self.matches.is_some() && self.range.within(first, last).is_some()
    }

    fn offer(&mut self, _: &[u8], ascending: &[OperationIndex]) {
        let count = self.range.select(ascending).len() as u64;
        self.examined += 1;
        self.matches = self.matches.map(|matches| matches + count);
    }
}
