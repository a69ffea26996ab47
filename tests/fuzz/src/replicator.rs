//! A replicator that gets arbitrary messages from nodes and readers.
//!
//! The lower four bits of a chunk's kind select the event. 0x40 delays the work of the disk and the executor,
//! and 0x80 sends the message on the previous stream.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raftlog_executors::{ExecutionConfig, ExecutorEvent, ExecutorPlacement, ExecutorRequest};
use raftlog_history::{OperationRecord, ReplicatorLogConfig};
use raftlog_model::attributes::OperationAttributes;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use raftlog_replicate_log::RetentionCap;
use raftlog_replicator::core::{
    LogOperation, OperationFetchId, ReadIndexId, ReplicatorCore, ReplicatorCoreConfig, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorStreamId, ToReplicator,
};
use raftlog_replicator::fuzzing;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskIoOp, DiskOpId, Wal, WalAppend, WalOptions};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::{FuzzInputChunk, changed, chunks};

/// The kinds of chunks, by their lower four bits.
pub mod kind {
    /// The first `ReplicateLogRequest` of a new stream.
    pub const OPENED: u8 = 0;
    /// A further `ReplicateLogRequest`.
    pub const REQUEST: u8 = 1;
    /// An operation with this data that follows the log, with a valid running hash, which a fuzzer cannot
    /// guess. All operations are committed then.
    pub const NEXT_OPERATION: u8 = 2;
    /// The stream ends.
    pub const CLOSED: u8 = 3;
    /// The wake-up time that the replicator asked for has passed.
    pub const WAKE: u8 = 4;
    /// A client reads: from, to and size as three bytes.
    pub const FETCH: u8 = 5;
    /// A client asks for a read index.
    pub const READ_INDEX: u8 = 6;
    /// The replicator is restarted.
    pub const REOPEN: u8 = 7;
    /// The clock shows this time, in seconds, as two bytes.
    pub const TICK: u8 = 8;
    /// The replicator is restarted, and executes on the leader only from then on.
    pub const REOPEN_ON_LEADER: u8 = 9;
    /// Like `NEXT_OPERATION`, with encoded attributes before the data. They get a valid hash.
    pub const NEXT_WITH_ATTRIBUTES: u8 = 10;
    /// The state in the log is changed by an exclusive or with these bytes, and the replicator is restarted. It may reject its directory.
    /// This ends the input.
    pub const STATE: u8 = 11;
}

const VOLUME_BYTES: u64 = 64 << 20;

struct ReplicatorFuzzHarness {
    core: ReplicatorCore,
    disk: MemoryDisk,
    disk_queue: VecDeque<(DiskOpId, DiskIoOp)>,
    executing: VecDeque<Vec<LogOperation>>,
    /// The executor has to release its operations.
    is_revoked: bool,
    streams: u64,
    next_id: u64,
}

/// The entry point of this fuzz target.
pub fn replicator(data: &[u8]) {
    run(data);
}

/// Returns the replicator, unless it has stopped.
pub(crate) fn run(data: &[u8]) -> Option<ReplicatorCore> {
    let disk = MemoryDisk::new(VOLUME_BYTES);
    let mut fixture = ReplicatorFuzzHarness::open(disk, ExecutorPlacement::EveryNode)
        .expect("an empty directory can be opened");
    for chunk in chunks(data) {
        let execute_on = match chunk.kind & 0x0f {
            kind::REOPEN => Some(ExecutorPlacement::EveryNode),
            kind::REOPEN_ON_LEADER => Some(ExecutorPlacement::Leader),
            kind::STATE => {
                change_state(&mut fixture.disk, &chunk.bytes)?;
                return ReplicatorFuzzHarness::open(fixture.disk, ExecutorPlacement::EveryNode)
                    .ok()
                    .map(|fixture| fixture.core);
            }
            _ => None,
        };
        if let Some(execute_on) = execute_on {
            match ReplicatorFuzzHarness::open(fixture.disk, execute_on) {
                Ok(opened) => fixture = opened,
                Err(error) => panic!("a replicator can open its own directory again: {error}"),
            }
            continue;
        }
        if let Some(event) = fixture.event(&chunk) {
            fixture.core.handle(event);
        }
        if !fixture.handle_effects(chunk.kind & 0x40 == 0) {
            return None;
        }
    }
    Some(fixture.core)
}

fn change_state(disk: &mut MemoryDisk, change: &[u8]) -> Option<()> {
    let options = WalOptions::new(DataDirectoryIdentity::load(disk).ok()??.log_owner().get());
    let (mut wal, recovery) = Wal::<OperationRecord>::open(disk, options, &mut |_| Ok(())).ok()?;
    let state = changed(&recovery.state?, change);
    wal.append(WalAppend {
        state: Some(state.into()),
        ..WalAppend::default()
    });
    while let Some((id, op)) = wal.next_op() {
        wal.complete(id, disk.execute(&op)).ok()?;
    }
    Some(())
}

