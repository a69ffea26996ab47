//! The archiver with a cluster in memory.

mod attributes;
mod cold;
mod consumers;
mod corruption;
mod delivery;
mod erasure;
mod expiry;
mod faults;
mod gaps;
mod histories;
mod level_5;
mod levels;
mod outputs;
mod repairs;
mod rules;
mod schedules;
mod tags;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{join, pending};
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::{LoggedOperation, SnapshotManifest};
use raftlog_raft::membership::MembershipConfig;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_storage::{
    FileSystemDiskBackend, Wal, WalOptions, WalReplayItem, identity::DataDirectoryIdentity,
};
use tokio::time::{Instant, sleep};

use crate::{
    ArchiveError, ArchiveStore, ArchiverConfig, ArchiverEvent, ClusterArchiver,
    backend::{ArchiveFuture, CreateObjectOutcome, ObjectStoreBackend, ReplaceObjectOutcome},
    consumers::ExportedConsumerTable,
    delivery::ExecutorProgressRecord,
    inventory, names,
    object::{ArchiveObjectHeader, ArchivePosition},
    restore::{ArchiveRestore, RestoreTarget},
    segment::{self, ArchivedOperation},
    snapshot::{NodeSnapshotMetadata, UnarchivedSnapshot},
    source::{
        ArchiveSource, ArchiveSourceClusterInfo, ArchiveSourceLogStream, ArchiveSourceReadEvent,
        ArchiveSourceReadLimit, ArchiveSourceSnapshotInfo, CompactedLogPrefix, SnapshotDataStream,
    },
    verify,
};

const CLUSTER: u64 = 0xc1;
const STATE: &[u8] = b"the state of a state machine";

/// A cluster whose replicators hold the operations from `first` on.
struct MockArchiveSource {
    log: Vec<ArchivedOperation>,
    first: u64,
    executor: &'static str,
    /// Readers wait for more operations after the last.
    is_live: bool,
    /// Readers fail after the last operation.
    is_lost: bool,
    /// A replicator does not respond.
    has_unreachable_replicator: bool,
    /// The replicators say that they have dropped the operations up to this index, if they name any.
    dropped: Option<u64>,
    /// The last operation in a snapshot, if that is not the last of the log.
    snapshot: Option<ArchivedOperation>,
    /// `None` if no replicator says it.
    keeps_history: Mutex<Option<bool>>,
    table: Option<ExportedConsumerTable>,
    progress: Option<ExecutorProgressRecord>,
    /// The feature level that nodes report, and that the cluster has had from its first operation on.
    level: Option<FeatureLevel>,
    /// The level was raised to the latest after this operation. A node that has committed no later one does not know that.
    raised_after: Option<u64>,
    /// The feature level in snapshots, if it is not the lowest that their operations need.
    snapshot_level: Option<FeatureLevel>,
    /// The cutoffs that the holes in the log obey.
    cutoffs: ExpiryCutoffs,
}

impl MockArchiveSource {
    fn new(operations: u64, first: u64, executor: &'static str) -> Self {
        Self {
            log: segment::tests::operations(ArchivePosition::default(), operations, 0),
            first,
            executor,
            is_live: false,
            is_lost: false,
            has_unreachable_replicator: false,
            dropped: None,
            snapshot: None,
            keeps_history: Mutex::new(Some(false)),
            table: None,
            progress: None,
            level: None,
            raised_after: None,
            snapshot_level: None,
            cutoffs: ExpiryCutoffs::new(),
        }
    }

    fn attributes_from(&self) -> u64 {
        let first = self.log.iter().find(|operation| operation.attributes.is_some());
        first.map_or(0, |first| first.position.index)
    }

    fn last(&self) -> &ArchivedOperation {
        self.log.last().unwrap()
    }
}

struct MockOperationStream(Mutex<Vec<Result<ArchiveSourceReadEvent, ArchiveError>>>);

