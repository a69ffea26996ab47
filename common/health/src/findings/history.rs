//! Members that lack history or have a damaged chunk, and the number and size of the replicas.

use raftlog_proto::v1::{HistoryState, KeptHistory, NodeStatus};

use super::{DeploymentAdvice, HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{MemberLogHistoryStatuses, cluster_health::ClusterHealth, history, member, words};

pub(super) fn findings(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> Vec<HealthFinding> {
    let copies = health.history_replicas();
    let mut findings = Vec::from_iter(lost(&copies));
    for status in health.members.iter().filter(|status| !member::is_removed(status)) {
        let replacement = replacement(status, &copies, advice);
        findings.extend(damaged(status, &replacement));
        findings.extend(incomplete(status, &replacement));
    }
    findings
}

fn lost(copies: &MemberLogHistoryStatuses<'_>) -> Option<HealthFinding> {
    if !copies.is_lost() {
        return None;
    }
    let unknown = copies.unknown();
    let (cause, first_step) = if unknown.is_empty() {
        let step = if copies.may_complete_each_other() {
            "add a member, which copies each operation from a member that has it intact"
        } else {
            "put back a replicator's directory that has the history"
        };
        ("No member has the whole history", step.to_owned())
    } else {
        (
            "No member is known to have the whole history",
            format!(
                "bring back node and replicator of {}, which may have it",
                words::nodes(&unknown)
            ),
        )
    };
    Some(HealthFinding {
        problem: HealthFindingKind::HistoryLost,
        impact: HealthFindingImpact::Degraded,
        nodes: Vec::new(),
        cause: cause.to_owned(),
        consequence: "Reads of the missing operations fail, and members that lack them are not ready"
            .to_owned(),
        next: format!(
            "delete nothing, and {first_step}; otherwise restore the cluster from its archive with `raftctl archive restore --from URL \
             --data-dir DIRECTORY --id 1`, or let the history begin later with `raftctl history accept-loss`"
        ),
    })
}

/// How to give a member the history again. A replicator that keeps its directory would also keep its damage.
fn replacement(
    status: &NodeStatus,
    copies: &MemberLogHistoryStatuses<'_>,
    advice: DeploymentAdvice,
) -> String {
    let node = status.node;
    if copies.whole().iter().all(|whole| *whole == node) {
        return format!(
            "keep the data of node {node}, because `raftctl status` shows no other member with the whole history; see \
             docs/operating/history.md"
        );
    }
    match (advice.when_operator_managed)(&status.client_address) {
        Some(operator) => {
            format!(
                "while all other pods are ready, delete the PVC of node {node} and then its pod; {operator}"
            )
        }
        None => format!(
            "start a new node and a new replicator, both with an empty directory, and run `raftctl member replace {node} \
             HOST:PORT`"
        ),
    }
}

fn damaged(status: &NodeStatus, replacement: &str) -> Option<HealthFinding> {
    let kept = history::kept(status).filter(|_| history::is_damaged(status))?;
    let first = kept.damaged_first;
    let last = kept.damaged_last;
    let consequence = if kept.erasure_blocked {
        "Reads of these operations fail there, and an erasure cannot finish, so its data stay on that disk"
    } else {
        "Reads of these operations fail there"
    };
    Some(HealthFinding {
        problem: HealthFindingKind::ChunkDamaged,
        impact: HealthFindingImpact::Degraded,
        nodes: vec![status.node],
        cause: format!(
            "The replicator of node {} has a damaged or missing chunk: {}, with the operations {first} to {last}",
            status.node,
            history::chunk_file(first, last)
        ),
        consequence: consequence.to_owned(),
        next: format!(
            "see the cause in that replicator's log. If the file is corrupt or missing, check the disk, and put the file back from a backup \
             of this member; otherwise {replacement}"
        ),
    })
}

fn incomplete(status: &NodeStatus, replacement: &str) -> Option<HealthFinding> {
    let history = status.history?;
    let node = status.node;
    let reached = history.copied_through;
    let (problem, cause, next) = match history.state() {
        HistoryState::Copying => (
            HealthFindingKind::HistoryCopying,
            format!(
                "Node {node} copies the history, and has reached operation {reached} of {}",
                history.copy_target
            ),
            "wait with `raftctl health --wait`".to_owned(),
        ),
        HistoryState::CopyStalled => (
            HealthFindingKind::HistoryLacking,
            format!("Node {node} lacks the history after operation {reached}, and no other member sends it"),
            format!(
                "check that node {node} reaches a member that has it; if the copy does not continue, {replacement}"
            ),
        ),
        HistoryState::Lacking => (
            HealthFindingKind::HistoryLacking,
            format!("The replicator of node {node} lacks a part of the history, or does not keep it"),
            format!(
                "start that replicator without a cap, and with its own directory; if that does not help, {replacement}"
            ),
        ),
        _ => return None,
    };
    Some(HealthFinding {
        problem,
        impact: HealthFindingImpact::Degraded,
        nodes: vec![node],
        cause,
        consequence: "The member is not ready, and counts as no copy of the history".to_owned(),
        next,
    })
}

/// The number of replicas and their size.
pub(super) fn notes(health: &ClusterHealth<'_>) -> Vec<String> {
    let copies = health.history_replicas();
    if copies.first_index().is_none() {
        return Vec::new();
    }
    let whole = copies.whole().len();
    let unknown = match copies.unknown().as_slice() {
        [] => String::new(),
        nodes => format!(", and that of {} was not checked", words::nodes(nodes)),
    };
    let count = format!(
        "{whole} of {} {} the whole history{unknown}",
        words::count(health.configuration.len() as u64, "member"),
        words::pluralize(whole, "has", "have"),
    );
    // Until the first chunk, the history is small, and there is nothing to scrub.
    let mut kept = health.members.iter().filter_map(|status| history::kept(status));
    let has_chunks = kept.any(|kept| kept.chunk_bytes > 0);
    std::iter::once(count)
        .chain(size_note(health).filter(|_| has_chunks))
        .chain(scrub_note(health).filter(|_| has_chunks))
        .chain(erasure_note(health))
        .collect()
}

/// Says when the chunks were last checked, because later damage is not known.
fn scrub_note(health: &ClusterHealth<'_>) -> Option<String> {
    let times = health
        .members
        .iter()
        .filter_map(|status| Some((status.node, history::kept(status)?.scrub_time_micros)));
    let (nodes, times): (Vec<_>, Vec<_>) = times.filter(|(_, time)| *time > 0).unzip();
    let oldest = words::rfc3339(times.into_iter().min()?)?;
    Some(format!(
        "The chunks of {} were last scrubbed at {oldest} or later; `raftctl verify` checks them now",
        words::nodes(&nodes)
    ))
}

/// Describes the member that is furthest behind with erasures, if there are any.
fn erasure_note(health: &ClusterHealth<'_>) -> Option<String> {
    let progress = health.members.iter().filter_map(|status| {
        let kept = history::kept(status)?;
        Some((status.history?.erased_through, status.node, kept.last_erasure))
    });
    let last = progress
        .clone()
        .map(|(.., last)| last)
        .max()
        .filter(|last| *last > 0)?;
    let (through, node, _) = progress.min()?;
    let state = if through < last {
        format!("node {node} has erased only through index {through}")
    } else {
        "the members that report have carried it out".to_owned()
    };
    Some(format!(
        "The last erasure has index {last}, and {state}; `raftctl erase status` checks for other copies"
    ))
}

/// Describes the member whose history takes most space. During a migration, that member has most left to do.
fn size_note(health: &ClusterHealth<'_>) -> Option<String> {
    let sizes = health.members.iter().filter_map(|status| {
        let kept = history::kept(status)?;
        let logs = kept.log_bytes.saturating_add(status.history?.node_log_bytes);
        Some((logs.saturating_add(kept.chunk_bytes), status.node, kept))
    });
    let (bytes, node, kept) = sizes.clone().max_by_key(|(bytes, ..)| *bytes)?;
    let KeptHistory {
        sealed_through,
        kept_through,
        chunk_bytes,
        ..
    } = kept;
    let unverified = sizes.filter(|(.., kept)| kept.unverified_bytes > 0);
    let unverified: Vec<u32> = unverified.map(|(_, node, _)| node).collect();
    let check = match unverified.as_slice() {
        [] => String::new(),
        nodes => format!("; the check for damage still runs on {}", words::nodes(nodes)),
    };
    Some(format!(
        "History takes up to {} on a member: node {node} has sealed the operations up to {sealed_through} of {kept_through} into {} of \
         chunks, and the rest is in logs{check}",
        words::bytes(bytes),
        words::bytes(chunk_bytes)
    ))
}
