//! The status of all members of a cluster: of the given endpoints, and of the members that they list.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raftlog_client::{
    Client, Endpoint,
    probe::{Cause, ProbeError},
};
use raftlog_health::{NodeObservation, StatusFetchError, UnreachableReason};
use raftlog_proto::v1::{Member, NodeStatus};
use tokio::task::JoinSet;

use crate::settings::common::EndpointOrigin;

fn no_status(error: ProbeError) -> StatusFetchError {
    let kind = match error.cause {
        Cause::Refused => UnreachableReason::ConnectionRefused,
        Cause::TimedOut => UnreachableReason::TimedOut,
        Cause::Untrusted => UnreachableReason::Untrusted,
        _ => UnreachableReason::Failed,
    };
    StatusFetchError::new(kind, error.message)
}

/// An endpoint that was asked, and its status or the reason why it gave none.
type EndpointStatus = (Endpoint, Result<NodeStatus, StatusFetchError>);

/// Requests the status of all endpoints, and then of the members that they list. Unless the user chose the endpoints, those without a
/// node are left out as soon as a cluster is found.
pub(crate) async fn fetch(
    client: &Client,
    timeout: Duration,
    origin: EndpointOrigin,
) -> Vec<NodeObservation> {
    let mut responses = request(client, client.endpoints(), timeout).await;
    let others = other_members(&responses);
    if origin != EndpointOrigin::Chosen && has_cluster(&responses) {
        let is_member = |endpoint: &Endpoint| {
            others
                .iter()
                .any(|member| member.client_address == endpoint.as_str())
        };
        responses.retain(|(endpoint, status)| status.is_ok() || is_member(endpoint));
    }
    // An endpoint that leads to a member with another number, as a port-forward may, says nothing about the member that advertises it.
    let is_asked = |address: &Endpoint, member: &Member| {
        let is_another = |status: &NodeStatus| status.cluster_id != 0 && status.node != member.node;
        let mut responses = responses.iter();
        responses.any(|(endpoint, status)| endpoint == address && !status.as_ref().is_ok_and(is_another))
    };
    let mut members: Vec<(Endpoint, Member)> = Vec::new();
    for member in &others {
        if let Ok(address) = Endpoint::parse(&member.client_address)
            && !is_asked(&address, member)
        {
            members.push((address, member.clone()));
        }
    }
    let endpoints = members.iter().map(|(address, _)| address.clone());
    let found = if origin == EndpointOrigin::Forwarded {
        let silent = |endpoint| {
            (
                endpoint,
                Err(StatusFetchError::new(
                    UnreachableReason::NoPortForward,
                    "its pod does not answer",
                )),
            )
        };
        endpoints.map(silent).collect()
    } else {
        request(client, endpoints.collect(), timeout).await
    };
    let given = responses
        .into_iter()
        .map(|response| given_view(response, &others));
    let found = found.into_iter().zip(members);
    let views = given.chain(found.map(|(response, (_, member))| found_view(response, &member)));
    let views = add_messages(client, views.collect(), timeout).await;
    match origin {
        EndpointOrigin::Chosen => views,
        EndpointOrigin::Default | EndpointOrigin::Forwarded => distinct(views),
    }
}

/// Asks the nodes that report a failure again, with the client's token: the messages need the permission `read`. The first request has no
/// token, because the address of a member may lead to another host.
async fn add_messages(
    client: &Client,
    mut nodes: Vec<NodeObservation>,
    timeout: Duration,
) -> Vec<NodeObservation> {
    let given = nodes.iter().filter(|node| !node.is_discovered);
    let clusters: BTreeSet<_> = given
        .filter_map(|node| Some(node.status.as_ref()?.cluster_id))
        .collect();
    let mut requests = JoinSet::new();
    for node in &nodes {
        let is_wanted = |status: &NodeStatus| has_messages(status) && clusters.contains(&status.cluster_id);
        if node.status.as_ref().is_some_and(is_wanted)
            && let Ok(endpoint) = Endpoint::parse(&node.endpoint)
        {
            let client = client.clone();
            requests.spawn(async move { client.status_with_token(&endpoint, timeout).await });
        }
    }
    // A load balancer may pass the second request to another member.
    for whole in requests.join_all().await.into_iter().flatten() {
        let statuses = nodes.iter_mut().filter_map(|node| node.status.as_mut());
        for status in statuses.filter(|status| status.member_id == whole.member_id) {
            status.clone_from(&whole);
        }
    }
    nodes
}

