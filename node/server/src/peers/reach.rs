//! Finds another member at one of its addresses. If there are several, the process there has to be the member: an old address may belong
//! to another host by now, and a process with an old copy of the member's data may still run.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use raftlog_core::NodeCoreStatus;
use raftlog_model::ids::ClusterId;
use raftlog_model::member::RaftMember;
use raftlog_net::dns::DialedChannel;
use raftlog_net::home::NamespacedRaftClusterName;
use raftlog_proto::v1::{self, cluster_client::ClusterClient};
use raftlog_raft::membership::MembershipConfig;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::handle::NodeCoreHandle;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::connect::PeerDialer;
use crate::wire::AnnouncedAddresses;

/// An address is tried alone for a quarter of the timeout. Then the next address is tried as well.
const HEAD_START_PART: u32 = 4;

/// Connects to a member. Returns the connection and the address.
pub(crate) async fn reach(
    core: &NodeCoreHandle,
    addresses: &PeerAddressBook,
    member: &RaftMember,
    timeout: Duration,
) -> anyhow::Result<(Channel, String)> {
    let candidates = addresses.candidates(member);
    let (connection, address) = match &candidates[..] {
        [address] => (addresses.dialer.open(address, timeout).await?, address.clone()),
        _ => find_first(core, &addresses.dialer, member, candidates, timeout).await?,
    };
    if address == member.peer_address {
        let resolved = if connection.is_remembered {
            Err(anyhow!(
                "the name cannot be resolved, and its last address is used"
            ))
        } else {
            Ok(())
        };
        addresses.resolved(member, resolved);
    }
    Ok((connection.channel, address))
}

/// Tries all addresses. Returns the first connection to the member, and its address.
async fn find_first(
    core: &NodeCoreHandle,
    dialer: &PeerDialer,
    member: &RaftMember,
    candidates: Vec<String>,
    timeout: Duration,
) -> anyhow::Result<(DialedChannel, String)> {
    let mut attempts = JoinSet::new();
    let mut delay = Duration::ZERO;
    for address in candidates {
        let core = core.clone();
        let dialer = dialer.clone();
        let member = member.clone();
        attempts.spawn(async move {
            tokio::time::sleep(delay).await;
            let found = find(&core, &dialer, &member, &address, timeout).await;
            (address, found)
        });
        delay += timeout / HEAD_START_PART;
    }
    let mut failure = String::new();
    let mut others = String::new();
    while let Some(attempt) = attempts.join_next().await {
        match attempt {
            Ok((address, Ok(connection))) => return Ok((connection, address)),
            Ok((address, Err(why))) if address == member.peer_address => failure = why.to_string(),
            Ok((address, Err(why))) => others.push_str(&format!(", at {address}: {why}")),
            Err(error) => others.push_str(&format!(", {error}")),
        }
    }
    bail!("{failure}{others}")
}

async fn find(
    core: &NodeCoreHandle,
    dialer: &PeerDialer,
    member: &RaftMember,
    address: &str,
    timeout: Duration,
) -> anyhow::Result<DialedChannel> {
    let connection = dialer.open(address, timeout).await?;
    let found = status_within(connection.channel.clone(), timeout).await?;
    check(&found, &core.published(), member, address)?;
    Ok(connection)
}

/// Looks for a member at the addresses that it announces. The error says why they are rejected.
pub(crate) async fn verify(
    core: &NodeCoreHandle,
    dialer: &PeerDialer,
    member: &RaftMember,
    announced: &AnnouncedAddresses,
    timeout: Duration,
) -> anyhow::Result<()> {
    let (before, now) = tokio::join!(
        status_at(dialer, &member.peer_address, timeout),
        status_at(dialer, &announced.peer_address, timeout)
    );
    let now = now.map_err(|why| anyhow!("it cannot be reached at {}: {why}", announced.peer_address))?;
    check_announcement(before.ok().as_ref(), &now, &core.published(), member, announced)
}

