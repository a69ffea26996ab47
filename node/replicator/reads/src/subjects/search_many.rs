//! The searches of several loads, which need no change of thread while the page cache has their files, and otherwise
//! wait for the disk on several.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftlog_model::attributes::TagFilter;
use raftlog_model::ids::OperationIndex;
use tokio::time::timeout;

use super::{
    IndexSearchResult, IndexShutdownError, LogSearchRange, OperationFilter, SUBJECTS_IN_PLACE_MAX,
    SubjectIndex, SubjectIndexInner, in_slot,
};
use crate::disk_wait::DiskWait;

/// The index follows each commit within a moment. If it takes longer than this, it is catching up, and a read of the log is quicker.
const INDEXING_WAIT_MAX: Duration = Duration::from_millis(50);
/// This many searches share a thread if they have to wait for the disk.
const SEARCHES_PER_THREAD: usize = 4;

/// A search for up to `count` matches at the start of a range of committed operations.
#[derive(Debug, Clone)]
pub(crate) struct SubjectSearch {
    pub(crate) filter: OperationFilter,
    /// `None` if the range is empty.
    pub(crate) range: Option<LogSearchRange>,
    pub(crate) count: usize,
}

/// The number of subjects or tags that a search looks for.
fn keys_of(filter: &OperationFilter) -> usize {
    let of_tags = |tags: &TagFilter| tags.alternatives().map(|it| it.keys().count()).sum();
    filter.tags().map_or(filter.patterns().len(), of_tags)
}

/// A search for a prefix may go through a whole file.
fn is_bounded(filter: &OperationFilter) -> bool {
    filter.tags().is_some() || filter.patterns().iter().all(|pattern| !pattern.is_prefix)
}

impl SubjectIndex {
    /// Waits a moment until the operations up to `last` are indexed. Otherwise searches meet a gap.
    pub(crate) async fn catch_up(&self, last: OperationIndex) {
        if self.0.loaded().await.is_ok() {
            let mut indexed = self.0.indexed.subscribe();
            let _ = timeout(INDEXING_WAIT_MAX, indexed.wait_for(|indexed| *indexed >= last)).await;
        }
    }

    /// The matches of each search in ascending order, or `None` if the index alone cannot tell them.
    pub(crate) async fn search_many(&self, searches: &[SubjectSearch]) -> Vec<Option<Vec<OperationIndex>>> {
        let subjects: usize = searches.iter().map(|search| keys_of(&search.filter)).sum();
        let in_place = |search: &SubjectSearch| {
            let is_cheap = subjects <= SUBJECTS_IN_PLACE_MAX && is_bounded(&search.filter);
            is_cheap.then(|| self.0.search_whole(search, DiskWait::Forbidden))?
        };
        let mut matches: Vec<_> = searches.iter().map(in_place).collect();
        let remaining: Vec<_> = (0..searches.len()).filter(|at| matches[*at].is_none()).collect();
        let mut threads = Vec::new();
        for group in remaining.chunks(SEARCHES_PER_THREAD) {
            threads.push(self.search_on_thread(group.iter().map(|at| searches[*at].clone()).collect()));
        }
        for (group, results) in remaining.chunks(SEARCHES_PER_THREAD).zip(join_all(threads).await) {
            for (at, found) in group.iter().zip(results) {
                matches[*at] = found;
            }
        }
        matches
    }

    /// Like [`SubjectIndex::search`] for one match, but without a change of thread if that is quick.
    pub(crate) async fn search_first(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
    ) -> Result<IndexSearchResult, IndexShutdownError> {
        if is_bounded(filter) && keys_of(filter) <= SUBJECTS_IN_PLACE_MAX {
            let found = self.0.search(filter, range, 1, DiskWait::Forbidden);
            let is_complete = |indexes: &Vec<_>| !indexes.is_empty() || range.beyond(found.reached).is_none();
            if found.indexes.as_ref().is_some_and(is_complete) {
                return Ok(found);
            }
        }
        self.search(filter, range, 1).await
    }

    /// Returns nothing if the process shuts down.
    async fn search_on_thread(&self, searches: Vec<SubjectSearch>) -> Vec<Option<Vec<OperationIndex>>> {
        let shared = Arc::clone(&self.0);
        let search = move |search| shared.search_whole(&search, DiskWait::Allowed);
        let found = in_slot(&self.0.loads, move || searches.into_iter().map(search).collect()).await;
        found.unwrap_or_default()
    }
}

impl SubjectIndexInner {
    fn search_whole(&self, search: &SubjectSearch, wait: DiskWait) -> Option<Vec<OperationIndex>> {
        let Some(range) = search.range else {
            return Some(Vec::new());
        };
        let found = self.search(&search.filter, range, search.count, wait);
        let mut indexes = found.indexes?;
        indexes.sort_unstable();
        let is_complete = indexes.len() == search.count || range.beyond(found.reached).is_none();
        is_complete.then_some(indexes)
    }
}
