//! Gives new PVCs the wanted size and the storage class of the spec. A StatefulSet's PVC template is immutable: the StatefulSet is deleted without its pods, and
//! the new StatefulSet adopts them.

use kube::ResourceExt as _;
use raftlog_health::RaftStatusView;

use super::step::Step;
use super::{Desired, Verdict, growth};
use crate::controller::view::Observed;
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::{Resource, pod};

/// Replaces the StatefulSet if new PVCs would differ from the wanted ones. `revision` is that of the wanted template, which
/// has to be the same without the StatefulSet: no pod restarts. `successor` is the new StatefulSet.
pub(super) fn replace(
    revision: Option<&str>,
    desired: &Desired<'_>,
    observed: &Observed,
    raft: &RaftStatusView<'_>,
    successor: impl FnOnce(&ClaimTemplate) -> Resource,
) -> Verdict {
    let wanted = wanted(desired, observed);
    let set = observed.stateful_set.as_ref();
    let Some(set) = set.filter(|_| !is_prepared(desired, observed)) else {
        return Verdict::Pass;
    };
    if set.deleting {
        return Verdict::Wait("waits until its StatefulSet is created again".into());
    }
    // Templates that are too large are not recorded.
    let good = observed.record.good_template.as_ref();
    let is_known = good.is_none_or(|good| pod::revision(good) == revision);
    let is_settled = set.revision.as_deref() == revision && is_known;
    let is_calm = observed.has_no_volume() || (raft.leader.is_some() && !raft.is_changing());
    if !is_settled || !is_calm {
        return Verdict::Pass;
    }
    Verdict::Do(Step::ReplaceStatefulSet {
        name: desired.cluster.name_any(),
        uid: set.uid.clone(),
        successor: successor(&wanted),
        claims: wanted,
    })
}

/// The PVC template of the spec, with the size that volumes have grown to.
fn wanted(desired: &Desired<'_>, observed: &Observed) -> ClaimTemplate {
    ClaimTemplate {
        size: growth::wanted_size(desired, observed),
        ..ClaimTemplate::of(desired.cluster)
    }
}

/// The PVC template of the StatefulSet, or else the wanted one.
pub(super) fn in_use(desired: &Desired<'_>, observed: &Observed) -> ClaimTemplate {
    let claims = observed.stateful_set.as_ref().and_then(|set| set.claims.clone());
    claims.unwrap_or_else(|| wanted(desired, observed))
}

/// Whether new PVCs have the wanted size and class.
pub fn is_prepared(desired: &Desired<'_>, observed: &Observed) -> bool {
    in_use(desired, observed).is_like(&wanted(desired, observed))
}

/// Whether a user has changed the storage class. The record has that before the StatefulSet is replaced.
pub fn has_class_changed(desired: &Desired<'_>, observed: &Observed) -> bool {
    observed.record.has_class_changed
        || in_use(desired, observed).class != desired.cluster.spec.storage.storage_class_name
}