/// Whether to accept the addresses that a member announces. `before` is the status of the process at the listed address, if one responds,
/// and `now` that at the announced address.
fn check_announcement(
    before: Option<&v1::NodeStatus>,
    now: &v1::NodeStatus,
    own: &NodeCoreStatus,
    member: &RaftMember,
    announced: &AnnouncedAddresses,
) -> anyhow::Result<()> {
    let address = &announced.peer_address;
    // A copy should have stopped by itself, but this member does not rely on that.
    let itself = own.configuration.member(own.member_id);
    if let Some(home) = itself.and_then(|itself| NamespacedRaftClusterName::of_address(&itself.peer_address))
        && let Some(other) = NamespacedRaftClusterName::of_address(address).filter(|other| *other != home)
    {
        bail!("RaftCluster {other} is a copy of {home}: follow docs/operating/copies.md");
    }
    check(now, own, member, address).map_err(|why| anyhow!("it is not at {address}: {why}"))?;
    let advertises = |status: &v1::NodeStatus| {
        status.peer_address == announced.peer_address && status.client_address == announced.client_address
    };
    if !advertises(now) {
        bail!("the node at {address} advertises other addresses");
    }
    // Both addresses may lead to the same process.
    let is_another = |status: &v1::NodeStatus| status.member_id == now.member_id && !advertises(status);
    if before.is_some_and(is_another) {
        bail!(
            "another process runs as the same member at {}: stop the process whose data are older",
            member.peer_address
        );
    }
    Ok(())
}

/// Checks that the process with the status `found` at `address` is the member that this node looks for.
fn check(
    found: &v1::NodeStatus,
    own: &NodeCoreStatus,
    member: &RaftMember,
    address: &str,
) -> anyhow::Result<()> {
    let is_member = found.member_id == member.id.get();
    // A new member learns of its cluster from the leader.
    let is_elsewhere = found.cluster_id != 0 && found.cluster_id != own.cluster_id.map_or(0, ClusterId::get);
    if !is_member || is_elsewhere {
        bail!("another member answers, node {}", found.node);
    }
    if address != member.peer_address && has_old_data(found, &own.configuration, member) {
        bail!(
            "a process with older data answers; if it is the member itself, start it at {} until it has caught up",
            member.peer_address
        );
    }
    Ok(())
}

/// Whether a process lacks a configuration that changed its own address. The member itself has it, because that change followed from its
/// announcement.
fn has_old_data(found: &v1::NodeStatus, configuration: &MembershipConfig, member: &RaftMember) -> bool {
    found.configuration.as_ref().is_some_and(|theirs| {
        let mut members = theirs.members.iter();
        let itself = members.find(|listed| listed.member_id == found.member_id);
        theirs.version < configuration.version.0
            && itself.is_some_and(|listed| listed.peer_address != member.peer_address)
    })
}

/// The status of the node at an address.
pub(crate) async fn status_at(
    dialer: &PeerDialer,
    address: &str,
    timeout: Duration,
) -> anyhow::Result<v1::NodeStatus> {
    let channel = dialer.connect(address, timeout).await?;
    status_within(channel, timeout).await
}

async fn status_within(channel: Channel, timeout: Duration) -> anyhow::Result<v1::NodeStatus> {
    let answer = tokio::time::timeout(timeout, status(channel)).await;
    answer.unwrap_or_else(|_| Err(anyhow!("no answer within {timeout:?}")))
}

