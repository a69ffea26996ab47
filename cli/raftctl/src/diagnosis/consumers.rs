//! Asks the leader for the consumers, and describes them in the same way for `consumer show`, `health`, `explain` and the web UI.

use std::time::Duration;

use raftlog_client::{Client, Endpoint, Error, Options};
use raftlog_health::{
    ClusterHealth, HealthFindingKind, NodeObservation, ObservedConsumer, ObservedConsumerList,
};
use raftlog_http_api::{ConsumerJson, ConsumerQueueJson};
use raftlog_proto::v1::{Consumer, ListQueuesRequest, Queue, QueueState};
use serde::{Serialize, Serializer};
use tokio::task::JoinSet;

use crate::{diagnosis::consumer_causes, settings::common::CommandContext, terminal::text::count};

/// Number of parked queues that are shown with each consumer.
const PARKED_SHOWN_MAX: u32 = 3;

/// The consumers that a caller asks for.
#[derive(Clone, Copy)]
pub(crate) enum ConsumerSelection<'a> {
    All,
    /// The consumers whose filter has this subject, each with its progress.
    OfSubject(&'a str),
}

/// The consumers of the cluster with these nodes.
pub(crate) async fn check(
    common: &CommandContext,
    nodes: &[NodeObservation],
    wanted: ConsumerSelection<'_>,
    timeout: Duration,
) -> ObservedConsumerList {
    match ObservedConsumerList::from_statuses(&ClusterHealth::new(nodes)) {
        Some(known) => known,
        // A rejected call would be a line in the audit log.
        None if common.lacks_read => ObservedConsumerList::Unchecked(
            "that needs the permission read; `raftctl consumer list` shows them".to_owned(),
        ),
        None => fetch(common, nodes, wanted, timeout)
            .await
            .unwrap_or_else(|error| ObservedConsumerList::Unchecked(error.to_string())),
    }
}

/// Sends the request through the nodes that have responded, the leader first: a node that hangs would use up the timeout.
pub(crate) async fn fetch(
    common: &CommandContext,
    nodes: &[NodeObservation],
    wanted: ConsumerSelection<'_>,
    timeout: Duration,
) -> Result<ObservedConsumerList, Error> {
    let health = ClusterHealth::new(nodes);
    let is_member = |node: &&NodeObservation| {
        node.status
            .as_ref()
            .is_some_and(|view| health.members.contains(&view))
    };
    let mut answering: Vec<&NodeObservation> = nodes.iter().filter(is_member).collect();
    answering.sort_by_key(|node| node.number() != health.leader);
    let endpoints = answering
        .iter()
        .filter_map(|node| Endpoint::parse(node.relayed_by.as_ref().unwrap_or(&node.endpoint)).ok());
    let options = Options {
        timeout,
        ..Options::default()
    };
    let client = Client::with_credentials(endpoints.collect(), options, common.for_all_connections())?;
    list(&client, wanted).await.map(ObservedConsumerList::Checked)
}

/// The consumers by name, with their oldest parked queues.
pub(crate) async fn list(
    client: &Client,
    wanted: ConsumerSelection<'_>,
) -> Result<Vec<ObservedConsumer>, Error> {
    let listed = match wanted {
        ConsumerSelection::All => client.list_consumers().await?,
        ConsumerSelection::OfSubject(subject) => client.consumers_of_subject(subject).await?,
    };
    let mut calls = JoinSet::new();
    for consumer in listed {
        calls.spawn(with_parked(client.clone(), consumer));
    }
    let mut consumers = calls.join_all().await;
    consumers.sort_by(|a, b| a.consumer.name.cmp(&b.consumer.name));
    Ok(consumers)
}

/// A consumer that the leader has just described.
pub(crate) fn observed(consumer: Consumer) -> ObservedConsumer {
    ObservedConsumer {
        consumer,
        parked: Vec::new(),
        time_micros: raftlog_process::clock::wall().0,
    }
}

/// The same with its oldest parked queues. If they cannot be listed, the status still has their number.
pub(crate) async fn with_parked(client: Client, consumer: Consumer) -> ObservedConsumer {
    let mut observed = observed(consumer);
    if observed.status().parked > 0 {
        let request = ListQueuesRequest {
            name: observed.consumer.name.clone(),
            state: QueueState::Parked.into(),
            after_index: 0,
            limit: PARKED_SHOWN_MAX,
            failing: false,
        };
        observed.parked = client.list_queues(request).await.unwrap_or_default().queues;
    }
    observed
}

/// A line for each consumer, followed by indented lines for its parked, postponed and delayed queues.
pub(crate) fn lines(consumers: &ObservedConsumerList) -> Vec<String> {
    let mut lines = Vec::new();
    for observed in consumers.checked().unwrap_or_default() {
        lines.push(format!(
            "Consumer {}: {}",
            observed.consumer.name,
            observed.summary()
        ));
        lines.extend(parked_lines(observed).iter().map(|line| format!("  {line}")));
        lines.extend(
            consumer_causes::requested_waits(observed)
                .iter()
                .map(|line| format!("  {line}")),
        );
    }
    lines
}

/// A line for each parked queue that is shown, and one for the others.
pub(crate) fn parked_lines(observed: &ObservedConsumer) -> Vec<String> {
    let describe = |queue: &Queue| format!("parked at {}", consumer_causes::failure(queue));
    let others = u64::from(observed.status().parked).saturating_sub(observed.parked.len() as u64);
    let others = (others > 0).then(|| format!("{} not shown", count(others, "parked queue")));
    observed.parked.iter().map(describe).chain(others).collect()
}

/// A consumer in the JSON of `health` and `explain`: the object of the HTTP API, and what follows from it.
#[derive(Serialize)]
struct ConsumerHealthReport<'a> {
    #[serde(flatten)]
    consumer: ConsumerJson<'a>,
    /// `None` while the leader has served it too briefly to tell.
    has_workers: Option<bool>,
    /// The oldest.
    parked_queues: Vec<ConsumerQueueJson<'a>>,
    /// The kinds of the findings about it.
    problems: Vec<HealthFindingKind>,
}

impl<'a> ConsumerHealthReport<'a> {
    fn of(observed: &'a ObservedConsumer) -> Self {
        Self {
            consumer: ConsumerJson::of(&observed.consumer),
            has_workers: observed.has_workers(),
            parked_queues: observed.parked.iter().map(ConsumerQueueJson::of).collect(),
            problems: observed
                .findings()
                .iter()
                .map(|finding| finding.problem)
                .collect(),
        }
    }
}

/// Writes a list, or null if the consumers were not checked.
pub(crate) fn serialize<S: Serializer>(
    consumers: &ObservedConsumerList,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match consumers.checked() {
        Some(all) => serializer.collect_seq(all.iter().map(ConsumerHealthReport::of)),
        None => serializer.serialize_none(),
    }
}
