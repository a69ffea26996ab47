//! Says what is wrong with a cluster, what follows from it, and what to do. `raftctl health`, `raftctl explain` and the live page show
//! the same findings. A problem that another finding explains gets no finding of its own.

mod consumer_causes;
mod consumers;
mod execution;
mod features;
mod finding;
mod history;
mod leadership;
mod log_time;
mod members;
mod parking;
mod security;
mod sight;
mod space;
mod state;

pub use finding::{Finding, Impact, Problem};

use crate::situation::Situation;

/// Next steps that depend on where a cluster runs, which the caller tells by its addresses.
#[derive(Clone, Copy, Debug)]
pub struct Advice {
    /// The end of the sentence about these endpoints, none of which answers.
    pub without_answer: fn(&[&str]) -> &'static str,
    /// The next step for the node at this address, which is no member, if an operator manages it.
    pub of_the_operator: fn(&str) -> Option<String>,
}

/// The findings about the feature level, the history and the clocks.
pub fn feature_findings(situation: &Situation<'_>, advice: Advice) -> Vec<Finding> {
    let mut findings = history::findings(situation, advice);
    findings.extend(features::findings(situation));
    findings.extend(log_time::finding(situation));
    findings
}

/// Facts that are worth knowing although nothing is wrong. Each is a sentence without its period.
pub fn notes(situation: &Situation<'_>) -> Vec<String> {
    [
        sight::notes(situation),
        features::notes(situation),
        history::notes(situation),
    ]
    .concat()
}

/// All problems of the cluster, the most important first.
pub fn findings(situation: &Situation<'_>, advice: Advice) -> Vec<Finding> {
    let mut findings = leadership::findings(situation, advice);
    // Without a cluster, the states of its members say nothing more.
    if situation.has_members() {
        findings.extend(members::findings(situation, advice));
        findings.extend(sight::findings(situation));
        findings.extend(space::findings(situation));
        findings.extend(execution::findings(situation));
        findings.extend(parking::findings(situation));
        findings.extend(security::findings(situation));
        findings.extend(feature_findings(situation, advice));
    }
    space::put_full_disks_first(&mut findings);
    findings.sort_by_key(|finding| {
        (
            finding.impact != Impact::Unavailable,
            finding.problem != Problem::HistoryLost,
        )
    });
    findings
}
