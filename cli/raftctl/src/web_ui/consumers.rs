//! Checks the consumers for the web UI, less often than the members: each with parked queues costs the leader a call.

use std::time::{Duration, Instant};

use raftlog_client::Error;
use raftlog_health::{ClusterHealth, NodeObservation, ObservedConsumer, ObservedConsumerList};
use raftlog_proto::reason;
use raftlog_web_ui::{UiConsumer, UiParkedQueue};
use tokio::sync::Mutex;

use super::operations;
use crate::{
    diagnosis::{consumer_causes, consumers},
    settings::common::CommandContext,
};

/// Time limit for each call. The leader may count for half a second before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time until the next check.
const INTERVAL: Duration = Duration::from_secs(2);
/// The interval between checks after a denial. It is longer, because each denial is a line in the audit log.
const INTERVAL_IF_DENIED: Duration = Duration::from_secs(30);

/// The result of the latest check, and when the next is due.
#[derive(Default)]
pub(super) struct ConsumerStatusCache(Mutex<Option<(ObservedConsumerList, Instant)>>);

impl ConsumerStatusCache {
    pub(super) async fn latest(
        &self,
        common: &CommandContext,
        nodes: &[NodeObservation],
    ) -> ObservedConsumerList {
        let known = ObservedConsumerList::from_statuses(&ClusterHealth::new(nodes));
        if let Some(known) = known.or_else(|| operations::rejection().map(ObservedConsumerList::Unchecked)) {
            return known;
        }
        let mut latest = self.0.lock().await;
        if let Some((consumers, _)) = latest.as_ref().filter(|(_, due)| Instant::now() < *due) {
            return consumers.clone();
        }
        let response =
            consumers::fetch(common, nodes, consumers::ConsumerSelection::All, RESPONSE_TIMEOUT).await;
        let interval = match &response {
            Err(Error::Refused { reason, .. })
                if [reason::UNAUTHENTICATED, reason::FORBIDDEN].contains(&reason.as_str()) =>
            {
                INTERVAL_IF_DENIED
            }
            _ => INTERVAL,
        };
        let consumers = response.unwrap_or_else(|error| ObservedConsumerList::Unchecked(error.to_string()));
        *latest = Some((consumers.clone(), Instant::now() + interval));
        consumers
    }
}

pub(super) fn listed(observed: &ObservedConsumer) -> UiConsumer {
    let queues = observed.parked.iter().map(|queue| UiParkedQueue {
        subject: queue.subject.clone(),
        index: queue.index,
        attempts: queue.attempts,
        error: queue.error.clone(),
    });
    UiConsumer {
        name: observed.consumer.name.clone(),
        summary: observed.summary(),
        has_problem: !observed.findings().is_empty(),
        parked: observed.status().parked,
        parked_queues: queues.collect(),
        causes: consumer_causes::lines(observed),
    }
}
