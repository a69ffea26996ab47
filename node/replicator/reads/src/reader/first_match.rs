//! Finds the first match of each of many filters, for conditions that the leader cannot decide from memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use tokio::time::Instant;

use super::{OperationReader, ReadCursorSink};
use crate::committed::LogReadError;
use crate::subjects::{LogSearchDirection, LogSearchRange, OperationFilter};

/// No search takes a further step after this time, because the leader's next lookups wait. It asks again for the rest.
const STEPPING_MAX: Duration = Duration::from_millis(100);

/// How far the search for a filter has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstMatchProgress {
    /// The first operation that was searched. It is later than requested if earlier ones were dropped, and may have matched.
    pub first: OperationIndex,
    /// No kept operation from `first` up to here matches.
    pub searched_through: OperationIndex,
    /// Present if the next operation matches: its subject.
    pub match_subject: Option<String>,
}

impl ReadCursorSink for FirstMatchProgress {
    fn bytes_wanted(&self) -> usize {
        usize::MAX
    }

    fn fits(&self, _: &LogOperation) -> bool {
        true
    }

    fn push(&mut self, operation: LogOperation) {
        self.searched_through = operation.index - 1;
        self.match_subject = Some(operation.subject().to_owned());
    }
}

impl OperationReader {
    /// Searches for each filter from after its index, up to the committed operation `to`. Tombstones match, and expired operations do not.
    /// The searches take turns, and one that fails or takes long ends early.
    pub async fn find_first_matches(
        self: &Arc<Self>,
        filters: &[(OperationFilter, OperationIndex)],
        to: OperationIndex,
    ) -> Vec<FirstMatchProgress> {
        let deadline = Instant::now() + STEPPING_MAX;
        let mut results: Vec<_> = filters
            .iter()
            .map(|(filter, after)| self.begin_search(filter, *after, to))
            .collect();
        let mut open: VecDeque<_> = filters.iter().zip(&mut results).collect();
        while let Some((asked @ (filter, _), progress)) = open.pop_front()
            && Instant::now() < deadline
        {
            let rest = LogSearchRange::new(
                progress.searched_through.saturating_add(1),
                to,
                LogSearchDirection::Forward,
            );
            if let Some(rest) = rest
                && self.continue_search(filter, rest, progress).await.is_ok()
                && progress.match_subject.is_none()
            {
                open.push_back((asked, progress));
            }
            tokio::task::consume_budget().await;
        }
        results
    }

    fn begin_search(
        &self,
        filter: &OperationFilter,
        after: OperationIndex,
        to: OperationIndex,
    ) -> FirstMatchProgress {
        let requested = after.saturating_add(1);
        let expired = filter.lowest_cutoff(&self.cutoffs()).min(to);
        let (first, start) = match self.first_readable_from(requested.max(expired + 1), Some(filter)) {
            Ok(start) => (requested, start),
            Err(LogReadError::Dropped { first, .. }) => (first, first),
            Err(_) => (requested, requested),
        };
        FirstMatchProgress {
            first,
            searched_through: start - 1,
            match_subject: None,
        }
    }

    /// Does a bounded amount of work. Most conditions hold, which the index shows without a read of the log.
    async fn continue_search(
        self: &Arc<Self>,
        filter: &OperationFilter,
        range: LogSearchRange,
        progress: &mut FirstMatchProgress,
    ) -> Result<(), LogReadError> {
        let found = self.index.search_first(filter, range).await;
        let found = found.map_err(|_| LogReadError::Stopping)?;
        // Operations that were dropped meanwhile may be missing from the index.
        self.first_readable_from(progress.searched_through + 1, Some(filter))?;
        match found.indexes.as_deref() {
            Some([]) => progress.searched_through = found.reached,
            Some([first, ..]) => progress.searched_through = *first - 1,
            None => {}
        }
        if progress.searched_through < found.reached {
            let cursor = self.read(progress.searched_through + 1, Some(filter.clone()));
            let mut cursor = cursor.until(found.reached, Some(1));
            cursor.collect(progress).await?;
            if progress.match_subject.is_none() {
                progress.searched_through = cursor.next() - 1;
            }
        }
        Ok(())
    }
}
