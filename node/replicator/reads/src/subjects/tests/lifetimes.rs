//! The index in a real directory, over several processes. A list of operations stands for the core.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::hole::push_joining_holes;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{IndexSearchCase, any_subject, append, filter};
use crate::committed::{CommittedLog, ImmediateFetch, LogClusterLineage, LogReadError};
use crate::reader::OperationReader;
use crate::subjects::table::MemtableLimits;
use crate::subjects::{
    LogSearchDirection, LogSearchRange, SubjectIndex, SubjectIndexConfig, SubjectListPage,
    SubjectLookupError, files,
};

const LIMITS: MemtableLimits = MemtableLimits {
    bytes: 16 << 10,
    log_bytes: 32 << 10,
};
const LONG: Duration = Duration::from_secs(30);

/// All operations are committed.
#[derive(Debug, Default)]
pub(super) struct MockLogState {
    pub(super) operations: Vec<LogOperation>,
    pub(super) dropped: usize,
    pub(super) last_erasure: OperationIndex,
    pub(super) is_auditing: bool,
    pub(super) cutoffs: watch::Sender<Arc<ExpiryCutoffs>>,
    /// The number of reads so far.
    pub(super) reads: usize,
    /// The time that each read takes.
    pub(super) delay: Duration,
}

impl MockLogState {
    /// A log that takes seconds to read.
    fn slow(operations: usize, random: &mut ChaCha8Rng) -> Arc<Mutex<Self>> {
        let mut log = Self {
            delay: Duration::from_millis(10),
            ..Self::default()
        };
        for subject in subjects(operations, random) {
            append(&mut log.operations, &subject, random);
        }
        Arc::new(Mutex::new(log))
    }

    fn position(&self, count: usize) -> OperationPosition {
        self.operations[..count]
            .last()
            .map_or_default(LogOperation::position)
    }
}

pub(super) struct SubjectIndexFixture {
    pub(super) log: Arc<Mutex<MockLogState>>,
    published: MockLogChannels,
    pub(super) index: SubjectIndex,
}

/// Runs a process, and kills it when `test` returns.
pub(super) fn run_process(
    directory: &Path,
    log: &Arc<Mutex<MockLogState>>,
    test: impl AsyncFnOnce(&SubjectIndexFixture),
) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(async {
        let (commit, dropped) = {
            let log = log.lock().unwrap();
            (log.position(log.operations.len()), log.position(log.dropped))
        };
        let published = MockLogChannels {
            commit: watch::Sender::new(commit.index),
            dropped: watch::Sender::new(dropped),
            first_subject: watch::Sender::new(None),
        };
        let served = MockCommittedLog {
            busy: tokio::sync::Mutex::default(),
            log: Arc::clone(log),
            published: published.clone(),
        };
        let setup = SubjectIndexConfig {
            cache_bytes: 4 << 10,
            node: 1,
            directory: directory.to_owned(),
            limits: LIMITS,
            commit,
            stopping: CancellationToken::new(),
        };
        let (index, upkeep) = SubjectIndex::open(Box::new(served), setup);
        let log = Arc::clone(log);
        let process = SubjectIndexFixture {
            log,
            published,
            index,
        };
        tokio::select! {
            () = upkeep => panic!("the upkeep has ended"),
            done = timeout(LONG, test(&process)) => done.unwrap(),
        }
    });
}

/// The values that a process announces about its log.
#[derive(Debug, Clone)]
struct MockLogChannels {
    commit: watch::Sender<OperationIndex>,
    dropped: watch::Sender<OperationPosition>,
    first_subject: watch::Sender<Option<OperationIndex>>,
}

/// The log as the index sees it.
#[derive(Debug)]
struct MockCommittedLog {
    /// The core serves one read at a time.
    busy: tokio::sync::Mutex<()>,
    log: Arc<Mutex<MockLogState>>,
    published: MockLogChannels,
}

#[tonic::async_trait]
impl CommittedLog for MockCommittedLog {
    fn last_erasure(&self) -> watch::Receiver<OperationIndex> {
        watch::channel(self.log.lock().unwrap().last_erasure).1
    }