impl ArchiveSourceLogStream for MockOperationStream {
    async fn next(&mut self) -> Result<ArchiveSourceReadEvent, ArchiveError> {
        // Lets the other archiver run.
        tokio::task::yield_now().await;
        let next = self.0.lock().unwrap().pop();
        match next {
            Some(next) => next,
            None => pending().await,
        }
    }
}

struct MockSnapshotStream(Vec<Bytes>);

impl SnapshotDataStream for MockSnapshotStream {
    async fn next(&mut self) -> Result<Option<Bytes>, ArchiveError> {
        Ok(self.0.pop())
    }
}

impl ArchiveSource for MockArchiveSource {
    type Operations = MockOperationStream;
    type Data = MockSnapshotStream;

    async fn cluster(&self) -> Result<ArchiveSourceClusterInfo, ArchiveError> {
        Ok(ArchiveSourceClusterInfo {
            cluster: CLUSTER,
            committed: self.last().position,
            attributes_from: self.attributes_from(),
        })
    }

    async fn keeps_history(&self, _cluster: u64) -> Option<bool> {
        *self.keeps_history.lock().unwrap()
    }

    async fn dropped(&self, _cluster: u64, _next: u64) -> CompactedLogPrefix {
        let mut positions = self.log.iter().map(|operation| operation.position);
        CompactedLogPrefix {
            last: positions.find(|position| Some(position.index) == self.dropped),
            may_be_held: self
                .has_unreachable_replicator
                .then(|| "a replicator does not answer".to_owned()),
        }
    }

    fn operations(&self, _cluster: u64, from: u64, until: ArchiveSourceReadLimit) -> MockOperationStream {
        if from < self.first {
            return MockOperationStream(Mutex::new(vec![Ok(ArchiveSourceReadEvent::NoLongerHeld)]));
        }
        let later: Vec<_> = self
            .log
            .iter()
            .filter(|operation| operation.position.index >= from)
            .collect();
        let batches = later.chunks(3).map(|batch| {
            let logged = batch
                .iter()
                .map(|&operation| LoggedOperation::from(operation.clone()));
            Ok(ArchiveSourceReadEvent::Operations(
                logged.collect(),
                self.cutoffs.clone(),
            ))
        });
        let end = if self.is_lost {
            Some(Err(ArchiveError::temporary("no replicator answers")))
        } else {
            (until == ArchiveSourceReadLimit::Current || !self.is_live)
                .then_some(Ok(ArchiveSourceReadEvent::End))
        };
        let mut next: Vec<_> = batches.chain(end).collect();
        next.reverse();
        MockOperationStream(Mutex::new(next))
    }

    async fn consumers(
        &self,
        _cluster: u64,
        known: u64,
    ) -> Result<Option<ExportedConsumerTable>, ArchiveError> {
        Ok(self.table.clone().filter(|table| table.revision > known))
    }

    async fn level(&self, _: u64, committed: u64) -> Option<crate::level::ReachedFeatureLevel> {
        let (index, level) = match self.raised_after {
            Some(index) if index < committed => (index, FeatureLevel::LATEST),
            _ => (1, self.level?),
        };
        Some(crate::level::ReachedFeatureLevel { index, level })
    }

    async fn progress(&self, _cluster: u64) -> Option<ExecutorProgressRecord> {
        self.progress
    }

