//! Drives the core of consumers in each replicator, as its runtime does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_consumers::{
    ConsumerCallId, ConsumerCore, ConsumerEffect, ConsumerLimits, ConsumerReadPurpose, ConsumerReadRequest,
    ConsumerReadResult,
};
use raftlog_expiry_planner::{ExpiryEffect, ExpiryQuery, ExpiryQueryId, ExpiryQueryResult};
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_proto::v1;
use raftlog_replicate_log::expiry::ExpiryRecord;
use raftlog_replicate_log::proposal::{ProposalAnswer, ProposedChange};
use raftlog_replicate_log::{ConsumersControl, FromReplicator};
use raftlog_time::UnixMicros;
use rand::RngExt as _;

use super::log::SimKeptLog;
use crate::cluster::SimCluster;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::expiry::{GRACE, NOTHING_LOST};
use crate::violation::check_invariant;

/// The result of a read or a query, on its way to the core.
#[derive(Debug)]
pub(crate) enum SimExpiryReadResult {
    Read(ConsumerReadRequest, ConsumerReadResult),
    Query(ExpiryQueryId, ExpiryQueryResult),
}

/// The core of one replicator, and the workers that have called it.
#[derive(Debug)]
pub(super) struct SimExpiringConsumers {
    incarnation: u64,
    pub(super) core: ConsumerCore,
    /// The reads and the query that wait for a commit.
    reads: Vec<ConsumerReadRequest>,
    query: Option<(ExpiryQueryId, ExpiryQuery)>,
    /// The log time in the node's last request for a review.
    reviewed_at: UnixMicros,
    /// The consumer of each call without a response.
    pub(super) calls: BTreeMap<ConsumerCallId, &'static str>,
    pub(super) leases: Vec<(&'static str, v1::Lease)>,
}

impl SimCluster {
    /// Returns `None` unless the replicator runs, in a run with expiry.
    pub(super) fn expiring_consumers(&mut self, number: NodeNumber) -> Option<&mut SimExpiringConsumers> {
        let pod = &self.pods[&number];
        pod.replicator.as_ref().filter(|_| self.options.expires)?;
        let incarnation = pod.replicator_incarnation;
        if self
            .expiry
            .cores
            .get(&number)
            .is_none_or(|known| known.incarnation != incarnation)
        {
            // With a small share, stuck queues become dormant, and their checkpoints take rounds.
            let limits = ConsumerLimits {
                queues_max: if self.options.seed.is_multiple_of(2) {
                    3
                } else {
                    1_000
                },
                pool_size: 1_000,
                round_part_bytes: 100,
                ..ConsumerLimits::default()
            };
            let consumers = SimExpiringConsumers {
                incarnation,
                core: ConsumerCore::new(limits, self.random.random()),
                reads: Vec::new(),
                query: None,
                reviewed_at: UnixMicros(0),
                calls: BTreeMap::new(),
                leases: Vec::new(),
            };
            self.expiry.cores.insert(number, consumers);
        }
        self.expiry.cores.get_mut(&number)
    }

    /// Passes on a message of the node. The core is not polled.
    pub(in crate::cluster) fn control_expiry(&mut self, number: NodeNumber, mut control: ConsumersControl) {
        if let (ConsumersControl::ReviewExpiry(request), Some(replicator)) =
            (&mut control, &self.pods[&number].replicator)
        {
            replicator.add_parked_to(Arc::make_mut(request));
        }
        let now = self.pod_time(number);
        if let Some(consumers) = self.expiring_consumers(number) {
            if let ConsumersControl::ReviewExpiry(request) = &control {
                consumers.reviewed_at = request.time;
            }
            consumers.core.control(now, control).expect("the table is valid");
        }
    }

    pub(in crate::cluster) fn answer_expiry(&mut self, number: NodeNumber, answer: &ProposalAnswer) {
        if let Some(consumers) = self.expiring_consumers(number) {
            consumers.core.answered(answer);
        }
    }

    pub(in crate::cluster) fn expiry_found(&mut self, number: NodeNumber, result: SimExpiryReadResult) {
        let now = self.pod_time(number);
        let Some(SimExpiringConsumers { core, .. }) = self.expiring_consumers(number) else {
            return;
        };
        match result {
            SimExpiryReadResult::Read(read, found) => core.read_completed(now, &read, found),
            SimExpiryReadResult::Query(id, found) => {
                let finds_old = matches!(found, ExpiryQueryResult::Span(span) if span.old_operations > 0);
                core.expiry_query_completed(now, id, found);
                if finds_old && self.disturbs_expiry(60) {
                    self.go_back(number);
                }
            }
        }
        self.serve_expiry(number);
    }

