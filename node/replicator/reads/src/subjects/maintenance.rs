//! Keeps the index up to date in the background. Four loops run side by side, so that a long merge delays neither new operations nor
//! the writing of their tables.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::files::{self, IndexFileWriteError, SubjectIndexFile};
use super::format::{IndexFileCoverage, IndexFileReadError};
use super::parts::SubjectIndexSegment;
use super::table::{MemtableLimits, SubjectMemtable};
use super::{IndexShutdownError, SubjectIndexInner, blocking};
use crate::committed::LogReadError;

/// Operations are read from the log in pieces of this size.
const FETCH_BYTES: usize = 1 << 20;
/// Gaps are not filled while this many tables wait to be written.
const UNWRITTEN_TO_FILL_MAX: usize = 2;
/// While this many tables wait, a further table of new operations is discarded, and leaves a gap.
const UNWRITTEN_MAX: usize = 3;
/// Time until the next attempt to read the log, if too many others read it.
const BUSY_DELAY: Duration = Duration::from_millis(10);
/// Time until the next attempt to read a damaged chunk, which someone may have put back.
const DAMAGED_DELAY: Duration = Duration::from_secs(10);
/// Time until the next attempt to write a file.
const WRITE_DELAY: Duration = Duration::from_secs(2);
/// The number of operations at the end of a gap that are indexed first. Later pieces adapt to the size of a table.
const FIRST_PIECE: u64 = 1_024;
/// After a piece has filled a table, the next has three quarters of its operations, so that it fits into one table.
const SHRINK_NUMERATOR: u64 = 3;
const SHRINK_DENOMINATOR: u64 = 4;
/// If a piece this many times as large would still fit into a table, the next piece is that large.
const GROWTH: u8 = 2;
/// Filling a gap of this many operations takes long enough to be worth a log line.
const LARGE_GAP: u64 = 1_000_000;

impl SubjectIndexInner {
    /// Runs until the process stops. `last` is the last operation that was in the log at its start.
    pub(super) async fn maintain(self: Arc<Self>, last: OperationIndex) {
        let run = async {
            self.load().await?;
            tokio::try_join!(self.follow(last), self.fill_gaps(), self.write(), self.merge())
        };
        self.stopping.run_until_cancelled(run).await;
    }

    /// Waits until the index is needed, and takes over the files that describe this log.
    async fn load(&self) -> Result<(), IndexShutdownError> {
        let directory = self.directory.clone();
        let opened = blocking(move || {
            // Without the list, everything is a gap.
            let paths = files::list(&directory).unwrap_or_default().into_iter();
            paths
                .map(|path| (open_and_inspect(&path), path))
                .collect::<Vec<_>>()
        });
        let opened = opened.await?;
        if opened.is_empty() {
            let mut first_subject = self.log.first_subject();
            tokio::select! {
                () = self.needed.cancelled() => {}
                _ = first_subject.wait_for(Option::is_some) => {}
            }
        }
        let mut found = Vec::new();
        for (file, path) in opened {
            match file {
                Ok(file) => found.push(file),
                Err(damaged) => self.discard(&path, &damaged),
            }
        }
        // The result of a merge comes before the files that it was to replace.
        found.sort_by_key(|(file, _)| {
            (
                Reverse(file.reader.coverage().last.index),
                file.reader.coverage().first,
            )
        });
        let mut described_from = self.parts().head.first;
        for (file, has_settings) in found {
            let IndexFileCoverage { first, last } = file.reader.coverage();
            // The log is written later than the index, so a crash can leave a file ahead of it.
            if last.index >= described_from {
                files::remove(&file.path);
                continue;
            }
            let in_log = match self.log.look_up(last.index).await {
                Ok(operation) => operation.as_ref().map(LogOperation::position),
                // The file could not be built again, and the reads of all other chunks need it.
                Err(LogReadError::Damaged(_)) => Some(last),
                Err(_) => self
                    .fetch(last.index, last.index)
                    .await?
                    .first()
                    .map(LogOperation::position),
            };
            match in_log {
                // An operation inside a hole has no hashes to compare.
                Some(position) if position == last || position.index > last.index => {
                    described_from = first;
                    if has_settings {
                        self.schedule_found();
                    }
                    self.parts_mut().insert(SubjectIndexSegment::File(Arc::new(file)));
                }
                Some(_) => self.discard(&file.path, &"it belongs to another history"),
                None => files::remove(&file.path),
            }
        }
        self.announce();
        Ok(())
    }

