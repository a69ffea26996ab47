//! The state of one cluster at one moment: the fields of API objects and node statuses that decisions depend on.

mod age;
pub mod claim;
pub mod container;
pub mod executor;
mod feature_levels;
pub mod files;
mod history;
pub mod memory;
pub mod node_readiness;
pub mod observer;
pub mod pod;
pub mod raft;
pub mod restarts;
pub mod restore;
pub mod results;
mod snapshot_error;
pub mod state_machine;
pub mod stateful_set;
mod termination;
pub mod tls;

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use raftlog_proto::v1::{Member, NodeStatus};

use self::claim::{ObservedVolumeClaim, VolumeGrowthRejection};
use self::memory::OomKill;
use self::pod::ObservedKubePod;
use self::restarts::PodRestartProgress;
use self::results::DivergenceCheckReport;
use self::stateful_set::ObservedStatefulSet;
use self::tls::ClusterCertificates;
use crate::controller::observe::access::AccessRulesRolloutState;
use crate::controller::observe::archiver::ObservedArchiveState;
use crate::controller::observe::missing_pods::PodCreationError;
use crate::crd::status::STATE_DIVERGED;
use crate::crd::status::{ClusterImages, MemberStatus, RaftClusterStatus};
use crate::resources::access::{AccessDefault, StoredAccessFile};
use crate::resources::fields::SpecFieldPresenceRecord;
use crate::resources::hibernation::{self, HibernationPhase};
use crate::resources::pod_defaults::PodDefaultsVersion;
use crate::resources::record::OperatorClusterRecord;

/// Everything that a cluster's next step depends on.
#[derive(Debug, Clone, Default)]
pub struct ObservedRaftCluster {
    /// The time of the observation.
    pub now: Timestamp,
    /// The StatefulSet, if it exists.
    pub stateful_set: Option<ObservedStatefulSet>,
    /// Pods by node number.
    pub pods: BTreeMap<u32, ObservedKubePod>,
    /// The containers in any of its pods that were killed for lack of memory, the latest first.
    pub oom_kills: Vec<OomKill>,
    /// Whether the test client, the web UI or a RaftConsumer may have a pod. It is observed only for `spec.hibernate`.
    pub has_client_pods: bool,
    /// Whether the archiver has a pod. It is observed only for `spec.hibernate`.
    pub has_archiver_pod: bool,
    /// PVCs by node number.
    pub claims: BTreeMap<u32, ObservedVolumeClaim>,
    /// The content of the record's ConfigMap; the default content before it exists.
    pub record: OperatorClusterRecord,
    /// The record of the spec's fields, brought up to date; none if there never was anything to remember.
    pub fields: Option<SpecFieldPresenceRecord>,
    /// The certificates of the cluster; none before they exist, or if it has none.
    pub certificates: Option<ClusterCertificates>,
    /// The digest of the certificates and access rules that are stored for pods; none if there are none.
    pub files: Option<String>,
    /// The access file that is stored for pods, if any.
    pub stored_access: Option<StoredAccessFile>,
    /// The default with which the spec was completed; none before that.
    pub access_default: Option<AccessDefault>,
    /// Whether no client can authenticate, while the spec as it was written does not say what anonymous clients may do.
    pub admits_nobody: bool,
    /// Whether the pods that run apply the wanted access rules, by node number.
    pub access: BTreeMap<u32, AccessRulesRolloutState>,
    /// Why pods of the StatefulSet are not created, if some have been missing for a while.
    pub creation_error: Option<PodCreationError>,
    /// Why it is unknown whether the Kubernetes nodes of volumes are lost, if it is.
    pub kube_nodes_error: Option<String>,
    /// A pod or PVC of a deleted StatefulSet that has to go first, as the clause after "waits until".
    pub leftover: Option<String>,
    /// Facts from the status that was written last.
    pub last_status: LastWrittenStatus,
    /// The latest comparison of the results of state machines, if there is any since the operator's start.
    pub results: Option<DivergenceCheckReport>,
    /// The starts of pods, by node number; empty for other executors than a state machine, and until there is a leader.
    pub restarts: BTreeMap<u32, PodRestartProgress>,
    /// The archive; none if the cluster has none.
    pub archive: Option<ObservedArchiveState>,
    /// The time for which this operator has known no leader.
    pub leaderless_seconds: u64,
    /// The time for which this operator has known that a pod of the StatefulSet has no PVC.
    pub claimless_seconds: u64,
    /// The larger size with which the StatefulSet has failed to create a PVC since the spec has changed, if any.
    pub rejected_size: Option<String>,
    /// Why the API server has rejected the latest requests for larger volumes, if it has.
    pub growth_rejection: Option<VolumeGrowthRejection>,
    /// The time for which this operator has known without interruption that volumes are lost, by node number.
    pub lost_seconds: BTreeMap<u32, u64>,
    /// Kubernetes nodes that a new pod could use, if a volume may be lost: those that are ready and have neither a cordon nor a taint.
    pub usable_kube_nodes: Vec<String>,
    /// The number of times that the pod of a node was deleted so that its removed member restarts as a new member, by node number.
    pub removed_member_restarts: BTreeMap<u32, u32>,
}

