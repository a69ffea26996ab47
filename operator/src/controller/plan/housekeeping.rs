//! Collects the steps without a risk, which need not wait for each other.

use raftlog_health::RaftStatusView;

use super::{ClusterReconcilePlan, DesiredRaftCluster, claims, copy, files, labels, requests};
use crate::controller::view::ObservedRaftCluster;

/// Adds the steps for the labels of pods, for PVCs and for the files of pods.
pub(super) fn add(
    plan: &mut ClusterReconcilePlan,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) {
    plan.housekeeping.extend(labels::labels(desired, observed, raft));
    plan.housekeeping.extend(claims::claims(desired, observed, raft));
    plan.housekeeping.extend(requests::annotations(desired, observed));
    let is_claim_missing = requests::node_without_claim(desired, observed).is_some();
    let resizes = requests::changes(desired, observed, raft);
    if is_claim_missing {
        plan.postponed = resizes;
    } else {
        plan.housekeeping.extend(resizes);
    }
    plan.housekeeping.extend(copy::annotate_claims(desired, observed));
    plan.housekeeping.extend(files::refresh(observed));
}
