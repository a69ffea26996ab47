//! Finds out what became of `spec.bootstrap`, and whether pods still need the container that restores its archive.

use super::DesiredRaftCluster;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::restore::RestoreContainerOutcome;
use crate::resources::bootstrap::{self, RestoreContainerStage};
use crate::resources::pod::PinnedPodSettings;
use crate::resources::record::{BootstrapRestoreState, OperatorClusterRecord};

/// The state to record; none without an archive, or if the cluster was formed without such a record.
pub(super) fn state(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Option<BootstrapRestoreState> {
    bootstrap::origin(desired.cluster)?;
    let record = &observed.record;
    let is_record_lost =
        *record == OperatorClusterRecord::default() && observed.last_status.cluster_id.is_some();
    match record.restore.clone() {
        None if record.is_restored || is_record_lost => None,
        None if observed.has_kept_data() && !observed.is_formed() => Some(BootstrapRestoreState::Skipped),
        None | Some(BootstrapRestoreState::Due) => Some(of_first_pod(observed)),
        decided => decided,
    }
}

/// The state of the restore, according to the first pod. The restore is done once a node runs with its data. Until then, another attempt is
/// possible.
fn of_first_pod(observed: &ObservedRaftCluster) -> BootstrapRestoreState {
    let first = observed.pods.get(&1);
    let node = first.and_then(|pod| pod.node.as_ref());
    let is_formed = node.is_some_and(|status| status.cluster_id != 0);
    match first.and_then(|pod| pod.restore.as_ref()) {
        // The operator forms only empty clusters.
        _ if observed.record.formation.is_some() => BootstrapRestoreState::Skipped,
        Some(RestoreContainerOutcome::Skipped) => BootstrapRestoreState::Skipped,
        Some(RestoreContainerOutcome::Restored(restored)) if is_formed => {
            BootstrapRestoreState::Done(restored.clone())
        }
        _ => BootstrapRestoreState::Due,
    }
}

/// The stage for a template that is otherwise like `kept`. The container of a released operator stays until pods restart anyway.
pub(super) fn stage(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    kept: PinnedPodSettings,
) -> RestoreContainerStage {
    let leftover = PinnedPodSettings {
        restore: RestoreContainerStage::Leftover,
        ..kept
    };
    let is_in_use = || desired.is_in_use(observed, leftover);
    match state(desired, observed) {
        Some(BootstrapRestoreState::Due) => RestoreContainerStage::Due,
        None if bootstrap::origin(desired.cluster).is_some() && is_in_use() => {
            RestoreContainerStage::Leftover
        }
        _ => RestoreContainerStage::Finished,
    }
}