impl ObservedRaftCluster {
    /// The pods whose nodes respond, with their statuses.
    pub fn responding(&self) -> impl Iterator<Item = (&ObservedKubePod, &NodeStatus)> + Clone {
        self.pods
            .values()
            .filter_map(|pod| Some((pod, pod.node.as_ref()?)))
    }

    /// The statuses of the nodes that respond.
    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> + Clone {
        self.responding().map(|(_, status)| status)
    }

    /// The status of a member, if it responds.
    pub fn status_of(&self, member: &Member) -> Option<&NodeStatus> {
        self.pods.get(&member.node)?.status_of(member)
    }

    /// The defaults of the pods in use, or else the recorded ones, or else those of a new cluster.
    pub fn pod_defaults(&self) -> PodDefaultsVersion {
        let in_use = self.stateful_set.as_ref().map(|set| set.pod_defaults);
        let released = || {
            self.record
                .good_template
                .as_ref()
                .map(PodDefaultsVersion::of_released_template)
        };
        in_use
            .or(self.record.pod_defaults)
            .or_else(released)
            .unwrap_or(PodDefaultsVersion::LATEST)
    }

    /// Whether the pod is older than the latest `kubectl rollout restart`, except for requests that earlier versions of the operator
    /// ignored.
    pub fn awaits_restart(&self, pod: &ObservedKubePod) -> bool {
        let set = self.stateful_set.as_ref();
        let requested = set.and_then(|set| set.restarted_at.as_ref());
        let ignored = self.record.ignored_restart.as_ref();
        requested.is_some()
            && ignored.is_some_and(|_| ignored != requested)
            && pod.restarted_at.as_ref() != requested
    }

    /// The recorded phase of a hibernation; none while the cluster is awake.
    pub fn hibernation_phase(&self) -> Option<HibernationPhase> {
        self.record.hibernation.map(|record| record.phase)
    }

    /// Whether the members stop, or have stopped, for a hibernation.
    pub fn stops_members(&self) -> bool {
        self.hibernation_phase() == Some(HibernationPhase::StoppingMembers)
    }

    /// Whether a missing leader is a fault.
    pub fn expects_leader(&self) -> bool {
        self.is_formed()
            && !self.stops_members()
            && self.hibernation_phase() != Some(HibernationPhase::Waking)
    }

    /// Whether a hibernation has stopped all members, and no longer waits for other pods. Those may never stop, as on a dead Kubernetes node.
    pub fn is_hibernated(&self) -> bool {
        let is_overdue = self
            .record
            .hibernation
            .is_some_and(|record| record.elapsed(self.now) >= hibernation::WAIT_MAX);
        let awaits_others = (self.has_client_pods || self.has_archiver_pod) && !is_overdue;
        let has_pods = !self.pods.is_empty() || awaits_others;
        self.stops_members() && !has_pods && self.stateful_set.as_ref().is_none_or(|set| set.replicas == 0)
    }

    /// The record of fields, if the spec has lost any.
    pub fn lost_fields(&self) -> Option<&SpecFieldPresenceRecord> {
        self.fields.as_ref().filter(|record| !record.lost.is_empty())
    }

    /// Whether the PVC of a node is in Terminating.
    pub fn is_terminating(&self, node: u32) -> bool {
        self.claims.get(&node).is_some_and(|claim| claim.deleting)
    }

    /// Whether the cluster is new, and all its PVCs still wait for volumes.
    pub fn has_no_volume(&self) -> bool {
        !self.is_formed() && !self.claims.is_empty() && self.claims.values().all(|claim| claim.pending)
    }

    /// Whether a volume has data of a cluster, possibly from an earlier RaftCluster of the same name.
    pub fn has_kept_data(&self) -> bool {
        let mut claims = self.claims.values().filter(|claim| !claim.deleting);
        claims.any(|claim| claim.cluster_id.is_some())
    }

    /// Whether the cluster is formed, as far as its nodes or its last status report.
    pub fn is_formed(&self) -> bool {
        let mut nodes = self.statuses();
        !self.last_status.members.is_empty() || nodes.any(|status| status.cluster_id != 0)
    }
}

/// Facts from the status that was written last. They are known even while no node responds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LastWrittenStatus {
    /// 16 hex digits, once the cluster is formed.
    pub cluster_id: Option<String>,
    /// Members, as the last known leader reported them.
    pub members: Vec<MemberStatus>,
    /// Images in use.
    pub images: ClusterImages,
    /// The message of the condition `StateDiverged`, while results differ. Pods report its other reasons for as long as they hold.
    pub diverged: Option<String>,
}

impl From<&RaftClusterStatus> for LastWrittenStatus {
    fn from(status: &RaftClusterStatus) -> Self {
        let mut conditions = status.conditions.iter();
        let diverged = conditions
            .find(|condition| condition.type_ == STATE_DIVERGED && condition.reason == "ResultsDiffer");
        Self {
            cluster_id: status.cluster_id.clone(),
            members: status.members.clone(),
            images: status.images.clone(),
            diverged: diverged.map(|condition| condition.message.clone()),
        }
    }
}
