//! The order of the checks, and those that neither kill nor restore. Each check changes one thing compared with the first instance, so a
//! difference shows which rule is broken.

use std::time::Duration;

use anyhow::bail;

use super::{
    StateMachineTestArgs,
    input::ConformanceInput,
    instance::StateMachineLauncher,
    kills::{self, StateMachinePersistence},
    reference::{ConformanceBaselineRun, is_alike},
    report::{ConformanceReport, ConformanceResultExt as _, ConformanceRule, ConformanceViolation},
    restores, upgrade,
};
use crate::terminal::text::quote;

/// The second instance applies each operation at least this much later than the first, so that a clock with whole seconds differs.
const SECOND_INSTANCE_DELAY: Duration = Duration::from_millis(1_050);
/// A query follows each of this many operations.
const QUERIES_MAX: u64 = 256;
const LARGE_BATCH: u64 = 1_000;

/// `previous` starts the version from which the state machine is upgraded, if that is checked.
pub(super) async fn run(
    instances: &StateMachineLauncher,
    previous: Option<&StateMachineLauncher>,
    input: &ConformanceInput,
    arguments: &StateMachineTestArgs,
    report: &mut ConformanceReport,
) {
    if previous.is_none() {
        report.omit(ConformanceRule::Upgrade);
    }
    let Some(reference) = Box::pin(check_basics(instances, input, arguments, report)).await else {
        return;
    };
    if let Some(previous) = previous {
        report.show_progress("upgrading from the previous version");
        let upgraded = Box::pin(upgrade::check(
            previous,
            instances,
            input,
            reference.has_results(),
        ))
        .await;
        if report.record(ConformanceRule::Upgrade, upgraded) == Some(false) {
            let why = "only positions could be compared: return results, or give --queries";
            report.skip(ConformanceRule::Upgrade, why);
        }
        if instances.has_timed_out() {
            return;
        }
    }
    report.show_progress("reconnecting");
    let reconnects = report.record(
        ConformanceRule::Reconnection,
        check_reconnection(instances, &reference).await,
    );
    if instances.has_timed_out() {
        return;
    }
    report.show_progress("killing");
    let killed = Box::pin(kills::check(instances, &reference, arguments.kills)).await;
    let state = report.record(ConformanceRule::Position, killed);
    match state {
        Some(StateMachinePersistence::Stored) => drop(report.record(ConformanceRule::Durability, Ok(()))),
        Some(StateMachinePersistence::InMemory) => {
            for rule in [ConformanceRule::Durability, ConformanceRule::RestoreDurable] {
                report.skip(rule, "its state is in memory");
            }
        }
        None => {}
    }
    // A restore is followed by a new stream.
    if reconnects.is_some() && !instances.has_timed_out() {
        report.show_progress("restoring");
        Box::pin(restores::check(instances, &reference, state, report)).await;
    }
}

/// The checks without which no comparison means anything. Returns the first instance if their rules hold.
async fn check_basics<'a>(
    instances: &'a StateMachineLauncher,
    input: &'a ConformanceInput,
    arguments: &StateMachineTestArgs,
    report: &mut ConformanceReport,
) -> Option<ConformanceBaselineRun<'a>> {
    report.show_progress("starting");
    let first = report.record(ConformanceRule::Start, instances.start().await)?;
    let knows_outputs = first.knows_outputs;
    if !knows_outputs {
        report.omit(ConformanceRule::Outputs);
    }
    report.show_progress("applying the operations");
    let mut reference = report.record(
        ConformanceRule::Apply,
        ConformanceBaselineRun::record(first, input).await,
    )?;
    report.operations = reference.last();
    report.record(ConformanceRule::Snapshot, Ok(()));
    if reference.has_deadlines() {
        report.record(ConformanceRule::Timers, Ok(()));
    } else {
        report.skip(ConformanceRule::Timers, "it has reported no deadline");
    }
    if reference.has_outputs() {
        report.record(ConformanceRule::Outputs, Ok(()));
    } else if knows_outputs {
        report.skip(ConformanceRule::Outputs, "it has emitted none");
    }
    report.show_progress("applying them to other instances");
    let snapshots = if !arguments.opaque_snapshots && reference.has_text_snapshots() {
        SnapshotComparisonMode::Compared
    } else {
        SnapshotComparisonMode::Ignored
    };
    let is_repeatable = report.record(
        ConformanceRule::Determinism,
        check_determinism(instances, &reference, snapshots).await,
    )?;
    reference.compares_snapshots = report.record(
        ConformanceRule::Batches,
        check_batches(instances, &reference, is_repeatable).await,
    )?;
    report.compared = reference.compared();
    report.record(
        ConformanceRule::Queries,
        check_queries(instances, &reference, input).await,
    )?;
    Some(reference)
}

/// Whether the check of determinism compares snapshots too. Only snapshots that are text can be compared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SnapshotComparisonMode {
    Compared,
    Ignored,
}

/// Applies the same log as the first instance got, but later and on another member. Returns whether the snapshots were compared and are
/// alike.
async fn check_determinism(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
    snapshots: SnapshotComparisonMode,
) -> Result<bool, ConformanceViolation> {
    let compares_snapshots = snapshots == SnapshotComparisonMode::Compared;
    let mut second = instances.start().await?;
    tokio::time::sleep_until((reference.finished + SECOND_INSTANCE_DELAY).into()).await;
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
        .or_violation_when(ConformanceRule::Determinism, "on a second instance,")?
    {
        Some(is_alike) => Ok(is_alike),
        // The restore has ended the comparison of results.
        None => {
            Box::pin(check_determinism(
                instances,
                reference,
                SnapshotComparisonMode::Ignored,
            ))
            .await
        }
    }
}

/// Applies the log in large batches. Returns whether the snapshots are alike here too.
async fn check_batches(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
    mut are_alike: bool,
) -> Result<bool, ConformanceViolation> {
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
    compare
        .await
        .or_violation_when(ConformanceRule::Batches, "in large batches,")
}

/// Sends a query after each operation. Without a file of queries, the operations serve as queries, which it may reject.
async fn check_queries(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
    input: &ConformanceInput,
) -> Result<(), ConformanceViolation> {
    let operations = input.operations.iter().map(|operation| &operation.data);
    let operations =
        operations.filter(|data| input.queries.is_empty() && data.len() <= raftlog_proto::QUERY_BYTES_MAX);
    let queries = input.queries.iter().chain(operations).cycle();
    let mut instance = instances.start().await?;
    let compare = async {
        for (query, index) in queries.zip(1..=reference.last().min(QUERIES_MAX)) {
            reference.follow(&mut instance, index, 1).await?;
            if let Ok(response) = instance.query(query).await?
                && response.applied_index != index
            {
                let query = quote(query);
                let reported = response.applied_index;
                bail!("the answer to {query} after operation {index} has the index {reported}");
            }
        }
        reference.finish(&mut instance).await
    };
    compare
        .await
        .or_violation_when(ConformanceRule::Queries, "with queries between the operations,")
}

/// Opens a new stream at each checkpoint, while the old stream still looks alive.
async fn check_reconnection(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
) -> Result<(), ConformanceViolation> {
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
    compare
        .await
        .or_violation_when(ConformanceRule::Reconnection, "on a new stream,")
}