    /// Adds operations to the head as they are committed. Those after `known` have passed the driver, which has looked for subjects.
    async fn follow(&self, known: OperationIndex) -> Result<Infallible, IndexShutdownError> {
        let mut commits = self.log.commit();
        loop {
            let last = self.parts().head.last.index;
            let commit = *commits
                .wait_for(|commit| *commit > last)
                .await
                .map_err(|_| IndexShutdownError)?;
            let first_subject = self.log.first_subject().borrow().unwrap_or(commit);
            let from = if last >= known {
                first_subject.clamp(last + 1, commit)
            } else {
                last + 1
            };
            let operations = self.fetch(from, commit).await?;
            // This is checked after the fetch, because a snapshot may have replaced the log, and its operations never pass the driver.
            let dropped = *self.log.dropped().borrow();
            if dropped.index > last {
                self.parts_mut().head = SubjectMemtable::after(dropped);
                self.subscriptions.missed(dropped.index);
                self.announce();
            } else {
                self.add(&operations);
                if let Some(hole) = operations.iter().rfind(|operation| operation.is_hole()) {
                    self.subscriptions.missed(hole.index);
                }
                self.subscriptions.committed(&operations);
            }
            let indexed = self.parts().head.last.index;
            self.indexed.send_replace(indexed);
        }
    }

    fn add(&self, operations: &[LogOperation]) {
        let mut parts = self.parts_mut();
        let had_subjects = parts.head.has_subjects();
        for operation in operations {
            parts.head.add(operation);
        }
        if parts.head.has_settings() {
            self.schedule_found();
        }
        // No table is written until an operation has a subject.
        let has_first_subject = !had_subjects && parts.head.has_subjects();
        let is_full = parts.head.is_full(self.limits);
        if is_full {
            let next = SubjectMemtable::after(parts.head.last);
            let full = std::mem::replace(&mut parts.head, next);
            if parts.unwritten() < UNWRITTEN_MAX {
                parts.insert(SubjectIndexSegment::Table(Arc::new(full)));
            }
        }
        drop(parts);
        if is_full || has_first_subject {
            self.announce();
        }
    }

    /// Fills gaps from the log, in pieces from the end: most conditions need only the latest operations.
    async fn fill_gaps(&self) -> Result<Infallible, IndexShutdownError> {
        let mut changes = self.loaded.subscribe();
        let mut is_reported = false;
        let mut piece = FIRST_PIECE;
        loop {
            let gap = self.parts().gaps(self.dropped()).last();
            if gap.is_none() && is_reported {
                is_reported = false;
                info!(
                    "Node {}: the index of subjects of its replicator is complete",
                    self.node
                );
            }
            let Some((first, last)) = gap.filter(|_| self.parts().unwritten() < UNWRITTEN_TO_FILL_MAX) else {
                changed(&mut changes).await?;
                continue;
            };
            if last - first >= LARGE_GAP && !is_reported {
                is_reported = true;
                info!(
                    "Node {}: its replicator indexes the subjects of the operations {first} to {last}; meanwhile reads by subject are \
                     slower, and conditions may have to wait",
                    self.node
                );
            }
            let from = match (last + 1).saturating_sub(piece) {
                // The operations before those with attributes are not read.
                from if from <= self.log.first_with_attributes() => first,
                from => from.max(first),
            };
            if let Some(table) = self.table_from(from, last).await? {
                piece = next_piece(piece, &table, self.limits);
                if table.has_settings() {
                    self.schedule_found();
                }
                self.parts_mut()
                    .insert(SubjectIndexSegment::Table(Arc::new(table)));
            }
            self.announce();
        }
    }

