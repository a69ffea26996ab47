//! Collects the state of a cluster for the web UI.

use raftlog_health::{
    ClusterHealth, HealthFinding, HealthFindingImpact, NodeObservation, member, status_json,
};
use raftlog_proto::v1::NodeStatus;
use raftlog_web_ui::{
    UiClusterState, UiHealthFinding, UiMember, UiOperation, UiOperationDetails, UiStateSource,
};

use super::{
    RESPONSE_TIMEOUT, consumers,
    operations::{OperationLookupOutcome, UiOperationReader},
    read_probe::ReadLatencyProbe,
};
use crate::{
    cluster::{parking, status_collector::ClusterStatusCollector},
    diagnosis::location::{OperationLifecycleStage, locate},
    operation::attributes,
    settings::common::CommandContext,
    terminal::{advice, failure::CliError, text},
};

/// Maximum number of bytes of an operation that the web UI shows.
const CONTENT_BYTES_MAX: usize = 64 << 10;

pub(super) struct UiStateCollector {
    status_collector: ClusterStatusCollector,
    common: CommandContext,
    operations: UiOperationReader,
    read_probe: ReadLatencyProbe,
    consumers: consumers::ConsumerStatusCache,
}

impl UiStateCollector {
    pub(super) fn new(common: &CommandContext) -> Result<Self, CliError> {
        Ok(Self {
            status_collector: ClusterStatusCollector::new(common, RESPONSE_TIMEOUT)?,
            common: common.clone(),
            operations: UiOperationReader::new(common)?,
            read_probe: ReadLatencyProbe::new(common),
            consumers: consumers::ConsumerStatusCache::default(),
        })
    }

    async fn search(&self, prefix: &str) -> anyhow::Result<Vec<UiOperation>> {
        let nodes = self.nodes().await;
        // This fails if the web UI may not read operations.
        self.operations.replicators(&nodes).await?;
        let mut operations = self.operations.matching(prefix).await?;
        add_states(&self.common, &mut operations, &ClusterHealth::new(&nodes)).await;
        Ok(operations)
    }

    async fn nodes(&self) -> Vec<NodeObservation> {
        self.status_collector.nodes().await
    }
}

impl UiStateSource for UiStateCollector {
    async fn cluster(&self) -> UiClusterState {
        let nodes = self.nodes().await;
        let replicators = self.operations.replicators(&nodes).await;
        let unreadable = replicators.as_ref().err().map(|error| format!("{error:#}"));
        let replicators = replicators.unwrap_or_default();
        let (mut operations, read, consumers) = tokio::join!(
            self.operations.latest(&replicators),
            self.read_probe.measure(&nodes, &replicators),
            self.consumers.latest(&self.common, &nodes)
        );
        let health = ClusterHealth::new(&nodes);
        add_states(&self.common, &mut operations, &health).await;
        let findings = raftlog_health::findings(&health, advice::IN_FINDINGS);
        let unavailable = findings
            .iter()
            .any(|finding| finding.impact != HealthFindingImpact::Notice)
            && !health.is_available();
        let findings = findings.into_iter().chain(consumers.findings()).map(finding);

        let is_behind_one_address = self.common.endpoints.len() == 1 && nodes.len() > 1;
        let members = nodes.iter().map(|node| {
            let own = is_behind_one_address
                .then(|| own_address(node, &health))
                .flatten();
            member(node, own.unwrap_or(&node.endpoint).clone(), &health)
        });
        UiClusterState {
            name: self.common.name.clone(),
            id: health.clusters.first().copied().map(text::id),
            unavailable,
            leader: health.leader,
            term: health.term,
            voters: health.voters,
            read_microseconds: read.and_then(|duration| u64::try_from(duration.as_micros()).ok()),
            findings: findings.collect(),
            members: members.collect(),
            operations,
            unreadable,
            consumers: consumers
                .checked()
                .unwrap_or_default()
                .iter()
                .map(consumers::listed)
                .collect(),
            consumers_unchecked: consumers.note(),
        }
    }