    async fn snapshot(&self) -> Result<(ArchiveSourceSnapshotInfo, MockSnapshotStream), ArchiveError> {
        let last = self.snapshot.as_ref().unwrap_or(self.last());
        let mut data = if self.executor == "state-machine" {
            STATE.to_vec()
        } else {
            b"kind".to_vec()
        };
        let metadata = NodeSnapshotMetadata {
            position: last.position,
            term: last.term,
            state_bytes: data.len() as u64,
            cluster: CLUSTER,
            member: 7,
        };
        let mut replicated_state = ReplicatedState {
            operation_index: OperationIndex(last.position.index),
            running_hash: last.position.running_hash,
            ..ReplicatedState::new(MembershipConfig::new(LogIndex(0), vec![member()]))
        };
        let mut last_log_index = last.position.index + 4;
        if let Some(attributes) = &last.attributes {
            replicated_state.feature_level = FeatureLevel::ATTRIBUTES;
            replicated_state.attributes_from = OperationIndex(self.attributes_from());
            replicated_state.attributes_hash = attributes.hash;
            replicated_state.time = attributes.time;
            // Some entries have several operations.
            last_log_index = last.position.index - 1;
        }
        let included = self
            .log
            .iter()
            .filter(|it| it.position.index <= last.position.index);
        let attributes = included.filter_map(|it| it.attributes.as_ref());
        replicated_state.outputs = attributes.filter(|it| it.submitter.is_state_machine()).count() as u64;
        if replicated_state.outputs > 0 {
            replicated_state.feature_level = FeatureLevel::OUTPUTS;
        }
        if let Some(level) = self.snapshot_level {
            replicated_state.feature_level = level;
        }
        replicated_state.encode(&mut data);
        let taken = ArchiveSourceSnapshotInfo {
            position: last.position,
            manifest: SnapshotManifest {
                last_log_index,
                last_log_term: last.term,
                metadata: metadata.encode(),
                bytes: data.len() as u64,
                crc: crc32fast::hash(&data),
            },
            executor: self.executor.to_owned(),
        };
        let mut pieces: Vec<_> = data.chunks(10).map(Bytes::copy_from_slice).collect();
        pieces.reverse();
        Ok((taken, MockSnapshotStream(pieces)))
    }
}

fn at_millis(time: i64) -> RestoreTarget {
    RestoreTarget::Time(time * 1000)
}

/// The head of the object of the log that has this operation.
async fn head_at(store: &ArchiveStore, index: u64) -> ArchiveObjectHeader {
    let listed = store.contents(CLUSTER).await.unwrap().containing(index);
    store.read_head(CLUSTER, listed.unwrap()).await.unwrap()
}

fn member() -> RaftMember {
    RaftMember {
        id: raftlog_model::ids::MemberId::new(7).unwrap(),
        node: 1,
        peer_address: "a:1".to_owned(),
        client_address: "a:2".to_owned(),
        voter: true,
    }
}

/// Objects in memory.
#[derive(Debug, Default)]
struct InMemoryObjectStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
    /// Each object is created, but the first response is lost.
    loses_responses: bool,
    /// Objects are replaced, against the request.
    overwrites: bool,
    /// No new object is accepted before this time.
    full_until: Option<Instant>,
    /// The objects in cold storage.
    cold: Mutex<BTreeSet<String>>,
    /// Replacements fail.
    is_locked: AtomicBool,
    /// It announces versions.
    is_versioned: AtomicBool,
    /// Number of reads.
    reads: AtomicU64,
}

impl InMemoryObjectStore {
    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().unwrap()
    }

    /// Changes a bit of an object.
    fn flip(&self, name: &str, at: usize) {
        let mut object = self.objects()[name].to_vec();
        object[at] ^= 1;
        self.objects().insert(name.to_owned(), object.into());
    }
}