    fn cutoffs(&self) -> watch::Receiver<Arc<ExpiryCutoffs>> {
        self.log.lock().unwrap().cutoffs.subscribe()
    }

    fn durable_cutoffs(&self) -> watch::Receiver<Arc<ExpiryCutoffs>> {
        self.cutoffs()
    }

    fn is_auditing_erasures(&self) -> bool {
        self.log.lock().unwrap().is_auditing
    }

    async fn fetch(
        &self,
        from: OperationIndex,
        to: OperationIndex,
        _: usize,
    ) -> Result<Vec<LogOperation>, LogReadError> {
        let _busy = self.busy.lock().await;
        let delay = self.log.lock().unwrap().delay;
        if delay.is_zero() {
            yield_now().await;
        } else {
            sleep(delay).await;
        }
        let mut log = self.log.lock().unwrap();
        log.reads += 1;
        let first = OperationIndex(log.dropped as u64 + 1);
        if from < first {
            return Err(LogReadError::Dropped { from, first });
        }
        let [from, to] = [from, to].map(|index| usize::try_from(index.0).unwrap());
        let end = to.min(from + 40).min(log.operations.len());
        // Each expired operation is a hole in the list. A read joins them, also beyond its end.
        let last_hole = log.operations[end.max(1) - 1..]
            .iter()
            .take_while(|it| it.is_hole());
        let mut read = Vec::new();
        for operation in &log.operations[from - 1..end + last_hole.skip(1).count()] {
            push_joining_holes(&mut read, operation.clone());
        }
        Ok(read)
    }

    fn fetch_at_once(&self, _: OperationIndex, _: OperationIndex, _: usize) -> ImmediateFetch {
        ImmediateFetch::InLongBlock
    }

    async fn look_up(&self, index: OperationIndex) -> Result<Option<LogOperation>, LogReadError> {
        Ok(self.fetch(index, index, 1).await?.pop())
    }

    fn commit(&self) -> watch::Receiver<OperationIndex> {
        self.published.commit.subscribe()
    }

    fn dropped(&self) -> watch::Receiver<OperationPosition> {
        self.published.dropped.subscribe()
    }

    fn cluster(&self) -> watch::Receiver<Option<ClusterId>> {
        watch::channel(None).1
    }

    fn first_subject(&self) -> watch::Receiver<Option<OperationIndex>> {
        self.published.first_subject.subscribe()
    }

    fn first_with_attributes(&self) -> OperationIndex {
        let log = self.log.lock().unwrap();
        let commit = log.position(log.operations.len());
        match commit.attributes_hash {
            0 => commit.index + 1,
            _ => OperationIndex(0),
        }
    }

    fn origin(&self) -> LogClusterLineage {
        LogClusterLineage {
            cluster: None,
            parent: None,
            is_known: false,
        }
    }
}

impl SubjectIndexFixture {
    pub(super) fn reader(&self) -> Arc<OperationReader> {
        let served = MockCommittedLog {
            busy: tokio::sync::Mutex::default(),
            log: Arc::clone(&self.log),
            published: self.published.clone(),
        };
        OperationReader::new(served, self.index.clone(), 1 << 20)
    }

    /// Commits operations with these subjects.
    pub(super) fn commit(&self, subjects: &[String], random: &mut ChaCha8Rng) {
        let mut log = self.log.lock().unwrap();
        let before = log.operations.len();
        for subject in subjects {
            append(&mut log.operations, subject, random);
        }
        if self.published.first_subject.borrow().is_none()
            && let Some(found) = log.operations[before..]
                .iter()
                .find(|it| !it.subject().is_empty() || !it.tags().is_empty())
        {
            self.published.first_subject.send_replace(Some(found.index));
        }
        self.publish(&log);
    }

    /// Commits the operations that a test has added to the log itself. They are the first of this process.
    pub(super) fn publish_subjects_from(&self, first: OperationIndex) {
        self.published.first_subject.send_replace(Some(first));
        self.publish(&self.log.lock().unwrap());
    }

