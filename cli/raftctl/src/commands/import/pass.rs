//! One pass over the input: it looks for the next operations in the log, and appends those that are missing.

use std::cell::RefCell;

use raftlog_client::{Client, Error};
use tokio::sync::mpsc;

use super::{
    ImportArgs,
    evidence::ImportTombstoneMatchTracker,
    horizon::ImportHistoryHorizon,
    input::ImportInputBuffer,
    operation::ImportOperation,
    overlap::{self, ImportLogOverlapChecker},
    pass_kind::ImportPassKind,
    permission::ImportPermissionChecker,
    progress::ImportProgress,
    reader::ImportInputBatch,
    retention::{self, ImportTargetRetention},
    search::ImportDuplicateSearch,
    submission,
};

pub(super) struct ImportPass<'a> {
    kind: ImportPassKind,
    client: &'a Client,
    arguments: &'a ImportArgs,
    input: ImportInputBuffer<'a>,
    search: ImportDuplicateSearch,
    evidence: ImportTombstoneMatchTracker,
    overlap: ImportLogOverlapChecker,
    horizon: ImportHistoryHorizon,
    permission: ImportPermissionChecker,
    retention: Option<ImportTargetRetention>,
    /// The cluster has remembered a submission of this input.
    is_known_input: bool,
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
            horizon: ImportHistoryHorizon::new(client.log()),
            permission: ImportPermissionChecker::default(),
            retention: None,
            is_known_input: false,
            progress,
        }
    }

    pub(super) async fn run(mut self) -> Result<(), Error> {
        while let Some(next) = self.input.next().await? {
            let is_first = next.is_first;
            self.input.extend_window();
            Box::pin(self.search.find_all(self.input.window())).await?;
            if is_first {
                self.retention = retention::of_cluster(self.client).await;
                let keeps_history = self.retention.map(|retention| retention.keeps_history);
                self.progress.borrow_mut().set_retention(keeps_history);
                Box::pin(self.check_beginning()).await?;
            }
            let window = self.input.window();
            let mut count = self.evidence.skip_found(window, &mut self.search.pool);
            if count == 0 {
                count = ImportTombstoneMatchTracker::submission_length(window, &self.search.pool);
            }
            self.check(count)?;
            if Box::pin(self.is_new(count)).await? && self.append_missing(count).await? {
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
        if self.is_first_pass() {
            self.check_end()?;
        }
        Ok(())
    }

    /// A later pass would take the expiry of its own operations for that of an earlier import's.
    fn is_first_pass(&self) -> bool {
        self.kind == ImportPassKind::Check || self.arguments.follow
    }

    /// Fails if the input may begin with the twin of an imported event, unless the cluster remembers this very beginning.
    async fn check_beginning(&mut self) -> Result<(), Error> {
        if !self.is_first_pass() || self.arguments.allow_gaps {
            return Ok(());
        }
        let window = self.input.window();
        match (overlap::check_twins(window), window.first()) {
            (Err(doubt), Some(first)) if !submission::is_remembered(self.client, first).await? => Err(doubt),
            _ => Ok(()),
        }
    }

    fn check_end(&self) -> Result<(), Error> {
        let is_accepted = self.is_known_input || self.arguments.allow_gaps;
        if let Some(line) = self.evidence.doubtful_line.filter(|_| !is_accepted) {
            return Err(Error::Failed(format!(
                "cannot tell whether line {line} was imported before: its subject has a stub, which may be its copy or another writer's; \
                 give --allow-gaps to pass over such lines, and submit those yourself that were never imported"
            )));
        }
        let is_doomed = self.kind == ImportPassKind::Check && !self.arguments.allow_dropping;
        match self.retention.filter(|_| is_doomed) {
            Some(retention) => retention.check_room(self.progress.borrow().imported()),
            None => Ok(()),
        }
    }

    /// Fails unless the missing ones among the next operations are certain to be new, and to continue their subjects. Returns false if
    /// another run has appended the first of them.
    async fn is_new(&mut self, count: usize) -> Result<bool, Error> {
        if !self.is_first_pass() {
            return Ok(true);
        }
        let arguments = self.arguments;
        let search = &self.search;
        let next = self.input.window().iter().take(count);
        for (position, missing) in next.filter(|operation| operation.found.is_none()).enumerate() {
            let ImportOperation { line, subject, .. } = missing;
            let origin = missing.fingerprint.origin;
            let may_be_erased = !subject.is_empty() && search.pool.has_possible_tombstone(missing);
            if may_be_erased && position == 0 && submission::is_remembered(self.client, missing).await? {
                return Ok(false);
            }
            overlap::check_lookalikes(missing, &search.pool, arguments)?;
            if !arguments.allow_repeats {
                if may_be_erased {
                    return Err(overlap::maybe_gone(*line, subject, "were erased"));
                }
                if self
                    .horizon
                    .may_have_expired(subject, origin, search.expired_through)
                    .await?
                {
                    return Err(overlap::maybe_gone(*line, subject, "may have expired"));
                }
                if !arguments.allow_dropping
                    && self.horizon.may_precede(origin, search.dropped_through).await?
                {
                    return Err(overlap::maybe_gone(*line, subject, "may have been dropped"));
                }
            }
            // Operations that are gone cannot be counted.
            if search.missing_through() == 0 {
                overlap::check_stream_start(missing, &search.pool, arguments)?;
            }
        }
        Ok(true)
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
        let next = self.input.window().iter().take(count);
        let missing: Vec<&ImportOperation> = next.filter(|operation| operation.found.is_none()).collect();
        if missing.is_empty() {
            return Ok(true);
        }
        if self.kind == ImportPassKind::Append {
            self.progress.borrow_mut().print_notices();
            let first_index = Box::pin(submission::append(self.client, &missing)).await?;
            // An index that the search has passed is that of an earlier run.
            let Some(first_index) = first_index.filter(|index| *index > self.search.known_through()) else {
                return Ok(false);
            };
            let last_index = first_index.saturating_add(missing.len() as u64 - 1);
            self.search.appended_through(last_index);
            self.progress
                .borrow_mut()
                .record_appended(first_index, last_index);
        } else {
            let subjects = missing.iter().map(|operation| operation.subject.as_str());
            Box::pin(self.permission.check(self.client, subjects.collect())).await?;
        }
        self.evidence.forget_previous();
        Ok(true)
    }

    /// Finds the next operation, which another run has appended: it has arrived late, or was erased or dropped since.
    async fn find_earlier_run(&mut self) -> Result<(), Error> {
        self.is_known_input = true;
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
