//! Additional variables and volumes of a cluster's pods.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the containers `node` and `replicator` that the operator makes, by variables or flags.
pub const RESERVED_VARIABLES: [&str; 46] = [
    "LOG_FORMAT",
    "POD_NAME",
    "RAFT_ADVERTISE",
    "RAFT_CORS_ORIGINS",
    "RAFT_DATA_DIR",
    "RAFT_ELECTION_TIMEOUT",
    "RAFT_EXPIRE_FILE",
    "RAFT_HEARTBEAT_INTERVAL",
    "RAFT_HTTP_API",
    "RAFT_HTTP_API_HOSTS",
    "RAFT_HTTP_LISTEN",
    "RAFT_ID",
    "RAFT_LISTEN",
    "RAFT_PEERS",
    "RAFT_PEER_LISTEN",
    "RAFT_REPLICATOR",
    "RAFT_SNAPSHOT_EVERY_BYTES",
    "RAFT_SNAPSHOT_EVERY_OPERATIONS",
    "REPLICATE_LISTEN",
    "REPLICATOR_ATTEMPTS_MAX",
    "REPLICATOR_ATTEMPT_TIMEOUT",
    "REPLICATOR_BATCH",
    "REPLICATOR_DATA_DIR",
    "REPLICATOR_EXECUTE_ON",
    "REPLICATOR_EXECUTOR",
    "REPLICATOR_EXEC_COMMAND",
    "REPLICATOR_EXEC_MODE",
    "REPLICATOR_HTTP_CA",
    "REPLICATOR_HTTP_CONTENT_TYPE",
    "REPLICATOR_HTTP_HEADERS",
    "REPLICATOR_HTTP_IDEMPOTENCY_KEY",
    "REPLICATOR_HTTP_LISTEN",
    "REPLICATOR_HTTP_SIGNING_SECRET_FILE",
    "REPLICATOR_HTTP_TOKEN_FILE",
    "REPLICATOR_HTTP_URL",
    "REPLICATOR_LISTEN",
    "REPLICATOR_ON_FAILURE",
    "REPLICATOR_PARALLEL",
    "REPLICATOR_PARKED_MAX",
    "REPLICATOR_PARK_AFTER",
    "REPLICATOR_RETAIN_AGE",
    "REPLICATOR_RETAIN_BYTES",
    "REPLICATOR_RETAIN_OPERATIONS",
    "REPLICATOR_RETRY_BACKOFF",
    "REPLICATOR_STATE_MACHINE",
    "RUST_LOG",
];

/// A validation rule that rejects the variables that the operator sets.
pub(super) fn no_reserved_variables() -> String {
    let names = RESERVED_VARIABLES.map(|name| format!("'{name}'"));
    format!("self.all(variable, !(variable.name in [{}]))", names.join(", "))
}

/// A rule for a list of volumes. A volume at the path of another, or at a directory above it, would hide that.
pub(super) const MOUNT_PATHS_DISJOINT: &str = "self.all(volume, !volume.mountPath.matches(\
     '^/(etc(/raftlog(/.*)?)?|proc(/.*)?|run(/raftlog(/.*)?)?|sys(/.*)?|tmp(/.*)?|var(/(lib(/(raftlog|state-machine)(/.*)?)?\
     |run(/raftlog(/.*)?)?))?)$') && self.exists_one(other, other.mountPath == volume.mountPath))";

/// An additional volume, which all containers of a pod mount.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "[has(self.configMap), has(self.emptyDir), has(self.persistentVolumeClaim), has(self.secret)].filter(given, given).size() == 1"
).message(
    "each of volumes must have exactly one of configMap, emptyDir, persistentVolumeClaim and secret"
))]
#[serde(rename_all = "camelCase")]
// `schemars(with)` keeps the fields from being nullable.
pub struct ExtraVolume {
    /// Its name.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new(
        "self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$') && !(self in ['data', 'http-executor', 'run', 'tmp'])"
    ).message(
        "the name of a volume must consist of lower case letters, digits and '-', and may not be data, http-executor, run or tmp, which \
         the operator uses: choose another name"
    ))]
    pub name: String,
    /// The directory at which containers see it, such as /etc/certificates.
    #[schemars(length(min = 2, max = 1_024))]
    #[x_kube(validation = Rule::new("self.matches('^(/[^/:]+)+$') && !self.matches('/[.][.]?(/|$)')").message(
        "the mountPath of a volume must be an absolute path without ':', '.', '..' and a final '/': write for example /etc/certificates"
    ))]
    pub mount_path: String,
    /// The keys of a ConfigMap as files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ConfigMapVolume")]
    pub config_map: Option<ConfigMapVolume>,
    /// A directory that is deleted with its pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "EmptyDirVolume")]
    pub empty_dir: Option<EmptyDirVolume>,
    /// A volume that all pods share. Its access mode has to allow that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ClaimVolume")]
    pub persistent_volume_claim: Option<ClaimVolume>,
    /// The keys of a Secret as files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "SecretVolume")]
    pub secret: Option<SecretVolume>,
}

/// The keys of a ConfigMap as files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigMapVolume {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Whether pods start without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
}

/// A directory that is deleted with its pod.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmptyDirVolume {
    /// Its maximum size, such as 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_limit: Option<Quantity>,
}

/// The volume of a PVC in the RaftCluster's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimVolume {
    /// The PVC's name.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Whether pods can only read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
}

/// The keys of a Secret as files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretVolume {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Whether pods start without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
}
