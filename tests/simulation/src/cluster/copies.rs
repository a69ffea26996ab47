//! Carries the requests of a member that copies history to the replicator of another member, and the responses back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftlog_core::HistoryCopyRequest;
use raftlog_history::OperationFetchError;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::{COPIED_BYTES_MAX, CopiedOperations, LogOperation};
use raftlog_replicator::core::{OperationFetchId, ReplicatorCoreEvent};
use rand::RngExt;

use super::SimCluster;
use super::processes::PodProcessKind;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget, SimHistoryCopyCall};

/// The IDs of fetches for copies follow this number. They lie between those of clients and those of consumers.
pub(super) const COPY_FETCHES_AFTER: u64 = 1 << 62;
/// The runtime reports a failure after this time without a response.
const COPY_WAIT: Duration = Duration::from_secs(5);
/// During the faults, one in this many responses is short, and likewise late or lost.
const DISTURB_ONE_IN: u32 = 8;

/// The calls for which replicators read operations.
#[derive(Debug, Default)]
pub(super) struct SimPendingHistoryCopies {
    fetches: u64,
    /// The pending calls, each with the commit index of its source at its arrival.
    pending: BTreeMap<u64, (SimHistoryCopyCall, OperationIndex)>,
    /// Each node with the sources that it has asked since its copy last advanced.
    asked: BTreeSet<(NodeNumber, NodeNumber)>,
}

impl SimPendingHistoryCopies {
    /// Whether a node has asked a source in vain since its copy last advanced.
    pub(super) fn has_asked_in_vain(&self, by: NodeNumber, source: NodeNumber) -> bool {
        self.asked.contains(&(by, source))
    }
}

impl SimCluster {
    pub(super) fn request_copy(&mut self, by: NodeNumber, request: HistoryCopyRequest) {
        let incarnation = self.pods[&by].node_incarnation;
        // The node ignores this failure if the response comes first, and the response otherwise.
        let failure = SimEvent::Copied(request.id, CopiedOperations::default());
        self.event_queue.add(
            self.now + COPY_WAIT,
            SimEventTarget::Node(by, Some(incarnation)),
            failure,
        );
        let source = request.source.node;
        self.copies.asked.insert((by, source));
        let call = SimHistoryCopyCall {
            by,
            incarnation,
            request,
        };
        self.transmit(by, source, None, SimEvent::CopyRequested(Box::new(call)));
    }

    pub(super) fn copy_requested(&mut self, source: NodeNumber, call: SimHistoryCopyCall) {
        let pod = &self.pods[&source];
        let member = Some(call.request.source.id);
        let paired = pod
            .replicator
            .as_ref()
            .and_then(|replicator| replicator.position().member_id);
        if pod.member != member || paired != member || pod.stream.id.is_none() {
            self.count(CoveragePoint::CopyRejected);
            return self.respond_to_copy(source, &call, CopiedOperations::default());
        }
        let own = pod
            .replicator
            .as_ref()
            .expect("the replicator is paired")
            .status();
        if own.retain_all && call.request.first <= own.before_first.index {
            self.count(CoveragePoint::CopyRefused);
            return self.respond_to_copy(source, &call, CopiedOperations::refused(Some(own.before_first)));
        }
        self.copies.fetches += 1;
        let id = COPY_FETCHES_AFTER + self.copies.fetches;
        let fetch = ReplicatorCoreEvent::Fetch {
            id: OperationFetchId(id),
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
        id: OperationFetchId,
        result: Result<Vec<LogOperation>, OperationFetchError>,
    ) {
        let (call, commit) = self.copies.pending.remove(&id.0).expect("a fetch has one answer");
        let mut operations = match result {
            Ok(operations) if !operations.is_empty() => operations,
            Ok(_) | Err(OperationFetchError::Compacted { .. }) => {
                self.count(CoveragePoint::CopyRejected);
                return self.respond_to_copy(source, &call, CopiedOperations::refused(None));
            }
            Err(_) => return self.respond_to_copy(source, &call, CopiedOperations::default()),
        };
        if commit < self.promised_erasure(call.by, PodProcessKind::Node) {
            self.count(CoveragePoint::CopyLags);
        }
        if operations.len() > 1 && self.disturbs_copy() {
            self.count(CoveragePoint::CopyShort);
            operations.truncate(self.random.random_range(1..operations.len()));
        }
        let copied = CopiedOperations::with_cutoffs(&operations, commit, &self.cutoffs_of(source));
        self.respond_to_copy(source, &call, copied);
    }

    fn respond_to_copy(&mut self, source: NodeNumber, call: &SimHistoryCopyCall, copied: CopiedOperations) {
        let response = SimEvent::Copied(call.request.id, copied);
        if !self.disturbs_copy() {
            self.transmit(source, call.by, Some(call.incarnation), response);
        } else if self.one_in(4) {
            self.count(CoveragePoint::CopyLost);
        } else {
            self.count(CoveragePoint::CopyLate);
            let at = self.soon(COPY_WAIT * 2);
            self.event_queue.add(
                at,
                SimEventTarget::Node(call.by, Some(call.incarnation)),
                response,
            );
        }
    }

    fn disturbs_copy(&mut self) -> bool {
        !self.has_healed() && !self.options.faults.is_empty() && self.one_in(DISTURB_ONE_IN)
    }

    /// Checks the operations that a node passes on from other members.
    pub(super) fn check_copied(&mut self, number: NodeNumber, copied: &CopiedOperations) {
        self.count(CoveragePoint::HistoryCopied);
        self.copies.asked.retain(|(by, _)| *by != number);
        for operation in copied.unpack().expect("the network changes no bytes") {
            if operation.is_hole() {
                self.count(CoveragePoint::HoleCopied);
                self.pod(number).hole_limits.hole_copied(operation.index);
            }
            if operation.is_erased {
                self.count(CoveragePoint::StubCopied);
            }
            let verdict = self.invariants.copied(number, &operation);
            self.record_check(verdict);
        }
    }
}