/// The status of the node that `channel` is connected to.
pub(crate) async fn status(channel: Channel) -> anyhow::Result<v1::NodeStatus> {
    let request = v1::WatchStatusRequest::default();
    let watch = ClusterClient::new(channel).watch_status(request).await;
    let mut statuses = watch
        .map_err(|status| anyhow!(super::connect::describe(&status)))?
        .into_inner();
    let first = statuses
        .message()
        .await
        .map_err(|status| anyhow!(super::connect::describe(&status)))?;
    let status = first.and_then(|response| response.status);
    status.context("no status")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftlog_model::ids::{LogIndex, MemberId};

    use super::*;
    use crate::telemetry::readiness::tests::follower;
    use crate::wire;

    fn member(peer_address: &str) -> RaftMember {
        RaftMember {
            id: MemberId::new(2).unwrap(),
            node: 2,
            peer_address: peer_address.to_owned(),
            client_address: "clients:1".to_owned(),
            voter: true,
        }
    }

    fn at(version: u64, peer_address: &str) -> MembershipConfig {
        MembershipConfig::new(LogIndex(version), vec![member(peer_address)])
    }

    #[test]
    fn announced_addresses_are_refused_while_another_process_runs_at_the_listed_address() {
        let mut own = follower();
        own.configuration = Arc::new(at(7, "old:1"));
        let advertising = |member_id, peer_address: &str| v1::NodeStatus {
            cluster_id: 1,
            member_id,
            peer_address: peer_address.to_owned(),
            client_address: "clients:2".to_owned(),
            ..v1::NodeStatus::default()
        };
        let announced = AnnouncedAddresses {
            peer_address: "new:1".to_owned(),
            client_address: "clients:2".to_owned(),
        };
        let moved = advertising(2, "new:1");
        let unmoved = advertising(2, "old:1");
        for (case, before, now, accepted) in [
            ("no process at the old address", None, &moved, true),
            ("the same process at both", Some(&moved), &moved, true),
            ("the original of a copy", Some(&unmoved), &moved, false),
            (
                "another member at the old address",
                Some(&advertising(3, "old:1")),
                &moved,
                true,
            ),
            ("another member", None, &advertising(3, "new:1"), false),
            ("a process that was not started there", None, &unmoved, false),
        ] {
            let judged = check_announcement(before, now, &own, &member("old:1"), &announced);
            assert_eq!(judged.is_ok(), accepted, "{case}: {judged:?}");
        }
    }

    #[test]
    fn a_member_cannot_move_to_another_raft_cluster() {
        let mut own = follower();
        let itself = RaftMember {
            id: own.member_id,
            ..member("demo-0.demo-peers.shop.svc:5002")
        };
        own.configuration = Arc::new(MembershipConfig::new(LogIndex(7), vec![itself]));
        for (address, accepted) in [
            ("demo-1.demo-peers.drill.svc:5002", false),
            ("twin-1.twin-peers.shop.svc:5002", false),
            ("demo-1.demo-peers.shop.svc:5003", true),
            ("host:5002", true),
        ] {
            let announced = AnnouncedAddresses {
                peer_address: address.to_owned(),
                client_address: String::new(),
            };
            let now = v1::NodeStatus {
                member_id: 2,
                peer_address: address.to_owned(),
                ..v1::NodeStatus::default()
            };
            let listed = member("demo-1.demo-peers.shop.svc:5002");
            let judged = check_announcement(None, &now, &own, &listed, &announced);
            assert_eq!(judged.is_ok(), accepted, "{address}: {judged:?}");
        }
    }

    /// Member 2 was listed at `old:1` first, and at `new:1` by configuration 7.
    #[test]
    fn only_the_current_process_of_a_member_is_accepted() {
        let mut own = follower();
        own.configuration = Arc::new(at(7, "new:1"));
        let found = |configuration: MembershipConfig| v1::NodeStatus {
            cluster_id: 1,
            member_id: 2,
            configuration: Some(wire::configuration_to_wire(&configuration)),
            ..v1::NodeStatus::default()
        };
        let current = found(at(7, "new:1"));
        for (case, found, address, accepted) in [
            ("it moved again", current.clone(), "third:1", true),
            ("it knows more", found(at(8, "third:1")), "third:1", true),
            ("an old copy", found(at(3, "old:1")), "old:1", false),
            (
                "it is behind at its listed address",
                found(at(3, "old:1")),
                "new:1",
                true,
            ),
            (
                "it is behind, but not about itself",
                found(at(3, "new:1")),
                "third:1",
                true,
            ),
            (
                "another member",
                v1::NodeStatus {
                    member_id: 3,
                    ..current.clone()
                },
                "new:1",
                false,
            ),
            (
                "another cluster",
                v1::NodeStatus {
                    cluster_id: 5,
                    ..current.clone()
                },
                "new:1",
                false,
            ),
            (
                "a new member that was not invited yet",
                v1::NodeStatus {
                    member_id: 2,
                    ..v1::NodeStatus::default()
                },
                "new:1",
                true,
            ),
        ] {
            let checked = check(&found, &own, &member("new:1"), address);
            assert_eq!(checked.is_ok(), accepted, "{case}: {checked:?}");
        }
    }
}