fn has_messages(status: &NodeStatus) -> bool {
    let executor = status.replicator.as_ref().and_then(|it| it.executor.as_ref());
    status.snapshot_failure.is_some()
        || executor.is_some_and(|it| it.failure.is_some() || !it.dropped_fields.is_empty())
}

/// Like [`fetch`], for commands that count nodes: a node appears once, even if the user gives several of its addresses.
pub(crate) async fn fetch_distinct(
    client: &Client,
    timeout: Duration,
    origin: EndpointOrigin,
) -> Vec<NodeObservation> {
    distinct(fetch(client, timeout, origin).await)
}

/// Why the servers and raftctl do not accept each other, if no node has given its status for that reason. Waiting does not help then.
pub(crate) fn refusal(nodes: &[NodeObservation]) -> Option<String> {
    if nodes.iter().any(|node| node.status.is_some()) {
        return None;
    }
    let mut nodes = nodes.iter();
    let refusing = nodes.find(|node| node.unreachable_reason() == Some(UnreachableReason::Untrusted))?;
    Some(format!("{}: {}", refusing.endpoint, refusing.error()))
}

/// The error of a command that has found no member among these nodes.
pub(crate) fn no_member(nodes: &[NodeObservation]) -> String {
    refusal(nodes).unwrap_or_else(|| {
        "no member of a cluster answered: check --endpoints, and see `raftctl status`".to_owned()
    })
}

pub(crate) fn distinct(mut nodes: Vec<NodeObservation>) -> Vec<NodeObservation> {
    let mut seen = BTreeSet::new();
    nodes.retain(|node| {
        let view = node.status.as_ref();
        view.is_none_or(|view| seen.insert((view.member_id, view.client_address.clone())))
    });
    nodes
}

/// Requests the status of all endpoints.
pub(crate) async fn fetch_given(client: &Client, timeout: Duration) -> Vec<NodeObservation> {
    let responses = request(client, client.endpoints(), timeout).await;
    responses.into_iter().map(observation).collect()
}

/// Whether all endpoints are ready at their highest feature level. Asks for that level if the cluster did not start with it, as with data
/// that were restored, or written by an earlier version.
pub(crate) async fn offer_all_features(client: &Client, timeout: Duration) -> bool {
    let nodes = fetch_given(client, timeout).await;
    let all =
        |holds: fn(&NodeStatus) -> bool| nodes.iter().all(|node| node.status.as_ref().is_some_and(holds));
    if !all(|view| view.ready) {
        return false;
    }
    if all(|view| view.feature_level >= view.feature_level_max) {
        return true;
    }
    // The leader rejects the request until all members respond. The error is ignored, because the caller retries.
    let _ = client.raise_feature_level().await;
    false
}

