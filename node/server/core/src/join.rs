//! How a node becomes a member of a cluster: it forms a cluster with its initial peers, is bootstrapped, or is invited by a leader.
//! Until then it rejects all requests.
//!
//! The log gets its first batch, then the identity file records the membership, and only then does the node act as a member.

use raftlog_application::entry::LogEntry;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, RequestId};
use raftlog_model::member::RaftMember;
use raftlog_raft::durability::HardState;
use raftlog_raft::membership::MembershipConfig;
use raftlog_storage::{WalAppend, WalEvent};
use raftlog_time::MonotonicTime;

use super::api::{
    BootstrapRejection, FromReplicator, LeaderTransferError, MembershipChangeRejection, NodeInput,
    NodeOutput, ProposalRejection, ReplicatorStreamCloseReason, ReplicatorStreamEvent, StateMachineQuery,
    StateMachineQueryError, TakeSnapshotError,
};
use super::joining::formation::ClusterFormationDecision;
use super::joining::{UnpersistedClusterJoin, is_same_cluster};
use super::notice::NodeDiagnosticNotice;
use super::open::start_member;
use super::recovery::RecoveredNodeState;
use super::store::FULL_DISK_RETRY_INTERVAL;
use super::{NodeCore, NodeMembershipPhase};

impl NodeCore {
    pub(super) fn handle_joining(&mut self, now: MonotonicTime, input: NodeInput) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        match input {
            NodeInput::Tick if joining.pending.is_none() && now >= joining.formation.due() => {
                for (node, address) in joining.formation.begin_round(now) {
                    self.outputs.push(NodeOutput::ProbePeer { node, address });
                }
                self.decide();
            }
            NodeInput::Tick if joining.pending.is_some() && now >= joining.retry_full_disk => {
                joining.retry_full_disk = now + FULL_DISK_RETRY_INTERVAL;
                if std::mem::take(&mut joining.identity_waits) {
                    self.store_identity();
                }
                if let Some(event) = self.store.retry() {
                    self.wal_event(now, event);
                }
            }
            NodeInput::PeerReport { node, report } => {
                joining.formation.report(node, report);
                self.decide();
            }
            NodeInput::Invited {
                cluster_id,
                bootstrap,
                level,
            } => self.invited(cluster_id, bootstrap, level),
            request => reject(request, &mut self.outputs),
        }
    }

    /// A leader reports that this node is a member of its cluster.
    fn invited(&mut self, cluster: ClusterId, members: Vec<RaftMember>, level: FeatureLevel) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        if joining.pending.is_some() || members.is_empty() {
            return;
        }
        match self.config.supports.check(level) {
            Ok(()) => self.join(UnpersistedClusterJoin::of_formed(cluster, members)),
            Err(why) => self.decline(cluster, &why.to_string()),
        }
    }

    /// The leader repeats its invitation, but a rejection is printed once.
    fn decline(&mut self, cluster: ClusterId, why: &str) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        let why = format!("cannot join cluster {cluster}: {why}");
        if joining.declined.as_ref() != Some(&why) {
            joining.declined = Some(why.clone());
            self.warn(why);
        }
    }

    /// Forms or joins a cluster if the peers' reports allow it.
    fn decide(&mut self) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        if joining.pending.is_some() {
            return;
        }
        let pending = match joining.formation.decide() {
            ClusterFormationDecision::Wait => return,
            ClusterFormationDecision::Form(members) => UnpersistedClusterJoin {
                is_founder: true,
                ..UnpersistedClusterJoin::of_formed(ClusterId::random(&mut self.random), members)
            },
            ClusterFormationDecision::Join(cluster, members) => {
                UnpersistedClusterJoin::of_formed(cluster, members)
            }
        };
        self.join(pending);
    }

    /// Begins to store a membership with the first batch of the log.
    fn join(&mut self, pending: UnpersistedClusterJoin) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        let mut state = Vec::new();
        HardState::default().encode(&mut state);
        self.store.wal.append(WalAppend {
            state: Some(state.into()),
            truncate_from: None,
            records: Vec::new(),
        });
        joining.pending = Some(pending);
    }

    pub(super) fn bootstrap(
        &mut self,
        id: RequestId,
        cluster: ClusterId,
        to_member: MemberId,
        members: Vec<RaftMember>,
    ) {
        let own_id = self.identity.member;
        let result = match &mut self.state {
            _ if to_member != own_id => Err(BootstrapRejection::WrongMember(own_id)),
            NodeMembershipPhase::Joining(joining) => match joining.bootstrap(own_id, id, cluster, members) {
                Ok(Some(pending)) => return self.join(pending),
                Ok(None) => return,
                Err(rejection) => Err(rejection),
            },
            NodeMembershipPhase::Member(member) => {
                let own_cluster = member.cluster();
                let bootstrap = member.bootstrap().members();
                if is_same_cluster(own_cluster, bootstrap, cluster, &members) {
                    Ok(())
                } else {
                    Err(BootstrapRejection::AlreadyFormed(own_cluster))
                }
            }
        };
        self.outputs.push(NodeOutput::Bootstrapped { id, result });
    }

    /// Takes an event of the log while the node joins a cluster.
    pub(super) fn joining_wal_event(&mut self, now: MonotonicTime, event: &WalEvent<LogEntry>) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        match (event, &joining.pending) {
            (WalEvent::Persisted(_), Some(pending)) => {
                // An identity file that records a cluster requires a log, which is now on disk.
                self.identity.cluster = Some(pending.cluster);
                self.identity.formed = true;
                self.identity.bootstrap.clone_from(&pending.members);
                self.store_identity();
            }
            (WalEvent::Full(is_full), _) => {
                joining.retry_full_disk = if *is_full || joining.identity_waits {
                    now + FULL_DISK_RETRY_INTERVAL
                } else {
                    MonotonicTime::NEVER
                };
            }
            _ => {}
        }
    }

    /// The identity file had no space on the disk: it is written again later.
    pub(super) fn identity_write_failed(&mut self, now: MonotonicTime, error: &str) {
        if let NodeMembershipPhase::Joining(joining) = &mut self.state {
            joining.identity_waits = true;
            joining.retry_full_disk = now + FULL_DISK_RETRY_INTERVAL;
        }
        self.warn(format!(
            "takes its place in the cluster once there is room on its disk: {error}"
        ));
    }

    /// The membership is on disk: the node acts as a member from now on.
    pub(super) fn joined(&mut self, now: MonotonicTime) {
        let NodeMembershipPhase::Joining(joining) = &mut self.state else {
            return;
        };
        let Some(pending) = joining.pending.take() else {
            return;
        };
        let UnpersistedClusterJoin {
            cluster,
            members,
            is_founder,
            requests,
        } = pending;
        let node = self.config.node;
        self.outputs
            .push(NodeOutput::Notice(NodeDiagnosticNotice::Formed { node, cluster }));
        let responses = requests
            .into_iter()
            .map(|id| NodeOutput::Bootstrapped { id, result: Ok(()) });
        self.outputs.extend(responses);
        let bootstrap = MembershipConfig::new(LogIndex(0), members);
        if is_founder {
            self.bootstrap_others(cluster, &bootstrap);
        }
        let recovered =
            RecoveredNodeState::new_member(bootstrap, self.config.limits, &self.log_budget, &self.store);
        let member = start_member(
            &self.config,
            &self.identity,
            cluster,
            self.log_budget,
            recovered,
            &self.random,
            now,
        );
        self.state = NodeMembershipPhase::Member(Box::new(member));
    }

    fn bootstrap_others(&mut self, cluster_id: ClusterId, bootstrap: &MembershipConfig) {
        let own_id = self.identity.member;
        for member in bootstrap.members().iter().filter(|member| member.id != own_id) {
            self.outputs.push(NodeOutput::SendBootstrap {
                node: member.node,
                address: member.peer_address.clone(),
                cluster_id,
                to_member: member.id,
                members: bootstrap.members().to_vec(),
            });
        }
    }
}

