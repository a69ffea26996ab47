//! Carries the requests of a member that copies history to the replicator of another member, and the answers back.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_core::HistoryCopyRequest;
use raftlog_raft::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::{COPIED_BYTES_MAX, CopiedOperations, LogOperation};
use raftlog_replicator::core::{FetchId, ReplicatorCoreEvent};
use rand::RngExt;

use super::Cluster;
use super::processes::Process;
use crate::coverage::Seen;
use crate::happening::{CopyCall, Happening, Target};

/// The IDs of fetches for copies follow this number. They lie between those of clients and those of consumers.
pub(super) const COPY_FETCHES_AFTER: u64 = 1 << 62;
/// The runtime reports a failure after this time without an answer.
const COPY_WAIT: Duration = Duration::from_secs(5);
/// During the faults, one in this many answers is short, and likewise late or lost.
const DISTURBED_OF: u32 = 8;

/// The calls for which replicators read operations.
#[derive(Debug, Default)]
pub(super) struct Copies {
    fetches: u64,
    /// Each with the commit index of its source at its arrival.
    pending: BTreeMap<u64, (CopyCall, OperationIndex)>,
}

impl Cluster {
    pub(super) fn request_copy(&mut self, by: NodeNumber, request: HistoryCopyRequest) {
        let life = self.pods[&by].node_life;
        // The node ignores this failure if the answer comes first, and the answer otherwise.
        let failure = Happening::Copied(request.id, CopiedOperations::default());
        self.agenda
            .add(self.now + COPY_WAIT, Target::Node(by, Some(life)), failure);
        let source = request.source.node;
        let call = CopyCall { by, life, request };
        self.transmit(by, source, None, Happening::CopyRequested(Box::new(call)));
    }

    pub(super) fn copy_requested(&mut self, source: NodeNumber, call: CopyCall) {
        let pod = &self.pods[&source];
        let member = Some(call.request.source.id);
        let paired = pod
            .replicator
            .as_ref()
            .and_then(|replicator| replicator.position().member_id);
        if pod.member != member || paired != member || pod.stream.id.is_none() {
            return self.answer_copy(source, &call, Vec::new(), OperationIndex(0));
        }
        self.copies.fetches += 1;
        let id = COPY_FETCHES_AFTER + self.copies.fetches;
        let fetch = ReplicatorCoreEvent::Fetch {
            id: FetchId(id),
            from: call.request.first,
            to: call.request.last,
            bytes_max: COPIED_BYTES_MAX,
        };
        let (_, commit) = self.searchable(source).expect("the replicator runs");
        self.copies.pending.insert(id, (call, commit));
        if let Some(replicator) = &mut self.pod(source).replicator {
            replicator.handle(fetch);
        }
    }

    pub(super) fn fetched_for_copy(
        &mut self,
        source: NodeNumber,
        id: FetchId,
        operations: Vec<LogOperation>,
    ) {
        let (call, commit) = self.copies.pending.remove(&id.0).expect("a fetch has one answer");
        if !operations.is_empty() && commit < self.promised_erasure(call.by, Process::Node) {
            self.count(Seen::CopyLags);
        }
        self.answer_copy(source, &call, operations, commit);
    }

    fn answer_copy(
        &mut self,
        source: NodeNumber,
        call: &CopyCall,
        mut operations: Vec<LogOperation>,
        commit: OperationIndex,
    ) {
        if operations.is_empty() {
            self.count(Seen::CopyRefused);
        } else if operations.len() > 1 && self.disturbs_copy() {
            self.count(Seen::CopyShort);
            operations.truncate(self.random.random_range(1..operations.len()));
        }
        let answer = Happening::Copied(call.request.id, CopiedOperations::new(&operations, commit));
        if !self.disturbs_copy() {
            self.transmit(source, call.by, Some(call.life), answer);
        } else if self.one_in(4) {
            self.count(Seen::CopyLost);
        } else {
            self.count(Seen::CopyLate);
            let at = self.soon(COPY_WAIT * 2);
            self.agenda
                .add(at, Target::Node(call.by, Some(call.life)), answer);
        }
    }

    fn disturbs_copy(&mut self) -> bool {
        !self.has_healed() && !self.options.faults.is_empty() && self.one_in(DISTURBED_OF)
    }

    /// Checks the operations that a node passes on from other members.
    pub(super) fn judge_copied(&mut self, number: NodeNumber, copied: &CopiedOperations) {
        self.count(Seen::HistoryCopied);
        for operation in copied.unpack().expect("the network changes no bytes") {
            if operation.is_erased {
                self.count(Seen::StubCopied);
            }
            let verdict = self.invariants.copied(number, &operation);
            self.judge(verdict);
        }
    }
}
