//! Asks the index of subjects where an erasure selects operations, so that its cost does not grow with the rest of the history.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use raftlog_history::ErasureChunkSearch;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::{ERASE_SUBJECT, ErasureSelection};
use raftlog_replicate_log::expiry::slips::ProbableSlip;
use raftlog_replicate_log::{ChunkRange, LogOperation};
use raftlog_time::UnixMicros;

use super::schedule_removal::next_page;
use super::{OperationReader, ReadCursorSink, ReadLane};
use crate::committed::LogReadError;
use crate::subjects::{LogSearchDirection, LogSearchRange, OperationFilter};

/// A periodic erasure looks for its predecessor among this many of the latest erasures.
const PREDECESSORS_MAX: u64 = 1_000;

/// Passes every operation to a function.
struct CallbackCursorSink<F>(F);

impl<F: FnMut(LogOperation) + Send> ReadCursorSink for CallbackCursorSink<F> {
    fn bytes_wanted(&self) -> usize {
        usize::MAX
    }

    fn fits(&self, _: &LogOperation) -> bool {
        true
    }

    fn push(&mut self, operation: LogOperation) {
        (self.0)(operation);
    }
}

impl OperationReader {
    /// Carries out a search. Where the index has a gap, every chunk counts.
    pub async fn search_chunks(&self, search: &ErasureChunkSearch) -> BTreeSet<ChunkRange> {
        let mut found = BTreeSet::new();
        for erasure in &search.erasures {
            let filter = erasure.filter_with_schedules();
            let (from, through) = erasure.range().into_inner();
            // No subject matches from the current chunk up to just before this operation.
            let mut candidate = OperationIndex(0);
            for chunk in search.in_range(erasure) {
                if let Some(filter) = &filter
                    && candidate < chunk.first
                    && !found.contains(&chunk)
                {
                    candidate = self.first_candidate(filter, from.max(chunk.first), through).await;
                }
                if candidate <= chunk.last || erasure.has_index_in(chunk.first, chunk.last) {
                    found.insert(chunk);
                }
            }
        }
        found
    }

    /// The first operation of a range that may match; `OperationIndex::MAX` if none does.
    pub(super) async fn first_candidate(
        &self,
        filter: &OperationFilter,
        mut next: OperationIndex,
        last: OperationIndex,
    ) -> OperationIndex {
        while let Some(range) = LogSearchRange::new(next, last, LogSearchDirection::Forward) {
            let Ok(found) = self.index.search(filter, range, 1).await else {
                return next;
            };
            match found.indexes.as_deref() {
                None => return next,
                Some([first, ..]) => return *first,
                Some([]) => next = found.reached + 1,
            }
        }
        OperationIndex::MAX
    }

    /// The first tombstones that match a committed erasure in a committed range, and the index through which there are no others.
    pub async fn tombstones_of(
        self: &Arc<Self>,
        erasure: &ErasureSelection,
        range: RangeInclusive<OperationIndex>,
    ) -> Result<(Vec<LogOperation>, OperationIndex), LogReadError> {
        let last = *range.end();
        if !erasure.has_filter()
            && let Some(&index) = erasure.indexes.range(range.start().0..).next()
            && index <= last.0
        {
            let index = OperationIndex(index);
            let found = match self.log.look_up(index).await {
                Err(LogReadError::Dropped { .. }) => None,
                found => found?,
            };
            return Ok((found.into_iter().filter(|it| it.is_erased).collect(), index));
        }
        let Some(mut cursor) = self.read_held(erasure.filter_with_schedules(), range) else {
            return Ok((Vec::new(), last));
        };
        let mut page = next_page(&mut cursor).await?;
        page.retain(|it| it.is_erased && erasure.selects(it.index, it.subject(), it.tags()));
        Ok((page, last.min(cursor.next() - 1)))
    }

    /// Narrows the range of a new erasure, whose operations are committed. Returns whether it may select expired operations. Only archives
    /// know where these are, so the range then begins with index 1, and includes the whole hole into which `before` falls.
    pub async fn narrow(
        self: &Arc<Self>,
        erasure: &mut ErasureSelection,
        before: Option<UnixMicros>,
    ) -> Result<bool, LogReadError> {
        let requested = erasure.through;
        self.narrow_to_kept(erasure, before).await?;
        // This check comes second, because operations may expire during the search.
        if !self.may_select_expired(erasure).await? {
            return Ok(false);
        }
        erasure.from = 1;
        if erasure.through < requested
            && let Some(next) = self.log.look_up(OperationIndex(erasure.through + 1)).await?
            && next.is_hole()
        {
            erasure.through = next.index.0.min(requested);
        }
        Ok(true)
    }

