//! The status of a RaftCluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Type of the condition that state machines gave different results for the same operation.
pub const STATE_DIVERGED: &str = "StateDiverged";

/// The observed state of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftClusterStatus {
    /// The generation of the spec that this status belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of pods.
    #[serde(default)]
    pub replicas: i32,
    /// The number of ready pods.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Ready and wanted pods, such as 5/5.
    #[serde(default)]
    pub ready: String,
    /// The label selector of the cluster's pods.
    #[serde(default)]
    pub selector: String,
    /// The cluster's ID, assigned when it is formed: 16 hex digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The leader's pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The leader's term; without a leader, the highest term that a node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<i64>,
    /// Index of the last committed operation; updated at most every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_index: Option<i64>,
    /// The operation from which every voter has the history; 1 if none was dropped. Updated at most every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_index: Option<i64>,
    /// The cluster's feature level. It never goes down, and images have to support it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<i64>,
    /// Use of the fullest volume of a member, such as 83%; updated at most every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// The size of the smallest volume. spec.storage.size can be reduced to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 20))]
    pub volume_size: Option<String>,
    /// The images in use.
    #[serde(default)]
    pub images: ClusterImages,
    /// Members of the cluster, as the leader reports them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["memberId"]))]
    pub members: Vec<MemberStatus>,
    /// mTLS between nodes, and TLS for clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsStatus>,
    /// The archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,
    /// The rules of spec.expire that wait for a grace period: new or shorter ones, and others that will remove operations at its end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub announced_expiry: Vec<AnnouncedExpiryStatus>,
    /// Ready, Available, Progressing, Degraded, QuorumAtRisk, ExecutionLagging, ExecutorFailing, `OperationsParked`, StateDiverged,
    /// StorageResizeUnsupported, `CertificateExpiring`, `AccessUnrestricted`, `AccessApplied`, `ArchiveBehind`, Restored, `FeatureLevelPending`,
    /// `HistoryIncomplete`, `VolumeNearlyFull`, `ExpiryPending`, `ExpiryHeldBack`, Hibernated, ReconciliationPaused, Reconciling, Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// A rule of expiry in its grace period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AnnouncedExpiryStatus {
    /// The rule, such as jobs/=7d.
    pub rule: String,
    /// When it begins to act, in RFC 3339.
    pub time: String,
    /// The number of operations that will be old enough then; updated at most every ten seconds.
    pub operations: i64,
}

/// The images in use: those of the spec, or else the operator's defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(expecting = "struct Images")]
pub struct ClusterImages {
    /// Image with raft-node and raftctl.
    #[serde(default)]
    pub node: String,
    /// Image with raft-replicator.
    #[serde(default)]
    pub replicator: String,
}

/// mTLS between nodes, and TLS for clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsStatus {
    /// The present mode between nodes: off, allow, prefer or require.
    pub peers: String,
    /// When the certificate between nodes expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_certificate_expires: Option<String>,
    /// When the operator's certificate for clients expires; absent if the spec provides another certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving_certificate_expires: Option<String>,
}

/// The archive of a cluster; updated at most every ten seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// The last archived operation.
    pub index: i64,
    /// The number of committed operations after it.
    pub lag: i64,
    /// Length of all objects of the cluster in the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The last operation in the newest archived snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_index: Option<i64>,
    /// The last operation that the replicators dropped before it was archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap_index: Option<i64>,
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Node number: the pod's ordinal plus 1.
    // The API server knows no unsigned numbers.
    #[schemars(with = "i64", range(min = 0))]
    pub node: u32,
    /// Member ID: 16 hex digits.
    pub member_id: String,
    /// The member's pod; absent if the pod of this node holds another member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// leader, follower, candidate, learner, or unknown.
    pub role: String,
    /// Whether it is a voter.
    pub voter: bool,
    /// Highest log index known to be on its disk; updated at most every ten seconds.
    pub match_index: i64,
    /// Whether its pod is ready.
    pub ready: bool,
    /// Index of the last operation that its replicator executed; updated at most every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<i64>,
    /// Index of the first operation that its replicator has, as last reported; updated at most every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_index: Option<i64>,
    /// Use of its volume; absent if its node does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
    /// State of its executor; updated at most every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor: Option<ExecutorState>,
}

/// Use of a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiskStatus {
    /// Used bytes in percent; updated at most every ten seconds.
    pub used_percent: i64,
    /// Whether its node expects it to be full soon, or it has reached 80 percent and has not fallen below 75 percent since.
    #[serde(default)]
    pub filling: bool,
}

/// State of a replicator's executor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExecutorState {
    /// log, none, http, exec or state-machine; empty if the replicator does not report it.
    #[serde(default)]
    pub kind: String,
    /// Whether it has given up at operation failure.index. It executes nothing until its replicator restarts.
    #[serde(default)]
    pub stopped: bool,
    /// Operations that were recorded and skipped since the replicator's start, as they could not be executed.
    #[serde(default)]
    pub skipped_operations: i64,
    /// The current failure; absent while there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<ExecutorFailureStatus>,
}

/// The failure of an executor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExecutorFailureStatus {
    /// Index of the operation; 0 if the failure concerns no single operation.
    pub index: i64,
    /// Where to find the error, which may quote an operation; or how the container of the state machine has ended.
    pub message: String,
    /// Failed attempts in a row.
    pub attempts: i64,
    /// Time of this operation's first failure.
    pub since: String,
}
