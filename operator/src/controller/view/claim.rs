//! The PersistentVolumeClaim of a pod.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use raftlog_net::home::NamespacedRaftClusterName;
use serde::{Deserialize, Serialize};

use super::age::seconds_since;
use crate::quantity::bytes;
use crate::resources::meta::{CLUSTER_ID, HOME, KEPT, LARGEST_REQUEST};
use crate::text::excerpt;

/// The ends of the states of a resize that the driver has abandoned: from Kubernetes 1.31 on, and before.
const ABANDONED: [&str; 2] = ["Infeasible", "Failed"];

/// The step of a resize.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeResizeStage {
    /// The provider enlarges the volume. A lower request makes it try that size instead.
    Provider,
    /// The Kubernetes node enlarges the file system. The volume has its size by then, so a lower request usually changes nothing.
    FileSystem,
}

/// A resize that the driver has abandoned, or that fails with each of its attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeResizeError {
    /// The step that fails.
    pub stage: VolumeResizeStage,
    /// The state, and the driver's error.
    pub text: String,
}

/// The largest request of a PVC since the sizes in the spec have changed. Kubernetes forgets it once a lowered request is fulfilled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LargestStorageRequest {
    /// That request.
    pub request: String,
    /// `spec.storage.size` at the time.
    pub size: String,
    /// `spec.storage.maxSize` at the time.
    pub max_size: Option<String>,
}

/// A Kubernetes node with a volume that cannot move. It is gone, or its kubelet is unresponsive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostKubeNode {
    /// Its name.
    pub name: String,
    /// The time for which its kubelet has been unresponsive; none if Kubernetes has no such node.
    pub unresponsive_seconds: Option<i64>,
}

/// The PVC of a pod, and what is known about its volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
// The booleans are independent facts, so no enum could replace them.
#[allow(clippy::struct_excessive_bools)]
pub struct ObservedVolumeClaim {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// The cluster whose data it holds, as the operator annotated it: 16 hex digits.
    pub cluster_id: Option<String>,
    /// The RaftCluster that its data belong to, as it is annotated.
    pub home: Option<NamespacedRaftClusterName>,
    /// Whether it is retained after its member left.
    pub kept: bool,
    /// Kinds and UIDs of its owners: it is deleted with them.
    pub owners: Vec<(String, String)>,
    /// The requested size.
    pub size: Option<String>,
    /// The size of its volume.
    pub capacity: Option<String>,
    /// The size that the driver has last tried to give its volume.
    pub allocated: Option<String>,
    /// The error of that attempt.
    pub resize_error: Option<VolumeResizeError>,
    /// Its largest request, as the operator annotated it.
    pub largest_request: Option<LargestStorageRequest>,
    /// The storage class that it specifies.
    pub class: Option<String>,
    /// Its volume.
    pub volume: Option<String>,
    /// The Kubernetes node of its volume, if that is lost.
    pub lost_kube_node: Option<LostKubeNode>,
    /// The Kubernetes node of its volume, if the volume cannot move and that node responds.
    pub responsive_kube_node: Option<String>,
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

impl ObservedVolumeClaim {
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
            home: claim
                .annotations()
                .get(HOME)
                .and_then(|text| NamespacedRaftClusterName::parse(text)),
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
            allocated: claim
                .status
                .as_ref()
                .and_then(|status| status.allocated_resources.as_ref()?.get("storage"))
                .map(|size| size.0.clone()),
            resize_error: resize_error(claim),
            largest_request: claim
                .annotations()
                .get(LARGEST_REQUEST)
                .and_then(|text| serde_json::from_str(text).ok()),
            class: spec.and_then(|spec| spec.storage_class_name.clone()),
            volume: spec.and_then(|spec| spec.volume_name.clone()),
            lost_kube_node: None,
            responsive_kube_node: None,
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

