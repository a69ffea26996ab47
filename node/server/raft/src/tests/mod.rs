//! Scenarios of consensus alone. Most of them run a [`RaftTestCluster`] of a few members, whose application is the [`TestRaftApplication`].
//!
//! A test's name begins with the section of the Raft paper (`s5_2`) or of the thesis (`t6_4`) that it checks, if there is one.

mod check_quorum;
mod cluster;
mod commit_safety;
mod divergence;
mod feature_level;
mod leader_election;
mod leadership_transfer;
mod leases;
mod log_replication;
mod membership;
mod pacing;
mod raising;
mod read_index;
mod reserves;
mod snapshot;
mod toy;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, RequestId, Term};
use raftlog_time::MonotonicTime;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::durability::{HardState, PersistTicket};
use crate::effect::{ElectionCause, LeadershipTransferRejection, RaftNotice};
use crate::log::RaftEntry as _;
use crate::membership::MembershipConfig;
use crate::membership::change::{MemberChangeStep, MembershipChange, MembershipChangeRejection};
use crate::message::{
    AppendEntriesResponse, LogConflict, LogPosition, READS_MAX, RequestVote, StorageFullStatus, VoteResponse,
};
use crate::{Raft, RaftConfig, RaftRole};
use cluster::{
    RaftTestCluster, SECOND, TestRaftDisk, TestRaftSnapshot, configuration, id, member, voter_config,
};
use toy::{
    CommittedProposal, LogEntry, ProposalRejection, ReplicatedState, TestRaftApplication, TestRaftPayload,
    TestRaftProposalResponse,
};

/// The toy application has no effect that waits for the test.
type PendingReplicatorRequests = ();
type RaftReplica = Raft<TestRaftApplication>;
type ReplicaLog = crate::log::RaftLog<toy::TestRaftLogState>;
type ReplicaEffect = crate::RaftEffectOf<TestRaftApplication>;
type ReplicaMessage = crate::RaftMessageOf<TestRaftApplication>;
type ToyMessageBody = crate::message::RaftMessageBody<LogEntry>;
type ToyAppendEntries = crate::message::AppendEntries<LogEntry>;

fn first_state(configuration: MembershipConfig, feature_level: FeatureLevel) -> ReplicatedState {
    let mut state = ReplicatedState::new(configuration);
    state.feature_level = feature_level;
    state
}

fn new_replica(
    config: RaftConfig,
    hard_state: HardState,
    log: ReplicaLog,
    random: ChaCha8Rng,
    now: MonotonicTime,
) -> RaftReplica {
    Raft::new(
        config,
        TestRaftApplication::default(),
        hard_state,
        log,
        random,
        now,
    )
}

fn execute_effect(
    cluster: &mut RaftTestCluster,
    _: u64,
    TestRaftProposalResponse(id, result): TestRaftProposalResponse,
) {
    cluster.record_response(id, result);
}

impl RaftTestCluster {
    fn submit(&mut self, n: u64, request: RequestId) {
        self.submit_data(n, request, "op");
    }

    fn submit_data(&mut self, n: u64, request: RequestId, data: &'static str) {
        let now = self.now;
        self.raft(n).submit(now, request, data);
        self.flush(n);
        self.deliver();
    }
}
