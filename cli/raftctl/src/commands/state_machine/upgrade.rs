//! The check of `--previous`. The previous version decides where the log has ticks and outputs, and the new version has to follow it: a
//! member may start it from any snapshot, or from the first operation.

use super::{
    input::ConformanceInput,
    instance::StateMachineLauncher,
    reference::ConformanceBaselineRun,
    report::{ConformanceResultExt as _, ConformanceRule, ConformanceViolation},
    restores::restore_and_finish,
};

/// Checks that the new version follows the previous one. `has_results` says whether the new version gives results. Returns whether more
/// than positions could be compared.
pub(super) async fn check(
    previous: &StateMachineLauncher,
    instances: &StateMachineLauncher,
    input: &ConformanceInput,
    has_results: bool,
) -> Result<bool, ConformanceViolation> {
    let recorded = async { ConformanceBaselineRun::record(previous.start().await?, input).await };
    // The content of snapshots is not compared, because a new version may write another format.
    let reference = recorded.await.map_err(|ConformanceViolation(_, evidence)| {
        ConformanceViolation(
            ConformanceRule::Upgrade,
            format!("the previous version cannot be tested: {evidence}"),
        )
    })?;
    // A replay compares only the results that it gets.
    if reference.has_results() && !has_results {
        let evidence = "the previous version gives results, and this version gives none";
        return Err(ConformanceViolation(
            ConformanceRule::Upgrade,
            evidence.to_owned(),
        ));
    }
    for checkpoint in &reference.checkpoints {
        let mut instance = instances.start().await?;
        let restored =
            restore_and_finish(&mut instance, &reference, checkpoint.index, &checkpoint.snapshot).await;
        restored.or_violation_when(
            ConformanceRule::Upgrade,
            "with a snapshot of the previous version,",
        )?;
    }
    let mut instance = instances.start().await?;
    let replayed = reference.follow(&mut instance, reference.last(), 1).await;
    replayed.or_violation_when(ConformanceRule::Upgrade, "with the log of the previous version,")?;
    Ok(!reference.compared().is_empty())
}
