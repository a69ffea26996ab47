//! The replicators of a cluster, and their status.

use std::fmt::Debug;

use futures::future::join_all;
use raftlog_client::{Endpoint, OperationLog};
use raftlog_proto::v1::GetLogStatusResponse;

use super::{STATUS_TIMEOUT, temporary};
use crate::{
    backend::ArchiveFuture, error::ArchiveError, object::ArchivePosition, source::CompactedLogPrefix,
};

/// Finds the replicators of a cluster, which change with its members.
pub trait ReplicatorFinder: Debug + Send + Sync {
    /// The present replicators.
    fn find(&self) -> ArchiveFuture<'_, ArchiveSourceReplicators>;
}

/// The replicators of a cluster.
#[derive(Debug, Clone)]
pub struct ArchiveSourceReplicators {
    /// Reads from them.
    pub log: OperationLog,
    /// Their addresses.
    pub endpoints: Vec<Endpoint>,
    /// One line for each node whose replicator is not known.
    pub unknown: Vec<String>,
}

impl ArchiveSourceReplicators {
    /// Prefers a replicator whose node runs: others may be left from the cluster before a recovery.
    pub(super) async fn any_status(&self) -> Result<GetLogStatusResponse, ArchiveError> {
        let mut result = Err(ArchiveError::permanent(
            "no replicators: give --replicators HOST:PORT,...",
        ));
        for replicator in &self.endpoints {
            match self.status(replicator).await {
                Ok(status) if status.disconnected_milliseconds == 0 => return Ok(status),
                other => result = result.or(other),
            }
        }
        result
    }

    pub(super) async fn status(&self, replicator: &Endpoint) -> Result<GetLogStatusResponse, ArchiveError> {
        match self.log.status_of(replicator, STATUS_TIMEOUT).await {
            Ok(status) if status.cluster_id == 0 => Err(ArchiveError::temporary(format!(
                "the replicator at {replicator} has never been connected to a node: start its node"
            ))),
            status => status.map_err(|error| temporary(&error)),
        }
    }

    /// One replicator is enough: the others may have a cap by mistake. `None` if none of this cluster responds.
    pub(super) async fn any_keeps_history(&self, cluster: u64) -> Option<bool> {
        let responses = join_all(self.endpoints.iter().map(|replicator| self.status(replicator))).await;
        let own = responses
            .into_iter()
            .flatten()
            .filter(|status| status.cluster_id == cluster);
        own.map(|status| status.retain_all).max()
    }

    /// Asks all replicators which operations of the cluster they have dropped.
    pub(super) async fn dropped(&self, cluster: u64, next: u64) -> CompactedLogPrefix {
        let requests = self.endpoints.iter().map(|replicator| async move {
            let status = self.log.status_of(replicator, STATUS_TIMEOUT).await;
            (replicator, status)
        });
        let mut dropped = dropped(join_all(requests).await, cluster, next);
        let unknown = self
            .unknown
            .first()
            .map(|why| format!("a replicator is not known ({why})"));
        dropped.may_be_held = dropped.may_be_held.or(unknown);
        dropped
    }
}

fn dropped(
    responses: Vec<(&Endpoint, Result<GetLogStatusResponse, raftlog_client::Error>)>,
    cluster: u64,
    next: u64,
) -> CompactedLogPrefix {
    let mut positions = Vec::new();
    let mut may_be_held = None;
    for (replicator, response) in responses {
        match response {
            Err(why) => may_be_held = Some(format!("a replicator does not answer ({why})")),
            Ok(status) if status.cluster_id != cluster => {}
            Ok(status) if (1..=next).contains(&status.first_index) => {
                may_be_held = Some(format!(
                    "the replicator at {replicator} holds it, and did not send it"
                ));
            }
            Ok(status) if status.dropped_index >= next => positions.push(ArchivePosition {
                index: status.dropped_index,
                running_hash: status.dropped_hash,
                attributes_hash: status.dropped_attributes_hash,
            }),
            Ok(_) => {}
        }
    }
    let last = positions.into_iter().min_by_key(|position| position.index);
    CompactedLogPrefix { last, may_be_held }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_is_lost_only_if_every_replicator_says_so() {
        let replicator = Endpoint::parse("replicator:6001").unwrap();
        let holds = |cluster_id, first_index, dropped_index| {
            Ok(GetLogStatusResponse {
                cluster_id,
                first_index,
                dropped_index,
                ..GetLogStatusResponse::default()
            })
        };
        for (name, other, last, has_doubt) in [
            ("holds more", holds(1, 21, 20), 20, false),
            ("holds nothing", holds(1, 0, 40), 30, false),
            ("names no dropped operation", holds(1, 21, 0), 30, false),
            ("of another cluster", holds(2, 1, 0), 30, false),
            ("holds the operation", holds(1, 11, 10), 30, true),
            (
                "silent",
                Err(raftlog_client::Error::Failed("no answer".to_owned())),
                30,
                true,
            ),
        ] {
            let found = dropped(vec![(&replicator, holds(1, 31, 30)), (&replicator, other)], 1, 11);
            let found = (found.last.map(|last| last.index), found.may_be_held.is_some());
            assert_eq!(found, (Some(last), has_doubt), "{name}");
        }
    }
}