    /// Commits operations that arrive in a snapshot. They do not pass the driver, and are dropped with all earlier ones.
    fn restore_snapshot(&self, subjects: &[String], random: &mut ChaCha8Rng) {
        let mut log = self.log.lock().unwrap();
        for subject in subjects {
            append(&mut log.operations, subject, random);
        }
        log.dropped = log.operations.len();
        self.publish(&log);
    }

    pub(super) fn drop_through(&self, count: usize) {
        let mut log = self.log.lock().unwrap();
        log.dropped = count;
        self.publish(&log);
    }

    fn publish(&self, log: &MockLogState) {
        let commit = log.position(log.operations.len());
        self.published.commit.send_replace(commit.index);
        self.published.dropped.send_replace(log.position(log.dropped));
    }

    /// The numbers of dropped and of all operations.
    fn counts(&self) -> (usize, usize) {
        let log = self.log.lock().unwrap();
        (log.dropped, log.operations.len())
    }

    /// Checks a search and a lookup. Returns whether the search has named its matches.
    async fn check(&self, random: &mut ChaCha8Rng) -> bool {
        let (dropped, last) = self.counts();
        let asked: Vec<_> = (0..8)
            .map(|_| {
                (
                    any_subject(random),
                    random.random_range(0..=last as u64 / 2) * random.random_range(0..3),
                )
            })
            .filter(|(subject, _)| !subject.is_empty())
            .collect();
        let request = (dropped < last).then(|| IndexSearchCase::any(dropped as u64 + 1, last as u64, random));
        let mut is_exact = true;
        if let Some(request) = request {
            let found = self
                .index
                .search(&request.filter(), request.range, request.count)
                .await;
            is_exact = request.check(&found.unwrap(), &self.log.lock().unwrap().operations);
        }
        let asked: Vec<_> = asked
            .iter()
            .map(|(subject, since)| (&**subject, OperationIndex(*since)))
            .collect();
        let response = loop {
            match self.index.look_up(&asked, OperationIndex(last as u64)).await {
                Err(SubjectLookupError::TimedOut) => {}
                response => break response.unwrap(),
            }
        };
        assert_eq!(
            (response.first.0, response.through.0),
            (dropped as u64 + 1, last as u64)
        );
        let log = self.log.lock().unwrap();
        for ((subject, since), found) in asked.into_iter().zip(response.last_indexes) {
            let expected = log.operations[dropped..]
                .iter()
                .rfind(|it| it.subject() == subject);
            assert_eq!(
                found,
                expected.map(|it| it.index).filter(|index| *index > since),
                "{subject} since {since}"
            );
        }
        is_exact
    }

    /// Waits until the background maintenance has nothing to do.
    pub(super) async fn settled(&self) {
        let shared = &self.index.0;
        let (dropped, last) = self.counts();
        let dropped = OperationIndex(dropped as u64);
        let last = OperationIndex(last as u64);
        let mut changes = shared.loaded().await.unwrap();
        shared
            .indexed
            .subscribe()
            .wait_for(|indexed| *indexed == last)
            .await
            .unwrap();
        let is_settled = || {
            let has_expired = shared.file_to_expire(&shared.cutoffs()).is_some();
            let parts = shared.parts();
            parts.gaps(dropped).count() + parts.through(dropped).len() == 0
                && parts.to_write().is_none()
                && !has_expired
                && parts.to_merge(dropped).is_none()
        };
        while !is_settled() {
            changes.changed().await.unwrap();
        }
    }
}

pub(super) fn subjects(count: usize, random: &mut ChaCha8Rng) -> Vec<String> {
    (0..count).map(|_| any_subject(random)).collect()
}

fn paths(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    paths
}

