//! Checks that the end of the archive can be restored, and repairs the archive. Writes go on succeeding after objects were lost.
//!
//! A **lost range** has the operations whose objects are missing. It is filled from the cluster. If the cluster has dropped them, or an
//! object cannot be read, a new snapshot makes the end restorable again. No gap is written then, so that a copy can still be put back.
//! Expired operations do become holes, because a restore could otherwise reach none of the kept operations before them. A repair
//! only creates objects, and never replaces one, even if that is corrupt.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{ArchiveLogUploader, ArchiverEvent, ArchiverSession, ExponentialBackoff, RETRIES};
use crate::{
    chain::{ArchiveContinuityError, ArchiveSegmentBuilder},
    contents::ArchiveContents,
    error::ArchiveError,
    scan::{ArchiveScanResult, LostLogRange},
    segment::ArchivedOperation,
    source::{ArchiveSource, ArchiveSourceLogStream as _, ArchiveSourceReadEvent, ArchiveSourceReadLimit},
};

/// Interval between checks of the objects from the newest snapshot on.
const INTERVAL: Duration = Duration::from_mins(1);
/// Interval between checks of the older objects whose operations the cluster still has.
const OLDER_INTERVAL: Duration = Duration::from_hours(24);
/// The delays between requests for a snapshot while the end cannot be restored. Each may copy a large state.
const SNAPSHOT_DELAYS: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_mins(1), Duration::from_hours(1));
/// The repair of a lost range is abandoned for now if the cluster sends nothing for this time.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// A write with holes is repeated this often after a temporary error.
const HOLE_WRITE_RETRIES: u32 = 6;

/// The part of the archive that is checked.
struct ArchiveRepairScope {
    /// Its first object of the log.
    from: u64,
    /// The latest scan, whose heads need not be read again.
    scan: ArchiveScanResult,
}

/// The result of a check, after all lost ranges were filled that can be.
enum ArchiveRepairOutcome {
    Restorable,
    /// Only a new snapshot helps.
    Unrestorable(ArchiveError),
    /// The last objects of the log are gone, so the archiver has to continue at an earlier operation.
    Shortened(ArchiveError),
}

