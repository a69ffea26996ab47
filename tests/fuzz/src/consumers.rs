//! The core of consumers, with arbitrary tables, messages of its node, and calls. Each call must get one response, and each checkpoint must
//! lead to a table that a node accepts and the next leader can decode.
//!
//! The lower three bits of a chunk's kind select the event. 0x40 delays the results of reads, and 0x80 makes those fail that are due.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use raftlog_consumer_model::calls::{Request, Response};
use raftlog_consumer_model::stored;
use raftlog_consumers::{
    ConsumerApiCall, ConsumerCallId, ConsumerCore, ConsumerEffect, ConsumerLimits, ConsumerReadPurpose,
    ConsumerReadRequest, ConsumerReadResult,
};
use raftlog_model::attributes::check_subject;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta};
use raftlog_proto::v1;
use raftlog_replicate_log::proposal::{LogEnd, ProposalAnswer, ProposalId, ProposalOutcome, ProposedChange};
use raftlog_replicate_log::{ConsumersControl, ToReplicator};
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::{FuzzInputChunk, chunks};

/// The kinds of chunks, by their lower three bits.
pub mod kind {
    /// A `ReplicateLogRequest` with a `ConsumersControl` or a `ProposalAnswer`.
    pub const CONTROL: u8 = 0;
    /// A value of the consumer [`NAME`](super::NAME) in the table of the next epoch: a byte for the length of the key, the key, and the
    /// value.
    pub const VALUE: u8 = 1;
    /// A `ConsumerCall`. A token that is a number stands for that of an earlier lease, which a fuzzer cannot guess.
    pub const CALL: u8 = 2;
    /// An operation with this subject is committed.
    pub const APPEND: u8 = 3;
    /// Time passes: a byte for tenths of a second.
    pub const TIME: u8 = 4;
    /// The members keep only the operations from this index on, as a byte.
    pub const RETAIN: u8 = 5;
    /// The client of the last call has gone.
    pub const CANCEL: u8 = 6;
    /// The last checkpoint is committed.
    pub const COMMIT: u8 = 7;
}

/// The consumer of [`kind::VALUE`].
pub const NAME: &str = "c";
/// Small enough for short inputs to reach them.
const LIMITS: ConsumerLimits = ConsumerLimits {
    pool_size: 8,
    round_part_bytes: 64,
    step_rows: 16,
    queues_max: 4,
    cache_bytes: 16 << 10,
};

struct ConsumerFuzzHarness {
    core: ConsumerCore,
    last_proposal: Option<ProposalId>,
    now: MonotonicTime,
    log: Vec<v1::LoggedOperation>,
    first: OperationIndex,
    /// The table of the next epoch.
    loaded: ReplicatedKvTable,
    /// The table of this epoch, with its checkpoints.
    table: ReplicatedKvTable,
    reads: Vec<ConsumerReadRequest>,
    pending_calls: BTreeSet<ConsumerCallId>,
    last_call: ConsumerCallId,
    /// These calls need no response.
    cancelled: BTreeSet<ConsumerCallId>,
    tokens: Vec<String>,
}

/// The entry point of this fuzz target.
pub fn consumers(data: &[u8]) {
    run(data);
}

/// Returns the last table.
pub(crate) fn run(data: &[u8]) -> ReplicatedKvTable {
    let mut fixture = ConsumerFuzzHarness {
        last_proposal: None,
        core: ConsumerCore::new(LIMITS, 1),
        now: MonotonicTime(1),
        log: Vec::new(),
        first: OperationIndex(1),
        loaded: ReplicatedKvTable::default(),
        table: ReplicatedKvTable::default(),
        reads: Vec::new(),
        pending_calls: BTreeSet::new(),
        last_call: ConsumerCallId(0),
        cancelled: BTreeSet::new(),
        tokens: Vec::new(),
    };
    for chunk in chunks(data) {
        fixture.handle(&chunk);
        fixture.poll();
        while chunk.kind & 0x40 == 0 && fixture.complete_read(chunk.kind & 0x80 != 0) {
            fixture.poll();
        }
    }
    fixture.control(ConsumersControl::End);
    fixture.poll();
    assert!(
        fixture.pending_calls.is_subset(&fixture.cancelled),
        "the end of an epoch answers all calls"
    );
    fixture.table
}