/// Damages or removes a file, or brings back one that was seen earlier.
fn inject_file_fault(directory: &Path, seen: &mut Vec<(PathBuf, Vec<u8>)>, random: &mut ChaCha8Rng) {
    for path in paths(directory) {
        let mut bytes = fs::read(&path).unwrap();
        seen.push((path.clone(), bytes.clone()));
        let at = random.random_range(0..bytes.len().max(1));
        match (random.random_range(0..12), bytes.get_mut(at)) {
            (0, _) => fs::remove_file(path).unwrap(),
            (1, _) => fs::write(path, &bytes[..at]).unwrap(),
            (2 | 3, Some(byte)) => {
                *byte ^= 4;
                fs::write(path, bytes).unwrap();
            }
            _ => {}
        }
    }
    for (path, bytes) in seen.iter().filter(|_| random.random_bool(0.1)) {
        fs::write(path, bytes).unwrap();
    }
}

#[test]
fn answers_stay_right_through_crashes_damage_compaction_and_other_histories() {
    let mut discarded = 0;
    // A fault needs a file, and how many the index has written before a crash depends on its threads.
    for seed in 0..60 {
        if seed >= 6 && discarded > 20 {
            break;
        }
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let directory = tempfile::tempdir().unwrap();
        let log = Arc::default();
        let mut seen = Vec::new();
        for _ in 0..8 {
            run_process(directory.path(), &log, async |process| {
                for _ in 0..8 {
                    let (dropped, last) = process.counts();
                    let count = random.random_range(1..500);
                    match random.random_range(0..30) {
                        0 => process.restore_snapshot(&subjects(count, random), random),
                        1..=2 => process.drop_through(random.random_range(dropped..=last)),
                        3..=8 => process.commit(&vec![String::new(); count], random),
                        9..=12 => process.settled().await,
                        _ => process.commit(&subjects(count, random), random),
                    }
                    if random.random() {
                        process.check(random).await;
                    }
                }
                discarded += process.index.0.metrics.discarded.get();
            });
            inject_file_fault(directory.path(), &mut seen, random);
            // The log loses its end, and may get another before the index runs again.
            let mut log = log.lock().unwrap();
            let kept = log
                .operations
                .len()
                .saturating_sub(random.random_range(0..600))
                .max(log.dropped);
            log.operations.truncate(kept);
            for subject in subjects(random.random_range(0..2) * 600, random) {
                append(&mut log.operations, &subject, random);
            }
        }
    }
    assert!(discarded > 20, "{discarded}");
}

#[test]
fn files_are_merged_kept_over_a_restart_and_dropped_with_the_log() {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let temporary = tempfile::tempdir().unwrap();
    let log = Arc::default();
    let directory = temporary.path();
    run_process(directory, &log, async |process| {
        process.commit(&vec![String::new(); 5_000], random);
        process.settled().await;
        assert!(process.check(random).await);
        assert!(paths(directory).is_empty());
        // About 70 tables.
        process.commit(&subjects(12_000, random), random);
        process.settled().await;
        assert!((1..=9).contains(&process.index.0.parts().files().count()));
    });
    let oldest = files::list(directory).unwrap().into_iter().min().unwrap();
    run_process(directory, &log, async |process| {
        let mut changes = process.index.0.loaded().await.unwrap();
        assert!(process.index.0.metrics.missing.get() < 500);
        assert!(process.index.0.parts().files().any(|file| file.path == oldest));
        process.drop_through(17_000);
        while !paths(directory).is_empty() {
            changes.changed().await.unwrap();
        }
    });
}

#[test]
fn without_a_disk_memory_is_bounded_and_nothing_counts_as_absent() {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().join("later");
    run_process(&directory, &Arc::default(), async |process| {
        process.commit(&subjects(3_000, random), random);
        let index = &process.index;
        let last = OperationIndex(3_000);
        let unused = [("unused", OperationIndex(0))];
        assert_eq!(
            index.look_up(&unused, last).await,
            Err(SubjectLookupError::TimedOut)
        );
        let range = LogSearchRange::new(OperationIndex(2_000), last, LogSearchDirection::Forward).unwrap();
        let found = index
            .search(&filter(&["hot"], &[]).unwrap().unwrap(), range, 1)
            .await;
        assert_eq!(found.unwrap().indexes, None);
        assert!(index.0.metrics.unwritten.get() <= 4 && index.0.metrics.write_failures.get() > 0);
        fs::create_dir(&directory).unwrap();
        process.settled().await;
        assert_eq!(index.look_up(&unused, last).await.unwrap().last_indexes, [None]);
    });
}

