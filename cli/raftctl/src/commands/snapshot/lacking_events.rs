//! Keeps `snapshot save` from passing for a backup of events, which no snapshot has.
//!
//! A snapshot is a whole backup of a cluster without events. It is also one if the members drop old events, and hand them to a state
//! machine, an endpoint or a command first: the events then only carry changes, and the snapshot has what is left of them.

use std::time::Duration;

use raftlog_client::{Client, Endpoint};
use raftlog_health::member;
use raftlog_proto::v1::NodeStatus;
use tokio::task::JoinSet;

use crate::terminal::failure::CliError;

/// Another member that gives no status within this time is not considered, because a snapshot needs no majority.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if the cluster of this node has events that a restore of its snapshot would lose.
pub(super) async fn check(client: &Client, node: &Endpoint) -> Result<(), CliError> {
    let own = client.status_of(node, client.options().timeout).await?;
    if needs_its_events(&own) || is_history_kept_elsewhere(client, node, &own).await {
        return Err(CliError::failed(
            "nothing was saved, because a snapshot has none of this cluster's events: back them up with `raftctl archive --to URL`, or \
             add --state-only to save only consumers, keys and the state of a state machine",
        ));
    }
    Ok(())
}

/// The node that has taken the snapshot may lag, or be the only one with a cap.
async fn is_history_kept_elsewhere(client: &Client, node: &Endpoint, own: &NodeStatus) -> bool {
    let mut requests = JoinSet::new();
    let members = member::configuration(own).iter().map(|member| member.member_id);
    for id in members.filter(|id| *id != own.member_id) {
        let client = client.clone();
        let node = node.clone();
        requests.spawn(async move { client.probe_member(&node, id, MEMBER_TIMEOUT).await });
    }
    let statuses = requests.join_all().await;
    statuses
        .iter()
        .flatten()
        .any(|status| status.retain_all && has_events(status))
}

fn needs_its_events(status: &NodeStatus) -> bool {
    let replicator = status.replicator.as_ref();
    let keeps_history = status.retain_all || replicator.is_some_and(|replicator| replicator.retain_all);
    let delivers_events = replicator
        .and_then(|replicator| replicator.executor.as_ref())
        .is_some_and(|executor| !executor.delivers_nothing());
    has_events(status) && (keeps_history || !delivers_events)
}

/// A cluster that was restored from a snapshot has an index, but no events yet.
fn has_events(status: &NodeStatus) -> bool {
    let in_replicator = status
        .replicator
        .as_ref()
        .is_some_and(|replicator| (1..=replicator.commit_index).contains(&replicator.first_index));
    in_replicator || status.commit_index >= status.first_index.max(1)
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorStatus, ReplicatorStatus};

    use super::*;

    fn status(kind: &str, retain_all: bool, first_index: u64, commit_index: u64) -> NodeStatus {
        let replicator = ReplicatorStatus {
            commit_index,
            executor: Some(ExecutorStatus {
                kind: kind.to_owned(),
                ..ExecutorStatus::default()
            }),
            first_index,
            retain_all,
            ..ReplicatorStatus::default()
        };
        NodeStatus {
            commit_index,
            replicator: Some(replicator),
            // The node's log is compacted.
            first_index: commit_index + 1,
            retain_all,
            ..NodeStatus::default()
        }
    }

    #[test]
    fn snapshot_suffices_without_events_and_where_they_are_delivered_and_dropped() {
        for (kind, delivers) in [
            ("log", false),
            ("none", false),
            ("http", true),
            ("state-machine", true),
        ] {
            assert!(needs_its_events(&status(kind, true, 1, 5)), "{kind}");
            assert_eq!(needs_its_events(&status(kind, false, 3, 5)), !delivers, "{kind}");
            assert!(!needs_its_events(&status(kind, true, 1, 0)), "{kind}");
            assert!(!needs_its_events(&status(kind, true, 6, 5)), "{kind}");
        }
    }
}
