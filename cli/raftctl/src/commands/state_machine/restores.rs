//! The checks of restores, and of snapshots that are read while operations are applied.

use std::{pin::pin, time::Duration};

use anyhow::{anyhow, ensure};
use bytes::Bytes;

use super::{
    instance::{StateMachineInstance, StateMachineLauncher},
    kills::StateMachinePersistence,
    reference::{ConformanceBaselineRun, ConformanceBaselineSnapshot},
    report::{ConformanceReport, ConformanceResultExt as _, ConformanceRule, ConformanceViolation},
};

/// A window of flow control that is smaller than the first message of a snapshot, so that the state machine waits in the middle of that
/// message. It must have copied its state by then.
const NARROW_WINDOW: u32 = 4;
/// A longer snapshot would take too long through the narrow window.
const NARROW_BYTES_MAX: usize = 4 << 10;
const WIDE_WINDOW: u32 = 4 << 10;
/// Some libraries begin a response before its first message exists.
const FIRST_MESSAGE_WAIT: Duration = Duration::from_millis(150);
/// A state machine may hold operations back until its snapshot is read.
const APPLY_WAIT: Duration = Duration::from_millis(500);
const BATCH: u64 = 32;

/// `state` is `None` if a rule about kills is broken.
pub(super) async fn check(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
    state: Option<StateMachinePersistence>,
    report: &mut ConformanceReport,
) -> Option<()> {
    let [first, .., later, _] = reference.checkpoints.as_slice() else {
        unreachable!("the log has three checkpoints at least");
    };
    // The checkpoint before the end may have seen all timers fire.
    let middle = reference.checkpoints.get(1).unwrap_or(later);
    let mut instance = report.record(ConformanceRule::Start, instances.start().await)?;
    let restored = restore_and_finish(&mut instance, reference, middle.index, &middle.snapshot).await;
    report.record(
        ConformanceRule::Restore,
        restored.or_violation(ConformanceRule::Restore),
    )?;
    if let Some(queued) = reference
        .checkpoint_with_outputs()
        .filter(|queued| queued.index != middle.index)
    {
        let mut empty = report.record(ConformanceRule::Start, instances.start().await)?;
        let restored = restore_and_finish(&mut empty, reference, queued.index, &queued.snapshot).await;
        report.record(
            ConformanceRule::Restore,
            restored.or_violation(ConformanceRule::Restore),
        )?;
    }

    let replaced = restore_and_finish(&mut instance, reference, first.index, &first.snapshot).await;
    let replaced = replaced.or_violation_when(ConformanceRule::RestoreReplaces, "over a later state,");
    if report
        .record(ConformanceRule::RestoreReplaces, replaced)
        .is_some()
    {
        if later.snapshot.is_empty() {
            report.skip(ConformanceRule::RestoreIncomplete, "its snapshot is empty");
        } else {
            let outcome = check_incomplete(instance, reference, first, later).await;
            report.record(
                ConformanceRule::RestoreIncomplete,
                outcome.or_violation(ConformanceRule::RestoreIncomplete),
            );
        }
    }
    if state == Some(StateMachinePersistence::Stored) && !instances.has_timed_out() {
        let outcome = check_durable(
            report.record(ConformanceRule::Start, instances.start().await)?,
            reference,
            middle,
        )
        .await;
        report.record(
            ConformanceRule::RestoreDurable,
            outcome.or_violation(ConformanceRule::RestoreDurable),
        );
    }
    if instances.has_timed_out() {
        return None;
    }
    report.show_progress("reading snapshots during operations");
    report.record(
        ConformanceRule::SnapshotStable,
        check_stable(instances, reference).await,
    )
}

async fn restore(
    instance: &mut StateMachineInstance<'_>,
    index: u64,
    snapshot: &Bytes,
) -> anyhow::Result<()> {
    instance.restore(index, snapshot.len(), snapshot).await?;
    instance.attach().await?;
    instance.expect_position(index)
}