#[test]
fn a_gap_is_filled_from_its_end() {
    let log = MockLogState::slow(16_000, &mut ChaCha8Rng::seed_from_u64(1));
    let directory = tempfile::tempdir().unwrap();
    run_process(directory.path(), &log, async |process| {
        let shared = &process.index.0;
        let since = OperationIndex(15_500);
        let mut changes = shared.loaded().await.unwrap();
        while shared.parts().gaps(since).count() > 0 {
            changes.changed().await.unwrap();
        }
        assert!(shared.metrics.missing.get() > 14_000);
        let asked = [("unused", since)];
        let response = process.index.look_up(&asked, OperationIndex(16_000)).await;
        assert_eq!(response.unwrap().last_indexes, [None]);
    });
}

#[test]
fn the_first_subject_has_earlier_tables_written() {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut log = MockLogState {
        delay: Duration::from_millis(10),
        ..MockLogState::default()
    };
    append(&mut log.operations, "", random);
    let directory = tempfile::tempdir().unwrap();
    run_process(directory.path(), &Arc::new(Mutex::new(log)), async |process| {
        process.settled().await;
        process.commit(&["first".to_owned()], random);
        process.settled().await;
        assert_eq!(paths(directory.path()).len(), 1);
    });
}

#[test]
fn expired_operations_leave_searches_at_once_and_then_the_files() {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let directory = tempfile::tempdir().unwrap();
    let log = Arc::<Mutex<MockLogState>>::default();
    let subject = |index: u64| match index % 500 {
        0 => format!("shop/orders/{index}"),
        _ => format!("shop/jobs/{index}"),
    };
    let check = async |process: &SubjectIndexFixture| {
        let last = OperationIndex(3_000);
        let range = LogSearchRange::new(OperationIndex(1), last, LogSearchDirection::Forward).unwrap();
        let shop = filter(&[], &["shop/"]).unwrap().unwrap();
        let found = process.index.search(&shop, range, 10).await.unwrap();
        assert_eq!(
            found.indexes.unwrap(),
            [500, 1_000, 1_500, 2_000, 2_500, 2_999, 3_000].map(OperationIndex)
        );
        let asked = ["shop/jobs/7", "shop/jobs/2998", "shop/jobs/2999"].map(|it| (it, OperationIndex(0)));
        let found = process.index.look_up(&asked, last).await.unwrap();
        assert_eq!(found.last_indexes, [None, None, Some(OperationIndex(2_999))]);
        let page = SubjectListPage::new("shop/", "", 100, OperationIndex(1)..=last);
        assert_eq!(process.index.list(page).await.unwrap().subjects.len(), 7);
    };
    run_process(directory.path(), &log, async |process| {
        process.commit(&(1..=3_000).map(subject).collect::<Vec<_>>(), random);
        process.settled().await;
        let before = process.index.0.metrics.bytes.get();
        let cutoffs = ExpiryCutoffs::from_iter([("shop/jobs/", OperationIndex(2_998))]);
        log.lock().unwrap().cutoffs.send_replace(Arc::new(cutoffs));
        check(process).await;
        process.settled().await;
        let after = process.index.0.metrics.bytes.get();
        assert!(after < before / 5, "{after} of {before} bytes");
        assert!(process.index.0.parts().files().all(|file| file.path.exists()));
    });
    for operation in &mut log.lock().unwrap().operations[..2_998] {
        if operation.subject().starts_with("shop/jobs/") {
            operation.expire();
        }
    }
    // The files end inside holes, and so does the gap that the first leaves.
    for _ in 0..2 {
        run_process(directory.path(), &log, async |process| {
            process.settled().await;
            check(process).await;
            assert_eq!(process.index.0.metrics.discarded.get(), 0);
        });
        fs::remove_file(&paths(directory.path())[0]).unwrap();
    }
}
