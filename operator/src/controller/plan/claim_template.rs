//! Gives new PVCs the size of the spec. A StatefulSet's PVC template is immutable: the StatefulSet is deleted without its pods, and
//! the new StatefulSet adopts them.

use kube::ResourceExt as _;

use super::step::Step;
use super::{Desired, Verdict};
use crate::controller::view::Observed;
use crate::controller::view::raft::Raft;
use crate::quantity::bytes;
use crate::resources::{Resource, pod};

/// Replaces the StatefulSet if new PVCs would have another size than that of the spec. `revision` is that of the wanted template, which
/// has to be the same without the StatefulSet: no pod restarts. `successor` is the new StatefulSet.
pub(super) fn replace(
    revision: Option<&str>,
    desired: &Desired<'_>,
    observed: &Observed,
    raft: &Raft<'_>,
    successor: impl FnOnce() -> Resource,
) -> Verdict {
    let wanted = &desired.cluster.spec.storage.size;
    let set = observed.stateful_set.as_ref();
    let Some(set) = set.filter(|set| !claims_have(set.size.as_deref(), wanted)) else {
        return Verdict::Pass;
    };
    if set.deleting {
        return Verdict::Wait("waits until its StatefulSet is created again".into());
    }
    // Templates that are too large are not recorded.
    let good = observed.record.good_template.as_ref();
    let is_known = good.is_none_or(|good| pod::revision(good) == revision);
    let is_settled = set.revision.as_deref() == revision && is_known;
    if !is_settled || raft.leader.is_none() || raft.is_changing() {
        return Verdict::Pass;
    }
    Verdict::Do(Step::ReplaceStatefulSet {
        name: desired.cluster.name_any(),
        uid: set.uid.clone(),
        size: wanted.clone(),
        successor: successor(),
    })
}

/// Whether PVCs of this size have the wanted size, as far as both can be compared.
pub fn claims_have(size: Option<&str>, wanted: &str) -> bool {
    let sizes = size.and_then(bytes).zip(bytes(wanted));
    sizes.is_none_or(|(size, wanted)| size == wanted)
}
