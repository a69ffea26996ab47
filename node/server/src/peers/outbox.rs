//! The outbox: one bounded queue for each peer, whose link sends the messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_core::UnreachablePeer;
use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;
use tokio::sync::{mpsc, watch};

use crate::handle::NodeCoreHandle;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::link::{OutgoingRaftRequest, PeerMessageSenderTask};
use crate::telemetry::metrics::{NodeMetrics, PeerLabel};

/// Maximum number of messages queued for a peer. The node bounds the bytes of entries in flight; this bounds the rest.
const QUEUED_MESSAGES_MAX: usize = 256;

/// The result of sending a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerSendOutcome {
    /// The message is queued, or its receiver is not a member.
    Queued,
    /// The queue was full, for the first time since it had space: the node must be notified.
    /// The node then treats the stream to that peer as broken.
    Dropped,
    /// The queue is still full.
    DroppedAgain,
}

struct PeerSendQueue {
    /// The peer as the configuration lists it, for the link.
    peer: watch::Sender<RaftMember>,
    messages: mpsc::Sender<OutgoingRaftRequest>,
    full: bool,
}

/// The queues to all peers to which a message was sent.
pub(crate) struct PeerOutbox {
    queues: BTreeMap<MemberId, PeerSendQueue>,
    configuration: Arc<MembershipConfig>,
    /// Members that only the previous configuration lists still receive messages, so that they learn of their removal.
    previous: Arc<MembershipConfig>,
    addresses: Arc<PeerAddressBook>,
    core: NodeCoreHandle,
    metrics: NodeMetrics,
    /// Timeout of connection attempts and calls: the minimum election timeout.
    timeout: Duration,
}

impl PeerOutbox {
    pub(crate) fn new(
        core: NodeCoreHandle,
        addresses: Arc<PeerAddressBook>,
        metrics: NodeMetrics,
        timeout: Duration,
    ) -> Self {
        Self {
            queues: BTreeMap::new(),
            configuration: Arc::default(),
            previous: Arc::default(),
            addresses,
            core,
            metrics,
            timeout,
        }
    }

    /// Takes a new configuration. Tells the links where their peers are, and ends those to peers that neither this configuration nor the
    /// previous configuration lists.
    pub(crate) fn set_configuration(&mut self, configuration: &Arc<MembershipConfig>) {
        if !Arc::ptr_eq(configuration, &self.configuration) {
            self.replace_configuration(configuration);
        }
        // This also runs for an unchanged configuration, because this member's ID may be published after the configuration arrives.
        if self.addresses.dialer.uses_tls() {
            self.connect_to_voters();
        }
    }

    fn replace_configuration(&mut self, configuration: &Arc<MembershipConfig>) {
        self.previous = std::mem::replace(&mut self.configuration, Arc::clone(configuration));
        let current = &self.configuration;
        let previous = &self.previous;
        self.queues.retain(|&id, queue| {
            let listed = peer_in(current, previous, id);
            if let Some(member) = &listed {
                queue.peer.send_if_modified(|peer| {
                    let has_changed = peer != member;
                    peer.clone_from(member);
                    has_changed
                });
            }
            listed.is_some()
        });
        self.addresses.retain(current);
    }

    /// Opens the links to all other voters, so that no election waits for a TLS handshake.
    fn connect_to_voters(&mut self) {
        let configuration = Arc::clone(&self.configuration);
        let own = self.core.published().member_id;
        if configuration.member(own).is_none_or(|member| !member.voter) {
            return;
        }
        let others = configuration
            .members()
            .iter()
            .filter(|member| member.voter && member.id != own);
        for peer in others {
            if !self.queues.contains_key(&peer.id) {
                let queue = self.start_link(peer);
                self.queues.insert(peer.id, queue);
            }
        }
    }

    fn start_link(&self, peer: &RaftMember) -> PeerSendQueue {
        let (messages, queued) = mpsc::channel(QUEUED_MESSAGES_MAX);
        let (listed, listed_watch) = watch::channel(peer.clone());
        let link = PeerMessageSenderTask {
            peer: peer.clone(),
            listed: listed_watch,
            addresses: Arc::clone(&self.addresses),
            core: self.core.clone(),
            metrics: self.metrics.clone(),
            timeout: self.timeout,
        };
        // The task ends by itself after its `PeerSendQueue` is dropped.
        tokio::spawn(link.run(queued));
        PeerSendQueue {
            peer: listed,
            messages,
            full: false,
        }
    }