    /// Polls the core, and carries out its effects. The caller settles the pod.
    pub(in crate::cluster) fn serve_expiry(&mut self, number: NodeNumber) -> Option<()> {
        self.expiring_consumers(number)?;
        let now = self.pod_time(number);
        let (_, commit) = self.searchable(number)?;
        let cutoffs = self.cutoffs_of(number);
        let erasure = self.pods[&number].replicator.as_ref()?.erasure().last;
        let core = &mut self.expiring_consumers(number)?.core;
        core.erasure_committed(erasure);
        core.cutoffs_committed(now, &cutoffs);
        for effect in core.poll(now, commit) {
            self.handle_expiry_effect(number, effect);
        }
        self.read_for_expiry(number, commit)
    }

    fn handle_expiry_effect(&mut self, number: NodeNumber, effect: ConsumerEffect) -> Option<()> {
        let stream = self.pods[&number].stream.id;
        let consumers = self.expiring_consumers(number)?;
        match effect {
            ConsumerEffect::Respond(id, response) => {
                let name = consumers.calls.remove(&id).expect("a call has one response");
                self.expiring_consumer_responds(number, name, response);
            }
            ConsumerEffect::Read(read) => {
                let is_scan = |it: &ConsumerReadRequest| {
                    it.generation == read.generation && it.purpose == ConsumerReadPurpose::Scan
                };
                consumers
                    .reads
                    .retain(|earlier| !(is_scan(earlier) && is_scan(&read)));
                consumers.reads.push(read);
            }
            ConsumerEffect::CancelReads(generation) => {
                consumers.reads.retain(|read| read.generation != generation);
            }
            ConsumerEffect::Propose(proposal) => {
                let change = proposal.change.clone();
                self.send_to_node(number, stream?, FromReplicator::Proposal(proposal));
                if let ProposedChange::Cutoffs(record) = change {
                    self.expiry_proposed(number, &record);
                }
            }
            ConsumerEffect::Expiry(ExpiryEffect::Query(id, query)) => consumers.query = Some((id, query)),
            ConsumerEffect::Expiry(ExpiryEffect::Respond(response)) => {
                self.send_to_node(number, stream?, FromReplicator::Expiry(response));
            }
            ConsumerEffect::FilterNarrowed { .. } => {}
        }
        Some(())
    }

    /// Checks the grace period after the node's start, and aims faults at the proposal.
    fn expiry_proposed(&mut self, number: NodeNumber, record: &ExpiryRecord) -> Option<()> {
        self.trace_line(|| format!("replicator {number} proposes {record:?}"));
        self.invariants.expiry.as_mut()?.reviewed_at = self.expiry.cores.get(&number)?.reviewed_at;
        let process = self.pods[&number].node.as_ref()?;
        let uptime = self.pod_time(number) - process.started;
        if process.node.raft()?.disk_full() {
            self.count(CoveragePoint::ProposedWhileFull);
        }
        let committed = self.invariants.submissions.cutoffs_at(OperationIndex::MAX);
        let moves_none = committed.includes(&record.cutoffs);
        self.record_check(check_invariant(
            moves_none || uptime >= GRACE,
            NOTHING_LOST,
            || format!("node {number} has run for {uptime:?}"),
        ));
        if self.disturbs_expiry(30) {
            self.disrupt_checkpoint(number);
        }
        if self.disturbs_expiry(6) {
            self.go_back(number);
        }
        if self.disturbs_expiry(4) {
            let member = self.any_pod();
            self.disrupt_pass(member);
        }
        Some(())
    }

    fn read_for_expiry(&mut self, number: NodeNumber, commit: OperationIndex) -> Option<()> {
        let log = SimKeptLog {
            committed: &self.invariants,
            commit,
            cutoffs: self.cutoffs_of(number),
        };
        let consumers = self.expiry.cores.get_mut(&number)?;
        let mut results = Vec::new();
        for read in std::mem::take(&mut consumers.reads) {
            match log.read(&read) {
                Some(found) => results.push(SimExpiryReadResult::Read(read, found)),
                None => consumers.reads.push(read),
            }
        }
        if let Some((id, query)) = &consumers.query
            && let Some(found) = log.query(query)
        {
            results.push(SimExpiryReadResult::Query(*id, found));
            consumers.query = None;
        }
        let target = SimEventTarget::Replicator(number, Some(consumers.incarnation));
        for mut result in results {
            if let SimExpiryReadResult::Query(_, found) = &mut result
                && self.disturbs_expiry(50)
            {
                *found = ExpiryQueryResult::Failed;
            }
            let at = self.soon(Duration::from_millis(10));
            self.event_queue
                .add(at, target, SimEvent::ExpiryFound(Box::new(result)));
        }
        Some(())
    }
}
