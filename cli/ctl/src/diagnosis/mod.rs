//! Finds what is wrong with a cluster, what follows from it, and what to do.
//!
//! [`Situation`] judges the status of all members, [`findings`] and [`locate`] are pure functions of it. `health`, `explain`
//! and the live page show the same findings.

pub(crate) mod dead_letters;
mod execution;
mod features;
mod finding;
mod leadership;
mod log_time;
mod members;
mod operation;
mod parking;
mod security;
mod sight;
mod situation;
mod space;
#[cfg(test)]
pub(crate) mod tests;
mod words;

pub(crate) use features::{findings as feature_findings, holdback};
pub(crate) use finding::{Finding, Impact};
pub(crate) use operation::{Location, State, locate};
pub(crate) use security::SECURITY_FILES;
pub(crate) use situation::{Situation, fails_to_reach};
pub(crate) use words::continued;

/// What is worth knowing although nothing is wrong. Each is a sentence without its period.
pub(crate) fn notes(situation: &Situation<'_>) -> Vec<String> {
    [sight::notes(situation), features::notes(situation)].concat()
}

/// All that is wrong, the most important first.
pub(crate) fn findings(situation: &Situation<'_>) -> Vec<Finding> {
    let mut findings = leadership::findings(situation);
    // Without a cluster, the states of its members say nothing more.
    if situation.has_members() {
        findings.extend(members::findings(situation));
        findings.extend(sight::findings(situation));
        findings.extend(space::findings(situation));
        findings.extend(execution::findings(situation));
        findings.extend(parking::findings(situation));
        findings.extend(security::findings(situation));
        findings.extend(features::findings(situation));
    }
    space::put_full_disks_first(&mut findings);
    findings.sort_by_key(|finding| finding.impact != Impact::Unavailable);
    findings
}
