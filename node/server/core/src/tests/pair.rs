//! A leader and a learner on a network that can lose, repeat and delay messages.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, NodeNumber};
use raftlog_model::member::RaftMember;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::message::LogPosition;
use raftlog_storage::DiskBackend as _;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{SnapshotChecksum, SnapshotLengthMode, StoredSnapshotManifest};
use raftlog_time::MonotonicTime;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::node::{TestNode, config, empty_disk, proposal};
use crate::cluster_member::JoinedNodeCore;
use crate::history_file::ReplicatorHasCap;
use crate::metadata_file;
use crate::snapshot::contents::{self, SnapshotContentsInfo, SnapshotOrigin};
use crate::store::NodeStorage;
use crate::{
    MemberChangeStep, MembershipChange, NodeConfig, NodeInput, NodeMembershipPhase, NodeOutput,
    OperationPosition, ProposalBatch, SnapshotPart, SnapshotPolicy,
};

/// Size of the replicator's state: several chunks of the store and several windows of a transfer.
pub(super) const STATE_BYTES: usize = 3 << 20;

/// Node 1 is the only voter. Node 2 becomes its learner.
pub(super) struct LeaderLearnerFixture {
    pub(super) leader: TestNode,
    pub(super) learner: TestNode,
    /// Messages in flight, each with whether it is for the learner.
    pub(super) network: VecDeque<(bool, NodeInput)>,
    pub(super) random: ChaCha8Rng,
    /// One in this many messages is lost, repeated or delayed; 0 for none.
    pub(super) fault_rate: u32,
    /// Bytes of snapshots that were sent.
    pub(super) sent: u64,
    requests: u64,
}

/// Settings of a node that takes no snapshots by itself.
pub(super) fn pair_config(node: NodeNumber) -> NodeConfig {
    let mut config = config(node);
    if node != 1 {
        config.initial_peers.clear();
    }
    config.snapshots = SnapshotPolicy {
        every_operations: 0,
        every_bytes: None,
    };
    config
}

pub(super) fn open(node: NodeNumber, disk: MemoryDisk, now: MonotonicTime) -> TestNode {
    TestNode::open_at(pair_config(node), disk, now).unwrap()
}

/// The pair has no replicators, so its nodes can skip operations only if they remember a cap.
pub(super) fn disk_with_cap() -> MemoryDisk {
    let mut disk = empty_disk();
    disk.execute(&metadata_file::store(&ReplicatorHasCap)).unwrap();
    disk
}

pub(super) fn origin(node: &TestNode) -> SnapshotOrigin {
    SnapshotOrigin {
        cluster: node.node.cluster_id().unwrap(),
        member: node.id(),
    }
}

pub(super) fn raft(node: &TestNode) -> &RaftReplica {
    node.node.raft().expect("the node is a member")
}

pub(super) fn parts(node: &mut TestNode) -> (&mut JoinedNodeCore, &mut NodeStorage) {
    match &mut node.node.state {
        NodeMembershipPhase::Member(member) => (member, &mut node.node.store),
        NodeMembershipPhase::Joining(_) => panic!("the node is not a member"),
    }
}

/// The last entry and the replicated state of a node whose whole log is committed.
pub(super) fn committed(node: &TestNode) -> (LogPosition, ReplicatedState) {
    let log = raft(node).log();
    assert_eq!(log.last().index, log.committed());
    (log.last(), log.replicated_state().clone())
}

/// The manifest of a snapshot of a node at that entry.
pub(super) fn manifest(
    node: &TestNode,
    last: LogPosition,
    replicated_state: &ReplicatedState,
    checksum: SnapshotChecksum,
) -> StoredSnapshotManifest {
    let contents = SnapshotContentsInfo {
        position: OperationPosition {
            index: replicated_state.operation_index,
            term: last.term,
            running_hash: replicated_state.running_hash,
            attributes_hash: replicated_state.attributes_hash,
        },
        state_bytes: STATE_BYTES as u64,
        origin: origin(node),
    };
    StoredSnapshotManifest {
        index: last.index,
        term: last.term,
        metadata: contents.encode(),
        checksum,
    }
}

