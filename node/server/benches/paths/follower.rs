//! The work of a follower for one entry.

use std::hint::black_box;
use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_application::consensus::{
    ReplicaAppendEntries, ReplicaEffect, ReplicaMessage, ReplicaMessageBody,
};
use raftlog_model::ids::LogIndex;
use raftlog_raft::RaftConfig;
use raftlog_raft::durability::HardState;
use raftlog_time::MonotonicTime;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::HotPathBench;
use super::entries::{EntryGenerator, LEADER, LEVEL, REPORTED_CLOCK, TERM, WALL_CLOCK, empty_log, id};

const FOLLOWER: u64 = 2;

/// From a message with one entry, through its write to disk, to the acknowledgement.
pub(super) struct FollowerAppendBench {
    raft: RaftReplica,
    now: MonotonicTime,
    entries: EntryGenerator,
    running_hash: u64,
    round: u64,
    prepared: Vec<ReplicaMessage>,
}

impl FollowerAppendBench {
    pub(super) fn new() -> Self {
        let random = ChaCha8Rng::seed_from_u64(FOLLOWER);
        let config = RaftConfig::new(id(FOLLOWER));
        let mut raft = RaftReplica::new(
            config,
            HardState::default(),
            empty_log(),
            random,
            MonotonicTime(0),
        );
        raft.set_wall_clock(MonotonicTime(0), WALL_CLOCK);
        Self {
            raft,
            now: MonotonicTime(0),
            entries: EntryGenerator::new(),
            running_hash: 0,
            round: 0,
            prepared: Vec::new(),
        }
    }

    /// The next message also commits the entry of the previous message.
    fn next_message(&mut self) -> ReplicaMessage {
        let previous = self.entries.last();
        let entry = self.entries.next();
        self.round += 1;
        let request = ReplicaAppendEntries {
            previous,
            previous_hash: (previous.index > LogIndex(0)).then_some(self.running_hash),
            commit: previous.index,
            round: self.round,
            heartbeat: false,
            minimum_election_timeout: Duration::from_millis(1_500),
            read_responses: Vec::new(),
            entries: vec![entry.clone()].into(),
        };
        self.running_hash = entry.running_hash;
        ReplicaMessage {
            from: id(LEADER),
            to: id(FOLLOWER),
            term: TERM,
            level: LEVEL,
            body: ReplicaMessageBody::AppendEntries(request),
            attachment: Some(REPORTED_CLOCK),
        }
    }

    /// Handles a message. Returns whether the entry was acknowledged.
    fn handle(&mut self, message: ReplicaMessage) -> bool {
        self.raft.message(self.now, message);
        for effect in self.raft.flush(self.now) {
            if let ReplicaEffect::Persist(persist) = black_box(effect) {
                self.raft.persisted(self.now, persist.ticket);
            }
        }
        let responses = self.raft.flush(self.now);
        black_box(responses)
            .iter()
            .any(|effect| matches!(effect, ReplicaEffect::Send(_)))
    }
}

impl HotPathBench for FollowerAppendBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = (0..times).map(|_| self.next_message()).collect();
    }

    fn run(&mut self) {
        for message in std::mem::take(&mut self.prepared) {
            assert!(self.handle(message), "every entry is acknowledged");
        }
    }
}
