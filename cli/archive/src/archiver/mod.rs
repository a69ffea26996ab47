//! Runs the archiver. A session archives the operations and the snapshots of a cluster side by side.
//!
//! A failure of the cluster ends the session, which first writes the operations that it has read. The next session continues after the end
//! of the archive.

mod consumers;
mod erasing;
mod gap;
mod log_copier;
mod maintenance;
mod repair;
mod resume;
mod rollback;
pub(crate) mod table_pause;

use std::{
    cell::{Cell, RefCell},
    future::Future,
    time::Duration,
};

use futures::{FutureExt as _, future::FusedFuture};
use raftlog_model::feature::FeatureLevel;
use raftlog_proto::ReportedExecutorKind;
use raftlog_time::ExponentialBackoff;
use tokio::{
    sync::{Mutex, Notify, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    backend::CreateObjectOutcome,
    chain::{ArchiveContinuityError, ArchiveSegmentBuilder, EncodedArchiveLogObject},
    delivery::ExecutorProgressRecord,
    error::ArchiveError,
    level,
    names::{self, ObservedConsumerTableRevision},
    object::{ArchiveObjectHeader, ArchivePosition},
    source::{ArchiveSource, ArchiveSourceClusterInfo},
    store::ArchiveStore,
};
use gap::ArchiveGapGraceTimer;
use log_copier::ArchiveLogUploader;

/// The first and the longest delay after a failure.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
const RETRIES: ExponentialBackoff = ExponentialBackoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
/// Time limit for the last write of an archiver that is stopped. Kubernetes kills it after 30 s.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings that decide when the archiver writes and deletes objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiverConfig {
    /// The longest time that an operation waits for its segment.
    pub flush_interval: Duration,
    /// The interval between snapshots.
    pub snapshot_every: Duration,
    /// The retention period: a cluster can be restored at least this far back. Older objects are deleted after a snapshot. `None` keeps
    /// everything.
    pub keep: Option<Duration>,
    /// The time for which objects keep the data of an erasure, so that a restore can undo it.
    pub erase_after: Duration,
    /// End after the operations that are committed at the start, and at the first failure.
    pub once: bool,
}

/// An event that the archiver reports to its user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArchiverEvent {
    /// A session began, and continues after this operation of the cluster.
    Begun(u64, ArchivePosition),
    /// Length of all objects of the cluster in the archive.
    Size(u64),
    /// The archive has all operations up to this position.
    Archived(ArchivePosition),
    /// The operations from the first to the second are in no archive, because the cluster dropped them too early.
    Missed(u64, u64),
    /// The operations from the first to the second stay without their attributes: an archiver of an earlier version has written them, and the
    /// cluster has dropped them.
    WithoutAttributes(u64, u64),
    /// A new segment has holes, because operations had expired before they were archived.
    Expired {
        /// The number of these operations.
        operations: u64,
        /// The first index of the segment.
        first: u64,
        /// Its last index.
        last: u64,
    },
    /// The archive has a snapshot at this operation.
    Snapshot(ArchivePosition),
    /// There is no new snapshot for this reason. It will be tried again.
    NoSnapshot(ArchiveError),
    /// The table of consumers or the executor's progress is not archived for this reason, and will be tried again; or, with `None`, both are
    /// archived again.
    ConsumersProblem(Option<ArchiveError>),
    /// This number of objects was deleted, because no restore within the retention period needs them. It may be 0.
    Deleted(u64),
    /// Old objects were not deleted for this reason. It will be tried again.
    NotDeleted(ArchiveError),
    /// A check has found all that a restore of the last archived operation needs.
    Restorable,
    /// The last archived operation cannot be restored, or that cannot be checked, for this reason. The archiver tries to repair it.
    Unrestorable(ArchiveError),
    /// The operations from the first to the second had disappeared from the archive, and were archived again.
    Repaired(u64, u64),
    /// Reads and restores enforce the erasure with this index from now on.
    ErasureStored(u64),
    /// No object has the data of the erasure with this index any more.
    ErasureApplied(u64),
    /// Erased data remain for this reason, and it will be tried again; or, with `None`, that has succeeded.
    ErasureProblem(Option<ArchiveError>),
    /// The bucket has failed a trial of what an erasure needs, for this reason. There may be no erasure yet.
    CannotErase(ArchiveError),
    /// Nothing is archived for this reason. It will be tried again.
    Failing(ArchiveError),
}

