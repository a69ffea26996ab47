//! How a node becomes a member of a cluster: it forms a cluster with its initial peers, is bootstrapped, or is invited by a leader.
//! Until then it refuses all requests.
//!
//! The log gets its first batch, then the identity file records the membership, and only then does the node act as a member.

use raftlog_application::entry::LogEntry;
use raftlog_raft::durability::HardState;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{ClusterId, LogIndex, MemberId, RequestId};
use raftlog_raft::membership::{Configuration, Member};
use raftlog_storage::{Append, WalEvent};
use raftlog_time::MonotonicTime;

use super::api::{
    BootstrapRefusal, ChangeRefusal, FromReplicator, Input, Output, ProposalRejection, Query, QueryRefusal,
    ReplicatorEvent, SnapshotRefusal, StreamEnd, TransferRefusal,
};
use super::joining::formation::Decision;
use super::joining::{PendingMembership, is_same_cluster};
use super::notice::Notice;
use super::open::start_member;
use super::recovery::Recovered;
use super::store::FULL_DISK_RETRY_INTERVAL;
use super::{Node, State};

impl Node {
    pub(super) fn handle_joining(&mut self, now: MonotonicTime, input: Input) {
        let State::Joining(joining) = &mut self.state else {
            return;
        };
        match input {
            Input::Tick if joining.pending.is_none() && now >= joining.formation.due() => {
                for (node, address) in joining.formation.begin_round(now) {
                    self.outputs.push(Output::AskPeer { node, address });
                }
                self.decide();
            }
            Input::Tick if joining.pending.is_some() && now >= joining.retry_full_disk => {
                joining.retry_full_disk = now + FULL_DISK_RETRY_INTERVAL;
                if std::mem::take(&mut joining.identity_waits) {
                    self.store_identity();
                }
                if let Some(event) = self.store.retry() {
                    self.wal_event(now, event);
                }
            }
            Input::PeerReport { node, report } => {
                joining.formation.report(node, report);
                self.decide();
            }
            Input::Invited {
                cluster_id,
                bootstrap,
                level,
            } => self.invited(cluster_id, bootstrap, level),
            request => refuse(request, &mut self.outputs),
        }
    }

    /// A leader reports that this node is a member of its cluster.
    fn invited(&mut self, cluster: ClusterId, members: Vec<Member>, level: FeatureLevel) {
        let State::Joining(joining) = &mut self.state else {
            return;
        };
        if joining.pending.is_some() || members.is_empty() {
            return;
        }
        match self.config.supports.check(level) {
            Ok(()) => self.join(PendingMembership::of_formed(cluster, members)),
            Err(why) => self.decline(cluster, &why.to_string()),
        }
    }