    /// A table from `first` to `last`, or until it is full. `None` if operations were dropped meanwhile.
    async fn table_from(
        &self,
        first: OperationIndex,
        last: OperationIndex,
    ) -> Result<Option<SubjectMemtable>, IndexShutdownError> {
        let mut table = SubjectMemtable::after(OperationPosition {
            index: first - 1,
            ..OperationPosition::default()
        });
        let mut next = self.log.first_with_attributes().clamp(first, last);
        while next <= last && !table.is_full(self.limits) {
            let operations = self.fetch(next, last).await?;
            if operations.is_empty() {
                return Ok(None);
            }
            for operation in &operations {
                table.add(operation);
            }
            next = table.last.index + 1;
        }
        // A hole may reach beyond the gap.
        table.last.index = table.last.index.min(last);
        Ok(Some(table))
    }

    /// Replaces tables by files.
    async fn write(self: &Arc<Self>) -> Result<Infallible, IndexShutdownError> {
        let mut changes = self.loaded.subscribe();
        let mut is_failing = false;
        loop {
            let Some(table) = self.parts().to_write() else {
                changed(&mut changes).await?;
                continue;
            };
            let old = vec![SubjectIndexSegment::Table(Arc::clone(&table))];
            let write = move |shared: &Self| SubjectIndexFile::of_table(&shared.directory, &table);
            self.replace(old, write, &mut is_failing).await?;
        }
    }

    /// Merges files, and removes dropped and expired operations.
    async fn merge(self: &Arc<Self>) -> Result<Infallible, IndexShutdownError> {
        let mut changes = self.loaded.subscribe();
        let mut drops = self.log.dropped();
        // After a crash, a file must not lack operations that have not expired yet.
        let mut expiries = self.log.durable_cutoffs();
        let mut is_failing = false;
        loop {
            let dropped = drops.borrow_and_update().index;
            let shared = Arc::clone(self);
            let needless = self.parts().through(dropped);
            if !needless.is_empty() {
                blocking(move || shared.exchange(&needless, None)).await?;
            }
            let cutoffs = Arc::clone(&expiries.borrow_and_update());
            let mut expiring = None;
            if !cutoffs.is_empty() {
                let shared = Arc::clone(self);
                let cutoffs = Arc::clone(&cutoffs);
                expiring = blocking(move || shared.file_to_expire(&cutoffs)).await?;
            }
            let alone = expiring
                .filter(|file| file.reader.coverage().last.index > dropped)
                .map(|file| vec![file]);
            let Some(files) = alone.or_else(|| self.parts().to_merge(dropped)) else {
                tokio::select! {
                    changed = changed(&mut changes) => changed?,
                    changed = changed(&mut expiries) => changed?,
                    changed = changed(&mut drops) => changed.map(|()| self.announce())?,
                }
                continue;
            };
            let old: Vec<_> = files.iter().cloned().map(SubjectIndexSegment::File).collect();
            let first = old[0].first().max(dropped + 1);
            let write = move |shared: &Self| {
                SubjectIndexFile::merged(&shared.directory, &files, first, &cutoffs, &shared.stopping)
            };
            self.replace(old, write, &mut is_failing).await?;
        }
    }

