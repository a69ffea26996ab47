//! Requests the status of nodes, above all that of the leader.

use std::time::{Duration, Instant};

use raftlog_client::{Client, Endpoint};
use raftlog_proto::v1::{Member, NodeStatus, Role};
use tokio::task::JoinSet;

use crate::{cluster::cluster_status, terminal::failure::CliError};

/// Time limit for the response of a node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before all nodes are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Finds the leader and returns its status.
pub(super) async fn leader_status(client: &Client, timeout: Duration) -> Result<NodeStatus, CliError> {
    let deadline = Instant::now() + timeout;
    loop {
        let nodes = cluster_status::fetch_given(client, RESPONSE_TIMEOUT).await;
        if let Some(refusal) = cluster_status::refusal(&nodes) {
            return Err(CliError::rejected(refusal));
        }
        let statuses: Vec<NodeStatus> = nodes.into_iter().filter_map(|node| node.status).collect();
        if let Some(leader) = find_leader(client, &statuses).await {
            return Ok(leader);
        }
        if Instant::now() + RETRY_DELAY >= deadline {
            let endpoints: Vec<String> = client.endpoints().iter().map(ToString::to_string).collect();
            return Err(CliError::rejected(no_leader(&endpoints.join(", "), &statuses)));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

pub(super) async fn status_of(client: &Client, node: &Endpoint) -> Result<NodeStatus, CliError> {
    Ok(client.status_of(node, RESPONSE_TIMEOUT).await?)
}

/// Explains why none of the responses is from the leader.
fn no_leader(endpoints: &str, statuses: &[NodeStatus]) -> String {
    match newest_with_leader(statuses).and_then(|status| status.leader.as_ref()) {
        Some(leader) => format!(
            "node {} leads according to {endpoints}, but does not answer at {}: add it to --endpoints, or run raftctl where this address \
             is reachable, such as in a pod",
            leader.node, leader.client_address
        ),
        None => {
            format!("no leader was found through {endpoints}: check --endpoints, and see `raftctl status`")
        }
    }
}

/// The status with the highest term among those that report a leader.
fn newest_with_leader(statuses: &[NodeStatus]) -> Option<&NodeStatus> {
    statuses
        .iter()
        .filter(|status| status.leader.is_some() && !status.was_removed)
        .max_by_key(|status| status.term)
}

/// The status of the leader with the highest term. If necessary, it is requested at the address that a follower reports, and then through
/// the endpoints.
async fn find_leader(client: &Client, statuses: &[NodeStatus]) -> Option<NodeStatus> {
    let leads = |status: &&NodeStatus| status.role() == Role::Leader;
    if let Some(leader) = statuses.iter().filter(leads).max_by_key(|status| status.term) {
        return Some(leader.clone());
    }
    let follower = newest_with_leader(statuses)?;
    let leader = follower.leader.as_ref()?;
    let is_leader =
        |status: &NodeStatus| status.cluster_id == follower.cluster_id && status.role() == Role::Leader;
    find_status(client, leader.member_id, &leader.client_address, is_leader).await
}

/// The status of a member, if it can be reached from here or through an endpoint.
pub(super) async fn member_status(client: &Client, member: &Member) -> Option<NodeStatus> {
    let is_member = |status: &NodeStatus| status.member_id == member.member_id;
    find_status(client, member.member_id, &member.client_address, is_member).await
}

/// Asks at the address of a member, and then through the endpoints. Either may lead to another node.
async fn find_status(
    client: &Client,
    id: u64,
    address: &str,
    is_wanted: impl Fn(&NodeStatus) -> bool,
) -> Option<NodeStatus> {
    if let Ok(endpoint) = Endpoint::parse(address)
        && let Ok(status) = client.status_of(&endpoint, RESPONSE_TIMEOUT).await
        && is_wanted(&status)
    {
        return Some(status);
    }
    let mut requests = JoinSet::new();
    for endpoint in client.endpoints() {
        let client = client.clone();
        requests.spawn(async move { client.probe_member(&endpoint, id, RESPONSE_TIMEOUT).await });
    }
    requests.join_all().await.into_iter().flatten().find(is_wanted)
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::Leader;

    use super::*;

    #[test]
    fn error_names_a_leader_that_is_known_but_unreachable() {
        let follower = NodeStatus {
            term: 2,
            leader: Some(Leader {
                node: 2,
                client_address: "demo-1.demo-peers.shop.svc:5001".to_owned(),
                ..Leader::default()
            }),
            ..NodeStatus::default()
        };
        let candidate = NodeStatus {
            term: 3,
            ..NodeStatus::default()
        };
        let message = no_leader("127.0.0.1:5001", &[follower, candidate.clone()]);
        assert!(
            message.starts_with(
                "node 2 leads according to 127.0.0.1:5001, but does not answer at demo-1.demo-peers.shop.svc:5001:"
            ),
            "{message}"
        );
        let message = no_leader("127.0.0.1:5001", &[candidate]);
        assert!(
            message.starts_with("no leader was found through 127.0.0.1:5001:"),
            "{message}"
        );
    }
}