    /// The members that this node fails to reach.
    pub(crate) fn unreachable(&self) -> Arc<[UnreachablePeer]> {
        self.addresses.unreachable()
    }

    /// Queues a message, or drops it if the queue is full.
    pub(crate) fn send(&mut self, to: MemberId, message: OutgoingRaftRequest) -> PeerSendOutcome {
        if !self.queues.contains_key(&to) {
            let listed = peer_in(&self.configuration, &self.previous, to);
            let Some(queue) = listed.map(|peer| self.start_link(&peer)) else {
                return PeerSendOutcome::Queued;
            };
            self.queues.insert(to, queue);
        }
        let Some(queue) = self.queues.get_mut(&to) else {
            return PeerSendOutcome::Queued;
        };
        if queue.messages.try_send(message).is_ok() {
            queue.full = false;
            return PeerSendOutcome::Queued;
        }
        let node = queue.peer.borrow().node;
        self.metrics
            .messages_dropped
            .get_or_create(&PeerLabel { node })
            .inc();
        if queue.full {
            return PeerSendOutcome::DroppedAgain;
        }
        queue.full = true;
        PeerSendOutcome::Dropped
    }
}

/// The peer for a link. A removed member is no voter, so its link stops connecting once there is nothing to send.
fn peer_in(current: &MembershipConfig, previous: &MembershipConfig, id: MemberId) -> Option<RaftMember> {
    current.member(id).cloned().or_else(|| {
        Some(RaftMember {
            voter: false,
            ..previous.member(id)?.clone()
        })
    })
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::LogIndex;
    use raftlog_process::volume::VolumeMonitor;
    use raftlog_proto::v1;
    use tokio::sync::watch;

    use super::*;
    use crate::telemetry::readiness::tests::follower;

    fn configuration(version: u64, members: &[u64]) -> Arc<MembershipConfig> {
        let member = |&id: &u64| RaftMember {
            id: MemberId::new(id).unwrap(),
            node: 1,
            // No process listens on this port.
            peer_address: "127.0.0.1:1".into(),
            client_address: "127.0.0.1:1".into(),
            voter: true,
        };
        Arc::new(MembershipConfig::new(
            LogIndex(version),
            members.iter().map(member).collect(),
        ))
    }

    #[tokio::test]
    async fn removed_member_receives_messages_until_the_next_configuration() {
        let (commands, _core) = mpsc::channel(100);
        let (_publisher, published) = watch::channel(Arc::new(follower()));
        let core = NodeCoreHandle::new(commands, published, VolumeMonitor::default());
        let metrics = NodeMetrics::default();
        let mut outbox = PeerOutbox::new(core, Arc::default(), metrics, Duration::from_secs(1));
        let mut queues_after = |configuration: &Arc<MembershipConfig>| -> Vec<u64> {
            outbox.set_configuration(configuration);
            for id in 1..=4 {
                let message = OutgoingRaftRequest::TimeoutNow(v1::TimeoutNowRequest::default());
                outbox.send(MemberId::new(id).unwrap(), message);
            }
            outbox.queues.keys().map(|id| id.get()).collect()
        };
        assert_eq!(queues_after(&configuration(1, &[1, 2])), [1, 2]);
        assert_eq!(
            queues_after(&configuration(2, &[1, 3])),
            [1, 2, 3],
            "member 2 was just removed"
        );
        assert_eq!(
            queues_after(&configuration(3, &[1])),
            [1, 3],
            "member 3 was just removed"
        );
        assert_eq!(queues_after(&configuration(4, &[1])), [1]);
    }

    #[test]
    fn link_to_a_removed_voter_is_not_kept_open() {
        let current = configuration(2, &[1]);
        let previous = configuration(1, &[1, 2]);
        let is_voter = |id| peer_in(&current, &previous, MemberId::new(id).unwrap()).map(|peer| peer.voter);
        assert_eq!([1, 2, 3].map(is_voter), [Some(true), Some(false), None]);
    }
}
