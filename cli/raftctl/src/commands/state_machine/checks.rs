//! The order of the checks, and those that neither kill nor restore. Each check changes one thing compared with the first instance, so a
//! difference shows which rule is broken.

use std::time::Duration;

use anyhow::bail;

use super::{
    TestArgs,
    input::Input,
    instance::Instances,
    kills::{self, State},
    reference::{Reference, is_alike},
    report::{Blame as _, Broken, Report, Rule},
    restores, upgrade,
};
use crate::text::quote;

/// The second instance applies each operation at least this much later than the first, so that a clock with whole seconds differs.
const LATER: Duration = Duration::from_millis(1_050);
/// A query follows each of this many operations.
const QUERIES_MAX: u64 = 256;
const LARGE_BATCH: u64 = 1_000;

/// `previous` starts the version from which the state machine is upgraded, if that is checked.
pub(super) async fn run(
    instances: &Instances,
    previous: Option<&Instances>,
    input: &Input,
    arguments: &TestArgs,
    report: &mut Report,
) {
    if previous.is_none() {
        report.omit(Rule::Upgrade);
    }
    let Some(reference) = Box::pin(basics(instances, input, arguments, report)).await else {
        return;
    };
    if let Some(previous) = previous {
        report.doing("upgrading from the previous version");
        let upgraded = Box::pin(upgrade::check(
            previous,
            instances,
            input,
            reference.has_results(),
        ))
        .await;
        if report.record(Rule::Upgrade, upgraded) == Some(false) {
            let why = "only positions could be compared: return results, or give --queries";
            report.skip(Rule::Upgrade, why);
        }
        if instances.has_timed_out() {
            return;
        }
    }
    report.doing("reconnecting");
    let reconnects = report.record(Rule::Reconnection, reconnection(instances, &reference).await);
    if instances.has_timed_out() {
        return;
    }
    report.doing("killing");
    let killed = Box::pin(kills::check(instances, &reference, arguments.kills)).await;
    let state = report.record(Rule::Position, killed);
    match state {
        Some(State::Stored) => drop(report.record(Rule::Durability, Ok(()))),
        Some(State::InMemory) => {
            for rule in [Rule::Durability, Rule::RestoreDurable] {
                report.skip(rule, "its state is in memory");
            }
        }
        None => {}
    }
    // A restore is followed by a new stream.
    if reconnects.is_some() && !instances.has_timed_out() {
        report.doing("restoring");
        Box::pin(restores::check(instances, &reference, state, report)).await;
    }
}

/// The checks without which no comparison means anything. Returns the first instance if their rules hold.
async fn basics<'a>(
    instances: &'a Instances,
    input: &'a Input,
    arguments: &TestArgs,
    report: &mut Report,
) -> Option<Reference<'a>> {
    report.doing("starting");
    let first = report.record(Rule::Start, instances.start().await)?;
    let knows_outputs = first.knows_outputs;
    if !knows_outputs {
        report.omit(Rule::Outputs);
    }
    report.doing("applying the operations");
    let mut reference = report.record(Rule::Apply, Reference::record(first, input).await)?;
    report.operations = reference.last();
    report.record(Rule::Snapshot, Ok(()));
    if reference.has_deadlines() {
        report.record(Rule::Timers, Ok(()));
    } else {
        report.skip(Rule::Timers, "it has reported no deadline");
    }
    if reference.has_outputs() {
        report.record(Rule::Outputs, Ok(()));
    } else if knows_outputs {
        report.skip(Rule::Outputs, "it has emitted none");
    }
    report.doing("applying them to other instances");
    let snapshots = if !arguments.opaque_snapshots && reference.has_text_snapshots() {
        Snapshots::Compared
    } else {
        Snapshots::Ignored
    };
    let is_repeatable = report.record(
        Rule::Determinism,
        determinism(instances, &reference, snapshots).await,
    )?;
    reference.compares_snapshots =
        report.record(Rule::Batches, batches(instances, &reference, is_repeatable).await)?;
    report.compared = reference.compared();
    report.record(Rule::Queries, queries(instances, &reference, input).await)?;
    Some(reference)
}

