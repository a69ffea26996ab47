//! Reads the log, and writes the objects that [`ArchiveSegmentBuilder`] decides.

use std::time::Duration;

use raftlog_model::feature::FeatureLevel;
use raftlog_proto::v1::LoggedOperation;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    ArchiverEvent, ArchiverSession, ArchiverSessionEnd, ExponentialBackoff, RETRIES,
    resume::{self, ArchiverResumePoint},
};
use crate::{
    chain::{ArchiveSegmentBuilder, EncodedArchiveLogObject},
    contents::ListedArchiveLogObject,
    erasures::ErasuresByIndex,
    error::{ArchiveError, unless_temporary},
    names::ArchiveLogObjectName,
    object::{ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition},
    segment::ArchivedOperation,
    source::{ArchiveSource, ArchiveSourceLogStream as _, ArchiveSourceReadEvent, ArchiveSourceReadLimit},
};

/// The end of the archive counts as known for at most this time. Later, retention of another archiver may have deleted the objects that
/// follow.
const KNOWN_END_TTL: Duration = Duration::from_hours(1);
/// With a short retention period, the end counts as known for only this part of the period, so that the archiver looks again well before
/// retention can delete those objects.
const KNOWN_END_KEEP_DIVISOR: u32 = 2;
/// Time limit for checking the previous object after a write. Nothing is archived meanwhile.
const PREVIOUS_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a step: how the session ends, if it does.
type CopyStepResult = Result<Option<ArchiverSessionEnd>, ArchiveError>;

/// The part of a session that copies operations. Every call may be interrupted, because an interrupted write is like a lost response.
pub(super) struct ArchiveLogUploader<'a, S> {
    session: &'a ArchiverSession<'a, S>,
    chain: ArchiveSegmentBuilder,
    backoff: ExponentialBackoff,
    /// No write is tried before this time.
    retry_at: Instant,
    /// The last operation in the snapshot of the latest gap.
    gap_snapshot: u64,
    /// The name of the last object of the log.
    last_object: Option<ArchiveLogObjectName>,
    /// The last operation in the archive before the latest gap, with or without its attributes.
    covered: u64,
    /// The erasures that were read, and have no rule yet. They are written at once, and before their operations.
    erasures: ErasuresByIndex,
}

impl<'a, S: ArchiveSource> ArchiveLogUploader<'a, S> {
    pub(super) fn new(session: &'a ArchiverSession<'a, S>, resume: ArchiverResumePoint) -> Self {
        Self {
            session,
            chain: ArchiveSegmentBuilder::new(
                session.cluster,
                resume.after,
                session.settings.flush_interval,
                (session.wall)(),
            ),
            backoff: RETRIES,
            retry_at: Instant::now(),
            gap_snapshot: 0,
            last_object: resume.object,
            covered: 0,
            erasures: ErasuresByIndex::new(),
        }
    }

    /// The last archived operation.
    pub(super) fn end(&self) -> ArchivePosition {
        self.chain.end()
    }

    pub(super) async fn run(&mut self) -> Result<ArchiverSessionEnd, ArchiveError> {
        let mut operations = self.read();
        let mut awaited = self.session.awaited.subscribe();
        loop {
            let due = self.due(*awaited.borrow_and_update());
            let ended = tokio::select! {
                _ = awaited.changed() => None,
                () = sleep_until(due.unwrap_or(self.retry_at)), if due.is_some() => self.try_write().await?,
                next = operations.next() => match next {
                    Ok(ArchiveSourceReadEvent::Operations(read, cutoffs)) => {
                        self.chain.carry_cutoffs(&cutoffs);
                        self.take(read).await?
                    }
                    Ok(ArchiveSourceReadEvent::End) => self.flush().await?.or(Some(ArchiverSessionEnd::Complete)),
                    Ok(ArchiveSourceReadEvent::SourceChanged) => self.flush().await?.or(Some(ArchiverSessionEnd::Outdated)),
                    Ok(ArchiveSourceReadEvent::NoLongerHeld) => {
                        let ended = self.write_gap().await?;
                        operations = self.read();
                        ended
                    }
                    Err(error) => {
                        // The operations that were read are written first. If the cluster is lost, they are the only copies.
                        self.flush().await?;
                        return Err(error);
                    }
                },
            };
            if let Some(ended) = ended {
                return Ok(ended);
            }
        }
    }