    /// The first pattern of a new erasure that matches nothing, while the prefix that it resembles has operations, or may have expired ones.
    pub async fn unmatched_pattern(
        self: &Arc<Self>,
        erasure: &ErasureSelection,
    ) -> Result<Option<ProbableSlip>, LogReadError> {
        let through = OperationIndex(erasure.through);
        for pattern in erasure.patterns() {
            if !self.keeps_match(&pattern.given, through).await?
                && (self.may_select_expired(&pattern.meant).await?
                    || self.keeps_match(&pattern.meant, through).await?)
            {
                return Ok(Some(pattern.slip));
            }
        }
        Ok(None)
    }

    async fn keeps_match(
        self: &Arc<Self>,
        selection: &ErasureSelection,
        through: OperationIndex,
    ) -> Result<bool, LogReadError> {
        let filter = selection.filter_with_schedules();
        let mut cursor = self
            .read(self.first_with_subject(), filter)
            .until(through, Some(1));
        Ok(!next_page(&mut cursor).await?.is_empty())
    }

    async fn may_select_expired(&self, erasure: &ErasureSelection) -> Result<bool, LogReadError> {
        let cutoffs = Arc::clone(&self.log.cutoffs().borrow());
        if erasure.overlaps_expired(&cutoffs) {
            return Ok(true);
        }
        let dropped = self.log.dropped().borrow().index.0;
        for &index in erasure.indexes.range(..=cutoffs.highest().0) {
            if index > dropped && self.look_up_kept(OperationIndex(index)).await?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lets the range begin with the first match that is kept, and end before the time `before`. Such an erasure is usually repeated, so it
    /// also leaves out what an earlier one with the same selection has covered.
    async fn narrow_to_kept(
        self: &Arc<Self>,
        erasure: &mut ErasureSelection,
        before: Option<UnixMicros>,
    ) -> Result<(), LogReadError> {
        if let Some(before) = before {
            erasure.through = self.first_since(before, OperationIndex(erasure.through)).await?.0 - 1;
            erasure.from = self.covered_through(erasure).await? + 1;
        }
        // The archive or another member may have matches that this replicator lacks.
        if erasure.from <= self.log.dropped().borrow().index.0 {
            return Ok(());
        }
        let mut first = OperationIndex(erasure.through + 1);
        for &index in erasure.indexes.range(erasure.from..) {
            let operation = self.log.look_up(OperationIndex(index)).await?;
            if operation.is_some_and(|it| erasure.selects(it.index, it.subject(), it.tags())) {
                first = OperationIndex(index);
                break;
            }
        }
        if let Some(filter) = erasure.filter() {
            let mut cursor = self
                .read(OperationIndex(erasure.from), Some(filter))
                .until(first - 1, Some(1));
            while !cursor.is_done() {
                cursor
                    .collect(&mut CallbackCursorSink(|found: LogOperation| first = found.index))
                    .await?;
            }
        }
        erasure.from = first.0;
        Ok(())
    }

    /// The end of the recent erasures with the same selection, or 0. It is 0 too after a restore has ignored an erasure, which may have
    /// left data before that end.
    async fn covered_through(self: &Arc<Self>, erasure: &ErasureSelection) -> Result<u64, LogReadError> {
        let filter = Some(OperationFilter::of_subject(ERASE_SUBJECT));
        let held = self.log.dropped().borrow().index + 1;
        let last = *self.log.last_erasure().borrow();
        let first = self
            .start_of_last(held, last, filter.as_ref(), PREDECESSORS_MAX, ReadLane::CatchUp)
            .await?;
        let mut furthest = (0, None);
        let mut has_ignored = false;
        let mut visitor = CallbackCursorSink(|operation: LogOperation| {
            let earlier = ErasureSelection::of(&operation);
            has_ignored |= earlier.is_none();
            if let Some(earlier) = earlier
                && earlier.subjects == erasure.subjects
                && earlier.prefixes == erasure.prefixes
                && earlier.indexes == erasure.indexes
                && earlier.tags == erasure.tags
            {
                furthest = furthest.max((earlier.through, earlier.before));
            }
        });
        let mut cursor = self.read(first, filter).until(last, None);
        while !cursor.is_done() {
            cursor.collect(&mut visitor).await?;
        }
        match furthest {
            _ if has_ignored => Ok(0),
            (through, None) => Ok(through),
            // Its range may have ended with a hole, whose later operations a restore has brought back.
            (through, Some(before)) => match self
                .first_since(UnixMicros(before), OperationIndex(through))
                .await
            {
                Err(LogReadError::Dropped { .. }) => Ok(0),
                first => Ok(first?.0 - 1),
            },
        }
    }
}
