//! The work of the leader of five members for one operation, in two parts: from the proposal to the messages and the write, and from the
//! acknowledgements to the response.

use std::hint::black_box;
use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_application::consensus::{ReplicaEffect, ReplicaMessage, ReplicaMessageBody};
use raftlog_application::proposal::{Proposal, ProposalBatch};
use raftlog_model::feature::FeatureLevelRange;
use raftlog_raft::durability::{HardState, PersistTicket};
use raftlog_raft::message::{AppendEntriesResponse, ReportedExecutor, StorageFullStatus, VoteResponse};
use raftlog_raft::{RaftConfig, RaftRole};
use raftlog_time::MonotonicTime;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::HotPathBench;
use super::entries::{LEADER, LEVEL, OperationGenerator, REPORTED_CLOCK, TERM, WALL_CLOCK, empty_log, id};

/// The time between two proposals.
const PROPOSAL_INTERVAL: Duration = Duration::from_micros(10);

/// A leader and its clock.
struct BenchLeader {
    raft: RaftReplica,
    now: MonotonicTime,
    operations: OperationGenerator,
    proposed: u64,
}

impl BenchLeader {
    /// Elected by two others. All members have its entries, the last of which raises the feature level.
    fn elected() -> Self {
        let random = ChaCha8Rng::seed_from_u64(1);
        let raft = RaftReplica::new(
            // As without load: every follower gets every entry at once.
            RaftConfig {
                commit_notice_interval: Duration::ZERO,
                bootstrap_wait: Duration::ZERO,
                ..RaftConfig::new(id(LEADER))
            },
            HardState::default(),
            empty_log(),
            random,
            MonotonicTime(0),
        );
        let now = raft.deadline();
        let mut leader = Self {
            raft,
            now,
            operations: OperationGenerator::new(),
            proposed: 0,
        };
        leader.raft.set_wall_clock(now, WALL_CLOCK);
        leader.raft.set_replicator_level(now, Some(LEVEL));
        leader.raft.tick(now);
        for pre_vote in [true, false] {
            leader.settle();
            for voter in 2..=3 {
                let vote = ReplicaMessageBody::Vote {
                    pre_vote,
                    response: VoteResponse::Granted,
                };
                leader.raft.message(now, message_from(voter, vote));
            }
        }
        leader.settle();
        assert_eq!(leader.raft.role(), RaftRole::Leader, "it has a majority");
        assert_eq!(
            leader.raft.committed_feature_level(),
            LEVEL,
            "all members support it"
        );
        leader
    }

    /// Completes writes and delivers messages until the core has no more effects.
    fn settle(&mut self) {
        loop {
            let effects = self.raft.flush(self.now);
            if effects.is_empty() {
                return;
            }
            self.respond(responses(effects));
        }
    }

    fn respond(&mut self, BenchReplicationResponses { persisted, messages }: BenchReplicationResponses) {
        if let Some(ticket) = persisted {
            self.raft.persisted(self.now, ticket);
        }
        for message in messages {
            self.raft.message(self.now, message);
        }
    }

    fn next_proposal(&mut self) -> ProposalBatch {
        self.proposed += 1;
        ProposalBatch::of([Proposal::plain(self.proposed, self.operations.next())])
    }

    fn propose(&mut self, proposal: ProposalBatch) -> Vec<ReplicaEffect> {
        self.now = self.now + PROPOSAL_INTERVAL;
        self.raft.submit(self.now, proposal);
        self.raft.flush(self.now)
    }
}

fn message_from(member: u64, body: ReplicaMessageBody) -> ReplicaMessage {
    ReplicaMessage {
        from: id(member),
        to: id(LEADER),
        term: TERM,
        level: LEVEL,
        body,
        attachment: Some(REPORTED_CLOCK),
    }
}

/// The responses of the leader's disk and of the other members.
#[derive(Default)]
struct BenchReplicationResponses {
    persisted: Option<PersistTicket>,
    messages: Vec<ReplicaMessage>,
}

fn responses(effects: Vec<ReplicaEffect>) -> BenchReplicationResponses {
    let mut responses = BenchReplicationResponses::default();
    for effect in effects {
        match effect {
            ReplicaEffect::Persist(persist) => responses.persisted = Some(persist.ticket),
            ReplicaEffect::Send(ReplicaMessage {
                to,
                body: ReplicaMessageBody::AppendEntries(request),
                ..
            }) if request.round > 0 => {
                let last = request.entries.last();
                let match_index = last.map_or(request.previous.index, |entry| entry.log_index);
                let response = AppendEntriesResponse {
                    round: request.round,
                    match_index,
                    received: match_index,
                    conflict: None,
                    read_requests: Vec::new(),
                    full: StorageFullStatus::default(),
                    supports: FeatureLevelRange::default(),
                    wants_snapshot_after: None,
                    history_after: None,
                    execution_fails: false,
                    replicator_level: Some(LEVEL),
                    executor: ReportedExecutor::None,
                    is_watched: false,
                    reserved_bytes: None,
                };
                responses.messages.push(message_from(
                    to.get(),
                    ReplicaMessageBody::AppendEntriesResponse(response),
                ));
            }
            _ => {}
        }
    }
    responses
}

/// From a proposal to its effects: a write and four messages.
pub(super) struct LeaderProposeBench {
    leader: BenchLeader,
    prepared: Vec<ProposalBatch>,
    /// Effects of the last run.
    effects: Vec<ReplicaEffect>,
}

impl LeaderProposeBench {
    pub(super) fn new() -> Self {
        Self {
            leader: BenchLeader::elected(),
            prepared: Vec::new(),
            effects: Vec::new(),
        }
    }
}

impl HotPathBench for LeaderProposeBench {
    fn prepare(&mut self, times: usize) {
        self.leader.respond(responses(std::mem::take(&mut self.effects)));
        self.leader.settle();
        self.prepared = (0..times).map(|_| self.leader.next_proposal()).collect();
        self.effects = Vec::with_capacity(times * 8);
    }

    fn run(&mut self) {
        for proposal in self.prepared.drain(..) {
            let effects = self.leader.propose(proposal);
            self.effects.extend(effects);
        }
    }
}

/// From the completed write and the responses of four followers to the client's response and the next messages to the followers.
pub(super) struct LeaderCommitBench {
    leader: BenchLeader,
    prepared: Vec<BenchReplicationResponses>,
}

impl LeaderCommitBench {
    pub(super) fn new() -> Self {
        Self {
            leader: BenchLeader::elected(),
            prepared: Vec::new(),
        }
    }
}

impl HotPathBench for LeaderCommitBench {
    fn prepare(&mut self, times: usize) {
        let proposed = |_| {
            let proposal = self.leader.next_proposal();
            responses(self.leader.propose(proposal))
        };
        self.prepared = (0..times).map(proposed).collect();
    }

    fn run(&mut self) {
        for responses in self.prepared.drain(..) {
            self.leader.respond(responses);
            black_box(self.leader.raft.flush(self.leader.now));
        }
    }
}
