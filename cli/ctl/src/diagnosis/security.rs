//! Certificates and access rules that are not in force.

use crate::diagnosis::{
    finding::{Finding, Impact},
    situation::Situation,
    words,
};

pub(crate) const SECURITY_FILES: &str = "security-files";

pub(crate) fn findings(situation: &Situation<'_>) -> Option<Finding> {
    let affected = || {
        situation
            .members
            .iter()
            .filter(|view| !view.security_problem.is_empty())
    };
    let problem = &affected().next()?.security_problem;
    let nodes: Vec<u32> = affected().map(|view| view.node).collect();
    Some(Finding {
        problem: SECURITY_FILES,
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
