//! Gives the consumers of RaftConsumers their owners. This happens in the background: no reconciliation waits for it.
//!
//! A worker has no identity while its cluster is open, so its consumer has no owner, and would reject it once the cluster is closed. A
//! consumer that has an owner is never changed. The name of a RaftConsumer's consumer is reserved for its namespace, so no RaftConsumer
//! can take that of another team.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftlog_proto::v1::consumers_client::ConsumersClient;
use raftlog_proto::v1::{Consumer, ConsumerSettings, DeclareConsumerRequest, ListConsumersRequest};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::controller::observe::dialer::PodDialer;
use crate::text::excerpt;

/// The time limit of one attempt, for all consumers.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause between two attempts at the same assignment.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The owners that consumers should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerOwnerAssignment {
    /// The owners by the name of their consumer.
    pub owners: BTreeMap<String, String>,
    /// The pods that apply the access rules, by UID. Until all do, a worker may still create a consumer without an owner.
    pub closed_pods: Vec<String>,
}

/// Carries out the assignments of one cluster, each once.
#[derive(Debug, Default)]
pub struct ConsumerOwnerAssigner {
    /// At most one attempt, which returns its assignment unless that has to be repeated. It is aborted when this is dropped.
    running: JoinSet<Option<ConsumerOwnerAssignment>>,
    latest: Option<(ConsumerOwnerAssignment, Instant)>,
    done: Option<ConsumerOwnerAssignment>,
}

impl ConsumerOwnerAssigner {
    /// Starts an attempt at the leader with that address, if one is due.
    pub fn update(&mut self, wanted: ConsumerOwnerAssignment, dialer: &PodDialer, ip: &str, now: Instant) {
        if let Some(Ok(done)) = self.running.try_join_next() {
            self.done = done;
        }
        if wanted.owners.is_empty() {
            self.done = None;
            return;
        }
        let has_just_tried = self.latest.as_ref().is_some_and(|(tried, at)| {
            *tried == wanted && now.saturating_duration_since(*at) < RETRY_INTERVAL
        });
        if self.done.as_ref() == Some(&wanted) || has_just_tried || !self.running.is_empty() {
            return;
        }
        self.latest = Some((wanted.clone(), now));
        self.running.spawn(attempt(wanted, dialer.clone(), ip.to_owned()));
    }
}

async fn attempt(
    assignment: ConsumerOwnerAssignment,
    dialer: PodDialer,
    ip: String,
) -> Option<ConsumerOwnerAssignment> {
    let assigned = tokio::time::timeout(ATTEMPT_TIMEOUT, assign(&assignment.owners, &dialer, &ip)).await;
    let Err(status) = assigned.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) else {
        return Some(assignment);
    };
    let why = excerpt(status.message());
    tracing::debug!("The node at {ip} has not given consumers their owners: {why}");
    // Without TLS between nodes, the operator has no identity. A RaftConsumer that lacks its owner reports that.
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied).then_some(assignment)
}

async fn assign(owners: &BTreeMap<String, String>, dialer: &PodDialer, ip: &str) -> Result<(), Status> {
    let channel = dialer.connect(ip).await;
    let mut client = ConsumersClient::new(channel.map_err(|error| Status::unavailable(error.to_string()))?);
    let listed = client.list_consumers(ListConsumersRequest::default()).await?;
    for request in declarations(owners, &listed.get_ref().consumers) {
        let name = request.name.clone();
        client.declare_consumer(request).await?;
        tracing::info!("Consumer {name} has the ServiceAccount of its RaftConsumer as its owner now");
    }
    Ok(())
}

/// The declarations for the consumers that lack their owner. They have no start, so they cannot create a consumer that was deleted.
fn declarations(owners: &BTreeMap<String, String>, consumers: &[Consumer]) -> Vec<DeclareConsumerRequest> {
    let declaration = |consumer: &Consumer| {
        let has_no_owner = consumer.settings.as_ref()?.owner().is_empty();
        let owner = owners.get(&consumer.name).filter(|_| has_no_owner)?;
        Some(DeclareConsumerRequest {
            name: consumer.name.clone(),
            settings: Some(ConsumerSettings {
                owner: Some(owner.clone()),
                ..ConsumerSettings::default()
            }),
            ..DeclareConsumerRequest::default()
        })
    };
    consumers.iter().filter_map(declaration).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consumers_of_raft_consumers_that_have_no_owner_get_one() {
        let consumer = |(name, owner): (&str, &str)| Consumer {
            name: name.into(),
            settings: Some(ConsumerSettings {
                owner: Some(owner.into()),
                max_attempts: Some(3),
                ..ConsumerSettings::default()
            }),
            ..Consumer::default()
        };
        let consumers = [("billing.hook", ""), ("billing.taken", "cn:ops"), ("other", "")].map(consumer);
        let owners = ["billing.hook", "billing.taken", "billing.missing"]
            .map(|name| (name.to_owned(), "serviceaccount:billing/worker".to_owned()));
        let expected = DeclareConsumerRequest {
            name: "billing.hook".into(),
            settings: Some(ConsumerSettings {
                owner: Some("serviceaccount:billing/worker".into()),
                ..ConsumerSettings::default()
            }),
            ..DeclareConsumerRequest::default()
        };
        assert_eq!(declarations(&owners.into(), &consumers), [expected]);
    }
}
