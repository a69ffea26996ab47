//! The PersistentVolumeClaim of a pod.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use raftlog_net::home::Home;

use super::container::seconds_since;
use crate::quantity::bytes;
use crate::resources::meta::{CLUSTER_ID, HOME, KEPT};

/// A Kubernetes node with a volume that cannot move. It is gone, or its kubelet is silent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostMachine {
    /// Its name.
    pub name: String,
    /// The time for which its kubelet has been silent; none if Kubernetes has no such node.
    pub silent_seconds: Option<i64>,
}

/// The PVC of a pod, and what is known about its volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
// The booleans are independent facts, so no enum could replace them.
#[allow(clippy::struct_excessive_bools)]
pub struct ClaimView {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// The cluster whose data it holds, as the operator annotated it: 16 hex digits.
    pub cluster_id: Option<String>,
    /// The RaftCluster that its data belong to, as it is annotated.
    pub home: Option<Home>,
    /// Whether it is retained after its member left.
    pub kept: bool,
    /// Kinds and UIDs of its owners: it is deleted with them.
    pub owners: Vec<(String, String)>,
    /// The requested size.
    pub size: Option<String>,
    /// The size of its volume.
    pub capacity: Option<String>,
    /// The storage class that it specifies.
    pub class: Option<String>,
    /// Its volume.
    pub volume: Option<String>,
    /// The Kubernetes node of its volume, if that is lost.
    pub machine: Option<LostMachine>,
    /// The Kubernetes node of its volume, if the volume cannot move and that node responds.
    pub responding: Option<String>,
    /// Whether its volume is known to be usable on other Kubernetes nodes.
    pub movable: bool,
    /// Whether no volume is bound to it yet.
    pub pending: bool,
    /// Whether its volume is lost permanently.
    pub lost: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The time since its deletion began; 0 if it is not being deleted.
    pub deleting_seconds: i64,
}

impl ClaimView {
    /// The view of an API object.
    pub fn new(claim: &PersistentVolumeClaim, now: Timestamp) -> Self {
        let spec = claim.spec.as_ref();
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        let requests = spec
            .and_then(|spec| spec.resources.as_ref())
            .and_then(|resources| resources.requests.as_ref());
        Self {
            name: claim.name_any(),
            uid: claim.uid().unwrap_or_default(),
            cluster_id: claim.annotations().get(CLUSTER_ID).cloned(),
            home: claim.annotations().get(HOME).and_then(|text| Home::parse(text)),
            kept: claim.annotations().contains_key(KEPT),
            owners: claim
                .owner_references()
                .iter()
                .map(|owner| (owner.kind.clone(), owner.uid.clone()))
                .collect(),
            size: requests
                .and_then(|requests| requests.get("storage"))
                .map(|size| size.0.clone()),
            capacity: claim
                .status
                .as_ref()
                .and_then(|status| status.capacity.as_ref()?.get("storage"))
                .map(|size| size.0.clone()),
            class: spec.and_then(|spec| spec.storage_class_name.clone()),
            volume: spec.and_then(|spec| spec.volume_name.clone()),
            machine: None,
            responding: None,
            movable: false,
            pending: phase == Some("Pending"),
            lost: phase == Some("Lost"),
            deleting: claim.metadata.deletion_timestamp.is_some(),
            deleting_seconds: seconds_since(claim.metadata.deletion_timestamp.as_ref(), now),
        }
    }

    /// The size that both its request and its volume have. A volume may be larger than requested, or not grown yet.
    pub fn common_size(&self) -> Option<&str> {
        let sizes = [self.size.as_deref(), self.capacity.as_deref()];
        sizes.into_iter().flatten().min_by_key(|size| bytes(size))
    }

    /// The requested size in bytes.
    pub fn requested_bytes(&self) -> Option<u128> {
        bytes(self.size.as_deref()?)
    }

    /// The size of its volume in bytes.
    pub fn capacity_bytes(&self) -> Option<u128> {
        bytes(self.capacity.as_deref()?)
    }

    /// Whether its volume has yet to reach the requested size.
    pub fn is_growing(&self) -> bool {
        let sizes = self.capacity_bytes().zip(self.requested_bytes());
        sizes.is_some_and(|(capacity, requested)| capacity < requested)
    }

    /// Whether it has a volume.
    pub fn is_bound(&self) -> bool {
        !self.pending && !self.lost
    }
}