/// Stores a snapshot of everything that a node has committed. The replicator's state consists of that byte.
pub(super) fn take_snapshot(node: &mut TestNode, byte: u8) -> LogPosition {
    let now = node.now;
    let (last, replicated_state) = committed(node);
    let mut data = vec![byte; STATE_BYTES];
    replicated_state.encode(&mut data);
    let manifest = manifest(node, last, &replicated_state, SnapshotChecksum::default());
    parts(node)
        .1
        .snapshots
        .begin(manifest, SnapshotLengthMode::Unknown)
        .unwrap();
    let mut offset = 0;
    for chunk in data.chunks(1 << 20) {
        parts(node).1.snapshots.receive(offset, chunk).unwrap();
        offset += chunk.len() as u64;
        node.run(Duration::ZERO);
    }
    parts(node).1.snapshots.finish().unwrap();
    node.now = now;
    node.run(Duration::ZERO);
    let newest = parts(node).1.snapshots.newest();
    assert_eq!(newest.map(|newest| newest.index), Some(last.index));
    last
}

/// Compacts a node's log up to its oldest snapshot.
pub(super) fn compact(node: &mut TestNode) {
    let (member, store) = parts(node);
    let oldest = store.snapshots.manifests().next().unwrap();
    let base: LastCompactedEntryInfo = contents::base(oldest).unwrap();
    store.wal.compact(base.position.index);
    member.raft_mut().compact_to(base);
    node.run(Duration::ZERO);
}

impl LeaderLearnerFixture {
    pub(super) fn new(seed: u64) -> Self {
        Self::led_by(pair_config(1), seed)
    }

    /// A pair whose leader has these settings.
    pub(super) fn led_by(config: NodeConfig, seed: u64) -> Self {
        let now = MonotonicTime(1_000_000);
        let mut pair = Self {
            leader: TestNode::open_at(config, disk_with_cap(), now).unwrap(),
            learner: open(2, disk_with_cap(), now),
            network: VecDeque::new(),
            random: ChaCha8Rng::seed_from_u64(seed),
            fault_rate: 0,
            sent: 0,
            requests: 0,
        };
        pair.leader.run(Duration::from_secs(5));
        pair.submit(5);
        pair
    }

    pub(super) fn submit(&mut self, operations: u64) {
        for _ in 0..operations {
            self.requests += 1;
            let proposal = proposal(self.requests, vec![7; 100]);
            self.leader
                .handle(NodeInput::Submit(ProposalBatch::of([proposal])));
        }
        self.run(Duration::from_millis(100));
    }

    /// Node 2 is invited, and the leader appends the configuration that adds it.
    pub(super) fn add_learner(&mut self) {
        let status = self.leader.status();
        self.learner.handle(NodeInput::Invited {
            cluster_id: status.cluster_id.unwrap(),
            bootstrap: status.bootstrap.unwrap().members().to_vec(),
            level: FeatureLevel::FIRST,
        });
        self.learner.run(Duration::from_millis(100));
        let learner = RaftMember {
            voter: false,
            ..self.learner.member()
        };
        self.leader.now = self.leader.now.max(self.learner.now);
        self.leader.handle(NodeInput::ChangeMembership(MembershipChange {
            id: 1_000,
            expected_version: LogIndex(0),
            changes: vec![MemberChangeStep::AddLearner(learner)],
            force: true,
            dry_run: false,
        }));
    }