    /// Why its volume cannot reach the requested size. The provider's error for a larger request stays until it tries the lowered one.
    pub fn infeasible(&self) -> Option<&VolumeResizeError> {
        let is_tried = self.allocated.as_deref().and_then(bytes) <= self.requested_bytes();
        let error = self.resize_error.as_ref().filter(|_| self.is_growing())?;
        (is_tried || error.stage == VolumeResizeStage::FileSystem).then_some(error)
    }

    /// Whether its file system fails to grow, which no change of the spec ends.
    pub fn is_stuck(&self) -> bool {
        self.infeasible()
            .is_some_and(|error| error.stage == VolumeResizeStage::FileSystem)
    }

    /// The bytes that its volume has, or is going to have.
    pub fn granted_bytes(&self) -> Option<u128> {
        match self.infeasible() {
            Some(_) => self.capacity_bytes(),
            None => self.requested_bytes(),
        }
    }

    /// Whether it has a volume.
    pub fn is_bound(&self) -> bool {
        !self.pending && !self.lost
    }
}

/// Drivers such as those of EBS and Azure report a refusal only in a condition, and stay in the state `ControllerResizeInProgress`. That
/// condition outlasts a later success of the provider, so only the condition of the present stage counts.
fn resize_error(claim: &PersistentVolumeClaim) -> Option<VolumeResizeError> {
    let status = claim.status.as_ref()?;
    let states = status.allocated_resource_statuses.as_ref();
    let state = states
        .and_then(|states| states.get("storage"))
        .map_or("", String::as_str);
    let condition = |kind: &str| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.find(|condition| condition.type_ == kind && condition.status == "True")
    };
    let is_at_node = match state {
        "" => condition("FileSystemResizePending")
            .or_else(|| condition("NodeResizeError"))
            .is_some(),
        state => state.starts_with("Node"),
    };
    let (stage, kind) = if is_at_node {
        (VolumeResizeStage::FileSystem, "NodeResizeError")
    } else {
        (VolumeResizeStage::Provider, "ControllerResizeError")
    };
    let error = condition(kind);
    let is_abandoned = ABANDONED.iter().any(|end| state.ends_with(end));
    let name = if is_abandoned {
        state
    } else {
        error.and(Some(kind))?
    };
    let text = match error.and_then(|error| error.message.as_deref()) {
        Some(message) => excerpt(&format!("{name}: {message}")),
        None => name.to_owned(),
    };
    Some(VolumeResizeError { stage, text })
}

/// Why the API server rejects a larger request. If PVCs differ, the last of these counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeGrowthRejection {
    /// The storage class does not expand volumes, but a new volume may be larger.
    Class,
    /// A quota, a `LimitRange` or another rule, which may reject a new PVC of that size too.
    Policy,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_error_of_the_present_stage_counts() {
        use VolumeResizeStage::{FileSystem, Provider};
        for (state, conditions, expected) in [
            ("ControllerResizeInProgress", "Resizing", None),
            (
                "ControllerResizeInProgress",
                "Resizing ControllerResizeError",
                Some(Provider),
            ),
            ("", "ControllerResizeError", Some(Provider)),
            ("ControllerResizeFailed", "", Some(Provider)),
            (
                "NodeResizePending",
                "ControllerResizeError FileSystemResizePending",
                None,
            ),
            ("", "ControllerResizeError FileSystemResizePending", None),
            ("NodeResizeInProgress", "NodeResizeError", Some(FileSystem)),
            ("NodeResizeInfeasible", "ControllerResizeError", Some(FileSystem)),
        ] {
            let kinds = conditions.split_whitespace();
            let conditions: Vec<_> = kinds
                .map(|kind| json!({"type": kind, "status": "True"}))
                .collect();
            let status = json!({"allocatedResourceStatuses": {"storage": state}, "conditions": conditions});
            let claim = serde_json::from_value(json!({"status": status})).unwrap();
            assert_eq!(
                resize_error(&claim).map(|error| error.stage),
                expected,
                "{status}"
            );
        }
    }
}