/// Rejects a request that only a member of a cluster can serve. Other inputs are ignored.
fn reject(input: NodeInput, outputs: &mut Vec<NodeOutput>) {
    let leader = None;
    let rejection = match input {
        NodeInput::Submit(request) => {
            outputs.extend(
                request
                    .proposals
                    .into_iter()
                    .map(|proposal| NodeOutput::ProposalResponse {
                        id: proposal.id,
                        result: Err(ProposalRejection::NotLeader { leader: None }),
                    }),
            );
            return;
        }
        NodeInput::TakeSnapshot { id, .. } => NodeOutput::SnapshotTaken {
            id,
            result: Err(TakeSnapshotError::Unformed),
        },
        NodeInput::RequestCommitIndex { id } | NodeInput::RequestReadIndex { id } => {
            NodeOutput::CommitIndex { id, index: None }
        }
        NodeInput::ReadSnapshot { id, .. } => NodeOutput::SnapshotRead { id, data: None },
        NodeInput::TransferLeadership { id, .. } => NodeOutput::Transferred {
            id,
            result: Err(LeaderTransferError::NotLeader { leader }),
        },
        NodeInput::ChangeMembership(change) => NodeOutput::MembershipChanged {
            id: change.id,
            result: Err(MembershipChangeRejection::NotLeader { leader }),
        },
        NodeInput::Query(StateMachineQuery { id, .. }) => NodeOutput::QueryResponse {
            id,
            result: Err(StateMachineQueryError::NoLeader { leader }),
        },
        NodeInput::Replicator(ReplicatorStreamEvent::Received(FromReplicator::Position(_))) => {
            let why = "this node belongs to no cluster yet".to_owned();
            NodeOutput::EndReplicatorStream(ReplicatorStreamCloseReason::Close { why })
        }
        _ => return,
    };
    outputs.push(rejection);
}
