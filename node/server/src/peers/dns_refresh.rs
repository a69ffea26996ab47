//! Looks up the names of the other members from time to time. So their last addresses are known when DNS fails, also those of members
//! that this node is not connected to, and names without a response are reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_net::dns::{DnsCache, name_in};
use raftlog_raft::membership::MembershipConfig;
use tokio::task::JoinSet;

use crate::handle::NodeCoreHandle;
use crate::peers::addresses::PeerAddressBook;

/// Time between lookups.
const INTERVAL: Duration = Duration::from_mins(1);
/// Time between lookups while a name cannot be resolved.
const INTERVAL_FAILING: Duration = Duration::from_secs(5);
/// Time limit for the response.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The two addresses of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberAddressKind {
    Peer,
    Client,
}

/// Runs until the core ends.
pub(crate) async fn run(core: NodeCoreHandle, addresses: Arc<PeerAddressBook>) {
    let mut watch = core.watch();
    loop {
        let status = Arc::clone(&watch.borrow_and_update());
        let all_resolved = look_up_all(&status.configuration, status.member_id, &addresses).await;
        let interval = if all_resolved { INTERVAL } else { INTERVAL_FAILING };
        let version = (status.cluster_id, status.configuration.version);
        tokio::select! {
            changed = watch.wait_for(|now| (now.cluster_id, now.configuration.version) != version) => {
                if changed.is_err() {
                    return;
                }
            }
            () = tokio::time::sleep(interval) => {}
        }
    }
}

/// Looks up the names of all other members concurrently. Returns whether all were resolved.
async fn look_up_all(configuration: &MembershipConfig, own: MemberId, addresses: &PeerAddressBook) -> bool {
    let mut lookups = JoinSet::new();
    let mut members: BTreeMap<_, RaftMember> = BTreeMap::new();
    for member in configuration.members() {
        if member.id == own {
            continue;
        }
        members.insert(member.id, member.clone());
        // The leader's address for clients is needed to forward requests.
        for (address, port) in [
            (&member.peer_address, MemberAddressKind::Peer),
            (&member.client_address, MemberAddressKind::Client),
        ] {
            if let Some(host) = name_in(address) {
                let id = member.id;
                let host = host.to_owned();
                lookups.spawn(async move { (id, port, look_up(&host).await) });
            }
        }
    }
    let mut all_resolved = true;
    while let Some(response) = lookups.join_next().await {
        let Ok((id, port, result)) = response else {
            continue;
        };
        all_resolved &= result.is_ok();
        if port == MemberAddressKind::Peer
            && let Some(member) = members.remove(&id)
        {
            addresses.resolved(&member, result);
        }
    }
    // The others have IP addresses, perhaps since the last change of the configuration.
    for member in members.values() {
        addresses.resolved(member, Ok(()));
    }
    all_resolved
}

async fn look_up(host: &str) -> anyhow::Result<()> {
    match DnsCache::of_process().resolve(host, LOOKUP_TIMEOUT).await {
        Ok(resolved) => match resolved.failure {
            None => Ok(()),
            Some(why) => {
                let last = resolved.addresses.first().map(|address| address.ip().to_string());
                Err(anyhow!(
                    "the name cannot be resolved, and its last address {} is used: {why}",
                    last.unwrap_or_default()
                ))
            }
        },
        Err(error) => Err(anyhow!("the name cannot be resolved: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{LogIndex, NodeNumber};

    use super::*;

    #[tokio::test]
    async fn lookup_of_the_address_for_clients_does_not_hide_the_result_for_peers() {
        let member = RaftMember {
            id: MemberId::new(2).unwrap(),
            node: NodeNumber::try_from(2_u64).unwrap(),
            peer_address: "127.0.0.1:1".into(),
            client_address: "localhost:1".into(),
            voter: true,
        };
        let addresses = PeerAddressBook::default();
        addresses.resolved(&member, Err(anyhow!("its earlier name had no address")));
        let configuration = MembershipConfig::new(LogIndex(1), vec![member]);
        look_up_all(&configuration, MemberId::new(1).unwrap(), &addresses).await;
        assert!(addresses.unreachable().is_empty());
    }
}
