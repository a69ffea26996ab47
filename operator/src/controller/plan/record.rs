//! Collects the decisions that have to outlive the operator.

use raftlog_health::RaftStatusView;

use super::formation::ClusterFormationState;
use super::pod_target::PodTarget;
use super::{DesiredRaftCluster, claim_template, copy, restore, tls};
use crate::controller::view::ObservedRaftCluster;
use crate::resources::hibernation::HibernationRecord;
use crate::resources::record::OperatorClusterRecord;

/// The record to store.
pub(super) fn next(
    target: &PodTarget,
    formation: &ClusterFormationState,
    hibernation: Option<HibernationRecord>,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> OperatorClusterRecord {
    let good_template = target.chosen.good_template.clone();
    OperatorClusterRecord {
        formation: formation.record.clone(),
        restore: restore::state(desired, observed),
        default_images: desired.default_images(observed),
        good_template: good_template.filter(|good| !copy::is_copied(good, desired)),
        failed: target.chosen.failed.clone(),
        diverged_at: target.diverged_at.clone(),
        ignored_restart: Some(ignored_restart(observed)),
        pod_defaults: Some(observed.pod_defaults()),
        feature_levels: target.feature_levels.clone(),
        peer_tls: tls::next_mode(desired, observed, raft),
        certificate_expires: tls::reported_expiry(desired, observed),
        access_default: observed.access_default,
        is_restored: observed.record.is_restored
            || (desired.begins_with_an_archive() && (observed.is_formed() || observed.has_kept_data())),
        has_class_changed: claim_template::has_class_changed(desired, observed),
        hibernation,
    }
}

/// The `kubectl rollout restart` that the operator ignores, because it dates from before the operator applied such requests. It is the one
/// in the record, or else the present one.
fn ignored_restart(observed: &ObservedRaftCluster) -> String {
    let present = || observed.stateful_set.as_ref()?.restarted_at.clone();
    let recorded = observed.record.ignored_restart.clone();
    recorded.or_else(present).unwrap_or_default()
}