impl ObjectStoreBackend for InMemoryObjectStore {
    fn url(&self) -> &'static str {
        "memory:///backups"
    }

    fn is_versioned<'a>(&'a self, _: &'a str) -> ArchiveFuture<'a, bool> {
        Box::pin(async { Ok(self.is_versioned.load(Ordering::Relaxed)) })
    }

    fn create<'a>(&'a self, name: &'a str, object: Bytes) -> ArchiveFuture<'a, CreateObjectOutcome> {
        let mut objects = self.objects();
        let created = if objects.contains_key(name) && !self.overwrites {
            Ok(CreateObjectOutcome::AlreadyExists)
        } else if name != names::CREATE_ONLY_CHECK
            && self.full_until.is_some_and(|until| Instant::now() < until)
        {
            Err(ArchiveError::temporary("it is full"))
        } else {
            objects.insert(name.to_owned(), object);
            if self.loses_responses {
                Err(ArchiveError::temporary("no response"))
            } else {
                Ok(CreateObjectOutcome::Created)
            }
        };
        Box::pin(async { created })
    }

    fn replace<'a>(
        &'a self,
        name: &'a str,
        old: Bytes,
        new: Bytes,
    ) -> ArchiveFuture<'a, ReplaceObjectOutcome> {
        Box::pin(async move {
            // Lets the other archiver run.
            tokio::task::yield_now().await;
            if self.is_locked.load(Ordering::Relaxed) {
                return Err(ArchiveError::temporary("it is locked"));
            }
            if self.objects().get(name) != Some(&old) {
                return Ok(ReplaceObjectOutcome::Conflict);
            }
            self.objects().insert(name.to_owned(), new);
            Ok(ReplaceObjectOutcome::Replaced)
        })
    }

    fn read<'a>(&'a self, name: &'a str, bytes_max: u64) -> ArchiveFuture<'a, Option<Bytes>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.cold.lock().unwrap().contains(name) {
            return Box::pin(
                async move { Err(ArchiveError::unavailable(format!("{name} is in cold storage"))) },
            );
        }
        let length = usize::try_from(bytes_max).unwrap();
        let object = self
            .objects()
            .get(name)
            .map(|object| object.slice(..length.min(object.len())));
        Box::pin(async { Ok(object) })
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
    ) -> ArchiveFuture<'a, Vec<(String, u64)>> {
        let objects = self.objects();
        let found = objects
            .iter()
            .filter(|(name, _)| name.starts_with(&format!("{directory}/")) && Some(name.as_str()) > after);
        let found: Vec<_> = found
            .map(|(name, object)| (name.clone(), object.len() as u64))
            .collect();
        Box::pin(async { Ok(found) })
    }

    fn delete<'a>(&'a self, name: &'a str) -> ArchiveFuture<'a, ()> {
        self.objects().remove(name);
        Box::pin(async { Ok(()) })
    }

    fn directories(&self) -> ArchiveFuture<'_, Vec<String>> {
        let objects = self.objects();
        let directories: BTreeSet<_> = objects
            .keys()
            .filter_map(|name| name.split_once('/'))
            .map(|(directory, _)| directory.to_owned())
            .collect();
        Box::pin(async { Ok(directories.into_iter().collect()) })
    }
}

fn store_with(memory: InMemoryObjectStore) -> (Arc<InMemoryObjectStore>, ArchiveStore) {
    let objects = Arc::new(memory);
    (Arc::clone(&objects), ArchiveStore::new(objects))
}

fn store() -> (Arc<InMemoryObjectStore>, ArchiveStore) {
    store_with(InMemoryObjectStore::default())
}

fn settings(once: bool) -> ArchiverConfig {
    ArchiverConfig {
        flush_interval: Duration::from_mins(1),
        snapshot_every: Duration::from_hours(1),
        keep: None,
        erase_after: Duration::from_hours(7 * 24),
        once,
    }
}

/// Archives the whole log, and returns the events.
async fn archive(cluster: &MockArchiveSource, store: &ArchiveStore) -> Vec<ArchiverEvent> {
    let archiver = ClusterArchiver {
        source: cluster,
        store,
        settings: settings(true),
        wall: || 1000,
    };
    let mut events = Vec::new();
    archiver
        .run(pending(), &mut |event| events.push(event))
        .await
        .unwrap();
    events
}

/// The error of a single run.
async fn failure(cluster: &MockArchiveSource, store: &ArchiveStore) -> String {
    let archiver = ClusterArchiver {
        source: cluster,
        store,
        settings: settings(true),
        wall: || 1000,
    };
    let ended = archiver.run(pending(), &mut |_| {}).await;
    ended.unwrap_err().to_string()
}

