//! The steps that the operator can apply.

use std::collections::BTreeMap;

use raftlog_net::home::NamespacedRaftClusterName;
use raftlog_proto::v1::{BootstrapRequest, ChangeMembershipRequest};

use crate::controller::view::claim::LargestStorageRequest;
use crate::resources::DesiredKubeObject;
use crate::resources::stateful_set::ClaimTemplate;

/// One step. It can be repeated, and identifies the view that it was decided on by the UID of an object or the version of a configuration:
/// a stale step is rejected.
#[derive(Debug, Clone, PartialEq)]
pub enum ReconcileStep {
    /// Label a pod with its role, and restore the labels that select it.
    Label {
        /// The pod's name.
        pod: String,
        /// The pod's UID.
        uid: String,
        /// leader or follower.
        role: &'static str,
        /// The labels by which Services and the StatefulSet select it.
        selector: BTreeMap<String, String>,
    },
    /// Annotate a pod, so that its kubelet fetches the certificates and access rules again.
    RefreshFiles {
        /// The pod's name.
        pod: String,
        /// The pod's UID.
        uid: String,
        /// The value of the annotation.
        annotation: String,
    },
    /// Annotate a PVC with the cluster whose data it holds.
    AnnotateClaim {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
        /// 16 hex digits.
        cluster_id: String,
    },
    /// Annotate a PVC with the RaftCluster that its data belong to.
    AnnotateHome {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
        /// That RaftCluster.
        home: NamespacedRaftClusterName,
    },
    /// Annotate a PVC with its largest request.
    AnnotateRequest {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
        /// That request.
        largest: LargestStorageRequest,
    },
    /// Decide whether Kubernetes deletes a PVC with the RaftCluster.
    OwnClaim {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
        /// The owner to delete it with; none to retain it.
        owner: Option<serde_json::Value>,
    },
    /// Request a larger volume.
    GrowClaim {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
        /// The new size.
        size: String,
    },
    /// Delete the StatefulSet without its pods, so that it is created again with another PVC template.
    ReplaceStatefulSet {
        /// The StatefulSet's name.
        name: String,
        /// The StatefulSet's UID.
        uid: String,
        /// The size and the storage class that new PVCs request.
        claims: ClaimTemplate,
        /// The new StatefulSet, which has to be possible before the deletion.
        successor: DesiredKubeObject,
    },
    /// Delete the PVC of a lost volume and then its pod, so that the StatefulSet creates both again.
    ReplaceVolume {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        claim_uid: String,
        /// The pod's name.
        pod: String,
        /// The pod's UID.
        pod_uid: String,
        /// Whether to delete the pod without its kubelet, which is unresponsive.
        force: bool,
        /// Message of the Event.
        why: String,
    },
    /// Annotate the PVC of a removed member as retained, or as used again.
    KeepClaim {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
        /// Whether it is retained.
        kept: bool,
    },
    /// Delete the PVC of a removed member, and its volume with it.
    DeleteClaim {
        /// The PVC's name.
        claim: String,
        /// The PVC's UID.
        uid: String,
    },
    /// Make an unformed node a member of the new cluster.
    Bootstrap {
        /// Node number.
        node: u32,
        /// The cluster's ID and members.
        request: BootstrapRequest,
    },
    /// Change the members of the cluster.
    ChangeMembership {
        /// Node number of the leader.
        leader: u32,
        /// The changes.
        request: ChangeMembershipRequest,
        /// Message of the Event.
        why: String,
    },
    /// Transfer leadership.
    TransferLeadership {
        /// Node number of the leader.
        leader: u32,
        /// Node number of its successor.
        to: u32,
        /// Message of the Event.
        why: String,
    },
    /// Delete a pod, so that the StatefulSet creates it again.
    DeletePod {
        /// The pod's name.
        pod: String,
        /// The pod's UID.
        uid: String,
        /// Whether its member was removed from the cluster.
        is_removed_member: bool,
        /// The cause, for the Event.
        why: String,
    },
    /// Evict a pod, if the PodDisruptionBudget allows it.
    EvictPod {
        /// The name of the PodDisruptionBudget.
        budget: String,
        /// The pod's name.
        pod: String,
        /// The pod's UID.
        uid: String,
        /// The cause, for the Event.
        why: String,
    },
}