/// Sends all requests at the same time.
async fn request(client: &Client, endpoints: Vec<Endpoint>, timeout: Duration) -> Vec<EndpointStatus> {
    let requests: Vec<_> = endpoints
        .into_iter()
        .map(|endpoint| {
            let client = client.clone();
            tokio::spawn(async move {
                let status = client.probe(&endpoint, timeout).await;
                (endpoint, status.map_err(no_status))
            })
        })
        .collect();
    let mut responses = Vec::new();
    for task in requests {
        match task.await {
            Ok(response) => responses.push(response),
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
    responses
}

fn has_cluster(responses: &[EndpointStatus]) -> bool {
    let mut statuses = responses.iter().filter_map(|(_, status)| status.as_ref().ok());
    statuses.any(|status| status.cluster_id != 0)
}

/// The members that the latest configuration of each cluster lists, without those that have responded.
fn other_members(responses: &[EndpointStatus]) -> Vec<Member> {
    let statuses = || responses.iter().filter_map(|(_, status)| status.as_ref().ok());
    let mut latest = BTreeMap::new();
    for status in statuses() {
        if let Some(configuration) = &status.configuration {
            let known = latest.entry(status.cluster_id).or_insert(configuration);
            if configuration.version > known.version {
                *known = configuration;
            }
        }
    }
    let members = latest
        .into_values()
        .flat_map(|configuration| configuration.members.iter());
    let has_answered = |member: &&Member| statuses().any(|status| status.member_id == member.member_id);
    members.filter(|member| !has_answered(member)).cloned().collect()
}

/// The view of an endpoint. If it does not respond, the other members may know its node number.
fn given_view(response: EndpointStatus, silent: &[Member]) -> NodeObservation {
    let (endpoint, status) = &response;
    let member = silent
        .iter()
        .find(|member| status.is_err() && member.client_address == endpoint.as_str());
    NodeObservation {
        unreachable_node: member.map(|member| member.node),
        ..observation(response)
    }
}

/// The view of a member that another member lists. Seen from here, its address may lead to another process, or nowhere.
fn found_view((endpoint, status): EndpointStatus, member: &Member) -> NodeObservation {
    let status = status.and_then(|status| {
        let has_lost_data = status.cluster_id == 0
            && status.node == member.node
            && status.peer_address == member.peer_address;
        if status.member_id == member.member_id || has_lost_data {
            Ok(status)
        } else {
            Err(StatusFetchError::new(
                UnreachableReason::OtherNode,
                "another node answers at this address",
            ))
        }
    });
    let view = NodeObservation {
        is_discovered: true,
        ..observation((endpoint, status))
    };
    if view.status.is_some() {
        return view;
    }
    NodeObservation {
        unreachable_node: Some(member.node),
        unreachable_member: Some(member.clone()),
        ..view
    }
}

fn observation((endpoint, status): EndpointStatus) -> NodeObservation {
    match status {
        Ok(status) => NodeObservation::responded(endpoint.to_string(), status),
        Err(error) => NodeObservation {
            endpoint: endpoint.to_string(),
            unreachable: Some(error),
            ..NodeObservation::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::Configuration;

    use super::*;

    #[test]
    fn members_without_an_answer_are_found_in_the_latest_configuration() {
        let member = |id: u64| Member {
            member_id: id,
            client_address: format!("n{id}:5001"),
            ..Member::default()
        };
        let status = |id, cluster_id, version, members: &[u64]| {
            let configuration = Configuration {
                version,
                members: members.iter().copied().map(member).collect(),
                old_voters: vec![],
            };
            let status = NodeStatus {
                member_id: id,
                cluster_id,
                configuration: Some(configuration),
                ..NodeStatus::default()
            };
            (Endpoint::parse("a:1").unwrap(), Ok(status))
        };
        let rejected = || {
            (
                Endpoint::parse("b:1").unwrap(),
                Err(StatusFetchError::new(UnreachableReason::Failed, "no")),
            )
        };
        for (responses, expected) in [
            (vec![], vec![]),
            (vec![rejected()], vec![]),
            (vec![status(1, 7, 4, &[1, 2, 3]), rejected()], vec![2, 3]),
            (
                vec![status(1, 7, 4, &[1, 2, 3]), status(2, 7, 9, &[1, 2, 4])],
                vec![4],
            ),
            (
                vec![status(1, 7, 4, &[1, 2]), status(5, 8, 1, &[5, 6])],
                vec![2, 6],
            ),
        ] {
            let found: Vec<u64> = other_members(&responses)
                .iter()
                .map(|member| member.member_id)
                .collect();
            assert_eq!(found, expected);
        }
        let (endpoint, response) = status(1, 7, 4, &[1, 2]);
        let view = found_view((endpoint, response), &member(2));
        assert_eq!(
            (view.status, view.unreachable_member),
            (None, Some(member(2))),
            "another node"
        );
    }
}
