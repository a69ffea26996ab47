//! Says what is wrong with a cluster, what follows from it, and what to do. `raftctl health`, `raftctl explain` and the web UI show
//! the same findings. A problem that another finding explains gets no finding of its own.

mod consumer_causes;
mod consumers;
mod execution;
mod expiry;
mod features;
mod finding;
mod history;
mod leadership;
mod log_time;
mod members;
mod parking;
mod reachability;
mod schedules;
mod security;
mod space;
mod state;

pub use finding::{HealthFinding, HealthFindingImpact, HealthFindingKind};

use crate::{NodeObservation, cluster_health::ClusterHealth};

/// Next steps that depend on where a cluster runs, which the caller tells by its addresses.
#[derive(Clone, Copy, Debug)]
pub struct DeploymentAdvice {
    /// The end of the sentence about these nodes, none of which responds.
    pub when_unreachable: fn(&[NodeObservation]) -> &'static str,
    /// The next step for the node at this address, which is no member, if an operator manages it.
    pub when_operator_managed: fn(&str) -> Option<String>,
}

/// The findings about the feature level, the history and the clocks.
pub fn feature_findings(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> Vec<HealthFinding> {
    let mut findings = history::findings(health, advice);
    findings.extend(features::findings(health));
    findings.extend(log_time::finding(health));
    findings
}

/// Facts that are worth knowing although nothing is wrong. Each is a sentence without its period.
pub fn notes(health: &ClusterHealth<'_>) -> Vec<String> {
    [
        reachability::notes(health),
        features::notes(health),
        history::notes(health),
    ]
    .concat()
}

/// All problems of the cluster, the most important first.
pub fn findings(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> Vec<HealthFinding> {
    let mut findings = leadership::findings(health, advice);
    // Without a cluster, the states of its members say nothing more.
    if health.has_members() {
        findings.extend(members::findings(health, advice));
        findings.extend(reachability::findings(health));
        findings.extend(space::findings(health));
        findings.extend(execution::findings(health));
        findings.extend(parking::findings(health));
        findings.extend(expiry::findings(health));
        findings.extend(schedules::finding(health));
        findings.extend(security::findings(health));
        findings.extend(feature_findings(health, advice));
    }
    space::put_full_disks_first(&mut findings);
    findings.sort_by_key(|finding| {
        (
            finding.impact != HealthFindingImpact::Unavailable,
            finding.problem != HealthFindingKind::HistoryLost,
        )
    });
    findings
}