    /// When the next segment is written. A snapshot waits for the operations up to `awaited`.
    fn due(&self, awaited: u64) -> Option<Instant> {
        if !self.erasures.is_empty() {
            return Some(self.retry_at);
        }
        let due = self.chain.due()?;
        if self.end().index < awaited && awaited <= self.chain.last().index {
            return Some(self.retry_at);
        }
        Some(self.retry_at.max(self.session.started.monotonic + due))
    }

    fn read(&self) -> S::Operations {
        let ArchiverSession {
            source,
            cluster,
            settings,
            ..
        } = self.session;
        let until = if settings.once {
            ArchiveSourceReadLimit::Current
        } else {
            ArchiveSourceReadLimit::Stopped
        };
        source.operations(*cluster, self.end().index + 1, until)
    }

    async fn take(&mut self, read: Vec<LoggedOperation>) -> CopyStepResult {
        self.session.arrived.notify_one();
        let time = (self.session.wall)();
        let now = self.session.started.monotonic.elapsed();
        for operation in read {
            if self.chain.is_full()
                && let Some(ended) = self.flush().await?
            {
                return Ok(Some(ended));
            }
            let operation = ArchivedOperation::from_logged(operation, time)?;
            let erasure = operation
                .erasure()
                .map(|erasure| (operation.position.index, erasure));
            self.chain.push(operation, now)?;
            self.erasures.extend(erasure);
        }
        Ok(None)
    }

    /// Tries to write until no whole submission waits.
    async fn flush(&mut self) -> CopyStepResult {
        while self.chain.due().is_some() || !self.erasures.is_empty() {
            sleep_until(self.retry_at).await;
            if let Some(ended) = self.try_write().await? {
                return Ok(Some(ended));
            }
        }
        Ok(None)
    }

    /// After a failure of the store, the operations keep waiting, with the times at which they were received.
    async fn try_write(&mut self) -> CopyStepResult {
        match self.write().await {
            Err(error) if error.is_temporary() && !self.session.settings.once => {
                (self.session.report)(ArchiverEvent::Failing(error));
                self.retry_at = Instant::now() + self.backoff.fail();
                Ok(None)
            }
            written => {
                self.backoff.reset();
                written
            }
        }
    }

    /// Writes the operations that wait.
    pub(super) async fn write(&mut self) -> CopyStepResult {
        while let Some(entry) = self.erasures.first_entry() {
            self.session.store_rule(*entry.key(), entry.get()).await?;
            entry.remove();
        }
        // The record comes first, or an archive that ends here would restore operations from after a raise at the level before it.
        if self.session.level.get() < FeatureLevel::LATEST && self.chain.due().is_some() {
            self.session.archive_level(self.chain.last().index).await?;
        }
        while let Some(segment) = self.chain.segment(self.session.seen_level.get())? {
            if let Some(ended) = self.create(segment).await? {
                return Ok(Some(ended));
            }
        }
        Ok(None)
    }

