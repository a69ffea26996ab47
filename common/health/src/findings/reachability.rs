//! Members that cannot be reached from here, and are not down.

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::ClusterHealth,
    observation::{LivenessEvidence, NodeObservation},
    words,
};

/// Endpoints that do not respond, although their members work.
pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let given = health.nodes.iter().filter(|node| !node.is_discovered);
    let working = given.filter(|node| node.relayed_by.is_some() || node.liveness_evidence.is_some());
    let finding = |node: &NodeObservation| {
        let number = node.number()?;
        Some(HealthFinding {
            problem: HealthFindingKind::WrongEndpoint,
            impact: HealthFindingImpact::Degraded,
            nodes: vec![number],
            cause: format!(
                "Node {number} answers other members, but not this host at {}",
                node.endpoint
            ),
            consequence: "Clients on this host have to use the other nodes".to_owned(),
            next: "check the network from here to that address, or remove it from --endpoints".to_owned(),
        })
    };
    working.filter_map(finding).collect()
}

/// Says what was not checked, or only through another member. Each is a sentence without its period.
pub(super) fn notes(health: &ClusterHealth<'_>) -> Vec<String> {
    let note = |is_meant: &dyn Fn(&NodeObservation) -> bool, end: &str| {
        let meant = health.nodes.iter().filter(|node| is_meant(node));
        let numbers: Vec<u32> = meant.filter_map(NodeObservation::number).collect();
        let names = words::capitalize(&words::nodes(&numbers));
        (!numbers.is_empty()).then(|| format!("{names} cannot be reached from here, and {end}"))
    };
    let through = health.nodes.iter().find_map(|node| node.relayed_by.as_ref());
    let relayed = through.and_then(|through| {
        note(
            &|node| node.relayed_by.is_some(),
            &format!("answered through {through}"),
        )
    });
    let hidden = LivenessEvidence::ALL
        .into_iter()
        .filter_map(|hidden| note(&|node| node.liveness_evidence == Some(hidden), hidden.describe()));
    relayed.into_iter().chain(hidden).collect()
}