/// Archives a snapshot without regard to the log.
async fn store_snapshot(cluster: &MockArchiveSource, store: &ArchiveStore) {
    let pending = UnarchivedSnapshot::take(cluster, CLUSTER).await.unwrap();
    pending
        .archive(store, 1000, crate::snapshot::SnapshotPlacementInArchive::AfterGap)
        .await
        .unwrap();
}

/// The operations and problems that `verify` finds.
async fn verified(store: &ArchiveStore) -> (u64, u64, Vec<String>) {
    let verified = verify::verify(store, CLUSTER, &mut |_| {}).await.unwrap();
    (verified.operations, verified.snapshots, verified.problems)
}

#[tokio::test]
async fn two_archivers_write_one_chain() {
    let (_, store) = store();
    let shorter = MockArchiveSource::new(20, 1, "log");
    let longer = MockArchiveSource::new(50, 1, "log");
    Box::pin(join(archive(&longer, &store), archive(&shorter, &store))).await;
    let events = archive(&longer, &store).await;
    assert_eq!(
        events.first(),
        Some(&ArchiverEvent::Begun(CLUSTER, longer.last().position))
    );
    assert_eq!(verified(&store).await, (50, 2, Vec::new()));
    let view = inventory::view(&store, CLUSTER).await.unwrap();
    let chains: Vec<_> = view
        .chains
        .iter()
        .map(|chain| (chain.first, chain.last))
        .collect();
    assert_eq!(chains, [(1, 50)]);
}

#[tokio::test(start_paused = true)]
async fn archive_is_complete_although_every_first_response_is_lost() {
    let (_, store) = store_with(InMemoryObjectStore {
        loses_responses: true,
        ..InMemoryObjectStore::default()
    });
    let cluster = MockArchiveSource::new(20, 1, "log");
    let archiver = ClusterArchiver {
        source: &cluster,
        store: &store,
        settings: settings(false),
        wall: || 1000,
    };
    // A failure at the start is reported at once.
    assert!(archiver.run(pending(), &mut |_| {}).await.is_err());
    let mut failures = 0;
    let mut report = |event| failures += u32::from(matches!(event, ArchiverEvent::Failing(_)));
    archiver.run(pending(), &mut report).await.unwrap();
    assert_eq!(failures, 1);
    assert_eq!(verified(&store).await.0, 20);
}

/// The archive was last looked at more than an hour before its next object is due.
#[tokio::test(start_paused = true)]
async fn operations_are_archived_after_long_flush_intervals_and_at_a_stop() {
    for stop_hours in [4, 2] {
        let (_, store) = store();
        // A snapshot would have the operations written at once.
        archive(&MockArchiveSource::new(10, 1, "log"), &store).await;
        let cluster = MockArchiveSource {
            is_live: true,
            ..MockArchiveSource::new(20, 1, "log")
        };
        let start = Instant::now();
        let archiver = ClusterArchiver {
            source: &cluster,
            store: &store,
            settings: ArchiverConfig {
                flush_interval: Duration::from_hours(3),
                snapshot_every: Duration::from_hours(100),
                ..settings(false)
            },
            wall: || 1000 + i64::try_from(start.elapsed().as_millis()).unwrap(),
        };
        let stop = async { sleep(Duration::from_hours(stop_hours)).await };
        archiver.run(stop, &mut |_| {}).await.unwrap();
        assert_eq!(verified(&store).await.0, 20, "stopped after {stop_hours} hours");
    }
}

#[tokio::test]
async fn store_that_overwrites_is_refused() {
    let (_, store) = store_with(InMemoryObjectStore {
        overwrites: true,
        ..InMemoryObjectStore::default()
    });
    let why = store.check_create_only().await.unwrap_err().to_string();
    assert!(why.contains("overwrites"), "{why}");
}