enum ArchiverSessionEnd {
    /// The session was stopped, or has read all requested operations.
    Complete,
    /// The replicators may belong to another cluster by now, or the archive may end elsewhere.
    Outdated,
}

/// Copies the log and the snapshots of a cluster to an archive.
pub struct ClusterArchiver<'a, S, W> {
    /// The cluster.
    pub source: &'a S,
    /// The archive.
    pub store: &'a ArchiveStore,
    /// Decides when objects are written and deleted.
    pub settings: ArchiverConfig,
    /// The wall clock: milliseconds since 1970.
    pub wall: W,
}

/// The start of the archiver, by both clocks.
#[derive(Clone, Copy)]
struct ArchiverStartTime {
    monotonic: Instant,
    wall: i64,
}

/// The state that the parts of a session share.
struct ArchiverSession<'a, S> {
    source: &'a S,
    store: &'a ArchiveStore,
    settings: ArchiverConfig,
    wall: &'a dyn Fn() -> i64,
    started: ArchiverStartTime,
    report: &'a dyn Fn(ArchiverEvent),
    cluster: u64,
    /// The first operation with attributes; 0 while that is not known.
    attributes_from: Cell<u64>,
    /// With `--once`, the objects that begin at or before this operation were searched for missed rules.
    rules_searched: Cell<u64>,
    /// Length of all objects of the cluster.
    bytes: Cell<u64>,
    /// The last moment at which the cluster had the newest table of consumers in the archive. Its revision is 0 if there is none.
    table: Cell<ObservedConsumerTableRevision>,
    /// The executor's progress that was archived last.
    progress: Cell<Option<ExecutorProgressRecord>>,
    /// The highest feature level that needs no further record.
    level: Cell<FeatureLevel>,
    /// Like `level`, but it does not wait for the record. It decides whether segments are compressed.
    seen_level: Cell<FeatureLevel>,
    /// The last attempt to archive the table, the progress or the feature level has failed.
    table_fails: Cell<bool>,
    table_pause: RefCell<Option<table_pause::ConsumerTablePause>>,
    /// Notified when operations arrive. A cluster without any has no snapshot.
    arrived: Notify,
    /// The last archived operation.
    archived: watch::Sender<u64>,
    /// A snapshot waits for the operations up to this index. They are written without regard to the flush interval.
    awaited: watch::Sender<u64>,
    /// The end cannot be restored without a new snapshot.
    needs_snapshot: watch::Sender<bool>,
    /// Holes were archived since the last snapshot was begun, and a state machine cannot be restored across them.
    has_new_holes: Cell<bool>,
    /// Notified after each attempt to archive a snapshot.
    snapshot_tried: Notify,
    /// Held while a snapshot is on its way to the archive, so that an erasure does not overlook it.
    uploading: Mutex<()>,
    /// Notified when the archive gets a rule.
    rule_stored: Notify,
    gap_timer: &'a ArchiveGapGraceTimer,
}

