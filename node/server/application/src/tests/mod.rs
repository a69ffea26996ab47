//! Tests of this application in a [`RaftTestCluster`] of a few members. The scenarios of consensus alone are in `raftlog-raft`.

mod append;
mod clocks;
#[expect(dead_code, reason = "the scenarios of consensus use more of it")]
#[path = "../../../raft/src/tests/cluster.rs"]
mod cluster;
mod consensus;
mod execution_mark;
mod feature_gate;
mod feature_level;
mod filter_conditions;
mod proposals;
mod schedules;
mod sessions;
pub(crate) mod table;
mod trace_contexts;

use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, NodeNumber, OperationIndex, RequestId, Term};
use raftlog_model::submission::ClientSessionSequence;
use raftlog_raft::durability::HardState;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::{RaftConfig, RaftRole};
use raftlog_time::MonotonicTime;
use rand_chacha::ChaCha8Rng;

use crate::RaftReplica;
use crate::consensus::{ReplicaEffect, ReplicaLog, ReplicaMessage, ReplicaMessageBody};
use crate::entry::{LogEntry, Payload, PlainOperation};
use crate::proposal::{
    CommittedProposal, Proposal, ProposalBatch, ProposalEffect, ProposalRejection, ProposalStreamId,
    SubjectLookupId,
};
use crate::replicated_state::ReplicatedState;
use cluster::{RaftTestCluster, SECOND, configuration, id, voter_config};

/// The requests of members to their replicators. A test cluster has no replicators, so the test responds to them.
#[derive(Default)]
struct PendingReplicatorRequests {
    /// Lookups of subjects.
    lookups: Vec<SubjectLookupId>,
    /// The proposals that wait for a hash, with the operation that they repeat.
    hashes: Vec<(RequestId, u64)>,
}

fn first_state(configuration: MembershipConfig, feature_level: FeatureLevel) -> ReplicatedState {
    let mut state = ReplicatedState::new(configuration);
    state.feature_level = feature_level;
    if state.has_attributes() {
        state.attributes_from = OperationIndex(1);
    }
    state
}

fn new_replica(
    config: RaftConfig,
    hard_state: HardState,
    log: ReplicaLog,
    random: ChaCha8Rng,
    now: MonotonicTime,
) -> RaftReplica {
    RaftReplica::new(config, hard_state, log, random, now)
}

fn execute_effect(cluster: &mut RaftTestCluster, n: u64, effect: ProposalEffect) {
    match effect {
        ProposalEffect::Respond(id, result) => cluster.record_response(id, result),
        ProposalEffect::LookUpSubjects { id, .. } => cluster.replicator_requests.lookups.push(id),
        ProposalEffect::HashFirstCopy { id, first } => cluster.replicator_requests.hashes.push((id, first.0)),
        ProposalEffect::ReadFirstCopy { id, at } => {
            let now = cluster.now;
            let entry = cluster.disks[&n].entry(at).cloned();
            cluster.raft(n).first_copy_read(now, id, entry.as_ref());
            cluster.flush(n);
        }
    }
}

impl RaftTestCluster {
    fn submit(&mut self, n: u64, request: RequestId) {
        self.submit_as(n, request, "op", None);
    }

    fn submit_as(
        &mut self,
        n: u64,
        request: RequestId,
        data: &'static str,
        session: Option<ClientSessionSequence>,
    ) {
        let operation = PlainOperation {
            data: data.into(),
            session,
        };
        let now = self.now;
        self.raft(n).submit(now, plain(request, None, operation));
        self.flush(n);
        self.deliver();
    }
}

fn plain(id: RequestId, stream: Option<ProposalStreamId>, operation: PlainOperation) -> ProposalBatch {
    ProposalBatch {
        stream,
        ..ProposalBatch::of([Proposal::plain(id, operation)])
    }
}