fn config(execute_on: ExecutorPlacement) -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            segment_bytes: Some(2 << 20),
            cap: Some(RetentionCap {
                operations: Some(1_000),
                age: Some(Duration::from_secs(60)),
                bytes: None,
            }),
            ..ReplicatorLogConfig::new(1)
        },
        execution: ExecutionConfig {
            execute_on,
            ..ExecutionConfig::new(1)
        },
        ..ReplicatorCoreConfig::new(1)
    }
}

impl ReplicatorFuzzHarness {
    fn open(mut disk: MemoryDisk, execute_on: ExecutorPlacement) -> Result<Self, String> {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let core = ReplicatorCore::open(config(execute_on), &mut disk, &mut random)
            .map_err(|error| error.to_string())?;
        Ok(Self {
            core,
            disk,
            disk_queue: VecDeque::new(),
            executing: VecDeque::new(),
            is_revoked: false,
            streams: 0,
            next_id: 0,
        })
    }

    fn event(&mut self, chunk: &FuzzInputChunk) -> Option<ReplicatorCoreEvent> {
        let stream = ReplicatorStreamId(self.streams.saturating_sub(u64::from(chunk.kind >> 7)));
        let mut bytes = chunk.bytes.clone();
        self.next_id += 1;
        match chunk.kind & 0x0f {
            kind::OPENED => {
                self.streams += 1;
                fuzzing::opened(ReplicatorStreamId(self.streams), bytes)
            }
            kind::REQUEST => fuzzing::received(stream, bytes),
            kind::NEXT_OPERATION => self.next_operation_event(stream, None, bytes),
            kind::NEXT_WITH_ATTRIBUTES => {
                self.next_operation_event(stream, Some(OperationAttributes::decode(&mut bytes).ok()?), bytes)
            }
            kind::CLOSED => Some(ReplicatorCoreEvent::NodeClosed { stream }),
            kind::WAKE => Some(ReplicatorCoreEvent::Wake),
            kind::FETCH => {
                let at = |place: usize| u64::from(bytes.get(place).copied().unwrap_or_default());
                let from = at(0).max(1);
                let to = at(1);
                let bytes_max = usize::try_from(at(2)).unwrap_or_default();
                let id = OperationFetchId(self.next_id);
                Some(ReplicatorCoreEvent::Fetch {
                    id,
                    from: OperationIndex(from),
                    to: OperationIndex(to),
                    bytes_max,
                })
            }
            kind::TICK => {
                let at = |place: usize| u64::from(bytes.get(place).copied().unwrap_or_default());
                let unix_millis = (at(0) << 8 | at(1)) * 1_000;
                Some(ReplicatorCoreEvent::Tick { unix_millis })
            }
            kind::READ_INDEX => Some(ReplicatorCoreEvent::ReadIndex {
                id: ReadIndexId(self.next_id),
            }),
            _ => None,
        }
    }

    fn next_operation_event(
        &self,
        stream: ReplicatorStreamId,
        attributes: Option<OperationAttributes>,
        data: Bytes,
    ) -> Option<ReplicatorCoreEvent> {
        if data.is_empty() {
            return None;
        }
        let last = self.core.position().commit;
        let index = last.index.saturating_add(1);
        let term = last.term.max(Term(1));
        let operation = LogOperation {
            index,
            term,
            running_hash: running_hash(last.running_hash, index, term, &data),
            data,
            attributes: attributes.map(|attributes| OperationAttributes {
                hash: attributes.expected_hash(last.attributes_hash),
                ..attributes
            }),
            is_erased: false,
            expired_operations: 0,
        };
        let message = ToReplicator::Feed(vec![operation]);
        Some(ReplicatorCoreEvent::Received { stream, message })
    }

    /// Carries out the effects of the core; without `all`, disk and executor do nothing. Returns whether the
    /// replicator still runs.
    fn handle_effects(&mut self, all: bool) -> bool {
        loop {
            let effects = self.core.effects();
            let nothing = effects.is_empty();
            for effect in effects {
                match effect {
                    ReplicatorCoreEffect::Disk(id, op) => self.disk_queue.push_back((id, op)),
                    ReplicatorCoreEffect::Decompress(job) => {
                        self.core.handle(ReplicatorCoreEvent::Decompressed(job.run()));
                    }
                    ReplicatorCoreEffect::Executor(ExecutorRequest::Execute(run)) => {
                        self.executing.push_back(run.operations)
                    }
                    ReplicatorCoreEffect::Executor(ExecutorRequest::Revoke) => self.is_revoked = true,
                    ReplicatorCoreEffect::Fatal(_)
                    | ReplicatorCoreEffect::Quarantine { .. }
                    | ReplicatorCoreEffect::Stopped => return false,
                    _ => {}
                }
            }
            if !all {
                return true;
            }
            if let Some((id, op)) = self.disk_queue.pop_front() {
                let result = self.disk.execute(&op);
                self.core.handle(ReplicatorCoreEvent::Disk(id, result));
            } else if std::mem::take(&mut self.is_revoked) {
                self.executing.clear();
                self.core
                    .handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Released));
            } else if let Some(last) = self.executing.pop_front().and_then(|run| run.last().cloned()) {
                self.core
                    .handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
                        through: last.index,
                    }));
            } else if nothing {
                return true;
            }
        }
    }
}
