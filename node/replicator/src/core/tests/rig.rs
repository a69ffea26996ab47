//! A core with a simulated disk. The tests drive it step by step.

use std::collections::VecDeque;

use bytes::Bytes;
use raftlog_executors::{ExecutorEvent, ExecutorRequest};
use raftlog_history::{OperationRecord, ReplicatorLogConfig};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, SubmitterIdentity};
use raftlog_model::ids::{ClusterId, MemberId, OperationIndex, Term};
use raftlog_model::submission::running_hash;
use raftlog_replicate_log::RetentionCap;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend as _, DiskIoOp, DiskOpId, Wal, WalAppend, WalOptions};
use raftlog_time::UnixMicros;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng as _;

use crate::core::{
    LogOperation, NodeHandshake, OperationPosition, RecoverySourceCluster, ReplicatorCore,
    ReplicatorCoreConfig, ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorProgress,
    ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

pub(super) const NODE: u32 = 1;
const SETTLE_STEPS_MAX: u32 = 100_000;

pub(super) fn cluster(raw: u64) -> ClusterId {
    ClusterId::new(raw).unwrap()
}

pub(super) fn member(raw: u64) -> MemberId {
    MemberId::new(raw).unwrap()
}

/// The operation that follows `previous` in a log.
pub(super) fn follows(previous: OperationPosition, term: u64, data: impl Into<Bytes>) -> LogOperation {
    let index = previous.index + 1;
    let data = data.into();
    let running_hash = running_hash(previous.running_hash, index, Term(term), &data);
    LogOperation {
        index,
        term: Term(term),
        running_hash,
        data,
        attributes: None,
        is_erased: false,
        expired_operations: 0,
    }
}

/// A log with one operation for each term given.
pub(super) fn log(terms: &[u64]) -> Vec<LogOperation> {
    let mut operations: Vec<LogOperation> = Vec::new();
    for term in terms {
        let previous = operations
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        operations.push(follows(
            previous,
            *term,
            format!("operation-{}", previous.index + 1),
        ));
    }
    operations
}

/// The operation that follows `previous`, with attributes. It ends its submission.
pub(super) fn follows_at(previous: OperationPosition, time: u64, data: impl Into<Bytes>) -> LogOperation {
    let continues = false;
    follows_in_submission(previous, time, continues, data)
}

/// The operation that follows `previous`, with attributes. If it `continues`, the next operation belongs to the same submission.
pub(super) fn follows_in_submission(
    previous: OperationPosition,
    time: u64,
    continues: bool,
    data: impl Into<Bytes>,
) -> LogOperation {
    let mut attributes = OperationAttributes {
        envelope: EncodedSubjectAndHeaders::new("orders/42", [("type", "paid")]).unwrap(),
        time: UnixMicros(time),
        submitter: SubmitterIdentity::new("cn:billing".into()).unwrap(),
        continues,
        hash: 0,
    };
    attributes.hash = attributes.expected_hash(previous.attributes_hash);
    LogOperation {
        attributes: Some(attributes),
        ..follows(previous, 1, data)
    }
}

/// The core, its disk, and the effects that it returned.
pub(super) struct ReplicatorFixture {
    pub(super) core: ReplicatorCore,
    pub(super) config: ReplicatorCoreConfig,
    pub(super) disk: MemoryDisk,
    pub(super) random: ChaCha8Rng,
    /// Pending disk operations.
    pub(super) disk_queue: VecDeque<(DiskOpId, DiskIoOp)>,
    /// Pending compression jobs, which run once the disk is idle.
    compressions: VecDeque<raftlog_history::ChunkCompressionJob>,
    pub(super) search: Option<raftlog_history::ErasureChunkSearch>,
    /// Runs that the executor has not executed.
    pub(super) runs: VecDeque<Vec<LogOperation>>,
    /// The last operation that was handed out, and what that was when a copy was last requested.
    given: u64,
    pub(super) given_at_copy: Option<u64>,
    /// The leader's term in the last run.
    pub(super) leader_term: Option<u64>,
    /// The executor has to release its operations.
    pub(super) revoked: bool,
    /// Executed indexes, including those before restarts.
    pub(super) executed_indexes: Vec<u64>,
    /// A wake-up is pending.
    pub(super) wake: bool,
    /// Other effects since they were last taken, in order.
    pub(super) other_effects: Vec<ReplicatorCoreEffect>,
    /// The last progress that was sent to the node.
    pub(super) progress: ReplicatorProgress,
    streams: u64,
}

impl ReplicatorFixture {
    pub(super) fn new() -> Self {
        Self::with(
            ReplicatorCoreConfig {
                log: ReplicatorLogConfig {
                    segment_bytes: Some(2 << 20),
                    ..ReplicatorLogConfig::new(NODE)
                },
                ..ReplicatorCoreConfig::new(NODE)
            },
            1,
        )
    }

    pub(super) fn with_cap() -> Self {
        let mut config = Self::new().config;
        config.log.cap = Some(RetentionCap::default());
        Self::with(config, 1)
    }

    pub(super) fn with(config: ReplicatorCoreConfig, seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut disk = MemoryDisk::new(64 << 20);
        let core = ReplicatorCore::open(config.clone(), &mut disk, &mut random).unwrap();
        let mut fixture = Self {
            core,
            config,
            disk,
            random,
            disk_queue: VecDeque::new(),
            compressions: VecDeque::new(),
            search: None,
            runs: VecDeque::new(),
            given: 0,
            given_at_copy: None,
            leader_term: None,
            revoked: false,
            executed_indexes: Vec::new(),
            wake: false,
            other_effects: Vec::new(),
            progress: ReplicatorProgress::default(),
            streams: 0,
        };
        fixture.collect();
        fixture
    }

    /// A replicator that has executed these operations and has them on disk, and the stream of its node.
    pub(super) fn holding(operations: &[LogOperation]) -> (Self, ReplicatorStreamId) {
        Self::new().hold(operations)
    }

    /// Like [`ReplicatorFixture::holding`], with a cap. Only then may a snapshot replace its operations.
    pub(super) fn holding_with_cap(operations: &[LogOperation]) -> (Self, ReplicatorStreamId) {
        Self::with_cap().hold(operations)
    }

    fn hold(self, operations: &[LogOperation]) -> (Self, ReplicatorStreamId) {
        let mut fixture = self;
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
        fixture.feed(stream, operations);
        fixture.settle();
        fixture.other_effects.clear();
        (fixture, stream)
    }

    /// Handles an event and sorts the effects.
    pub(super) fn handle(&mut self, event: ReplicatorCoreEvent) {
        self.core.handle(event);
        self.collect();
    }

    pub(super) fn collect(&mut self) {
        let mut decompressions = Vec::new();
        for effect in self.core.effects() {
            match effect {
                ReplicatorCoreEffect::Disk(id, op) => self.disk_queue.push_back((id, op)),
                ReplicatorCoreEffect::Executor(ExecutorRequest::Execute(run)) => {
                    assert!(!run.operations.is_empty());
                    assert!(
                        !self.revoked,
                        "no run is handed out before revoked runs are released"
                    );
                    self.leader_term = run.leader_term.map(u64::from);
                    self.given = run.operations.last().unwrap().index.0;
                    self.runs.push_back(run.operations);
                }
                ReplicatorCoreEffect::Executor(ExecutorRequest::CopyState) => {
                    self.given_at_copy = Some(self.given);
                    self.other_effects.push(effect);
                }
                ReplicatorCoreEffect::Executor(ExecutorRequest::Revoke) => {
                    assert!(
                        !self.revoked && !self.runs.is_empty(),
                        "there is something to take back"
                    );
                    self.revoked = true;
                }
                ReplicatorCoreEffect::Search(search) => self.search = Some(search),
                ReplicatorCoreEffect::Compress(work) => self.compressions.push_back(work),
                ReplicatorCoreEffect::Decompress(job) => decompressions.push(job),
                ReplicatorCoreEffect::WakeIn(_) => {
                    assert!(!self.wake, "one wake at a time");
                    self.wake = true;
                }
                ReplicatorCoreEffect::Progress(_, progress) => self.progress = progress,
                other => self.other_effects.push(other),
            }
        }
        self.check();
        for job in decompressions {
            self.handle(ReplicatorCoreEvent::Decompressed(job.run()));
        }
    }

    /// Checks invariants.
    fn check(&self) {
        let progress = self.core.progress();
        let status = self.core.status();
        assert!(
            progress.durable_executed_index <= progress.executed_index,
            "{progress:?}"
        );
        assert!(
            progress.executed_index <= progress.commit_index && progress.commit_index <= progress.last_index,
            "{progress:?}"
        );
        assert!(
            status.persisted <= progress.last_index && progress.durable_executed_index <= status.persisted,
            "{status:?}"
        );
    }

    /// Completes one disk operation. Returns whether there was any.
    pub(super) fn disk_step(&mut self) -> bool {
        let Some((id, op)) = self.disk_queue.pop_front() else {
            return self.compression_step() || self.search_step();
        };
        let outcome = self.disk.execute(&op);
        self.handle(ReplicatorCoreEvent::Disk(id, outcome));
        true
    }

    /// Completes the compression. Returns whether there was any.
    pub(super) fn compression_step(&mut self) -> bool {
        let Some(work) = self.compressions.pop_front() else {
            return false;
        };
        self.handle(ReplicatorCoreEvent::Compressed(work.run()));
        true
    }

    fn search_step(&mut self) -> bool {
        let Some(search) = self.search.take() else {
            return false;
        };
        self.handle(ReplicatorCoreEvent::Searched(search.by_range()));
        true
    }

    /// Executes one run. Returns whether there was any.
    pub(super) fn execute_step(&mut self) -> bool {
        let Some(run) = self.runs.pop_front() else {
            return false;
        };
        self.executed_indexes
            .extend(run.iter().map(|operation| operation.index.0));
        let through = run.last().unwrap().index;
        self.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed { through }));
        true
    }

    /// Releases revoked operations. Returns whether there were any.
    pub(super) fn release_step(&mut self) -> bool {
        let revoked = std::mem::take(&mut self.revoked);
        if revoked {
            self.runs.clear();
            self.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Released));
        }
        revoked
    }

    /// Wakes the core. Returns whether it had requested that.
    pub(super) fn wake_step(&mut self) -> bool {
        let wake = std::mem::take(&mut self.wake);
        if wake {
            self.handle(ReplicatorCoreEvent::Wake);
        }
        wake
    }

    /// Lets disk, executor and clock proceed until nothing is pending.
    pub(super) fn settle(&mut self) {
        for _ in 0..SETTLE_STEPS_MAX {
            if !(self.disk_step() || self.release_step() || self.execute_step() || self.wake_step()) {
                return;
            }
        }
        panic!("the core does not settle: {:?}", self.core.status());
    }

    pub(super) fn next_stream(&mut self) -> ReplicatorStreamId {
        self.streams += 1;
        ReplicatorStreamId(self.streams)
    }

    /// Node 1, member 11 of cluster 1, opens a stream.
    pub(super) fn opened(&mut self) -> ReplicatorStreamId {
        self.opened_by(cluster(1), member(11), NODE)
    }

    pub(super) fn opened_by(
        &mut self,
        cluster: ClusterId,
        member: MemberId,
        node: u32,
    ) -> ReplicatorStreamId {
        self.opened_with(cluster, member, node, None)
    }

    pub(super) fn opened_with(
        &mut self,
        cluster: ClusterId,
        member: MemberId,
        node: u32,
        parent: Option<RecoverySourceCluster>,
    ) -> ReplicatorStreamId {
        let stream = self.next_stream();
        let hello = NodeHandshake {
            cluster_id: cluster,
            member_id: member,
            node,
            parent,
            log_start: None,
        };
        self.handle(ReplicatorCoreEvent::NodeOpened { stream, hello });
        stream
    }

    /// Opens a stream and sends the start message. A replicator that is to drop operations is also told to seal them.
    pub(super) fn started(&mut self, action: ReplicatorStartAction, commit: u64) -> ReplicatorStreamId {
        let stream = self.opened();
        self.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::Start {
                action,
                commit: OperationIndex(commit),
                attributes_from: OperationIndex(0),
                snapshot_follows: false,
                new_member_after: OperationIndex(0),
            },
        });
        if !self.core.status().retain_all {
            let message = ToReplicator::SealHistory { retain_all: false };
            self.handle(ReplicatorCoreEvent::Received { stream, message });
        }
        stream
    }

    pub(super) fn feed(&mut self, stream: ReplicatorStreamId, operations: &[LogOperation]) {
        self.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::Feed(operations.to_vec()),
        });
    }

    /// Restarts with operations after the commit index in the log, which an earlier release was fed although they were not committed.
    pub(super) fn restart_with_uncommitted(&mut self, operations: &[LogOperation]) {
        self.settle();
        let owner = DataDirectoryIdentity::load(&mut self.disk)
            .unwrap()
            .unwrap()
            .member;
        let options = WalOptions {
            segment_bytes: self.config.log.segment_bytes,
            ..WalOptions::new(owner.get())
        };
        let (mut wal, _) = Wal::open(&mut self.disk, options, &mut |_| Ok(())).unwrap();
        wal.append(WalAppend {
            records: operations.iter().cloned().map(OperationRecord).collect(),
            ..WalAppend::default()
        });
        while let Some((id, op)) = wal.next_op() {
            wal.complete(id, self.disk.execute(&op)).unwrap();
        }
        self.restart_after_power_failure();
    }

    pub(super) fn take_other_effects(&mut self) -> Vec<ReplicatorCoreEffect> {
        std::mem::take(&mut self.other_effects)
    }

    pub(super) fn restart_after_kill(&mut self) {
        let power_failure = false;
        self.restart(power_failure);
    }

    pub(super) fn restart_after_power_failure(&mut self) {
        let power_failure = true;
        self.restart(power_failure);
    }

    /// Kills the process and restarts it on the same disk. Pending disk operations may have been carried out
    /// in part. After a power failure, only fsynced data is certain to exist.
    pub(super) fn restart(&mut self, power_failure: bool) {
        self.compressions.clear();
        self.search = None;
        let under_way: Vec<DiskIoOp> = self.disk_queue.drain(..).map(|(_, op)| op).collect();
        if power_failure {
            self.disk.power_failure(&under_way, &mut self.random);
        } else {
            self.disk.kill(&under_way, &mut self.random);
        }
        self.runs.clear();
        self.revoked = false;
        self.wake = false;
        self.other_effects.clear();
        self.core = ReplicatorCore::open(self.config.clone(), &mut self.disk, &mut self.random).unwrap();
        self.collect();
    }
}

/// The fatal error that ended the core, if any.
pub(super) fn fatal(effects: &[ReplicatorCoreEffect]) -> Option<&str> {
    effects.iter().find_map(|effect| match effect {
        ReplicatorCoreEffect::Fatal(why) => Some(why.as_str()),
        _ => None,
    })
}