/// Whether the check of determinism compares snapshots too. Only snapshots that are text can be compared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Snapshots {
    Compared,
    Ignored,
}

/// Applies the same log as the first instance got, but later and on another member. Returns whether the snapshots were compared and are
/// alike.
async fn determinism(
    instances: &Instances,
    reference: &Reference<'_>,
    snapshots: Snapshots,
) -> Result<bool, Broken> {
    let compares_snapshots = snapshots == Snapshots::Compared;
    let mut second = instances.start().await?;
    tokio::time::sleep_until((reference.finished + LATER).into()).await;
    let compare = async {
        for checkpoint in reference.checkpoints.iter().filter(|_| compares_snapshots) {
            reference.follow(&mut second, checkpoint.index, 1).await?;
            let snapshot = second.snapshot().await?;
            if is_alike(&snapshot, &checkpoint.snapshot) {
                continue;
            }
            // The difference belongs to the state only if a restore carries it over. Otherwise the snapshots may differ only in something
            // like the name of the member.
            let restored = second
                .restore(checkpoint.index, checkpoint.snapshot.len(), &checkpoint.snapshot)
                .await;
            if restored.is_ok()
                && second
                    .snapshot()
                    .await
                    .is_ok_and(|again| is_alike(&again, &checkpoint.snapshot))
            {
                reference.compare_snapshot(&snapshot, checkpoint).await?;
            }
            return Ok(None);
        }
        reference.follow(&mut second, reference.last(), 1).await?;
        anyhow::Ok(Some(compares_snapshots))
    };
    match compare
        .await
        .blame_when(Rule::Determinism, "on a second instance,")?
    {
        Some(is_alike) => Ok(is_alike),
        // The restore has ended the comparison of results.
        None => Box::pin(determinism(instances, reference, Snapshots::Ignored)).await,
    }
}

/// Applies the log in large batches. Returns whether the snapshots are alike here too.
async fn batches(
    instances: &Instances,
    reference: &Reference<'_>,
    mut are_alike: bool,
) -> Result<bool, Broken> {
    let mut instance = instances.start().await?;
    let compare = async {
        for checkpoint in &reference.checkpoints {
            reference
                .follow(&mut instance, checkpoint.index, LARGE_BATCH)
                .await?;
            are_alike = are_alike && is_alike(&instance.snapshot().await?, &checkpoint.snapshot);
        }
        anyhow::Ok(are_alike)
    };
    compare.await.blame_when(Rule::Batches, "in large batches,")
}

/// Sends a query after each operation. Without a file of queries, the operations serve as queries, which it may refuse.
async fn queries(instances: &Instances, reference: &Reference<'_>, input: &Input) -> Result<(), Broken> {
    let operations = input.operations.iter().map(|operation| &operation.data);
    let operations =
        operations.filter(|data| input.queries.is_empty() && data.len() <= raftlog_proto::QUERY_BYTES_MAX);
    let queries = input.queries.iter().chain(operations).cycle();
    let mut instance = instances.start().await?;
    let compare = async {
        for (query, index) in queries.zip(1..=reference.last().min(QUERIES_MAX)) {
            reference.follow(&mut instance, index, 1).await?;
            if let Ok(answer) = instance.query(query).await?
                && answer.applied_index != index
            {
                let query = quote(query);
                let reported = answer.applied_index;
                bail!("the answer to {query} after operation {index} has the index {reported}");
            }
        }
        reference.finish(&mut instance).await
    };
    compare
        .await
        .blame_when(Rule::Queries, "with queries between the operations,")
}

/// Opens a new stream at each checkpoint, while the old stream still looks alive.
async fn reconnection(instances: &Instances, reference: &Reference<'_>) -> Result<(), Broken> {
    let mut instance = instances.start().await?;
    let compare = async {
        for checkpoint in &reference.checkpoints {
            reference
                .follow(&mut instance, checkpoint.index, LARGE_BATCH)
                .await?;
            let _old = instance.attach().await?;
            instance.expect_position(checkpoint.index)?;
        }
        reference.finish(&mut instance).await
    };
    compare.await.blame_when(Rule::Reconnection, "on a new stream,")
}
