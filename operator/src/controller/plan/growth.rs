//! Decides the size of a cluster's volumes, between `storage.size` and `storage.maxSize`. All members store the same data, so all get the
//! same size.
//!
//! The size that was reached is stored only in the PVCs and in the StatefulSet's PVC template. So the spec stays as its author wrote it,
//! and a restarted operator comes to the same result.

use raftlog_health::member;
use raftlog_proto::v1::NodeStatus;

use super::DesiredRaftCluster;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::ObservedVolumeClaim;
use crate::quantity::{self, bytes};

/// A volume is expanded once this percentage of it is used. A node may reject submissions from 75 percent on, as it keeps up to a
/// quarter of a volume free.
pub const GROW_PERCENT: u8 = 70;
/// A step is large, because clouds allow only a few changes of a volume in a day.
const GROWTH_FACTOR: u128 = 2;
/// A file system of this many times the size of its volume is shared with others, as with a directory of the host.
const SHARED_FACTOR: u128 = 2;

/// The size that every PVC should request at least.
pub fn wanted_size(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> String {
    let storage = &desired.cluster.spec.storage;
    let claims = || observed.claims.iter().filter(|(_, claim)| !claim.kept);
    let set = observed.stateful_set.as_ref();
    let of_template = set.and_then(|set| bytes(&set.claims.as_ref()?.size));

    let requested = claims().filter_map(|(_, claim)| claim.granted_bytes());
    let needed =
        claims().filter_map(|(node, claim)| next_bytes(claim, observed.pods.get(node)?.node.as_ref()?));
    // The template counts too, so that a rejected step stays wanted while the use goes up and down around the threshold. A template
    // that is more than one step ahead comes from a rejected `size`, which its author may take back.
    let capacity = claims().filter_map(|(_, claim)| claim.capacity_bytes()).max();
    let one_step = capacity.map_or(u128::MAX, |capacity| capacity.saturating_mul(GROWTH_FACTOR));
    let begun = of_template.filter(|size| *size <= one_step);
    let largest = requested.chain(needed).chain(begun).max().unwrap_or(0);
    let limit = storage.max_size.as_deref().and_then(bytes).unwrap_or(0);
    let allowed = largest.min(limit);

    // A new member still needs room for the data of the others after `maxSize` was lowered or removed.
    let bound = claims().filter(|(_, claim)| claim.is_bound());
    let smallest = bound.filter_map(|(_, claim)| bytes(claim.common_size()?)).min();
    let is_set_replaced = set.is_none() && !observed.pods.is_empty();
    let reached = if is_set_replaced {
        smallest.unwrap_or(0)
    } else {
        smallest.unwrap_or(0).min(of_template.unwrap_or(0))
    };

    let grown = allowed.max(reached);
    if bytes(&storage.size).is_some_and(|size| size < grown) {
        quantity::of_bytes(grown)
    } else {
        storage.size.clone()
    }
}

/// The size after the next step, if the volume needs one and its last step is complete.
fn next_bytes(claim: &ObservedVolumeClaim, status: &NodeStatus) -> Option<u128> {
    let capacity = claim.capacity_bytes().filter(|_| !claim.is_growing())?;
    let is_short = status.disk_full || member::disk_percent(status)? >= GROW_PERCENT;
    // A PVC may show its new capacity before the node measures it. The data then still fit into the capacity before that step.
    let used = u128::from(status.disk_bytes.saturating_sub(status.disk_free_bytes));
    let uses_last_step = used > capacity / GROWTH_FACTOR;
    let is_shared = u128::from(status.disk_bytes) / SHARED_FACTOR >= capacity;
    (is_short && uses_last_step && !is_shared).then_some(capacity.saturating_mul(GROWTH_FACTOR))
}
