//! A node whose leader, Node 2, is played by the test.

use std::time::Duration;

use raftlog_application::consensus::{ReplicaAppendEntries, ReplicaLog, ReplicaMessage, ReplicaMessageBody};
use raftlog_application::entry::{LogEntry, Payload, PlainOperation};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, Term};
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::{LogPosition, ReadIndexResponse};
use raftlog_storage::simulated::MemoryDisk;

use super::node::{TestNode, empty_disk};
use crate::{NodeCoreStatus, NodeInput, ToReplicator};

pub(super) struct FollowerFixture {
    pub(super) node: TestNode,
    /// The leader's log.
    log: ReplicaLog,
}

/// Nodes 2 and 3.
pub(super) fn others() -> Vec<RaftMember> {
    let member = |node| RaftMember {
        id: MemberId::new(u64::from(node)).unwrap(),
        node,
        peer_address: format!("node{node}:5001"),
        client_address: format!("node{node}:5001"),
        voter: true,
    };
    vec![member(2), member(3)]
}

pub(super) fn invitation(cluster: u64, level: FeatureLevel) -> NodeInput {
    NodeInput::Invited {
        cluster_id: ClusterId::new(cluster).unwrap(),
        bootstrap: others(),
        level,
    }
}

impl FollowerFixture {
    fn new(node: TestNode, bootstrap: Vec<RaftMember>) -> Self {
        let replicated_state = ReplicatedState::new(MembershipConfig::new(LogIndex(0), bootstrap));
        let log = ReplicaLog::new(replicated_state, 1 << 20);
        Self { node, log }
    }

    /// Invited to a cluster that Nodes 2 and 3 have formed.
    pub(super) fn invited() -> Self {
        let mut node = TestNode::waiting(empty_disk());
        node.handle(invitation(9, FeatureLevel::FIRST));
        node.run(Duration::from_millis(100));
        Self::new(node, others())
    }

    /// An initial voter of a cluster of three.
    pub(super) fn bootstrapped() -> Self {
        let mut node = TestNode::waiting(empty_disk());
        let members = [vec![node.member()], others()].concat();
        let bootstrap = NodeInput::Bootstrap {
            id: 1,
            cluster_id: ClusterId::new(9).unwrap(),
            to_member: node.id(),
            members: members.clone(),
        };
        node.handle(bootstrap);
        node.run(Duration::from_millis(100));
        Self::new(node, members)
    }

    pub(super) fn restart(&mut self, disk: MemoryDisk) {
        self.node = TestNode::waiting(disk);
    }

    /// All three nodes, with this node as a voter.
    pub(super) fn all(&self) -> Vec<RaftMember> {
        [others(), vec![self.node.member()]].concat()
    }

    /// The leader appends an entry and sends it together with its commit index.
    pub(super) fn append(&mut self, payload: Payload, commit: LogIndex) {
        let previous = self.log.last();
        let entry = self
            .log
            .replicated_state()
            .next_entry(previous.index + 1, Term(1), payload);
        self.log.push(entry.clone());
        self.send(previous, entry, commit, Vec::new());
    }

    /// The leader sends its first entry, which is committed, again.
    pub(super) fn resend_first(&mut self) {
        self.respond_to_reads(Vec::new());
    }

    /// The same, with responses to requests for a read index.
    pub(super) fn respond_to_reads(&mut self, responses: Vec<ReadIndexResponse>) {
        let first = self.log.entry(LogIndex(1)).unwrap().clone();
        self.send(LogPosition::default(), first, LogIndex(1), responses);
    }

    fn send(
        &mut self,
        previous: LogPosition,
        entry: LogEntry,
        commit: LogIndex,
        read_responses: Vec<ReadIndexResponse>,
    ) {
        let append = ReplicaAppendEntries {
            previous,
            commit,
            round: entry.log_index.0,
            entries: vec![entry].into(),
            heartbeat: false,
            minimum_election_timeout: Duration::from_millis(1_500),
            read_responses,
            previous_hash: None,
        };
        let message = ReplicaMessage {
            from: others()[0].id,
            to: self.node.id(),
            term: Term(1),
            level: FeatureLevel::FIRST,
            body: ReplicaMessageBody::AppendEntries(append),
            attachment: None,
        };
        self.node.handle(NodeInput::Message(message));
        self.node.run(Duration::from_millis(1));
    }

    /// The leader appends and commits a configuration of these members.
    pub(super) fn configure(&mut self, members: Vec<RaftMember>) {
        let version = self.log.last().index + 1;
        let configuration = MembershipConfig::new(version, members);
        self.append(Payload::Configuration(configuration), version);
        self.node.run(Duration::from_millis(100));
    }

    /// The leader appends and commits an operation.
    pub(super) fn append_operation(&mut self) {
        let operation = PlainOperation {
            data: "op".into(),
            session: None,
        };
        let commit = self.log.last().index + 1;
        self.append(Payload::Operation(operation), commit);
    }

    /// The commit indexes that the replicator received since the last call.
    pub(super) fn reported_commits(&mut self) -> Vec<u64> {
        let commit = |message| match message {
            ToReplicator::Feed(operations) => operations.ends().map(|[_, (_, last)]| last.0),
            _ => None,
        };
        let messages = std::mem::take(&mut self.node.to_replicator);
        messages.into_iter().filter_map(commit).collect()
    }

    pub(super) fn status(&self) -> NodeCoreStatus {
        self.node.status()
    }
}