    /// Writes a file in place of parts. After a failure, it waits before it returns.
    async fn replace(
        self: &Arc<Self>,
        old: Vec<SubjectIndexSegment>,
        write: impl FnOnce(&Self) -> Result<SubjectIndexFile, IndexFileWriteError> + Send + 'static,
        is_failing: &mut bool,
    ) -> Result<(), IndexShutdownError> {
        let shared = Arc::clone(self);
        let written = blocking(move || write(&shared).map(|file| shared.exchange(&old, Some(file))));
        match written.await? {
            Ok(()) => *is_failing = false,
            Err(IndexFileWriteError::Stopping) => return Err(IndexShutdownError),
            Err(IndexFileWriteError::Input(file, why)) => self.remove_damaged(&file, &why),
            Err(IndexFileWriteError::Output(error)) => {
                self.metrics.write_failures.inc();
                if !*is_failing {
                    *is_failing = true;
                    warn!(
                        %error,
                        "Node {}: its replicator cannot write the index of subjects in {}: {error}; it keeps trying, and meanwhile reads \
                         by subject may be slower; free some space, or enlarge the volume",
                        self.node,
                        self.directory.display()
                    );
                }
                sleep(WRITE_DELAY).await;
            }
        }
        Ok(())
    }

    /// Puts a file in place of parts, unless one of them has gone meanwhile. Removes the files that are left over.
    fn exchange(&self, old: &[SubjectIndexSegment], new: Option<SubjectIndexFile>) {
        let new_path = new.as_ref().map(|file| file.path.clone());
        let new = new.map(|file| SubjectIndexSegment::File(Arc::new(file)));
        let mut parts = self.parts_mut();
        let left_over = if parts.remove(old) {
            if let Some(file) = new {
                parts.insert(file);
            }
            // A file that was rewritten alone may have kept its name.
            let is_overwritten = |part: &SubjectIndexSegment| matches!(part, SubjectIndexSegment::File(file) if Some(&file.path) == new_path.as_ref());
            old.iter().filter(|part| !is_overwritten(part)).cloned().collect()
        } else {
            Vec::from_iter(new)
        };
        drop(parts);
        for part in left_over {
            if let SubjectIndexSegment::File(file) = part {
                files::remove(&file.path);
            }
        }
        self.announce();
    }

    /// Committed operations from `first` on. There are none if `first` was dropped, which is then published.
    async fn fetch(
        &self,
        first: OperationIndex,
        last: OperationIndex,
    ) -> Result<Vec<LogOperation>, IndexShutdownError> {
        loop {
            match self.log.fetch(first, last, FETCH_BYTES).await {
                Ok(operations) => return Ok(operations),
                Err(LogReadError::Busy(_)) => sleep(BUSY_DELAY).await,
                Err(LogReadError::Damaged(_)) => sleep(DAMAGED_DELAY).await,
                Err(LogReadError::Dropped { .. }) => {
                    let mut dropped = self.log.dropped();
                    dropped
                        .wait_for(|last| last.index >= first)
                        .await
                        .map_err(|_| IndexShutdownError)?;
                    return Ok(Vec::new());
                }
                Err(_) => return Err(IndexShutdownError),
            }
        }
    }
}

/// Opens a file, and tells whether it lists the setting of a schedule.
fn open_and_inspect(path: &Path) -> Result<(SubjectIndexFile, bool), IndexFileReadError> {
    let file = SubjectIndexFile::open(path)?;
    let has_settings = file.reader.has_settings()?;
    Ok((file, has_settings))
}

/// The number of operations that should fill most of a table, after a `piece` has given this one.
fn next_piece(piece: u64, table: &SubjectMemtable, limits: MemtableLimits) -> u64 {
    let operations = table.last.index - table.first + 1;
    let room_to_grow = MemtableLimits {
        bytes: limits.bytes / usize::from(GROWTH),
        log_bytes: limits.log_bytes / u64::from(GROWTH),
    };
    if table.is_full(limits) {
        (piece.min(operations) * SHRINK_NUMERATOR).div_ceil(SHRINK_DENOMINATOR)
    } else if operations == piece && !table.is_full(room_to_grow) {
        piece * u64::from(GROWTH)
    } else {
        piece
    }
}

async fn changed<T>(changes: &mut watch::Receiver<T>) -> Result<(), IndexShutdownError> {
    changes.changed().await.map_err(|_| IndexShutdownError)
}
