//! Certificates and access rules that are not in force.

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{cluster_health::ClusterHealth, words};

pub(super) fn findings(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let mut problems = health.members.iter().map(|view| &view.security_problem);
    let problem = problems.find(|problem| !problem.is_empty())?;
    let nodes = health.nodes_with(|view| !view.security_problem.is_empty());
    Some(HealthFinding {
        problem: HealthFindingKind::SecurityFiles,
        impact: HealthFindingImpact::Degraded,
        cause: format!(
            "Certificates or access rules of {} are not in force: {problem}",
            words::nodes(&nodes)
        ),
        nodes,
        consequence: "Clients are accepted and refused as before the change, and a restart may fail"
            .to_owned(),
        next: "correct the file; the node reads it again by itself".to_owned(),
    })
}