    /// Writes a gap, because the next operation is lost, and continues with the operations that replicators hold.
    async fn write_gap(&mut self) -> CopyStepResult {
        if let Some(ended) = self.flush().await? {
            return Ok(Some(ended));
        }
        // Another archiver may have archived the operation.
        if !self.is_at_end().await? {
            return Ok(Some(ArchiverSessionEnd::Outdated));
        }
        let next = self.end().index + 1;
        let ArchiverSession { store, cluster, .. } = *self.session;
        let contents = store.contents(cluster).await?;
        self.covered = unless_temporary(store.end(&contents).await)?.map_or(0, |end| end.index);
        self.session.store_missed_rules(&contents).await?;
        let gap = self.session.prepare_gap(next).await?;
        // If the replicators drop operations faster than they are read, only a snapshot makes the cluster restorable again.
        let is_overtaken = next <= self.gap_snapshot;
        let last = gap.dropped.filter(|_| !is_overtaken).unwrap_or(gap.snapshot);
        self.gap_snapshot = gap.snapshot.index;
        self.session.arrived.notify_one();
        match self.chain.gap(last, (self.session.wall)()) {
            Some(object) => self.create(object).await,
            None => unreachable!("a gap ends with operation {next} or later"),
        }
    }

    /// Whether the next name is still the right one to write to. Looks again if the end of the archive was seen long ago.
    async fn may_continue(&mut self) -> Result<bool, ArchiveError> {
        let known = self.session.settings.keep.map_or(KNOWN_END_TTL, |keep| {
            KNOWN_END_TTL.min(keep / KNOWN_END_KEEP_DIVISOR)
        });
        if !self.chain.is_outdated((self.session.wall)(), known) {
            return Ok(true);
        }
        self.is_at_end().await
    }

    /// Checks whether the archive still ends with the last operation that is known to be archived.
    async fn is_at_end(&mut self) -> Result<bool, ArchiveError> {
        let ArchiverSession {
            store, cluster, wall, ..
        } = *self.session;
        let now = wall();
        let contents = store.contents(cluster).await?;
        let attributes_from = self.session.attributes_from.get();
        let still = resume::find(store, &contents, attributes_from).await?.after == self.end();
        if still {
            self.chain.confirm_end(now);
        }
        Ok(still)
    }

    /// Creates the next object, or else continues after the object that has its name.
    async fn create(&mut self, object: EncodedArchiveLogObject) -> CopyStepResult {
        if !self.may_continue().await? {
            return Ok(Some(ArchiverSessionEnd::Outdated));
        }
        let name = object.name;
        let head = self.session.append(&mut self.chain, object).await?;
        let previous = self.last_object.replace(name);
        self.session.archived.send_replace(self.end().index);
        self.report(&head);
        if (head.format, head.kind, head.before.attributes_hash)
            == (ArchiveObjectFormat::Attributes, ArchiveObjectKind::Segment, 0)
        {
            self.session.attributes_from.set(head.first());
        }
        // A write also succeeds in a directory whose mount has gone or come back, so the previous object has to be still there. If it is
        // not, the next session finds out what is missing.
        let is_detached = match previous {
            Some(previous) => !self.ends_at(previous, head.before).await,
            None => false,
        };
        Ok(is_detached.then_some(ArchiverSessionEnd::Outdated))
    }

    fn report(&self, head: &ArchiveObjectHeader) {
        let report = self.session.report;
        let first = head.first();
        let last = head.after.index;
        if head.kind == ArchiveObjectKind::Gap && first <= self.covered {
            report(ArchiverEvent::WithoutAttributes(first, last.min(self.covered)));
        }
        report(match head.kind {
            ArchiveObjectKind::Gap if self.covered < last => {
                ArchiverEvent::Missed(first.max(self.covered + 1), last)
            }
            _ => ArchiverEvent::Archived(self.end()),
        });
    }

    /// Whether the object with this name ends at `end`. Returns true if the store fails or is slow.
    async fn ends_at(&self, name: ArchiveLogObjectName, end: ArchivePosition) -> bool {
        let head = self
            .session
            .store
            .read_head(self.session.cluster, ListedArchiveLogObject::whole(name, 0));
        match timeout(PREVIOUS_CHECK_TIMEOUT, head).await {
            Ok(Ok(head)) => head.after == end,
            Ok(Err(error)) => error.is_temporary() || error.is_unavailable(),
            Err(_) => true,
        }
    }
}