    async fn operation(&self, index: u64) -> UiOperationDetails {
        let nodes = self.nodes().await;
        let replicators = self.operations.replicators(&nodes).await.unwrap_or_default();
        let found = self.operations.content(&replicators, index).await;
        let expired = matches!(found, Some(OperationLookupOutcome::Expired));
        let read = match found {
            Some(OperationLookupOutcome::Kept(operation)) => Some(*operation),
            Some(OperationLookupOutcome::Expired) | None => None,
        };
        let health = ClusterHealth::new(&nodes);
        let mut location = locate(index, &health, &[], None);
        // Without replicators, the web UI may not read operations.
        if !replicators.is_empty() && location.is_in_doubt(&health) {
            let listing = parking::find(&self.common, &health, vec![index], RESPONSE_TIMEOUT).await;
            location.add_listing(&listing, &health);
        }
        UiOperationDetails {
            index,
            state: location.state.name().to_owned(),
            explanation: location.text,
            persisted_on: location.persisted_on,
            executed_on: location.executed_on,
            skipped_on: location.skipped_on,
            parked_on: location.parked_on,
            unknown_on: location.unknown_on,
            term: read.as_ref().map(|read| read.term),
            bytes: read.as_ref().map(|read| read.data.len()),
            content: read
                .as_ref()
                .map(|read| text::with_lines(&read.data, CONTENT_BYTES_MAX)),
            time: read.as_ref().and_then(|read| attributes::time(read.time_micros)),
            subject: read.as_ref().map(|read| read.subject.clone()),
            submitter: read.as_ref().map(|read| read.submitter.clone()),
            erased: read.as_ref().is_some_and(|read| read.erased),
            expired,
            headers: read.map(|read| read.headers),
        }
    }

    async fn matching(&self, prefix: &str) -> anyhow::Result<Vec<UiOperation>> {
        self.search(prefix).await
    }
}

pub(super) fn finding(finding: HealthFinding) -> UiHealthFinding {
    UiHealthFinding {
        problem: finding.problem.to_string(),
        cause: finding.cause,
        consequence: finding.consequence,
        next: finding.next,
    }
}

async fn add_states(common: &CommandContext, operations: &mut [UiOperation], health: &ClusterHealth<'_>) {
    let locations = operations
        .iter()
        .map(|operation| locate(operation.index, health, &[], None));
    let locations: Vec<_> = locations.collect();
    let unknown = locations
        .iter()
        .filter(|it| it.state == OperationLifecycleStage::OutcomeUnknown);
    let unknown: Vec<u64> = unknown.map(|it| it.index).collect();
    // The leader's replicator knows what earlier leaders have done. Members that may be down would block the web UI.
    let listing = if !unknown.is_empty() && health.leader.is_some() && parking::is_on_leader(health) {
        parking::find(common, health, unknown, RESPONSE_TIMEOUT).await
    } else {
        parking::ParkedOperationListing::default()
    };
    for (operation, mut location) in operations.iter_mut().zip(locations) {
        location.add_listing(&listing, health);
        let state = match location.state {
            // A replicator has returned the operation, so it is committed. The statuses of the nodes are only older than that response.
            OperationLifecycleStage::Unknown
            | OperationLifecycleStage::NotAppended
            | OperationLifecycleStage::Appended => OperationLifecycleStage::Committed,
            state => state,
        };
        state.name().clone_into(&mut operation.state);
    }
}

/// An address that stays with a member while a load balancer changes its backend. The web UI tells members apart by their addresses.
fn own_address<'a>(node: &'a NodeObservation, health: &ClusterHealth<'_>) -> Option<&'a String> {
    let (client, peer) = match (&node.status, &node.unreachable_member) {
        (Some(view), _) => (&view.client_address, &view.peer_address),
        (None, member) => member.as_ref().map(|it| (&it.client_address, &it.peer_address))?,
    };
    let listed = member::configuration(health.members.first()?).iter();
    let is_shared = listed.filter(|member| member.client_address == *client).count() > 1;
    Some(if is_shared { peer } else { client })
}

fn member(node: &NodeObservation, address: String, health: &ClusterHealth<'_>) -> UiMember {
    match &node.status {
        Some(view) => UiMember {
            contact_milliseconds: health.last_contact(view.member_id),
            ..reachable_member(address, view)
        },
        None => UiMember {
            address,
            error: Some(match node.liveness_evidence {
                None => node.error().to_owned(),
                Some(hidden) => format!("out of sight: {}", hidden.describe()),
            }),
            hidden: node.liveness_evidence.is_some(),
            node: node.unreachable_node,
            ..UiMember::default()
        },
    }
}

fn reachable_member(address: String, view: &NodeStatus) -> UiMember {
    UiMember {
        address,
        error: None,
        hidden: false,
        node: Some(view.node),
        role: status_json::role(view).to_owned(),
        term: view.term,
        contact_milliseconds: None,
        ready: view.ready,
        reason: view.reason.clone(),
        last: view.last_index,
        persisted: view.persisted_index,
        committed: view.commit_index,
        executed: member::executed_index(view),
        executes: !member::defers_execution_to_leader(view),
        skipped: member::executor(view).map_or(0, |executor| executor.skipped_operations),
        parked: member::parking(view).map_or(0, |parked| parked.operations),
        committed_batches: view.committed_batches,
        commit_microseconds: view.commit_microseconds,
        disk_bytes: view.disk_bytes,
        disk_free_bytes: view.disk_free_bytes,
        version: crate::terminal::text::version(&view.version, &view.git_commit),
    }
}
