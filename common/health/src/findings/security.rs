//! Certificates and access rules that are not in force.

use super::{Finding, Impact, Problem};
use crate::{situation::Situation, words};

pub(super) fn findings(situation: &Situation<'_>) -> Option<Finding> {
    let mut problems = situation.members.iter().map(|view| &view.security_problem);
    let problem = problems.find(|problem| !problem.is_empty())?;
    let nodes = situation.nodes_with(|view| !view.security_problem.is_empty());
    Some(Finding {
        problem: Problem::SecurityFiles,
        impact: Impact::Degraded,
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