    /// The leader repeats its invitation, but a refusal is printed once.
    fn decline(&mut self, cluster: ClusterId, why: &str) {
        let State::Joining(joining) = &mut self.state else {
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
        let State::Joining(joining) = &mut self.state else {
            return;
        };
        if joining.pending.is_some() {
            return;
        }
        let pending = match joining.formation.decide() {
            Decision::Wait => return,
            Decision::Form(members) => PendingMembership {
                forms: true,
                ..PendingMembership::of_formed(ClusterId::random(&mut self.random), members)
            },
            Decision::Join(cluster, members) => PendingMembership::of_formed(cluster, members),
        };
        self.join(pending);
    }

    /// Begins to store a membership with the first batch of the log.
    fn join(&mut self, pending: PendingMembership) {
        let State::Joining(joining) = &mut self.state else {
            return;
        };
        let mut state = Vec::new();
        HardState::default().encode(&mut state);
        self.store.wal.append(Append {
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
        members: Vec<Member>,
    ) {
        let own_id = self.identity.member;
        let result = match &mut self.state {
            _ if to_member != own_id => Err(BootstrapRefusal::WrongMember(own_id)),
            State::Joining(joining) => match joining.bootstrap(own_id, id, cluster, members) {
                Ok(Some(pending)) => return self.join(pending),
                Ok(None) => return,
                Err(refusal) => Err(refusal),
            },
            State::Member(member) => {
                let own_cluster = member.cluster();
                let bootstrap = member.bootstrap().members();
                if is_same_cluster(own_cluster, bootstrap, cluster, &members) {
                    Ok(())
                } else {
                    Err(BootstrapRefusal::AlreadyFormed(own_cluster))
                }
            }
        };
        self.outputs.push(Output::Bootstrapped { id, result });
    }

    /// Takes an event of the log while the node joins a cluster.
    pub(super) fn joining_wal_event(&mut self, now: MonotonicTime, event: &WalEvent<LogEntry>) {
        let State::Joining(joining) = &mut self.state else {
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
    pub(super) fn identity_refused(&mut self, now: MonotonicTime, error: &str) {
        if let State::Joining(joining) = &mut self.state {
            joining.identity_waits = true;
            joining.retry_full_disk = now + FULL_DISK_RETRY_INTERVAL;
        }
        self.warn(format!(
            "takes its place in the cluster once there is room on its disk: {error}"
        ));
    }

    /// The membership is on disk: the node acts as a member from now on.
    pub(super) fn joined(&mut self, now: MonotonicTime) {
        let State::Joining(joining) = &mut self.state else {
            return;
        };
        let Some(pending) = joining.pending.take() else {
            return;
        };
        let PendingMembership {
            cluster,
            members,
            forms,
            requests,
        } = pending;
        let node = self.config.node;
        self.outputs
            .push(Output::Notice(Notice::Formed { node, cluster }));
        let responses = requests
            .into_iter()
            .map(|id| Output::Bootstrapped { id, result: Ok(()) });
        self.outputs.extend(responses);
        let bootstrap = Configuration::new(LogIndex(0), members);
        if forms {
            self.bootstrap_others(cluster, &bootstrap);
        }
        let recovered = Recovered::new_member(bootstrap, self.config.bounds, &self.log_budget, &self.store);
        let member = start_member(
            &self.config,
            &self.identity,
            cluster,
            self.log_budget,
            recovered,
            &self.random,
            now,
        );
        self.state = State::Member(Box::new(member));
    }

    fn bootstrap_others(&mut self, cluster_id: ClusterId, bootstrap: &Configuration) {
        let own_id = self.identity.member;
        for member in bootstrap.members().iter().filter(|member| member.id != own_id) {
            self.outputs.push(Output::SendBootstrap {
                node: member.node,
                address: member.peer_address.clone(),
                cluster_id,
                to_member: member.id,
                members: bootstrap.members().to_vec(),
            });
        }
    }
}

/// Refuses a request that only a member of a cluster can serve. Other inputs are ignored.
fn refuse(input: Input, outputs: &mut Vec<Output>) {
    let leader = None;
    let refusal = match input {
        Input::Submit(request) => {
            outputs.extend(request.proposals.into_iter().map(|proposal| Output::Answer {
                id: proposal.id,
                result: Err(ProposalRejection::NotLeader { leader: None }),
            }));
            return;
        }
        Input::TakeSnapshot { id, .. } => Output::SnapshotTaken {
            id,
            result: Err(SnapshotRefusal::Unformed),
        },
        Input::AskCommitIndex { id } => Output::CommitIndex { id, index: None },
        Input::ReadSnapshot { id, .. } => Output::SnapshotRead { id, data: None },
        Input::TransferLeadership { id, .. } => Output::Transferred {
            id,
            result: Err(TransferRefusal::NotLeader { leader }),
        },
        Input::ChangeMembership(change) => Output::MembershipChanged {
            id: change.id,
            result: Err(ChangeRefusal::NotLeader { leader }),
        },
        Input::Query(Query { id, .. }) => Output::QueryAnswered {
            id,
            result: Err(QueryRefusal::NoLeader { leader }),
        },
        Input::Replicator(ReplicatorEvent::Received(FromReplicator::Position(_))) => {
            let why = "this node belongs to no cluster yet".to_owned();
            Output::EndReplicatorStream(StreamEnd::Close { why })
        }
        _ => return,
    };
    outputs.push(refusal);
}
