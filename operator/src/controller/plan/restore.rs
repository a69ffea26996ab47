//! Finds out what became of `spec.bootstrap`, and whether pods still need the container that restores its archive.

use super::Desired;
use crate::controller::view::Observed;
use crate::controller::view::restore::RestoreEnd;
use crate::resources::bootstrap::{self, Stage};
use crate::resources::pod::PinnedSettings;
use crate::resources::record::{Record, Restore};

/// The state to record; none without an archive, or if the cluster was formed without such a record.
pub(super) fn state(desired: &Desired<'_>, observed: &Observed) -> Option<Restore> {
    bootstrap::origin(desired.cluster)?;
    let record = &observed.record;
    let is_record_lost = *record == Record::default() && observed.last_status.cluster_id.is_some();
    match record.restore.clone() {
        None if record.is_restored || is_record_lost => None,
        None if observed.has_kept_data() && !observed.is_formed() => Some(Restore::Skipped),
        None | Some(Restore::Due) => Some(of_first_pod(observed)),
        decided => decided,
    }
}

/// The state of the restore, according to the first pod. The restore is done once a node runs with its data. Until then, another attempt is
/// possible.
fn of_first_pod(observed: &Observed) -> Restore {
    let first = observed.pods.get(&1);
    let node = first.and_then(|pod| pod.node.as_ref());
    let is_formed = node.is_some_and(|status| status.cluster_id != 0);
    match first.and_then(|pod| pod.restore.as_ref()) {
        // The operator forms only empty clusters.
        _ if observed.record.formation.is_some() => Restore::Skipped,
        Some(RestoreEnd::Skipped) => Restore::Skipped,
        Some(RestoreEnd::Restored(restored)) if is_formed => Restore::Done(restored.clone()),
        _ => Restore::Due,
    }
}

/// The stage for a template that is otherwise like `kept`. The container of a released operator stays until pods restart anyway.
pub(super) fn stage(desired: &Desired<'_>, observed: &Observed, kept: PinnedSettings) -> Stage {
    let leftover = PinnedSettings {
        restore: Stage::Leftover,
        ..kept
    };
    let is_in_use = || desired.is_in_use(observed, leftover);
    match state(desired, observed) {
        Some(Restore::Due) => Stage::Due,
        None if bootstrap::origin(desired.cluster).is_some() && is_in_use() => Stage::Leftover,
        _ => Stage::Over,
    }
}
