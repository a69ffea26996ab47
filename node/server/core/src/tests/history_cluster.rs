//! A cluster of nodes with simulated replicators, for tests of their history.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::NodeNumber;
use raftlog_model::member::RaftMember;
use raftlog_time::UnixMicros;

use super::node::proposal;
use super::pod::NodeReplicatorFixture;
use crate::{MemberChangeStep, MembershipChange, NodeInput, NodeRole, ProposalBatch};

pub(super) const STEP: Duration = Duration::from_millis(20);

/// The pods that run. Messages for others are lost.
pub(super) struct HistoryRetentionTestCluster(pub(super) BTreeMap<NodeNumber, NodeReplicatorFixture>);

impl HistoryRetentionTestCluster {
    pub(super) fn of(first: NodeReplicatorFixture) -> Self {
        Self(BTreeMap::from([(1, first)]))
    }

    pub(super) fn pod(&mut self, node: NodeNumber) -> &mut NodeReplicatorFixture {
        self.0.get_mut(&node).unwrap()
    }

    pub(super) fn leader(&mut self) -> &mut NodeReplicatorFixture {
        let mut pods = self.0.values_mut();
        pods.find(|pod| pod.status().role == NodeRole::Leader).unwrap()
    }

    pub(super) fn run(&mut self, span: Duration) {
        for _ in 0..span.as_millis() / STEP.as_millis() {
            let mut sent = Vec::new();
            for pod in self.0.values_mut() {
                pod.node.handle(NodeInput::WallClock(UnixMicros(1 << 50)));
                pod.node.run(STEP);
                let mut closed = pod.replicator.closed.len();
                pod.settle();
                // A new stream may end at once, when it has only moved the start of the history.
                for _ in 0..2 {
                    if std::mem::replace(&mut closed, pod.replicator.closed.len()) < closed {
                        pod.connect();
                    }
                }
                assert_eq!(pod.node.stopped, None);
                sent.append(&mut pod.node.sent);
            }
            self.serve_copies();
            for (to, input) in sent {
                if let Some(pod) = self.0.values_mut().find(|pod| pod.node.id() == to) {
                    pod.node.handle(input);
                }
            }
        }
    }

    fn serve_copies(&mut self) {
        let mut requests = Vec::new();
        for (&node, pod) in &mut self.0 {
            requests.extend(pod.node.copies.drain(..).map(|request| (node, request)));
        }
        for (node, request) in requests {
            let source = self.0.values().find(|pod| pod.node.id() == request.source.id);
            let operations = source.map_or_default(|pod| pod.replicator.copy(&request));
            let id = request.id;
            self.pod(node)
                .node
                .handle(NodeInput::HistoryCopied { id, operations });
        }
    }

    pub(super) fn submit(&mut self, operations: u64, bytes: usize) {
        for id in 0..operations {
            let proposal = proposal(id, vec![7; bytes]);
            self.leader()
                .node
                .handle(NodeInput::Submit(ProposalBatch::of([proposal])));
            self.run(STEP * 3);
        }
        self.run(Duration::from_secs(1));
    }

    pub(super) fn change(&mut self, change: MemberChangeStep) {
        let leader = &mut self.leader().node;
        leader.handle(NodeInput::ChangeMembership(MembershipChange {
            id: 1_000,
            expected_version: leader.status().configuration.version,
            changes: vec![change],
            force: false,
            dry_run: false,
        }));
        self.run(Duration::from_secs(10));
    }

    pub(super) fn add_learner(&mut self, pod: NodeReplicatorFixture) {
        self.add_learner_with(pod, NodeReplicatorFixture::connect);
    }

    /// `connect` runs once the node belongs to the cluster.
    pub(super) fn add_learner_with(
        &mut self,
        mut pod: NodeReplicatorFixture,
        connect: fn(&mut NodeReplicatorFixture),
    ) {
        let status = self.leader().status();
        pod.node.handle(NodeInput::Invited {
            cluster_id: status.cluster_id.unwrap(),
            bootstrap: status.bootstrap.unwrap().members().to_vec(),
            level: FeatureLevel::FIRST,
        });
        pod.node.run(STEP);
        connect(&mut pod);
        let member = RaftMember {
            voter: false,
            ..pod.node.member()
        };
        self.0.insert(member.node, pod);
        self.change(MemberChangeStep::AddLearner(member));
    }

    pub(super) fn add_voter(&mut self, pod: NodeReplicatorFixture) {
        let id = pod.node.id();
        self.add_learner(pod);
        self.change(MemberChangeStep::Promote(id));
        assert!(self.leader().status().configuration.is_voter(id));
    }

    /// Checks that a node has all operations from `first` on, and that its replicator has executed each of them.
    pub(super) fn assert_history(&mut self, node: NodeNumber, first: u64) {
        let last = self.leader().status().last_index;
        let pod = self.pod(node);
        let status = pod.status();
        assert_eq!(
            (
                status.retention.first_index.0,
                status.commit_index,
                status.waiting_for
            ),
            (first, last, None)
        );
        assert_eq!(
            (pod.replicator.base.index.0 + 1, pod.replicator.executed.index),
            (first, last)
        );
    }
}
