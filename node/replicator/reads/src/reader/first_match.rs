//! Finds the first match of each of many filters, for conditions that the leader cannot decide from memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use tokio::time::Instant;

use super::{OperationReader, ReadCursorSink};
use crate::committed::LogReadError;
use crate::subjects::{LogSearchDirection, LogSearchRange, OperationFilter, SubjectSearch};

/// Cursors take no further step after this time, because the leader's next lookups wait. It asks again for the rest.
const STEPPING_MAX: Duration = Duration::from_millis(100);

/// How far the search for a filter has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstMatchProgress {
    /// The first operation that was searched. It is later than requested if earlier ones were dropped.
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
    /// Searches for each filter from after its index, up to the committed operation `to`. Tombstones match, and expired operations do not. A
    /// search that fails or takes long ends early.
    pub async fn find_first_matches(
        self: &Arc<Self>,
        filters: &[(OperationFilter, OperationIndex)],
        to: OperationIndex,
    ) -> Vec<FirstMatchProgress> {
        let mut results = Vec::new();
        let mut searches = Vec::new();
        for (filter, after) in filters {
            let requested = after.saturating_add(1);
            let (first, start) = match self.first_readable_from(requested, Some(filter)) {
                Ok(start) => (requested, start),
                Err(LogReadError::Dropped { first, .. }) => (first, first),
                Err(_) => (requested, requested),
            };
            results.push(FirstMatchProgress {
                first,
                searched_through: start - 1,
                match_subject: None,
            });
            searches.push(SubjectSearch {
                filter: filter.clone(),
                range: LogSearchRange::new(start, to, LogSearchDirection::Forward),
                count: 1,
            });
        }
        // Most conditions hold, which the index shows at once.
        let indexed = self.index.search_many(&searches).await;
        let mut open = VecDeque::new();
        for ((result, search), indexes) in results.iter_mut().zip(searches).zip(indexed) {
            match indexes.as_deref() {
                Some([]) => result.searched_through = result.searched_through.max(to),
                Some([first, ..]) => result.searched_through = *first - 1,
                None => {}
            }
            if result.searched_through < to {
                let cursor = self.read(result.searched_through + 1, Some(search.filter));
                open.push_back((cursor.until(to, Some(1)), result));
            }
        }
        let deadline = Instant::now() + STEPPING_MAX;
        while let Some((mut cursor, result)) = open.pop_front()
            && Instant::now() < deadline
        {
            let stepped = cursor.collect(result).await;
            if stepped.is_ok() && result.match_subject.is_none() {
                result.searched_through = cursor.next() - 1;
                if !cursor.is_done() {
                    open.push_back((cursor, result));
                }
            }
        }
        results
    }
}
