//! Looks up the names of the other members from time to time. So their last addresses are known when DNS fails, also those of members
//! that this node is not connected to, and names without an answer are reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use raftlog_net::names::{Names, name_in};
use raftlog_raft::membership::Member;
use tokio::task::JoinSet;

use crate::handle::Handle;
use crate::peers::addresses::Addresses;
use raftlog_core::Status;

/// Time between lookups.
const INTERVAL: Duration = Duration::from_mins(1);
/// Time between lookups while a name cannot be resolved.
const INTERVAL_FAILING: Duration = Duration::from_secs(5);
/// Time limit for the answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The two addresses of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Port {
    Peer,
    Client,
}

/// Runs until the core ends.
pub(crate) async fn run(core: Handle, addresses: Arc<Addresses>) {
    let mut watch = core.watch();
    loop {
        let status = Arc::clone(&watch.borrow_and_update());
        let all_resolved = look_up_all(&status, &addresses).await;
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

/// Looks up the names of all other members at the same time; whether all have an answer.
async fn look_up_all(status: &Status, addresses: &Addresses) -> bool {
    let mut lookups = JoinSet::new();
    let mut members: BTreeMap<_, Member> = BTreeMap::new();
    for member in status.configuration.members() {
        if member.id == status.member_id {
            continue;
        }
        members.insert(member.id, member.clone());
        // The leader's address for clients is needed to forward requests.
        for (address, port) in [
            (&member.peer_address, Port::Peer),
            (&member.client_address, Port::Client),
        ] {
            if let Some(host) = name_in(address) {
                let id = member.id;
                let host = host.to_owned();
                lookups.spawn(async move { (id, port, look_up(&host).await) });
            }
        }
    }
    let mut all_resolved = true;
    while let Some(answer) = lookups.join_next().await {
        let Ok((id, port, result)) = answer else {
            continue;
        };
        all_resolved &= result.is_ok();
        let member = members.remove(&id);
        if port == Port::Peer
            && let Some(member) = member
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
    match Names::of_process().resolve(host, ANSWER_MAX).await {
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
