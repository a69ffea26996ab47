//! Announces this node's addresses to the other members, for as long as the configuration lists it at other addresses. The leader then
//! changes the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_core::{NodeCoreStatus, NodeInput, NodeRole};
use raftlog_model::ids::NodeNumber;
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_time::ExponentialBackoff;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use crate::config::NodeServerConfig;
use crate::handle::NodeCoreHandle;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::reach::reach;
use crate::wire;

/// Time until the first repetition, which doubles after each.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Longest time until the next repetition.
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// A member gets this many timeouts to respond: it connects to this node and requests its status, each within a timeout, and one more is
/// left for the call itself.
const TIMEOUTS_PER_CALL: u32 = 3;

/// The task that announces this node's addresses.
pub(crate) struct AddressAnnouncer {
    pub(crate) config: Arc<NodeServerConfig>,
    pub(crate) core: NodeCoreHandle,
    pub(crate) addresses: Arc<PeerAddressBook>,
}

/// The response of a member.
enum AddressAnnouncementOutcome {
    Accepted,
    Rejected(String),
    /// The member cannot be reached, or is of a version that does not know the call.
    NoResponse,
}

impl AddressAnnouncer {
    /// Runs until the core ends.
    pub(crate) async fn run(self) {
        let mut watch = self.core.watch();
        let mut reported = BTreeMap::new();
        let mut intervals = ExponentialBackoff::new(INTERVAL_MIN, INTERVAL_MAX);
        let mut is_logged = false;
        loop {
            let moved = watch.wait_for(|status| self.listed(status).is_some()).await;
            let Ok(status) = moved.map(|status| Arc::clone(&status)) else {
                return;
            };
            if let Some(listed) = self.listed(&status)
                && !is_logged
            {
                is_logged = true;
                self.log_move(listed);
            }
            let is_accepted = self.announce(&status, &mut reported).await;
            if is_accepted && self.core.published().role == NodeRole::Leader {
                self.core
                    .input(NodeInput::AddressesChanged {
                        member: status.member_id,
                        peer_address: self.config.peer_address.clone(),
                        client_address: self.config.client_address.clone(),
                    })
                    .await;
            }
            let repeat_at = Instant::now() + intervals.fail();
            // The announcement is repeated at once after a change of the leader, which may not know the addresses, or of the configuration,
            // because a leader makes one change at a time.
            let listing = |status: &NodeCoreStatus| {
                let leader = status.leader.as_ref().map(|leader| leader.member_id);
                (status.configuration.version, leader)
            };
            let before = listing(&status);
            tokio::select! {
                changed = watch.wait_for(|status| listing(status) != before) => match changed {
                    Ok(_) => intervals.reset(),
                    Err(_) => return,
                },
                () = sleep_until(repeat_at) => {}
            }
        }
    }

    /// This node as the configuration lists it, if that is at other addresses than its flags say.
    fn listed<'a>(&self, status: &'a NodeCoreStatus) -> Option<&'a RaftMember> {
        let listed = status.configuration.member(status.member_id)?;
        self.config.has_moved_from(listed).then_some(listed)
    }

    fn log_move(&self, listed: &RaftMember) {
        let NodeServerConfig {
            node,
            peer_address,
            client_address,
            ..
        } = &*self.config;
        let (from, to, whom) = if listed.peer_address == *peer_address {
            (&listed.client_address, client_address, "for clients ")
        } else {
            (&listed.peer_address, peer_address, "")
        };
        tracing::info!("Node {node} has moved {whom}from {from} to {to}, and tells the other nodes");
    }

    /// Announces the addresses to all other members. Returns whether at least one of them has found this node there, or whether no other
    /// voter exists. Each rejection is reported once.
    async fn announce(&self, status: &NodeCoreStatus, reported: &mut BTreeMap<NodeNumber, String>) -> bool {
        let Some(cluster) = status.cluster_id else {
            return false;
        };
        let members = status.configuration.members().iter();
        let others: Vec<&RaftMember> = members.filter(|member| member.id != status.member_id).collect();
        let mut calls = JoinSet::new();
        for &member in &others {
            let peer = &self.config.peer_address;
            let client = &self.config.client_address;
            let request = wire::addresses_to_wire(cluster, status.member_id, member.id, peer, client);
            let core = self.core.clone();
            let addresses = Arc::clone(&self.addresses);
            let member = member.clone();
            let timeout = self.config.election_timeout_min;
            calls.spawn(async move {
                let response = call(&core, &addresses, &member, request, timeout).await;
                (member.node, response)
            });
        }
        let mut is_accepted = !others.iter().any(|member| member.voter);
        while let Some(response) = calls.join_next().await {
            match response {
                Ok((_, AddressAnnouncementOutcome::Accepted)) => is_accepted = true,
                Ok((node, AddressAnnouncementOutcome::Rejected(why)))
                    if reported.get(&node) != Some(&why) =>
                {
                    let own = self.config.node;
                    tracing::warn!(
                        peer = node,
                        "Node {node} does not accept the new addresses of Node {own}: {why}"
                    );
                    reported.insert(node, why);
                }
                _ => {}
            }
        }
        is_accepted
    }
}

async fn call(
    core: &NodeCoreHandle,
    addresses: &PeerAddressBook,
    member: &RaftMember,
    request: v1::AnnounceAddressesRequest,
    timeout: Duration,
) -> AddressAnnouncementOutcome {
    let Ok((channel, _)) = reach(core, addresses, member, timeout).await else {
        return AddressAnnouncementOutcome::NoResponse;
    };
    let longest = timeout * TIMEOUTS_PER_CALL;
    let mut client = RaftClient::new(channel);
    match tokio::time::timeout(longest, client.announce_addresses(request)).await {
        Ok(Ok(_)) => AddressAnnouncementOutcome::Accepted,
        Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
            AddressAnnouncementOutcome::Rejected(status.message().to_owned())
        }
        Ok(Err(_)) | Err(_) => AddressAnnouncementOutcome::NoResponse,
    }
}