#[tokio::test]
async fn operations_that_the_cluster_dropped_leave_a_gap_that_ends_with_a_snapshot() {
    let (_, store) = store();
    archive(&MockArchiveSource::new(10, 1, "log"), &store).await;
    let events = archive(&MockArchiveSource::new(30, 25, "log"), &store).await;
    assert!(events.contains(&ArchiverEvent::Missed(11, 30)), "{events:?}");
    archive(&MockArchiveSource::new(35, 25, "log"), &store).await;
    assert_eq!(verified(&store).await, (15, 2, Vec::new()));
    for (index, is_offered) in [
        (1, true),
        (10, true),
        (11, false),
        (29, false),
        (30, true),
        (35, true),
        (36, false),
    ] {
        let restore = ArchiveRestore::prepare(&store, CLUSTER, RestoreTarget::Index(index)).await;
        assert_eq!(restore.is_ok(), is_offered, "{index}: {restore:?}");
    }
}

#[tokio::test]
async fn corrupt_truncated_exchanged_and_missing_objects_are_named() {
    let (objects, store) = store();
    for operations in [10, 20, 30] {
        archive(&MockArchiveSource::new(operations, 1, "log"), &store).await;
    }
    let name = |first| names::log(CLUSTER, first);
    let second = store.read(&name(11)).await.unwrap().unwrap();
    let first = store.read(&name(1)).await.unwrap().unwrap();
    let mut flipped = second.to_vec();
    flipped[100] ^= 1;
    for (case, object) in [
        ("corrupt", Some(flipped.into())),
        ("truncated", Some(second.slice(..second.len() - 1))),
        ("exchanged", Some(first)),
        ("missing", None),
    ] {
        match object {
            Some(object) => drop(objects.objects().insert(name(11), object)),
            None => drop(objects.objects().remove(&name(11))),
        }
        let (_, _, problems) = verified(&store).await;
        let named = name(11);
        assert!(
            problems.iter().any(|problem| problem.contains(&named)),
            "{case}: {problems:?}"
        );
        let restore = ArchiveRestore::prepare(&store, CLUSTER, RestoreTarget::Index(15)).await;
        assert!(restore.is_err(), "{case}");
    }
    objects.objects().insert(name(11), second);
    assert_eq!(verified(&store).await, (30, 1, Vec::new()));
}

/// Restores to an operation, and returns the entries in the data directory.
async fn restored(
    store: &ArchiveStore,
    target: RestoreTarget,
) -> (Option<DataDirectoryIdentity>, Vec<LogEntry>) {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let restore = ArchiveRestore::prepare(store, CLUSTER, target).await.unwrap();
    let written = restore
        .write(&mut disk, member(), &mut rand::rng(), &mut |_| {})
        .await;
    let mut entries = Vec::new();
    let options = WalOptions::new(written.unwrap().member.get());
    let mut visit = |visit| {
        if let WalReplayItem::Record(entry) = visit {
            entries.push(entry);
        }
        Ok(())
    };
    Wal::open(&mut disk, options, &mut visit).unwrap();
    (DataDirectoryIdentity::load(&mut disk).unwrap(), entries)
}

/// The snapshot is that of a node whose volume was rolled back: its operations are others.
#[tokio::test]
async fn snapshot_of_another_history_is_not_used() {
    let (_, store) = store();
    archive(&MockArchiveSource::new(10, 1, "state-machine"), &store).await;
    let mut other = MockArchiveSource::new(15, 1, "state-machine");
    other.log.last_mut().unwrap().position.running_hash ^= 1;
    store_snapshot(&other, &store).await;
    archive(&MockArchiveSource::new(30, 1, "state-machine"), &store).await;
    let (_, entries) = restored(&store, RestoreTarget::Index(20)).await;
    assert_eq!(
        entries.first().map(|entry| entry.operation_index),
        Some(OperationIndex(11))
    );
    assert_eq!(
        entries.last().map(|entry| entry.operation_index),
        Some(OperationIndex(20))
    );
}

