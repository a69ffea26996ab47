//! Members that cannot be reached from here, and are not down.

use super::{Finding, Impact, Problem};
use crate::{
    observation::{Hidden, Observation},
    situation::Situation,
    words,
};

/// Endpoints that do not answer, although their members work.
pub(super) fn findings(situation: &Situation<'_>) -> Vec<Finding> {
    let given = situation.nodes.iter().filter(|node| !node.is_found);
    let working = given.filter(|node| node.through.is_some() || node.hidden.is_some());
    let finding = |node: &Observation| {
        let number = node.number()?;
        Some(Finding {
            problem: Problem::WrongEndpoint,
            impact: Impact::Degraded,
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
pub(super) fn notes(situation: &Situation<'_>) -> Vec<String> {
    let note = |is_meant: &dyn Fn(&Observation) -> bool, end: &str| {
        let meant = situation.nodes.iter().filter(|node| is_meant(node));
        let numbers: Vec<u32> = meant.filter_map(Observation::number).collect();
        let names = words::sentence(&words::nodes(&numbers));
        (!numbers.is_empty()).then(|| format!("{names} cannot be reached from here, and {end}"))
    };
    let through = situation.nodes.iter().find_map(|node| node.through.as_ref());
    let relayed = through.and_then(|through| {
        note(
            &|node| node.through.is_some(),
            &format!("answered through {through}"),
        )
    });
    let hidden = Hidden::ALL
        .into_iter()
        .filter_map(|hidden| note(&|node| node.hidden == Some(hidden), hidden.describe()));
    relayed.into_iter().chain(hidden).collect()
}