impl ReconcileStep {
    /// The label of [`ReconcileStep::GrowClaim`].
    pub const GROW: &str = "grow";

    /// The label of its kind in metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Label { .. } => "label",
            Self::RefreshFiles { .. } => "refresh",
            Self::AnnotateClaim { .. }
            | Self::AnnotateHome { .. }
            | Self::AnnotateRequest { .. }
            | Self::KeepClaim { .. }
            | Self::OwnClaim { .. } => "annotate",
            Self::GrowClaim { .. } => Self::GROW,
            Self::ReplaceStatefulSet { .. } | Self::ReplaceVolume { .. } => "replace",
            Self::Bootstrap { .. } => "bootstrap",
            Self::ChangeMembership { .. } => "membership",
            Self::TransferLeadership { .. } => "transfer",
            Self::DeletePod { .. } | Self::DeleteClaim { .. } => "delete",
            Self::EvictPod { .. } => "evict",
        }
    }

    /// The object that it changes, and how. Failures are counted by subject.
    pub fn subject(&self) -> String {
        match self {
            Self::Label { pod, .. }
            | Self::RefreshFiles { pod, .. }
            | Self::DeletePod { pod, .. }
            | Self::EvictPod { pod, .. } => {
                format!("{} Pod {pod}", self.label())
            }
            Self::AnnotateClaim { claim, .. }
            | Self::AnnotateHome { claim, .. }
            | Self::AnnotateRequest { claim, .. }
            | Self::KeepClaim { claim, .. }
            | Self::OwnClaim { claim, .. }
            | Self::GrowClaim { claim, .. }
            | Self::ReplaceVolume { claim, .. }
            | Self::DeleteClaim { claim, .. } => {
                format!("{} PersistentVolumeClaim {claim}", self.label())
            }
            Self::ReplaceStatefulSet { name, .. } => format!("{} StatefulSet {name}", self.label()),
            Self::Bootstrap { node, .. } => format!("bootstrap node {node}"),
            Self::ChangeMembership { .. } => "membership".into(),
            Self::TransferLeadership { .. } => "leadership".into(),
        }
    }

    /// Reason and message of the Event after its success, if users need an Event.
    pub fn event(&self) -> Option<(&'static str, String)> {
        match self {
            Self::Bootstrap { node, request } => Some((
                "Bootstrapped",
                format!(
                    "node {node} is a member of the new cluster {:016x}",
                    request.cluster_id
                ),
            )),
            Self::ChangeMembership { why, .. } => Some(("MembershipChanged", why.clone())),
            Self::ReplaceVolume { why, .. } => Some(("VolumeReplaced", why.clone())),
            Self::TransferLeadership { why, .. } => Some(("LeadershipTransferred", why.clone())),
            Self::DeletePod { pod, why, .. } => Some(("PodDeleted", format!("deleted pod {pod}: {why}"))),
            Self::EvictPod { pod, why, .. } => Some(("PodEvicted", format!("evicted pod {pod}: {why}"))),
            Self::GrowClaim { claim, size, .. } => {
                Some(("VolumeGrown", format!("requested {size} for PVC {claim}")))
            }
            Self::ReplaceStatefulSet { name, claims, .. } => Some((
                "StatefulSetReplaced",
                format!(
                    "replaced StatefulSet {name}, so that new volumes have {claims}; its pods continue to run"
                ),
            )),
            Self::DeleteClaim { claim, .. } => Some((
                "VolumeDeleted",
                format!("deleted PVC {claim}, as its member has left"),
            )),
            Self::Label { .. }
            | Self::RefreshFiles { .. }
            | Self::AnnotateClaim { .. }
            | Self::AnnotateHome { .. }
            | Self::AnnotateRequest { .. }
            | Self::KeepClaim { .. }
            | Self::OwnClaim { .. } => None,
        }
    }
}