impl<S> ArchiverSession<'_, S> {
    fn set_size(&self, bytes: u64) {
        self.bytes.set(bytes);
        (self.report)(ArchiverEvent::Size(bytes));
    }

    /// Records in the archive that the cluster keeps its history, if it does. Retention and restores need no cluster to know it then.
    /// Returns what the cluster says.
    async fn note_kept_history(&self) -> Result<Option<bool>, ArchiveError>
    where
        S: ArchiveSource,
    {
        let name = names::retain_all(self.cluster);
        let keeps_history = self.source.keeps_history(self.cluster).await;
        if keeps_history == Some(true) && !self.store.has(&name).await? {
            let text = "This cluster has run without a cap, so --keep deletes none of its operations while this object exists.\n";
            self.store.create(&name, text.into()).await?;
        }
        Ok(keeps_history)
    }

    /// Whether the newest archived snapshot is that of a state machine, or cannot be read.
    async fn may_have_state_machine(&self) -> bool {
        let contents = self.store.contents(self.cluster).await.ok();
        let Some(&newest) = contents.as_ref().and_then(|contents| contents.snapshots.last()) else {
            return true;
        };
        let read = crate::snapshot::read_manifest(self.store, self.cluster, newest).await;
        read.ok().is_none_or(|(_, manifest)| {
            ReportedExecutorKind::from_name(&manifest.executor) == Some(ReportedExecutorKind::StateMachine)
        })
    }

    /// Creates the next object of a chain, and continues after it, or else after the object that has its name. Returns that head.
    async fn append(
        &self,
        chain: &mut ArchiveSegmentBuilder,
        EncodedArchiveLogObject { name: log, bytes }: EncodedArchiveLogObject,
    ) -> Result<ArchiveObjectHeader, ArchiveError> {
        let own = ArchiveObjectHeader::decode(&bytes)
            .map_err(|error| ArchiveError::permanent(error.to_string()))?;
        let name = log.path(self.cluster);
        let head = match self.store.create(&name, bytes.into()).await? {
            CreateObjectOutcome::Created => own,
            CreateObjectOutcome::AlreadyExists => self.store.read_log(self.cluster, log).await?.0,
        };
        let expired = chain.waiting_expired_operations();
        chain
            .advance(&head, (self.wall)())
            .map_err(|mismatch| match mismatch {
                ArchiveContinuityError::Misplaced => self.store.corrupt(&name, &mismatch.to_string()),
                _ => ArchiveError::permanent(format!(
                    "cannot continue after {name} in {}: {mismatch}",
                    self.store.url()
                )),
            })?;
        let operations = expired - chain.waiting_expired_operations();
        // Another archiver may have been in time.
        if head.has_holes && operations > 0 {
            (self.report)(ArchiverEvent::Expired {
                operations,
                first: head.first(),
                last: head.after.index,
            });
        }
        if head.has_holes && self.may_have_state_machine().await {
            self.has_new_holes.set(true);
            self.needs_snapshot.send_replace(true);
        }
        self.set_size(self.bytes.get().saturating_add(head.object_bytes()));
        Ok(head)
    }
}

