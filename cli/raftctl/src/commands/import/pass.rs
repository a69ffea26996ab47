//! One pass over the input: it looks for the next operations in the log, and appends those that are missing.

use std::cell::RefCell;

use raftlog_client::{Client, Error};
use tokio::sync::mpsc;

use super::{
    ImportArgs,
    evidence::ImportTombstoneMatchTracker,
    input::ImportInputBuffer,
    operation::ImportOperation,
    overlap::{self, ImportLogOverlapChecker},
    progress::ImportProgress,
    reader::ImportInputBatch,
    retention,
    search::ImportDuplicateSearch,
    submission,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ImportPassKind {
    /// It only counts the missing operations.
    Check,
    Append,
}

pub(super) struct ImportPass<'a> {
    kind: ImportPassKind,
    client: &'a Client,
    arguments: &'a ImportArgs,
    input: ImportInputBuffer<'a>,
    search: ImportDuplicateSearch,
    evidence: ImportTombstoneMatchTracker,
    overlap: ImportLogOverlapChecker,
    progress: &'a RefCell<ImportProgress>,
}

impl<'a> ImportPass<'a> {
    pub(super) fn new(
        kind: ImportPassKind,
        client: &'a Client,
        parts: mpsc::Receiver<ImportInputBatch>,
        arguments: &'a ImportArgs,
        progress: &'a RefCell<ImportProgress>,
    ) -> Self {
        progress.borrow_mut().begin(kind);
        Self {
            kind,
            client,
            arguments,
            input: ImportInputBuffer::new(parts, progress),
            search: ImportDuplicateSearch::new(client.log()),
            evidence: ImportTombstoneMatchTracker::default(),
            overlap: ImportLogOverlapChecker::default(),
            progress,
        }
    }

    pub(super) async fn run(mut self) -> Result<(), Error> {
        while let Some(next) = self.input.next().await? {
            let is_first = next.is_first;
            self.input.extend_window();
            Box::pin(self.search.find_all(self.input.window())).await?;
            if is_first {
                let retains_all = retention::retains_all(self.client).await;
                self.progress.borrow_mut().set_retention(retains_all);
            }
            let window = self.input.window();
            let mut count = self.evidence.skip_found(window, &mut self.search.pool);
            if count == 0 {
                count = ImportTombstoneMatchTracker::submission_length(window, &self.search.pool);
            }
            self.check(count)?;
            if self.append_missing(count).await? {
                self.progress.borrow_mut().record_processed(
                    &self.input.window()[..count],
                    &self.search.pool,
                    &self.evidence.unproven,
                );
                self.input.consume(count);
            } else {
                self.find_earlier_run().await?;
            }
        }
        Ok(())
    }

    fn check(&mut self, count: usize) -> Result<(), Error> {
        let operations = &self.input.window()[..count];
        let log_end = self.search.known_through();
        self.overlap
            .retention(operations, self.search.missing_through(), log_end)?;
        if self.arguments.allow_reordering {
            return Ok(());
        }
        self.overlap.order(operations, &self.search.pool, log_end)
    }

    /// Appends those of the next operations that the log lacks. Returns false if another run has appended the first of them.
    async fn append_missing(&mut self, count: usize) -> Result<bool, Error> {
        let next = self.input.window().iter_mut().take(count);
        let mut missing: Vec<&mut ImportOperation> =
            next.filter(|operation| operation.found.is_none()).collect();
        if missing.is_empty() {
            return Ok(true);
        }
        if self.kind == ImportPassKind::Append {
            self.progress.borrow_mut().print_notices();
            let first_index = Box::pin(submission::append(self.client, &mut missing)).await?;
            // An index that the search has passed is that of an earlier run.
            let Some(first_index) = first_index.filter(|index| *index > self.search.known_through()) else {
                return Ok(false);
            };
            let last_index = first_index.saturating_add(missing.len() as u64 - 1);
            self.search.appended_through(last_index);
            self.progress
                .borrow_mut()
                .record_appended(first_index, last_index);
        }
        self.evidence.forget_previous();
        Ok(true)
    }

    /// Finds the next operation, which another run has appended: it has arrived late, or was erased or dropped since.
    async fn find_earlier_run(&mut self) -> Result<(), Error> {
        self.search.refresh();
        self.overlap = ImportLogOverlapChecker::default();
        let window = self.input.window();
        Box::pin(self.search.find_all(window)).await?;
        if let Some(first) = window.first_mut().filter(|first| first.found.is_none()) {
            let tombstone = self.evidence.claim_any_tombstone(first, &mut self.search.pool);
            // If the copy may have been dropped, a tombstone proves nothing.
            let tombstone = tombstone.filter(|_| self.search.missing_through() == 0);
            first.found = Some(tombstone.ok_or_else(|| overlap::dropped(first.line))?);
        }
        Ok(())
    }
}