impl<S: ArchiveSource> ArchiverSession<'_, S> {
    /// Returns once the log has lost its end, so that the next session writes it again. `contents` are those at the start.
    pub(super) async fn repair_regularly(&self, contents: &ArchiveContents) -> ArchiveError {
        if contents.log.is_empty() {
            self.snapshot_tried.notified().await;
        }
        let mut scope = self.widest_scope(contents).await;
        let mut widened = Instant::now();
        let mut retries = RETRIES;
        let mut snapshots = SNAPSHOT_DELAYS;
        let mut snapshot_due = Instant::now();
        let mut reported = None;
        let mut report = |event: ArchiverEvent| {
            if reported.as_ref() != Some(&event) {
                (self.report)(reported.insert(event).clone());
            }
        };
        loop {
            let pause = match self.repair(&mut scope, &mut report).await {
                Ok(ArchiveRepairOutcome::Restorable) => {
                    report(ArchiverEvent::Restorable);
                    retries = RETRIES;
                    snapshots = SNAPSHOT_DELAYS;
                    snapshot_due = Instant::now();
                    INTERVAL
                }
                Ok(ArchiveRepairOutcome::Shortened(error)) => {
                    report(ArchiverEvent::Unrestorable(error.clone()));
                    return error;
                }
                Ok(ArchiveRepairOutcome::Unrestorable(error)) => {
                    report(ArchiverEvent::Unrestorable(error));
                    if snapshot_due <= Instant::now() {
                        self.needs_snapshot.send_replace(true);
                        snapshot_due = Instant::now() + snapshots.fail();
                    }
                    retries.fail()
                }
                Err(error) => {
                    report(ArchiverEvent::Unrestorable(error));
                    retries.fail()
                }
            };
            let _ = timeout(pause, self.snapshot_tried.notified()).await;
            if widened.elapsed() >= OLDER_INTERVAL
                && let Ok(contents) = self.store.contents(self.cluster).await
            {
                scope = self.widest_scope(&contents).await;
                widened = Instant::now();
            }
        }
    }

    /// Fails unless the end can be restored afterwards. `contents` are those at the start.
    pub(super) async fn repair_once(
        &self,
        contents: &ArchiveContents,
        copying: &mut ArchiveLogUploader<'_, S>,
    ) -> Result<(), ArchiveError> {
        let mut scope = self.widest_scope(contents).await;
        let mut verdict = self.repair(&mut scope, &mut |_| {}).await?;
        if let ArchiveRepairOutcome::Unrestorable(error) = verdict {
            (self.report)(ArchiverEvent::Unrestorable(error.clone()));
            self.snapshot_once(copying).await.map_err(|why| {
                ArchiveError::temporary(format!("{error}; there is no new snapshot: {why}"))
            })?;
            verdict = self.repair(&mut scope, &mut |_| {}).await?;
        }
        match verdict {
            ArchiveRepairOutcome::Restorable => Ok(()),
            ArchiveRepairOutcome::Unrestorable(error) | ArchiveRepairOutcome::Shortened(error) => Err(error),
        }
    }

    /// Begins at the newest snapshot, or at the oldest operation that the cluster has if that is older.
    async fn widest_scope(&self, contents: &ArchiveContents) -> ArchiveRepairScope {
        let dropped = self.source.dropped(self.cluster, 1).await.last;
        let oldest = contents.containing(dropped.map_or(0, |last| last.index));
        ArchiveRepairScope {
            from: oldest.map_or(0, |listed| listed.name.first).min(base(contents)),
            scan: ArchiveScanResult::default(),
        }
    }

    /// Checks the archive, and fills its lost ranges. `report` is told if that has to happen before the end can be restored.
    async fn repair(
        &self,
        scope: &mut ArchiveRepairScope,
        report: &mut dyn FnMut(ArchiverEvent),
    ) -> Result<ArchiveRepairOutcome, ArchiveError> {
        let archived = *self.archived.borrow();
        self.rescan(scope).await?;
        if !scope.scan.contents.keeps_history {
            self.note_kept_history().await?;
        }
        if scope.scan.ends_before(archived) {
            return Ok(ArchiveRepairOutcome::Shortened(ArchiveError::temporary(format!(
                "objects of cluster {:016x} have disappeared from {}, and are archived again as far as the cluster has them: check the \
                 lifecycle rules and the other users of the store",
                self.cluster,
                self.store.url()
            ))));
        }
        let ranges = scope.scan.lost_ranges();
        let mut needs_retry = false;
        if !ranges.is_empty() {
            let problem = self.problem(&scope.scan);
            if let Some(error) = &problem {
                report(ArchiverEvent::Unrestorable(error.clone()));
            }
            // If the cluster has dropped the operations of a lost range, it has also dropped those of all earlier lost ranges.
            for range in ranges.iter().rev() {
                match self.fill(range).await {
                    Ok(true) => {}
                    Err(error) if problem.is_some() && error.is_temporary() => return Err(error),
                    Err(error) => {
                        needs_retry = error.is_temporary();
                        break;
                    }
                    Ok(false) => break,
                }
            }
            self.rescan(scope).await?;
        }
        if let Some(error) = self.problem(&scope.scan) {
            // An object of a newer format is intact, so there is nothing to repair.
            let newer = scope
                .scan
                .defects
                .iter()
                .find(|defect| defect.error.is_newer_format());
            return newer.map_or(Ok(ArchiveRepairOutcome::Unrestorable(error)), |defect| {
                Err(defect.error.clone())
            });
        }
        // The cluster may drop or expire the operations of an older lost range before the scope is widened again.
        if !needs_retry {
            scope.from = base(&scope.scan.contents);
        }
        Ok(ArchiveRepairOutcome::Restorable)
    }

    /// If the newest objects do not suffice for a restore, all are looked at: an older snapshot may serve.
    async fn rescan(&self, scope: &mut ArchiveRepairScope) -> Result<(), ArchiveError> {
        let store = self.store;
        let cluster = self.cluster;
        scope.scan = scope.scan.rescan_from(store, cluster, scope.from).await?;
        if scope.from > 0 && !scope.scan.is_end_restorable() {
            scope.from = 0;
            scope.scan = scope.scan.rescan_from(store, cluster, 0).await?;
        }
        Ok(())
    }

    /// The reason why the end of the archive cannot be restored; `None` if it can be.
    fn problem(&self, survey: &ArchiveScanResult) -> Option<ArchiveError> {
        if survey.is_end_restorable() {
            return None;
        }
        let newest = survey
            .defects
            .iter()
            .max_by_key(|defect| *defect.operations.end());
        let why = newest.map_or_else(
            || "it has no snapshot for its last operations".to_owned(),
            |defect| defect.error.to_string(),
        );
        Some(ArchiveError::temporary(format!(
            "the end of cluster {:016x} in {} cannot be restored: {why}; see 'raftctl archive list --from URL'",
            self.cluster,
            self.store.url()
        )))
    }

    /// Archives the operations of a lost range again. Returns false if the cluster no longer has them, or the object before them lacks its
    /// attributes, whose hash they continue.
    async fn fill(&self, range: &LostLogRange) -> Result<bool, ArchiveError> {
        let first = range.before.index + 1;
        let time = range.received.unwrap_or_else(self.wall);
        let mut chain = ArchiveSegmentBuilder::new(self.cluster, range.before, Duration::ZERO, time);
        let mut operations = self
            .source
            .operations(self.cluster, first, ArchiveSourceReadLimit::Stopped);
        let mut is_held = true;
        while is_held && chain.last().index < range.last {
            let next = timeout(STALL_TIMEOUT, operations.next()).await.map_err(|_| {
                ArchiveError::temporary(format!(
                    "operations {first} to {} are missing in {}, and no replicator sends them: see 'raftctl status'",
                    range.last,
                    self.store.url()
                ))
            })?;
            let ArchiveSourceReadEvent::Operations(read, cutoffs) = next? else {
                is_held = false;
                continue;
            };
            chain.carry_cutoffs(&cutoffs);
            for operation in read {
                let mut operation = ArchivedOperation::from_logged(operation, time)?;
                if operation.first_index() > range.last {
                    break;
                }
                if operation.position.index > range.last {
                    self.cut_hole(&mut operation, range).await?;
                }
                if chain.is_full() {
                    self.write_all(&mut chain).await?;
                }
                if let Some(erasure) = operation.erasure() {
                    self.store_rule(operation.position.index, &erasure).await?;
                }
                match chain.push(operation, Duration::ZERO) {
                    Err(ArchiveContinuityError::Attributes { .. }) if chain.last().attributes_hash == 0 => {
                        return Ok(false);
                    }
                    taken => taken?,
                }
            }
        }
        self.write_all(&mut chain).await?;
        let last = chain.end().index;
        if last >= first {
            (self.report)(ArchiverEvent::Repaired(first, last));
        }
        Ok(is_held)
    }

    /// Lets a hole end with a lost range. The next object has the hashes there, and its first operation stands in for term and time.
    async fn cut_hole(&self, hole: &mut ArchivedOperation, range: &LostLogRange) -> Result<(), ArchiveError> {
        let (head, operations) = self.store.read_segment(self.cluster, range.next).await?;
        let next = operations.first();
        hole.expired_operations -= hole.position.index - range.last;
        hole.position = head.before;
        hole.term = next.map_or(hole.term, |next| next.term);
        if let Some(attributes) = &mut hole.attributes {
            attributes.hash = head.before.attributes_hash;
            attributes.time = next
                .and_then(ArchivedOperation::log_time)
                .unwrap_or(attributes.time);
            attributes.continues = false;
        }
        Ok(())
    }

    /// A write that fails may still have created its object. No later check would report its holes, so such a write is repeated here.
    async fn write_all(&self, chain: &mut ArchiveSegmentBuilder) -> Result<(), ArchiveError> {
        let mut delays = RETRIES;
        let mut retries = 0;
        while let Some(segment) = chain.segment(self.seen_level.get())? {
            let may_retry = chain.waiting_expired_operations() > 0 && retries < HOLE_WRITE_RETRIES;
            match self.append(chain, segment).await {
                Ok(_) => {}
                Err(error) if may_retry && error.is_temporary() => {
                    retries += 1;
                    sleep(delays.fail()).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The name of the object of the log that has the last operation of the newest snapshot; 0 if there is none.
fn base(contents: &ArchiveContents) -> u64 {
    let newest = contents.snapshots.last();
    let listed = newest.and_then(|newest| contents.containing(newest.index));
    listed.map_or(0, |listed| listed.name.first)
}