    /// Processes the outputs of one node. Returns whether there were any.
    fn process_outputs(&mut self, is_leader: bool) -> bool {
        let node = if is_leader {
            &mut self.leader
        } else {
            &mut self.learner
        };
        let outputs = node.node.outputs(node.now);
        let any = !outputs.is_empty();
        for output in outputs {
            let input = match output {
                NodeOutput::Disk(id, op) => {
                    let result = node.disk.execute(&op);
                    node.handle(NodeInput::Disk(id, result));
                    continue;
                }
                NodeOutput::Send(message) => NodeInput::Message(message),
                NodeOutput::InstallSnapshot(message) => {
                    if let SnapshotPart::Data { data, .. } = &message.part {
                        self.sent += data.len() as u64;
                    }
                    NodeInput::InstallSnapshot(message)
                }
                NodeOutput::InstallSnapshotResponse(response) => NodeInput::InstallSnapshotResponse(response),
                NodeOutput::Stop(why) => panic!("{why}"),
                NodeOutput::Notice(notice) => {
                    node.notices.push(notice.to_string());
                    continue;
                }
                NodeOutput::Replicator(message) => {
                    node.to_replicator.push(message);
                    continue;
                }
                _ => continue,
            };
            self.network.push_back((is_leader, input));
        }
        any
    }

    /// Delivers the next message, unless a fault hits it. Returns whether there was a message.
    fn deliver(&mut self) -> bool {
        let Some((to_learner, input)) = self.network.pop_front() else {
            return false;
        };
        if self.fault_rate > 0 && self.random.random_range(0..self.fault_rate) == 0 {
            match (self.random.random_range(0..3), input) {
                (0, NodeInput::InstallSnapshot(message)) => {
                    let repeated = NodeInput::InstallSnapshot(message.clone());
                    self.network.push_front((to_learner, repeated));
                    self.network
                        .push_back((to_learner, NodeInput::InstallSnapshot(message)));
                }
                (1, input) => self.network.push_back((to_learner, input)),
                _ => {}
            }
            return true;
        }
        let node = if to_learner {
            &mut self.learner
        } else {
            &mut self.leader
        };
        let to = match &input {
            NodeInput::Message(message) => message.to,
            NodeInput::InstallSnapshot(message) => message.to,
            NodeInput::InstallSnapshotResponse(response) => response.to,
            _ => unreachable!("the network carries messages only"),
        };
        if node.id() == to && node.node.cluster_id().is_some() {
            node.handle(input);
        }
        true
    }

    /// Carries out outputs, or delivers a message, or lets time pass up to `end`. False if nothing more happens until then.
    pub(super) fn step(&mut self, end: MonotonicTime) -> bool {
        let now = self.leader.now.max(self.learner.now);
        self.leader.now = now;
        self.learner.now = now;
        let has_outputs = self.process_outputs(true) | self.process_outputs(false);
        if has_outputs || self.deliver() {
            return true;
        }
        let due = self.leader.node.deadline().min(self.learner.node.deadline());
        if due > end {
            return false;
        }
        let now = now.max(due);
        for node in [&mut self.leader, &mut self.learner] {
            node.now = now;
            if node.node.deadline() <= now {
                node.handle(NodeInput::Tick);
            }
        }
        true
    }

    pub(super) fn run(&mut self, span: Duration) {
        let end = self.leader.now + span;
        while self.step(end) {}
        self.leader.now = end;
        self.learner.now = end;
    }

    pub(super) fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) {
        let end = self.leader.now + limit;
        while !is_done(self) {
            assert!(self.step(end), "not within {limit:?}");
        }
    }

    pub(super) fn restart_learner(&mut self) {
        let disk = std::mem::replace(&mut self.learner.disk, MemoryDisk::new(1));
        self.learner = open(2, disk, self.learner.now);
        self.network.clear();
        self.leader.handle(NodeInput::PeerStreamBroken(self.learner.id()));
    }

    /// Restarts the leader, which leads again and has not reached the learner yet.
    pub(super) fn restart_leader(&mut self) {
        let disk = std::mem::replace(&mut self.leader.disk, MemoryDisk::new(1));
        let config = self.leader.node.config.clone();
        self.leader = TestNode::open_at(config, disk, self.leader.now).unwrap();
        self.leader.run(Duration::from_secs(5));
        self.network.clear();
    }

    pub(super) fn is_caught_up(&self) -> bool {
        let leader = raft(&self.leader);
        let learner = raft(&self.learner);
        learner.commit() == leader.commit()
            && learner.log().replicated_state() == leader.log().replicated_state()
    }
}