impl<S: ArchiveSource, W: Fn() -> i64> ClusterArchiver<'_, S, W> {
    /// Archives until `stop` completes, and then writes the operations that it has read. Only permanent errors end it.
    pub async fn run(
        &self,
        stop: impl Future<Output = ()>,
        report: &mut dyn FnMut(ArchiverEvent),
    ) -> Result<(), ArchiveError> {
        let started = ArchiverStartTime {
            monotonic: Instant::now(),
            wall: (self.wall)(),
        };
        let report = RefCell::new(report);
        let report = |event| report.borrow_mut()(event);
        let mut stop = std::pin::pin!(stop.fuse());
        tokio::select! {
            () = &mut stop => return self.stopped(),
            checked = self.store.check_create_only() => checked?,
        }
        let mut backoff = RETRIES;
        let gap_timer = ArchiveGapGraceTimer::default();
        loop {
            let begun = Instant::now();
            let ended = self.session(&mut stop, started, &gap_timer, &report).await;
            if stop.is_terminated() {
                return ended.and_then(|_| self.stopped());
            }
            match ended {
                Ok(ArchiverSessionEnd::Complete) => return Ok(()),
                Ok(ArchiverSessionEnd::Outdated) => {}
                Err(error) if (error.is_temporary() || error.is_unavailable()) && !self.settings.once => {
                    report(ArchiverEvent::Failing(error));
                }
                Err(error) => return Err(error),
            }
            if begun.elapsed() > RETRY_DELAYS.1 {
                backoff.reset();
            }
            tokio::select! {
                () = &mut stop => return self.stopped(),
                () = sleep(backoff.fail()) => {}
            }
        }
    }

    /// The result of an archiver that was stopped. With `once` that is an error, because a script must not take an interrupted run for a
    /// complete archive.
    fn stopped(&self) -> Result<(), ArchiveError> {
        if self.settings.once {
            return Err(self.incomplete());
        }
        Ok(())
    }

    fn incomplete(&self) -> ArchiveError {
        ArchiveError::temporary(format!(
            "stopped before all operations were in {}: start the archiver again",
            self.store.url()
        ))
    }

    async fn session(
        &self,
        stop: &mut (impl Future<Output = ()> + Unpin),
        started: ArchiverStartTime,
        gap_timer: &ArchiveGapGraceTimer,
        report: &dyn Fn(ArchiverEvent),
    ) -> Result<ArchiverSessionEnd, ArchiveError> {
        let find = async {
            let ArchiveSourceClusterInfo {
                cluster,
                committed,
                attributes_from,
            } = self.source.cluster().await?;
            let contents = self.store.contents(cluster).await?;
            let resume = resume::find(self.store, &contents, attributes_from).await?;
            rollback::check(self.source, self.store, cluster, committed, resume.after).await?;
            Ok::<_, ArchiveError>((cluster, committed, attributes_from, resume, contents))
        };
        let (cluster, committed, attributes_from, resume, contents) = tokio::select! {
            () = &mut *stop => return Ok(ArchiverSessionEnd::Complete),
            found = find => found?,
        };
        let end = resume.after;
        let session = ArchiverSession {
            source: self.source,
            store: self.store,
            settings: self.settings,
            wall: &self.wall,
            started,
            report,
            cluster,
            attributes_from: Cell::new(attributes_from),
            rules_searched: Cell::new(0),
            bytes: Cell::new(0),
            table: Cell::new(contents.tables.last().map_or_else(
                ObservedConsumerTableRevision::default,
                |table| ObservedConsumerTableRevision {
                    revision: table.revision,
                    index: table.index,
                    time: 0,
                },
            )),
            progress: Cell::new(contents.progress),
            level: Cell::new(level::highest(contents.levels.iter())),
            seen_level: Cell::new(level::highest(contents.levels.iter())),
            table_fails: Cell::new(false),
            table_pause: None.into(),
            arrived: Notify::new(),
            archived: watch::Sender::new(end.index),
            awaited: watch::Sender::new(0),
            needs_snapshot: watch::Sender::new(false),
            has_new_holes: Cell::new(false),
            snapshot_tried: Notify::new(),
            uploading: Mutex::new(()),
            rule_stored: Notify::new(),
            gap_timer,
        };
        report(ArchiverEvent::Begun(cluster, end));
        session.set_size(contents.bytes);
        let mut copying = ArchiveLogUploader::new(&session, resume);
        let copy = async {
            // From here on, the regular check of the archive asks again.
            if !contents.keeps_history && committed.index > 0 {
                session.note_kept_history().await?;
            }
            // The consumers are archived before the operations, so that the archive ends up with all operations that the table refers to.
            let consumers = if self.settings.once {
                session.archive_consumers().await
            } else {
                Ok(())
            };
            let ended = copying.run().await?;
            if self.settings.once && matches!(ended, ArchiverSessionEnd::Complete) && copying.end().index > 0
            {
                session.maintain_once(&contents, &mut copying).await?;
                session.repair_once(&contents, &mut copying).await?;
                Box::pin(session.erase_once(&contents, &mut copying)).await?;
            }
            consumers.map(|()| ended)
        };
        // No part may pause while another waits: they share connections and credentials, with their locks.
        tokio::select! {
            ended = copy => return ended,
            never = session.maintain_regularly(&contents), if !self.settings.once => match never {},
            never = session.archive_consumers_regularly(), if !self.settings.once => match never {},
            never = Box::pin(session.erase_regularly(&contents)), if !self.settings.once => match never {},
            error = session.repair_regularly(&contents), if !self.settings.once => return Err(error),
            () = stop => {}
        }
        let (written, ()) = tokio::join!(
            timeout(FINAL_WRITE_TIMEOUT, copying.write()),
            session.archive_last_consumers()
        );
        written.map_err(|_| self.incomplete())??;
        Ok(ArchiverSessionEnd::Complete)
    }
}
