//! State machines whose state is not what it should be.

use std::collections::BTreeSet;

use raftlog_proto::v1::NodeStatus;

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{cluster_health::ClusterHealth, member, words};

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let rules = [
        dropped_values,
        changed_results,
        minority_results,
        differing_outputs,
    ];
    rules.iter().filter_map(|rule| rule(health)).collect()
}

/// The nodes that report an operation, and the first of these operations.
fn reporting(health: &ClusterHealth<'_>, index: fn(&NodeStatus) -> Option<u64>) -> Option<(Vec<u32>, u64)> {
    let reports = health
        .members
        .iter()
        .filter_map(|view| Some((view.node, index(view)?)));
    let (nodes, indexes): (Vec<u32>, Vec<u64>) = reports.unzip();
    Some((nodes, indexes.into_iter().min()?))
}

fn machines_of(nodes: &[u32]) -> String {
    format!(
        "The {} of {}",
        words::pluralize(nodes.len(), "state machine", "state machines"),
        words::nodes(nodes)
    )
}

fn dropped_values(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let views = health
        .members
        .iter()
        .filter(|view| !member::dropped_fields(view).is_empty());
    let nodes: Vec<u32> = views.clone().map(|view| view.node).collect();
    let fields: BTreeSet<&str> = views
        .flat_map(|view| member::dropped_fields(view))
        .map(String::as_str)
        .collect();
    let fields = Vec::from_iter(fields).join(",");
    (!nodes.is_empty()).then(|| HealthFinding {
        problem: HealthFindingKind::ValuesDropped,
        impact: HealthFindingImpact::Execution,
        cause: format!("{} dropped stored values of {fields} from a snapshot", machines_of(&nodes)),
        nodes,
        consequence: "The state there lacks these values. Such a member postpones its snapshots while another is sound; otherwise its \
                      next snapshot loses them".to_owned(),
        next: format!(
            "run a version of the state machine that reads them, and replace the member if the report stays while another has \
             the values; to accept the loss, start it with STATE_MACHINE_ACCEPT_DROPPED={fields}"
        ),
    })
}

/// State machines that have rebuilt their state by other rules than those that gave the acknowledged results.
fn changed_results(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let (nodes, index) = reporting(health, member::changed_result)?;
    Some(HealthFinding {
        problem: HealthFindingKind::ResultsChanged,
        impact: HealthFindingImpact::Execution,
        cause: format!(
            "{} applied operations again with other results than before, first operation {index}",
            machines_of(&nodes)
        ),
        nodes,
        consequence: "The state there no longer matches the results that clients were given".to_owned(),
        next: format!(
            "run the previous version of the state machine again, or find out why it is not deterministic at the operation that \
             `raftctl get {index}` shows; to accept the new results, restart `raft-replicator` there"
        ),
    })
}

fn minority_results(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let (nodes, index) = reporting(health, member::minority_result)?;
    Some(HealthFinding {
        problem: HealthFindingKind::ResultsDiffer,
        impact: HealthFindingImpact::Execution,
        cause: format!(
            "{} gave another result than the majority for operation {index}",
            machines_of(&nodes)
        ),
        nodes,
        consequence: "The state there has diverged, so other members answer queries and lead".to_owned(),
        next: "run the same version of the state machine everywhere, and then `raftctl verify`".to_owned(),
    })
}

fn differing_outputs(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let (nodes, index) = reporting(health, member::differing_output)?;
    Some(HealthFinding {
        problem: HealthFindingKind::OutputsDiffer,
        impact: HealthFindingImpact::Execution,
        cause: format!(
            "{} emitted other outputs than the log has, first at operation {index}",
            machines_of(&nodes)
        ),
        nodes,
        consequence:
            "While such a node leads, outputs that its version has added are appended for old operations too"
                .to_owned(),
        next: format!(
            "run the version of the state machine that has emitted what `raftctl get {index}` shows; to accept the new outputs, start it \
             with STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH set to the commit index"
        ),
    })
}
