//! The searches of several loads, which need no change of thread while the page cache has their files, and otherwise share one.

use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use tokio::time::timeout;

use super::{
    IndexShutdownError, LogSearchRange, SUBJECTS_IN_PLACE_MAX, SubjectFilter, SubjectIndex,
    SubjectIndexInner, in_slot,
};
use crate::disk_wait::DiskWait;

/// The index follows each commit within a moment. If it takes longer than this, it is catching up, and a read of the log is quicker.
const INDEXING_WAIT_MAX: Duration = Duration::from_millis(50);

/// A search for up to `count` matches at the start of a range of committed operations.
#[derive(Debug)]
pub(crate) struct SubjectSearch {
    pub(crate) filter: SubjectFilter,
    /// `None` if the range is empty.
    pub(crate) range: Option<LogSearchRange>,
    pub(crate) count: usize,
}

impl SubjectIndex {
    /// The matches of each search in ascending order, or `None` if the index alone cannot tell them.
    pub(crate) async fn search_many(&self, searches: Vec<SubjectSearch>) -> Vec<Option<Vec<OperationIndex>>> {
        let count = searches.len();
        let ends = searches.iter().filter_map(|search| Some(search.range?.last));
        let last = ends.max().unwrap_or_default();
        let matches = async {
            self.0.loaded().await?;
            let mut indexed = self.0.indexed.subscribe();
            // After the timeout, the searches meet a gap.
            let _ = timeout(INDEXING_WAIT_MAX, indexed.wait_for(|indexed| *indexed >= last)).await;
            let mut matches = vec![None; count];
            let subjects: usize = searches.iter().map(|search| search.filter.patterns().len()).sum();
            if subjects <= SUBJECTS_IN_PLACE_MAX {
                self.0
                    .search_remaining(&searches, &mut matches, DiskWait::Forbidden);
            }
            if matches.iter().all(Option::is_some) {
                return Ok(matches);
            }
            let shared = Arc::clone(&self.0);
            let work = move || {
                shared.search_remaining(&searches, &mut matches, DiskWait::Allowed);
                matches
            };
            in_slot(&self.0.searches, work).await
        };
        matches
            .await
            .unwrap_or_else(|IndexShutdownError| vec![None; count])
    }
}

impl SubjectIndexInner {
    fn search_remaining(
        &self,
        searches: &[SubjectSearch],
        matches: &mut [Option<Vec<OperationIndex>>],
        wait: DiskWait,
    ) {
        for (search, found) in searches.iter().zip(matches).filter(|(_, found)| found.is_none()) {
            *found = self.search_whole(search, wait);
        }
    }

    fn search_whole(&self, search: &SubjectSearch, wait: DiskWait) -> Option<Vec<OperationIndex>> {
        let Some(range) = search.range else {
            return Some(Vec::new());
        };
        let found = self.search(search.filter.patterns(), range, search.count, wait);
        let mut indexes = found.indexes?;
        indexes.sort_unstable();
        let is_complete = indexes.len() == search.count || range.beyond(found.reached).is_none();
        is_complete.then_some(indexes)
    }
}