#[tokio::test]
async fn state_machine_gets_the_operations_after_the_newest_snapshot() {
    let (_, store) = store();
    let whole = MockArchiveSource::new(30, 1, "state-machine");
    archive(&MockArchiveSource::new(10, 1, "state-machine"), &store).await;
    archive(&whole, &store).await;
    for (target, first, last) in [(9, 1, 9), (25, 11, 25), (10, 11, 10)] {
        let (identity, entries) = restored(&store, RestoreTarget::Index(target)).await;
        let indexes: Vec<_> = entries.iter().map(|entry| entry.operation_index).collect();
        assert_eq!(indexes, (first..=last).map(OperationIndex).collect::<Vec<_>>());
        for entry in &entries {
            let original = &whole.log[usize::try_from(entry.operation_index.0 - 1).unwrap()];
            assert_eq!(
                (entry.term, entry.running_hash),
                (Term(original.term), original.position.running_hash)
            );
            assert!(
                matches!(&entry.payload, Payload::Operation(operation) if operation.data == original.data)
            );
        }
        let recovered = identity.unwrap().recovered.unwrap();
        let behind = if target < 10 { 0 } else { 4 };
        assert_eq!(
            (recovered.cluster.get(), recovered.after),
            (CLUSTER, LogIndex(target + behind))
        );
    }
}

#[tokio::test]
async fn time_selects_the_last_operation_that_was_received_by_then() {
    let (_, store) = store();
    for (operations, time) in [(10, 5000), (20, 3000), (30, 7000)] {
        let cluster = MockArchiveSource::new(operations, 1, "log");
        let archiver = ClusterArchiver {
            source: &cluster,
            store: &store,
            settings: settings(true),
            wall: || time,
        };
        archiver.run(pending(), &mut |_| {}).await.unwrap();
    }
    for (time, index) in [(2999, None), (3000, Some(20)), (6999, Some(20)), (7000, Some(30))] {
        let restore = ArchiveRestore::prepare(&store, CLUSTER, at_millis(time)).await;
        assert_eq!(restore.ok().map(|restore| restore.target.index), index, "{time}");
    }
}

/// A day is archived at a time, with a snapshot at its end.
#[tokio::test]
async fn retention_keeps_every_restore_within_its_period_possible() {
    const DAY: i64 = 86_400_000;
    let (_, store) = store();
    let mut deleted = 0;
    for day in 1..=10 {
        let now = day * DAY;
        let cluster = MockArchiveSource::new(10 * day.unsigned_abs(), 1, "state-machine");
        let archiver = ClusterArchiver {
            source: &cluster,
            store: &store,
            settings: ArchiverConfig {
                keep: Some(Duration::from_hours(72)),
                ..settings(true)
            },
            wall: || now,
        };
        let mut report = |event| match event {
            ArchiverEvent::Deleted(objects) => deleted += objects,
            ArchiverEvent::NotDeleted(error) => panic!("{error}"),
            _ => {}
        };
        archiver.run(pending(), &mut report).await.unwrap();
        // From this day on, every time of the last three days can be restored.
        for time in [(now - 3 * DAY).max(DAY), now - DAY / 2, now] {
            if time >= DAY {
                let restore = ArchiveRestore::prepare(&store, CLUSTER, at_millis(time)).await;
                let index = restore.map(|restore| restore.target.index);
                assert_eq!(index, Ok(10 * (time / DAY).unsigned_abs()), "day {day}");
            }
        }
        assert_eq!(verified(&store).await.2, Vec::<String>::new());
    }
    // The base is the snapshot of day 7.
    assert_eq!(deleted, 6 * 3);
    let view = inventory::view(&store, CLUSTER).await.unwrap();
    let [chain] = &view.chains[..] else {
        panic!("{view:?}")
    };
    assert_eq!(
        (chain.first, chain.last, chain.restorable_from),
        (61, 100, Some(70))
    );
    for index in 70..=100 {
        let (identity, _) = restored(&store, RestoreTarget::Index(index)).await;
        assert!(identity.is_some(), "{index}");
    }
    let too_old = ArchiveRestore::prepare(&store, CLUSTER, RestoreTarget::Index(69)).await;
    assert!(too_old.is_err());
}