pub(super) async fn restore_and_finish(
    instance: &mut StateMachineInstance<'_>,
    reference: &ConformanceBaselineRun<'_>,
    index: u64,
    snapshot: &Bytes,
) -> anyhow::Result<()> {
    let compare = async {
        restore(instance, index, snapshot).await?;
        reference.finish(instance).await?;
        let dropped = crate::terminal::text::printable(instance.dropped_fields.join(", ").as_bytes());
        ensure!(dropped.is_empty(), "it has dropped stored values of {dropped}");
        Ok(())
    };
    compare
        .await
        .map_err(|error| anyhow!("after a restore at operation {index}, {error}"))
}

/// Restores `first`, and then sends half of `later`.
async fn check_incomplete(
    mut instance: StateMachineInstance<'_>,
    reference: &ConformanceBaselineRun<'_>,
    first: &ConformanceBaselineSnapshot,
    later: &ConformanceBaselineSnapshot,
) -> anyhow::Result<()> {
    restore(&mut instance, first.index, &first.snapshot).await?;
    let size = later.snapshot.len();
    let half = size / 2;
    // An error is the right response, and the process may end.
    let _ = instance
        .restore(later.index, size, &later.snapshot.slice(..half))
        .await;
    let compare = async {
        if instance.attach().await.is_err() {
            instance = instance.restart().await?;
        }
        if instance.applied != 0 {
            instance.expect_position(first.index)?;
        }
        reference.finish(&mut instance).await
    };
    compare
        .await
        .map_err(|error| anyhow!("after {half} of {size} bytes, {error}"))
}

async fn check_durable(
    mut instance: StateMachineInstance<'_>,
    reference: &ConformanceBaselineRun<'_>,
    checkpoint: &ConformanceBaselineSnapshot,
) -> anyhow::Result<()> {
    let ConformanceBaselineSnapshot { index, snapshot, .. } = checkpoint;
    let compare = async {
        instance.restore(*index, snapshot.len(), snapshot).await?;
        let mut instance = instance.restart().await?;
        instance.expect_position(*index)?;
        reference.finish(&mut instance).await
    };
    compare
        .await
        .map_err(|error| anyhow!("after a restore and a kill, {error}"))
}

/// Begins a snapshot at each checkpoint, and reads it only after further operations.
async fn check_stable(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
) -> Result<(), ConformanceViolation> {
    let mut instance = instances.start().await?;
    for pair in reference.checkpoints.windows(2) {
        let [checkpoint, next] = pair else { continue };
        let index = checkpoint.index;
        let when = format!("operations were applied while the snapshot of operation {index} was read;");
        let broken =
            |error| ConformanceViolation(ConformanceRule::SnapshotStable, format!("{when} {error:#}"));
        reference
            .replay(&mut instance, index, BATCH)
            .await
            .map_err(broken)?;
        let (copied, snapshot) = read_late(&mut instance, reference, checkpoint, next.index)
            .await
            .map_err(broken)?;
        // With another index, the copy was begun only after the operations, which a replicator would have waited for.
        if copied != index || snapshot == checkpoint.snapshot {
            continue;
        }
        if reference.compares_snapshots {
            reference
                .compare_snapshot(&snapshot, checkpoint)
                .await
                .map_err(broken)?;
        }
        let mut other = instances.start().await?;
        restore_and_finish(&mut other, reference, index, &snapshot)
            .await
            .map_err(broken)?;
    }
    Ok(())
}

/// Returns the index and the data of a snapshot, during which the log was applied up to `through`.
async fn read_late(
    instance: &mut StateMachineInstance<'_>,
    reference: &ConformanceBaselineRun<'_>,
    checkpoint: &ConformanceBaselineSnapshot,
    through: u64,
) -> anyhow::Result<(u64, Bytes)> {
    let is_short = checkpoint.snapshot.len() <= NARROW_BYTES_MAX;
    let window = if is_short { NARROW_WINDOW } else { WIDE_WINDOW };
    let mut copying = instance.begin_snapshot(Some(window)).await?;
    if is_short {
        tokio::time::sleep(FIRST_MESSAGE_WAIT).await;
    } else {
        copying.next().await?;
    }
    let mut applying = pin!(reference.replay(instance, through, BATCH));
    if let Ok(applied) = tokio::time::timeout(APPLY_WAIT, &mut applying).await {
        applied?;
        return copying.read().await;
    }
    Ok(tokio::try_join!(copying.read(), applying)?.0)
}