impl ConsumerFuzzHarness {
    fn commit(&self) -> OperationIndex {
        OperationIndex(self.log.len() as u64)
    }

    fn handle(&mut self, chunk: &FuzzInputChunk) -> Option<()> {
        let bytes = &chunk.bytes;
        match chunk.kind & 0x07 {
            kind::CONTROL => {
                let request = v1::ReplicateLogRequest::decode(bytes.clone()).ok()?;
                match ToReplicator::decode(request).ok()? {
                    ToReplicator::Consumers(control) => self.control(control),
                    ToReplicator::Answer(answer) => self.core.answered(&answer),
                    _ => {}
                }
            }
            kind::COMMIT => self.core.answered(&ProposalAnswer {
                id: self.last_proposal?,
                outcome: ProposalOutcome::Committed,
                log_end: LogEnd::default(),
            }),
            kind::VALUE => {
                let (length, rest) = bytes.split_first()?;
                let (key, value) = rest.split_at_checked(usize::from(*length))?;
                let change = KvTableGroupChange {
                    name: NAME.into(),
                    clears: false,
                    values: [(Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value)))].into(),
                };
                self.control(ConsumersControl::Load(Arc::new(ReplicatedKvTableDelta(vec![
                    change,
                ]))));
            }
            kind::CALL => self.call(v1::ConsumerCall::decode(bytes.clone()).ok()?)?,
            kind::APPEND => {
                let subject = str::from_utf8(bytes).ok()?;
                check_subject(subject).ok()?;
                self.log.push(v1::LoggedOperation {
                    index: self.commit().0 + 1,
                    subject: subject.to_owned(),
                    ..Default::default()
                });
            }
            kind::TIME => self.now = self.now + Duration::from_millis(100 * u64::from(*bytes.first()?)),
            kind::RETAIN => {
                self.first = OperationIndex(u64::from(*bytes.first()?).clamp(1, self.commit().0 + 1))
            }
            kind::CANCEL => {
                self.core.cancel(self.last_call);
                self.cancelled.insert(self.last_call);
            }
            _ => {}
        }
        Some(())
    }

    fn control(&mut self, control: ConsumersControl) {
        let result = self.core.control(self.now, control.clone());
        match control {
            ConsumersControl::Load(part) if result.is_ok() => _ = self.loaded.apply(&part),
            ConsumersControl::Load(_) | ConsumersControl::End => self.loaded = ReplicatedKvTable::default(),
            ConsumersControl::Begin(_) => {
                self.table = std::mem::take(&mut self.loaded);
                // A restore rewrites a table in this way.
                let consumers = stored::decode(&self.table);
                assert_eq!(consumers.is_ok(), result.is_ok());
                let mut consumers = consumers.unwrap_or_default();
                let changes = consumers.iter().map(|(name, stored)| stored.change(name, None));
                let mut rewritten = ReplicatedKvTable::default();
                rewritten.apply(&ReplicatedKvTableDelta(changes.collect()));
                assert_eq!(stored::decode(&rewritten).as_ref(), Ok(&consumers));
                // A recovery does this.
                let changes = rewritten.changes_to_forget_workers();
                rewritten.apply(&changes.unwrap_or_default());
                consumers
                    .values_mut()
                    .for_each(stored::StoredConsumer::forget_workers);
                assert_eq!(stored::decode(&rewritten), Ok(consumers));
            }
            _ => {}
        }
    }

    fn call(&mut self, call: v1::ConsumerCall) -> Option<()> {
        // The replicator's service rejects a higher index.
        let mut request = call.request.filter(|_| call.commit_index <= u64::MAX / 2)?;
        if let Request::Acknowledge(request) = &mut request {
            for ack in &mut request.acks {
                let known = ack.token.parse().ok().and_then(|at: usize| self.tokens.get(at));
                if let Some(token) = known {
                    ack.token.clone_from(token);
                }
            }
        }
        self.last_call.0 += 1;
        self.pending_calls.insert(self.last_call);
        let call = ConsumerApiCall {
            caller: call.caller.unwrap_or_default(),
            request,
            commit: self.commit().max(OperationIndex(call.commit_index)),
            time: UnixMicros(self.now.0),
            start: Some(Ok(self.first)),
        };
        self.core.call(self.now, self.last_call, call);
        Some(())
    }

    fn poll(&mut self) {
        for effect in self.core.poll(self.now, self.commit()) {
            match effect {
                ConsumerEffect::Respond(id, response) => {
                    assert!(self.pending_calls.remove(&id), "a call has one answer");
                    if let Ok(Response::Pull(pulled)) = response {
                        self.tokens
                            .extend(pulled.leases.into_iter().map(|lease| lease.token));
                    }
                }
                ConsumerEffect::Read(read) => {
                    let is_scan = |it: &ConsumerReadRequest| {
                        it.generation == read.generation && it.purpose == ConsumerReadPurpose::Scan
                    };
                    self.reads.retain(|earlier| !(is_scan(earlier) && is_scan(&read)));
                    self.reads.push(read);
                }
                ConsumerEffect::CancelReads(generation) => {
                    self.reads.retain(|read| read.generation != generation)
                }
                ConsumerEffect::FilterNarrowed { .. } | ConsumerEffect::Expiry(_) => {}
                ConsumerEffect::Propose(proposal) => {
                    self.last_proposal = Some(proposal.id());
                    let ProposedChange::Checkpoint(checkpoint) = proposal.change else {
                        continue;
                    };
                    let is_empty_last = checkpoint.is_last && checkpoint.changes.0.is_empty();
                    assert!(is_empty_last || self.table.accepts(&checkpoint.changes, FeatureLevel::LATEST));
                    self.table.apply(&checkpoint.changes);
                    stored::decode(&self.table).expect("the next leader can decode the table");
                }
            }
        }
    }

    /// Completes the first read that does not wait for a commit. Returns whether there was one.
    fn complete_read(&mut self, fails: bool) -> bool {
        let mut reads = self.reads.iter().enumerate();
        let Some((at, found)) = reads.find_map(|(at, read)| Some((at, self.find(read)?))) else {
            return false;
        };
        let read = self.reads.remove(at);
        self.core.read_completed(
            self.now,
            &read,
            if fails { ConsumerReadResult::Failed } else { found },
        );
        true
    }

    /// `None` while the read has to wait.
    fn find(&self, read: &ConsumerReadRequest) -> Option<ConsumerReadResult> {
        let through = Some(read.to.unwrap_or(self.commit())).filter(|to| *to <= self.commit())?;
        let mut selected = self.log.iter().filter(|operation| {
            (read.from.0..=through.0).contains(&operation.index) && read.selection.matches_logged(operation)
        });
        if read.from < self.first {
            Some(ConsumerReadResult::Gone { first: self.first })
        } else if matches!(read.purpose, ConsumerReadPurpose::Count(_)) {
            Some(ConsumerReadResult::Count(selected.count() as u64))
        } else if let ConsumerReadPurpose::CountDue(_, time) = read.purpose {
            let due: Vec<_> = selected.take_while(|it| it.time_micros <= time.0).collect();
            Some(ConsumerReadResult::Due {
                count: due.len() as u64,
                through: due.last().map_or(read.from - 1, |it| OperationIndex(it.index)),
            })
        } else {
            // A result may end early, and one with a single operation never exceeds its size.
            let next = selected.next();
            (next.is_some() || read.to.is_some()).then(|| ConsumerReadResult::Operations {
                operations: next.into_iter().cloned().collect(),
                through: next.map_or(through, |next| OperationIndex(next.index)),
            })
        }
    }
}
